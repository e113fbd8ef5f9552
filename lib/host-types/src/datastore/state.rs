//! The state that the members of a datastore write.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Datastore, Findings, Lsn, Source};
use crate::JobId;

/// A member's identity, stored on its volume. A member that loses its data gets a new identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct MemberId {
    /// The member's slot number.
    pub seat: u8,
    /// Distinguishes the member from earlier occupants of the slot.
    pub copy: u32,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}_{}", self.seat, self.copy)
    }
}

impl MemberId {
    /// Parse the `Display` form.
    #[must_use]
    pub fn parse(text: &str) -> Option<MemberId> {
        let (seat, copy) = text.strip_prefix('m')?.split_once('_')?;
        Some(MemberId { seat: seat.parse().ok()?, copy: copy.parse().ok()? })
    }
}

/// The role of each member. This is a single record, changed only by compare-and-swap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterState {
    /// Incremented when the primary or the epoch changes.
    pub generation: u64,
    /// The reason this generation began.
    pub cause: Cause,
    /// Identifies a history shared by replicas and backups. It is roughly the history's start time, in Unix
    /// milliseconds.
    pub epoch: u64,
    /// The source of the epoch's data, until it accepts writes.
    pub source: Option<Source>,
    /// The member that accepts writes.
    pub primary: MemberId,
    /// The synchronous replica, which has every acknowledged commit. Without one, only a singleton acknowledges
    /// commits.
    pub sync: Option<MemberId>,
    /// Whether commits are acknowledged without a replica.
    pub singleton: bool,
    /// The asynchronous replicas, downstream of the synchronous one.
    pub asyncs: Vec<MemberId>,
    /// Former primaries that have not rejoined as replicas yet.
    pub deposed: Vec<MemberId>,
    /// The primary's pending transition.
    pub phase: Phase,
    /// Leaving slots that are safe to remove.
    pub released: BTreeSet<u8>,
    /// The serial number of the last finished request.
    pub answered: u64,
    /// The reason that request was refused, if it was.
    pub refusal: Option<String>,
}

impl ClusterState {
    /// A member's role, for display.
    #[must_use]
    pub fn role_of(&self, id: MemberId) -> &'static str {
        match id {
            id if self.primary == id => "primary",
            id if self.sync == Some(id) => "sync",
            id if self.asyncs.contains(&id) => "async",
            id if self.deposed.contains(&id) => "deposed",
            _ => "joining",
        }
    }

    /// Whether clients should be routed to the primary.
    #[must_use]
    pub fn is_open(&self) -> bool {
        (self.singleton || self.sync.is_some()) && self.phase != Phase::Handover
    }
}

/// The reason a generation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The datastore was created.
    #[default]
    Setup,
    /// The primary failed.
    Takeover,
    /// The primary handed over in a planned switchover.
    Switchover,
    /// An operator requested a restore or an upgrade.
    Renewal,
    /// The data of both the primary and the synchronous replica was lost. The latest commits may be missing.
    Rescue,
}

/// The primary's pending transition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// No transition.
    #[default]
    Steady,
    /// Choosing a new synchronous replica. All replicas must follow the primary directly.
    Seeking,
    /// Stopping so that the synchronous replica can take over. Connection pools must pause.
    Handover,
}

/// A member's replication position. A greater position includes every acknowledged commit of a lesser one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Position {
    /// The epoch of the member's data.
    pub epoch: u64,
    /// The timeline, which increases with each promotion.
    pub timeline: u32,
    /// The end of the log that the member has written or replayed.
    pub lsn: Lsn,
}

/// The status of a member's database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// In transition to another status.
    #[default]
    Starting,
    /// Being created, restored, upgraded, copied or rewound.
    Building,
    /// Running as a standby.
    Following,
    /// Not receiving from an upstream, and has replayed any log that it has.
    Detached,
    /// Running as primary, but closed to clients.
    Holding,
    /// Running as primary and serving clients.
    Serving,
    /// Stopped.
    Stopped,
    /// Crashed or failed to start.
    Failed,
    /// Failed several times in a row.
    Broken,
}

