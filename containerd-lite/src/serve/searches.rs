//! Shares a host's log searches between apps, and its cores between searches.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::{Condvar, LazyLock, Mutex, PoisonError};

use host_types::{ApiError, AppId, Code};

/// Searches of one app's logs at a time.
const APP_SEARCHES_MAX: usize = 4;

static OPEN: Mutex<BTreeMap<AppId, usize>> = Mutex::new(BTreeMap::new());

/// The cores on which searches scan.
pub(super) static CORES: LazyLock<Cores> =
    LazyLock::new(|| Cores::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

/// One of an app's searches, released on drop.
#[derive(Debug)]
pub(super) struct AppSearch(AppId);

impl AppSearch {
    /// # Errors
    /// [`Code::RateLimited`] if the app has its share already.
    pub(super) fn open(app: &AppId) -> Result<AppSearch, ApiError> {
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        let count = open.entry(app.clone()).or_default();
        if *count >= APP_SEARCHES_MAX {
            let why = format!("this host serves {APP_SEARCHES_MAX} searches of an app's logs at a time");
            return Err(ApiError::retryable(Code::RateLimited, why).hint("try again when one of them has ended"));
        }
        *count += 1;
        Ok(AppSearch(app.clone()))
    }
}

impl Drop for AppSearch {
    fn drop(&mut self) {
        let mut open = OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = open.remove(&self.0).filter(|count| *count > 1) {
            open.insert(self.0.clone(), count - 1);
        }
    }
}

/// A semaphore that admits its waiters in order.
#[derive(Debug)]
pub(super) struct Cores {
    tickets: Mutex<Tickets>,
    released: Condvar,
}

#[derive(Debug)]
struct Tickets {
    /// The number of the next ticket.
    next: usize,
    /// Tickets below this number may scan.
    admitted: usize,
}

/// The permission to scan, released on drop.
#[derive(Debug)]
pub(super) struct Permit<'a>(&'a Cores);

impl Cores {
    fn new(count: usize) -> Cores {
        Cores { tickets: Mutex::new(Tickets { next: 0, admitted: count }), released: Condvar::new() }
    }

    /// Wait for a core. A search gives it up after each step, so the wait is short.
    pub(super) fn acquire(&self) -> Permit<'_> {
        let mut tickets = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        let own = tickets.next;
        tickets.next += 1;
        drop(self.released.wait_while(tickets, |tickets| own >= tickets.admitted));
        Permit(self)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut tickets = self.0.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        if tickets.next > tickets.admitted {
            self.0.released.notify_all();
        }
        tickets.admitted += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn searches_of_one_app_leave_slots_for_the_others() {
        let [shop, blog] = ["shop", "blog"].map(|name| AppId::parse(name).unwrap());
        let mut open = Vec::from_iter((0..APP_SEARCHES_MAX).map(|_| AppSearch::open(&shop).unwrap()));
        assert_eq!(AppSearch::open(&shop).unwrap_err().code, Code::RateLimited);
        assert!(AppSearch::open(&blog).is_ok());
        open.pop();
        assert!(AppSearch::open(&shop).is_ok());
    }

    #[test]
    fn no_more_searches_scan_than_there_are_cores() {
        let cores = Cores::new(2);
        let scanning = AtomicUsize::new(0);
        let search = || {
            for _ in 0..50 {
                let _permit = cores.acquire();
                assert!(scanning.fetch_add(1, Ordering::SeqCst) < 2);
                std::thread::yield_now();
                scanning.fetch_sub(1, Ordering::SeqCst);
            }
        };
        std::thread::scope(|scope| (0..6).for_each(|_| drop(scope.spawn(search))));
    }
}
