//! The daemon's side of a shim's socket.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use data_dir::jobdir::{JobDir, ShimLock};
use data_dir::process;
use data_dir::stored::StoredProcess;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use stdx::Instant;

use super::names;
use super::wire::{Ready, Reply, Request};
use crate::limits::{SHIM_ANSWER, SHIM_CREATES, SHIM_LEAVES};

/// Maximum size of a shim's response; real ones are short.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// Failure of a request to a shim.
#[derive(Debug, thiserror::Error)]
pub enum ShimCallError {
    /// The shim is not reachable.
    #[error("connect to the shim in {}", dir.display())]
    Connect {
        /// The job's directory.
        dir: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The shim disconnected or timed out.
    #[error("read from the shim in {}", dir.display())]
    Lost {
        /// The job's directory.
        dir: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// It could not be started.
    #[error("start a shim in {}", dir.display())]
    Launch {
        /// The job's directory.
        dir: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The shim rejected the request for this reason.
    #[error("{0}")]
    Refused(String),
}

/// The job's lock, for a shim that is to begin. A child of the daemon that has not executed yet may hold a copy of an
/// earlier one for a moment.
fn lock(dir: &Path) -> Result<File, ShimCallError> {
    let free = || match JobDir::at(dir).lock_shim() {
        Ok(ShimLock::Free(lock)) => Some(Ok(lock)),
        Ok(ShimLock::Held) => None,
        Err(error) => Some(Err(ShimCallError::Refused(os::text::chain(&error)))),
    };
    let held = || ShimCallError::Refused("another shim holds the job".to_owned());
    os::clock::wait_for(SHIM_LEAVES, free).unwrap_or_else(|| Err(held()))
}

/// A shim that was started, with its job.
#[derive(Debug)]
pub struct Launched<T> {
    /// The shim process, which the caller must reap.
    pub shim: Child,
    /// The job's first process.
    pub job: StoredProcess,
    /// The result of the `make` callback.
    pub made: T,
}

/// Start a shim for the job in `dir` and wait until the container is created. The shim inherits the job's lock as
/// standard input, so it never runs without holding the lock. `make` is called with the pid of the job's first process
/// while the shim finishes the setup.
///
/// # Errors
/// If the shim cannot start or cannot create the container, or if `make` fails. No shim remains.
pub fn launch<T>(
    binary: &Path,
    dir: &Path,
    make: impl FnOnce(i32) -> Result<T, String>,
) -> Result<Launched<T>, ShimCallError> {
    let failed = |source| ShimCallError::Launch { dir: dir.to_path_buf(), source };
    let lock = lock(dir)?;
    let log = OpenOptions::new().create(true).append(true).open(dir.join(names::SHIM_LOG)).map_err(failed)?;
    let mut shim = Command::new(binary)
        .arg("shim")
        .arg(dir)
        // The shim changes directory itself: with `current_dir`, the standard library would fork this whole process.
        .env_clear()
        .stdin(lock)
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .map_err(failed)?;
    let out = shim.stdout.take().ok_or_else(|| failed(io::ErrorKind::BrokenPipe.into()));
    let created = out.and_then(|out| hear_out(DeadlineReader::new(out, SHIM_CREATES), make, failed));
    match created {
        Ok((job, made)) => Ok(Launched { shim, job, made }),
        Err(error) => {
            end(&mut shim);
            Err(error)
        }
    }
}

/// Read a shim's startup messages until its container is created.
fn hear_out<T>(
    mut line_reader: DeadlineReader<impl Read + AsFd>,
    make: impl FnOnce(i32) -> Result<T, String>,
    failed: impl Fn(io::Error) -> ShimCallError,
) -> Result<(StoredProcess, T), ShimCallError> {
    let silent = || ShimCallError::Refused("the shim exited without reporting a reason".to_owned());
    let mut next = || -> Result<Ready, ShimCallError> {
        let line = line_reader.line().map_err(&failed)?;
        serde_json::from_slice(&line).map_err(|_| silent())
    };
    let made = match next()? {
        Ready::Born(pid) => make(pid),
        Ready::Failed(why) => return Err(ShimCallError::Refused(why)),
        Ready::Created(_) => return Err(silent()),
    };
    // Prefer the shim's error: if the container failed, `make` failed as a consequence.
    match next()? {
        Ready::Created(job) => Ok((job, made.map_err(ShimCallError::Refused)?)),
        Ready::Failed(why) => Err(ShimCallError::Refused(why)),
        Ready::Born(_) => Err(silent()),
    }
}

/// Line reader with a deadline.
struct DeadlineReader<R> {
    out: R,
    said: Vec<u8>,
    until: Instant,
    limit: Duration,
}

impl<R: Read + AsFd> DeadlineReader<R> {
    fn new(out: R, limit: Duration) -> DeadlineReader<R> {
        DeadlineReader { out, said: Vec::new(), until: os::clock::now().after(limit), limit }
    }

    /// The next line, or the remaining bytes at EOF.
    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut buffer = [0; 1024];
        loop {
            if let Some(end) = self.said.iter().position(|byte| *byte == b'\n') {
                return Ok(self.said.drain(..=end).collect());
            }
            let left = u16::try_from(self.until.since(os::clock::now()).as_millis()).unwrap_or(u16::MAX);
            let ready = match poll(&mut [PollFd::new(self.out.as_fd(), PollFlags::POLLIN)], PollTimeout::from(left)) {
                Err(Errno::EINTR) => continue,
                polled => polled?,
            };
            if ready == 0 {
                let why = format!("it did not create the job within {:?}", self.limit);
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
            match self.out.read(&mut buffer)? {
                0 => return Ok(std::mem::take(&mut self.said)),
                got => self.said.extend_from_slice(&buffer[..got]),
            }
            if self.said.len() as u64 > ANSWER_BYTES_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
        }
    }
}

fn end(child: &mut Child) {
    // It is ending already, or it is of no use; the job dies with it.
    let _ = child.kill();
    let _ = child.wait();
}

fn connect(dir: &Path, request: &Request) -> Result<UnixStream, ShimCallError> {
    let failed = |source| ShimCallError::Connect { dir: dir.to_path_buf(), source };
    let handle = File::open(dir).map_err(failed)?;
    let mut stream = UnixStream::connect(process::by_descriptor(&handle, names::SOCKET)).map_err(failed)?;
    stream.set_read_timeout(Some(SHIM_ANSWER)).map_err(failed)?;
    let mut line = serde_json::to_vec(request).map_err(|error| failed(error.into()))?;
    line.push(b'\n');
    stream.write_all(&line).map_err(|source| ShimCallError::Lost { dir: dir.to_path_buf(), source })?;
    Ok(stream)
}

fn ask(dir: &Path, request: &Request) -> Result<(), ShimCallError> {
    let stream = connect(dir, request)?;
    let lost = |source| ShimCallError::Lost { dir: dir.to_path_buf(), source };
    let mut line = Vec::new();
    BufReader::new(stream.take(ANSWER_BYTES_MAX)).read_until(b'\n', &mut line).map_err(lost)?;
    match serde_json::from_slice(&line).map_err(|error| lost(error.into()))? {
        Reply::Done => Ok(()),
        Reply::Failed(why) => Err(ShimCallError::Refused(why)),
    }
}

/// Start the job's program. Idempotent.
///
/// # Errors
/// [`ShimCallError::Refused`] has the reason that the program cannot run.
pub fn start(dir: &Path) -> Result<(), ShimCallError> {
    ask(dir, &Request::Start)
}

/// Send a signal to the job's program.
///
/// # Errors
/// When it has not started or has ended.
pub fn signal(dir: &Path, number: i32) -> Result<(), ShimCallError> {
    ask(dir, &Request::Signal(number))
}

/// Write a system message to the job's log.
///
/// # Errors
/// If the shim has exited, or its version does not support this request.
pub fn note(dir: &Path, text: &str) -> Result<(), ShimCallError> {
    ask(dir, &Request::Note(text.to_owned()))
}

/// Open a connection on which the shim sends the job's [`State`](super::wire::State) immediately and on each change, as
/// JSON lines.
///
/// # Errors
/// If the shim is unreachable.
pub fn watch(dir: &Path) -> Result<UnixStream, ShimCallError> {
    connect(dir, &Request::Watch)
}

/// Open a connection that carries attach frames; a rejection arrives as the first frame.
///
/// # Errors
/// If the shim is unreachable.
pub fn frames(dir: &Path, request: &Request) -> Result<UnixStream, ShimCallError> {
    let stream = connect(dir, request)?;
    stream.set_read_timeout(None).map_err(|source| ShimCallError::Connect { dir: dir.to_path_buf(), source })?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shim_that_says_nothing_is_given_up() {
        let (silent, _open) = UnixStream::pair().unwrap();
        let error = DeadlineReader::new(silent, Duration::from_millis(20)).line().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let (heard, mut says) = UnixStream::pair().unwrap();
        says.write_all(b"born\nready").unwrap();
        drop(says);
        let mut line_reader = DeadlineReader::new(heard, Duration::from_secs(10));
        assert_eq!((line_reader.line().unwrap(), line_reader.line().unwrap()), (b"born\n".to_vec(), b"ready".to_vec()));
    }
}
