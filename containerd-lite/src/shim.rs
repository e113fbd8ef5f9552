//! `slipway shim DIR`: holds one job, so that the daemon can crash, restart or be upgraded without affecting it.
//!
//! Each job has one small shim process with its own session, one thread and one poll loop. The shim creates the
//! container through the runtime, holds its streams, writes its log, waits for its exit, and records the exit on disk
//! before reporting it. Clients connect to a socket in the job's directory and use the [`wire`] protocol. If the shim
//! is killed, the job dies with it and the host starts another run, so no job ever runs unsupervised.

use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use data_dir::process;
use data_dir::stored::{StoredProcess, StoredShim, VERSION};
use host_types::job::DownReason;
use logs::lines::{Lines, Source};
use logs::segments;
use nix::poll::{PollFd, PollFlags, PollTimeout};
use os::file::Durability;
use rpc::attach::Stream;
use stdx::Instant;
use volumes::standby::lease;

use crate::secrets::SecretError;

mod answer;
pub mod call;
mod client;
mod make;
mod output;
pub mod plan;
mod program;
mod session;
pub mod wire;

use client::{Client, Pace, Role};
use make::Kept;
use session::Session;
use wire::{AttachRequest, Ready, ShimPhase, State};

/// The number of the job's own session.
const JOB: u64 = 0;

pub use data_dir::jobdir::names;

