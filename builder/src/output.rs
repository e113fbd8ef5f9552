//! Build output in Heroku's format. Each write goes to the client at once, and is kept for the build log.

use std::collections::VecDeque;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::silence::Silence;
use os::clock;
use stdx::Instant;
use types::ApiError;

use crate::core::notes::Notes;
use crate::limits::LOG_BYTES_MAX;

const DETAIL: &str = "      ";
const WARNING: &str = " !    ";

/// The interval at which a build checks whether it has been silent for long.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The transport that carries output to a client.
pub trait Sink: Sync {
    /// Sends text, which may end in the middle of a line or a character. After a failed write the sink closes its
    /// connection, which cancels the build.
    fn send(&self, text: &[u8]);

    /// Sends the text of the final error. A sink whose client receives the error as data skips it.
    fn send_failure(&self, text: &[u8]) {
        self.send(text);
    }

    /// Sends a sign of life. A sink that leads to the output of another build skips it, since that build sends its own.
    fn send_reminder(&self, text: &[u8]) {
        self.send(text);
    }
}

/// The output of one build, shared by its threads.
pub struct Output<'a> {
    sink: &'a dyn Sink,
    /// Orders the writes to the sink and the log. A slow client holds it, and does not block the readers of the log.
    order: Mutex<Written>,
    pub(crate) log: Log,
    notes: Mutex<Notes>,
}

/// The end of the output that the client has.
struct Written {
    silence: Silence,
    is_within_line: bool,
}

/// The tail of a build's output. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<VecDeque<u8>>>);

impl Log {
    fn tail(&self) -> MutexGuard<'_, VecDeque<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The output so far, without control characters.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(self.tail().make_contiguous())
            .lines()
            .map(|line| os::text::plain(line) + "\n")
            .collect()
    }
}

impl<'a> Output<'a> {
    /// Starts with an empty log.
    pub fn new(sink: &'a dyn Sink) -> Output<'a> {
        let written = Written { silence: Silence::since(clock::now()), is_within_line: false };
        Output { sink, order: Mutex::new(written), log: Log::default(), notes: Mutex::default() }
    }

    /// Writes text without a prefix.
    pub(crate) fn text(&self, bytes: &[u8]) {
        let mut written = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        self.sink.send(bytes);
        append(&mut self.log.tail(), bytes);
        if let Some(last) = bytes.last() {
            *written = Written { silence: Silence::since(clock::now()), is_within_line: *last != b'\n' };
        }
    }

    /// Runs `work`, and shows the client a sign of life while nothing else is written.
    pub(crate) fn with_reminders<T>(&self, work: impl FnOnce() -> T) -> T {
        let (running, ended) = sync_channel::<()>(0);
        std::thread::scope(|scope| {
            let remind = move || {
                while ended.recv_timeout(SILENCE_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    self.remind(clock::now());
                }
            };
            if let Err(error) = os::thread::scoped(scope, "build-reminder", remind) {
                log::warn!(error:% = error; "the build runs without signs of life");
            }
            let result = work();
            drop(running);
            result
        })
    }

    /// The log does not get the reminder, which could split a secret so that it is not masked.
    fn remind(&self, now: Instant) {
        let mut written = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(reminder) = written.silence.reminder(now) else { return };
        let start = if written.is_within_line { "\n" } else { "" };
        self.sink.send_reminder(format!("{start}{}", prefixed(DETAIL, &reminder)).as_bytes());
        written.is_within_line = false;
    }

    fn lines(&self, prefix: &str, text: &str) {
        self.text(prefixed(prefix, text).as_bytes());
    }

    /// Writes the title of a step.
    pub fn step(&self, line: &str) {
        self.lines("----->", line);
    }

    /// Writes indented lines under a step.
    pub fn detail(&self, text: &str) {
        self.lines(DETAIL, text);
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a note, unless it applied to the last successful build too.
    pub(crate) fn note(&self, text: &str) {
        if self.record_note(text) {
            self.detail(text);
        }
    }

    /// Records a note, and returns whether it is new. A known one goes only to the log.
    pub(crate) fn record_note(&self, text: &str) -> bool {
        let is_new = self.notes().add(text);
        if !is_new {
            let _order = self.order.lock().unwrap_or_else(PoisonError::into_inner);
            append(&mut self.log.tail(), prefixed(DETAIL, text).as_bytes());
        }
        is_new
    }

    /// Writes a warning.
    pub fn warn(&self, text: &str) {
        self.lines(WARNING, text);
    }

    pub(crate) fn headline(&self, line: &str) {
        self.lines("=====>", line);
    }

    /// Writes an error with its code and its hint.
    pub fn failure(&self, error: &ApiError) {
        let text = format!("\n{}{}\n", prefixed(WARNING, &error.told()), prefixed(DETAIL, error.advice()));
        let _order = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        self.sink.send_failure(text.as_bytes());
        append(&mut self.log.tail(), text.as_bytes());
    }
}

fn prefixed(prefix: &str, text: &str) -> String {
    text.lines().map(|line| format!("{prefix} {line}\n")).collect()
}

/// Appends to a log. Old output is dropped up to a line break, since the remainder of a cut secret would not be masked.
fn append(log: &mut VecDeque<u8>, bytes: &[u8]) {
    log.extend(bytes);
    if let Some(surplus) = log.len().checked_sub(LOG_BYTES_MAX).filter(|surplus| *surplus > 0) {
        let cut = log.range(surplus..).position(|byte| matches!(byte, b'\n' | b'\r')).map(|at| surplus + at + 1);
        log.drain(..cut.unwrap_or(surplus));
    }
}

/// Formats seconds with one decimal place.
pub(crate) fn seconds(span: Duration) -> String {
    format!("{:.1}s", span.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Client(Mutex<String>);

    impl Sink for Client {
        fn send(&self, text: &[u8]) {
            self.0.lock().unwrap().push_str(str::from_utf8(text).unwrap());
        }
    }

    #[test]
    fn reminder_has_its_own_line_and_stays_out_of_the_log() {
        let client = Client::default();
        let output = Output::new(&client);
        output.text(b"half of a sec");
        output.remind(clock::now().after(Duration::from_secs(3_600)));
        output.text(b"ret\n");
        let sent = client.0.lock().unwrap().clone();
        assert!(sent.starts_with("half of a sec\n       still working; ") && sent.ends_with(" s\nret\n"), "{sent}");
        assert_eq!(output.log.text(), "half of a secret\n");
    }

    #[test]
    fn full_log_starts_at_a_whole_line() {
        let mut log = VecDeque::new();
        append(&mut log, b"key secret-value\nnext\n");
        append(&mut log, &vec![b'x'; LOG_BYTES_MAX - 15]);
        assert!(log.make_contiguous().starts_with(b"next\n"));
    }
}
