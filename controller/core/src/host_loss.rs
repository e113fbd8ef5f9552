//! Estimates what the loss of a host costs an app, from the places and the present state of its jobs and data. `docs/benchmarks.md` has the measurements.

use crate::deployment::Stray;

mod datastore;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::cmp::Reverse;

use types::datastore::View;
use types::host::HOST_TIMEOUT_S;
use types::host_loss::{AppLoss, HostOutage, LossCost, LossRemedy, LossRisk, LossWarning, RemedyAction};
use types::{AppName, Fault, HostId};

/// Seconds from the end of a host timeout until a job has been placed, or a standby serves.
const RECOVERY_S: u64 = 4;
/// Seconds until a standby volume has been promoted, which the lease of its jobs bounds.
const PROMOTION_S: u64 = 15;
/// Seconds by which a standby's loss can exceed its present lag: the rest before its next round, and the lease under which the jobs
/// of a host that is cut off go on writing.
const LAG_MARGIN_S: u64 = 15;

const ADD_HOST: &str = "slipway invite";
const BACK_UP: &str = "slipway backups setup URL";
const RESERVE: &str = "slipway host tags HOST reserved-for=datastores";

/// The facts that all apps share.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The number of hosts.
    pub hosts: usize,
    /// Those of them that are down already.
    pub absent: Vec<HostId>,
    /// The hosts that vote in the store. An external store has none.
    pub voters: Vec<HostId>,
    /// Whether scheduled backups are on.
    pub has_backups: bool,
    /// The present time, in Unix milliseconds.
    pub now_ms: u64,
}

impl Cluster {
    /// The seconds since a time in Unix milliseconds, and at least one.
    fn age_s(&self, unix_ms: u64) -> u64 {
        self.now_ms.saturating_sub(unix_ms).div_ceil(1_000).max(1)
    }

    /// Whether the store still has a quorum after the loss of this host.
    fn has_quorum_without(&self, host: &HostId) -> bool {
        let left = self.voters.iter().filter(|voter| *voter != host && !self.absent.contains(voter)).count();
        self.hosts > 1 && (self.voters.is_empty() || 2 * left > self.voters.len())
    }
}

/// Something of an app that lives on hosts.
#[derive(Clone, Debug)]
pub struct Part {
    /// Its name within the app.
    pub name: String,
    /// The host of each job or member, or of the volume.
    pub hosts: Vec<HostId>,
    /// Its host timeout in seconds.
    pub timeout_s: u32,
    /// Its kind.
    pub kind: PartKind,
    /// Whether the app needs it to serve. A volume that no process mounts has only its data to lose.
    pub is_in_use: bool,
    /// The time of its last complete scheduled backup, in Unix milliseconds.
    pub saved_ms: Option<u64>,
    /// The memory of one of its jobs or members, in bytes.
    pub memory_bytes: u64,
    /// The hosts that tags and reservations leave to its jobs, if they rule any out.
    pub eligible: Option<Vec<HostId>>,
    /// Its custom scheduler, with the hosts of that app's jobs that are up.
    pub scheduler: Option<(AppName, Vec<HostId>)>,
}

/// The kinds of parts.
#[derive(Clone, Debug)]
pub enum PartKind {
    /// The jobs of a process type without a volume.
    Jobs {
        /// Whether it takes requests and is scaled to one job, so that a second avoids downtime.
        is_service: bool,
    },
    /// The only job of a process type, which keeps data outside any volume. A second job would have data of its own.
    Files(Stray),
    /// A volume.
    Volume(Option<StandbyCopy>),
    /// A datastore.
    Datastore(Box<View>),
}

/// The standby of a volume.
#[derive(Clone, Copy, Debug)]
pub struct StandbyCopy {
    /// The age of its copy in seconds; `None` without a complete one.
    pub lag_s: Option<u64>,
    /// The lag that is tolerated, in seconds.
    pub lag_max_s: u64,
    /// The loss within which it is promoted automatically.
    pub max_loss_s: Option<u32>,
}

/// The cost to one part of losing one of its hosts.
#[derive(Clone, Debug)]
struct Estimate {
    cost: LossCost,
    /// The arguments of the command that lowers it, or shows more.
    command: Option<String>,
    /// See [`LossRisk::cause`].
    cause: Option<String>,
    remedy: Option<LossRemedy>,
}

impl Estimate {
    fn new(downtime_s: Option<u64>, data_s: Option<u64>) -> Estimate {
        Estimate { cost: LossCost { downtime_s, data_s }, command: None, cause: None, remedy: None }
    }

    fn because(self, cause: String, command: String) -> Estimate {
        Estimate { cause: Some(cause), command: Some(command), ..self }
    }

    fn remedy(self, command: String, action: RemedyAction, name: &str, memory_bytes: u64) -> Estimate {
        let remedy = LossRemedy { action, name: name.to_string(), memory_bytes };
        Estimate { command: Some(command), remedy: Some(remedy), ..self }
    }
}

