//! A downstream HTTP/2 connection. Each stream is a [`Session`](crate::Session); this module decides the connection's lifetime.

use alloc::sync::Arc;

use stdx::Instant;

use crate::limits::{LINGER_BYTES_MAX, earned};
use crate::{Settings, ShedPriority};

/// The shell's next action on the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing until the next event, or until the given deadline.
    Wait(Option<Instant>),
    /// Write the pending bytes, then call `step` again.
    Write,
    /// Shut down the sending side, then call `step` again.
    ShutdownWrite,
    /// Close the connection.
    Close,
}

/// An HTTP/2 connection with its timers.
#[derive(Debug)]
pub struct H2Connection {
    /// The connection's frames and streams.
    pub connection: http2::Connection,
    settings: Arc<Settings>,
    /// Since when it has no stream. Pings do not count: anybody could keep it for ever by them.
    idle: Option<Instant>,
    was_used: bool,
    /// Time since which the client has read none of its pending output.
    stalled: Option<Instant>,
    /// Time at which GOAWAY was sent.
    warned: Option<Instant>,
    lingering: Option<Instant>,
    lingered: u64,
    /// Content sent so far, and when that last grew.
    sent: (u64, Instant),
    /// Up to when that was fast enough.
    moved: Instant,
}

impl H2Connection {
    /// Creates the state for a new HTTP/2 client.
    #[must_use]
    pub fn new(settings: Arc<Settings>) -> H2Connection {
        let connection = http2::Connection::server();
        H2Connection {
            connection,
            settings,
            idle: None,
            was_used: false,
            stalled: None,
            warned: None,
            lingering: None,
            lingered: 0,
            sent: (0, Instant::START),
            moved: Instant::START,
        }
    }

    /// Processes bytes from the client. After the connection's final frame, input is discarded.
    ///
    /// # Errors
    /// When the client violates the protocol, which ends the connection.
    pub fn receive(&mut self, now: Instant, bytes: &[u8]) -> Result<(), http2::Error> {
        if self.lingering.is_none() {
            return self.connection.receive(now, bytes);
        }
        self.lingered += bytes.len() as u64;
        Ok(())
    }

    /// The time at which the other streams last made progress, for a stream that is only waiting for its turn.
    #[must_use]
    pub fn moved_before(&self, id: http2::StreamId) -> Option<Instant> {
        self.connection.awaits_turn(id).then_some(self.moved)
    }

    /// Replaces the connection's settings.
    pub fn adopt(&mut self, settings: Arc<Settings>) {
        self.settings = settings;
    }

    /// Record that a stream was opened.
    pub fn used(&mut self) {
        (self.idle, self.was_used) = (None, true);
    }

    /// Marks `n` pending bytes as written.
    pub fn wrote(&mut self, n: usize) {
        self.connection.wrote(n);
        self.stalled = None;
    }

    /// Whether the client has stopped reading its pending output.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Sends GOAWAY: open streams finish, and the client must send new requests elsewhere.
    pub fn leave(&mut self, now: Instant) {
        if self.warned.is_none() {
            self.warned = Some(now);
            self.connection.go_away();
        }
    }

    /// Returns the shed priority and the time since which it applies. `None` while there are streams, which have their own.
    #[must_use]
    pub fn shed_priority(&self) -> Option<(ShedPriority, Instant)> {
        match (self.lingering, self.idle, self.stalled) {
            (Some(since), ..) => Some((ShedPriority::Done, since)),
            (None, Some(_), Some(since)) => Some((ShedPriority::Served, since)),
            (None, idle, _) => idle.map(|since| (ShedPriority::Idle, since)),
        }
    }

    /// Returns the next action, once all possible reads and writes are done.
    pub fn step(&mut self, now: Instant) -> Step {
        let until = |end: Instant| if now < end { Step::Wait(Some(end)) } else { Step::Close };
        if let Some(since) = self.lingering {
            // A client opens windows while it reads, and a closed socket answers that with a reset which takes the rest along.
            let last = if self.sent.0 > 0 { self.sent.1.after(self.settings.write_wait) } else { since };
            return if self.lingered > LINGER_BYTES_MAX {
                Step::Close
            } else {
                until(last.max(since.after(self.settings.linger_wait)))
            };
        }
        if self.connection.sent_bytes() > self.sent.0 {
            let more = self.connection.sent_bytes() - self.sent.0;
            // Periods with little to send do not count against the client.
            let floor = Instant::START.after(now.since(Instant::START).saturating_sub(self.settings.write_wait));
            self.moved = earned(self.moved.max(floor), more, now);
            self.sent = (self.connection.sent_bytes(), now);
        }
        self.idle = (self.connection.streams() == 0).then(|| self.idle.unwrap_or(now));
        if !self.connection.pending().is_empty() {
            return until(self.stalled.get_or_insert(now).after(self.settings.write_wait));
        }
        if self.connection.is_over() {
            self.lingering = Some(now);
            return Step::ShutdownWrite;
        }
        let end = match (self.idle, self.warned) {
            (None, _) => return Step::Wait(None),
            (Some(_), Some(warned)) => warned.after(self.settings.linger_wait),
            (Some(idle), None) => {
                idle.after(if self.was_used { self.settings.idle_wait } else { self.settings.head_wait })
            }
        };
        if now < end {
            return Step::Wait(Some(end));
        }
        self.warned.get_or_insert(now);
        self.connection.go_away();
        Step::Write
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// What happens, and in which second, to a client that says nothing and takes so many bytes at a time.
    fn life(takes: usize) -> Vec<(u64, Step)> {
        let (mut h2, mut now, mut steps) =
            (H2Connection::new(Arc::new(Settings::STANDARD)), Instant::START, Vec::new());
        while steps.last().is_none_or(|(_, step)| *step != Step::Close) {
            if let n @ 1.. = h2.connection.pending().len().min(takes) {
                h2.wrote(n);
            }
            match h2.step(now) {
                Step::Wait(until) => now = until.unwrap(),
                step => steps.push((now.millis() / 1000, step)),
            }
        }
        steps
    }

    #[test]
    fn client_that_is_still_reading_its_last_answer_is_not_cut_off() {
        let (mut h2, now, ping) =
            (H2Connection::new(Arc::new(Settings::STANDARD)), Instant::START, b"\0\0\x08\x06\0\0\0\0\0anything");
        let mut client = http2::Connection::client();
        let id = client.open().unwrap();
        client.write(id, b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        h2.receive(now, client.pending()).unwrap();
        h2.connection.write(id, b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx").unwrap();
        h2.connection.close(id);
        (0..2).for_each(|_| h2.connection.go_away());
        h2.wrote(h2.connection.pending().len());
        assert_eq!(h2.step(now), Step::ShutdownWrite);
        h2.receive(now, ping).unwrap();
        assert!(h2.connection.pending().is_empty());
        assert_eq!(h2.step(Instant::from_millis(10_000)), Step::Wait(Some(Instant::from_millis(60_000))));
    }

    #[test]
    fn silent_client_is_warned_and_a_deaf_one_is_cut_off() {
        assert_eq!(life(1000), [(15, Step::Write), (17, Step::Write), (17, Step::ShutdownWrite), (19, Step::Close)]);
        assert_eq!(life(0), [(60, Step::Close)]);
    }
}
