//! Runs jobs side by side: one for each core, and more while the processors have time to spare.
//!
//! Most cluster tests wait for timers, and some keep two cores busy. A fixed number would waste the machine or overload it.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// The period over which the load is measured. A cluster that has just been started shows in it.
const SAMPLE: Duration = Duration::from_secs(2);

/// The idle time, in percent of one core, from which one more job starts.
const IDLE_PERCENT_MIN: u64 = 60;

/// Runs `work` on the items in the order in which they arrive, until their senders are gone. Returns the results in the order in
/// which they were finished.
pub(super) fn run<T: Send, R: Send>(items: &Receiver<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
    let (sender, finished) = channel();
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let mut started = 0;
        let mut spare = Spare::default();
        loop {
            let running = started - results.len();
            let next = match running {
                0 => match items.recv() {
                    Ok(item) => Some(item),
                    Err(_) => return,
                },
                _ if admits(running, cores, spare) => items.try_recv().ok(),
                _ => None,
            };
            if let Some(item) = next {
                let sender = sender.clone();
                let work = &work;
                scope.spawn(move || sender.send(catch_unwind(AssertUnwindSafe(|| work(item)))).is_ok());
                started += 1;
                spare = Spare::default();
                continue;
            }
            let before = Spare::ticks();
            match finished.recv_timeout(SAMPLE) {
                Ok(result) => results.push(result.unwrap_or_else(|panic| resume_unwind(panic))),
                Err(_) => spare = Spare::ticks().percent_since(before),
            }
        }
    });
    results
}

/// A queue that has these items and gets no more.
pub(super) fn queue<T>(items: impl IntoIterator<Item = T>) -> Receiver<T> {
    let (sender, queue) = channel();
    items.into_iter().for_each(|item| sender.send(item).expect("the receiver is here"));
    queue
}

/// A cluster uses the processors also while it waits, so many at once are started only if nothing else wants the time.
fn admits(running: usize, cores: usize, spare: Spare) -> bool {
    running < cores
        || (running < 2 * cores && spare.idle + spare.yielding >= IDLE_PERCENT_MIN)
        || (running < 3 * cores && spare.idle >= IDLE_PERCENT_MIN)
}

/// Time of all processors that a job could have. Time spent waiting for a disk does not count.
#[derive(Clone, Copy, Debug, Default)]
struct Spare {
    idle: u64,
    /// The time of programs that yield to others, such as the build beside the tests.
    yielding: u64,
}

impl Spare {
    /// Hundredths of a second since the machine started.
    fn ticks() -> Spare {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let field = |index| stat.split_whitespace().nth(index).and_then(|ticks| ticks.parse().ok()).unwrap_or(0);
        Spare { idle: field(4), yielding: field(2) }
    }

    /// Percent of one core, if `before` was taken one [`SAMPLE`] earlier.
    fn percent_since(self, before: Spare) -> Spare {
        let percent = |now: u64, before| now.saturating_sub(before) / SAMPLE.as_secs();
        Spare { idle: percent(self.idle, before.idle), yielding: percent(self.yielding, before.yielding) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_run_once() {
        let items = Vec::from_iter(0..50);
        let mut results = run(&queue(items.clone()), |item| item);
        results.sort_unstable();
        assert_eq!(results, items);
    }

    #[test]
    fn item_that_arrives_later_is_run() {
        let (sender, items) = channel();
        sender.send(Later(Some(sender.clone()))).unwrap();
        drop(sender);
        let results = run(&items, |item: Later| item.0.map(|sender| sender.send(Later(None)).unwrap()).is_some());
        assert_eq!(results.len(), 2);
    }

    #[test]
    #[should_panic(expected = "planted")]
    fn panic_of_a_job_ends_the_run() {
        run(&queue([()]), |()| -> u8 { panic!("planted") });
    }

    /// An item that adds another.
    struct Later(Option<std::sync::mpsc::Sender<Later>>);

    #[test]
    fn more_jobs_than_cores_need_idle_time_and_have_a_limit() {
        let admits = |running, idle, yielding| admits(running, 2, Spare { idle, yielding });
        assert!(admits(1, 0, 0));
        assert!(!admits(2, 30, 29));
        assert!(admits(3, 30, 30));
        assert!(!admits(4, 59, 100));
        assert!(admits(5, 60, 0));
        assert!(!admits(6, 200, 0));
    }
}
