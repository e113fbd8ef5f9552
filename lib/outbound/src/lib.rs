//! The one HTTP(S) client for servers outside the cluster: registries, ACME servers, S3 and log sinks.
//!
//! Entry points: [`Client`] sends requests, and [`Stream`] is a plain TCP or TLS connection with the same name resolution and
//! trust. Traffic within the cluster uses `rpc` instead. The crate builds for Linux, macOS and Windows.
//!
//! ```text
//! Client::send -> core::proxy (direct, or CONNECT) -> resolver -> TCP -> tls -> ureq -> core::retry (return, or wait and repeat)
//! ```
//!
//! Invariants:
//! - Redirects are never followed. A caller that follows them checks each target itself.
//! - Only idempotent requests are repeated.
//! - Connecting, and every read and write, has a timeout.
//! - Errors and log lines name hosts and ports only: paths, queries and proxy URLs may hold credentials.
//!
//! The decisions in `core` are tested as tables, the client against servers and a proxy on loopback in `tests/it`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod client;
mod core;
mod error;
mod resolver;
mod stream;
mod tls;

pub use client::{Client, Options, Response, form_encode, host_of};
pub use error::Error;
pub use resolver::confine_thread;
pub use stream::Stream;
pub use tls::Trust;
pub use ureq::http::Uri;

pub use crate::core::proxy::{ProxySettings, is_loopback};
pub use crate::core::redirect::redirect_target;
