//! The thread that keeps one standby's copy up to date.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use host_api::cell::VOLUMES;
use host_api::host::MOVE;
use host_api::standbys::{STANDBY_RECEIVE, Standby, StandbyReport};
use host_types::cell::VolumeHome;
use host_types::{ApiError, Code, Fault, HostId};
use rpc::endpoint::{Endpoint, Raw};
use rpc::{CallError, Client};
use stdx::Instant;
use volumes::limits::MOVE_MEMORY_SHARE;
use volumes::standby::{Findings, Lag, Round, Sent, Source, lease};
use volumes::transfer::Wire;

use super::{lock, millis};
use crate::agent::Agent;
use crate::serve::volumes::{hold_all, users_of};

/// The first and the longest delay after a failed connection. Each new one compares the whole copy.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Interval between reports to a waiting move.
const WAIT_STEP: Duration = Duration::from_millis(200);

/// The time without a caller after which a demanded comparison goes on at its usual rate.
const ABANDONED: Duration = Duration::from_secs(10);

/// Rounds without a commit after which a demanded comparison is left to the last round.
const MISSES_MAX: u32 = 3;

/// A round that someone waits for. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Demand {
    /// Any round, without a rest before it.
    Round,
    /// A comparison of all contents, with rounds between its steps. If the copy cannot be committed while the jobs run, the
    /// comparison is left to [`Demand::Switch`].
    Comparison,
    /// A complete copy of volumes whose jobs have stopped.
    Last,
    /// The same before a move switches to the copy, with the rest of its comparison.
    Switch,
}

/// Receives the number of bytes sent since its last call, and returns whether to continue.
type Progress<'a> = dyn FnMut(u64) -> bool + 'a;

/// The daemon of the host that has the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) run: u64,
    pub(super) has_comparisons: bool,
}

#[derive(Debug, Default)]
struct State {
    has_ended: bool,
    /// The target's daemon, while it is present.
    target: Option<Target>,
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
    /// The lag that the user has accepted, which can change within an epoch.
    lag_max: Option<Duration>,
    /// Whether a comparison was demanded, and has not ended.
    owes_comparison: bool,
    /// Those of the last complete comparison.
    findings: Option<Findings>,
    repaired_files: u64,
    damaged: Vec<String>,
    /// The last time at which a caller waited.
    awaited_at: Option<Instant>,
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

fn accepted_lag(record: &Standby) -> Option<Duration> {
    record.max_loss_s.map(|_| record.lag_max())
}

impl Sender {
    pub(super) fn start(agent: &Agent, record: &Standby, target: Option<Target>) -> Result<Arc<Sender>, ApiError> {
        let state = Mutex::new(State { target, lag_max: accepted_lag(record), ..State::default() });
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
        self.update(&self.record, None);
    }

