//! Child processes: starting them, capturing their output, and killing them with their descendants.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::error::{Result, Tried as _, refused};
use crate::limits::{FENCE_WAIT, OUTPUT_BYTES_MAX, WATCHDOG};
use crate::site::Site;

/// A child process whose output goes to the log. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Program {
    name: String,
    child: Child,
    tail: Arc<Mutex<String>>,
    listener: JoinHandle<()>,
}

impl Program {
    pub(crate) fn start(command: &mut Command) -> Result<Program> {
        Program::start_with(command, None)
    }

    fn start_with(command: &mut Command, stdout: Option<Stdio>) -> Result<Program> {
        let name = Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (output, writer) = std::io::pipe().tried("create a pipe")?;
        let stdout = stdout.map_or_else(|| writer.try_clone().map(Stdio::from), Ok).tried("create a pipe")?;
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(writer).spawn();
        // The command would keep the pipe open.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let child = child.map_err(|error| refused(&name, error))?;
        let tail = Arc::<Mutex<String>>::default();
        let kept = Arc::clone(&tail);
        let listener = os::thread::spawn("words", move || forward_output(output, &kept)).tried("start a thread")?;
        Ok(Program { name, child, tail, listener })
    }

    /// Run to its end.
    pub(crate) fn run(site: &Site, command: &mut Command) -> Result<()> {
        let mut program = Program::start(command)?;
        site.wait(|| program.has_ended())
    }

    /// The same, with its standard output copied.
    pub(crate) fn read(site: &Site, command: &mut Command, out: &mut dyn Write) -> Result<()> {
        let mut program = Program::start_with(command, Some(Stdio::piped()))?;
        let stdout = program.child.stdout.take().expect("it was piped");
        std::io::copy(&mut BufReader::with_capacity(1 << 16, stdout), out).tried("write the backup")?;
        site.wait(|| program.has_ended())
    }

    /// Whether it has exited successfully. A failed exit is an error that holds its last output.
    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        match self.child.try_wait().tried("wait for a child")? {
            Some(status) if !status.success() => {
                let _ = os::clock::wait_for(FENCE_WAIT, || self.listener.is_finished().then_some(()));
                Err(refused(
                    &self.name,
                    format!("{status}: {}", self.tail.lock().unwrap_or_else(PoisonError::into_inner).trim()),
                ))
            }
            status => Ok(status.is_some()),
        }
    }

    /// Fail unless it runs.
    pub(crate) fn check(&mut self) -> Result<()> {
        if self.has_ended()? { Err(refused(&self.name, "it has exited")) } else { Ok(()) }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Forward output lines and retain the last ones. Postgres's statement logs may hold a tenant's values, and are not
/// retained.
fn forward_output(output: impl Read, kept: &Mutex<String>) {
    let (mut output, mut line) = (BufReader::new(output), Vec::new());
    while output.by_ref().take(1 << 16).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        let text = String::from_utf8_lossy(&line);
        // Before "out of memory", Postgres lists over a hundred of its internal allocations.
        if text.starts_with(' ') && text.contains(" total in ") && text.contains(" chunks); ") {
            line.clear();
            continue;
        }
        let _ = std::io::stderr().write_all(&line);
        let is_routine =
            text.starts_with(['[', '\t']) && !["] FATAL: ", "PANIC: "].iter().any(|word| text.contains(word));
        if !is_routine && !text.trim_end().ends_with(" ok") {
            let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
            kept.push_str(&text);
            let old = kept.floor_char_boundary(kept.len().saturating_sub(OUTPUT_BYTES_MAX));
            kept.drain(..old);
        }
        line.clear();
    }
}

/// Kill every process whose working directory is inside `dir`. Postgres backends each have their own session and may
/// outlive their postmaster, but none leaves its directory. SIGQUIT is Postgres's immediate shutdown.
pub(crate) fn end_all_in(dir: &Path) {
    signal_all_in(dir, Signal::SIGQUIT);
}

/// The same, beginning with the given signal.
pub(crate) fn signal_all_in(dir: &Path, first: Signal) {
    let signal_all = |signal: Option<Signal>| {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        // Compared as text, because the kernel appends to the name of a deleted directory.
        let is_inside = |cwd: std::path::PathBuf| cwd.to_string_lossy().starts_with(&*dir.to_string_lossy());
        let inside = entries.filter(|entry| entry.path().join("cwd").read_link().is_ok_and(is_inside));
        let pids = inside.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        (pids.filter(|pid| kill(Pid::from_raw(*pid), signal).is_ok()).count() == 0).then_some(())
    };
    if signal_all(Some(first)).or_else(|| os::clock::wait_for(FENCE_WAIT, || signal_all(None))).is_none() {
        while os::clock::wait_for(WATCHDOG, || signal_all(Some(Signal::SIGKILL))).is_none() {
            log::warn!(dir:% = dir.display(); "killed processes have not exited; the disk may be hung");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_ends_what_has_left_its_session_and_ignores_signals() {
        let dir = testkit::TempDir::new("fence");
        let mut deaf = Command::new("setsid");
        deaf.args(["sh", "-c", "trap '' QUIT; echo last words; : >ready; exec sleep 60"]).current_dir(dir.path());
        let mut deaf = Program::start(&mut deaf).unwrap();
        testkit::wait_until("its start", WATCHDOG, || dir.path().join("ready").exists().then_some(()));
        end_all_in(dir.path());
        let error = testkit::wait_until("its end", WATCHDOG, || deaf.has_ended().err()).to_string();
        assert!(error.contains("SIGKILL") && error.ends_with("last words"), "{error}");
    }
}
