//! The failover logic of a datastore: chooses the primary, the synchronous standby (the sync) and each standby's
//! upstream.
//!
//! This crate has no Postgres, store or clock. A shell delivers events to a [`Peer`] and executes its effects.
//!
//! ```text
//! clients --> primary --stream--> sync --stream--> async, async ...
//!                |    <--confirms--
//!                +--stream--> deposed and joining members, until they have caught up
//! ```
//!
//! All shared state is one [`ClusterState`](host_types::datastore::ClusterState) record, which members change by
//! compare-and-swap while they hold their lease.
//!
//! Invariant: at every revision, the record's primary and sync have every acknowledged commit. Therefore:
//! 1. A primary accepts confirmations only from the record's sync.
//! 2. To name another sync, it first holds all commits, waits until the candidate has all earlier ones, and only then
//!    proposes. It holds commits until the proposal's outcome is known.
//! 3. So the sync may take over at any time: the old primary can acknowledge nothing that the sync has not received,
//!    and cannot replace it.
//!
//! Safety needs no clock. Leases only determine when to attempt a takeover, and limit stale reads. An engine that cannot
//! hold back a commit keeps the invariant for all but the last second, with a [`window`].
//!
//! Failure model: members crash, stall and lose their disks; messages are lost, delayed and duplicated. If the data of
//! both primary and sync is lost, the most advanced other member is promoted, or the backups are restored if there is
//! none.
//!
//! Tested against a model of Postgres by `tests/scripts` (scenarios) and `tests/it/sim.rs` (seeded faults, and planted
//! bugs that must be found).
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod archive;
pub mod backlog;
pub mod checks;
mod event;
pub mod limits;
pub mod lineage;
pub mod move_in;
pub mod packing;
mod peer;
pub mod statements;
pub mod window;

pub use event::{Commits, Config, Effect, Event, Follower, Health, Outcome, Spare};
pub use peer::Peer;