fn of_volume(cluster: &Cluster, part: &Part, copy: Option<StandbyCopy>) -> Estimate {
    let name = &part.name;
    let from_backup = Estimate::new(None, part.saved_ms.map(|saved_ms| cluster.age_s(saved_ms)));
    let automate = |estimate: Estimate| {
        estimate.remedy(format!("volume standby {name} --max-loss 1m"), RemedyAction::Standby, name, 0)
    };
    if copy.is_none() && part.hosts.iter().any(|host| cluster.absent.contains(host)) {
        return from_backup.because("its host is down already".to_string(), "explain volume_elsewhere".to_string());
    }
    let Some(StandbyCopy { lag_s, lag_max_s, max_loss_s }) = copy else { return automate(from_backup) };
    let Some(lag_s) = lag_s else {
        return from_backup.because("its standby has no complete copy within reach".to_string(), "volume".to_string());
    };
    let loss_s = lag_s + LAG_MARGIN_S;
    match max_loss_s {
        _ if lag_s > lag_max_s => {
            Estimate::new(None, Some(loss_s)).because(format!("its standby is {lag_s} s behind"), "volume".to_string())
        }
        Some(max_loss_s) => {
            Estimate::new(Some(part.recovery_s().max(PROMOTION_S)), Some(loss_s.min(max_loss_s.into())))
        }
        None => automate(Estimate::new(None, Some(loss_s))),
    }
}

fn estimate(cluster: &Cluster, part: &Part, host: &HostId) -> Estimate {
    let name = &part.name;
    let is_left = |other: &HostId| other != host && !cluster.absent.contains(other);
    match &part.kind {
        PartKind::Jobs { .. } if part.hosts.iter().any(is_left) => Estimate::new(Some(0), Some(0)),
        PartKind::Jobs { .. } if part.eligible.as_ref().is_some_and(|hosts| !hosts.iter().any(is_left)) => {
            let cause = "tags or reservations leave its jobs no other host".to_string();
            Estimate::new(None, Some(0)).because(cause, format!("why {name}"))
        }
        PartKind::Jobs { .. } if let Some((scheduler, hosts)) = &part.scheduler => {
            let hand_back = format!("process set {name} --scheduler default");
            if hosts.is_empty() {
                return Estimate::new(None, Some(0)).because(format!("its scheduler {scheduler} is down"), hand_back);
            }
            // A scheduler on the same host is replaced first.
            let wait_s = if hosts.iter().any(is_left) { 0 } else { RECOVERY_S };
            let cause = format!("its scheduler {scheduler} has put all of its jobs on one host");
            let estimate = Estimate::new(Some(part.recovery_s() + wait_s), Some(0));
            match part.hosts.len() {
                1 => Estimate { command: Some(format!("scale {name}=2")), ..estimate },
                _ => estimate.because(cause, hand_back),
            }
        }
        PartKind::Jobs { is_service: true } if part.hosts.len() == 1 => Estimate::new(Some(part.recovery_s()), Some(0))
            .remedy(format!("scale {name}=2"), RemedyAction::Scale, name, part.memory_bytes),
        PartKind::Jobs { .. } => Estimate::new(Some(part.recovery_s()), Some(0)),
        PartKind::Files(Stray { what, command, then }) => {
            let advice = if then.is_empty() { String::new() } else { format!("; copy it with this command{then}") };
            Estimate::new(Some(part.recovery_s()), None)
                .because(format!("it has written {what}, outside any volume{advice}"), command.clone())
        }
        PartKind::Volume(copy) => of_volume(cluster, part, *copy),
        PartKind::Datastore(view) => datastore::estimate(cluster, part, view, host),
    }
}

fn label(part: &Part) -> String {
    match &part.kind {
        PartKind::Jobs { .. } | PartKind::Files(_) => format!("process {}", part.name),
        PartKind::Volume(_) => format!("volume {}", part.name),
        PartKind::Datastore(view) => format!("{} {}", view.wanted.kind.engine().command, part.name),
    }
}

