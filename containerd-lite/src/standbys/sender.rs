//! The thread that keeps one standby's copy up to date.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use host_api::cell::VOLUMES;
use host_api::host::MOVE;
use host_api::standbys::{STANDBY_RECEIVE, Standby, StandbyReport};
use host_types::{ApiError, Code, Fault, HostId};
use rpc::endpoint::{Endpoint, Raw};
use rpc::{CallError, Client};
use stdx::Instant;
use volumes::limits::MOVE_MEMORY_SHARE;
use volumes::standby::{Source, lease};
use volumes::transfer::Wire;

use super::{lock, millis};
use crate::agent::Agent;
use crate::serve::volumes::{hold_all, users_of};

/// The first and the longest delay after a failed connection. Each new one compares the whole copy.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Interval between reports to a waiting move.
const WAIT_STEP: Duration = Duration::from_millis(200);

/// A round that someone waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    /// Any round, without a rest before it.
    Round,
    /// A complete copy of volumes whose jobs have stopped.
    Last,
}

#[derive(Debug, Default)]
struct State {
    has_ended: bool,
    /// The run of the target's daemon, while it is present.
    target_run: Option<u64>,
    stream: Option<UnixStream>,
    demand: Option<Demand>,
    /// The numbers of the last rounds that have begun, ended in any way, and failed.
    begun: u64,
    ended: u64,
    failed: u64,
    failure: Option<ApiError>,
    obstacle: Option<String>,
    cut_at: Option<Instant>,
    frozen: Duration,
    sent_bytes: u64,
    memory_bytes: u64,
}

/// The state of one epoch of a standby on its source.
#[derive(Debug)]
pub(crate) struct Sender {
    pub(crate) record: Standby,
    started_at: Instant,
    state: Mutex<State>,
    changed: Condvar,
}

/// Open a connection for a transfer to another host.
pub(super) fn connect(
    agent: &Agent,
    to: &HostId,
    endpoint: &Endpoint<(), Raw>,
    params: &[&str],
) -> Result<(UnixStream, Vec<u8>), ApiError> {
    let options = &agent.shared.options;
    Client::socket(&host_api::paths::host_socket_of(&options.run_dir, to))
        .upgrade(endpoint, params, &[], MOVE, &())
        .map_err(|error| match error {
            CallError::Refused(error) => error,
            _ => ApiError { retryable: true, ..Fault::HostAbsent.error(format!("{} cannot reach {to}", options.host)) },
        })
}

