//! The deployer: one thread that mirrors the cell and, while it is the leader, advances every deployment.
//!
//! It decides nothing: `controller_core::deployment` receives the observed state and returns effects. Each effect is one transaction
//! that fails if this controller is no longer the leader or observed an older formation.

mod execute;
mod inspections;
mod leaders;
mod log_tail;
mod mirror;
mod routers;
mod running;
mod stray_data;
mod undo;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use api::controller::{ScaleRequest, ScaleState};
use api::objects::{ACTIVE_DEPLOYMENTS, QUEUED_DEPLOYMENTS, QUEUED_SCALES, QueuedScale, SCALES, WATCHED_DEPLOYMENTS};
use controller_core::deployment::Reason;
use controller_core::verdict::Finding;
use store_client::WatchEvent;
use store_client::table::{Row, TableEvent};
use types::{ApiError, Code, DeploymentId};

use self::inspections::Inspections;
use self::mirror::Mirror;
use self::routers::Routers;
use self::running::Running;
use self::watch::Watches;
use crate::changes::{exits, formations};
use crate::limits::INBOX_MAX;
use crate::loops::leader::Leading;
use crate::records::change::{By, Change, json, now_text};
use crate::records::deployments::event_of;
use crate::records::state::Controller;
use crate::records::watch::forward;

/// How long to wait after a transaction that was refused or not answered.
const AGAIN: Duration = Duration::from_millis(200);

/// How long the thread waits at most before it looks whether it is to end.
const LOOK: Duration = Duration::from_millis(500);

/// The same while there is nothing to deploy, scale or watch.
const IDLE_LOOK: Duration = Duration::from_secs(2);

enum Message {
    Cell(WatchEvent<mirror::CellRow>),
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
    Inspected(inspections::Report),
    Elected(Leading),
}

struct Deployer {
    controller: Arc<Controller>,
    leading: Option<Leading>,
    mirror: Mirror,
    routers: Routers,
    active: BTreeMap<String, Row<DeploymentId>>,
    queued: BTreeMap<String, Row<DeploymentId>>,
    scales: BTreeMap<String, Row<ScaleRequest>>,
    /// Changes of counts that wait for the end of an app's deployments.
    waiting: BTreeMap<String, Row<QueuedScale>>,
    running: BTreeMap<String, Running>,
    watches: Watches,
    inspections: Inspections,
    tell: SyncSender<Message>,
}

/// Start the thread, which runs until the shutdown. The returned function passes it a term.
pub(crate) fn start(controller: &Arc<Controller>) -> std::io::Result<impl Fn(Leading) + use<>> {
    let (tell, inbox) = sync_channel(INBOX_MAX);
    follow(controller, &tell)?;
    let reports = tell.clone();
    let mut deployer = Deployer {
        controller: Arc::clone(controller),
        leading: None,
        mirror: Mirror::default(),
        routers: Routers::default(),
        active: BTreeMap::new(),
        queued: BTreeMap::new(),
        scales: BTreeMap::new(),
        waiting: BTreeMap::new(),
        running: BTreeMap::new(),
        watches: Watches::default(),
        inspections: Inspections::new(Arc::new(move |report| drop(reports.send(Message::Inspected(report))))),
        tell: tell.clone(),
    };
    os::thread::spawn("deployer", move || deployer.work(&inbox))?;
    Ok(move |leading| drop(tell.send(Message::Elected(leading))))
}

