//! Handles client requests to a shim.

use host_types::Fault;
use host_types::job::DownReason;
use rpc::attach::{Frame, Stream};
use runtime::{ExecError, StartError};

use super::client::{Pace, Role};
use super::session::Session;
use super::wire::{ExecRequest, Reply, Request};
use super::{AttachRequest, JOB, Shim, ShimError, program};
use crate::limits::{CLIENTS_MAX, EXECS_MAX};

/// The reason that a program could not start, shown to users.
fn not_started(error: &StartError) -> String {
    let fault = match error {
        StartError::NotFound { .. } | StartError::InterpreterMissing { .. } => Fault::CommandNotFound,
        StartError::Denied { .. } | StartError::BadFormat { .. } => Fault::CommandNotExecutable,
        StartError::BadCwd { .. } | StartError::Setup { .. } | StartError::Gone => Fault::StartFailed,
    };
    fault.stamp(&os::text::chain(error))
}

impl Shim {
    /// Handle a client's buffered input.
    pub(super) fn listen_to(&mut self, at: usize) {
        while let Some(client) = self.clients.get_mut(at) {
            match client.role {
                Role::Asking => match client.take_line() {
                    Some(line) => self.asked(at, &line),
                    None => return,
                },
                Role::Attached { session, wish, .. } => match client.take_frame() {
                    Some(frame) => self.framed(session, wish, frame),
                    None => return,
                },
                Role::Watching | Role::Done => return,
            }
        }
    }

    fn asked(&mut self, at: usize, line: &[u8]) {
        let request = match serde_json::from_slice(line) {
            Ok(request) => request,
            Err(error) => return self.reply(at, &Reply::Failed(format!("no request: {error}"))),
        };
        match request {
            Request::Watch => {
                let state = self.state();
                self.clients[at].role = Role::Watching;
                self.clients[at].say(&state);
            }
            Request::Start => {
                let reply = self.start();
                self.reply(at, &reply);
            }
            Request::Signal(number) => {
                let reply = match (&self.ended, self.is_started) {
                    (Some(_), _) => Reply::Failed("the job has ended".to_owned()),
                    (None, false) => Reply::Failed("the job has not started".to_owned()),
                    (None, true) => self.signal(JOB, number),
                };
                self.reply(at, &reply);
            }
            Request::Note(text) => {
                self.note(&text);
                self.reply(at, &Reply::Done);
            }
            Request::Attach(wish) => self.attach(at, wish),
            Request::Exec(wish) => self.exec(at, &wish),
        }
    }

    fn reply(&mut self, at: usize, reply: &Reply) {
        self.clients[at].role = Role::Done;
        self.clients[at].say(reply);
    }

    fn refuse(&mut self, at: usize, why: String) {
        self.clients[at].role = Role::Done;
        self.clients[at].send(&Frame::Error(why));
    }

    fn signal(&mut self, number: u64, signal: i32) -> Reply {
        if number == JOB && signal == libc::SIGSTOP {
            // SIGSTOP would stop only the container's init, not the other processes.
            return Reply::Failed("a job is not stopped by SIGSTOP but paused: `slipway host pause JOB`".to_owned());
        }
        if signal == libc::SIGKILL
            && let Some(session) = self.session(number)
        {
            session.cut_short(os::clock::now());
        }
        match self.session(number).map(|session| session.program.signal(signal)) {
            Some(true) => Reply::Done,
            Some(false) => Reply::Failed(format!("signal {signal} was not delivered")),
            None => Reply::Failed("the program has ended".to_owned()),
        }
    }

    fn start(&mut self) -> Reply {
        if self.is_started || self.ended.is_some() {
            // A retry by a daemon that missed the first response.
            return Reply::Done;
        }
        let Some(job) = self.session(JOB) else { return Reply::Failed("the job has ended".to_owned()) };
        match job.program.start() {
            Ok(()) => {
                self.is_started = true;
                self.tell_watchers();
                Reply::Done
            }
            Err(error) => {
                let reason = not_started(&error);
                let ended = DownReason::Failed { reason: reason.clone() };
                self.finish(os::clock::now(), JOB, &ended);
                Reply::Failed(reason)
            }
        }
    }

    fn attach(&mut self, at: usize, wish: AttachRequest) {
        if self.ended.is_some() {
            return self.refuse(at, "the job has ended".to_owned());
        }
        let takes_input = self.session(JOB).is_some_and(|job| job.program.is_attachable());
        if wish.stdin && !takes_input {
            return self.refuse(at, "the job takes no input: it was not started to be attached to".to_owned());
        }
        if self.is_crowded() {
            return self.refuse(at, format!("{CLIENTS_MAX} clients are attached to the job already"));
        }
        // The client that supplies input applies backpressure; all others only watch.
        let pace = if wish.stdin { Pace::Waits } else { Pace::Drops };
        self.clients[at].role = Role::Attached { session: JOB, wish, pace };
        self.clients[at].send(&Frame::Attached);
        self.tell_watchers();
    }

    fn is_crowded(&self) -> bool {
        self.clients.iter().filter(|client| matches!(client.role, Role::Attached { .. })).count() >= CLIENTS_MAX
    }

    fn exec(&mut self, at: usize, wish: &ExecRequest) {
        if !self.is_started || self.ended.is_some() {
            return self.refuse(at, "the job is not running".to_owned());
        }
        if self.is_crowded() {
            return self.refuse(at, format!("{CLIENTS_MAX} clients are attached to the job already"));
        }
        if self.sessions.len() > EXECS_MAX {
            return self.refuse(at, format!("{EXECS_MAX} programs were added to the job already"));
        }
        let Some(target) = self.session(JOB).and_then(|job| job.program.target()) else {
            return self.refuse(at, "the job is not running".to_owned());
        };
        match program::exec(&target, wish) {
            Ok((program, streams)) => {
                let number = self.next_session;
                self.next_session += 1;
                self.sessions.push(Session::new(number, program, streams));
                let wish = AttachRequest { stdin: true, stdout: true, stderr: true };
                self.clients[at].role = Role::Attached { session: number, wish, pace: Pace::Waits };
                self.clients[at].send(&Frame::Attached);
            }
            Err(ShimError::Exec(ExecError::Start(error))) => self.refuse(at, not_started(&error)),
            Err(error) => self.refuse(at, os::text::chain(&error)),
        }
    }

    fn framed(&mut self, number: u64, wish: AttachRequest, frame: Frame) {
        match frame {
            Frame::Bytes(Stream::Stdin, bytes) if wish.stdin => {
                if let Some(session) = self.session(number) {
                    session.feed(&bytes);
                }
            }
            Frame::Signal(signal) if wish.stdin => {
                let signal = i32::try_from(signal).unwrap_or(0);
                drop(self.signal(number, signal));
            }
            Frame::Resize { rows, columns } if wish.stdin => {
                if let Some(session) = self.session(number) {
                    session.program.resize(rows, columns);
                }
            }
            // Frames that only the host sends, or that a watcher may not send.
            _ => {}
        }
    }
}
