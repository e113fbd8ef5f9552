//! Service discovery: instance registration, health checks and DNS.
//!
//! Sees jobs only as ids, and accesses the store only through `host_api::discovery`.
//!
//! Entry points:
//! - [`Agent`]: the host's side. Health checks ([`Agent::check`]), instances under the host's lease ([`Agent::register`],
//!   [`Agent::drain`], [`Agent::deregister`], [`Agent::retain`]), and the barrier ([`Agent::wait_seen`],
//!   [`Agent::wait_drained`]).
//! - [`View`]: the current state of every service; [`watch`](mod@watch) streams a snapshot followed by changes.
//! - [`serve()`]: the API, also for programs that the platform does not run. [`backend`]: other service registries; [`render`]:
//!   files generated from services and kept up to date.
//! - [`Resolver`]: DNS for `*.internal` on the bridge's address, over UDP and TCP; other names go to the host's resolvers.
//! - [`resolver::NameServer`]: DNS for the cluster's public domains.
//!
//! ```text
//!  job --probe--> checks --Healthy--> host --register--> store --watch--> View --> Resolver --> jobs
//!                                                          |
//!                                      observers {seen, drained} --> wait_seen, wait_drained
//! ```
//!
//! Invariants:
//! - An instance is stored only under its host's lease, so a dead host's instances expire. After a lost lease, the agent
//!   re-registers exactly the instances it had registered.
//! - The leader of a service is its oldest instance, unless one was chosen. Draining does not change age; deregistering does.
//! - The resolver answers from memory: an unreachable store makes answers stale, never absent. Until the view is loaded,
//!   queries for names that it may hold wait.
//! - Every queue and table is bounded (`limits.rs`); a full one rejects the newest entry and reports it.
//!
//! Failure model: a check that cannot run counts as failed. A wait for observers ends at its timeout and names those that are
//! behind. A malicious packet gets an error or is dropped; none of its content is trusted.
//!
//! Tests: script tests for health, tables for DNS, seeded mutation of packets with a canary, real loopback sockets for the
//! resolver and checks, and an in-process store for the agent.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod agent;
pub mod backend;
mod checks;
pub mod core;
mod limits;
mod probe;
pub mod render;
pub mod resolver;
mod serve;
pub mod watch;
mod zookeeper;

pub use crate::agent::{Agent, AgentError, Health, Waited};
pub use crate::resolver::{Resolver, ResolverError};
pub use crate::serve::serve;
pub use crate::watch::View;
