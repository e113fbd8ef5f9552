//! The cell's tables: hosts, their claims, and the job status that they report.
//!
//! A host's ledger row guards every commit on that host. A transaction that adds or removes a claim compares the
//! ledger's revision and rewrites the ledger. A stop order is written to a claim without the ledger, because it changes
//! no reservation.

use std::collections::BTreeSet;

use host_types::cell::{FormationCondition, FormationSpec, OneOff, Task, TaskProgress, VolumeHome};
use host_types::host::{Claim, EndedJob, Host, HostState, HostTimeouts, Ledger};
use host_types::job::JobStatus;
use host_types::reservation::Reservations;
use host_types::scheduling::{Assignment, Choice};
use host_types::{AppId, Fault, HostId, JobId};
use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};
use store_client::{StoreClient, StoreError};

/// Hosts, by id.
pub const HOSTS: SmallTable<Host> = SmallTable::new("cell/hosts/");
/// Live hosts, by id, each under its lease.
pub const PRESENCE: SmallTable<Presence> = SmallTable::new("cell/presence/");
/// Each host's reserved capacity, by host id.
pub const LEDGERS: SmallTable<Ledger> = SmallTable::new("cell/ledger/");
/// Claims, by host id and job id.
pub const CLAIMS: Table<Claim> = Table::new("cell/claims/");
/// Job status as reported by hosts, by host id and job id.
pub const STATUS: Table<JobStatus> = Table::new("cell/status/");
/// Desired formations, by app id and release id.
pub const FORMATIONS: Table<FormationSpec> = Table::new("cell/formations/");
/// Jobs to run once, by job uuid.
pub const ONEOFFS: Table<OneOff> = Table::new("cell/oneoffs/");
/// Tasks, by app id and name.
pub const TASKS: Table<Task> = Table::new("cell/tasks/");
/// The scheduler's state for each task, by app id and name.
pub const TASK_PROGRESS: Table<TaskProgress> = Table::new("cell/task-progress/");
/// Conditions that keep formations from their desired state, by app id and release id.
pub const TROUBLE: Table<FormationCondition> = Table::new("cell/trouble/");
/// The host of each volume, by volume name.
pub const VOLUMES: Table<VolumeHome> = Table::new("cell/volumes/");
/// Records of ended jobs, by app id and job id.
pub const ENDED: Table<EndedJob> = Table::new("cell/ended/");
/// The apps whose services an app's jobs may connect to besides their own, by app id.
pub const LINKS: Table<BTreeSet<AppId>> = Table::new("cell/links/");
/// Markers that are rewritten with each change outside the cell, by subject. A watcher that has seen a change's marker
/// has seen all earlier changes.
pub const MARK: Table<()> = Table::new("cell/mark/");
/// The host timeouts of the cluster, under [`CLUSTER`], and of apps and datastores, by app id.
pub const HOST_TIMEOUTS: Table<HostTimeouts> = Table::new("cell/host-timeouts/");
/// The id of the cluster's row in [`HOST_TIMEOUTS`]. It is not a valid app id.
pub const CLUSTER: &str = "@cluster";
/// The process types that have a custom scheduler, by app id and process type.
pub const ASSIGNMENTS: SmallTable<Assignment> = SmallTable::new("cell/assignments/");
/// The choice of a custom scheduler that awaits its answer, by app id and process type.
pub const CHOICES: Table<Choice> = Table::new("cell/choices/");
/// The leader of each scheduler, under its lease, by the scheduler's name.
pub const LEADERS: Table<Leader> = Table::new("cell/leaders/");

/// The liveness record of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The host's id.
    pub host: HostId,
    /// A number that is new each time its daemon starts.
    #[serde(default)]
    pub run: u64,
    /// The reason why the host cannot start jobs, with its error code. New work then goes to other hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<String>,
    /// Whether its version knows previews. An earlier one would ignore their passwords, and drop their fields from records.
    #[serde(default)]
    pub has_previews: bool,
    /// Whether its version knows replicated Redis and MariaDB, standby volumes, the name server, and uploads to and subpaths of volumes.
    #[serde(default)]
    pub has_failover: bool,
    /// Whether its version knows users, the role `app-preview`, protected apps and the logins of routes.
    #[serde(default)]
    pub has_users: bool,
    /// Whether its version compares a standby's copy when the source asks for that.
    #[serde(default)]
    pub has_comparisons: bool,
}

impl Presence {
    /// Whether the host starts no job for lack of disk space or inodes.
    #[must_use]
    pub fn has_full_disk(&self) -> bool {
        matches!(self.unfit.as_deref().and_then(Fault::stamped), Some(Fault::DiskFull | Fault::InodesExhausted))
    }
}

/// The hosts among `present` to choose from for new work. Unfit hosts are included only if all are unfit: such a host
/// reports the precise error, and may still be able to do the work.
pub fn fittest<'a>(present: impl IntoIterator<Item = &'a Presence>) -> BTreeSet<HostId> {
    let (fit, unfit): (Vec<_>, Vec<_>) = present.into_iter().partition(|presence| presence.unfit.is_none());
    let chosen = if fit.is_empty() { unfit } else { fit };
    chosen.into_iter().map(|presence| presence.host.clone()).collect()
}

/// The reserved hosts.
///
/// # Errors
/// If the store does not respond.
pub fn reservations(store: &StoreClient) -> Result<Reservations, StoreError> {
    let (hosts, present) = (HOSTS.list(store, &[])?.0, PRESENCE.list(store, &[])?.0);
    let is_fit = |host: &Host| present.iter().any(|row| row.value.host == host.id && row.value.unfit.is_none());
    Ok(Reservations::new(hosts.iter().map(|row| &row.value), &|host| host.state == HostState::Up && is_fit(host)))
}

/// The host timeout that is set for a whole app or datastore, or else for the cluster, in seconds.
///
/// # Errors
/// If the store does not respond.
pub fn host_timeout_s(store: &StoreClient, app: &str) -> Result<Option<u32>, StoreError> {
    let of = |id| HOST_TIMEOUTS.get(store, &[id]).map(|row| row.and_then(|row| row.value.timeout_s));
    Ok(of(app)?.or(of(CLUSTER)?))
}

/// A scheduler's leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The leading job.
    pub job: JobId,
}

/// The volumes of one app, with its build caches.
///
/// # Errors
/// When the store does not answer.
pub fn volumes_of(
    store: &store_client::StoreClient,
    app: &AppId,
) -> Result<Vec<(host_types::VolumeName, store_client::table::Row<VolumeHome>)>, store_client::StoreError> {
    let mut found = Vec::new();
    for prefix in host_types::VolumeName::prefixes_of(app) {
        for row in VOLUMES.rows(store.scan(&VOLUMES.key(&[&prefix]))) {
            let row = row?;
            found.extend(
                host_types::VolumeName::parse(&row.id).ok().filter(|name| name.is_of(app)).map(|name| (name, row)),
            );
        }
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(found)
}
