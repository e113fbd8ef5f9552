//! Collects the cluster's status. Any host can do so, even without a quorum; remote clients get it from the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rpc::Endpoint;
use rpc::client::{CallError, Client};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use store_client::maintenance::{ExternalStore, MemberInfo};
use store_client::wire::Int;
use store_client::{StoreClient, StoreError, maintenance};
use types::cell::{FormationSpec, ProcessCondition, engine_without_log, lost_mount_message};
use types::host::HostState;
use types::{ApiError, AppId, AppName, Fault, HostId};

use crate::cell::{HOSTS, TROUBLE, VOLUMES};
use crate::host::{self, HostStatus};
use crate::paths;

/// Timeout for a status request to a host or the store.
pub const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Have a host's daemon collect the status with its conditions. The body lists the expected hosts.
pub const CLUSTER_STATUS: Endpoint<BTreeSet<HostId>, ClusterStatus> = Endpoint::post("/host/cluster-status");

/// The status of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The status of the store.
    pub store: StoreStatus,
    /// All hosts, including unreachable ones.
    pub hosts: Vec<SeenHost>,
    /// The draining hosts; unknown without a quorum.
    pub draining: BTreeSet<HostId>,
    /// The process types that cannot run as desired, by `APP/TYPE`; unknown without a quorum.
    pub trouble: BTreeMap<String, ProcessCondition>,
    /// The backups that fail or are old, and the datastores that cannot be restored; unknown without a quorum.
    #[serde(default)]
    pub backups: Vec<crate::controller::scheduled_backups::BackupProblem>,
    /// All problems of the cluster, causes before their effects; absent if the controller predates conditions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conditions: Option<Vec<types::condition::Condition>>,
    /// The encryption of job traffic between hosts; absent if it cannot be read, or the controller predates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<types::encryption::EncryptionStatus>,
}

/// The membership of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    /// The leader's host. Without a leader, no changes are possible.
    pub leader: Option<String>,
    /// The hosts that vote.
    pub voters: Vec<String>,
    /// The hosts that should vote and do not yet. Until they do, the store survives fewer failures than its size suggests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited: Vec<String>,
    /// The size of its keys and values with their history, in bytes; 0 if not reported.
    #[serde(default)]
    pub bytes: u64,
    /// The state of an external etcd. The leader and the voters are then its members, and not hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalStore>,
}

impl StoreStatus {
    fn of(leader: Int, members: &[MemberInfo]) -> StoreStatus {
        // A member that was added through the etcd API has no name until it starts.
        let name =
            |member: &MemberInfo| if member.name.is_empty() { member.peer_urls.join(",") } else { member.name.clone() };
        let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.is_learner);
        let lacks_voters = voters.len() < maintenance::voters_wanted(members.len());
        StoreStatus {
            leader: members.iter().find(|member| member.id == leader && leader.0 != 0).map(name),
            voters: voters.into_iter().map(name).collect(),
            awaited: learners.into_iter().filter(|_| lacks_voters).map(name).collect(),
            bytes: 0,
            external: None,
        }
    }

    /// The reason why it has no leader.
    #[must_use]
    pub fn no_quorum(&self) -> ApiError {
        let needs = format!("it needs {} of {}", self.voters.len() / 2 + 1, self.voters.join(", "));
        let Some(external) = &self.external else {
            return Fault::StoreNoQuorum.error(format!("the store has no quorum: {needs}"));
        };
        let failing = external.failing.iter().map(|(address, reason)| format!("; {address}: {reason}"));
        let text = format!("this host reaches no quorum of the external etcd: {needs}{}", String::from_iter(failing));
        Fault::StoreNoQuorum.error(text).hint("check etcd, and the way to it from this host; running apps keep serving")
    }

    /// Returns the awaited voters, if there are any.
    #[must_use]
    pub fn awaited_names(&self) -> Option<String> {
        (!self.awaited.is_empty()).then(|| self.awaited.join(", "))
    }

    /// Returns the awaited voters that a voter should wait for before it leaves.
    #[must_use]
    pub fn awaited_before_leaving(&self, host: &str) -> Option<String> {
        if self.voters.iter().any(|voter| voter == host) { self.awaited_names() } else { None }
    }
}