    /// Take note of the latest record of this epoch, and end the connection if the target has gone or restarted.
    pub(super) fn update(&self, record: &Standby, target: Option<Target>) {
        self.change(|state| {
            state.lag_max = accepted_lag(record);
            if (std::mem::replace(&mut state.target, target) != target || state.has_ended)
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

    pub(crate) fn report(&self) -> StandbyReport {
        let state = lock(&self.state);
        StandbyReport {
            id: self.record.id.clone(),
            epoch: self.record.epoch,
            lag_ms: state.cut_at.map(|at| millis(os::clock::now().since(at))),
            error: state.failure.as_ref().map(|error| error.message.clone()).or_else(|| state.obstacle.clone()),
            frozen_ms: millis(state.frozen),
            sent_bytes: state.sent_bytes,
            compared_ms: state.findings.as_ref().map(|findings| findings.began.unix_millis()),
            repaired_files: state.repaired_files,
            damaged: state.damaged.clone(),
            is_missing: state.failure.as_ref().is_some_and(|error| error.fault() == Fault::VolumeMissing),
        }
    }

    /// Request a round. Returns its number.
    pub(crate) fn demand(&self, demand: Demand) -> u64 {
        self.change(|state| {
            state.demand = state.demand.max(Some(demand));
            state.awaited_at = Some(os::clock::now());
            state.begun + 1
        })
    }

    /// Wait for the outcome of that round. `progress` is that of a pass.
    pub(crate) fn wait(&self, number: u64, progress: &mut dyn FnMut(u64) -> bool) -> Result<(), ApiError> {
        let mut reported = lock(&self.state).sent_bytes;
        loop {
            let waited = self.changed.wait_timeout_while(lock(&self.state), WAIT_STEP, |state| state.ended < number);
            let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.awaited_at = Some(os::clock::now());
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
        volumes::standby::raise_priority();
        let mut delay = RETRY_MIN;
        // Each shim must have read the lease before there is a copy that could be promoted.
        let is_leased = || self.record.volumes.iter().all(|volume| agent.shared.tools.leases.is_held(volume));
        while !is_leased() && !lock(&self.state).has_ended {
            os::clock::pause(WAIT_STEP);
        }
        os::clock::pause(2 * lease::POLL);
        let mut sent = Sent::default();
        while !lock(&self.state).has_ended {
            let began = os::clock::now();
            let Err(error) = self.follow(agent, &mut sent) else { continue };
            delay = if error.fault() == Fault::HostAbsent || os::clock::now().since(began) > RETRY_MAX {
                RETRY_MIN
            } else {
                (2 * delay).min(RETRY_MAX)
            };
            // Only at the second time, since a restore or a rename replaces a directory.
            if error.fault() == Fault::VolumeMissing
                && self.report().is_missing
                && let Err(error) = self.record_missing(agent)
            {
                log::warn!(volume = self.record.name(), error:% = error; "a lost directory was not recorded; retrying");
            }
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

    /// Run rounds on one connection until the standby ends, or needs a new connection.
    fn follow(&self, agent: &Agent, sent: &mut Sent) -> Result<(), ApiError> {
        let record = &self.record;
        let Some(to) = record.to.as_ref().filter(|_| lock(&self.state).target.is_some()) else {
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
        let wire = Wire::new(stream, early)?;
        let mut source = Source::open(&agent.shared.tools.volumes, &record.volumes, (wire, sent), &mut progress)?;
        let outcome = self.rounds(agent, &mut source, &mut progress);
        *sent = source.close();
        outcome
    }

    fn rounds(&self, agent: &Agent, source: &mut Source<'_>, progress: &mut Progress<'_>) -> Result<(), ApiError> {
        let mut is_first = true;
        loop {
            source.limit_memory(self.memory_left(agent));
            let (demand, has_comparisons) = self.change(|state| {
                state.begun += 1;
                (state.demand.take(), state.target.is_some_and(|target| target.has_comparisons))
            });
            let rest = match demand {
                // A target of an earlier version reads its copy only for the listing that a connection begins with.
                Some(Demand::Comparison) if !has_comparisons && !is_first => return Ok(()),
                Some(Demand::Comparison) => self.compare_all(agent, source, progress)?,
                Some(last @ (Demand::Last | Demand::Switch)) => self.last_round(agent, source, last, progress)?,
                Some(Demand::Round) | None => {
                    let rest = self.round(agent, source, progress)?;
                    self.compare(source, None)?;
                    rest
                }
            };
            is_first = false;
            let damaged = source.damaged();
            self.change(|state| (state.ended, state.damaged) = (state.begun, damaged));
            if !self.rest(rest) {
                return Ok(());
            }
        }
    }

    /// Run a round. Returns the rest after it.
    fn round(&self, agent: &Agent, source: &mut Source<'_>, progress: &mut Progress<'_>) -> Result<Duration, ApiError> {
        let max = lock(&self.state).lag_max;
        let lag = Lag { now: self.lag(), max };
        let Round { cut_at, obstacle, frozen, rest, memory_bytes } =
            source.round(lag, &|| hold_all(agent, &self.record.volumes), &|| self.check(agent), progress)?;
        self.change(|state| {
            state.failure = None;
            state.cut_at = cut_at.or(state.cut_at);
            state.obstacle = obstacle;
            state.frozen = frozen;
            state.memory_bytes = memory_bytes;
        });
        Ok(rest)
    }

    /// Take a step of the comparison. Returns whether it has ended, or is impossible with a target of an earlier version.
    fn compare(&self, source: &mut Source<'_>, hurry: Option<Duration>) -> Result<bool, ApiError> {
        if lock(&self.state).target.is_none_or(|target| !target.has_comparisons) {
            return Ok(true);
        }
        let Some(findings) = source.compare(hurry)? else { return Ok(false) };
        self.change(|state| {
            state.repaired_files += findings.repaired_files;
            state.findings = Some(findings);
            state.owes_comparison = false;
        });
        Ok(true)
    }

    fn compare_all(
        &self,
        agent: &Agent,
        source: &mut Source<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<Duration, ApiError> {
        self.change(|state| state.owes_comparison = true);
        source.restart_comparison();
        let mut misses = 0;
        loop {
            let rest = self.round(agent, source, progress)?;
            misses = if source.is_committed() { 0 } else { misses + 1 };
            let is_done = self.compare(source, Some(rest))?;
            let state = lock(&self.state);
            let is_awaited = state.awaited_at.is_some_and(|at| os::clock::now().since(at) < ABANDONED);
            if is_done || misses >= MISSES_MAX || !is_awaited || state.demand >= Some(Demand::Last) {
                return Ok(rest);
            }
        }
    }

    fn last_round(
        &self,
        agent: &Agent,
        source: &mut Source<'_>,
        demand: Demand,
        progress: &mut Progress<'_>,
    ) -> Result<Duration, ApiError> {
        let mut cut_at = source.last_round(&|| self.check_idle(agent), progress)?;
        if demand == Demand::Switch && lock(&self.state).owes_comparison {
            self.compare(source, Some(Duration::MAX))?;
            cut_at = source.last_round(&|| self.check_idle(agent), progress)?;
        }
        self.change(|state| {
            state.failure = None;
            state.cut_at = Some(cut_at);
            state.obstacle = None;
            state.frozen = Duration::ZERO;
        });
        Ok(RETRY_MIN)
    }

    /// All standbys of a host share the memory that a move may use.
    fn memory_left(&self, agent: &Agent) -> u64 {
        let others = agent.shared.standbys.senders().into_iter().filter(|other| other.record.id != self.record.id);
        let used: u64 = others.map(|other| lock(&other.state).memory_bytes).sum();
        (agent.shared.record.capacity.memory_bytes / MOVE_MEMORY_SHARE).saturating_sub(used)
    }

    /// Record the volumes that have lost their directories under running jobs, which allows a promotion. The start of a job does the same.
    fn record_missing(&self, agent: &Agent) -> Result<(), ApiError> {
        let tools = &agent.shared.tools;
        for volume in self.record.volumes.iter().filter(|volume| !tools.volumes.path(volume).is_dir()) {
            let is_lost = |home: &VolumeHome| !home.missing && !home.blank && !home.unwanted && home.held.is_none();
            let row = VOLUMES.get(&tools.store, &[volume.as_str()])?;
            if let Some(row) = row.filter(|row| row.value.host == self.record.from && is_lost(&row.value))
                && !users_of(agent, std::slice::from_ref(volume))?.is_empty()
            {
                volumes::homes::replace(&tools.store, &row, &VolumeHome { missing: true, ..row.value.clone() })?;
            }
        }
        Ok(())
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
