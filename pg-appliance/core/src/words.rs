//! What a member's machine and its shell say to each other.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;

use stdx::Instant;
use types::datastore::{ClusterState, Lsn, MemberId, Position, Report, Source, View};

/// What a database is told to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Config {
    /// Shut down in good order, with all of its log sent.
    Stopped,
    /// Ended at once, with all of its processes.
    Fenced,
    /// Stopped, with a copy of a new epoch. If that fails it has the copy that it had.
    Provisioned(u64, Source),
    /// Primary, promoted if need be.
    Primary(Commits),
    /// Primary with this sync, and with so little unwritten that it can stop quickly.
    Yielding(MemberId),
    /// Standby of the member at this address, or of nobody.
    Standby(Option<String>),
    /// Stopped, without what the primary at this address does not have. If that is cut short the copy is lost.
    Rewound(String),
    /// Stopped, with a new copy of the primary at this address, which is of this epoch.
    Copied(String, u64, Spare),
}

/// When a primary acknowledges commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commits {
    /// Not now.
    Held,
    /// When this member has them on its disk.
    Confirmed(MemberId),
    /// At once.
    Alone,
}

/// Whether an old copy may go before the new one is whole, to make room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spare {
    /// Two others have everything, or the archive does.
    Yes,
    /// It may be needed.
    No,
}

/// What became of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The database is what it was told to be, and was when its health was read.
    Done,
    /// It did not get there, or has crashed since. It is fenced, and stays so until the next order.
    Failed(String),
}

/// How a database is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The epoch of its copy, if it has one.
    pub epoch: Option<u64>,
    /// How far it is, if it runs.
    pub position: Option<Position>,
    /// Of a standby: the timeline that it receives.
    pub streams: Option<u32>,
    /// Of a primary: see [`Report::forks`].
    pub forks: BTreeMap<u32, Lsn>,
    /// Of a primary: who receives its log, and was heard lately.
    pub followers: BTreeMap<MemberId, Follower>,
    /// Its disk is nearly full.
    pub full: bool,
}

/// How far a follower is, as its primary knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// What it has on its disk.
    pub flushed: Lsn,
    /// What it has replayed.
    pub replayed: Lsn,
}

/// What can happen to a member.
#[derive(Clone, Debug)]
pub enum Event {
    /// The store has this. The time of day, in milliseconds since 1970, names epochs.
    View(Box<View>, u64),
    /// The store keeps this member's lease.
    Lease {
        /// The revision at which it began.
        since: u64,
        /// When it was asked for, plus its time to live.
        until: Instant,
    },
    /// What became of the order with this number. Told again and again while it lasts.
    Database(u64, Outcome, Health),
    /// The pool has paused.
    Paused,
    /// The job is to end.
    Leave,
    /// Time has passed.
    Tick,
}

/// What the shell must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the record if it still is at this revision, and this run of this member holds its lease.
    Propose(u64, ClusterState),
    /// Make the database this. An order with a higher number replaces one that is under way.
    Order(u64, Config),
    /// Have the pool lead to this address, or pause.
    Pool(Option<String>),
    /// Tell the others.
    Announce(Report),
    /// End the job.
    Exit,
}
