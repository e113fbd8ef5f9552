//! This host's copy of the cluster's keyring, which encrypts ("seals") config variables and private keys in the store.
//!
//! The keys are in a file that only root can read; the store holds only their ids. A new key is copied from host to host over
//! TLS and is never sealed with an old key, so that a stolen old key does not reveal its successor.

pub(crate) mod file;
mod keeper;
mod service;
mod sweep;

pub use file::begin;
pub(crate) use file::{ensure, ids, open, open_for, seal, seal_for, text};
pub(crate) use service::{keys_socket, start};
