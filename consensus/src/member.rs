//! One member without thread, clock or socket: Raft, log, keys, leases and watchers, driven by the caller.
//!
//! ```text
//! requests, peer messages -> Raft -> flush: messages to peers -> sync: the log -> Store -> responses, watch events
//! ```
//!
//! The driver delivers all pending input, calls [`Member::flush`], sends the outputs, calls [`Member::sync`] and
//! [`Member::maintain`], and sends again. One sync thus covers a whole batch, and the members' disks work in parallel.
//! The replica's thread is the real driver; the simulation in `tests/sim` drives many members on virtual time, with
//! disks that drop unsynced data.
//!
//! Requests that need a leader wait for one. The member retries a proposal that was certainly not applied until the
//! request times out, so clients see a leader change as a delay and not as an error. Once the member has had no
//! leader for that long, the quorum is lost, and a request waits for only one election timeout.

mod answer;
mod apply;
mod lead;
mod maintenance;
pub(crate) mod message;
mod open;
mod snapshots;
mod space;
mod voter_promotion;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use consensus_core::raft::{Effect, Event, MemberId, Membership, Raft, RequestId};
use consensus_core::store::Store;
use consensus_core::store::lease::LeaseClock;
use consensus_core::store::watch::Watchers;
use stdx::{Instant, Machine};

use self::answer::Waiting;
use self::maintenance::Compactor;
pub use self::message::{
    ClientRequest, ClientResponse, Freshness, LeaderRequest, LeaderResponse, MemberStatus, Output, PeerMessage,
    Refusal, ResponseHeader, Ticket,
};
pub use self::open::OpenError;
pub use self::snapshots::SnapshotStep;
use self::snapshots::Snapshots;
use crate::disk::Disk;
use crate::limits::TICK_LATE;
use crate::wal::{AppendError, Identity, Space, Wal};

/// A member's timeouts and limits.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The election timeout: the time without a leader after which an election starts.
    pub election: Duration,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The size of one log segment in bytes.
    pub segment_bytes: u64,
    /// Log growth in bytes that triggers a snapshot. The threshold rises to a quarter of the last snapshot's size if
    /// that is larger; per byte, the log is slower to read at startup than a snapshot.
    pub snapshot_bytes: u64,
    /// Approximate size of a snapshot chunk in bytes. Other work runs between chunks.
    pub snapshot_piece_bytes: usize,
    /// Approximate retention time of the history.
    pub history_age: Duration,
    /// Approximate maximum number of changes in the history.
    pub history_changes_max: u64,
    /// Approximate maximum size of the replaced and deleted values in the history.
    pub history_bytes_max: u64,
    /// The quota for keys and values in bytes. Above it, only writes that free space are accepted.
    pub quota_bytes: u64,
    /// Approximate bytes of applied entries kept in memory, so that a slightly lagging member needs no snapshot.
    pub tail_bytes: usize,
    /// The time after which an unresponsive voter is replaced by a healthy member.
    pub replace_after: Duration,
    /// A bug to inject, so that a test can show that the simulation finds it.
    #[cfg(feature = "canary")]
    pub canary: Option<Canary>,
}

/// Bugs outside Raft that the simulation must find.
#[cfg(feature = "canary")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// A bug in Raft.
    Raft(consensus_core::raft::Canary),
    /// Apply the last entry again after a restart.
    ApplyTwice,
    /// Acknowledge keep-alives without confirming leadership.
    KeepAliveUnproved,
    /// Retry a proposal that may have been applied.
    RetryUnknown,
    /// Do not reset leases to their full time to live after a leader change.
    LeaseTimeKept,
    /// A watcher misses the changes at its start revision.
    WatchSkips,
    /// Treat a snapshot as durable before it is synced.
    SnapshotUnsynced,
}

