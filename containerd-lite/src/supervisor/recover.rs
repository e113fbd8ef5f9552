//! Recovery at daemon start: adopts running jobs, and handles those that ended meanwhile or were lost in a power failure.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use data_dir::jobdir::{self, JobDir, JobDirError};
use data_dir::process;
use data_dir::stored::{Record, StoredState, VERSION};
use host_types::JobId;
use host_types::job::NetworkMode;
use stdx::IntoTree as _;

use super::{Order, Supervisor};
use crate::core::job::{Event, Found, Hold};
use crate::limits::SHIM_LEAVES;
use crate::shim::call;
use crate::shim::wire::{ShimPhase, State};

/// A state is one short line.
const STATE_BYTES_MAX: u64 = 64 * 1024;

struct Lost {
    job: JobId,
    found: Found,
    stream: Option<UnixStream>,
}

impl Supervisor {
    /// Adopt every job that has a directory, system jobs first, and remove resources that no live job owns.
    ///
    /// # Errors
    /// If the jobs directory cannot be read.
    pub(crate) fn recover(&mut self) -> Result<(), JobDirError> {
        self.tools.empty_trash();
        let mut taken = Vec::new();
        for job in jobdir::all(&self.tools.jobs)? {
            match self.take_up(&job) {
                Ok(lost) => taken.extend(lost),
                // One unreadable directory must not keep the others from running.
                Err(error) => log::error!(job:% = job, error:% = os::text::chain(&error); "cannot adopt a job"),
            }
        }
        let lives = |lost: &&Lost| lost.found == Found::Running;
        let live: BTreeSet<JobId> = taken.iter().filter(lives).map(|lost| lost.job.clone()).into_set();
        self.drop_leftovers(&live);
        taken.sort_by_key(|lost| self.entries.get(&lost.job).map(|entry| entry.claim.spec.priority));
        log::info!(jobs = taken.len(), running = live.len(); "jobs adopted");
        for Lost { job, found, stream } in taken {
            let run = self.entries.get(&job).map_or(0, |entry| entry.job.run());
            if let Some(stream) = stream {
                self.parts.follower.follow(&job, run, stream);
            }
            self.feed(&job, Event::Found(found));
        }
        self.drain_events();
        Ok(())
    }

    fn take_up(&mut self, job: &JobId) -> Result<Option<Lost>, JobDirError> {
        let dir = self.tools.dir(job);
        let Some(claim) = dir.claim()? else {
            // A power cut between the directory and its first file: the claim makes it again.
            dir.retire()?;
            return Ok(None);
        };
        let state = dir.state()?.unwrap_or(StoredState {
            version: VERSION,
            record: Record::default(),
            started_ms: 0,
            ended_ms: 0,
            address: None,
            forgotten: false,
        });
        if state.forgotten {
            // The last daemon may have died before it came to this.
            dir.retire()?;
            return Ok(None);
        }
        dir.remove_exit_after(state.record.run)?;
        let network = claim.spec.network;
        let (found, living) = find(&dir, state.record.run)?;
        if living.is_some() && !state.record.paused {
            // The previous daemon may have died during a snapshot, leaving the job frozen.
            self.tools.hold(&claim, Hold::Resume);
        }
        self.adopt(Arc::new(claim), state.record);
        if let Some(entry) = self.entries.get_mut(job) {
            (entry.started_ms, entry.ended_ms) = (state.started_ms, state.ended_ms);
            if let Some((_, shim)) = &living {
                entry.pid = Some(shim.job.pid);
                let kept = state.address.as_deref().and_then(|address| address.parse().ok());
                let attached = || self.tools.net.as_ref()?.attachment(job).ok()?.map(|attachment| attachment.ip);
                entry.address = if network == NetworkMode::Bridge { attached().or(kept) } else { None };
            }
        }
        Ok(Some(Lost { job: job.clone(), found, stream: living.map(|(stream, _)| stream) }))
    }

    fn drop_leftovers(&self, live: &BTreeSet<JobId>) {
        if let Some(net) = &self.tools.net {
            match net.reconcile(live) {
                Ok(done) if !done.removed.is_empty() => log::info!(count = done.removed.len(); "removed veth pairs"),
                Ok(_) => {}
                Err(error) => {
                    log::warn!(error:% = os::text::chain(&error); "cannot remove the veth pairs of ended jobs")
                }
            }
        }
        self.parts.registrar.order(Order::Retain(live.clone()));
    }
}

/// Determine the state of a run.
fn find(dir: &JobDir, run: u32) -> Result<(Found, Option<(UnixStream, State)>), JobDirError> {
    if run == 0 {
        return Ok((Found::Nothing, None));
    }
    // Check for the shim before its exit record: it may be exiting right now.
    if let Some(shim) = dir.living_shim(run)? {
        if let Some((stream, state)) = ask(dir).filter(|(_, state)| state.run == run) {
            return Ok(match &state.phase {
                ShimPhase::Created => (Found::Created, None),
                ShimPhase::Running => (Found::Running, Some((stream, state))),
                ShimPhase::Ended(reason) => (Found::Ended(reason.clone()), None),
            });
        }
        // The shim is alive but unresponsive: it is either writing the exit record, or stuck, and clean-up will kill it.
        let is_settled = || matches!(dir.exit(run), Ok(Some(_))) || !process::is_alive(shim.shim);
        let _ = os::clock::wait_for(SHIM_LEAVES * 5, || is_settled().then_some(()));
    }
    let found = dir.exit(run)?.map_or(Found::Nothing, |exit| Found::Ended(exit.reason));
    Ok((found, None))
}

fn ask(dir: &JobDir) -> Option<(UnixStream, State)> {
    let stream = call::watch(dir.path()).ok()?;
    let mut line = Vec::new();
    // Read byte by byte: the bytes after this line belong to the next reader.
    let mut one = BufReader::with_capacity(1, (&stream).take(STATE_BYTES_MAX));
    one.read_until(b'\n', &mut line).ok()?;
    let state = serde_json::from_slice(&line).ok()?;
    Some((stream, state))
}
