//! The cost of losing a host to a datastore, from the members that could take over now.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use types::HostId;
use types::datastore::{Kind, Report, Status, View};
use types::host_loss::RemedyAction;

use super::{Cluster, Estimate, Part};

/// Seconds of writes that replicated Redis can lose.
const REDIS_LOSS_S: u64 = 1;
/// Seconds of writes that the archive of an engine with a log can lack.
const ARCHIVE_LOSS_S: u64 = 5;
/// The interval of a datastore's own backups, in seconds.
const BACKUP_EVERY_S: u64 = 86_400;

/// The seconds of writes that the backups lack; `None` if there are none that outlast a host.
fn backup_loss_s(cluster: &Cluster, part: &Part, view: &View) -> Option<u64> {
    // Without scheduled backups, the archive is in the blob stores of the hosts.
    if view.wanted.temporary || (cluster.hosts == 1 && !cluster.has_backups) {
        return None;
    }
    let report = view.primary().map(|primary| &primary.report);
    let is_archiving = report.is_some_and(|report| report.backup_error.is_none());
    match report.and_then(|report| report.backup_ms).max(part.saved_ms) {
        None if report.is_some_and(Report::is_measured) => None,
        _ if is_archiving && view.wanted.kind.engine().has_log => Some(ARCHIVE_LOSS_S),
        Some(backup_ms) => Some(cluster.age_s(backup_ms)),
        // A member that an earlier version started does not report its backups.
        None if is_archiving => Some(BACKUP_EVERY_S),
        None => None,
    }
}

/// The reason why a member could not become the primary or the sync now.
fn drawback(view: &View, slot: u8) -> Option<String> {
    let Some(report) = view.members.get(&slot).map(|member| &member.report) else {
        return Some(format!("m{slot} is not running"));
    };
    let state = match report.status {
        _ if report.full => "has a full disk",
        _ if report.damaged => "has damaged data",
        _ if view.is_ready(slot) => return None,
        Status::Building => "is copying the data",
        Status::Failed | Status::Broken => "has failed",
        Status::Starting => "is starting",
        _ => "does not replicate",
    };
    Some(format!("m{slot} {state}"))
}

/// The downtime of a datastore of several members, with the reason if it is longer than its plan allows.
fn downtime(cluster: &Cluster, part: &Part, view: &View, host: &HostId) -> (Option<u64>, Option<String>) {
    let (Some(state), Some(_)) = (&view.state, view.serving()) else {
        return (None, Some("it takes no writes now".to_string()));
    };
    let slots = view.wanted.seats.iter();
    let left = Vec::from_iter(slots.filter(|(_, slot)| slot.host != *host).map(|(number, _)| *number));
    let keeps_primary = left.contains(&state.primary.seat);
    let Some(sync) = state.sync.map(|sync| sync.seat) else {
        let cause = "no standby has caught up yet".to_string();
        return if keeps_primary { (Some(0), None) } else { (None, Some(cause)) };
    };
    if keeps_primary && left.contains(&sync) {
        return (Some(0), None);
    }
    if view.wanted.frozen {
        return (None, Some("it is frozen".to_string()));
    }
    // Only the sync can take over, and a primary takes writes only with a replica.
    let is_fit = |slot: &u8| !cluster.absent.contains(&view.wanted.seats[slot].host) && drawback(view, *slot).is_none();
    let fit = Vec::from_iter(left.iter().copied().filter(is_fit));
    if fit.len() < 2 || !(keeps_primary || fit.contains(&sync)) {
        let causes = Vec::from_iter(left.iter().filter_map(|slot| drawback(view, *slot)));
        return (None, (!causes.is_empty()).then(|| causes.join(", ")));
    }
    let reports = fit.iter().filter_map(|slot| Some(&view.members.get(slot)?.report));
    let Some(slowest) = reports.max_by_key(|report| report.backlog_s) else { return (None, None) };
    let backlog_s = Some(slowest.backlog_s.unwrap_or(0)).filter(|seconds| *seconds != u32::MAX);
    let cause = slowest.backlog_text().map(|time| format!("m{} needs {time}", slowest.id.seat));
    (backlog_s.map(|seconds| part.recovery_s() + u64::from(seconds)), cause)
}

pub(super) fn estimate(cluster: &Cluster, part: &Part, view: &View, host: &HostId) -> Estimate {
    let wanted = &view.wanted;
    let is_left = |slot: u8| {
        wanted.seats.get(&slot).is_some_and(|slot| slot.host != *host && !cluster.absent.contains(&slot.host))
    };
    let data_s = match &view.state {
        Some(state) if is_left(state.primary.seat) => Some(0),
        Some(state) if state.sync.is_some_and(|sync| is_left(sync.seat)) => {
            Some(if wanted.kind == Kind::Redis { REDIS_LOSS_S } else { 0 })
        }
        _ => backup_loss_s(cluster, part, view),
    };
    let command = |verb: &str| format!("{} {verb} --resource {}", wanted.kind.engine().command, part.name);
    if wanted.members < 3 {
        let standard_bytes = (wanted.kind.engine().standard_megabytes << 20).max(part.memory_bytes);
        let more_bytes = 3 * standard_bytes - u64::from(wanted.members) * part.memory_bytes;
        let estimate = Estimate::new(None, data_s);
        return estimate.remedy(command("set plan=standard"), RemedyAction::Replicate, wanted.app.as_str(), more_bytes);
    }
    match downtime(cluster, part, view, host) {
        (downtime_s, Some(cause)) => Estimate::new(downtime_s, data_s).because(cause, command("info")),
        (downtime_s, None) => Estimate::new(downtime_s, data_s),
    }
}
