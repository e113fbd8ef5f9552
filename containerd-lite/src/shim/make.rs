//! Creates a shim's container in a short-lived child process. The plan, mounts and seccomp filter take many times the
//! memory that a shim needs afterwards, and every job has a shim.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use host_types::JobId;
use runtime::SavedContainer;
use serde::{Deserialize, Serialize};

use super::plan::ShimPlan;
use super::program::{self, Program, Streams};
use super::wire::Ready;
use super::{ShimError, kernel, names, say};

/// The parts of the plan that are needed after creation.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Kept {
    pub(super) job: JobId,
    pub(super) run: u32,
    pub(super) logs_output: bool,
    pub(super) logs_error: bool,
    pub(super) is_router: bool,
    pub(super) memory_bytes: Option<u64>,
    pub(super) memory_hint: Option<String>,
    pub(super) leases: Vec<std::path::PathBuf>,
}

/// The container as sent by the child. Its descriptors are those of the saved container, then those of the existing streams.
#[derive(Debug, Serialize, Deserialize)]
struct Made {
    plan: Kept,
    saved: SavedContainer,
    is_attachable: bool,
    is_terminal: bool,
    /// Input, output, error, console.
    has: [bool; 4],
}

/// Create the container from the plan in `dir` without starting it. The daemon is notified once its first process exists.
pub(super) fn job(dir: &Path) -> Result<(Kept, Program, Streams), ShimError> {
    let made = runtime::apart(|| match make(dir) {
        Ok((made, fds)) => (Ok(made), fds),
        Err(error) => (Err(os::text::chain(&error)), Vec::new()),
    });
    let (made, fds): (Result<Made, String>, Vec<OwnedFd>) = made.map_err(kernel("create the container"))?;
    let made = made.map_err(ShimError::NotMade)?;
    receive(made, fds).map_err(kernel("take over the job"))
}

fn make(dir: &Path) -> Result<(Made, Vec<OwnedFd>), ShimError> {
    let path = dir.join(names::PLAN);
    let plan = fs::read(&path).and_then(|text| serde_json::from_slice::<ShimPlan>(&text).map_err(io::Error::other));
    let mut plan = plan.map_err(|source| ShimError::Plan { path, source })?;
    if let Some(secrets) = &plan.secrets {
        secrets.open_into(&mut plan.spec)?;
    }
    let (created, console, streams) = program::create(&plan, |pid| say(&Ready::Born(pid)))?;
    let (saved, mut fds) = created.pack();
    let Streams { input, output, error, is_terminal } = streams;
    let ends = [input, output, error].map(|end| end.map(OwnedFd::from));
    let has = [ends[0].is_some(), ends[1].is_some(), ends[2].is_some(), console.is_some()];
    fds.extend(ends.into_iter().flatten().chain(console));
    let is_attachable = plan.wiring != super::plan::Wiring::Output;
    let ShimPlan { job, run, logs_output, logs_error, is_router, memory_bytes, memory_hint, leases, .. } = plan;
    let plan = Kept { job, run, logs_output, logs_error, is_router, memory_bytes, memory_hint, leases };
    Ok((Made { plan, saved, is_attachable, is_terminal, has }, fds))
}

fn receive(made: Made, mut fds: Vec<OwnedFd>) -> io::Result<(Kept, Program, Streams)> {
    let mut ends = fds.split_off(fds.len().min(2)).into_iter();
    let mut next = |has: bool| if has { ends.next() } else { None };
    let [input, output, error] = [made.has[0], made.has[1], made.has[2]].map(|has| next(has).map(File::from));
    let console = next(made.has[3]);
    let program = Program::created(made.saved.unpack(fds)?, console, made.is_attachable);
    Ok((made.plan, program, Streams { input, output, error, is_terminal: made.is_terminal }))
}
