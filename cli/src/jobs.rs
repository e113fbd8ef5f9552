//! Commands for jobs, their logs and their limits.

pub(crate) mod autoscale;
pub(crate) mod cp;
pub mod exec;
pub(crate) mod host_timeout;
pub(crate) mod limit;
pub(crate) mod local;
pub(crate) mod log;
pub(crate) mod metrics;
pub(crate) mod place;
pub(crate) mod port;
pub(crate) mod process;
pub mod ps;
pub mod run;
pub(crate) mod scale;
mod scheduler;
pub(crate) mod task;
pub(crate) mod top;
pub(crate) mod why;
