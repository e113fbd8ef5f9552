//! The metrics that belong to no app: hosts, the store and backups.

use std::time::Duration;

use api::metrics::MachineSample;
use metrics::{Labels, Seconds, Writer};
use types::host::{Host, HostState};

use super::samples::Samples;
use super::snapshot::Cluster;

/// The metrics of a store member that are passed on: the member's name for it, ours, and the description.
const STORE: [(&str, &str, &str); 9] = [
    ("has_leader", "store_has_leader", "Whether the member knows a leader."),
    ("leader_changes_total", "store_leader_changes_total", "Changes of leader that the member has seen."),
    ("keys", "store_keys", "Keys in the store."),
    ("bytes", "store_bytes", "Size of the keys and values."),
    ("disk_bytes", "store_disk_bytes", "Size of the member's files."),
    ("full", "store_full", "Whether the member refuses writes for lack of space."),
    ("requests_total", "store_requests_total", "Requests to the member."),
    ("sync_seconds_count", "store_syncs_total", "Syncs of the member's log."),
    ("sync_seconds_sum", "store_sync_seconds_total", "Time spent in those syncs."),
];

/// A duration or a Unix time in milliseconds, written in seconds.
pub(super) fn of_millis(millis: u64) -> Seconds {
    Seconds(Duration::from_millis(millis))
}

pub(super) fn write(out: &mut Writer, cluster: &Cluster, samples: &Samples) {
    hosts(out, cluster, samples);
    let sampled: Vec<_> = samples.iter().map(|(host, sample)| (Labels::NONE.with("host", host), sample)).collect();
    let cpu = sampled.iter().map(|(labels, sample)| (labels, Seconds(Duration::from_micros(sample.machine.cpu_us))));
    out.described("host_cpu_seconds_total", "Busy time of all cores of the machine.", cpu);
    let mut gauge = |name, help, value: fn(&MachineSample) -> u64| {
        out.described(name, help, sampled.iter().map(|(labels, sample)| (labels, value(&sample.machine))));
    };
    gauge("host_memory_bytes", "Total memory.", |machine| machine.memory_bytes);
    gauge("host_memory_available_bytes", "Memory that is available without swapping.", |machine| {
        machine.memory_available_bytes
    });
    gauge("host_disk_bytes", "Size of the data disk.", |machine| machine.disk_bytes);
    gauge("host_disk_free_bytes", "Free space on the data disk.", |machine| machine.disk_free_bytes);
    gauge("host_inodes", "Inodes of the data disk; 0 if their number is not fixed.", |machine| machine.inodes);
    gauge("host_inodes_free", "Free inodes of the data disk.", |machine| machine.inodes_free);
    for (source, name, help) in STORE {
        out.described(
            name,
            help,
            sampled.iter().filter_map(|(labels, sample)| Some((labels, sample.store.get(source)?))),
        );
    }
    let lags = sampled.iter().flat_map(|(labels, sample)| {
        let of_apps = sample.standby_lag_ms.iter().flat_map(|(app, lags)| lags.iter().map(move |lag| (app, lag)));
        of_apps.map(|(app, (volume, lag_ms))| (labels.with("app_id", app).with("volume", volume), of_millis(*lag_ms)))
    });
    let lags = Vec::from_iter(lags);
    let help = "Age of the standby's copy of a volume on this host.";
    out.described("volume_standby_lag_seconds", help, lags.iter().map(|(labels, lag)| (labels, lag)));
    backups(out, cluster);
}

fn hosts(out: &mut Writer, cluster: &Cluster, samples: &Samples) {
    let hosts: Vec<(Labels, &Host)> =
        cluster.hosts.iter().map(|host| (Labels::NONE.with("host", &host.id), host)).collect();
    let info: Vec<Labels> =
        hosts.iter().map(|(labels, host)| labels.with("version", &host.version).with("zone", &host.zone)).collect();
    out.described("host_info", "Version and zone of the host.", info.iter().map(|labels| (labels, 1)));
    let held = |host: &Host| cluster.ledgers.get(host.id.as_str()).map(|ledger| ledger.held).unwrap_or_default();
    let mut gauge = |name, help, value: &dyn Fn(&Host) -> u64| {
        out.described(name, help, hosts.iter().map(|(labels, host)| (labels, value(host))));
    };
    gauge("host_up", "Whether the host holds its lease.", &|host| cluster.present.contains(&host.id).into());
    gauge("host_sampled", "Whether this scrape has the host's own metrics.", &|host| {
        samples.contains_key(&host.id).into()
    });
    gauge("host_draining", "Whether the host is draining.", &|host| (host.state == HostState::Draining).into());
    gauge("host_start_timestamp_seconds", "Start of the daemon.", &|host| host.started_ms / 1_000);
    gauge("host_cpu_cores", "Cores of the host.", &|host| host.capacity.cpu_milli / 1_000);
    gauge("host_jobs", "Jobs that are placed on the host.", &|host| held(host).jobs);
    gauge("host_memory_reserved_bytes", "Memory that those jobs have reserved.", &|host| held(host).memory_bytes);
}

fn backups(out: &mut Writer, cluster: &Cluster) {
    let mut gauge = |name, help, value: u64| out.described(name, help, [(&Labels::NONE, value)]);
    gauge("backup_enabled", "Whether scheduled backups are on.", cluster.backups.is_some().into());
    let Some((settings, results)) = &cluster.backups else { return };
    gauge("backup_interval_seconds", "Interval of scheduled backups.", settings.schedule.every_s);
    gauge(
        "backup_last_success_timestamp_seconds",
        "Time of the last complete backup; 0 for none.",
        results.complete_ms / 1_000,
    );
    gauge("backup_consecutive_failures", "Backups that have failed in a row.", results.failures.into());
    gauge(
        "backup_last_drill_timestamp_seconds",
        "End of the last restore drill; 0 for none.",
        results.drill_ms / 1_000,
    );
    gauge("backup_last_drill_failed", "Whether the last restore drill failed.", results.drill_error.is_some().into());
}
