//! Turns observations into findings. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::host::HostStatus;
use api::overview::SeenHost;
use api::probes::HostProbes;
use serde::Serialize;
use types::cell::ProcessCondition;
use types::network::{Probe, ProbeOutcome};
use types::{Fault, HostId};

/// The oldest kernel that has all that jobs need.
const KERNEL_MIN: (u32, u32) = (5, 19);

/// Clocks that differ by less harm nobody.
const SKEW_MS_MAX: u64 = 2_000;

/// A certificate is renewed every ten days: one that is older is not being renewed.
const CERTIFICATE_DAYS_MAX: u64 = 20;

/// A store that takes longer to be read holds everything up.
const READ_MS_MAX: u64 = 500;

/// With less than both of these free, a disk is told of.
const DISK_PERCENT_MIN: u64 = 10;
const DISK_BYTES_MIN: u64 = 5 << 30;

/// The observations of `doctor`. A check that could not run is absent.
#[derive(Debug, Default)]
pub struct Seen {
    /// The kernel's release, as in `uname -r`, and its missing features. Empty for a remote cluster.
    pub kernel: String,
    pub lacks: Vec<String>,
    /// Free and total bytes of the data directory's disk.
    pub disk: Option<(u64, u64)>,
    /// The path of the configuration, if it does not exist.
    pub no_cluster: Option<String>,
    /// Whether the daemon responds; `None` without a configuration.
    pub daemon: Option<bool>,
    /// The explanation, if this host was removed from its cluster.
    pub removed: Option<String>,
    /// Ports that the daemon needs, with the processes that hold them.
    pub taken: Vec<(u16, String)>,
    /// Days since the host's certificate was renewed.
    pub certificate_days: Option<u64>,
    pub store: Option<Store>,
    /// The hosts of the cluster.
    pub hosts: Vec<Host>,
    /// The conditions that keep process types from running, by APP/TYPE.
    pub trouble: BTreeMap<String, ProcessCondition>,
    /// The backups that fail, and the datastores that cannot be restored.
    pub backups: Vec<api::controller::BackupProblem>,
    /// The result of a request to this host's router.
    pub router: Option<Result<(), String>>,
    /// Routers that have not applied the latest changes after two seconds.
    pub routers_behind: Vec<String>,
    /// The cluster's domain and the result of resolving a name below it; `None` if it needs no DNS.
    pub domain: Option<(String, Result<(), String>)>,
    /// The probes from inside the network of jobs, on each host that responds.
    pub probes: Vec<HostProbes>,
    /// The version of this command.
    pub version: String,
}

#[derive(Debug)]
pub struct Store {
    pub leader: Option<String>,
    pub voters: Vec<String>,
    /// The latency of a read, in milliseconds.
    pub read_ms: Option<u64>,
}

#[derive(Debug)]
pub struct Host {
    pub id: HostId,
    pub is_draining: bool,
    /// `None` if it is unreachable.
    pub status: Option<HostStatus>,
    /// Its clock's offset from that of the reporting host, in milliseconds.
    pub ahead_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Weight {
    /// It needs action.
    Wrong,
    /// It is intended, but easily forgotten.
    Note,
}

/// A problem or a notice.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) code: Fault,
    pub(super) weight: Weight,
    pub(super) what: String,
    #[serde(rename = "do")]
    pub(super) todo: Vec<String>,
    /// The shell commands among `todo`, to be run as root on the host that `what` names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) commands: Vec<String>,
}

fn found(code: Fault, what: impl Into<String>) -> Finding {
    let todo = code.entry().todo.iter().map(|todo| (*todo).to_owned()).collect();
    Finding { code, weight: Weight::Wrong, what: what.into(), todo, commands: Vec::new() }
}

fn probes(seen: &Seen, outcome: ProbeOutcome) -> impl Iterator<Item = (&HostId, &Probe)> {
    let all = seen.probes.iter().flat_map(|host| host.probes.iter().map(|probe| (&host.host, probe)));
    all.filter(move |(_, probe)| probe.outcome == outcome)
}

