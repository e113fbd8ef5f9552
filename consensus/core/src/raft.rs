//! Raft: leader election and log replication.
//!
//! ```text
//!             timeout               pre-vote won               vote won
//! Follower ------------> PreCandidate ------------> Candidate ------------> Leader
//!   ^  ^                      |                         |                     |
//!   |  +----------------------+-- lost, or a leader ----+                     |
//!   +------------- higher term, or no response from a majority ---------------+
//! ```
//!
//! Follows Ongaro's thesis: pre-vote (9.6), check-quorum and leader stickiness (6.2, 4.2.3), ReadIndex (6.4),
//! leadership transfer (3.10), learners (4.2.1) and single-member changes (4.1).
//!
//! The leader sends entries before they are on its own disk, and counts itself only after [`Event::Persisted`]. A
//! follower acknowledges the entries on its disk. An entry is applied once it is committed and on the local disk, so
//! the applied state never runs ahead of the log.
//!
//! Any member accepts proposals. A follower forwards them, the entry carries the request id, and the originating member
//! responds when it applies the entry. Entries are ordered by term, and a forwarded proposal is accepted only in its
//! own term. So once an entry of a later term is applied, a proposal that is still pending was not applied and never
//! will be ([`Reason::Replaced`]), and is safe to retry.

mod election;
mod follower;
mod leader;
mod log;
mod membership;
mod message;
mod progress;
mod quorum;
mod read;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use stdx::{Instant, Machine, Rng};

use self::leader::Leader;
use self::log::Log;
pub use self::membership::{Change, Member, MemberRole, Membership};
pub use self::message::{
    Body, Effect, Entry, Event, HardState, MemberId, Message, Payload, Reason, RequestId, SnapshotMeta,
};

/// Maximum proposals pending with the leader. Further ones are rejected as busy.
const PENDING_MAX: usize = 16_384;

/// A member's fixed configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's id.
    pub id: MemberId,
    /// The election timeout. A follower campaigns after one to two times this long without a message from a leader.
    pub election: Duration,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Maximum bytes of entries in one message. A single entry may exceed it.
    pub append_bytes_max: usize,
    /// Maximum messages in flight to one member.
    pub inflight_messages_max: usize,
    /// Maximum bytes in flight to one member.
    pub inflight_bytes_max: usize,
    /// Maximum bytes of uncommitted proposals.
    pub uncommitted_bytes_max: usize,
    /// Approximate bytes of applied entries kept in memory, so that a slightly lagging member needs no snapshot.
    pub tail_bytes: usize,
    /// Maximum bytes of entries kept in memory for a responsive member that lags further.
    pub catch_up_bytes_max: usize,
    /// A bug to inject, so that a test can show that the simulation finds it.
    #[cfg(feature = "canary")]
    pub canary: Option<Canary>,
}

impl Config {
    /// A configuration with the default limits.
    #[must_use]
    pub fn new(id: MemberId, election: Duration, heartbeat: Duration) -> Config {
        Config {
            id,
            election,
            heartbeat,
            append_bytes_max: 1 << 20,
            inflight_messages_max: 256,
            inflight_bytes_max: 16 << 20,
            uncommitted_bytes_max: 32 << 20,
            tail_bytes: 4 << 20,
            catch_up_bytes_max: 256 << 20,
            #[cfg(feature = "canary")]
            canary: None,
        }
    }
}

/// The interval between heartbeats to a learner that has everything. One may be lost before the learner gives up its leader.
#[must_use]
pub fn learner_heartbeat(election: Duration) -> Duration {
    election * 2 / 5
}

/// The only member of a cluster keeps this fraction of [`Config::tail_bytes`].
const STANDALONE_TAIL_DIVISOR: usize = 8;

