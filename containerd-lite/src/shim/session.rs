//! One program of a job with its streams: the job's own, or one that `exec` added.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use host_types::job::DownReason;
use rpc::attach::Stream;
use stdx::Instant;

use super::program::{Program, Streams};
use crate::limits::{CLIENT_BUFFER_BYTES, STALL_MAX};

/// Time to wait for output from silent children that outlive a program and hold its streams. Applies only to `exec`:
/// the exit of the main program kills all others.
const DRAIN_WAIT: Duration = Duration::from_millis(500);

/// The control character that ends input on a terminal.
const END_OF_INPUT: u8 = 4;

/// A program and its streams.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) number: u64,
    pub(super) program: Program,
    input: Option<File>,
    pending: VecDeque<u8>,
    input_ends: bool,
    pub(super) outputs: Vec<Output>,
    is_terminal: bool,
    reason: Option<DownReason>,
    /// The deadline for more output from an ended program.
    drain_until: Option<Instant>,
    /// The deadline for a stalled client to read that output.
    stall_until: Option<Instant>,
}

/// One stream that the program writes to.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) stream: Stream,
    file: File,
}

impl Output {
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Session {
    pub(super) fn new(number: u64, program: Program, streams: Streams) -> Session {
        let output = |stream, file: Option<File>| file.map(|file| Output { stream, file });
        Session {
            number,
            program,
            input: streams.input,
            pending: VecDeque::new(),
            input_ends: false,
            outputs: [output(Stream::Stdout, streams.output), output(Stream::Stderr, streams.error)]
                .into_iter()
                .flatten()
                .collect(),
            is_terminal: streams.is_terminal,
            reason: None,
            drain_until: None,
            stall_until: None,
        }
    }

    /// Read some output of one stream. `None` when there is nothing now; no bytes at its end.
    pub(super) fn read(&mut self, stream: Stream, buffer: &mut [u8]) -> Option<usize> {
        let at = self.outputs.iter().position(|output| output.stream == stream)?;
        match self.outputs[at].file.read(buffer) {
            Ok(count) if count > 0 => Some(count),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => None,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => None,
            // The end; a terminal whose last user left answers EIO.
            Ok(_) | Err(_) => {
                self.outputs.remove(at);
                Some(0)
            }
        }
    }

    /// The streams that have not ended.
    pub(super) fn open_outputs(&self) -> Vec<Stream> {
        self.outputs.iter().map(|output| output.stream).collect()
    }

    /// Queue a client's input. Empty input means EOF.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        if self.input.is_none() {
            return;
        }
        if !bytes.is_empty() {
            self.pending.extend(bytes);
        } else if self.is_terminal {
            self.pending.push_back(END_OF_INPUT);
        } else {
            self.input_ends = true;
        }
        self.pour();
    }

    /// Close the program's input.
    pub(super) fn end_input(&mut self) {
        if !self.is_terminal {
            self.input_ends = true;
            self.pour();
        }
    }

    /// Whether clients must wait before they send more.
    pub(super) fn is_input_full(&self) -> bool {
        self.pending.len() >= CLIENT_BUFFER_BYTES
    }

    /// The stream that waits to take input, if there is some.
    pub(super) fn wanting(&self) -> Option<BorrowedFd<'_>> {
        if self.pending.is_empty() { None } else { self.input.as_ref().map(AsFd::as_fd) }
    }

    /// Write as much input as the program accepts.
    pub(super) fn pour(&mut self) {
        while let (Some(input), false) = (self.input.as_mut(), self.pending.is_empty()) {
            let (front, _) = self.pending.as_slices();
            match input.write(front) {
                Ok(count) => drop(self.pending.drain(..count)),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                // The program closed its input: discard the rest.
                Err(_) => {
                    self.input = None;
                    self.pending.clear();
                }
            }
        }
        if self.input_ends && self.pending.is_empty() {
            self.input = None;
        }
    }

    /// See whether the program has ended.
    pub(super) fn reap(&mut self, now: Instant) {
        if self.reason.is_none()
            && let Some(reason) = self.program.try_wait()
        {
            self.reason = Some(reason);
            self.heard(now);
        }
    }

    /// Output was read: after the end there may be more.
    pub(super) fn heard(&mut self, now: Instant) {
        if self.reason.is_some() {
            self.drain_until = Some(now.after(DRAIN_WAIT));
            self.stall_until = Some(now.after(STALL_MAX));
        }
    }

    /// Note that reading is blocked by a client's backpressure.
    pub(super) fn held_back(&mut self, now: Instant) {
        self.drain_until = self.drain_until.map(|_| now.after(DRAIN_WAIT));
    }

    /// Stop waiting for the remaining output.
    pub(super) fn cut_short(&mut self, now: Instant) {
        self.stall_until = self.stall_until.map(|_| now);
    }

    /// How it ended, once it has and all its output is read.
    pub(super) fn finished(&self, now: Instant) -> Option<&DownReason> {
        let is_due = |until: Option<Instant>| until.is_some_and(|until| now >= until);
        let is_drained = self.outputs.is_empty() || is_due(self.drain_until) || is_due(self.stall_until);
        self.reason.as_ref().filter(|_| is_drained)
    }

    /// Whether its end is not known yet.
    pub(super) fn is_running(&self) -> bool {
        self.reason.is_none()
    }

    /// The next time at which the session must be polled.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.drain_until
    }
}

/// The status a shell would give.
pub(super) fn exit_status(reason: &DownReason) -> u32 {
    match reason {
        DownReason::Exited { code } => u32::try_from(*code).unwrap_or(255),
        DownReason::Signaled { signal, .. } => 128 + u32::try_from(*signal).unwrap_or(0),
        DownReason::Failed { .. } | DownReason::Lost => 255,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that reads page by page gets all output, however long ago the program exited.
    #[test]
    fn rest_of_the_output_waits_for_its_reader() {
        let (output, _held_by_another) = std::io::pipe().unwrap();
        let output = Some(File::from(std::os::fd::OwnedFd::from(output)));
        let streams = Streams { input: None, output, error: None, is_terminal: false };
        let mut session = Session::new(1, Program::gone(), streams);
        let (mut now, step) = (Instant::START, DRAIN_WAIT * 3 / 4);
        assert!(session.finished(now).is_none(), "it runs");
        session.reason = Some(DownReason::Exited { code: 0 });
        session.heard(now);
        for wait in [Session::heard, Session::held_back] {
            for _ in 0..10 {
                now = now.after(step);
                assert!(session.finished(now).is_none());
                wait(&mut session, now);
            }
        }
        assert!(session.finished(now.after(DRAIN_WAIT)).is_some(), "nothing comes any more");
        let late = now.after(STALL_MAX);
        session.held_back(late);
        assert!(session.finished(late).is_some(), "nobody takes it");
        session.heard(late);
        session.cut_short(late);
        assert!(session.finished(late).is_some(), "nobody is to wait");
    }
}
