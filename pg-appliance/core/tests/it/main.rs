//! Whole clusters of machines on a model of Postgres and of the store.
#![expect(clippy::unwrap_used, reason = "a test stops at what it did not expect")]

mod cluster;
mod move_in;
mod postgres;
mod script;
mod sim;
