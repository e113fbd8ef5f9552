//! What the host decides, as values: no clock, no file, no thread.

pub mod gauge;
pub mod hoard;
pub mod job;
pub mod lines;
pub mod plan;
pub mod scratch;
pub mod shutdown;
pub mod spare;
