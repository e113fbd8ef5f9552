//! The events and effects between a member's state machine and its shell.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

use host_types::datastore::{ClusterState, Lsn, MemberId, Position, Report, Source, View};
use stdx::Instant;

/// The desired state of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Config {
    /// Shut down cleanly, with all of its log sent.
    Stopped,
    /// Killed, with all of its processes.
    Fenced,
    /// Stopped, with a copy of a new epoch. On failure the previous copy remains.
    Provisioned(u64, Source),
    /// Running as primary, after promotion if necessary.
    Primary(Commits),
    /// Primary with this sync, and flushed so that it can stop quickly.
    Yielding(MemberId),
    /// Standby of the member at this address, or without an upstream.
    Standby(Option<String>),
    /// Stopped, with all changes undone that the primary at this address lacks. An interrupted rewind loses the copy.
    Rewound(String),
    /// Stopped, with a fresh copy taken from the primary at this address, whose epoch is given.
    Copied(String, u64, Spare),
}

/// When a primary acknowledges commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commits {
    /// Not until further notice.
    Held,
    /// When this member has them on its disk.
    Confirmed(MemberId),
    /// Without waiting for another member.
    Alone,
}

/// Whether the old copy may be removed to free space before the new one is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spare {
    /// Two other members, or the archive, have every commit.
    Yes,
    /// The old copy may still be needed.
    No,
}

/// The outcome of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The database reached the ordered state, and was still in it at the last health check.
    Done,
    /// The order failed, or the database has crashed since. It stays fenced until the next order.
    Failed(String),
}

/// The observed state of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The epoch of its copy, if it has one.
    pub epoch: Option<u64>,
    /// Its log position, if it is running.
    pub position: Option<Position>,
    /// For a standby: the timeline that it streams.
    pub streams: Option<u32>,
    /// For a primary: see [`Report::forks`].
    pub forks: BTreeMap<u32, Lsn>,
    /// Of a primary: the standbys that receive its log and have responded recently.
    pub followers: BTreeMap<MemberId, Follower>,
    /// For a standby: this copy is damaged, or the primary's log does not continue it and the engine cannot rewind it.
    pub needs_copy: bool,
    /// For a standby: the estimate of its [`Backlog`](crate::backlog::Backlog).
    pub backlog: Duration,
    /// Its disk is nearly full.
    pub full: bool,
}

/// A standby's progress, as its primary sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The position flushed to its disk.
    pub flushed: Lsn,
    /// The position that it has replayed.
    pub replayed: Lsn,
}

/// An input of a member's state machine.
#[derive(Clone, Debug)]
pub enum Event {
    /// A new view from the store, and the wall time in milliseconds since 1970, from which epochs are named.
    View(Box<View>, u64),
    /// The store has granted or renewed this member's lease.
    Lease {
        /// The revision at which it began.
        since: u64,
        /// The time of the request plus the lease's time to live.
        until: Instant,
    },
    /// The outcome of the order with this number, repeated for as long as the order is current.
    Database(u64, Outcome, Health),
    /// The pool has paused.
    Paused,
    /// The job is shutting down.
    Leave,
    /// A timer tick.
    Tick,
}

/// An action for the shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the record if it still is at this revision, and this run of this member holds its lease.
    Propose(u64, ClusterState),
    /// Bring the database into this state. An order with a higher number replaces one in progress.
    Order(u64, Config),
    /// Point the pool at this address, or pause it.
    Pool(Option<String>),
    /// Publish this member's report.
    Announce(Box<Report>),
    /// End the job.
    Exit,
}