/// One rule often blocks several probes; its commands are given once.
fn of_probes(seen: &Seen) -> Vec<Finding> {
    let mut given = BTreeSet::new();
    let mut all = Vec::new();
    for (host, probe) in probes(seen, ProbeOutcome::Failed) {
        let mut finding = found(Fault::JobNetworkBlocked, format!("{host}: {}", probe.detail));
        finding.commands = probe.commands.iter().filter(|command| given.insert((host, *command))).cloned().collect();
        if !finding.commands.is_empty() {
            finding.todo.push(format!("or let jobs pass until that firewall is reloaded; as root on {host}:"));
            finding.todo.extend(finding.commands.iter().cloned());
        }
        all.push(finding);
    }
    all
}

/// All findings, causes before their effects.
pub(super) fn judge(seen: &Seen) -> Vec<Finding> {
    let mut all = machine(seen);
    if let Some(file) = &seen.no_cluster {
        all.push(found(Fault::NoCluster, format!("this machine is in no cluster: {file} does not exist")));
    }
    if let Some(explanation) = &seen.removed {
        all.push(found(Fault::HostRemoved, explanation));
    } else if seen.daemon == Some(false) {
        all.push(found(Fault::HostNotRunning, "the host's daemon is not running"));
    }
    for (port, holder) in &seen.taken {
        all.push(found(Fault::PortInUse, format!("port {port} is taken by {holder}")));
    }
    if let Some(days) = seen.certificate_days.filter(|days| *days > CERTIFICATE_DAYS_MAX) {
        let what = format!("this host's certificate is {days} days old, and expires after 365");
        all.push(found(Fault::CertificateExpired, what));
    }
    all.extend(seen.store.as_ref().and_then(of_store));
    seen.hosts.iter().for_each(|host| of_host(host, &mut all));
    all.extend(of_probes(seen));
    for problem in &seen.backups {
        all.push(Finding { todo: vec![problem.hint.clone()], ..found(Fault::BackupFailed, &problem.message) });
    }
    let versions: BTreeSet<&str> = statuses(seen).map(|status| status.host.version.as_str()).collect();
    let differ = versions.len() > 1 || versions.first().is_some_and(|version| *version != seen.version);
    if differ {
        let versions: Vec<&str> = versions.into_iter().collect();
        let what = format!("hosts run {}, and this command is of {}", versions.join(" and "), seen.version);
        all.push(found(Fault::VersionsDiffer, what));
    }
    if let Some(Err(why)) = &seen.router {
        all.push(found(Fault::RouterSilent, format!("the router of this host does not answer: {why}")));
    }
    for router in &seen.routers_behind {
        all.push(found(Fault::RouterBehind, format!("{router} has not applied the latest changes")));
    }
    if let Some((domain, Err(why))) = &seen.domain {
        all.push(found(Fault::DomainNotResolved, format!("names below {domain} do not resolve: {why}")));
    }
    for (process, trouble) in &seen.trouble {
        if trouble.blocked > 0 {
            let code = Fault::stamped(&trouble.reason).unwrap_or(Fault::NoCapacity);
            all.push(found(code, format!("{process}: {} wait for a host; {}", trouble.blocked, trouble.reason)));
        }
        if trouble.backoff_ms > 0 {
            all.push(found(Fault::CrashLoop, format!("{process} has ended {} times in a row", trouble.crashes)));
        }
    }
    all
}

fn statuses(seen: &Seen) -> impl Iterator<Item = &HostStatus> {
    seen.hosts.iter().filter_map(|host| host.status.as_ref())
}

fn machine(seen: &Seen) -> Vec<Finding> {
    let mut all = Vec::new();
    let mut parts = seen.kernel.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    let release = (parts.next().unwrap_or(u32::MAX), parts.next().unwrap_or(0));
    if release < KERNEL_MIN {
        let (major, minor) = KERNEL_MIN;
        all.push(found(Fault::KernelUnfit, format!("the kernel is {}, and {major}.{minor} is needed", seen.kernel)));
    }
    if !seen.lacks.is_empty() {
        all.push(found(Fault::KernelUnfit, format!("the kernel lacks {}", seen.lacks.join(", "))));
    }
    // A host that runs says itself when its disk is full.
    if let Some((free, whole)) = seen.disk
        && free < DISK_BYTES_MIN
        && free < whole / 100 * DISK_PERCENT_MIN
    {
        let megabytes = free / 1_000_000;
        all.push(found(Fault::DiskLow, format!("{megabytes} MB are free on the disk under the data directory")));
    }
    all
}