/// A member's self-reported status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Report {
    /// The member.
    pub id: MemberId,
    /// The latest generation that the member has seen.
    pub generation: u64,
    /// The status of its database.
    pub status: Status,
    /// Its replication position, at most a few seconds old.
    pub position: Option<Position>,
    /// The timeline that it is streaming.
    pub streams: Option<u32>,
    /// For a primary, the position at which its history branched from each recent timeline.
    pub forks: BTreeMap<u32, Lsn>,
    /// Whether its connection pool is paused: no transaction is active, and new ones wait.
    pub paused: bool,
    /// Whether its job is stopping.
    pub leaving: bool,
    /// Whether its disk is nearly full.
    pub full: bool,
    /// The error, if it has failed.
    pub trouble: Option<String>,
    /// For a primary, the reason why its log is not archived or its last backup failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_error: Option<String>,
    /// For a primary, the start of the latest complete backup of its data, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_ms: Option<u64>,
    /// For a standby that is behind, the estimated seconds that it needs to apply the log that it has received. It is
    /// 4294967295 if there is no estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backlog_s: Option<u32>,
    /// The `wanted_revision` at which it last began to read all of its data, and found no damage. A member that was started by an
    /// older version reports none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_revision: Option<u64>,
    /// Whether it has found damage in its data, and has no new copy yet.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub damaged: bool,
    /// The reason why its last search for damage could not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_error: Option<String>,
    /// The time, in Unix milliseconds, that has every write which its last restore has replaced. A restore to it undoes that one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo_ms: Option<u64>,
    /// The work that a change of its status waits for, completing the sentence "it waits for ...".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Whether it applies additional logins, and the settings for connections, buffers, eviction and notifications. A member that
    /// was started by an older version does not.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub applies_settings: bool,
    /// Whether it can replicate every engine. A member that was started by an older version replicates only PostgreSQL.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub can_replicate: bool,
    /// Whether it applies MySQL's time zone and default collation. A member that was started by an older version ignores them.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub applies_locale: bool,
    /// The `wanted_revision` whose settings and logins its database and its pool have. A member that was started by an older
    /// version reports none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_revision: Option<u64>,
    /// The results of its checks of the running database. A member that was started by an older version reports none.
    #[serde(skip_serializing_if = "Findings::is_unknown")]
    pub findings: Findings,
}

impl Report {
    /// Whether it was started by a version that checks its data and reports its backups. Only such a MySQL can change its plan.
    #[must_use]
    pub fn is_measured(&self) -> bool {
        self.checked_revision.is_some()
    }

    /// The time of its backlog, completing the sentence "it needs ...".
    #[must_use]
    pub fn backlog_text(&self) -> Option<String> {
        Some(match self.backlog_s? {
            u32::MAX => "an unknown time to apply a change of a table without a key".into(),
            seconds => alloc::format!("about {seconds} s to apply its backlog"),
        })
    }
}

/// A member that holds its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// The member's job.
    pub job: JobId,
    /// The job's IP address.
    pub address: String,
    /// The member's latest report.
    pub report: Report,
}

/// A datastore at one revision of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct View {
    /// The store revision.
    pub revision: u64,
    /// The desired state.
    pub wanted: Datastore,
    /// The revision at which `wanted` was written.
    #[serde(default)]
    pub wanted_revision: u64,
    /// The agreed roles.
    pub state: Option<ClusterState>,
    /// The revision at which `state` was written; 0 if it has not been.
    pub state_revision: u64,
    /// The live members, by slot number.
    pub members: BTreeMap<u8, Member>,
}

