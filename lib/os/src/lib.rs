//! Access to the operating system: clocks, entropy, durable files, threads, signals and sockets.
//!
//! This crate knows nothing of the platform. The modules that the command line needs also build for macOS and Windows.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod boot;
pub mod clock;
pub mod entropy;
pub mod file;
#[cfg(target_os = "linux")]
pub mod log;
#[cfg(target_os = "linux")]
pub mod memory;
pub mod signal;
#[cfg(target_os = "linux")]
pub mod socket;
pub mod stream;
pub mod text;
pub mod thread;
