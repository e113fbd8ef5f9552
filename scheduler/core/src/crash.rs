//! Restart backoff after crashes.

use core::time::Duration;

use stdx::Instant;

use crate::cell::{Crashes, GroupKey, HostIx};
use crate::draft::Draft;
use crate::limits::{FREE_RESTARTS, HOST_FAULT_WAIT_MAX, RESTART_WAIT_MAX, STABLE_AFTER};

/// The wait after the last of `crashes` in a group of `wanted` jobs. Ten jobs that crash once are one round, not ten.
pub(crate) fn wait(crashes: Crashes, wanted: u32) -> Duration {
    let rounds = crashes.count.div_ceil(wanted.max(1));
    let Some(slow) = rounds.checked_sub(FREE_RESTARTS + 1) else { return Duration::ZERO };
    let longest = if crashes.host_fault.is_some() { HOST_FAULT_WAIT_MAX } else { RESTART_WAIT_MAX };
    Duration::from_secs(1 << slow.min(16)).min(longest)
}

/// When the next restart is due.
pub(crate) fn due(crashes: Crashes, wanted: u32) -> Instant {
    crashes.last.map_or(Instant::START, |last| last.after(wait(crashes, wanted)))
}

/// The time until which no running job of a group moves to a host, because another has crashed there.
pub(crate) fn shuns_until(draft: &Draft<'_>, key: &GroupKey, host: HostIx) -> Option<Instant> {
    let crashed_ms = draft.cell.crashed_on(key, &draft.cell.host(host).id)?;
    let age = Duration::from_millis(draft.desired.wall_ms(draft.now).saturating_sub(crashed_ms));
    (age < STABLE_AFTER).then(|| draft.now.after(STABLE_AFTER.saturating_sub(age)))
}

#[cfg(test)]
mod tests {
    use host_types::Fault;

    use super::*;

    #[test]
    fn wait_is_short_while_the_last_failure_is_the_hosts() {
        let mut crashes = Crashes::default();
        for ended_ms in 1..=20 {
            crashes.add(Instant::START, ended_ms, Some(Fault::DiskFull));
        }
        assert_eq!(wait(crashes, 1), HOST_FAULT_WAIT_MAX);
        crashes.add(Instant::START, 21, None);
        assert_eq!(wait(crashes, 1), RESTART_WAIT_MAX);
    }
}
