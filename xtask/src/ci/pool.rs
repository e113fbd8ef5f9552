//! Runs jobs side by side: one for each core, and more while the processors have time to spare.
//!
//! Most cluster tests wait for timers, and some keep two cores busy. A fixed number would waste the machine or overload it.

use std::sync::mpsc::channel;
use std::time::Duration;

/// The period over which the load is measured. A cluster that has just been started shows in it.
const SAMPLE: Duration = Duration::from_secs(3);

/// The idle time, in percent of one core, from which one more job starts.
const IDLE_PERCENT_MIN: u64 = 100;

/// Runs `work` on all items, in their order. Returns the results in the order in which they were finished.
pub(super) fn run<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get().max(2));
    let (sender, finished) = channel();
    let mut results = Vec::new();
    std::thread::scope(|scope| {
        let mut started = 0;
        let mut idle_percent = 0;
        while results.len() < items.len() {
            if let Some(item) = items.get(started).filter(|_| admits(started - results.len(), cores, idle_percent)) {
                let sender = sender.clone();
                let work = &work;
                scope.spawn(move || sender.send(work(item)).is_ok());
                started += 1;
                idle_percent = 0;
                continue;
            }
            let before = idle_ticks();
            match finished.recv_timeout(SAMPLE) {
                Ok(result) => results.push(result),
                // A tick is a hundredth of a second.
                Err(_) => idle_percent = idle_ticks().saturating_sub(before) / SAMPLE.as_secs(),
            }
        }
    });
    results
}

fn admits(running: usize, cores: usize, idle_percent: u64) -> bool {
    running < cores || (running < 2 * cores && idle_percent >= IDLE_PERCENT_MIN)
}

/// The idle time of all processors. Time spent waiting for a disk does not count.
fn idle_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    stat.split_whitespace().nth(4).and_then(|ticks| ticks.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_is_run_once() {
        let items = Vec::from_iter(0..50);
        let mut results = run(&items, |item| *item);
        results.sort_unstable();
        assert_eq!(results, items);
    }

    #[test]
    fn more_jobs_than_cores_need_an_idle_core_and_have_a_limit() {
        assert!(admits(1, 2, 0));
        assert!(!admits(2, 2, 99));
        assert!(admits(3, 2, 100));
        assert!(!admits(4, 2, 200));
    }
}
