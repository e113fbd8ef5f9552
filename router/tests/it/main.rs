//! The router with real sockets: toy backends, real clients, no platform.
#![expect(clippy::unwrap_used, reason = "a test states what must hold")]

mod addresses;
mod admin;
mod causes;
mod exchange;
mod flood;
mod login;
mod ordinary;
mod peers;
mod policy;
mod replace;
mod rfc;
mod standalone;
mod store;
mod synced;
mod tcp;
mod tls;
mod toy;
