//! Gets certificates for routes from an ACME server (RFC 8555), and renews them when the server suggests it (RFC 9773).
//!
//! It reads routes from the store and writes challenges and certificates there. A validation starts once the hosts have
//! confirmed its challenge (`api::barrier`). Entry point: [`run`], on every host.
//!
//! ```text
//! routes, certificates, orders -> core::plan -> order: account, order, challenge, finalize -> certificate
//!                                                                         |
//!                                                         routers, name servers, or the operator's DNS hook
//! ```
//! Invariants: nothing is sent before the operator enables ACME; only the domains of routes and the cluster's wildcards are ordered; one host orders at a time,
//! and the store rejects its writes once it has lost its lease; an uploaded certificate is never replaced; a key is stored, sealed,
//! before it is used with the server. Failure model: crash-only; the next leader resumes the open order. Tested against Pebble with
//! a real store and router in `tests/it`.
#![forbid(unsafe_code)]

mod client;
mod core;
mod hook;
mod leader;
mod limits;
mod order;
mod renewal_info;

use std::path::PathBuf;

use store_client::{StoreClient, StoreError};
use types::HostId;

pub use hook::run_hook;
pub use leader::run;

/// The host's keyring. Both methods return `None` if it lacks the key.
pub trait Seals: Send {
    /// Encrypt a text for an owner.
    fn seal(&self, owner: &str, text: &str) -> Option<String>;
    /// Decrypt a text that was sealed for an owner.
    fn open(&self, owner: &str, text: &str) -> Option<String>;
}

/// The resources that the host provides.
pub struct Options {
    /// The cluster's store.
    pub store: StoreClient,
    /// This host's id.
    pub host: HostId,
    /// Its run directory, through which it reaches the other hosts.
    pub run_dir: PathBuf,
    /// Its keyring.
    pub seals: Box<dyn Seals>,
    /// The program that sets and removes the records of dns-01.
    pub dns_hook: PathBuf,
}

/// The reason that an attempt got no certificate.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// This host is stopping, or has lost the leadership. It does not count against the domain.
    #[error("interrupted")]
    Interrupted,
    #[error("use the store")]
    Store(#[from] StoreError),
    #[error("{}", .0.why)]
    Failed(core::plan::Failure),
}

impl Error {
    fn new(cause: core::plan::Cause, why: impl Into<String>) -> Error {
        Error::Failed(core::plan::Failure { cause, why: why.into(), retry_after_ms: 0 })
    }
}

impl From<trust::TrustError> for Error {
    fn from(error: trust::TrustError) -> Error {
        Error::new(core::plan::Cause::Refused, os::text::chain(&error))
    }
}