fn follow(controller: &Arc<Controller>, tell: &SyncSender<Message>) -> std::io::Result<()> {
    let (store, shutdown) = (&controller.store, &controller.shutdown);
    let cell = store.watch("cell/", shutdown).without_state_of(api::cell::ENDED.prefix());
    let cell = cell.keeping(|record| mirror::CellRow::of(&record));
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
    threads.into_iter().collect()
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
            if self.leading.take_if(|leading| leading.has_ended()).is_some() {
                self.running.clear();
            }
            // The mirror must have all writes of earlier leaders.
            let is_ready = |leading: &Leading| self.mirror.caught_up(leading.since) && self.routers.ready();
            if let Some(Leading { controller, .. }) = self.leading.clone().filter(is_ready) {
                let apps = self.active.keys().chain(self.watches.apps()).collect();
                if let Err(error) = self.mirror.follow(&controller.store, &apps) {
                    log::warn!(error:% = os::text::chain(&error); "failed to read ended jobs; retrying");
                    controller.shutdown.wait_for(AGAIN);
                    continue;
                }
                self.advance(&controller);
                self.adopt(&controller);
                self.inspect(&controller);
                self.step_all(&controller);
                self.rescale(&controller);
                self.complete_scales(&controller);
                self.count_exits(&controller);
                self.watches.look(&controller, &self.mirror, &self.inspections);
            }
        }
    }

    fn wait(&self) -> Duration {
        let now = os::clock::now();
        let deadlines = self.running.values().filter_map(Running::deadline);
        let has_rows =
            !(self.active.is_empty() && self.queued.is_empty() && self.scales.is_empty() && self.waiting.is_empty());
        if !has_rows && self.watches.apps().next().is_none() {
            return os::clock::until_turn(IDLE_LOOK);
        }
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
            Message::Inspected(report) => self.inspections.receive(report),
            Message::Elected(leading) => {
                self.leading = Some(leading);
                self.inspections.clear();
                self.watches.clear_records();
                self.running.clear();
            }
        }
    }

    /// Take the jobs that are not replaced out of their formations. A deployment first needs to see them.
    fn count_exits(&self, controller: &Controller) {
        for (claim, status) in self.mirror.exited() {
            if !self.active.contains_key(claim.value.spec.app.as_str())
                && let Err(error) = exits::record(controller, claim, status)
            {
                log::warn!(job:% = claim.value.job, error:% = error; "failed to record an exit; retrying");
            }
        }
    }

    /// Begin with those that waited for a deployment that has ended.
    fn advance(&mut self, controller: &Controller) {
        let mut seen = BTreeSet::new();
        let first = self.queued.values().filter(|row| seen.insert(app_of(&row.id)));
        let due: Vec<Row<DeploymentId>> =
            first.filter(|row| !self.active.contains_key(app_of(&row.id))).cloned().collect();
        for row in due {
            match execute::advance(controller, &row) {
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
    fn adopt(&mut self, controller: &Controller) {
        self.running.retain(|app, running| self.active.get(app).is_some_and(|row| row.value == running.record.id));
        for (app, row) in &self.active {
            let known = self.running.get(app).is_some_and(|running| running.active.revision >= row.revision);
            if known {
                continue;
            }
            match Running::load(controller, row) {
                Ok(running) => drop(self.running.insert(app.clone(), running)),
                Err(error) => {
                    log::warn!(deployment:% = row.value, error:% = error; "failed to adopt a deployment; retrying");
                }
            }
        }
    }

    /// Compare the new releases with the old ones, and withdraw the broken ones whose deployments are in progress.
    fn inspect(&mut self, controller: &Arc<Controller>) {
        let context = running::Context { controller, mirror: &self.mirror, routers: &self.routers, tell: &self.tell };
        if self.inspections.evaluate(controller, &self.mirror) {
            for running in self.running.values_mut().filter(|running| inspections::applies_to(&running.record)) {
                if let Some(Finding::Broken(summary, job)) = self.inspections.finding(&running.record.id).cloned() {
                    running.withdraw(&context, Reason::Worse { summary, job });
                }
            }
        }
        let active =
            self.running.values().map(|running| &running.record).filter(|record| inspections::applies_to(record));
        self.watches.read_records(controller);
        self.inspections.follow(controller, active.chain(self.watches.records()));
    }

    fn step_all(&mut self, controller: &Arc<Controller>) {
        let apps: Vec<String> = self.running.keys().cloned().collect();
        let now = os::clock::now();
        for app in apps {
            let Some(mut running) = self.running.remove(&app) else { continue };
            if running.retry_at.is_none_or(|at| now >= at) {
                running.retry_at = None;
                let context =
                    running::Context { controller, mirror: &self.mirror, routers: &self.routers, tell: &self.tell };
                running.go_on(&context);
            }
            if !running.ended() {
                self.running.insert(app, running);
            }
        }
    }

    /// Make the changes of counts that waited for deployments, where there are none any more.
    fn rescale(&mut self, controller: &Controller) {
        let (active, queued) = (&self.active, &self.queued);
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
    fn complete_scales(&mut self, controller: &Controller) {
        let done: Vec<Row<ScaleRequest>> =
            self.scales.values().filter(|row| self.mirror.reached(&self.routers, row)).cloned().collect();
        for row in done {
            match Self::complete_scale(controller, &row) {
                Ok(()) => drop(self.scales.remove(&row.id)),
                Err(error) => {
                    log::debug!(scale:% = row.value.id, error:% = error; "failed to complete a scale request; retrying");
                }
            }
        }
    }

    fn complete_scale(controller: &Controller, row: &Row<ScaleRequest>) -> Result<(), ApiError> {
        let id: Vec<&str> = row.id.split('/').collect();
        controller.writer.commit(By::Platform, || {
            let same = SCALES.get(&controller.store, &id)?.is_some_and(|now| now.value.id == row.value.id);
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
