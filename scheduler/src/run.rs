//! The role's event loop: receives events and commits plans, one at a time.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};

use host_types::{HostId, JobId};
use os::signal::Shutdown;
use rpc_server::serve::ListenError;
use scheduler_core::commit::scope_of;
use scheduler_core::{Execution, Mode, Plan, Scope, Stamp, View};
use stdx::{Backoff, Instant, Rng};
use store_client::{StoreClient, StoreError, Term, WatchEvent};

use crate::leader::{self, Leadership};
use crate::limits::{EVENTS_MAX, REFUSED_RETRY, RETRY};
use crate::{feed, framework, txn};

/// Startup options of the role.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// This scheduler's job, which names its socket and identifies it as leader.
    pub job: JobId,
    /// The name of the leader election. It is `scheduler` except in tests.
    pub name: String,
}

/// A fatal error of the role.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A thread could not be started.
    #[error("start a thread")]
    Thread(#[source] io::Error),
    /// The framework API's socket could not be bound.
    #[error("serve the framework's API")]
    Listen(#[source] ListenError),
}

enum Event {
    Watch(WatchEvent),
    /// A term has begun or ended.
    Leadership(Option<Box<Leadership>>),
}

/// Schedule until `shutdown`.
///
/// # Errors
/// If it cannot start. Once started, it outlasts any store failure.
pub fn run(options: Options, shutdown: Shutdown) -> Result<(), RunError> {
    let store = StoreClient::new(&host_api::paths::store_socket(&options.run_dir));
    let listening = framework::listen(&options, &store, &shutdown).map_err(RunError::Listen)?;
    let (sender, events) = sync_channel(EVENTS_MAX);
    watch(&store, sender.clone(), &shutdown).map_err(RunError::Thread)?;
    let mut scheduler = Scheduler::new(&options);
    let election = os::thread::spawn("election", {
        let shutdown = shutdown.clone();
        // The receiver is gone during shutdown.
        move || {
            leader::campaign(&options.name, options.job, &store, &shutdown, |term| {
                drop(sender.send(Event::Leadership(term.map(Box::new))))
            })
        }
    })
    .map_err(RunError::Thread)?;
    scheduler.serve(&events, &shutdown);
    drop(events);
    // The next leader need not wait for the lease to expire.
    let _ = election.join();
    listening.finish();
    Ok(())
}

/// Feed the watch into the channel until the shutdown ends it.
fn watch(store: &StoreClient, sender: SyncSender<Event>, shutdown: &Shutdown) -> io::Result<()> {
    let watch = store.watch(feed::PREFIX, shutdown);
    os::thread::spawn("cell-watch", move || {
        for event in watch {
            if sender.send(Event::Watch(event)).is_err() {
                return;
            }
        }
    })
    .map(drop)
}

fn empty_view() -> View {
    let mut view = View::new();
    view.desired.set_timetable(calendar::timetable::next);
    view
}

struct Scheduler {
    name: String,
    host: Option<HostId>,
    leadership: Option<Leadership>,
    view: View,
    rng: Rng,
    /// The view's revision.
    revision: u64,
    /// The revision that the view must reach before the next plan.
    wait_for: u64,
    /// After a refusal or a failure: not before this moment, unless the view moved on.
    hold: Option<Instant>,
    retry: Backoff,
}

impl Scheduler {
    fn new(options: &Options) -> Scheduler {
        Scheduler {
            name: options.name.clone(),
            leadership: None,
            host: options.job.host(),
            view: empty_view(),
            rng: Rng::new(os::entropy::seed()),
            revision: 0,
            wait_for: u64::MAX, // Nothing is known before the first reset.
            hold: None,
            retry: Backoff::new(RETRY.0, RETRY.1),
        }
    }

    fn serve(&mut self, events: &Receiver<Event>, shutdown: &Shutdown) {
        while !shutdown.asked() {
            match self.receive(events) {
                Ok(Some(event)) => {
                    self.take(event);
                    // Apply all queued events before planning.
                    while let Ok(event) = events.try_recv() {
                        self.take(event);
                    }
                }
                Ok(None) => {}
                Err(_) => return,
            }
            if !shutdown.asked() {
                self.act();
            }
        }
    }

    fn receive(&self, events: &Receiver<Event>) -> Result<Option<Event>, TryRecvError> {
        let Some(due) = self.due() else { return events.recv().map(Some).map_err(|_| TryRecvError::Disconnected) };
        match events.recv_timeout(due.since(os::clock::now())) {
            Ok(event) => Ok(Some(event)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(TryRecvError::Disconnected),
        }
    }

    /// The next deadline that no event triggers. A scheduler that is not the leader, or whose view lags its own commit,
    /// waits only for events: an overdue deadline would otherwise make the loop spin.
    fn due(&self) -> Option<Instant> {
        if self.revision < self.wait_for {
            return None;
        }
        self.hold.or_else(|| self.leadership.as_ref().and_then(|_| self.view.deadline()))
    }

    fn take(&mut self, event: Event) {
        let now = os::clock::now();
        match event {
            Event::Leadership(leadership) => {
                self.leadership = leadership.map(|leadership| *leadership);
                // Errors in one term do not apply to the next.
                self.retry.reset();
                self.hold = None;
            }
            Event::Watch(WatchEvent::Reset { records, revision }) => {
                self.view = empty_view();
                for change in records.iter().filter_map(feed::put) {
                    self.view.apply(now, change);
                }
                self.revision = revision;
                self.wait_for = 0;
                self.hold = None;
                log::info!(revision, claims = self.view.cell.claim_count(); "loaded the cell state");
            }
            Event::Watch(WatchEvent::Changes { changes, revision }) => {
                for change in changes.iter().filter_map(feed::changed) {
                    self.view.apply(now, change);
                }
                self.revision = revision;
                if self.retry.attempts() == 0 {
                    self.hold = None;
                }
            }
        }
    }

    fn act(&mut self) {
        let now = os::clock::now();
        if self.revision < self.wait_for || self.hold.is_some_and(|until| now < until) {
            return;
        }
        self.hold = None;
        match self.decide(now) {
            Ok(()) => self.retry.reset(),
            Err(error) => {
                let wait = self.retry.next(&mut self.rng);
                log::warn!(error:% = os::text::chain(&error), wait:? = wait; "commit failed");
                // It is unknown how much was committed, so plan everything again.
                self.view.touch(Scope::All);
                self.hold = Some(now.after(wait));
            }
        }
    }

    /// Leave the leadership to a scheduler on a fit host: a store member with a full disk refuses new claims.
    fn yield_if_unfit(&mut self, now: Instant) {
        let cell = &self.view.cell;
        let host = self.host.as_ref().and_then(|host| cell.host_ix(host));
        if !host.is_some_and(|host| cell.avoids(host, &|_| true, now)) {
            self.leadership.iter_mut().for_each(|leadership| leadership.is_last_resort = false);
        } else if let Some(leadership) = self.leadership.take_if(|leadership| !leadership.is_last_resort) {
            log::info!(scheduler:% = self.name; "resigned, because this host is unfit");
            leadership.yielded.ask();
        }
    }

    fn decide(&mut self, now: Instant) -> Result<(), StoreError> {
        self.yield_if_unfit(now);
        let Some(term) = self.leadership.as_ref().map(|leadership| leadership.term.clone()) else { return Ok(()) };
        if self.revision < term.since() {
            // Wait until the view includes the previous leader's commits.
            self.wait_for = term.since();
            return Ok(());
        }
        self.view.desired.set_wall(now, os::clock::wall().unix_millis());
        let plan = self.view.plan(now, &mut self.rng);
        if plan.proposals.is_empty() {
            return Ok(());
        }
        self.commit(plan, &term, now)
    }

    fn commit(&mut self, plan: Plan, term: &Term, now: Instant) -> Result<(), StoreError> {
        let stamp = Stamp { wall_ms: os::clock::wall().unix_millis(), leads_since: Some(term.since()) };
        let mut execution = Execution::new(&self.view.cell, plan, Mode::Incremental, stamp);
        txn::execute(term.store(), &mut execution)?;
        self.wait_for = self.wait_for.max(execution.revision());
        for step in execution.committed().iter().flat_map(|proposal| &proposal.steps) {
            log::info!(action:? = Brief(&step.action), why:% = step.why; "committed");
        }
        if !execution.refused().is_empty() {
            log::debug!(proposals = execution.refused().len(); "refused; planning again");
            self.view.touch(scope_of(execution.refused()));
            self.hold = Some(now.after(REFUSED_RETRY));
        }
        Ok(())
    }
}

/// An action for a log line: its kind and job, but never a specification, which holds the app's secrets.
struct Brief<'a>(&'a scheduler_core::Action);

impl std::fmt::Debug for Brief<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use scheduler_core::Action;
        match self.0 {
            Action::Place { job, spec, .. } => write!(f, "place {job} {} {}", spec.app_name, spec.process_type),
            Action::Stop { job, .. } => write!(f, "stop {job}"),
            Action::End { record, .. } => write!(f, "end {}: {}", record.job, record.reason),
            Action::Settle { one_off, .. } => write!(f, "settle {}", one_off.id.uuid()),
            Action::Close { id, .. } => write!(f, "close {}", id.uuid()),
            Action::Advance { progress, taken, begun, .. } => {
                write!(f, "task {}: {} ended, {} started", progress.task, taken.len(), begun.len())
            }
            Action::Answer { app, process_type, .. } => write!(f, "answer the choice for {app} {process_type}"),
            Action::Sweep { job, .. } => write!(f, "sweep {job}"),
            Action::Forget { job, .. } => write!(f, "forget {job}"),
            Action::Report(trouble) => write!(f, "report {} {}", trouble.app, trouble.release),
            Action::Clear { app, release } => write!(f, "clear {app} {release}"),
        }
    }
}

#[cfg(test)]
mod tests;