/// A host's status, as observed by another host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SeenHost {
    /// The host's id.
    pub id: HostId,
    /// The host's own report; absent if it is unreachable.
    pub status: Option<HostStatus>,
    /// The offset of its clock from the observer's in milliseconds, beyond the uncertainty of the round trip. Positive
    /// means ahead.
    #[serde(default)]
    pub ahead_ms: i64,
}

/// A part of the status that comes from the store's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// [`ClusterStatus::trouble`].
    Trouble,
    /// [`ClusterStatus::draining`].
    Draining,
    /// [`ClusterStatus::backups`].
    Backups,
}

impl ClusterStatus {
    /// Collect the status, without conditions, from the host of these `clients`. `known` lists the expected hosts.
    /// `formations` are those of the cell, without values. `unread` receives the error of a part that cannot be read, and decides whether that part may stay empty.
    ///
    /// # Errors
    /// If the local store member does not respond, or has a leader but cannot be read.
    pub fn look<E: From<CallError> + From<StoreError>>(
        clients: &HostClients,
        known: BTreeSet<HostId>,
        formations: impl FnOnce() -> Result<Vec<Arc<FormationSpec>>, StoreError>,
        mut unread: impl FnMut(Part, StoreError) -> Result<(), StoreError>,
    ) -> Result<ClusterStatus, E> {
        let run_dir = clients.run_dir();
        let store = store(run_dir)?;
        let hosts = hosts(clients, known);
        let is_led = store.leader.is_some();
        let trouble = if is_led { formations().and_then(|all| trouble(run_dir, &all)) } else { Ok(BTreeMap::new()) };
        let trouble = trouble.or_else(|error| unread(Part::Trouble, error).map(|()| BTreeMap::new()))?;
        let draining = if is_led { draining(run_dir) } else { Ok(BTreeSet::new()) };
        let draining = draining.or_else(|error| unread(Part::Draining, error).map(|()| BTreeSet::new()))?;
        let backups = if is_led { backups(run_dir) } else { Ok(Vec::new()) };
        let backups = backups.or_else(|error| unread(Part::Backups, error).map(|()| Vec::new()))?;
        // A daemon of an older version does not let the controller read the reports of hosts.
        let encryption = crate::encryption::read(&client(run_dir).stale()).ok().map(|(found, _)| found.status());
        Ok(ClusterStatus { backups, store, hosts, draining, trouble, conditions: None, encryption })
    }
}

/// The store's leader and voters, according to the local member.
///
/// # Errors
/// If the member does not respond.
pub fn store(run_dir: &Path) -> Result<StoreStatus, CallError> {
    let client = Client::socket(&paths::store_socket(run_dir)).timeout(Some(ANSWER_MAX));
    let status = maintenance::status(&client)?;
    let bytes = u64::try_from(status.db_size_in_use.0).unwrap_or(0);
    let mut store = StoreStatus::of(status.leader, &maintenance::members(&client)?.members);
    if status.external.is_some() {
        // Its operator promotes its learners.
        store.awaited.clear();
    }
    Ok(StoreStatus { bytes, external: status.external, ..store })
}

/// Asks the local member whether the store has a leader, on one connection.
#[derive(Clone, Debug)]
pub struct LeaderCheck(Client);

impl LeaderCheck {
    /// For the host with this run directory.
    #[must_use]
    pub fn new(run_dir: &Path) -> LeaderCheck {
        LeaderCheck(Client::socket(&paths::store_socket(run_dir)).timeout(Some(ANSWER_MAX)))
    }

    /// `None` if the member does not respond.
    #[must_use]
    pub fn has_leader(&self) -> Option<bool> {
        maintenance::status(&self.0).ok().map(|status| status.leader.0 != 0)
    }
}

/// Send a request to all hosts in parallel, so that unreachable hosts time out together. `limit` is the timeout of
/// each.
pub fn ask_all<T: Send>(
    run_dir: &Path,
    hosts: impl IntoIterator<Item = HostId>,
    limit: Duration,
    ask: impl Fn(&Client) -> Result<T, CallError> + Sync,
) -> Vec<(HostId, Result<T, CallError>)> {
    ask_each(run_dir, hosts, limit, |_, client| ask(client))
}

