//! The server side of `rpc`.
//!
//! [`Service`] serves endpoints on a unix socket. [`gateway`] terminates TLS for clients on the network and forwards them to such
//! sockets. [`peer_proxy`] offers local sockets that forward to other hosts. [`accept`]
//! and [`pump`] are the accept loop and the byte pump of every blocking server in the platform.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod accept;
pub mod gateway;
pub mod peer_proxy;
pub mod pump;
pub mod serve;

pub use serve::Service;
