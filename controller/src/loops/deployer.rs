//! The deployer: one thread that mirrors the cell and, while it is the leader, advances every deployment.
//!
//! It decides nothing: `controller_core::deployment` receives the observed state and returns effects. Each effect is one transaction
//! that fails if this controller is no longer the leader or observed an older formation.

mod execute;
mod leaders;
mod log_tail;
mod mirror;
mod routers;
mod running;
mod stray_data;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use api::cell::{LEADERS, Leader};
use api::controller::{ScaleRequest, ScaleState};
use api::objects::{ACTIVE_DEPLOYMENTS, QUEUED_DEPLOYMENTS, QUEUED_SCALES, QueuedScale, SCALES, WATCHED_DEPLOYMENTS};
use stdx::Instant;
use store_client::table::{Row, TableEvent};
use store_client::{LeaseKeeper, Repeat, Txn, WatchEvent};
use types::{ApiError, Code, DeploymentId};

use self::mirror::Mirror;
use self::routers::Routers;
use self::running::Running;
use self::watch::Watches;
use crate::changes::formations;
use crate::limits::{INBOX_MAX, LEADER_TTL};
use crate::loops::watch::forward;
use crate::records::change::{By, Change, json, now_text};
use crate::records::cluster::leader::LEADER;
use crate::records::deployments::event_of;
use crate::records::state::Controller;

/// How long to wait after a transaction that was refused or not answered.
const AGAIN: Duration = Duration::from_millis(200);

/// How long the thread waits at most before it looks whether it is to end.
const LOOK: Duration = Duration::from_millis(500);

enum Message {
    Cell(WatchEvent),
    Discovery(WatchEvent),
    Active(TableEvent<DeploymentId>),
    Queued(TableEvent<DeploymentId>),
    Scales(TableEvent<ScaleRequest>),
    Waiting(TableEvent<QueuedScale>),
    Watched(TableEvent<types::rollout::Watch>),
    /// The error of a deployment, with the last lines of the job that it goes back for.
    LogTail(DeploymentId, String),
    /// The warnings about the data of a deployment's old jobs.
    StrayData(DeploymentId, Vec<String>),
    LeaseLost,
}

struct Deployer {
    controller: Arc<Controller>,
    lease: LeaseKeeper,
    mirror: Mirror,
    routers: Routers,
    active: BTreeMap<String, Row<DeploymentId>>,
    queued: BTreeMap<String, Row<DeploymentId>>,
    scales: BTreeMap<String, Row<ScaleRequest>>,
    /// Changes of counts that wait for the end of an app's deployments.
    waiting: BTreeMap<String, Row<QueuedScale>>,
    running: BTreeMap<String, Running>,
    watches: Watches,
    tell: SyncSender<Message>,
    /// The revision at which our leader's key was made, while we lead.
    leads: Option<u64>,
    lead_at: Instant,
}

/// Run until the shutdown.
pub(crate) fn run(controller: &Arc<Controller>) -> Result<(), ApiError> {
    let (tell, inbox) = sync_channel(INBOX_MAX);
    let lost = tell.clone();
    // A full inbox means that the thread is about to look anyway.
    let renewed = move |_| {
        let _ = lost.try_send(Message::LeaseLost);
        Ok(())
    };
    let lease = LeaseKeeper::start(&controller.store, LEADER_TTL, &controller.shutdown, renewed)?;
    follow(controller, &tell)?;
    let mut deployer = Deployer {
        controller: Arc::clone(controller),
        lease,
        mirror: Mirror::default(),
        routers: Routers::default(),
        active: BTreeMap::new(),
        queued: BTreeMap::new(),
        scales: BTreeMap::new(),
        waiting: BTreeMap::new(),
        running: BTreeMap::new(),
        watches: Watches::default(),
        tell,
        leads: None,
        lead_at: Instant::START,
    };
    deployer.work(&inbox);
    Ok(())
}