/// The same with a request that depends on the host.
pub fn ask_each<T: Send>(
    run_dir: &Path,
    hosts: impl IntoIterator<Item = HostId>,
    limit: Duration,
    ask: impl Fn(&HostId, &Client) -> Result<T, CallError> + Sync,
) -> Vec<(HostId, Result<T, CallError>)> {
    let ask = |host: &HostId| ask(host, &Client::socket(&paths::host_socket_of(run_dir, host)).timeout(Some(limit)));
    let ask = &ask;
    std::thread::scope(|scope| {
        let begin = |host: HostId| {
            let asked = host.clone();
            let thread = std::thread::Builder::new().name("ask".to_owned());
            (host, thread.spawn_scoped(scope, move || ask(&asked)))
        };
        let asked: Vec<_> = hosts.into_iter().map(begin).collect();
        let end = |(host, thread): (HostId, io::Result<std::thread::ScopedJoinHandle<'_, _>>)| {
            let answer = thread.and_then(|thread| thread.join().map_err(|_| ErrorKind::Interrupted.into()));
            // A failure to spawn the thread counts as no response.
            let lost = |source| Err(CallError::Lost { path: format!("host {host}"), source });
            let answer = answer.unwrap_or_else(lost);
            (host, answer)
        };
        asked.into_iter().map(end).collect()
    })
}

/// Keeps a connection to each host for a series of reads, because a handshake takes far more CPU time than a request.
#[derive(Debug)]
pub struct HostClients {
    run_dir: PathBuf,
    kept: Mutex<BTreeMap<HostId, Client>>,
}

impl HostClients {
    /// Clients without connections, on the host with this run directory.
    #[must_use]
    pub fn new(run_dir: &Path) -> HostClients {
        HostClients { run_dir: run_dir.to_path_buf(), kept: Mutex::default() }
    }

    /// That run directory.
    #[must_use]
    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    /// As [`ask_all`] within [`ANSWER_MAX`], for a request that may be repeated.
    pub fn read_all<T: Send>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        ask: impl Fn(&Client) -> Result<T, CallError> + Sync,
    ) -> Vec<(HostId, Result<T, CallError>)> {
        let kept = || self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        ask_each(&self.run_dir, hosts, ANSWER_MAX, |host, new| {
            let began = os::clock::now();
            let old = kept().remove(host);
            let (client, answer) = match old.as_ref().map(|old| (old, ask(old))) {
                // A host that has rebooted resets the connection at once.
                Some((_, Err(_))) if os::clock::now().since(began) < ANSWER_MAX / 2 => (new, ask(new)),
                Some(outcome) => outcome,
                None => (new, ask(new)),
            };
            answer.inspect(|_| drop(kept().insert(host.clone(), client.clone())))
        })
    }
}

/// The status of each of these hosts.
#[must_use]
pub fn hosts(clients: &HostClients, known: BTreeSet<HostId>) -> Vec<SeenHost> {
    let ask = |host: &Client| {
        let asked_ms = os::clock::wall().unix_millis();
        let status = host.call(&host::STATUS, &[], &())?;
        let heard_ms = os::clock::wall().unix_millis();
        Ok((ahead(asked_ms, status.clock_ms, heard_ms), status))
    };
    let seen = |(id, answer): (HostId, Result<(i64, HostStatus), CallError>)| match answer {
        Ok((ahead_ms, status)) => SeenHost { id, status: Some(status), ahead_ms },
        Err(_) => SeenHost { id, status: None, ahead_ms: 0 },
    };
    clients.read_all(known, ask).into_iter().map(seen).collect()
}

/// The offset of a remote clock that was read between two local times.
fn ahead(asked_ms: u64, there_ms: u64, heard_ms: u64) -> i64 {
    match there_ms {
        // Older versions do not report their clock.
        0 => 0,
        ahead if ahead > heard_ms => (ahead - heard_ms).cast_signed(),
        behind if behind < asked_ms => -(asked_ms - behind).cast_signed(),
        _ => 0,
    }
}