/// The cost of losing an app's worst host; `None` if it has nothing on any.
#[must_use]
pub fn of_app(cluster: &Cluster, app: &AppName, parts: &[Part]) -> Option<AppLoss> {
    let part_cost = |part: &Part, host: &HostId| {
        let Estimate { mut cost, command, cause, mut remedy } = estimate(cluster, part, host);
        // The members of a datastore need three hosts.
        let is_confined =
            matches!(part.kind, PartKind::Datastore(_)) && part.eligible.as_ref().is_some_and(|hosts| hosts.len() < 3);
        if is_confined && remedy.is_some() && cluster.hosts >= 3 {
            let cause = Some("fewer than three hosts can run datastores".to_string());
            return Estimate { cost, command: Some(RESERVE.to_string()), cause, remedy: None };
        }
        if cluster.hosts < 3 {
            remedy = None;
        }
        // Nothing is replaced or promoted without a quorum.
        if !cluster.has_quorum_without(host) {
            cost.downtime_s = cost.downtime_s.filter(|seconds| *seconds == 0);
        }
        if !part.is_in_use {
            cost.downtime_s = Some(0);
        }
        let command = match command {
            // No further host and no backup would have these files.
            Some(command) if matches!(part.kind, PartKind::Files(_)) => Some(format!("slipway {command} --app {app}")),
            _ if cluster.hosts < 3 && cost.data_s.is_none() && !cluster.has_backups => Some(BACK_UP.to_string()),
            _ if cluster.hosts < 3 && cost.downtime_s.is_none() => Some(ADD_HOST.to_string()),
            Some(_) if cluster.hosts == 1 => Some(ADD_HOST.to_string()),
            command => command.map(|command| format!("slipway {command} --app {app}")),
        };
        Estimate { cost, command, cause, remedy }
    };
    let on_host = |host: &HostId| {
        parts
            .iter()
            .filter(|part| part.hosts.contains(host))
            .map(|part| part_cost(part, host).cost)
            .reduce(LossCost::and)
    };
    let hosts = parts.iter().flat_map(|part| &part.hosts);
    let costs = Vec::from_iter(hosts.filter_map(|host| Some((host, on_host(host)?))));
    let &(host, cost) = costs.iter().max_by_key(|(host, cost)| (cost.rank(), Reverse(*host)))?;
    let downtime = |cost: &LossCost| cost.downtime_s.unwrap_or(u64::MAX);
    let longest_outage = costs
        .iter()
        .filter(|(_, other)| downtime(other) > downtime(&cost))
        .max_by_key(|(host, other)| (downtime(other), other.rank(), Reverse(*host)))
        .map(|&(host, cost)| HostOutage { host: host.clone(), cost, summary: cost.describe() });
    let risk = |part: &Part| {
        let estimates = part.hosts.iter().map(|host| (host, part_cost(part, host)));
        let (host, Estimate { cost, command, cause, remedy }) = estimates.max_by_key(|(_, one)| one.cost.rank())?;
        Some(LossRisk { part: label(part), host: host.clone(), cost, command: command?, cause, remedy })
    };
    let mut risks = Vec::from_iter(parts.iter().filter_map(risk));
    risks.sort_by_key(|risk| Reverse(risk.cost.rank()));
    Some(AppLoss { app: app.clone(), host: host.clone(), cost, summary: cost.describe(), risks, longest_outage })
}

/// The warning about a store with two voters.
#[must_use]
pub fn two_voters(cluster: &Cluster) -> Option<LossWarning> {
    let [one, other] = cluster.voters.as_slice() else { return None };
    let message =
        format!("the store has two voters, so the loss of either {one} or {other} stops all changes and failovers");
    Some(LossWarning { code: Fault::TwoVoters, message, command: ADD_HOST.to_string() })
}

/// The warning about a datastore with several members on one host.
#[must_use]
pub fn shared_host(cluster: &Cluster, app: &AppName, part: &Part) -> Option<LossWarning> {
    let PartKind::Datastore(view) = &part.kind else { return None };
    let kind = view.wanted.kind;
    let count = |host: &HostId| part.hosts.iter().filter(|other| *other == host).count();
    let host = part.hosts.iter().find(|host| count(host) > 1)?;
    let message = format!(
        "{} of {app} has {} of its {} members on {host}, and does not survive its loss",
        label(part),
        count(host),
        part.hosts.len()
    );
    // A member that is moving has two slots for a while.
    let command = match cluster.hosts < usize::from(view.wanted.members) {
        true => ADD_HOST.to_string(),
        false if part.eligible.as_ref().is_some_and(|hosts| hosts.len() < part.hosts.len()) => RESERVE.to_string(),
        false => format!("slipway {} info --resource {} --app {app}", kind.engine().command, part.name),
    };
    Some(LossWarning { code: Fault::MembersShareHost, message, command })
}

impl Part {
    /// A part with the default host timeout, unless one is set.
    #[must_use]
    pub fn new(name: String, kind: PartKind, hosts: Vec<HostId>, timeout_s: Option<u32>) -> Part {
        let timeout_s = timeout_s.unwrap_or(HOST_TIMEOUT_S);
        Part {
            name,
            hosts,
            timeout_s,
            kind,
            is_in_use: true,
            saved_ms: None,
            memory_bytes: 0,
            eligible: None,
            scheduler: None,
        }
    }

    /// The seconds until a replacement or a standby serves.
    fn recovery_s(&self) -> u64 {
        u64::from(self.timeout_s) + RECOVERY_S
    }
}

#[cfg(test)]
mod tests;
