//! What the members of a datastore write.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Datastore, Lsn, Source};
use crate::JobId;

/// A member's identity, kept on its volume. One that has lost its copy is another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct MemberId {
    /// Its seat.
    pub seat: u8,
    /// Tells it from others that had the seat.
    pub copy: u32,
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}_{}", self.seat, self.copy)
    }
}

impl MemberId {
    /// The reverse of its display.
    #[must_use]
    pub fn parse(text: &str) -> Option<MemberId> {
        let (seat, copy) = text.strip_prefix('m')?.split_once('_')?;
        Some(MemberId { seat: seat.parse().ok()?, copy: copy.parse().ok()? })
    }
}

/// Who is what: one record, changed by compare-and-swap only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterState {
    /// Grows when the primary or the epoch changes.
    pub generation: u64,
    /// Why this generation began.
    pub cause: Cause,
    /// Copies and backups of one epoch share a history. It is about the time at which that began, in milliseconds since 1970.
    pub epoch: u64,
    /// Where its contents come from, until it takes writes.
    pub source: Option<Source>,
    /// Takes the writes.
    pub primary: MemberId,
    /// Has every acknowledged commit. Without one nothing is acknowledged, but by a singleton.
    pub sync: Option<MemberId>,
    /// Commits wait for nobody.
    pub singleton: bool,
    /// Follow the sync.
    pub asyncs: Vec<MemberId>,
    /// Were primary, and do not follow again yet.
    pub deposed: Vec<MemberId>,
    /// What the primary is about to do.
    pub phase: Phase,
    /// Seats that leave, and that nothing depends on any more.
    pub released: BTreeSet<u8>,
    /// The serial of the last request that has ended.
    pub answered: u64,
    /// Why that was not done.
    pub refusal: Option<String>,
}

impl ClusterState {
    /// What a member is, for people.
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

    /// Whether clients are to be sent to the primary.
    #[must_use]
    pub fn is_open(&self) -> bool {
        (self.singleton || self.sync.is_some()) && self.phase != Phase::Handover
    }
}

/// Why a generation began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The datastore was made.
    #[default]
    Setup,
    /// The primary failed.
    Takeover,
    /// The primary handed over.
    Switchover,
    /// An operator asked for a restore or an upgrade.
    Renewal,
    /// The copies of primary and sync were both lost. The last commits may have been lost with them.
    Rescue,
}

/// What the primary is about to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// Nothing.
    #[default]
    Steady,
    /// Choose another sync: everybody is to follow it directly.
    Seeking,
    /// Stop, so that the sync takes over: pools are to pause.
    Handover,
}

/// How far a copy is. Of two, the greater has every acknowledged commit that the other has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Position {
    /// See [`ClusterState::epoch`].
    pub epoch: u64,
    /// Grows with each promotion.
    pub timeline: u32,
    /// The end of what it has written or replayed.
    pub lsn: Lsn,
}

/// What a member's database does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// It is on its way to one of the others.
    #[default]
    Starting,
    /// It is made, restored, upgraded, copied or rewound.
    Building,
    /// It is a standby.
    Following,
    /// It receives nothing, and has replayed all that it has, if anything.
    Detached,
    /// It is primary, and not for clients yet or any more.
    Holding,
    /// It is primary, for clients.
    Serving,
    /// It was stopped.
    Stopped,
    /// It has crashed, or did not start.
    Failed,
    /// That has happened several times in a row.
    Broken,
}

/// What a member says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Report {
    /// Who.
    pub id: MemberId,
    /// The generation that it knows.
    pub generation: u64,
    /// What its database does.
    pub status: Status,
    /// How far it was, some seconds ago at most.
    pub position: Option<Position>,
    /// The timeline that it receives.
    pub streams: Option<u32>,
    /// Of a primary: where its history left each of the latest timelines.
    pub forks: BTreeMap<u32, Lsn>,
    /// No transaction is under way in its pool, and new ones wait.
    pub paused: bool,
    /// Its job was asked to end.
    pub leaving: bool,
    /// Its disk is nearly full.
    pub full: bool,
    /// Why it has failed.
    pub trouble: Option<String>,
}

/// A member that holds its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// Its job.
    pub job: JobId,
    /// The IP address of that.
    pub address: String,
    /// What it says.
    pub report: Report,
}

/// A datastore at one revision of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct View {
    /// That revision.
    pub revision: u64,
    /// What is wanted.
    pub wanted: Datastore,
    /// What is agreed.
    pub state: Option<ClusterState>,
    /// The revision at which that was written; 0 before it was.
    pub state_revision: u64,
    /// Who is there, by seat.
    pub members: BTreeMap<u8, Member>,
}

impl View {
    /// That member, if it is there.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id.seat).filter(|member| member.report.id == id)
    }

    /// Whether a member's copy is lost for good, and not just away.
    #[must_use]
    pub fn is_gone(&self, id: MemberId) -> bool {
        !self.wanted.seats.contains_key(&id.seat) || self.members.get(&id.seat).is_some_and(|now| now.report.id != id)
    }

    /// The primary, if it runs as such.
    #[must_use]
    pub fn primary(&self) -> Option<&Member> {
        let state = self.state.as_ref()?;
        let primary = self.member(state.primary).filter(|member| member.report.generation == state.generation)?;
        matches!(primary.report.status, Status::Holding | Status::Serving).then_some(primary)
    }

    /// The primary, if it is for clients.
    #[must_use]
    pub fn serving(&self) -> Option<&Member> {
        let is_open = self.state.as_ref()?.is_open();
        self.primary().filter(|primary| is_open && primary.report.status == Status::Serving)
    }

    /// Whether a member serves, or has its place behind one that does.
    #[must_use]
    pub fn is_ready(&self, seat: u8) -> bool {
        let (Some(state), Some(Member { report, .. })) = (&self.state, self.members.get(&seat)) else { return false };
        let follows = state.sync.iter().chain(&state.asyncs).any(|id| *id == report.id) && report.streams.is_some();
        self.serving().is_some() && (state.primary == report.id || follows)
    }

    /// Whether all is as it is wanted.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let Datastore { seats, members, .. } = &self.wanted;
        self.state.as_ref().is_some_and(|state| state.phase == Phase::Steady && state.singleton == (*members == 1))
            && self.open_request().is_none()
            && seats.len() == usize::from(*members)
            && seats.keys().all(|seat| self.is_ready(*seat))
    }

    /// The request that has not ended yet.
    #[must_use]
    pub fn open_request(&self) -> Option<super::Request> {
        self.wanted.request.filter(|request| self.state.as_ref().is_none_or(|state| state.answered < request.serial))
    }
}