fn follow(controller: &Arc<Controller>, tell: &SyncSender<Message>) -> Result<(), ApiError> {
    let (store, shutdown) = (&controller.store, &controller.shutdown);
    let cell = store.watch("cell/", shutdown);
    let discovery = store.watch(routers::PREFIX, shutdown);
    let active = ACTIVE_DEPLOYMENTS.watch(store, &[], shutdown);
    let queued = QUEUED_DEPLOYMENTS.watch(store, &[], shutdown);
    let scales = SCALES.watch(store, &[], shutdown);
    let waiting = QUEUED_SCALES.watch(store, &[], shutdown);
    let watched = WATCHED_DEPLOYMENTS.watch(store, &[], shutdown);
    let threads = [
        forward("watch-watched", watched.map(Message::Watched), tell.clone(), shutdown),
        forward("watch-cell", cell.map(Message::Cell), tell.clone(), shutdown),
        forward("watch-routers", discovery.map(Message::Discovery), tell.clone(), shutdown),
        forward("watch-deploys", active.map(Message::Active), tell.clone(), shutdown),
        forward("watch-queues", queued.map(Message::Queued), tell.clone(), shutdown),
        forward("watch-scales", scales.map(Message::Scales), tell.clone(), shutdown),
        forward("watch-waiting", waiting.map(Message::Waiting), tell.clone(), shutdown),
    ];
    threads
        .into_iter()
        .collect::<std::io::Result<()>>()
        .map_err(|error| ApiError::retryable(Code::Unavailable, format!("failed to start a watch thread: {error}")))
}

/// Of which app a deployment waits.
fn app_of(queued: &str) -> &str {
    queued.split('/').next().unwrap_or_default()
}

