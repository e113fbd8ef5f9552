//! Concurrency limits for long-lived requests. Followed logs have their own, so that read-only users cannot block
//! terminals and builds. One app gets only a part of each limit.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use host_types::{ApiError, AppId, Code};

use crate::limits::{FOLLOWERS_MAX, STREAMS_MAX};

/// For attached jobs, programs that run in them, and calls to their services.
pub(super) static ATTACHED: Streams = Streams {
    open: Mutex::new(BTreeMap::new()),
    most: STREAMS_MAX,
    most_of_app: STREAMS_MAX / 2,
    what: "terminals, builds and calls to providers",
    hint: "try again when one of them has ended",
};

/// For followed logs.
pub(super) static FOLLOWED: Streams = Streams {
    open: Mutex::new(BTreeMap::new()),
    most: FOLLOWERS_MAX,
    most_of_app: FOLLOWERS_MAX / 2,
    what: "followed logs",
    hint: "try again when another client stops following; without `--follow` a log can be read at any time",
};

/// For searches of retained logs, which hold files and buffers while their clients read.
pub(super) static SEARCHED: Streams = Streams {
    open: Mutex::new(BTreeMap::new()),
    most: 32,
    most_of_app: 4,
    what: "log searches",
    hint: "try again when one of them has ended",
};

/// The slots of one kind of request.
#[derive(Debug)]
pub(super) struct Streams {
    /// The slots in use, by app. None has a count of zero.
    open: Mutex<BTreeMap<Option<AppId>, usize>>,
    most: usize,
    most_of_app: usize,
    what: &'static str,
    hint: &'static str,
}

/// One slot, released on drop.
#[derive(Debug)]
pub(super) struct Stream(&'static Streams, Option<AppId>);

impl Streams {
    /// Acquire a slot for a request about one app, or about all.
    ///
    /// # Errors
    /// [`Code::RateLimited`] if all are in use, or all that the app may have.
    pub(super) fn open(&'static self, app: Option<&AppId>) -> Result<Stream, ApiError> {
        let (app, mut open) = (app.cloned(), self.open.lock().unwrap_or_else(PoisonError::into_inner));
        let refuse = |most: usize, whose: &str| {
            let why = format!("this host serves {most} {}{whose} at a time", self.what);
            Err(ApiError::retryable(Code::RateLimited, why).hint(self.hint))
        };
        if app.is_some() && open.get(&app).is_some_and(|count| *count >= self.most_of_app) {
            return refuse(self.most_of_app, " of one app");
        }
        if open.values().sum::<usize>() >= self.most {
            return refuse(self.most, "");
        }
        *open.entry(app.clone()).or_default() += 1;
        Ok(Stream(self, app))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = open.remove(&self.1).filter(|count| *count > 1) {
            open.insert(self.1.take(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followed_logs_leave_terminals_their_places() {
        let followed: Vec<Stream> = (0..FOLLOWERS_MAX).map(|_| FOLLOWED.open(None).unwrap()).collect();
        let refused = FOLLOWED.open(None).unwrap_err();
        assert_eq!(refused.code, Code::RateLimited);
        assert!(refused.retryable && refused.hint.is_some_and(|hint| hint.contains("--follow")));
        assert!(ATTACHED.open(None).is_ok(), "terminals and builds go on");
        drop(followed);
        assert!(FOLLOWED.open(None).is_ok(), "places are given back");
    }

    #[test]
    fn one_app_leaves_slots_for_the_others() {
        let [shop, blog] = ["shop", "blog"].map(|name| AppId::parse(name).ok());
        for (streams, most) in [(&SEARCHED, 4), (&ATTACHED, 128)] {
            let mut open = Vec::from_iter((0..most).map(|_| streams.open(shop.as_ref()).unwrap()));
            assert_eq!(streams.open(shop.as_ref()).unwrap_err().code, Code::RateLimited);
            assert!(streams.open(blog.as_ref()).is_ok());
            open.pop();
            assert!(streams.open(shop.as_ref()).is_ok());
        }
    }
}
