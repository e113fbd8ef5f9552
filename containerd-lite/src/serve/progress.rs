//! Reports on work whose steps may take longer than its callers wait for a line.

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

/// Run `work`, and pass its steps to `report`. Each `interval` without one is reported too.
pub(super) fn with_reminders<T: Send>(
    interval: Duration,
    work: impl FnOnce(&mut dyn FnMut(&str)) -> T + Send,
    report: &mut dyn FnMut(String),
) -> std::io::Result<T> {
    let (sender, steps) = sync_channel(16);
    std::thread::scope(|scope| {
        let worker =
            os::thread::scoped(scope, "stack-layer", move || work(&mut |step| drop(sender.send(step.to_owned()))))?;
        let mut quiet = Duration::ZERO;
        loop {
            match steps.recv_timeout(interval) {
                Ok(step) => {
                    quiet = Duration::ZERO;
                    report(step);
                }
                Err(RecvTimeoutError::Timeout) => {
                    quiet += interval;
                    report(format!("still working, after {} s", quiet.as_secs()));
                }
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Ok(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_step_is_reported_until_it_ends() {
        let (release, released) = sync_channel(1);
        let work = move |step: &mut dyn FnMut(&str)| {
            step("installing");
            released.recv().unwrap();
            step("packing");
            7
        };
        let mut lines: Vec<String> = Vec::new();
        let result = with_reminders(Duration::from_millis(1), work, &mut |line| {
            if line.starts_with("still working") && lines.last().is_some_and(|last| last == "installing") {
                release.send(()).unwrap();
            }
            lines.push(line);
        });
        lines.retain(|line| !line.starts_with("still working"));
        assert_eq!((result.unwrap(), lines), (7, vec!["installing".to_owned(), "packing".to_owned()]));
    }
}