/// A shim's failure.
#[derive(Debug, thiserror::Error)]
pub enum ShimError {
    /// The plan cannot be read.
    #[error("read the plan of the run {}", path.display())]
    Plan {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The runtime cannot be used, or did not create the job.
    #[error(transparent)]
    Create(#[from] runtime::CreateError),
    /// The child process that creates the container reported this error.
    #[error("{0}")]
    NotMade(String),
    /// The job's sealed values cannot be decrypted.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// A program could not be executed in the job.
    #[error(transparent)]
    Exec(runtime::ExecError),
    /// The job's log cannot be written.
    #[error(transparent)]
    Log(#[from] segments::SegmentError),
    /// A file of the job's directory cannot be written.
    #[error(transparent)]
    File(#[from] os::file::FileError),
    /// A system call of the shim itself failed.
    #[error("{action}")]
    Kernel {
        /// The operation that failed.
        action: &'static str,
        /// The OS error.
        source: io::Error,
    },
}

fn kernel(action: &'static str) -> impl FnOnce(io::Error) -> ShimError {
    move |source| ShimError::Kernel { action, source }
}

/// Run the shim for the job in `dir`, printing [`Ready`] messages to standard output. Call it in a single-threaded
/// process, after `runtime::init_stage`.
pub fn main(dir: &Path) -> ExitCode {
    os::log::init(log::LevelFilter::Info);
    match prepare(dir) {
        Ok(mut shim) => {
            tell(&Ready::Created(shim.state().job));
            match shim.run() {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => {
                    log::error!(job:% = shim.plan.job, error:% = os::text::chain(&error); "shim failed");
                    ExitCode::FAILURE
                }
            }
        }
        Err(error) => {
            log::error!(dir:% = dir.display(), error:% = os::text::chain(&error); "job not created");
            tell(&Ready::Failed(os::text::chain(&error)));
            ExitCode::FAILURE
        }
    }
}

fn say(ready: &Ready) {
    let mut line = serde_json::to_vec(ready).unwrap_or_default();
    line.push(b'\n');
    // A daemon that died meanwhile finds the socket instead.
    let _ = io::stdout().write_all(&line).and_then(|()| io::stdout().flush());
}

/// Print the last message and close standard output, which the daemon reads to EOF.
fn tell(ready: &Ready) {
    say(ready);
    if let Ok(null) = fs::OpenOptions::new().write(true).open("/dev/null") {
        let _ = nix::unistd::dup2_stdout(&null);
    }
}

fn prepare(dir: &Path) -> Result<Shim, ShimError> {
    // Its own session: neither a terminal nor the end of the daemon's session reaches it.
    let _ = nix::unistd::setsid();
    // Do not keep a file system busy.
    std::env::set_current_dir("/").map_err(kernel("change to the root directory"))?;
    // Stop requests come through the socket; a stray SIGTERM to the shim must not end the job.
    os::signal::Shutdown::new().on_signals().map_err(kernel("ignore signals"))?;
    sign_lock().map_err(kernel("write the shim's lock"))?;
    let (plan, program, streams) = make::job(dir)?;
    let log = segments::Writer::open(&dir.join(names::LOG))?.retaining(logs::Logs::of_job_dir(dir));
    let request_logs = if plan.is_router { open_request_logs(dir, &plan.job) } else { None };
    let pid = program.pid();
    let job = StoredProcess { pid, started: process::started(pid).unwrap_or(0) };
    let shim = i32::try_from(std::process::id()).unwrap_or(0);
    let shim = StoredProcess { pid: shim, started: process::started(shim).unwrap_or(0) };
    let stored = StoredShim { version: VERSION, run: plan.run, shim, job, watches_leases: true };
    let listener = listen(dir)?;
    write_json(&dir.join(names::SHIM), &stored, Durability::Atomic)?;
    let now = os::clock::now();
    Ok(Shim {
        dir: dir.to_path_buf(),
        is_started: false,
        sessions: vec![Session::new(JOB, program, streams)],
        next_session: JOB + 1,
        listener,
        clients: Vec::new(),
        log,
        lines: Lines::new(now),
        request_logs,
        job,
        ended: None,
        linger_until: None,
        leases: lease::Watch::new(plan.leases.clone()),
        lease_check_at: (!plan.leases.is_empty()).then_some(now),
        has_lost_lease: false,
        plan,
    })
}

/// A router must start even if they cannot be written. Its requests are then read from its own log.
fn open_request_logs(dir: &Path, job: &host_types::JobId) -> Option<logs::RequestLogs> {
    let rng = stdx::Rng::new(os::entropy::seed());
    logs::RequestLogs::open(&logs::Logs::of_job_dir(dir), job, rng).unwrap_or_else(|error| {
        log::warn!(job:% = job, error:% = os::text::chain(&error); "cannot start the request logs");
        None
    })
}

/// Write this pid to the job's lock file, which is standard input and stays locked for the shim's life: see [`call::launch`].
fn sign_lock() -> io::Result<()> {
    let mut lock = fs::File::from(io::stdin().as_fd().try_clone_to_owned()?);
    write!(lock, "{}", std::process::id())
}

/// Listen in the job's directory, by way of a descriptor: its own path may be longer than a socket's may be.
fn listen(dir: &Path) -> Result<UnixListener, ShimError> {
    let socket = dir.join(names::SOCKET);
    os::file::remove_if_exists(&socket)?;
    let handle = fs::File::open(dir).map_err(kernel("open the job's directory"))?;
    let listener = UnixListener::bind(process::by_descriptor(&handle, names::SOCKET));
    let listener = listener.map_err(kernel("listen in the job's directory"))?;
    listener.set_nonblocking(true).map_err(kernel("listen in the job's directory"))?;
    Ok(listener)
}

fn write_json<T: serde::Serialize>(path: &Path, item: &T, durability: Durability) -> Result<(), ShimError> {
    let text = serde_json::to_vec(item).map_err(|error| kernel("encode a record")(error.into()))?;
    Ok(os::file::replace(path, &text, 0o600, durability)?)
}

/// The state of a running shim.
struct Shim {
    dir: PathBuf,
    plan: Kept,
    job: StoredProcess,
    is_started: bool,
    sessions: Vec<Session>,
    next_session: u64,
    listener: UnixListener,
    clients: Vec<Client>,
    log: segments::Writer,
    lines: Lines,
    request_logs: Option<logs::RequestLogs>,
    ended: Option<DownReason>,
    linger_until: Option<Instant>,
    leases: lease::Watch,
    lease_check_at: Option<Instant>,
    /// Whether the job was killed because a lease had ended. That is no crash.
    has_lost_lease: bool,
}

/// Bytes of output read at once.
const OUTPUT_BYTES: usize = 32 * 1024;

/// Idle time after which temporary memory is released. Most jobs are idle most of the time, and each has a shim.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// Identifies a descriptor in the poll set.
#[derive(Clone, Copy, Debug)]
enum Token {
    Listener,
    Exit,
    Output(u64, Stream),
    Input(u64),
    Client(usize),
}

impl Shim {
    fn run(&mut self) -> Result<(), ShimError> {
        let mut buffer = Vec::new();
        let mut quiet_at = Some(os::clock::now().after(QUIET_AFTER));
        loop {
            let happened = self.wait(os::clock::now(), quiet_at)?;
            self.check_leases();
            if !happened.is_empty() {
                quiet_at = Some(os::clock::now().after(QUIET_AFTER));
            } else if quiet_at.is_some_and(|at| at <= os::clock::now()) {
                quiet_at = None;
                buffer = Vec::new();
                runtime::give_memory_back();
            }
            for (token, flags) in happened {
                self.happened(token, flags, &mut buffer);
            }
            self.settle();
            if self.is_over() {
                // Remove the socket last: while it exists, the daemon uses it rather than the files.
                os::file::remove_if_exists(&self.dir.join(names::SOCKET))?;
                return Ok(());
            }
        }
    }

    /// Kill the job if the lease of one of its volumes has ended, because the volume's standby may be promoted from then on.
    fn check_leases(&mut self) {
        let now = os::clock::now();
        if self.lease_check_at.is_none_or(|at| now < at) {
            return;
        }
        let left = self.leases.left(lease::now());
        self.lease_check_at =
            Some(now.after(left.filter(|left| !left.is_zero()).unwrap_or(lease::POLL).min(lease::POLL)));
        if left == Some(Duration::ZERO) && self.session(JOB).is_some_and(|job| job.program.signal(libc::SIGKILL)) {
            self.lease_check_at = None;
            self.has_lost_lease = true;
            self.note(
                "killing the job: its volume has a standby, and this host has lost contact with the store's majority",
            );
        }
    }

    /// Poll until a descriptor is ready or a deadline passes.
    fn wait(&self, now: Instant, quiet_at: Option<Instant>) -> Result<Vec<(Token, PollFlags)>, ShimError> {
        let mut tokens: Vec<(Token, BorrowedFd<'_>, PollFlags)> = Vec::with_capacity(8 + self.clients.len());
        tokens.push((Token::Listener, self.listener.as_fd(), PollFlags::POLLIN));
        for session in &self.sessions {
            if session.is_running() {
                tokens.extend(session.program.exit_fd().map(|fd| (Token::Exit, fd, PollFlags::POLLIN)));
            }
            if !self.is_held_back(session.number) {
                for output in &session.outputs {
                    tokens.push((Token::Output(session.number, output.stream), output.fd(), PollFlags::POLLIN));
                }
            }
            tokens.extend(session.wanting().map(|fd| (Token::Input(session.number), fd, PollFlags::POLLOUT)));
        }
        for (at, client) in self.clients.iter().enumerate() {
            let mut flags = PollFlags::empty();
            if !self.must_wait(client) {
                flags |= PollFlags::POLLIN;
            }
            if client.backlog() > 0 {
                flags |= PollFlags::POLLOUT;
            }
            tokens.push((Token::Client(at), client.fd(), flags));
        }
        let mut set: Vec<PollFd<'_>> = tokens.iter().map(|(_, fd, flags)| PollFd::new(*fd, *flags)).collect();
        match nix::poll::poll(&mut set, self.timeout(now, quiet_at)) {
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(error) => return Err(kernel("poll for events")(error.into())),
        }
        let happened = tokens.iter().zip(&set).filter_map(|((token, _, _), polled)| {
            polled.revents().filter(|flags| !flags.is_empty()).map(|flags| (*token, flags))
        });
        Ok(happened.collect())
    }

    fn timeout(&self, now: Instant, quiet_at: Option<Instant>) -> PollTimeout {
        let due = self
            .sessions
            .iter()
            .filter_map(Session::deadline)
            .chain(self.lines.deadline())
            .chain(self.linger_until)
            .chain(self.lease_check_at)
            .chain(quiet_at)
            .min();
        match due {
            None => PollTimeout::NONE,
            Some(due) => {
                // One more, so that the time has certainly come when the wait is over.
                let millis = due.since(now).as_millis() + 1;
                PollTimeout::try_from(i32::try_from(millis).unwrap_or(i32::MAX)).unwrap_or(PollTimeout::MAX)
            }
        }
    }

    /// Whether the program's output must wait for a client that it runs for.
    fn is_held_back(&self, number: u64) -> bool {
        self.clients.iter().any(|client| {
            matches!(client.role, Role::Attached { session, pace: Pace::Waits, .. } if session == number)
                && client.is_full()
        })
    }

    /// Whether a client must wait before it sends more.
    fn must_wait(&self, client: &Client) -> bool {
        match client.role {
            Role::Attached { session, .. } => {
                self.sessions.iter().any(|candidate| candidate.number == session && candidate.is_input_full())
            }
            Role::Done => true,
            Role::Asking | Role::Watching => false,
        }
    }

    fn happened(&mut self, token: Token, flags: PollFlags, buffer: &mut Vec<u8>) {
        let now = os::clock::now();
        match token {
            Token::Listener => self.accept(),
            Token::Exit => self.sessions.iter_mut().for_each(|session| session.reap(now)),
            Token::Output(number, stream) => {
                buffer.resize(OUTPUT_BYTES, 0);
                self.read_output(now, number, stream, buffer);
            }
            Token::Input(number) => {
                if let Some(session) = self.session(number) {
                    session.pour();
                }
            }
            Token::Client(at) => {
                if let Some(client) = self.clients.get_mut(at) {
                    client.flush();
                    if flags.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
                        client.fill();
                    }
                    self.listen_to(at);
                }
            }
        }
    }

    fn session(&mut self, number: u64) -> Option<&mut Session> {
        self.sessions.iter_mut().find(|session| session.number == number)
    }

    fn accept(&mut self) {
        // A failure is of that connection alone, or of a moment without descriptors.
        if let Ok((stream, _)) = self.listener.accept()
            && let Ok(client) = Client::new(stream)
        {
            self.clients.push(client);
        }
    }

    /// Process exits, dropped output, disconnects and deadlines after a poll.
    fn settle(&mut self) {
        let now = os::clock::now();
        let mut records = Vec::new();
        self.lines.tick(now, os::clock::wall().unix_millis(), &mut records);
        self.write_log(&records);
        self.drop_clients();
        let held: Vec<u64> = self.sessions.iter().map(|one| one.number).filter(|one| self.is_held_back(*one)).collect();
        self.sessions.iter_mut().filter(|one| held.contains(&one.number)).for_each(|one| one.held_back(now));
        let finished: Vec<(u64, DownReason)> = self
            .sessions
            .iter()
            .filter_map(|session| session.finished(now).map(|reason| (session.number, reason.clone())))
            .collect();
        for (number, reason) in finished {
            self.finish(now, number, &reason);
        }
    }

    fn drop_clients(&mut self) {
        let before = self.attached(JOB);
        let left: Vec<(u64, Pace)> = self
            .clients
            .iter()
            .filter(|client| client.is_finished())
            .filter_map(|client| match client.role {
                Role::Attached { session, pace, wish } if wish.stdin => Some((session, pace)),
                _ => None,
            })
            .collect();
        self.clients.retain(|client| !client.is_finished());
        for (number, pace) in left {
            self.abandoned(number, pace);
        }
        if self.attached(JOB) != before {
            self.tell_watchers();
        }
    }

    /// The last client that could give input to a program is gone.
    fn abandoned(&mut self, number: u64, pace: Pace) {
        let someone = |client: &Client| matches!(client.role, Role::Attached { session, wish, .. } if session == number && wish.stdin);
        if self.clients.iter().any(someone) || pace == Pace::Drops {
            return;
        }
        if let Some(session) = self.session(number) {
            session.end_input();
            // No client is left that could end it.
            session.program.signal(nix::sys::signal::Signal::SIGHUP as i32);
        }
    }

    fn attached(&self, number: u64) -> u32 {
        let count = self
            .clients
            .iter()
            .filter(|client| matches!(client.role, Role::Attached { session, .. } if session == number))
            .count();
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    fn state(&self) -> State {
        let phase = match &self.ended {
            Some(reason) => ShimPhase::Ended(reason.clone()),
            None if self.is_started => ShimPhase::Running,
            None => ShimPhase::Created,
        };
        State { run: self.plan.run, job: self.job, phase, clients: self.attached(JOB) }
    }

    fn tell_watchers(&mut self) {
        let state = self.state();
        for client in self.clients.iter_mut().filter(|client| matches!(client.role, Role::Watching)) {
            client.say(&state);
        }
    }

    /// Whether the job has ended and every client has been notified or has timed out.
    fn is_over(&self) -> bool {
        // Programs added by `exec` ended with the job; their clients must be notified too.
        let unheard = || !self.sessions.is_empty() || self.clients.iter().any(|client| client.backlog() > 0);
        self.linger_until.is_some_and(|until| os::clock::now() >= until || !unheard())
    }
}
