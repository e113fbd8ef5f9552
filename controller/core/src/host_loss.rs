//! Estimates what the loss of a host costs an app, from the places of its jobs and data. `docs/benchmarks.md` has the measurements.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::cmp::Reverse;

use types::datastore::Kind;
use types::host::HOST_TIMEOUT_S;
use types::host_loss::{AppLoss, LossCost, LossRisk, LossWarning};
use types::{AppName, Fault, HostId};

/// Seconds from the end of a host timeout until a job has been placed, or a standby serves.
const RECOVERY_S: u64 = 4;
/// Seconds until a standby volume has been promoted, which the lease of its jobs bounds.
const PROMOTION_S: u64 = 15;
/// Seconds of writes that replicated Redis can lose.
const REDIS_LOSS_S: u64 = 1;
/// Seconds of writes that PostgreSQL's archive can lack.
const ARCHIVE_LOSS_S: u64 = 5;

const ADD_HOST: &str = "slipway invite";
const BACK_UP: &str = "slipway backups setup URL";

/// The facts that all apps share.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The number of hosts.
    pub hosts: usize,
    /// Those of them that are down already.
    pub absent: Vec<HostId>,
    /// The hosts that vote in the store. An external store has none.
    pub voters: Vec<HostId>,
    /// The interval of scheduled backups in seconds, if they are on.
    pub backup_s: Option<u64>,
}

impl Cluster {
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
}