impl View {
    /// The member with this id, if it is live.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id.seat).filter(|member| member.report.id == id)
    }

    /// Whether a member's data is permanently lost, as opposed to temporarily unreachable.
    #[must_use]
    pub fn is_gone(&self, id: MemberId) -> bool {
        !self.wanted.seats.contains_key(&id.seat) || self.members.get(&id.seat).is_some_and(|now| now.report.id != id)
    }

    /// The primary, if it is running in that role.
    #[must_use]
    pub fn primary(&self) -> Option<&Member> {
        let state = self.state.as_ref()?;
        let primary = self.member(state.primary).filter(|member| member.report.generation == state.generation)?;
        matches!(primary.report.status, Status::Holding | Status::Serving).then_some(primary)
    }

    /// The primary, if it is serving clients.
    #[must_use]
    pub fn serving(&self) -> Option<&Member> {
        let is_open = self.state.as_ref()?.is_open();
        self.primary().filter(|primary| is_open && primary.report.status == Status::Serving)
    }

    /// Whether the primary reports that it still runs with earlier settings or logins than the desired ones.
    #[must_use]
    pub fn is_applying(&self) -> bool {
        let applied = self.primary().and_then(|primary| primary.report.applied_revision);
        applied.is_some_and(|applied| applied < self.wanted_revision)
    }

    /// The sync, while a planned switchover to it waits until it has read its data for damage.
    #[must_use]
    pub fn awaited_check(&self) -> Option<MemberId> {
        let state = self.state.as_ref()?;
        let report = &self.member(state.sync?)?.report;
        let is_planned = match self.open_request().map(|request| request.action) {
            Some(super::Action::Switchover(seat)) => seat == report.id.seat,
            _ => self.wanted.seats.get(&state.primary.seat).is_some_and(|seat| seat.leaving),
        };
        let can_read = report.status == Status::Following
            && report.backlog_s.is_none()
            && !report.damaged
            && self.serving().is_some();
        (is_planned && can_read && report.checked_revision? < self.wanted_revision).then_some(report.id)
    }

    /// The time that undoes the last restore: that which a member reports, or else `before_ms`, at which it was requested.
    #[must_use]
    pub fn undo_ms(&self, before_ms: u64) -> u64 {
        self.members.values().filter_map(|member| member.report.undo_ms).fold(before_ms, u64::max)
    }

    /// Whether a member copies or reads all data, or applies a backlog, which takes a time that grows with them.
    #[must_use]
    pub fn is_working(&self) -> bool {
        let works = |report: &Report| report.status == Status::Building || report.backlog_s.is_some();
        self.awaited_check().is_some() || self.members.values().any(|one| works(&one.report))
    }

    /// Whether a standby can give up its damaged data: commits go on without it, and the primary's own were last read whole.
    #[must_use]
    pub fn can_copy_again(&self, seat: u8) -> bool {
        self.serving().is_some_and(|primary| {
            let is_third = |other: &u8| ![seat, primary.report.id.seat].contains(other) && self.is_ready(*other);
            primary.report.backup_error.is_none() && self.members.keys().any(is_third)
        })
    }

    /// Whether a member is the serving primary or is replicating from it.
    #[must_use]
    pub fn is_ready(&self, seat: u8) -> bool {
        let (Some(state), Some(Member { report, .. })) = (&self.state, self.members.get(&seat)) else { return false };
        let follows = state.sync.iter().chain(&state.asyncs).any(|id| *id == report.id) && report.streams.is_some();
        self.serving().is_some() && (state.primary == report.id || follows)
    }

    /// Whether it stays writable while one member restarts.
    #[must_use]
    pub fn has_spare_member(&self) -> bool {
        self.wanted.members > 2
    }

    /// Whether the datastore has reached its desired state.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let Datastore { seats, members, .. } = &self.wanted;
        self.state.as_ref().is_some_and(|state| state.phase == Phase::Steady && state.singleton == (*members == 1))
            && self.open_request().is_none()
            && seats.len() == usize::from(*members)
            && seats.keys().all(|seat| self.is_ready(*seat))
    }

    /// The number that identifies its history in its archive.
    #[must_use]
    pub fn history(&self) -> u64 {
        match self.wanted.history {
            0 => self.state.as_ref().map_or(0, |state| state.epoch),
            copy => copy,
        }
    }

    /// The pending operator request, if any.
    #[must_use]
    pub fn open_request(&self) -> Option<super::Request> {
        self.wanted.request.filter(|request| self.state.as_ref().is_none_or(|state| state.answered < request.serial))
    }
}
