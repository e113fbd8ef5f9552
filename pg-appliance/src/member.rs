//! A member's job: the thread that owns the state machine, and the threads that execute its effects. None of them holds
//! policy.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use os::signal::Shutdown;
use pg_appliance_core::{Config, Effect, Event, Peer};
use stdx::Machine as _;
use types::datastore::{ClusterState, Findings, MemberId, Report, View};

use crate::appliance::Appliance;
use crate::error::{Error, Result, Tried as _};
use crate::limits::EVENTS_MAX;
use crate::program::signal_all_in;
use crate::site::{Options, Site};
use crate::volume::Volume;

mod archiver;
mod checks;
mod import;
mod link;
mod scrub;
mod status;
mod worker;

/// The state machine's latest outputs. Each replaces the previous one, so nothing queues.
#[derive(Clone, Debug)]
struct Latest {
    view: Option<Arc<View>>,
    order: (u64, Config),
    pool: Option<String>,
    report: Option<Report>,
    /// With a number that grows each time that it is to be sent.
    proposal: (u64, Option<(u64, ClusterState)>),
    /// The revisions of the desired state that the database and the pool have applied.
    database_revision: u64,
    pool_revision: u64,
    /// Whether a scrub has found damage since the last copy.
    is_damaged: bool,
    /// See [`Report::checked_revision`].
    checked_revision: u64,
    /// See [`Report::check_error`].
    check_error: Option<String>,
    /// See [`Report::undo_ms`].
    undo_ms: Option<u64>,
    /// See [`Report::findings`].
    findings: Findings,
}

impl Latest {
    /// The state machine's report, with the progress of the other threads.
    fn full_report(&self) -> Option<Report> {
        let applied_revision = Some(self.database_revision.min(self.pool_revision));
        Some(Report {
            applied_revision,
            checked_revision: Some(self.checked_revision),
            damaged: self.is_damaged,
            check_error: self.check_error.clone(),
            undo_ms: self.undo_ms,
            findings: self.findings.clone(),
            ..self.report.clone()?
        })
    }
}

/// The state that a member's threads share.
#[derive(Debug)]
struct SharedState {
    options: Arc<Options>,
    me: MemberId,
    run: u64,
    latest: Mutex<Latest>,
    changed: Condvar,
    events: SyncSender<Result<Event>>,
}

impl SharedState {
    fn post(&self, change: impl FnOnce(&mut Latest)) {
        change(&mut self.latest.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_all();
    }

    /// Return the latest outputs once they satisfy the predicate or `limit` has passed, and clear the superseded flag
    /// of `site`.
    fn take(&self, site: &Site, limit: Duration, is_new: impl Fn(&Latest) -> bool) -> Latest {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let (latest, _) = self
            .changed
            .wait_timeout_while(latest, limit, |latest| !is_new(latest))
            .unwrap_or_else(PoisonError::into_inner);
        site.superseded.store(false, Ordering::SeqCst);
        latest.clone()
    }

    fn tell(&self, event: Event) {
        // Nobody listens when the job ends.
        let _ = self.events.send(Ok(event));
    }

    /// Start a thread with a site of its own. The job ends if it fails.
    fn spawn(
        self: &Arc<SharedState>,
        name: &str,
        body: impl FnOnce(&Arc<SharedState>, &Site) -> Result<()> + Send + 'static,
    ) -> Result<Site> {
        let shared = Arc::clone(self);
        let site = Site::new(&self.options).of_member(self.me);
        let own = site.clone();
        let run = move || body(&shared, &own).unwrap_or_else(|error| drop(shared.events.send(Err(error))));
        os::thread::spawn(name, run).tried("start a thread").map(|_| site)
    }
}

/// Logs each distinct failure of a retried operation once.
#[derive(Debug, Default)]
struct FailureLog(Option<String>);

impl FailureLog {
    fn note<T>(&mut self, with: &str, result: Result<T>) -> Option<T> {
        let now = result
            .as_ref()
            .err()
            .filter(|error| !matches!(error, Error::Superseded))
            .map(|error| os::text::chain(error));
        if let Some(error) = now.as_ref().filter(|_| now != self.0) {
            log::warn!(with, error:% = error; "operation failed; retrying");
        }
        self.0 = now;
        result.ok()
    }