/// Bugs that the simulation must find.
#[cfg(feature = "canary")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// Never persist the hard state, so that the vote is lost on restart.
    VoteUnsaved,
    /// Acknowledge entries that are not on disk.
    AckUnsynced,
    /// Commit an entry of an older term by counting (figure 8 of the paper).
    CommitOlderTerm,
    /// Vote for candidates whose log is behind.
    VoteForStaleLog,
    /// Append without checking the preceding entry.
    AppendUnchecked,
    /// Serve reads without confirming leadership.
    ReadUnproved,
    /// Count half of the voters as a majority.
    HalfIsMajority,
}

/// The state read from disk at startup.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The saved term and vote.
    pub hard_state: HardState,
    /// The entry before the first one held, or index 0 with the initial membership.
    pub base: SnapshotMeta,
    /// The log entries after `base`.
    pub entries: Vec<Entry>,
    /// The index up to which entries are committed and applied.
    pub applied: u64,
}

#[derive(Debug)]
enum Role {
    /// `matched` is the index up to which the log is known, in this term, to match the leader's.
    Follower {
        matched: u64,
        round: u64,
    },
    PreCandidate {
        votes: BTreeMap<MemberId, bool>,
    },
    Candidate {
        votes: BTreeMap<MemberId, bool>,
    },
    Leader(Leader),
}

/// This member's view of its Raft role, for status and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// Replicates a leader's log, or waits for a leader.
    Follower,
    /// Runs a pre-vote to check whether it could be elected.
    PreCandidate,
    /// Campaigns for election.
    Candidate,
    /// Leads the current term.
    Leader,
}

/// A member's Raft status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// This member's role.
    pub role: RoleName,
    /// The last entry in the log.
    pub last_index: u64,
    /// The last entry on disk.
    pub persisted: u64,
    /// The last committed entry.
    pub commit: u64,
    /// The last applied entry.
    pub applied: u64,
    /// The index just before the first retained entry.
    pub base_index: u64,
    /// Whether a leadership transfer is in progress.
    pub transferring: bool,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// The member's id.
    pub id: MemberId,
    /// Time since its last response.
    pub silent: Duration,
    /// The number of entries missing from its disk.
    pub lag: u64,
    /// Whether it has every entry that was committed one election timeout ago, and so could be promoted to voter.
    pub is_level: bool,
}

/// The Raft state machine of one member. Pass it events, and execute its effects in order.
#[derive(Debug)]
pub struct Raft {
    config: Config,
    rng: Rng,
    hard: HardState,
    role: Role,
    leader: Option<MemberId>,
    log: Log,
    commit: u64,
    applied: u64,
    /// When to campaign. Unused by a leader.
    election_due: Instant,
    /// When the last message from this term's leader arrived.
    heard_leader_at: Option<Instant>,
    /// The term of the last applied entry.
    applied_term: u64,
    /// This member's pending proposals, with the term in which each was passed to the leader.
    pending: BTreeMap<RequestId, u64>,
    /// Reads that came to this follower since the last flush.
    unasked: Vec<RequestId>,
    /// This follower's batched read requests to the leader, with the time each batch was sent.
    asked: BTreeMap<RequestId, (Instant, Vec<RequestId>)>,
    /// Reads that only wait until this index is applied.
    ready: BTreeMap<(u64, RequestId), ()>,
    /// The snapshot being received: its sender, its last index and the next expected offset.
    receiving: Option<(MemberId, u64, u64)>,
}

impl Raft {
    /// Resume from the state on disk. `seed` must differ between members.
    ///
    /// # Panics
    /// If the restored state is inconsistent.
    #[must_use]
    pub fn new(config: Config, restored: Restored, seed: u64, now: Instant) -> Raft {
        let Restored { hard_state, base, entries, applied } = restored;
        let log = Log::new(&base, entries);
        let applied = applied.max(base.index);
        let mut raft = Raft {
            rng: Rng::new(seed),
            hard: hard_state,
            role: Role::Follower { matched: 0, round: 0 },
            leader: None,
            commit: applied,
            applied,
            applied_term: log.term(applied).expect("the restored log contains the applied entry"),
            election_due: now,
            heard_leader_at: None,
            pending: BTreeMap::new(),
            unasked: Vec::new(),
            asked: BTreeMap::new(),
            ready: BTreeMap::new(),
            receiving: None,
            log,
            config,
        };
        // A single member campaigns at once. Others give a live leader time to send a heartbeat.
        if !raft.log.membership().is_standalone(raft.config.id) {
            raft.reset_election(now);
        }
        raft
    }

