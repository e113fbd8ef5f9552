//! The host agent's decisions as pure state machines and functions: no clock, file or thread.

pub mod disk_pressure;
pub mod host_health;
pub mod job;
pub mod limit_monitor;
pub(crate) mod package_layers;
pub mod plan;
pub mod scratch;
pub mod shutdown;
pub mod spare;

pub use data_dir::inodes;
pub use logs::lines;
