//! The Raft machine's messages, events and effects.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::membership::{Change, Membership};

/// Identifies a member for its lifetime. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// The shell's id for a proposal or read, which matches the response to it. Entries carry the ids of proposals and the
/// originating member responds, so ids are unique across all members and restarts.
pub type RequestId = u64;

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A new leader's empty first entry, which lets it commit earlier entries.
    Blank,
    /// A command for the state machine.
    Command {
        /// The id of the proposal, from whichever member received it.
        id: RequestId,
        /// The command.
        command: Arc<[u8]>,
    },
    /// The members from this entry on.
    Membership {
        /// The id of the proposal.
        id: RequestId,
        /// The members.
        membership: Arc<Membership>,
    },
}

impl Payload {
    /// Roughly how many bytes it takes in memory and on the wire.
    #[must_use]
    pub fn size(&self) -> usize {
        match self {
            Payload::Blank => 16,
            Payload::Command { command, .. } => 32 + command.len(),
            Payload::Membership { membership, .. } => 32 + 128 * membership.members.len(),
        }
    }

    /// The id of the proposal, if the entry has one.
    #[must_use]
    pub fn id(&self) -> Option<RequestId> {
        match self {
            Payload::Blank => None,
            Payload::Command { id, .. } | Payload::Membership { id, .. } => Some(*id),
        }
    }
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: u64,
    /// The position in the log, starting at 1.
    pub index: u64,
    /// The content of an entry.
    pub payload: Payload,
}

/// The state that a member must persist: its term and its vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term it has seen.
    pub term: u64,
    /// Its vote in that term.
    pub vote: Option<MemberId>,
}

/// Snapshot metadata. The snapshot replaces the log up to and including `index`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry that it includes.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The members at that entry.
    pub membership: Arc<Membership>,
}

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub from: MemberId,
    /// The recipient.
    pub to: MemberId,
    /// The sender's term. In a pre-vote, and in a reply that grants one, the term that would begin.
    pub term: u64,
    /// The content of a message.
    pub body: Body,
}

impl Message {
    /// Whether the message would add entries to the log.
    #[must_use]
    pub fn brings_entries(&self) -> bool {
        match &self.body {
            Body::Append { entries, .. } => !entries.is_empty(),
            Body::Forward { .. } => true,
            _ => false,
        }
    }
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A pre-vote request. It changes no state in the recipient (thesis 9.6).
    PreVote {
        /// The sender's last index.
        last_index: u64,
        /// Its term.
        last_term: u64,
    },
    /// The reply to a pre-vote request.
    PreVoteReply {
        /// Whether the recipient would grant its vote.
        granted: bool,
    },
    /// A vote request.
    Vote {
        /// The candidate's last entry.
        last_index: u64,
        /// Its term.
        last_term: u64,
        /// Set for a leadership transfer, which overrides leader stickiness.
        transfer: bool,
    },
    /// The reply to a vote request.
    VoteReply {
        /// Whether the vote was given.
        granted: bool,
    },
    /// Entries to append, or a heartbeat if there are none.
    Append {
        /// The entry before the first one sent.
        prev_index: u64,
        /// Its term.
        prev_term: u64,
        /// The leader's commit index.
        commit: u64,
        /// The leader's heartbeat round. A reply that echoes it proves that the sender still led after starting it.
        round: u64,
        /// The entries to append.
        entries: Vec<Entry>,
    },
    /// The follower's log matches the leader's.
    AppendReply {
        /// The last matching index.
        matched: u64,
        /// The last matching index that is on disk.
        durable: u64,
        /// The last round received.
        round: u64,
    },
    /// The log does not hold the entry before those sent.
    AppendMismatch {
        /// The index of the missing entry.
        prev_index: u64,
        /// The last index at which the logs may match.
        hint_index: u64,
        /// The term at `hint_index`.
        hint_term: u64,
        /// The last round received.
        round: u64,
    },
    /// A chunk of a snapshot.
    Snapshot {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The chunk's byte offset.
        offset: u64,
        /// The chunk.
        bytes: Arc<[u8]>,
        /// Whether this is the last chunk.
        last: bool,
    },
    /// Acknowledges a snapshot chunk.
    SnapshotReply {
        /// The snapshot's last index.
        index: u64,
        /// The offset of the acknowledged chunk, by which the leader detects stale replies.
        got: u64,
        /// The next expected offset.
        offset: u64,
        /// The snapshot is installed.
        installed: bool,
    },
    /// A leadership transfer: the recipient campaigns at once.
    TransferNow,
    /// A proposal that a follower forwards to the leader. The transport must not duplicate it, or it would be applied
    /// twice.
    Forward {
        /// The request id, which the entry will carry.
        id: RequestId,
        /// The command.
        command: Arc<[u8]>,
    },
    /// The forwarded proposal was not appended.
    Refused {
        /// The request id.
        id: RequestId,
        /// True if too many proposals are pending. Otherwise the sender is not the leader, or is transferring
        /// leadership.
        busy: bool,
    },
    /// A follower's request for a read index.
    ReadRequest {
        /// The request id, which may stand for a batch of reads.
        id: RequestId,
    },
    /// The reply to a read request.
    ReadReply {
        /// The request id.
        id: RequestId,
        /// The index that must be applied before the read.
        index: u64,
    },
}