    /// The current status.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            term: self.hard.term,
            leader: self.leader,
            role: match self.role {
                Role::Follower { .. } => RoleName::Follower,
                Role::PreCandidate { .. } => RoleName::PreCandidate,
                Role::Candidate { .. } => RoleName::Candidate,
                Role::Leader(_) => RoleName::Leader,
            },
            last_index: self.log.last_index(),
            persisted: self.log.persisted(),
            commit: self.commit,
            applied: self.applied,
            base_index: self.log.base_index(),
            transferring: matches!(&self.role, Role::Leader(leader) if leader.transfer.is_some()),
        }
    }

    /// The status of the other members. Empty unless this member leads.
    #[must_use]
    pub fn peers(&self, now: Instant) -> Vec<PeerStatus> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let last = self.log.last_index();
        let status = |(id, silent): (MemberId, Duration)| PeerStatus {
            id,
            silent,
            lag: leader.lag(id, last),
            is_level: leader.is_level(id),
        };
        leader.silences(now).map(status).collect()
    }

    /// The current membership.
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.log.membership()
    }

    /// The metadata for a snapshot of the applied state.
    ///
    /// # Panics
    /// Never: the applied entry is always held.
    #[must_use]
    pub fn applied_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            index: self.applied,
            term: self.log.term(self.applied).expect("the log is compacted only up to the applied entry"),
            membership: Arc::clone(self.log.membership_at(self.applied)),
        }
    }

    /// The term of the entry at `index`, if it is held.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.log.term(index)
    }

    fn id(&self) -> MemberId {
        self.config.id
    }

    #[cfg(feature = "canary")]
    fn has_bug(&self, canary: Canary) -> bool {
        self.config.canary == Some(canary)
    }

    fn send(&self, to: MemberId, term: u64, body: Body, effects: &mut Vec<Effect>) {
        effects.push(Effect::Send(Message { from: self.id(), to, term, body }));
    }

    fn save(&self, effects: &mut Vec<Effect>) {
        #[cfg(feature = "canary")]
        if self.has_bug(Canary::VoteUnsaved) {
            return;
        }
        effects.push(Effect::SaveState(self.hard));
    }

    fn set_leader(&mut self, leader: Option<MemberId>, effects: &mut Vec<Effect>) {
        if self.leader != leader {
            self.leader = leader;
            effects.push(Effect::Leader { term: self.hard.term, leader });
        }
    }

    fn reset_election(&mut self, now: Instant) {
        let base = u64::try_from(self.config.election.as_nanos()).unwrap_or(u64::MAX);
        let extra = Duration::from_nanos(self.rng.below(base));
        self.election_due = now.after(self.config.election + extra);
    }

    /// Apply entries that are committed and on this disk, then serve the reads that waited for them.
    fn apply_committed(&mut self, effects: &mut Vec<Effect>) {
        let end = self.commit.min(self.log.persisted());
        while self.applied < end {
            let index = self.applied + 1;
            let entry = self.log.get(index).expect("committed entries after the applied one are held").clone();
            if entry.term > self.applied_term {
                self.applied_term = entry.term;
                self.settle_pending(entry.term - 1, Reason::Replaced, effects);
            }
            let proposal = entry.payload.id().filter(|id| self.pending.remove(id).is_some());
            self.applied = index;
            effects.push(Effect::Apply { entry, proposal });
        }
        self.trim();
        while let Some(((index, id), ())) = self.ready.pop_first() {
            if index > self.applied {
                self.ready.insert((index, id), ());
                break;
            }
            effects.push(Effect::ReadReady { id });
        }
    }

    /// Reject the pending proposals of `term` and earlier terms.
    fn settle_pending(&mut self, term: u64, reason: Reason, effects: &mut Vec<Effect>) {
        self.pending.retain(|id, of| {
            let waits = *of > term;
            if !waits {
                effects.push(Effect::Reject { id: *id, reason });
            }
            waits
        });
    }

    /// Drop applied entries from memory that no member is likely to need.
    fn trim(&mut self) {
        // Alone, the tail only spares the first member that joins a young cluster a snapshot.
        let share = if self.log.membership().is_standalone(self.config.id) { STANDALONE_TAIL_DIVISOR } else { 1 };
        let (bytes, tail) = (self.log.bytes(), self.config.tail_bytes / share);
        // Trim in batches.
        if bytes <= tail + tail / 4 {
            return;
        }
        let needed = match &self.role {
            Role::Leader(leader) if bytes < self.config.catch_up_bytes_max => leader.needed(),
            _ => u64::MAX,
        };
        let index = self.log.excess(tail, self.applied.min(needed));
        if index > self.log.base_index() {
            self.log.compact(index);
        }
    }

    /// The reason to reject a proposal now, or `None` to accept it.
    fn refusal(&self) -> Option<Reason> {
        match &self.role {
            Role::Leader(leader) if leader.transfer.is_some() => Some(Reason::Transferring),
            Role::Leader(leader) if leader.waiting_bytes > self.config.uncommitted_bytes_max => Some(Reason::Busy),
            Role::Leader(_) => None,
            _ => Some(Reason::NotLeader(self.leader)),
        }
    }

    fn propose(&mut self, now: Instant, id: RequestId, command: Arc<[u8]>, effects: &mut Vec<Effect>) {
        match (self.refusal(), self.leader) {
            (None, _) => {
                self.pending.insert(id, self.hard.term);
                self.append_own(now, Payload::Command { id, command }, effects);
            }
            (Some(Reason::NotLeader(_)), Some(leader)) if self.pending.len() < PENDING_MAX => {
                self.pending.insert(id, self.hard.term);
                self.send(leader, self.hard.term, Body::Forward { id, command }, effects);
            }
            (Some(Reason::NotLeader(_)), Some(_)) => effects.push(Effect::Reject { id, reason: Reason::Busy }),
            (Some(reason), _) => effects.push(Effect::Reject { id, reason }),
        }
    }

    fn forwarded(
        &mut self,
        now: Instant,
        from: MemberId,
        id: RequestId,
        command: Arc<[u8]>,
        effects: &mut Vec<Effect>,
    ) {
        match self.refusal() {
            None => self.append_own(now, Payload::Command { id, command }, effects),
            Some(reason) => {
                let body = Body::Refused { id, busy: reason == Reason::Busy };
                self.send(from, self.hard.term, body, effects);
            }
        }
    }

    fn refused(&mut self, id: RequestId, busy: bool, effects: &mut Vec<Effect>) {
        if self.pending.remove(&id).is_some() {
            let reason = if busy { Reason::Busy } else { Reason::NotLeader(self.leader) };
            effects.push(Effect::Reject { id, reason });
        }
    }

    fn propose_membership(
        &mut self,
        now: Instant,
        id: RequestId,
        change: &Change,
        silence_max: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &self.role else {
            effects.push(Effect::Reject { id, reason: Reason::NotLeader(self.leader) });
            return;
        };
        // Until this term has committed an entry, an older uncommitted change may still surface, and two
        // changes at once need not overlap.
        if self.log.membership_index() > self.commit || self.commit < leader.first_index {
            effects.push(Effect::Reject { id, reason: Reason::ChangePending });
            return;
        }
        let behind = match change {
            Change::Promote(to) => !leader.is_level(*to),
            _ => false,
        };
        let next = self.log.membership().after(change).filter(|_| !behind);
        if next.as_ref().is_some_and(|next| !self.would_work(now, leader, next, silence_max)) {
            effects.push(Effect::Reject { id, reason: Reason::TooFew });
            return;
        }
        match (next, self.refusal()) {
            (None, _) => effects.push(Effect::Reject { id, reason: Reason::BadChange }),
            (_, Some(reason)) => effects.push(Effect::Reject { id, reason }),
            (Some(next), None) => {
                self.pending.insert(id, self.hard.term);
                self.append_own(now, Payload::Membership { id, membership: Arc::new(next) }, effects);
            }
        }
    }

    /// Whether a majority of the voters of `next` is responsive. A change that loses quorum cannot be undone.
    fn would_work(&self, now: Instant, leader: &Leader, next: &Membership, silence_max: Duration) -> bool {
        let answers = |id: &MemberId| *id == self.id() || leader.is_heard(*id, now, silence_max);
        next.voters().filter(answers).count() > next.voters().count() / 2
    }

    fn persisted(&mut self, now: Instant, index: u64, term: u64, effects: &mut Vec<Effect>) {
        if !self.log.note_persisted(index, term) {
            return;
        }
        match &self.role {
            Role::Leader(_) => self.advance_commit(now, effects),
            _ => self.acknowledge(effects),
        }
        self.apply_committed(effects);
    }

    fn message(&mut self, now: Instant, message: Message, effects: &mut Vec<Effect>) {
        if message.to != self.id() || message.from == self.id() || !self.admit(now, &message, effects) {
            return;
        }
        let Message { from, term, body, .. } = message;
        match body {
            Body::PreVote { last_index, last_term } => {
                self.answer_pre_vote(now, from, term, (last_term, last_index), effects);
            }
            Body::Vote { last_index, last_term, .. } => {
                self.answer_vote(now, from, (last_term, last_index), effects);
            }
            Body::PreVoteReply { granted } => self.count_pre_vote(now, from, term, granted, effects),
            Body::VoteReply { granted } => self.count_vote(now, from, granted, effects),
            Body::Append { prev_index, prev_term, commit, round, entries } => {
                let asks = self.heard_leader(now, from, round, effects) || !entries.is_empty();
                self.append(from, (prev_index, prev_term), commit, entries, asks, effects);
            }
            Body::Snapshot { meta, offset, bytes, last } => {
                let round = self.round();
                self.heard_leader(now, from, round, effects);
                self.take_snapshot(from, meta, offset, bytes, last, effects);
            }
            Body::AppendReply { matched, durable, round } => {
                self.append_reply(now, from, matched, durable, round, effects);
            }
            Body::AppendMismatch { prev_index, hint_index, hint_term, round } => {
                self.append_mismatch(now, from, prev_index, (hint_index, hint_term), round, effects);
            }
            Body::SnapshotReply { index, got, offset, installed } => {
                self.snapshot_reply(now, from, index, (got, offset), installed, effects);
            }
            Body::TransferNow => self.take_over(now, effects),
            Body::Forward { id, command } => self.forwarded(now, from, id, command, effects),
            Body::Refused { id, busy } => self.refused(id, busy, effects),
            Body::ReadRequest { id } => self.read_for(from, id),
            Body::ReadReply { id, index } => self.read_answered(id, index, effects),
        }
    }

    /// Compare terms. Returns false if the message needs no further handling.
    fn admit(&mut self, now: Instant, message: &Message, effects: &mut Vec<Effect>) -> bool {
        let term = message.term;
        if term > self.hard.term {
            match message.body {
                Body::PreVote { .. } => return !self.is_led(now),
                Body::Vote { transfer: false, .. } if self.is_led(now) => return false,
                // A granted pre-vote carries the term that would begin.
                Body::PreVoteReply { granted: true } => return true,
                _ => {}
            }
            let leader = match message.body {
                Body::Append { .. } | Body::Snapshot { .. } => Some(message.from),
                _ => None,
            };
            self.follow(now, term, leader, effects);
        } else if term < self.hard.term {
            match message.body {
                // A sender with a stale term learns the current one from the reply.
                Body::Append { .. } | Body::Snapshot { .. } => {
                    let round = self.round();
                    let body = Body::AppendReply { matched: 0, durable: 0, round };
                    self.send(message.from, self.hard.term, body, effects);
                }
                Body::PreVote { .. } => {
                    self.send(message.from, self.hard.term, Body::PreVoteReply { granted: false }, effects);
                }
                Body::Vote { .. } => {
                    self.send(message.from, self.hard.term, Body::VoteReply { granted: false }, effects);
                }
                _ => {}
            }
            return false;
        }
        true
    }

    fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        match &self.role {
            Role::Leader(_) => self.tick_leader(now, effects),
            _ => {
                self.expire_asked(now, effects);
                if now >= self.election_due && self.may_stand() {
                    self.stand(now, effects);
                } else if now >= self.election_due {
                    // A member that cannot campaign still records that it has no leader.
                    self.drop_asked(None, effects);
                    self.set_leader(None, effects);
                }
            }
        }
    }

    /// Send the outgoing messages for all events since the last flush, as one batch.
    fn flush(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if !matches!(self.role, Role::Leader(_)) {
            self.ask_reads(now, effects);
            return;
        }
        if matches!(&self.role, Role::Leader(leader) if leader.wants_round()) {
            self.start_read_round(now, effects);
        }
        self.send_all(now, effects);
        // A single-member leader is its own quorum.
        self.settle_reads(effects);
        self.apply_committed(effects);
    }

    /// The leader's process has exited, so shorten the election timeout. Other members notice too, and if the leader is
    /// alive after all, its heartbeat arrives before this member can win.
    fn gone(&mut self, now: Instant, id: MemberId) {
        if self.leader == Some(id) && id != self.id() {
            self.heard_leader_at = None;
            let tenth = u64::try_from(self.config.election.as_nanos() / 10).unwrap_or(u64::MAX);
            let soon = now.after(Duration::from_nanos(self.rng.below(tenth)));
            self.election_due = self.election_due.min(soon);
        }
    }

    fn check_invariants(&self) {
        debug_assert!(self.applied <= self.commit, "applied {} past commit {}", self.applied, self.commit);
        debug_assert!(self.applied <= self.log.persisted(), "applied {} past the disk", self.applied);
        debug_assert!(self.commit <= self.log.last_index(), "commit {} past the log", self.commit);
        debug_assert!(self.log.base_index() <= self.applied, "compacted past the applied entry");
        if let Role::Leader(_) = self.role {
            debug_assert_eq!(self.leader, Some(self.id()), "a leader follows itself");
        }
    }
}

