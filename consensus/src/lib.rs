//! One member of the store: the machines of `consensus_core` on a real disk, a real clock and real sockets.
//!
//! Keys and values are opaque bytes. Entry points: [`Replica::open`]; [`Replica::serve`] and [`Replica::serve_tcp`] for
//! clients; [`Replica::inbox`] for requests without HTTP; and [`member::Member`] for callers that supply their own
//! thread, clock and sockets, as the simulation does. [`external`] serves the same API and permissions from an etcd cluster.
//!
//! ```text
//! client sockets -> serve: HTTP, JSON --request--> Member: Raft -> WAL (one sync per batch) -> Store -> watchers
//!                     ^                              |  ^
//!                     +----- responses, events ------+  +-- transport: frames of other members
//! ```
//!
//! One thread runs the loop: it reads every ready socket, sends the resulting messages to peers, syncs the log once,
//! and responds. Only connecting to peers and writing snapshots and spare log files use other threads.
//!
//! Durability order: a batch of proposals is sent to peers, written and synced once; only then is it counted,
//! committed, applied and acknowledged. A vote or term is synced before any message reveals it. A snapshot is synced
//! and renamed before the log that it replaces is removed. A failed sync ends the process, because the disk's content
//! is unknown until it is read again.
//!
//! Failure model: the process or the power may fail at any moment. A torn last write is truncated. Damage to synced
//! data is detected, and a member with peers moves its data aside and resynchronizes from them. A full disk rejects
//! writes, while a reserve lets deletes through. See `docs/store.md`.
//!
//! Tested by a simulation of whole members on virtual time with disks that drop unsynced data (`tests/sim`); by WAL and
//! snapshot images that are torn, flipped and truncated at every byte; by a child process that is killed while it
//! acknowledges writes; and by golden files of the JSON (`tests/it`).
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod access;
mod bootstrap;
pub mod disk;
pub mod external;
pub mod limits;
pub mod member;
mod metrics;
mod permissions;
pub mod probe;
pub mod recover;
mod replica;
pub mod restore;
mod serve;
pub mod snapshot;
mod stream;
mod transport;
pub mod wal;

pub use access::{Access, AccessError};
pub use member::{ClientRequest, ClientResponse, MemberStatus, Refusal, ResponseHeader, Settings};
pub use permissions::{ClientAuthorizer, PeerAuthorizer, Permissions};
pub use replica::{Inbox, ListenError, Options, Replica, StartError, invite, is_new};
