//! Cluster membership: admitting hosts, tracking the other hosts, recovering from a lost quorum, and shutting down after this host
//! is removed.

pub(crate) mod admission;
pub mod copies;
pub mod drain;
pub(crate) mod gateway;
pub mod invitations;
pub mod members;
pub mod recovery;
pub mod removal;