/// An input of the Raft machine.
#[derive(Clone, Debug)]
pub enum Event {
    /// A message from a peer.
    Message(Message),
    /// A client's command to append to the log.
    Propose {
        /// The request id.
        id: RequestId,
        /// The command.
        command: Arc<[u8]>,
    },
    /// A request to change the membership.
    ProposeMembership {
        /// The request id.
        id: RequestId,
        /// The change.
        change: Change,
        /// Voters that have not responded for this long count as unreachable.
        silence_max: Duration,
    },
    /// A request for a linearizable read, or for proof that this member leads.
    Read {
        /// The request id.
        id: RequestId,
    },
    /// The same without haste: a leader gets its proof from the next heartbeat, and sends no message for it.
    ReadLater {
        /// The request id.
        id: RequestId,
    },
    /// The log is on disk up to and including this entry.
    Persisted {
        /// The entry's index.
        index: u64,
        /// The entry's term, which identifies a late event for an entry that was since replaced.
        term: u64,
    },
    /// The response to [`Effect::ReadSnapshot`].
    SnapshotChunk {
        /// The recipient.
        to: MemberId,
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The chunk's byte offset.
        offset: u64,
        /// The chunk.
        bytes: Arc<[u8]>,
        /// Whether this is the last chunk.
        last: bool,
    },
    /// The partly received snapshot could not be stored, so the transfer must restart.
    SnapshotLost,
    /// A snapshot from the leader is durable and loaded.
    SnapshotInstalled {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
    },
    /// Transfer leadership to `to`, or to the most up-to-date voter.
    Transfer {
        /// The successor.
        to: Option<MemberId>,
    },
    /// The caller has stopped waiting for this proposal.
    Forget {
        /// The request id.
        id: RequestId,
    },
    /// A peer's process has exited: its connections closed and new ones are refused.
    Gone {
        /// The peer.
        id: MemberId,
    },
    /// All pending input was delivered. Messages to peers are sent now, as one batch.
    Flush,
    /// A timer tick.
    Tick,
}

/// An action for the shell. Effects must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Persist the hard state before the next effect is executed.
    SaveState(HardState),
    /// Append to the log. The first entry replaces its own index and all later ones. The shell syncs when convenient,
    /// then delivers [`Event::Persisted`].
    Append(Vec<Entry>),
    /// Send a message. It may be dropped.
    Send(Message),
    /// The entry is committed: apply it, once, in order.
    Apply {
        /// The entry.
        entry: Entry,
        /// The local proposal that the entry completes.
        proposal: Option<RequestId>,
    },
    /// The read may be served from the applied state as it is now.
    ReadReady {
        /// The request id.
        id: RequestId,
    },
    /// The proposal or read failed.
    Reject {
        /// The request id.
        id: RequestId,
        /// The reason.
        reason: Reason,
    },
    /// Read a snapshot from `offset` and respond with [`Event::SnapshotChunk`]. Repeated if there is no response.
    ReadSnapshot {
        /// The recipient.
        to: MemberId,
        /// The byte offset to read from.
        offset: u64,
        /// The snapshot must include this entry, because the retained log begins after it.
        index_min: u64,
    },
    /// Store a snapshot chunk. After the last one, verify and sync the snapshot, replace the state with it, clear the
    /// log, and respond with [`Event::SnapshotInstalled`].
    WriteSnapshot {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The chunk's byte offset.
        offset: u64,
        /// The chunk.
        bytes: Arc<[u8]>,
        /// Whether this is the last chunk.
        last: bool,
    },
    /// This member's view of the leader has changed.
    Leader {
        /// The current term.
        term: u64,
        /// The leader, which may be this member.
        leader: Option<MemberId>,
    },
}

/// Why a proposal or read failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// This member is not the leader; holds the leader if known. Nothing was written.
    NotLeader(Option<MemberId>),
    /// Too many proposals are uncommitted. Nothing was written.
    Busy,
    /// A leadership transfer is in progress. Nothing was written.
    Transferring,
    /// Another membership change is not committed yet, or this term has committed nothing yet.
    ChangePending,
    /// The change is invalid for the current membership.
    BadChange,
    /// The change would leave too few responsive voters for a quorum. Nothing was written.
    TooFew,
    /// The entry was replaced by another leader's: it was not and will not be applied.
    Replaced,
    /// This member cannot determine whether the proposal was or will be applied.
    Unknown,
}