fn of_store(store: &Store) -> Option<Finding> {
    let voters = &store.voters;
    if store.leader.is_none() {
        let needed = voters.len() / 2 + 1;
        let what = format!("the store has no quorum: it needs {needed} of {}", voters.join(", "));
        return Some(found(Fault::StoreNoQuorum, what));
    }
    let slow = store.read_ms.filter(|ms| *ms > READ_MS_MAX)?;
    Some(found(Fault::StoreSlow, format!("reading the store took {slow} ms")))
}

fn of_host(host: &Host, all: &mut Vec<Finding>) {
    let id = &host.id;
    let Some(status) = &host.status else {
        all.push(found(Fault::HostAbsent, format!("{id} does not answer")));
        return;
    };
    if host.is_draining {
        let finding = found(Fault::HostDraining, format!("{id} is drained and takes no jobs"));
        all.push(Finding { weight: Weight::Note, ..finding });
    }
    let off = host.ahead_ms.unsigned_abs();
    if off > SKEW_MS_MAX {
        let way = if host.ahead_ms > 0 { "ahead of" } else { "behind" };
        let what =
            format!("the clock of {id} is {}.{} s {way} that of the host that asked", off / 1000, off % 1000 / 100);
        all.push(found(Fault::ClockSkew, what));
    }
    for warning in &status.warnings {
        let code = Fault::stamped(warning).unwrap_or(Fault::Unavailable);
        all.push(found(code, format!("{id}: {warning}")));
    }
}

/// The probes that could not be run, in a line each.
pub(super) fn skipped(seen: &Seen) -> Vec<String> {
    probes(seen, ProbeOutcome::Skipped)
        .map(|(host, probe)| format!("{host}: {}: {}", probe.name, probe.detail))
        .collect()
}

/// The checks that passed, one line each.
pub(super) fn fine(seen: &Seen) -> Vec<String> {
    let mut all = Vec::new();
    if !seen.kernel.is_empty() && machine(seen).iter().all(|finding| finding.code != Fault::KernelUnfit) {
        all.push(format!("kernel     {}", seen.kernel));
    }
    if let Some((free, _)) = seen.disk {
        all.push(format!("disk       {}.{} GB free", free / 1_000_000_000, free / 100_000_000 % 10));
    }
    if let Some(store) = seen.store.as_ref().filter(|store| of_store(store).is_none()) {
        let leader = store.leader.as_deref().unwrap_or_default();
        let read = store.read_ms.map_or_else(String::new, |ms| format!(", read in {ms} ms"));
        all.push(format!("store      led by {leader}; {} vote{read}", store.voters.len()));
    }
    let there = statuses(seen).count();
    if there > 0 && there == seen.hosts.len() {
        let most = seen.hosts.iter().map(|host| host.ahead_ms.unsigned_abs()).max().unwrap_or(0);
        all.push(format!("hosts      {there}, with clocks within {most} ms"));
    }
    if matches!(seen.router, Some(Ok(()))) {
        all.push("router     answers".to_owned());
    }
    let failed: BTreeSet<&str> = probes(seen, ProbeOutcome::Failed).map(|(_, probe)| probe.name.as_str()).collect();
    let passed: BTreeSet<&str> = probes(seen, ProbeOutcome::Passed).map(|(_, probe)| probe.name.as_str()).collect();
    let passed: Vec<&str> = passed.difference(&failed).copied().collect();
    if !passed.is_empty() {
        all.push(format!("network    {}", passed.join(", ")));
    }
    if let Some((domain, Ok(()))) = &seen.domain {
        all.push(format!("domain     *.{domain} resolves"));
    }
    all
}

impl Host {
    /// A host as it responded, or did not.
    #[must_use]
    pub fn new(host: SeenHost, draining: &BTreeSet<HostId>) -> Host {
        let SeenHost { id, status, ahead_ms } = host;
        Host { is_draining: draining.contains(&id), id, status, ahead_ms }
    }
}

#[cfg(test)]
mod tests;
