//! The one binary: the command line, the host's daemon, and every role of the platform.
//!
//! This file alone ends the process.
#![forbid(unsafe_code)]

use std::process::ExitCode;

mod bootstrap;
mod cli;
mod config;
mod datadir;
mod failure;
mod linkage;
mod role;
mod term;
mod version;

/// How a command ended. `run` ends with its job's own code instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    /// It did what was asked.
    Success = 0,
    /// It failed, and said why.
    Failure = 1,
    /// It was asked wrongly. clap uses the same code.
    Usage = 2,
    /// What it was asked about does not exist.
    NotFound = 3,
    /// The platform is not there, or not ready.
    Unavailable = 4,
}

fn main() -> ExitCode {
    // A role that has lost a thread must end and be started again, in every profile.
    if cfg!(panic = "unwind") {
        let tell = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            tell(panic);
            std::process::abort();
        }));
    }
    let args: Vec<std::ffi::OsString> = std::env::args_os().collect();
    // Stages that the runtime starts by itself: before any thread, any flag and any log.
    if let Some(code) = role::hidden_stage(&args) {
        return code;
    }
    match cli::run(args) {
        Ok(code) => code,
        Err(error) => report(&error).into(),
    }
}

/// Print the failure once, with everything that led to it and what to do.
fn report(error: &anyhow::Error) -> Exit {
    let failure = failure::of(error);
    term::fail(&failure.text, Some(&failure.hint));
    failure.exit
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}