impl Sender {
    pub(super) fn start(agent: &Agent, record: &Standby, target_run: Option<u64>) -> Result<Arc<Sender>, ApiError> {
        let state = Mutex::new(State { target_run, ..State::default() });
        let sender =
            Arc::new(Sender { record: record.clone(), started_at: os::clock::now(), state, changed: Condvar::new() });
        let (agent, own) = (agent.clone(), Arc::clone(&sender));
        let started = os::thread::spawn("standby", move || own.run(&agent));
        started
            .map(|_| sender)
            .map_err(|error| ApiError::retryable(Code::Unavailable, format!("start a thread: {error}")))
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut lock(&self.state));
        self.changed.notify_all();
        result
    }

    pub(super) fn end(&self) {
        self.change(|state| state.has_ended = true);
        self.set_target_run(None);
    }

    /// End the connection if the target has gone or restarted.
    pub(super) fn set_target_run(&self, run: Option<u64>) {
        self.change(|state| {
            if (std::mem::replace(&mut state.target_run, run) != run || state.has_ended)
                && let Some(stream) = state.stream.take()
            {
                // It may be closed already.
                let _ = stream.shutdown(Shutdown::Both);
            }
        });
    }

    /// The age of the copy, or the time since the start if there is none.
    pub(super) fn lag(&self) -> Duration {
        os::clock::now().since(lock(&self.state).cut_at.unwrap_or(self.started_at))
    }

    pub(super) fn report(&self) -> StandbyReport {
        let state = lock(&self.state);
        StandbyReport {
            id: self.record.id.clone(),
            epoch: self.record.epoch,
            lag_ms: state.cut_at.map(|at| millis(os::clock::now().since(at))),
            error: state.failure.as_ref().map(|error| error.message.clone()).or_else(|| state.obstacle.clone()),
            frozen_ms: millis(state.frozen),
            sent_bytes: state.sent_bytes,
        }
    }

    /// Request a round. Returns its number.
    pub(crate) fn demand(&self, demand: Demand) -> u64 {
        self.change(|state| {
            state.demand = state.demand.filter(|earlier| *earlier == Demand::Last).or(Some(demand));
            state.begun + 1
        })
    }

    /// Wait for the outcome of that round. `progress` is that of a pass.
    pub(crate) fn wait(&self, number: u64, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), ApiError> {
        let mut reported = lock(&self.state).sent_bytes;
        loop {
            let waited = self.changed.wait_timeout_while(lock(&self.state), WAIT_STEP, |state| state.ended < number);
            let state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.ended >= number {
                let error = state
                    .failure
                    .clone()
                    .unwrap_or_else(|| ApiError::new(Code::Unavailable, "the copy was interrupted"));
                return if state.failed < number { Ok(()) } else { Err(ApiError { retryable: true, ..error }) };
            }
            let sent_bytes = state.sent_bytes - std::mem::replace(&mut reported, state.sent_bytes);
            let has_ended = state.has_ended;
            drop(state);
            if has_ended || !progress(sent_bytes) {
                return Err(ApiError::retryable(Code::Timeout, "the copy did not finish"));
            }
        }
    }

    /// Rest unless a round is demanded. Returns whether to continue.
    fn rest(&self, time: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(lock(&self.state), time, |state| !state.has_ended && state.demand.is_none());
        !waited.unwrap_or_else(PoisonError::into_inner).0.has_ended
    }

    fn run(&self, agent: &Agent) {
        let mut delay = RETRY_MIN;
        // Each shim must have read the lease before there is a copy that could be promoted.
        let is_leased = || self.record.volumes.iter().all(|volume| agent.shared.tools.leases.is_held(volume));
        while !is_leased() && !lock(&self.state).has_ended {
            os::clock::pause(WAIT_STEP);
        }
        os::clock::pause(2 * lease::POLL);
        loop {
            let began = os::clock::now();
            let Err(error) = self.follow(agent) else { return };
            delay = if error.fault() == Fault::HostAbsent || os::clock::now().since(began) > RETRY_MAX {
                RETRY_MIN
            } else {
                (2 * delay).min(RETRY_MAX)
            };
            self.change(|state| {
                if state.failure.as_ref() != Some(&error) && !state.has_ended {
                    log::warn!(app:% = self.record.app, volume = self.record.name(), error:% = error; "the standby does not advance; retrying");
                }
                state.begun += u64::from(state.demand.take().is_some());
                state.ended = state.begun;
                state.failed = state.begun;
                state.failure = Some(error);
                state.memory_bytes = 0;
                state.stream = None;
            });
            if !self.rest(delay) {
                return;
            }
        }
    }

    /// Run rounds on one connection until the standby ends.
    fn follow(&self, agent: &Agent) -> Result<(), ApiError> {
        let record = &self.record;
        let Some(to) = record.to.as_ref().filter(|_| lock(&self.state).target_run.is_some()) else {
            return Err(Fault::HostAbsent.error("its host is unreachable"));
        };
        self.check(agent)?;
        let (stream, early) =
            connect(agent, to, &STANDBY_RECEIVE, &[record.app.as_str(), &record.id, &record.epoch.to_string()])?;
        self.change(|state| state.stream = stream.try_clone().ok());
        let mut progress = |bytes| {
            let mut state = lock(&self.state);
            state.sent_bytes += bytes;
            !state.has_ended
        };
        let mut source =
            Source::open(&agent.shared.tools.volumes, &record.volumes, Wire::new(stream, early)?, &mut progress)?;
        loop {
            source.limit_memory(self.memory_left(agent));
            let demand = self.change(|state| {
                state.begun += 1;
                state.demand.take()
            });
            let round = if demand == Some(Demand::Last) {
                let cut_at = Some(source.last_round(&|| self.check_idle(agent), &mut progress)?);
                volumes::standby::Round {
                    cut_at,
                    rest: RETRY_MIN,
                    memory_bytes: lock(&self.state).memory_bytes,
                    ..Default::default()
                }
            } else {
                source.round(&|| hold_all(agent, &record.volumes), &|| self.check(agent), &mut progress)?
            };
            self.change(|state| {
                state.ended = state.begun;
                state.failure = None;
                state.cut_at = round.cut_at.or(state.cut_at);
                state.obstacle = round.obstacle;
                state.frozen = round.frozen;
                state.memory_bytes = round.memory_bytes;
            });
            if !self.rest(round.rest) {
                return Ok(());
            }
        }
    }

    /// All standbys of a host share the memory that a move may use.
    fn memory_left(&self, agent: &Agent) -> u64 {
        let others = agent.shared.standbys.senders().into_iter().filter(|other| other.record.id != self.record.id);
        let used: u64 = others.map(|other| lock(&other.state).memory_bytes).sum();
        (agent.shared.record.capacity.memory_bytes / MOVE_MEMORY_SHARE).saturating_sub(used)
    }

    /// Fail if the present state must not become the copy.
    fn check(&self, agent: &Agent) -> Result<(), ApiError> {
        let tools = &agent.shared.tools;
        for volume in &self.record.volumes {
            // Committing the absence of a lost directory would destroy the only other copy.
            if !tools.volumes.path(volume).is_dir()
                && VOLUMES.get(&tools.store, &[volume.as_str()])?.is_none_or(|row| !row.value.blank)
            {
                return Err(Fault::VolumeMissing
                    .error(format!("volume {} has lost its directory", volume.within(&self.record.app))));
            }
            if !tools.volumes.leased().contains(volume) {
                return Err(Fault::DiskFull.error("this host cannot record that the volume has a standby"));
            }
        }
        for job in users_of(agent, &self.record.volumes)? {
            let shim = tools.dir(&job.claim.job).last_shim().ok().flatten();
            if shim.is_some_and(|shim| !shim.watches_leases) && job.status.pid.is_some() {
                let app = &job.claim.spec.app_name;
                return Err(ApiError::new(
                    Code::Conflict,
                    format!("an older version started its jobs; `slipway restart --app {app}` replaces them"),
                ));
            }
        }
        Ok(())
    }

    fn check_idle(&self, agent: &Agent) -> Result<(), ApiError> {
        match users_of(agent, &self.record.volumes)?.first() {
            Some(job) => Err(Fault::VolumeInUse.error(format!("the job {} uses the volume", job.claim.job))),
            None => self.check(agent),
        }
    }
}
