//! The parts of a run's record that `up` and `down` share: its lines, its deadline and its end.

use std::time::Duration;

use api::controller::ComposeRun;

/// The lines that a record keeps for followers, and the characters of each.
const LINES_MAX: usize = 200;
const LINE_CHARS_MAX: usize = 500;

pub(super) struct Progress<'a>(pub(super) &'a mut ComposeRun);

impl Progress<'_> {
    pub(super) fn report(&mut self, service: &str, text: &str) {
        if text.is_empty() {
            return;
        }
        let run = &mut *self.0;
        run.log.push((service.to_owned(), text.chars().take(LINE_CHARS_MAX).collect()));
        run.lines += 1;
        run.log.drain(..run.log.len().saturating_sub(LINES_MAX));
    }

    /// Begin to wait for `subject`, unless that is the current wait. Returns whether it began.
    pub(super) fn begin_wait(&mut self, subject: &str, limit: Duration) -> bool {
        let is_new = self.0.wait.as_ref().is_none_or(|(current, _)| current != subject);
        if is_new {
            self.0.wait = Some((subject.to_owned(), os::clock::wall().unix_millis() + limit.as_secs() * 1_000));
        }
        is_new
    }

    /// Whether the current wait has passed its deadline.
    pub(super) fn is_overdue(&self) -> bool {
        self.0.wait.as_ref().is_some_and(|(_, deadline_ms)| os::clock::wall().unix_millis() > *deadline_ms)
    }

    /// Note that a step was taken. Returns the delay before the next.
    pub(super) fn go_on(&mut self) -> Duration {
        self.0.wait = None;
        Duration::ZERO
    }

    pub(super) fn end(&mut self) -> Duration {
        self.0.ended_ms = Some(os::clock::wall().unix_millis());
        self.go_on()
    }
}
