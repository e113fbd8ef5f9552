//! Decides which member of a datastore is the primary, which one confirms its commits, and who follows whom.
//!
//! Knows no Postgres, no store and no clock: a shell tells a [`Peer`] what it sees and does what its effects say.
//!
//! ```text
//! clients --> primary --stream--> sync --stream--> async, async ...
//!                |    <--confirms--
//!                +--stream--> deposed and joining members, until they have caught up
//! ```
//! The whole agreement is one [`ClusterState`](types::datastore::ClusterState), changed by compare-and-swap, by members that hold their lease.
//!
//! Invariant: the primary and the sync of the record have every acknowledged commit, at every revision. Therefore:
//! 1. A primary lets only the sync of the record confirm.
//! 2. To name another, it first holds all commits, then waits until that one has all before them, and only then proposes.
//!    It holds until it knows what became of the proposal.
//! 3. So the sync may take over at any time: the old primary can acknowledge nothing that the sync has not received, and cannot replace it.
//!
//! No clock is needed for that. Leases say when a takeover is worth it, and end stale reads.
//!
//! Failure model: members crash, stand still and lose their disks; messages are lost, late and doubled. When the copies of primary and sync
//! are both gone, the most advanced of all others is chosen, and the backups if there is none.
//!
//! Tested on a model of Postgres by `tests/scripts` (stories) and `tests/it/sim.rs` (seeded faults, and bugs that must be found).
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod archive;
pub mod limits;
mod peer;
mod words;

pub use peer::Peer;
pub use words::{Commits, Config, Effect, Event, Follower, Health, Outcome, Spare};