/// The kinds of parts.
#[derive(Clone, Copy, Debug)]
pub enum PartKind {
    /// The jobs of a process type without a volume.
    Jobs {
        /// Whether it takes requests, so that a second job avoids downtime.
        is_service: bool,
    },
    /// A volume.
    Volume(Option<StandbyCopy>),
    /// A datastore.
    Datastore(Kind),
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

/// The cost to one part of losing one of its hosts, and the arguments of the command that lowers it.
fn cost(cluster: &Cluster, part: &Part, host: &HostId) -> (LossCost, Option<String>) {
    let name = &part.name;
    let left = part.hosts.iter().filter(|other| *other != host && !cluster.absent.contains(other)).count();
    let recovery_s = u64::from(part.timeout_s) + RECOVERY_S;
    let (downtime_s, data_s, command) = match part.kind {
        PartKind::Jobs { .. } if left > 0 => (Some(0), Some(0), None),
        PartKind::Jobs { is_service } => {
            (Some(recovery_s), Some(0), (is_service && part.hosts.len() == 1).then(|| format!("scale {name}=2")))
        }
        PartKind::Volume(None) => (None, cluster.backup_s, Some(format!("volume standby {name} --max-loss 1m"))),
        PartKind::Volume(Some(StandbyCopy { lag_s: None, .. })) => (None, cluster.backup_s, Some("volume".to_string())),
        PartKind::Volume(Some(StandbyCopy { lag_s: Some(lag_s), lag_max_s, max_loss_s })) => match max_loss_s {
            _ if lag_s > lag_max_s => (None, Some(lag_s), Some("volume".to_string())),
            Some(max_loss_s) => (Some(recovery_s.max(PROMOTION_S)), Some(max_loss_s.into()), None),
            None => (None, Some(lag_max_s), Some(format!("volume standby {name} --max-loss 1m"))),
        },
        PartKind::Datastore(kind) => {
            let data_s = match kind {
                Kind::Redis if left > 0 => Some(REDIS_LOSS_S),
                _ if left > 0 => Some(0),
                // Without scheduled backups, the archive is in the blob stores of the hosts.
                Kind::Postgres if cluster.hosts > 1 || cluster.backup_s.is_some() => Some(ARCHIVE_LOSS_S),
                _ => cluster.backup_s,
            };
            let command = (part.hosts.len() < 3)
                .then(|| format!("{} set plan=standard --resource {name}", kind.engine().command));
            // A primary takes writes only with a replica.
            ((left >= 2).then_some(recovery_s), data_s, command)
        }
    };
    (LossCost { downtime_s, data_s }, command)
}

fn label(part: &Part) -> String {
    match part.kind {
        PartKind::Jobs { .. } => format!("process {}", part.name),
        PartKind::Volume(_) => format!("volume {}", part.name),
        PartKind::Datastore(kind) => format!("{} {}", kind.engine().command, part.name),
    }
}

/// The cost of losing an app's worst host; `None` if it has nothing on any.
#[must_use]
pub fn of_app(cluster: &Cluster, app: &AppName, parts: &[Part]) -> Option<AppLoss> {
    let part_cost = |part: &Part, host: &HostId| {
        let (mut cost, command) = cost(cluster, part, host);
        // Nothing is replaced or promoted without a quorum.
        if !cluster.has_quorum_without(host) {
            cost.downtime_s = cost.downtime_s.filter(|seconds| *seconds == 0);
        }
        if !part.is_in_use {
            cost.downtime_s = Some(0);
        }
        let command = match command {
            _ if cluster.hosts < 3 && cost.data_s.is_none() => Some(BACK_UP.to_string()),
            _ if cluster.hosts < 3 && cost.downtime_s.is_none() => Some(ADD_HOST.to_string()),
            Some(_) if cluster.hosts == 1 => Some(ADD_HOST.to_string()),
            command => command.map(|command| format!("slipway {command} --app {app}")),
        };
        (cost, command)
    };
    let on_host = |host: &HostId| {
        parts.iter().filter(|part| part.hosts.contains(host)).map(|part| part_cost(part, host).0).reduce(LossCost::and)
    };
    let hosts = parts.iter().flat_map(|part| &part.hosts);
    let (host, cost) = hosts
        .filter_map(|host| Some((host, on_host(host)?)))
        .max_by_key(|(host, cost)| (cost.rank(), Reverse(*host)))?;
    let risk = |part: &Part| {
        let (host, (cost, command)) =
            part.hosts.iter().map(|host| (host, part_cost(part, host))).max_by_key(|(_, (cost, _))| cost.rank())?;
        Some(LossRisk { part: label(part), host: host.clone(), cost, command: command? })
    };
    let mut risks = Vec::from_iter(parts.iter().filter_map(risk));
    risks.sort_by_key(|risk| Reverse(risk.cost.rank()));
    Some(AppLoss { app: app.clone(), host: host.clone(), cost, summary: cost.describe(), risks })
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
    let PartKind::Datastore(kind) = part.kind else { return None };
    let count = |host: &HostId| part.hosts.iter().filter(|other| *other == host).count();
    let host = part.hosts.iter().find(|host| count(host) > 1)?;
    let message = format!(
        "{} of {app} has {} of its {} members on {host}, and does not survive its loss",
        label(part),
        count(host),
        part.hosts.len()
    );
    let command = match cluster.hosts < part.hosts.len() {
        true => ADD_HOST.to_string(),
        false => format!("slipway {} info --resource {} --app {app}", kind.engine().command, part.name),
    };
    Some(LossWarning { code: Fault::MembersShareHost, message, command })
}

impl Part {
    /// A part with the default host timeout, unless one is set.
    #[must_use]
    pub fn new(name: String, kind: PartKind, hosts: Vec<HostId>, timeout_s: Option<u32>) -> Part {
        Part { name, hosts, timeout_s: timeout_s.unwrap_or(HOST_TIMEOUT_S), kind, is_in_use: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(letters: &str) -> Vec<HostId> {
        letters.chars().map(|letter| HostId::parse(&letter.to_string()).unwrap()).collect()
    }

    fn cluster(count: usize, voters: &str, backup_s: Option<u64>) -> Cluster {
        Cluster { hosts: count, absent: Vec::new(), voters: hosts(voters), backup_s }
    }

    fn part(kind: PartKind, on: &str) -> Part {
        Part::new("x".to_string(), kind, hosts(on), None)
    }

    fn told(cluster: &Cluster, parts: &[Part]) -> String {
        let loss = of_app(cluster, &AppName::parse("shop").unwrap(), parts).unwrap();
        format!(
            "{}: {}{}",
            loss.host,
            loss.summary,
            String::from_iter(loss.risks.iter().map(|risk| format!("; {}", risk.command)))
        )
    }

    #[test]
    fn each_part_has_its_cost_and_its_command() {
        let web = PartKind::Jobs { is_service: true };
        let copy = |lag_s, max_loss_s| PartKind::Volume(Some(StandbyCopy { lag_s, lag_max_s: 15, max_loss_s }));
        for (kind, on, expected) in [
            (web, "ab", "no downtime, no data lost"),
            (web, "a", "down for about 8 s, no data lost; slipway scale x=2 --app shop"),
            (
                PartKind::Volume(None),
                "a",
                "down until an operator acts, up to 6 h of writes lost; slipway volume standby x --max-loss 1m --app shop",
            ),
            (copy(Some(2), Some(25)), "a", "down for about 15 s, up to 25 s of writes lost"),
            (
                copy(Some(300), Some(25)),
                "a",
                "down until an operator acts, up to 5 min of writes lost; slipway volume --app shop",
            ),
            (
                copy(None, Some(25)),
                "a",
                "down until an operator acts, up to 6 h of writes lost; slipway volume --app shop",
            ),
            (PartKind::Datastore(Kind::Mysql), "abc", "down for about 8 s, no data lost"),
            (PartKind::Datastore(Kind::Redis), "abc", "down for about 8 s, up to 1 s of writes lost"),
            (PartKind::Datastore(Kind::Mysql), "aab", "down until an operator acts, no data lost"),
            (
                PartKind::Datastore(Kind::Postgres),
                "a",
                "down until an operator acts, up to 5 s of writes lost; slipway pg set plan=standard --resource x --app shop",
            ),
        ] {
            assert_eq!(told(&cluster(3, "abc", Some(21_600)), &[part(kind, on)]), format!("a: {expected}"));
        }
    }

    #[test]
    fn worst_host_is_that_of_the_data_and_a_small_cluster_needs_hosts_or_backups() {
        let parts = [part(PartKind::Jobs { is_service: false }, "a"), part(PartKind::Volume(None), "b")];
        assert!(
            told(&cluster(3, "abc", None), &parts)
                .starts_with("b: down until an operator acts, all data on it lost; slipway volume standby")
        );
        assert!(told(&cluster(2, "a", None), &parts).ends_with("; slipway backups setup URL; slipway invite"));
        assert_eq!(told(&cluster(2, "b", None), &parts[..1]), "a: down for about 8 s, no data lost");
    }

    #[test]
    fn second_lost_host_ends_the_failovers_and_an_unused_volume_stops_nothing() {
        let copy = PartKind::Volume(Some(StandbyCopy { lag_s: Some(1), lag_max_s: 15, max_loss_s: Some(25) }));
        let without_c = |count, voters| Cluster { absent: hosts("c"), ..cluster(count, voters, None) };
        assert!(told(&without_c(3, "abc"), &[part(copy, "a")]).starts_with("a: down until an operator acts"));
        assert!(told(&without_c(5, "abcde"), &[part(copy, "a")]).starts_with("a: down for about 15 s"));
        let mysql = part(PartKind::Datastore(Kind::Mysql), "abc");
        assert!(told(&without_c(5, "abcde"), &[mysql]).starts_with("a: down until an operator acts"));
        let spare = Part { is_in_use: false, ..part(PartKind::Volume(None), "a") };
        assert!(told(&cluster(1, "a", Some(60)), core::slice::from_ref(&spare)).ends_with("; slipway invite"));
        assert!(told(&cluster(3, "abc", None), &[spare]).starts_with("a: no downtime, all data on it lost"));
    }

    #[test]
    fn two_voters_and_members_on_one_host_are_warned_of() {
        assert_eq!(
            ["a", "ab", "abc"].map(|voters| two_voters(&cluster(3, voters, None)).is_some()),
            [false, true, false]
        );
        let warning = |on| {
            shared_host(
                &cluster(2, "a", None),
                &AppName::parse("shop").unwrap(),
                &part(PartKind::Datastore(Kind::Redis), on),
            )
        };
        assert_eq!(warning("abc"), None);
        let codes = [two_voters(&cluster(2, "ab", None)), warning("aaa")]
            .map(|found| testkit::codes::record(found.unwrap().code));
        assert_eq!(codes, [Fault::TwoVoters, Fault::MembersShareHost]);
        assert!(warning("abb").unwrap().message.contains("2 of its 3 members on b"));
    }
}
