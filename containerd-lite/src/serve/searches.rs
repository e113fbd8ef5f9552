//! Shares a host's cores between log searches.

use std::num::NonZero;
use std::sync::{Condvar, LazyLock, Mutex, PoisonError};

/// The cores on which searches scan.
pub(super) static CORES: LazyLock<Cores> =
    LazyLock::new(|| Cores::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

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