impl Machine for Raft {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Message(message) => self.message(now, message, effects),
            Event::Propose { id, command } => self.propose(now, id, command, effects),
            Event::ProposeMembership { id, change, silence_max } => {
                self.propose_membership(now, id, &change, silence_max, effects);
            }
            Event::Read { id } => self.read(id, true, effects),
            Event::ReadLater { id } => self.read(id, false, effects),
            Event::Persisted { index, term } => self.persisted(now, index, term, effects),
            Event::SnapshotChunk { to, meta, offset, bytes, last } => {
                self.send_snapshot(now, to, meta, offset, bytes, last, effects);
            }
            Event::SnapshotInstalled { meta } => self.snapshot_installed(&meta, effects),
            Event::SnapshotLost => self.receiving = None,
            Event::Transfer { to } => self.hand_over(now, to, effects),
            Event::Forget { id } => {
                self.pending.remove(&id);
            }
            Event::Gone { id } => self.gone(now, id),
            Event::Flush => self.flush(now, effects),
            Event::Tick => self.tick(now, effects),
        }
        self.check_invariants();
    }

    fn deadline(&self) -> Option<Instant> {
        let own = match &self.role {
            Role::Leader(leader) => leader.deadline(),
            _ if self.may_stand() || self.leader.is_some() => Some(self.election_due),
            _ => None,
        };
        let asked = self.asked.values().map(|(at, _)| at.after(self.config.election)).min();
        own.into_iter().chain(asked).min()
    }
}
