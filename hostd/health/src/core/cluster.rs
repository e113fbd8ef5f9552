//! Checks of the store, the hosts, the job network and the system apps.

use std::collections::BTreeSet;

use api::host::HostStatus;
use stdx::IntoTree as _;
use store_client::maintenance::ExternalStore;
use types::condition::Severity::{self, Critical, Info, Warning};
use types::network::ProbeOutcome;
use types::{Fault, HostId};

use super::datastores;
use super::observation::Observation;
use super::report::{Found, Report, cluster_subject, unowned};
use crate::limits::{
    ENCRYPTION_CHANGE_MS_MAX, LONG_HOLD_MS, MEMORY_PERCENT_MAX, READ_MS_MAX, ROUTER_BEHIND_MS, SKEW_MS_MAX,
};

/// Every host reports its own side of a broken path, so one condition stands for all of them.
const NETWORK: &str = "network";

/// The id of the condition of a cluster in which no scheduler leads.
pub(super) const SCHEDULER: &str = "scheduler";

pub(super) fn check(seen: &Observation, report: &mut Report) {
    quorum(seen, report);
    for host in &seen.cluster.hosts {
        let id = &host.id;
        let Some(status) = &host.status else {
            report.add(silent_host(seen, id));
            report.skip(format!("host/{id}/"));
            report.skip(format!("router/{id}"));
            continue;
        };
        if seen.cluster.draining.contains(id) {
            let found =
                of_host(id, "draining", Fault::HostDraining, Info, &format!("{id} is drained and takes no jobs"));
            report.add(found.next(format!("`slipway host undrain {id}` lets it accept jobs again")));
        }
        warnings(seen, id, status, report);
    }
    memory(seen, report);
    clocks(seen, report);
    versions(seen, report);
    encryption(seen, report);
    probes(seen, report);
    platform(seen, report);
}

/// A timeout alone does not show that a host is down, and removing one that runs would lose its volumes.
fn silent_host(seen: &Observation, id: &HostId) -> Found {
    if seen.objects.as_ref().is_some_and(|objects| objects.present.contains(id)) {
        let evidence = format!("the state of {id} is unknown: it does not answer, but its lease has not expired");
        let found = of_host(id, "absent", Fault::CheckUnknown, Critical, &evidence);
        return found.next(format!("it may be busy or restarting; if this lasts, run `slipway doctor` on {id}"));
    }
    of_host(id, "absent", Fault::HostAbsent, Critical, &format!("{id} does not answer")).next(format!(
        "power it on and run `slipway host start` there; to remove it permanently, run `slipway host remove {id}`"
    ))
}

fn of_host(host: &HostId, check: &str, code: Fault, severity: Severity, evidence: &str) -> Found {
    Found::new(format!("host/{host}/{check}"), code, unowned("host", host.as_str()), severity, evidence)
}

fn of_cluster(id: &str, code: Fault, severity: Severity, evidence: &str) -> Found {
    Found::new(id.to_owned(), code, cluster_subject(), severity, evidence)
}

fn quorum(seen: &Observation, report: &mut Report) {
    let voters = &seen.cluster.store.voters;
    let needed = voters.len() / 2 + 1;
    if seen.cluster.store.leader.is_none() {
        let error = seen.cluster.store.no_quorum();
        let found = of_cluster("quorum", Fault::StoreNoQuorum, Critical, &error.message);
        return report.add(match &seen.cluster.store.external {
            Some(_) => found.next(ETCD_NEXT.to_owned()),
            None => found,
        });
    }
    let external = seen.cluster.store.external.as_ref();
    external.iter().for_each(|external| etcd(external, report));
    // The members of an external store are not hosts, even if they have the same names.
    let absent = seen.cluster.hosts.iter().filter(|host| host.status.is_none() && external.is_none());
    let absent = absent.filter(|host| voters.iter().any(|voter| voter == host.id.as_str())).count();
    let present = voters.len() - absent;
    if absent > 0 && present <= needed {
        let evidence = format!(
            "{present} of the store's {} voters answer, and it needs {needed}: one more failure stops all changes",
            voters.len()
        );
        let lost = seen.absent_host(|host| voters.iter().any(|voter| voter == host.as_str()));
        report.add(
            of_cluster("quorum-margin", Fault::QuorumAtRisk, Warning, &evidence).effect_if(true).follows_loss_of(lost),
        );
    } else if let awaited @ [_, ..] = seen.cluster.store.awaited.as_slice() {
        let evidence =
            format!("the store has only {} voters, because {} cannot vote yet", voters.len(), awaited.join(", "));
        let found = of_cluster("quorum-margin", Fault::QuorumAtRisk, Warning, &evidence).only_after(LONG_HOLD_MS);
        let found = found.effect_if(awaited.iter().any(|member| seen.is_absent(member)));
        report.add(
            found.next("keep all other hosts up; `slipway store status` shows how far it has caught up".to_owned()),
        );
    }
    match &seen.objects {
        Some(objects) if objects.read_ms > READ_MS_MAX => {
            let evidence = format!("reading the store took {} ms", objects.read_ms);
            report.add(of_cluster("store-latency", Fault::StoreSlow, Warning, &evidence).hold(LONG_HOLD_MS));
        }
        Some(_) => {}
        None => report.skip("store-latency"),
    }
}