impl Settings {
    /// The silence within which a member still counts as responsive.
    fn in_touch(&self) -> Duration {
        consensus_core::raft::learner_heartbeat(self.election) + self.heartbeat * 3
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            election: Duration::from_millis(1000),
            heartbeat: Duration::from_millis(100),
            segment_bytes: 8 << 20,
            snapshot_bytes: 16 << 20,
            snapshot_piece_bytes: 64 << 10,
            history_age: Duration::from_secs(600),
            history_changes_max: 100_000,
            history_bytes_max: 64 << 20,
            quota_bytes: 8 << 30,
            tail_bytes: 4 << 20,
            replace_after: Duration::from_secs(300),
            #[cfg(feature = "canary")]
            canary: None,
        }
    }
}

/// One member of the store. See the module documentation.
#[derive(Debug)]
pub struct Member {
    settings: Settings,
    identity: Identity,
    disk: Arc<dyn Disk>,
    raft: Raft,
    wal: Wal,
    store: Store,
    watchers: Watchers,
    lease_clock: LeaseClock,
    /// Requests pending in Raft or with the leader.
    waiting: BTreeMap<RequestId, Waiting>,
    /// Requests in order of their deadlines.
    give_up: VecDeque<(Instant, RequestId)>,
    next_request: RequestId,
    /// Requests that wait for a leader, and when to retry them.
    parked: Vec<Waiting>,
    retry_at: Instant,
    snapshots: Snapshots,
    compactor: Compactor,
    effects: Vec<Effect>,
    /// Whether compacted history remains to be freed.
    prunes: bool,
    /// Answers to effects, fed once the effects of the event that caused them are all executed.
    deferred: VecDeque<Event>,
    /// Whether the last log write failed for lack of space.
    starved: bool,
    /// When to check again for free disk space.
    check_space_at: Instant,
    /// Whether a vote or term is not yet on disk, so that no message may be sent.
    unsaved: bool,
    /// When the next maintenance step was due.
    planned: Option<Instant>,
    /// When to check the voters next.
    check_voters_at: Instant,
    /// Since when no leader has been known.
    leaderless_since: Option<Instant>,
    /// When to query peers for a leader, if none is known.
    look_for_leader_at: Instant,
    /// Whether this member was removed from the cluster.
    is_removed: bool,
    /// The membership that a peer reported while this member had no leader. The local log's may be long out of date.
    reported_members: Membership,
    /// Members with full disks, and when each last reported it.
    short: BTreeMap<MemberId, Instant>,
    /// The bytes that this member had written when a majority's disks became full.
    short_since: Option<u64>,
    leader_changes: u64,
    outputs: Vec<Output>,
}

impl Member {
    /// The member's id.
    #[must_use]
    pub fn id(&self) -> MemberId {
        MemberId(self.identity.member_id)
    }

    /// The Raft machine, for its status and membership.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The key-value store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The outputs to send, in order.
    pub fn outputs(&mut self) -> &mut Vec<Output> {
        &mut self.outputs
    }

    /// The membership as reported by peers.
    pub(crate) fn reported_members(&self) -> &Membership {
        &self.reported_members
    }

    /// Whether this member was removed from the cluster. A removed member is inactive.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Handle a message from a peer.
    pub fn hear(&mut self, now: Instant, message: PeerMessage) {
        match message {
            _ if self.is_removed => {}
            // Drop entries that do not fit on disk instead of buffering them. They will be retransmitted.
            PeerMessage::Raft(message) if self.starved && message.brings_entries() => {}
            PeerMessage::Raft(message) => self.feed(now, Event::Message(message)),
            PeerMessage::Short { from, .. } => {
                self.short.insert(from, now);
            }
            PeerMessage::Request { from, id, ask, .. } => self.leader_asked(now, from, id, ask),
            PeerMessage::Response { id, answer, .. } => self.leader_answered(now, id, answer),
        }
    }

    /// Report that a peer's process has exited.
    pub fn gone(&mut self, now: Instant, id: MemberId) {
        self.feed(now, Event::Gone { id });
    }

    /// Produce the messages for peers, after all pending input was delivered.
    pub fn flush(&mut self, now: Instant) {
        self.feed(now, Event::Flush);
    }

