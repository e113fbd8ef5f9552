//! Running the programs of other firewalls.

use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::error::NetError;
use crate::limits::TOOL_TIMEOUT;

/// The program's path. `sbin` is searched even when `PATH` lacks it.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin", "/usr/bin"].map(PathBuf::from));
    directories
        .filter(|directory| directory.is_absolute())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Run a program without a shell, in the network namespace of this thread. Returns its standard output.
pub(crate) fn run(program: &str, args: &[impl AsRef<str>]) -> Result<String, NetError> {
    let args: Vec<&str> = args.iter().map(AsRef::as_ref).collect();
    let command = os::text::printable(&format!("{program} {}", args.join(" ")), 200);
    let failed = |why: String, code| NetError::Tool { command: command.clone(), why, code };
    let path = find(program).ok_or_else(|| failed("the program is not installed".to_owned(), None))?;
    let run = || -> io::Result<_> {
        let mut child = Command::new(path)
            .args(&args)
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let stdout = child.stdout.take().map(|pipe| os::thread::spawn("net-tool", move || read(pipe)));
        let stderr = child.stderr.take().map(|pipe| os::thread::spawn("net-tool", move || read(pipe)));
        let Some(status) = os::clock::wait_for(TOOL_TIMEOUT, || child.try_wait().transpose()) else {
            child.kill()?;
            child.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        };
        let join = |thread: Option<io::Result<std::thread::JoinHandle<String>>>| {
            thread.transpose().map(|thread| thread.and_then(|thread| thread.join().ok()).unwrap_or_default())
        };
        Ok((status?, join(stdout)?, join(stderr)?))
    };
    match run().map_err(|error| failed(error.to_string(), None))? {
        (status, stdout, _) if status.success() => Ok(stdout),
        (status, _, stderr) => {
            Err(failed(format!("{status}: {}", os::text::printable(stderr.trim(), 300)), status.code()))
        }
    }
}

fn read(mut pipe: impl io::Read) -> String {
    let mut bytes = Vec::new();
    // A read error shortens the output; the exit status decides.
    let _ = pipe.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}