const ETCD_NEXT: &str =
    "check etcd with its own tools, and the way to it from the hosts; `slipway store status` lists its members";

/// The members and the quota of an external store.
fn etcd(store: &ExternalStore, report: &mut Report) {
    if !store.failing.is_empty() {
        let failing = Vec::from_iter(store.failing.iter().map(|(address, reason)| format!("{address} ({reason})")));
        let evidence = format!("members of the external etcd cannot be used: {}", failing.join(", "));
        let found = of_cluster("etcd-members", Fault::QuorumAtRisk, Warning, &evidence).only_after(LONG_HOLD_MS);
        report.add(found.next(ETCD_NEXT.to_owned()));
    }
    let (file, quota) = (types::units::format_size(store.file_bytes), types::units::format_size(store.quota_bytes));
    let free = "run `etcdctl defrag`, or raise etcd's --quota-backend-bytes";
    if store.alarms.iter().any(|alarm| alarm == "NOSPACE") {
        let evidence = format!("the external etcd has reached its quota with {file}, and refuses all changes");
        let found = of_cluster("etcd-quota", Fault::StoreDiskFull, Critical, &evidence);
        report.add(found.next(format!("{free}; then `etcdctl alarm disarm`")));
    } else if store.quota_bytes > 0 && store.file_bytes > store.quota_bytes / 100 * MEMORY_PERCENT_MAX {
        let evidence = format!("the external etcd uses more than {MEMORY_PERCENT_MAX} % of its quota of {quota}");
        report.add(of_cluster("etcd-quota", Fault::StoreDiskFull, Warning, &evidence).next(free.to_owned()));
    }
}

/// The store against its quota, and each system app's fullest job against its limit.
fn memory(seen: &Observation, report: &mut Report) {
    let statuses = || seen.cluster.hosts.iter().flat_map(|host| &host.status);
    let smallest = statuses().map(|status| status.host.capacity.memory_bytes).filter(|bytes| *bytes > 0).min();
    let quota = smallest.map(store_client::maintenance::quota_bytes);
    let store = match seen.cluster.store.external {
        Some(_) => None,
        None => quota.map(|quota| ("store", seen.cluster.store.bytes, quota)),
    };
    let jobs = statuses().flat_map(|status| &status.system_memory).map(|job| (&*job.app, job.bytes, job.limit_bytes));
    let full = jobs
        .chain(store)
        .filter(|(_, bytes, limit)| bytes.saturating_mul(100) > limit.saturating_mul(MEMORY_PERCENT_MAX));
    for (name, limit) in full.map(|(name, _, limit)| (name, limit)).into_map() {
        let limit = types::units::format_size(limit);
        let evidence = format!("the {name} uses more than {MEMORY_PERCENT_MAX} % of its {limit} of memory");
        let found = of_cluster(&format!("memory/{name}"), Fault::PlatformMemoryLow, Warning, &evidence);
        report.add(found.only_after(LONG_HOLD_MS));
    }
}