    /// Whether [`Member::sync`] has pending writes.
    #[must_use]
    pub fn has_unsynced(&self) -> bool {
        self.wal.pending_bytes() > 0
    }

    /// The size of the pending writes in bytes.
    #[must_use]
    pub fn unsynced_bytes(&self) -> usize {
        self.wal.pending_bytes()
    }

    /// Make pending writes durable. Returns true if there were any and they fit on disk.
    ///
    /// # Errors
    /// If the disk's content is unknown. The process must exit and read it again.
    pub fn sync(&mut self) -> Result<bool, AppendError> {
        if self.wal.pending_bytes() == 0 {
            return Ok(false);
        }
        self.wal.note_applied(self.raft.status().applied);
        match self.wal.sync() {
            Ok(()) => {
                self.starved = false;
                self.unsaved = false;
                Ok(true)
            }
            Err(AppendError::Full) => {
                if !self.starved {
                    log::error!(dir:% = self.disk.path("").display(); "the disk is full, the store waits for space");
                }
                self.starved = true;
                Ok(false)
            }
            Err(error @ AppendError::Fatal { .. }) => Err(error),
        }
    }

    /// Commit, apply and acknowledge the synced entries. Call this after [`Member::sync`] returns true.
    pub fn synced(&mut self, now: Instant) {
        let index = self.raft.status().last_index;
        if let Some(term) = self.raft.term_at(index) {
            self.feed(now, Event::Persisted { index, term });
        }
    }

    /// Deliver one event to Raft and execute its effects in order.
    fn feed(&mut self, now: Instant, event: Event) {
        let mut effects = std::mem::take(&mut self.effects);
        self.raft.handle(now, event, &mut effects);
        for effect in effects.drain(..) {
            self.execute(now, effect);
        }
        self.effects = effects;
        // Events that answer effects of this one.
        while let Some(event) = self.deferred.pop_front() {
            self.feed(now, event);
        }
    }

    fn execute(&mut self, now: Instant, effect: Effect) {
        match effect {
            Effect::SaveState(state) => {
                self.wal.save_state(state);
                self.unsaved = true;
                // The disk's content is unknown until it is read again, so exit and be restarted.
                if let Err(error) = self.sync() {
                    panic!("{}", os::text::chain(&error));
                }
            }
            Effect::Append(entries) => self.wal.append(&entries),
            // A vote that could be forgotten must not be given.
            Effect::Send(_) if self.unsaved => {}
            Effect::Send(message) => self.outputs.push(Output::Send(PeerMessage::Raft(message))),
            Effect::Apply { entry, proposal } => self.apply(now, &entry, proposal),
            Effect::ReadReady { id } => self.read_ready(now, id),
            Effect::Reject { id, reason } => self.rejected(now, id, reason),
            Effect::ReadSnapshot { to, offset, index_min } => self.read_snapshot(to, offset, index_min),
            Effect::WriteSnapshot { meta, offset, bytes, last } => self.write_snapshot(meta, offset, &bytes, last),
            Effect::Leader { term, leader } => self.leader_changed(now, term, leader),
        }
    }

    /// The time of the next scheduled work. It is `now` while incremental work remains.
    #[must_use]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        if self.is_removed {
            return None;
        }
        if self.starved {
            return Some(now.after(TICK_LATE));
        }
        if self.prunes && !self.snapshots.is_running() {
            return Some(now);
        }
        let leads = self.leads();
        let due = [
            self.raft.deadline(),
            self.lease_clock.deadline().filter(|_| leads),
            self.give_up.front().map(|(at, _)| *at),
            self.parked.first().map(|_| self.retry_at),
            (self.wal.space() == Space::Reserve).then_some(self.check_space_at),
            self.compactor.deadline(&self.store).filter(|_| leads),
            (leads && self.raft.membership().members.len() > 1).then_some(self.check_voters_at),
            self.raft.status().leader.is_none().then_some(self.look_for_leader_at),
        ];
        due.into_iter().flatten().min()
    }
}
