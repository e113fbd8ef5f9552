//! Concurrency limits for long-lived requests. Followed logs have their own, so that read-only users cannot block
//! terminals and builds.

use std::sync::atomic::{AtomicUsize, Ordering};

use host_types::{ApiError, Code};

use crate::limits::{FOLLOWERS_MAX, STREAMS_MAX};

/// For attached jobs, programs that run in them, and calls to their services.
pub(super) static ATTACHED: Streams = Streams {
    open: AtomicUsize::new(0),
    most: STREAMS_MAX,
    what: "terminals, builds and calls to providers",
    hint: "try again when one of them has ended",
};

/// For followed logs.
pub(super) static FOLLOWED: Streams = Streams {
    open: AtomicUsize::new(0),
    most: FOLLOWERS_MAX,
    what: "followed logs",
    hint: "try again when another client stops following; without `--follow` a log can be read at any time",
};

/// For searches of retained logs, which hold files and buffers while their clients read.
pub(super) static SEARCHED: Streams =
    Streams { open: AtomicUsize::new(0), most: 32, what: "log searches", hint: "try again when one of them has ended" };

/// The slots of one kind of request.
#[derive(Debug)]
pub(super) struct Streams {
    open: AtomicUsize,
    most: usize,
    what: &'static str,
    hint: &'static str,
}

/// One slot, released on drop.
#[derive(Debug)]
pub(super) struct Stream(&'static Streams);

impl Streams {
    /// Acquire a slot.
    ///
    /// # Errors
    /// [`Code::RateLimited`] if all are in use.
    pub(super) fn open(&'static self) -> Result<Stream, ApiError> {
        let stream = Stream(self);
        if self.open.fetch_add(1, Ordering::Relaxed) >= self.most {
            let why = format!("this host serves {} {} at a time", self.most, self.what);
            return Err(ApiError::retryable(Code::RateLimited, why).hint(self.hint));
        }
        Ok(stream)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followed_logs_leave_terminals_their_places() {
        let followed: Vec<Stream> = (0..FOLLOWERS_MAX).map(|_| FOLLOWED.open().unwrap()).collect();
        let refused = FOLLOWED.open().unwrap_err();
        assert_eq!(refused.code, Code::RateLimited);
        assert!(refused.retryable && refused.hint.is_some_and(|hint| hint.contains("--follow")));
        assert!(ATTACHED.open().is_ok(), "terminals and builds go on");
        drop(followed);
        assert!(FOLLOWED.open().is_ok(), "places are given back");
    }
}
