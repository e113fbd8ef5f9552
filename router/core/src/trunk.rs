//! A downstream connection of HTTP/2. Each of its streams is a [`Session`](crate::Session); this decides how long it lasts.

use alloc::sync::Arc;

use stdx::Instant;

use crate::{Settings, Standing};

/// What the shell must do with the connection now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing, until something happens or that time has come.
    Wait(Option<Instant>),
    /// Write what is pending, and ask again.
    Write,
    /// Send no more, and ask again.
    ShutdownWrite,
    /// Close it.
    Close,
}

/// The connection and its clocks.
#[derive(Debug)]
pub struct Trunk {
    /// Its frames and streams.
    pub connection: http2::Connection,
    settings: Arc<Settings>,
    /// Since when it has no stream. Pings do not count: anybody could keep it for ever by them.
    idle: Option<Instant>,
    was_used: bool,
    /// Since when the client has taken nothing of what waits for it.
    stalled: Option<Instant>,
    /// When the client was asked to go.
    warned: Option<Instant>,
    lingering: Option<Instant>,
}

impl Trunk {
    /// For a client that speaks HTTP/2.
    #[must_use]
    pub fn new(settings: Arc<Settings>) -> Trunk {
        let connection = http2::Connection::server();
        Trunk { connection, settings, idle: None, was_used: false, stalled: None, warned: None, lingering: None }
    }

    /// A stream has begun.
    pub fn used(&mut self) {
        (self.idle, self.was_used) = (None, true);
    }

    /// So many bytes of what was pending were written.
    pub fn wrote(&mut self, n: usize) {
        self.connection.wrote(n);
        self.stalled = None;
    }

    /// Whether the client leaves unread what waits for it.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Serve what is under way, and have the client take the rest elsewhere.
    pub fn leave(&mut self, now: Instant) {
        if self.warned.is_none() {
            self.warned = Some(now);
            self.connection.go_away();
        }
    }

    /// What it would lose if it were closed, and since when. One with streams goes by theirs.
    #[must_use]
    pub fn standing(&self) -> Option<(Standing, Instant)> {
        match (self.lingering, self.idle, self.stalled) {
            (Some(since), ..) => Some((Standing::Done, since)),
            (None, Some(_), Some(since)) => Some((Standing::Served, since)),
            (None, idle, _) => idle.map(|since| (Standing::Idle, since)),
        }
    }

    /// What is next, after all was read and written that could be.
    pub fn step(&mut self, now: Instant) -> Step {
        let until = |end: Instant| if now < end { Step::Wait(Some(end)) } else { Step::Close };
        if let Some(since) = self.lingering {
            return until(since.after(self.settings.linger_wait));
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
        let (mut trunk, mut now, mut steps) = (Trunk::new(Arc::new(Settings::STANDARD)), Instant::START, Vec::new());
        while steps.last().is_none_or(|(_, step)| *step != Step::Close) {
            if let n @ 1.. = trunk.connection.pending().len().min(takes) {
                trunk.wrote(n);
            }
            match trunk.step(now) {
                Step::Wait(until) => now = until.unwrap(),
                step => steps.push((now.millis() / 1000, step)),
            }
        }
        steps
    }

    #[test]
    fn silent_client_is_warned_and_a_deaf_one_is_cut_off() {
        assert_eq!(life(1000), [(15, Step::Write), (17, Step::Write), (17, Step::ShutdownWrite), (19, Step::Close)]);
        assert_eq!(life(0), [(60, Step::Close)]);
    }
}