/// The problems that a daemon has found on its own host.
fn warnings(seen: &Observation, host: &HostId, status: &HostStatus, report: &mut Report) {
    for warning in &status.warnings {
        let code = Fault::stamped(warning).unwrap_or(Fault::Unavailable);
        let evidence = format!("{host}: {warning}");
        report.add(match code {
            // No firewall is at fault for a host that is down or removed.
            Fault::HostsCutOff if names_only_gone_peers(seen, warning) => continue,
            Fault::HostsCutOff => of_cluster(NETWORK, code, Critical, &evidence),
            Fault::CrashLoop if datastores::member_in(seen, warning).is_some() => continue,
            Fault::CrashLoop => of_host(host, &format!("{code}/{}", crashing_app(warning)), code, Critical, &evidence),
            Fault::TrashPurged | Fault::CertificateExpired => of_host(host, code.as_str(), code, Warning, &evidence),
            // A disk that fills up is one problem.
            Fault::DiskLow => of_host(host, "disk", code, Warning, &evidence),
            Fault::DiskFull | Fault::StoreDiskFull => of_host(host, "disk", code, Critical, &evidence),
            Fault::InodesLow => of_host(host, "inodes", code, Warning, &evidence),
            Fault::InodesExhausted => of_host(host, "inodes", code, Critical, &evidence),
            Fault::MemoryOvercommitted | Fault::HostMemoryLow => of_host(host, "memory", code, Warning, &evidence),
            _ => of_host(host, code.as_str(), code, Critical, &evidence),
        });
    }
}

/// The app in a host's warning about a crash loop, which starts with `APP/TYPE`.
pub(super) fn crashing_app(warning: &str) -> &str {
    warning.split('/').next().unwrap_or_default()
}

/// The hosts whose paths a warning or a probe is about.
fn peers(text: &str) -> Vec<&str> {
    let after = ["do not reach those of ", "to a job on "].into_iter().flat_map(|words| text.split(words).skip(1));
    after.filter_map(|rest| rest.split([':', ' ']).next()).collect()
}

fn names_only_gone_peers(seen: &Observation, warning: &str) -> bool {
    let peers = peers(warning);
    !peers.is_empty()
        && !seen.cluster.hosts.iter().any(|host| host.status.is_some() && peers.contains(&host.id.as_str()))
}

/// One of the hosts whose paths a warning or a probe is about, if all of those are absent.
fn absent_peer<'a>(seen: &'a Observation, text: &str) -> Option<&'a HostId> {
    let peers = peers(text);
    if !peers.iter().all(|peer| seen.is_absent(peer)) {
        return None;
    }
    seen.absent_host(|host| peers.contains(&host.as_str()))
}

/// The median clock is taken to be right, so that the observer's own wrong clock is not blamed on all other hosts.
fn clocks(seen: &Observation, report: &mut Report) {
    let hosts = || seen.cluster.hosts.iter().filter(|host| host.status.is_some());
    let mut offsets: Vec<i64> = hosts().map(|host| host.ahead_ms).collect();
    offsets.sort_unstable();
    let middle = [offsets.len().saturating_sub(1) / 2, offsets.len() / 2];
    let median = middle.iter().filter_map(|at| offsets.get(*at).copied()).min_by_key(|offset| offset.unsigned_abs());
    for host in hosts() {
        let ahead_ms = host.ahead_ms.saturating_sub(median.unwrap_or(0));
        if ahead_ms.unsigned_abs() > SKEW_MS_MAX {
            let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
            let evidence =
                format!("the clock of {} is {} s {way} the cluster's", host.id, ahead_ms.unsigned_abs() / 1_000);
            report.add(of_host(&host.id, "clock", Fault::ClockSkew, Warning, &evidence));
        }
    }
}

fn versions(seen: &Observation, report: &mut Report) {
    let statuses = seen.cluster.hosts.iter().filter_map(|host| host.status.as_ref());
    let versions: BTreeSet<&str> = statuses.map(|status| status.host.version.as_str()).into_set();
    if seen.objects.as_ref().is_some_and(|objects| objects.has_interrupted_upgrade) {
        // It explains any difference of versions, so both are one condition.
        report.add(of_cluster("versions", Fault::UpgradeInterrupted, Warning, "an upgrade has stopped before its end"));
    } else if versions.len() > 1 {
        let evidence = format!("hosts run {}", Vec::from_iter(versions).join(" and "));
        report.add(of_cluster("versions", Fault::VersionsDiffer, Warning, &evidence).hold(LONG_HOLD_MS));
    } else if seen.has_absent_host() || seen.cluster.store.leader.is_none() {
        report.skip("versions");
    }
}

