//! The host daemon: one process with the store member, the job network, the job agent, the DNS resolver and the bootstrap of system
//! apps.
//!
//! [`run`] starts them in order. The daemon also tracks the other hosts ([`members`]), admits new ones, holds the cluster's CA
//! ([`tls`]) and its encryption keys ([`keyring`]), orders certificates, encrypts traffic between hosts ([`encryption`]), and ships
//! logs to sinks. The decisions about membership, certificates, keys and permissions are pure functions in `core`, where tables of cases and
//! seeded simulations test them.
#![forbid(unsafe_code)]

mod alerts;
mod backups;
mod barrier;
pub mod bootstrap;
pub mod config;
mod core;
mod daemon;
mod damage;
pub mod datadir;
pub mod encryption;
mod entry;
mod health;
mod heap;
pub mod identity;
pub mod keyring;
pub mod linkage;
mod log_retention;
mod membership;
mod metrics;
mod network;
mod operator;
mod permissions;
pub mod restart;
mod sinks;
mod store;
mod systemd;
mod table_watch;
pub mod tls;
mod trash;
pub mod upgrade;

pub use daemon::{LOG_FILE, log_file, run};
pub use entry::public_addresses;
pub use heap::trim_heap;
pub use membership::{copies, drain, invitations, members, recovery, removal};