impl Deployer {
    fn work(&mut self, inbox: &Receiver<Message>) {
        while !self.controller.shutdown.asked() {
            match inbox.recv_timeout(self.wait()) {
                Ok(message) => {
                    self.take(message);
                    while let Ok(more) = inbox.try_recv() {
                        self.take(more);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.lead();
            if let Some(term) = self.leads {
                self.advance();
                self.adopt();
                self.step_all();
                self.rescale();
                self.complete_scales();
                self.watches.look(&self.controller, &self.mirror, term);
            }
        }
    }

    fn wait(&self) -> Duration {
        let now = os::clock::now();
        let deadlines = self.running.values().filter_map(Running::deadline);
        let next = deadlines.min().map_or(LOOK, |at| at.since(now));
        next.clamp(Duration::from_millis(1), LOOK)
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Cell(event) => {
                let told = self.mirror.apply(event);
                for job in told {
                    self.controller.event_bus.push(event_of(&job).into());
                }
            }
            Message::Discovery(event) => self.routers.apply(event),
            Message::Active(event) => drop(event.apply(&mut self.active)),
            Message::Queued(event) => drop(event.apply(&mut self.queued)),
            Message::Scales(event) => drop(event.apply(&mut self.scales)),
            Message::Waiting(event) => drop(event.apply(&mut self.waiting)),
            Message::Watched(event) => self.watches.apply(event),
            Message::LogTail(id, text) => {
                // One that has ended meanwhile has waited for them long enough.
                if let Some(running) = self.running.values_mut().find(|running| running.record.id == id) {
                    running.hear(text);
                }
            }
            Message::StrayData(id, warnings) => {
                if let Some(running) = self.running.values_mut().find(|running| running.record.id == id) {
                    (running.search, running.retry_at) = (stray_data::Search::Done(warnings), None);
                }
            }
            Message::LeaseLost => self.step_down(),
        }
    }

    fn step_down(&mut self) {
        if self.leads.take().is_some() {
            log::warn!("another controller may lead now: the lease was lost");
        }
        self.running.clear();
    }

    /// Acquire leadership if it is free. A leader with our own job's name was this controller before a restart.
    fn lead(&mut self) {
        let now = os::clock::now();
        if !self.mirror.ready() || !self.routers.ready() || now < self.lead_at {
            return;
        }
        let seen = self.mirror.leader(LEADER).map(|row| (row.created, row.revision, row.value.job.clone()));
        if let Some(ours) = self.leads {
            let still = match &seen {
                Some((created, revision, _)) => *created == ours || *revision < ours,
                None => !self.mirror.caught_up(ours),
            };
            if still {
                return;
            }
            self.step_down();
        }
        if seen.as_ref().is_some_and(|(_, _, job)| *job != self.controller.job) {
            return;
        }
        self.lead_at = now.after(AGAIN);
        let key = LEADERS.key(&[LEADER]);
        let leader = LEADERS.encode(&Leader { job: self.controller.job.clone() });
        // Made anew, so that its create revision names this term.
        if let Some((_, revision, _)) = seen {
            let gone = Txn::new().if_unchanged(&key, revision).delete(&key);
            if !self.controller.store.txn(gone, Repeat::Harmless).is_ok_and(|outcome| outcome.succeeded) {
                return;
            }
        }
        let txn = Txn::new().if_absent(&key).put_leased(&key, leader, Some(self.lease.id()));
        match self.controller.store.txn(txn, Repeat::Harmful) {
            Ok(outcome) if outcome.succeeded => {
                log::info!(revision = outcome.revision; "leading the deployments");
                self.leads = Some(outcome.revision);
            }
            Ok(_) => {}
            Err(error) => log::debug!(error:% = os::text::chain(&error); "failed to acquire leadership"),
        }
    }

    /// Begin with those that waited for a deployment that has ended.
    fn advance(&mut self) {
        let mut seen = BTreeSet::new();
        let first = self.queued.values().filter(|row| seen.insert(app_of(&row.id)));
        let due: Vec<Row<DeploymentId>> =
            first.filter(|row| !self.active.contains_key(app_of(&row.id))).cloned().collect();
        for row in due {
            match execute::advance(&self.controller, self.leads.unwrap_or(0), &row) {
                // The watch brings what comes next.
                Ok(true) => drop(self.queued.remove(&row.id)),
                // The one before it is still under way, and the watch has not told it yet.
                Ok(false) => {}
                Err(error) => {
                    log::warn!(deployment:% = row.value, error:% = error; "failed to start a deployment; retrying")
                }
            }
        }
    }

    /// Adopt new deployments, and drop those that are gone.
    fn adopt(&mut self) {
        self.running.retain(|app, running| self.active.get(app).is_some_and(|row| row.value == running.record.id));
        for (app, row) in &self.active {
            let known = self.running.get(app).is_some_and(|running| running.active.revision >= row.revision);
            if known {
                continue;
            }
            match Running::load(&self.controller, row) {
                Ok(running) => drop(self.running.insert(app.clone(), running)),
                Err(error) => {
                    log::warn!(deployment:% = row.value, error:% = error; "failed to adopt a deployment; retrying");
                }
            }
        }
    }

    fn step_all(&mut self) {
        let apps: Vec<String> = self.running.keys().cloned().collect();
        let now = os::clock::now();
        for app in apps {
            let Some(mut running) = self.running.remove(&app) else { continue };
            if running.retry_at.is_none_or(|at| now >= at) {
                running.retry_at = None;
                let context = running::Context {
                    controller: &self.controller,
                    mirror: &self.mirror,
                    routers: &self.routers,
                    term: self.leads.unwrap_or(0),
                    tell: &self.tell,
                };
                running.go_on(&context);
            }
            if !running.ended() {
                self.running.insert(app, running);
            }
        }
    }

    /// Make the changes of counts that waited for deployments, where there are none any more.
    fn rescale(&mut self) {
        let (active, queued, controller) = (&self.active, &self.queued, &self.controller);
        self.waiting.retain(|app, _| {
            if active.contains_key(app) || queued.keys().any(|id| app_of(id) == app) {
                return true;
            }
            match formations::scale_queued(controller, app) {
                // The watch tells when it is made.
                Ok(()) => true,
                Err(error) => {
                    log::debug!(app:% = app, error:% = error; "failed to apply a queued scale request; retrying");
                    // An app that is gone wants none.
                    error.code != Code::NotFound
                }
            }
        });
    }

    /// Tell of changes of formations whose jobs are there.
    fn complete_scales(&mut self) {
        let done: Vec<Row<ScaleRequest>> =
            self.scales.values().filter(|row| self.mirror.reached(&self.routers, row)).cloned().collect();
        for row in done {
            match self.complete_scale(&row) {
                Ok(()) => drop(self.scales.remove(&row.id)),
                Err(error) => {
                    log::debug!(scale:% = row.value.id, error:% = error; "failed to complete a scale request; retrying");
                }
            }
        }
    }

    fn complete_scale(&self, row: &Row<ScaleRequest>) -> Result<(), ApiError> {
        let term = self.leads.unwrap_or(0);
        let id: Vec<&str> = row.id.split('/').collect();
        self.controller.writer.commit(By::Platform, || {
            execute::still_leads(&self.controller, term)?;
            let same = SCALES.get(&self.controller.store, &id)?.is_some_and(|now| now.value.id == row.value.id);
            if !same {
                return Ok((Change::new(), ()));
            }
            let complete =
                ScaleRequest { state: ScaleState::Complete, updated_at: Some(now_text()), ..row.value.clone() };
            let change = Change::new().with(|txn| txn.delete(&SCALES.key(&id)));
            Ok((change.tell(Some(&complete.app), "scale_request", &complete.id, json(&complete)), ()))
        })?;
        Ok(())
    }
}