fn encryption(seen: &Observation, report: &mut Report) {
    let Some(status) = &seen.cluster.encryption else { return report.skip("encryption") };
    if !status.waiting.is_empty() && seen.now_ms.saturating_sub(status.requested_ms) > ENCRYPTION_CHANGE_MS_MAX {
        let evidence = format!("{}, but {}", status.summary(), status.waiting.join("; "));
        let found = of_cluster("encryption", Fault::EncryptionStalled, Warning, &evidence);
        report.add(found.effect_if(seen.has_absent_host()).follows_loss_of(seen.absent_host(|_| true)));
    }
}

fn probes(seen: &Observation, report: &mut Report) {
    let Some(hosts) = &seen.probes else { return report.skip(NETWORK) };
    for host in hosts {
        if host.not_run().is_some() {
            report.skip(NETWORK);
        }
        for probe in host.probes.iter().filter(|probe| probe.outcome == ProbeOutcome::Failed) {
            let found =
                of_cluster(NETWORK, Fault::JobNetworkBlocked, Critical, &format!("{}: {}", host.host, probe.detail));
            // A failed probe was already repeated.
            let found = found.next("`slipway doctor` names the rule or setting to change".to_owned()).hold(0);
            let lost = seen.absent_host(|id| *id == host.host).or_else(|| absent_peer(seen, &probe.detail));
            report.add(found.effect_if(lost.is_some()).follows_loss_of(lost));
        }
    }
}

fn platform(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else {
        report.skip("controller");
        report.skip("loop/");
        report.skip(SCHEDULER);
        return report.skip("router/");
    };
    // A host reports the crash loops of its system jobs, and the disk on which they cannot start.
    let is_host_failing = |host: &HostId| {
        let conditions = report.found.iter().map(|found| &found.condition);
        conditions
            .filter(|one| one.code != Fault::CrashLoop || one.id.ends_with("/router"))
            .any(|one| one.severity == Critical && one.subject.name == host.as_str())
    };
    let mut all = Vec::new();
    if let Some(error) = &objects.controller_error {
        let found =
            of_cluster("controller", Fault::Unavailable, Critical, &format!("the controller does not answer: {error}"));
        let next = "`slipway host ps` lists the controller's job on its host, and `slipway host log ID` prints its log";
        all.push(found.next(next.to_owned()).hold(LONG_HOLD_MS));
    }
    for (work, error) in &objects.loop_failures {
        let id = format!("loop/{}", work.replace(' ', "-"));
        let found = of_cluster(&id, Fault::Unavailable, Warning, &format!("the controller cannot {work}: {error}"));
        let next = "it keeps trying; `slipway log --app controller` has each error";
        let is_explained = objects.controller_error.is_some() || seen.has_absent_host();
        all.push(found.next(next.to_owned()).only_after(LONG_HOLD_MS).effect_if(is_explained));
    }
    for host in &objects.without_router {
        let subject = unowned("host", host.as_str());
        let evidence = format!("the router of {host} does not report to the store");
        let found = Found::new(format!("router/{host}"), Fault::RouterSilent, subject, Critical, &evidence);
        all.push(found.effect_if(is_host_failing(host)));
    }
    for host in objects.router_behind.iter().filter(|host| !seen.is_absent(host.as_str())) {
        let subject = unowned("host", host.as_str());
        let evidence = format!("the router of {host} has not applied the latest changes");
        let found = Found::new(format!("router/{host}"), Fault::RouterBehind, subject, Critical, &evidence);
        all.push(found.only_after(ROUTER_BEHIND_MS).effect_if(is_host_failing(host)));
    }
    for (host, port) in &objects.missing_ports {
        let subject = unowned("host", host.as_str());
        let evidence =
            format!("the router of {host} cannot listen on port {port}, so that TCP route does not work there");
        let found = Found::new(format!("router/{host}/port"), Fault::PortInUse, subject, Critical, &evidence);
        all.push(found.next(format!(
            "`ss -ltnp sport = :{port}` on {host} names the program that has it; stop that, or remove the route"
        )));
    }
    if objects.lacks_scheduler {
        let evidence = "no scheduler leads, so no job is placed or replaced";
        let next = "`slipway host ps` lists the scheduler's job on each host, and `slipway host log ID` prints its log";
        let is_crashing = report.found.iter().any(|found| found.condition.id.ends_with("/crash_loop/scheduler"));
        let found = of_cluster(SCHEDULER, Fault::Unavailable, Critical, evidence).next(next.to_owned());
        all.push(found.only_after(LONG_HOLD_MS).effect_if(is_crashing));
    }
    for found in all {
        report.add(found);
    }
}