    /// Write the last failure to a file for tools. The file is empty after a success.
    fn keep(&self, path: &std::path::Path) {
        // The log has it in any case.
        let _ = crate::site::write(path, self.0.as_deref().unwrap_or_default());
    }
}

/// Run a member until shutdown is requested and its role has been handed over.
///
/// # Errors
/// When the volume cannot be used, or its copy is lost. The host then starts the job again.
pub fn run<A: Appliance>(options: Options, shutdown: &Shutdown) -> Result<()> {
    let volume = Volume::open(&options.volume, A::VITAL)?;
    let me = MemberId { seat: options.seat, copy: volume.copy };
    log::info!(member:% = me; "member starting");
    let (mut peer, (events, inbox)) = (Peer::new(me, volume.epoch), sync_channel(EVENTS_MAX));
    let latest = Mutex::new(Latest {
        view: None,
        order: (0, Config::Fenced),
        pool: None,
        report: None,
        proposal: (0, None),
        database_revision: 0,
        pool_revision: 0,
        is_damaged: false,
        checked_revision: 0,
        check_error: None,
        undo_ms: None,
        findings: Findings::default(),
    });
    let shared = Arc::new(SharedState {
        options: Arc::new(options),
        me,
        run: os::entropy::seed(),
        latest,
        changed: Condvar::new(),
        events,
    });
    let worker = shared.spawn("worker", |shared, site| worker::run::<A>(shared, site, volume))?;
    let pool = shared.spawn("pool", worker::pool::<A>)?;
    let awaiting = worker.clone();
    shared.spawn("beat", move |shared, site| link::beat(shared, site, &awaiting))?;
    shared.spawn("watch", link::watch)?;
    shared.spawn("archiver", archiver::run::<A>)?;
    shared.spawn("scrub", scrub::run::<A>)?;
    shared.spawn("checks", checks::run::<A>)?;
    shared.spawn("status", status::serve::<A>)?;
    let (mut event, mut effects) = (Event::Tick, Vec::new());
    loop {
        let now = os::clock::now();
        if let Event::View(view, _) = &event {
            shared.post(|latest| latest.view = Some(view.clone().into()));
        }
        for event in [event].into_iter().chain(shutdown.asked().then_some(Event::Leave)) {
            peer.handle(now, event, &mut effects);
        }
        for effect in effects.drain(..) {
            match effect {
                Effect::Exit => return Ok(()),
                Effect::Order(number, config) => {
                    log::info!(order:? = config; "changing the database's state");
                    if config == Config::Fenced {
                        // Not left to the worker, which may be waiting for the database.
                        signal_all_in(&worker.database(), A::FENCE_SIGNAL);
                    }
                    shared.post(|latest| {
                        latest.order = (number, config);
                        worker.superseded.store(true, Ordering::SeqCst);
                    });
                }
                Effect::Pool(primary) => shared.post(|latest| {
                    latest.pool = primary;
                    pool.superseded.store(true, Ordering::SeqCst);
                }),
                Effect::Announce(report) => shared.post(|latest| {
                    // The archiver maintains these fields.
                    let Report { backup_error, backup_ms, .. } = latest.report.take().unwrap_or_default();
                    latest.report = Some(Report {
                        backup_error,
                        backup_ms,
                        applies_settings: true,
                        can_replicate: true,
                        applies_locale: true,
                        ..*report
                    });
                }),
                Effect::Propose(revision, state) => {
                    shared.post(|latest| latest.proposal = (latest.proposal.0 + 1, Some((revision, state))))
                }
            }
        }
        event = inbox.recv_timeout(peer.deadline().unwrap_or(now).since(now)).unwrap_or(Ok(Event::Tick))?;
    }
}
