//! Turns the cluster's conditions, and the checks that only `doctor` runs, into findings.

use std::collections::BTreeSet;

use api::host::HostStatus;
use api::overview::ClusterStatus;
use api::probes::HostProbes;
use serde::Serialize;
use stdx::IntoTree as _;
use types::condition::{Condition, Severity, Subject};
use types::network::{Probe, ProbeOutcome};
use types::{Fault, HostId};

/// The oldest kernel that has all that jobs need.
const KERNEL_MIN: (u32, u32) = (5, 19);

/// A certificate is renewed every ten days: one that is older is not being renewed.
const CERTIFICATE_DAYS_MAX: u64 = 20;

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
    /// Whether that disk cannot share blocks between files, as its daemon has found by trying.
    pub lacks_reflinks: bool,
    /// The path of the configuration, if it does not exist.
    pub no_cluster: Option<String>,
    /// The checks that timed out or could not run, each with the cause.
    pub unknown: Vec<(&'static str, String)>,
    /// Whether the daemon runs; `None` without a configuration, or if it is unknown.
    pub daemon: Option<bool>,
    /// The explanation, if this host was removed from its cluster.
    pub removed: Option<String>,
    /// Ports that the daemon needs, with the processes that hold them.
    pub taken: Vec<(u16, String)>,
    /// The ports on which a program of this host listens although a job gets their traffic, each with the job's app.
    pub diverted: Vec<(u16, String)>,
    /// Whether every deployer may publish host ports, as in a cluster from before that needed a higher role.
    pub has_open_host_ports: bool,
    /// Whether no stack update starts by itself.
    pub lacks_update_window: bool,
    /// The gaps in the guards of apps and in the sign-in of users.
    pub access: Option<api::controller::AccessReview>,
    /// Days since the host's certificate was renewed.
    pub certificate_days: Option<u64>,
    /// The cluster's status and conditions.
    pub cluster: Option<ClusterStatus>,
    /// The reason why the status could not be collected.
    pub cluster_error: Option<String>,
    /// The result of a request to this host's router.
    pub router: Option<Result<(), String>>,
    /// Routers that have not applied the latest changes after two seconds.
    pub routers_behind: Vec<String>,
    /// The cluster's domain and the result of resolving a name below it; `None` if it needs no DNS.
    pub domain: Option<(String, Result<(), String>)>,
    /// The headers that this host takes from its trusted proxies, besides the usual two; `None` without such proxies.
    pub trusted_headers: Option<Vec<String>>,
    /// The probes from inside the network of jobs, on each host that responds.
    pub probes: Vec<HostProbes>,
    /// The comparison of DNS with the hosts.
    pub dns: api::entry::DnsCheck,
    /// The arrangements that survive the loss of a host less well than they seem to.
    pub loss_warnings: Vec<types::host_loss::LossWarning>,
    /// The version of this command.
    pub version: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Weight {
    /// It needs action.
    Wrong,
    /// It is intended, but easily forgotten.
    Note,
    /// A check has no result.
    Unknown,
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
    /// Absent from the findings of checks that only `doctor` runs.
    #[serde(flatten)]
    condition: Option<ConditionFields>,
}

/// The fields of a condition that a finding lacks.
#[derive(Debug, Serialize)]
struct ConditionFields {
    id: String,
    subject: Subject,
    severity: Severity,
    since_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
}

impl Finding {
    /// Whether this is a consequence of `other`.
    pub(super) fn follows_from(&self, other: &Finding) -> bool {
        let cause = self.condition.as_ref().and_then(|condition| condition.cause.as_ref());
        cause.is_some()
            && other.weight == Weight::Wrong
            && cause == other.condition.as_ref().map(|condition| &condition.id)
    }
}

impl From<Condition> for Finding {
    fn from(Condition { id, code, subject, severity, since_ms, evidence, next, cause }: Condition) -> Finding {
        let general = found(code, evidence);
        let weight = match (code, severity) {
            (Fault::CheckUnknown, _) => Weight::Unknown,
            (_, Severity::Info) => Weight::Note,
            _ => Weight::Wrong,
        };
        Finding {
            weight,
            todo: if general.todo.first() == Some(&next) { general.todo.clone() } else { vec![next] },
            condition: Some(ConditionFields { id, subject, severity, since_ms, cause }),
            ..general
        }
    }
}

fn found(code: Fault, what: impl Into<String>) -> Finding {
    let todo = code.entry().todo.iter().map(|todo| (*todo).to_owned()).collect();
    Finding { code, weight: Weight::Wrong, what: what.into(), todo, commands: Vec::new(), condition: None }
}

fn unknown(subject: &str, cause: &str) -> Finding {
    let what = format!("the state of {subject} is unknown: {cause}");
    Finding { weight: Weight::Unknown, ..found(Fault::CheckUnknown, what) }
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
    for host in &seen.probes {
        if let Some(cause) = host.not_run() {
            all.push(unknown(&format!("the network of jobs on {}", host.host), cause));
        }
    }
    for (host, probe) in public_ports(seen).filter(|(_, probe)| probe.outcome == ProbeOutcome::Failed) {
        let mut finding = found(Fault::PublicPortClosed, format!("{host}: {}", probe.detail));
        finding.todo.extend(probe.commands.iter().cloned());
        // The port may be open to a proxy or a private network alone.
        all.push(Finding { weight: Weight::Note, commands: probe.commands.clone(), ..finding });
    }
    all
}

fn public_ports(seen: &Seen) -> impl Iterator<Item = (&HostId, &Probe)> {
    seen.probes.iter().filter_map(|host| Some((&host.host, host.public_ports.as_ref()?)))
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
    if let Some(error) = &seen.cluster_error {
        all.push(found(Fault::StoreUnavailable, format!("the cluster was not checked: {error}")));
    }
    let mut conditions = seen.cluster.as_ref().map(health::conditions_of).unwrap_or_default();
    // The probes that have just run are newer than the periodic ones, and have the commands that fix them.
    if !seen.probes.is_empty() && seen.probes.iter().all(|host| host.not_run().is_none()) {
        conditions.retain(|condition| condition.code != Fault::JobNetworkBlocked);
    }
    if conditions.iter().any(|condition| matches!(condition.code, Fault::DiskLow | Fault::DiskFull)) {
        all.retain(|finding| finding.code != Fault::DiskLow);
    }
    if conditions.iter().any(|condition| condition.code == Fault::CertificateExpired) {
        all.retain(|finding| finding.code != Fault::CertificateExpired);
    }
    all.extend(conditions.into_iter().map(Finding::from));
    all.extend(of_probes(seen));
    let versions = Vec::from_iter(statuses(seen).map(|status| status.host.version.as_str()).into_set());
    if let [version] = versions[..]
        && version != seen.version
    {
        let mut finding =
            found(Fault::VersionsDiffer, format!("hosts run {version}, and this command is of {}", seen.version));
        // On another machine, the difference is no problem of the cluster.
        if seen.daemon.is_none() {
            (finding.weight, finding.todo) =
                (Weight::Note, vec!["install the client of the cluster's version".to_owned()]);
        }
        all.push(finding);
    }
    if let Some(Err(why)) = &seen.router {
        all.push(found(Fault::RouterSilent, format!("the router of this host does not answer: {why}")));
    }
    for router in &seen.routers_behind {
        all.push(found(Fault::RouterBehind, format!("{router} has not applied the latest changes")));
    }
    // A domain that the hosts serve needs its delegation, and no records of its own.
    let is_explained = seen.dns.problems.iter().any(|problem| problem.code == Fault::DelegationWrong);
    if let Some((domain, Err(why))) = seen.domain.as_ref().filter(|_| !is_explained) {
        all.push(found(Fault::DomainNotResolved, format!("names below {domain} do not resolve: {why}")));
    }
    for problem in &seen.dns.problems {
        let weight = if problem.code == Fault::DomainAtOneHost { Weight::Note } else { Weight::Wrong };
        all.push(Finding { weight, ..found(problem.code, &problem.message) });
    }
    all.extend(seen.unknown.iter().map(|(subject, cause)| unknown(subject, cause)));
    for warning in &seen.loss_warnings {
        all.push(Finding {
            weight: Weight::Note,
            todo: vec![warning.command.clone()],
            ..found(warning.code, &warning.message)
        });
    }
    all
}

fn statuses(seen: &Seen) -> impl Iterator<Item = &HostStatus> {
    seen.cluster.iter().flat_map(|cluster| &cluster.hosts).filter_map(|host| host.status.as_ref())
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
    for (port, app) in &seen.diverted {
        let what = format!("a program of this host listens on port {port}, but its traffic goes to a job of app {app}");
        let todo = vec![format!("move one of the two to another port; `slipway process --app {app}` shows the job's")];
        all.push(Finding { todo, ..found(Fault::PortInUse, what) });
    }
    if let Some(access) = &seen.access {
        let note = |fault, text: &str| {
            let (what, remedy) = text.split_once("; ").unwrap_or((text, ""));
            Finding { weight: Weight::Note, todo: vec![remedy.to_owned()], ..found(fault, what) }
        };
        all.extend(access.apps.iter().map(|text| note(Fault::GuardIncomplete, text)));
        all.extend(access.users.iter().map(|text| note(Fault::SignInDoubtful, text)));
        if !access.strict {
            let text = "tokens and the role app-preview may do more than in a new cluster; `slipway user strict` lists that, and `slipway user strict on` ends it";
            all.push(note(Fault::RoleTooSmall, text));
        }
    }
    if seen.has_open_host_ports {
        let what = "the role app-deploy can publish any port from 1024 on the hosts, and so take the traffic of their programs";
        let todo = vec![
            "`slipway network host-ports restricted` requires the role of a TCP route, as new clusters do".to_owned(),
        ];
        all.push(Finding { weight: Weight::Note, todo, ..found(Fault::RoleTooSmall, what) });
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
    if seen.lacks_reflinks {
        all.push("copies     take their full time and space on this disk; on XFS, snapshots and previews' forks take almost none, and standbys can follow large databases".to_owned());
    }
    if let Some(ClusterStatus { store, hosts, .. }) = &seen.cluster {
        if let Some(leader) = &store.leader {
            all.push(format!("store      led by {leader}; {} vote", store.voters.len()));
        }
        if !hosts.is_empty() && statuses(seen).count() == hosts.len() {
            let most = hosts.iter().map(|host| host.ahead_ms.unsigned_abs()).max().unwrap_or(0);
            all.push(format!("hosts      {}, with clocks within {most} ms", hosts.len()));
        }
    }
    if matches!(seen.router, Some(Ok(()))) {
        all.push("router     answers".to_owned());
    }
    if let Some(more) = &seen.trusted_headers {
        let more = String::from_iter(more.iter().map(|name| format!(", {name}")));
        all.push(format!("proxies    may set X-Forwarded-For, X-Forwarded-Proto{more}; the others are dropped, unless `slipway route proxies --headers` names them"));
    }
    let failed: BTreeSet<&str> = probes(seen, ProbeOutcome::Failed).map(|(_, probe)| probe.name.as_str()).into_set();
    let passed: BTreeSet<&str> = probes(seen, ProbeOutcome::Passed).map(|(_, probe)| probe.name.as_str()).into_set();
    let passed: Vec<&str> = passed.difference(&failed).copied().collect();
    if !passed.is_empty() {
        all.push(format!("network    {}", passed.join(", ")));
    }
    if public_ports(seen).filter(|(_, probe)| probe.outcome == ProbeOutcome::Passed).count() == seen.probes.len().max(1)
    {
        all.push("ports      open in the firewall of each host".to_owned());
    }
    let several = seen.cluster.as_ref().filter(|cluster| cluster.hosts.len() > 1);
    if let Some(encryption) = several.and_then(|cluster| cluster.encryption.as_ref()) {
        all.push(format!("traffic    {}", encryption.summary()));
    }
    if let Some((domain, Ok(()))) = &seen.domain {
        all.push(format!("domain     *.{domain} resolves"));
    }
    all.extend(seen.dns.delegated.iter().map(|domain| format!("names      {domain} is delegated to the hosts")));
    all
}

#[cfg(test)]
mod tests;
