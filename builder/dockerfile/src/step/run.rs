//! Performs `RUN`.

use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use api::controller::Account;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Gid, Pid, Uid, setgid, setgroups, setuid};
use types::app::Map;

use super::{Failure, accounts, at, install};
use crate::limits::OUTPUT_BYTES_MAX;
use crate::request::{CA_BUNDLE, HOST_CA_BUNDLE, Request, Run, TEMPORARY_DIR};

/// The CA bundles of Debian and Alpine, and of Red Hat's distributions.
const IMAGE_CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// The indentation of a command's output.
const INDENT: &[u8] = b"       ";

pub(super) fn run(task: &Run, request: &Request) -> Result<(), Failure> {
    let account = accounts::find(Path::new("/"), &task.user)?;
    install::create_directories(Path::new(&task.directory), (0, 0))?;
    write_ca_bundle()?;
    let mut env = request.host_env.clone();
    env.insert("HOME".to_owned(), account.home.clone());
    env.extend(task.env.clone());
    add_secrets(task, &request.secrets, &mut env)?;
    let mut args = task.args.clone();
    if let Some(text) = &task.script {
        let path = Path::new(TEMPORARY_DIR).join("script");
        write(&path, text.as_bytes(), 0o755)?;
        args.push(path.display().to_string());
    }
    become_user(&account).map_err(|error| format!("switch to the user {}: {error}", task.user))?;
    let (program, args) = args.split_first().ok_or_else(|| "there is no command".to_owned())?;
    // The pipe belongs to the user, who can therefore open /dev/stdout.
    let pipes = io::pipe().and_then(|(output, pipe)| Ok((output, pipe.try_clone()?, pipe)));
    let (output, stdout, stderr) = pipes.map_err(|error| format!("create a pipe: {error}"))?;
    let mut command = Command::new(program);
    command.args(args).env_clear().envs(env).current_dir(&task.directory);
    let child = command
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .map_err(|error| not_started(program, &Path::new(&task.directory).join(program), &error))?;
    drop(command);
    let status = wait(child, output, Duration::from_secs(request.seconds))?;
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (Some(137), _) | (_, Some(9)) => {
            Err("the command was killed, probably for exceeding the build's memory".to_owned().into())
        }
        (Some(code), _) => Err(format!("the command exited with code {code}").into()),
        (None, signal) => Err(format!("the command was ended by signal {}", signal.unwrap_or(0)).into()),
    }
}

fn not_started(program: &str, path: &Path, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound if path.is_file() => {
            let mut head = Vec::new();
            fs::File::open(path).and_then(|file| io::copy(&mut io::Read::take(file, 256), &mut head)).ok();
            match String::from_utf8_lossy(&head).split('\n').next().and_then(|line| line.strip_prefix("#!")) {
                Some(line) if line.ends_with('\r') => {
                    format!("the first line of {program} ends with a carriage return; save it with LF line ends")
                }
                Some(line) => {
                    let name = os::text::plain(line.split_whitespace().next().unwrap_or_default());
                    format!("the interpreter of {program}, {name}, is not in the image")
                }
                None => format!("the dynamic loader of {program} is not in the image; it needs another C library"),
            }
        }
        io::ErrorKind::PermissionDenied if path.is_file() => {
            format!("{program} is not executable; use `chmod +x`, `git update-index --chmod=+x` or `COPY --chmod=755`")
        }
        io::ErrorKind::NotFound => format!("the image has no program {program}"),
        _ => format!("{program} cannot be run: {error}"),
    }
}

fn write(path: &Path, content: &[u8], mode: u32) -> Result<(), String> {
    fs::write(path, content)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(at("write", path))
}

/// The host's variables name this bundle, so that package mirrors with a private CA work in any image.
fn write_ca_bundle() -> Result<(), String> {
    let own = IMAGE_CA_BUNDLES
        .into_iter()
        .find(|path| fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() < 4 << 20));
    let bundles = own.into_iter().chain([HOST_CA_BUNDLE]).filter_map(|path| fs::read(path).ok());
    write(Path::new(CA_BUNDLE), &bundles.collect::<Vec<_>>().join(&b'\n'), 0o644)
}

/// Fills the files in memory that the host has mounted, and sets the variables.
fn add_secrets(task: &Run, values: &Map, env: &mut Map) -> Result<(), String> {
    for secret in &task.secrets {
        let Some(value) = values.get(&secret.id) else { continue };
        env.extend(secret.variable.clone().map(|name| (name, value.clone())));
        if let Some(path) = secret.path.as_deref().map(Path::new) {
            // A later mount may hide it, and the file at that path would then be part of the layer or of a cache.
            let is_in_memory = nix::sys::statfs::statfs(path)
                .is_ok_and(|stat| stat.filesystem_type() == nix::sys::statfs::TMPFS_MAGIC);
            if !is_in_memory {
                return Err(format!("another mount hides the secret at {}", path.display()));
            }
            write(path, value.as_bytes(), secret.mode)?;
            chown(path, Some(secret.uid), Some(secret.gid)).map_err(at("set the owner of", path))?;
        }
    }
    Ok(())
}

fn become_user(account: &Account) -> nix::Result<()> {
    let groups = Vec::from_iter(std::iter::once(&account.gid).chain(&account.groups).map(|id| Gid::from_raw(*id)));
    setgroups(&groups)?;
    setgid(Gid::from_raw(account.gid))?;
    setuid(Uid::from_raw(account.uid))
}

/// Relays the command's output until it ends. Processes that it leaves behind are killed, as in Docker.
fn wait(mut child: Child, output: io::PipeReader, timeout: Duration) -> Result<ExitStatus, Failure> {
    let failed = |error: io::Error| Failure::Failed(format!("wait for the command: {error}"));
    let relay = move || {
        let mut output = output.take(OUTPUT_BYTES_MAX);
        let _ = indent(&mut output, &mut io::stderr());
        output.limit() == 0 && kill_all()
    };
    let relay = os::thread::spawn("output", relay).map_err(failed)?;
    let (sender, ended) = mpsc::sync_channel(1);
    os::thread::spawn("command", move || sender.send(child.wait())).map_err(failed)?;
    let status = ended.recv_timeout(timeout);
    kill_all();
    if relay.join().unwrap_or(false) {
        return Err(format!("the command printed more than {} MiB", OUTPUT_BYTES_MAX >> 20).into());
    }
    status.map_err(|_| Failure::TimedOut)?.map_err(failed)
}

/// Kills every process of the job but this one and its init. Returns whether there was one.
fn kill_all() -> bool {
    kill(Pid::from_raw(-1), Signal::SIGKILL).is_ok()
}

/// Copies text with each line indented, and ends its last line.
pub(super) fn indent(mut input: impl Read, out: &mut dyn Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    let mut is_line_start = true;
    loop {
        let count = input.read(&mut buffer)?;
        if count == 0 {
            return out.write_all(if is_line_start { b"" } else { b"\n" });
        }
        let mut text = Vec::with_capacity(count * 2);
        for piece in buffer[..count].split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
            if is_line_start && piece != b"\n" {
                text.extend(INDENT);
            }
            text.extend(piece);
            is_line_start = matches!(piece.last(), Some(b'\n' | b'\r'));
        }
        out.write_all(&text)?;
    }
}