fn client(run_dir: &Path) -> StoreClient {
    StoreClient::new(&paths::store_socket(run_dir)).retry_timeout(ANSWER_MAX)
}

/// The problems of backups.
///
/// # Errors
/// If the store does not respond.
pub fn backups(run_dir: &Path) -> Result<Vec<crate::controller::scheduled_backups::BackupProblem>, StoreError> {
    crate::backup_tables::problems(&client(run_dir))
}

/// The draining hosts.
///
/// # Errors
/// If the store cannot be read.
pub fn draining(run_dir: &Path) -> Result<BTreeSet<HostId>, StoreError> {
    let hosts = HOSTS.list(&client(run_dir), &[])?.0.into_iter().map(|row| row.value);
    Ok(hosts.filter(|host| host.state == HostState::Draining).map(|host| host.id).into_set())
}

/// The process types that cannot run as desired, by `APP/TYPE`.
fn trouble(
    run_dir: &Path,
    formations: &[Arc<FormationSpec>],
) -> Result<BTreeMap<String, ProcessCondition>, StoreError> {
    let store = client(run_dir);
    let names: BTreeMap<&AppId, &AppName> = formations.iter().map(|one| (&one.app, &one.app_name)).into_map();
    let mut found = BTreeMap::new();
    // A datastore's member is restarted by its host, so the scheduler does not see it wait.
    for (kind, process) in formations.iter().flat_map(|formation| &formation.processes) {
        let spec = &process.template.spec;
        for mount in spec.volumes.iter().filter(|_| engine_without_log(spec).is_some()) {
            if let Some(home) = VOLUMES.get(&store, &[mount.volume.as_str()])?.filter(|row| row.value.missing) {
                let fate = format!("has lost its directory on {}", home.value.host);
                let reason =
                    Fault::VolumeMissing.stamp(&lost_mount_message(spec, mount.volume.within(&spec.app), &fate));
                found.insert(
                    format!("{}/{kind}", spec.app_name),
                    ProcessCondition { blocked: 1, reason, ..Default::default() },
                );
            }
        }
    }
    for trouble in TROUBLE.select(&store, |row| Some(row.value))?.into_iter() {
        let app = names.get(&trouble.app).map_or(trouble.app.as_str(), |name| name.as_str());
        found.extend(trouble.processes.into_iter().map(|(kind, process)| (format!("{app}/{kind}"), process)));
    }
    // A task has no formation, and waits for its volume unattended.
    for request in crate::cell::ONEOFFS.scan(&store) {
        let request = request?.value;
        if let types::cell::OneOffState::Blocked { reason } = request.state
            && Fault::stamped(&reason) == Some(Fault::VolumeMissing)
        {
            let process: &mut ProcessCondition =
                found.entry(format!("{}/{}", request.spec.app_name, request.spec.process_type)).or_default();
            process.blocked += 1;
            process.reason = reason;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_is_off_by_what_the_call_does_not_explain() {
        let cases = [(0, 0), (99, -1), (100, 0), (105, 0), (110, 0), (5_110, 5_000)];
        for (there, expected) in cases {
            assert_eq!(ahead(100, there, 110), expected, "{there}");
        }
    }

    #[test]
    fn learner_is_awaited_only_while_voters_are_missing() {
        // Upper case votes.
        for (members, awaited) in
            [("A", ""), ("Ab", ""), ("ABc", "c"), ("Abc", "bc"), ("ABCd", ""), ("ABCDe", "e"), ("ABCDEf", "")]
        {
            let member =
                |name: char| MemberInfo { name: name.into(), is_learner: name.is_lowercase(), ..MemberInfo::default() };
            let status = StoreStatus::of(Int(0), &Vec::from_iter(members.chars().map(member)));
            assert_eq!(status.awaited.concat(), awaited, "{members}");
            assert_eq!(status.awaited_before_leaving("A").is_some(), !awaited.is_empty(), "{members}");
            assert_eq!(status.awaited_before_leaving("c"), None, "a learner may always leave");
        }
    }
}
