//! Images that other tools made, from a real registry and from files; and parsers under mutation.
#![expect(clippy::unwrap_used, reason = "a test stops at what it did not expect")]

mod bed;
mod fuzz;
mod layouts;
mod log_in;
mod mock;
mod pull;
mod token;
mod transfers;
