//! A thread that watches the routers' reports, and scales process types that sleep when idle or follow their load.
//!
//! Every controller runs it; concurrent identical changes are applied once.

mod inspector;
mod previews;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use api::discovery::{LOADS, Load};
use api::objects::{APPS, FORMATIONS};
use controller_core::sleep::{Action, Rest, Seen};
use stdx::Instant;
use store_client::table::{Row, RowChange, TableEvent};
use types::app::App;
use types::{ApiError, AppId, ProcessType, ServiceName};

use crate::changes;
use crate::changes::deployments::wake;
use crate::limits::INBOX_MAX;
use crate::loops::autoscale::Scalers;
use crate::loops::leader::Leading;
use crate::records::formations;
use crate::records::state::Controller;
use crate::records::watch::forward;

/// How often all are looked at. Who waits is seen to at once.
const LOOK: Duration = Duration::from_secs(5);

/// How soon a change that was refused is tried again: a deployment may be under way.
const AGAIN: Duration = Duration::from_millis(300);

enum Message {
    Apps(TableEvent<App>),
    Formations(TableEvent<()>),
    Loads(TableEvent<Load>),
    Elected(Leading),
    /// Whether the jobs may stop.
    Inspected(Box<inspector::Question>, bool),
}

struct Sleeper {
    controller: Arc<Controller>,
    apps: BTreeMap<String, Row<App>>,
    loads: BTreeMap<String, Row<Load>>,
    rests: BTreeMap<(AppId, ProcessType), Rest>,
    /// The services of the apps that were wholly asleep at the last look, by app id. Until such an app or one of its formations
    /// changes, only a waiting request is a reason to read it again.
    asleep: BTreeMap<String, Vec<ServiceName>>,
    previews: previews::Previews,
    inspector: SyncSender<inspector::Question>,
    /// Only the leader follows loads: two that follow the same one would scale twice for it.
    scalers: Option<(Leading, Scalers)>,
    scale_at: Instant,
}

/// Start the thread, which runs until the shutdown. The returned function passes it a term.
pub(crate) fn start(controller: &Arc<Controller>) -> std::io::Result<impl Fn(Leading) + use<>> {
    let (tell, inbox) = sync_channel(INBOX_MAX);
    let (store, shutdown) = (&controller.store, &controller.shutdown);
    let is_watched = |app: &App| !app.wake.is_empty() || !app.autoscale.is_empty() || app.preview.is_some();
    let apps = APPS.watch(store, &[], shutdown).keeping(move |row| Some(row.value).filter(is_watched));
    forward("watch-apps", apps.map(Message::Apps), tell.clone(), shutdown)?;
    let formations = FORMATIONS.watch(store, &[], shutdown).keeping(|_| Some(()));
    forward("watch-counts", formations.map(Message::Formations), tell.clone(), shutdown)?;
    forward("watch-loads", LOADS.watch(store, &[], shutdown).map(Message::Loads), tell.clone(), shutdown)?;
    let sleeper = Sleeper {
        controller: Arc::clone(controller),
        apps: BTreeMap::new(),
        loads: BTreeMap::new(),
        rests: BTreeMap::new(),
        asleep: BTreeMap::new(),
        previews: previews::Previews::default(),
        inspector: inspector::start(Arc::clone(controller), tell.clone())?,
        scalers: None,
        scale_at: Instant::START,
    };
    os::thread::spawn("sleeper", move || sleeper.work(&inbox))?;
    Ok(move |leading| drop(tell.send(Message::Elected(leading))))
}

impl Sleeper {
    fn work(mut self, inbox: &Receiver<Message>) {
        let mut due = os::clock::now().after(LOOK);
        while !self.controller.shutdown.asked() {
            match inbox.recv_timeout(due.since(os::clock::now())) {
                Ok(message) => {
                    self.take(message);
                    while let Ok(more) = inbox.try_recv() {
                        self.take(more);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let (now, waits) = (os::clock::now(), self.loads.values().any(|row| row.value.waiting > 0));
            if now >= self.scale_at {
                self.scale_at = now.after(LOOK);
                self.scale(now);
            }
            if now >= due || waits {
                let pause = if self.look_at_all(now) { LOOK } else { AGAIN };
                due = now.after(pause);
            }
        }
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Apps(event) => {
                self.forget_changed(&event);
                event.apply(&mut self.apps);
            }
            Message::Formations(event) => self.forget_changed(&event),
            Message::Loads(event) => drop(event.apply(&mut self.loads)),
            Message::Elected(leading) => self.scalers = Some((leading, Scalers::default())),
            Message::Inspected(question, may_stop) => {
                if let Some(rest) = self.rests.get_mut(&(question.app.id, question.kind)) {
                    rest.inspected(os::clock::now(), question.since, may_stop);
                }
            }
        }
    }

    /// Have the next look read the apps whose rows have changed. The id of such a row begins with that of its app.
    fn forget_changed<T>(&mut self, event: &TableEvent<T>) {
        let TableEvent::Changes { changes, .. } = event else { return self.asleep.clear() };
        for RowChange::Put(Row { id, .. }) | RowChange::Deleted { id, .. } in changes {
            self.asleep.remove(id.split('/').next().unwrap_or(id));
        }
    }

    fn stays_asleep(&self, app: &App) -> bool {
        let is_wanted = |service| self.loads_of(service).any(|load| load.waiting > 0);
        self.asleep.get(app.id.as_str()).is_some_and(|services| !services.iter().any(is_wanted))
    }

    /// Have counts follow their load.
    fn scale(&mut self, now: Instant) {
        let apps: Vec<App> =
            self.apps.values().map(|row| &row.value).filter(|app| !app.autoscale.is_empty()).cloned().collect();
        let Some((leading, mut scalers)) = self.scalers.take().filter(|(leading, _)| !leading.has_ended()) else {
            return;
        };
        let in_flight = |service: &ServiceName| self.loads_of(service).map(|load| load.in_flight_milli).sum();
        if let Err(error) = scalers.look(now, &leading.controller, &apps, in_flight) {
            log::debug!(error:% = error; "failed to check loads; retrying");
        }
        self.scalers = Some((leading, scalers));
    }

    /// Each router's report on a service.
    fn loads_of(&self, service: &ServiceName) -> impl Iterator<Item = &Load> {
        let prefix = format!("{service}/");
        let rows = self.loads.range(prefix.clone()..).take_while(move |(id, _)| id.starts_with(&prefix));
        rows.map(|(_, row)| &row.value)
    }

    /// Whether nothing is left to be tried again.
    fn look_at_all(&mut self, now: Instant) -> bool {
        let all = self.apps.values().map(|row| &row.value);
        let mut all_done = self.previews.check(now, &self.controller, all.clone(), &self.loads);
        let may_sleep = |app: &App| !app.wake.is_empty() && !app.is_sleeping_preview();
        let apps: Vec<App> = all.filter(|app| may_sleep(app) && !self.stays_asleep(app)).cloned().collect();
        self.rests.retain(|(id, kind), _| {
            self.apps.get(id.as_str()).is_some_and(|row| may_sleep(&row.value) && row.value.wake.contains_key(kind))
        });
        for app in &apps {
            if let Err(error) = self.look_at(now, app) {
                all_done = false;
                log::debug!(app:% = app.name, error:% = error; "failed to wake or idle an app; retrying");
            }
        }
        all_done
    }

    fn look_at(&mut self, now: Instant, app: &App) -> Result<(), ApiError> {
        let Some(release) = &app.release else { return Ok(()) };
        let release = self.controller.release(release.as_str())?.value;
        let formation = FORMATIONS.get(&self.controller.store, &[app.id.as_str(), release.id.as_str()])?;
        let counts = formation.map(|row| row.value.processes).unwrap_or_default();
        if app.wake.keys().all(|kind| counts.get(kind).is_none_or(|count| *count == 0)) {
            let services = app.wake.keys().filter_map(|kind| formations::service_of(app, &release, kind));
            self.asleep.insert(app.id.to_string(), services.collect());
        }
        for (kind, wake) in &app.wake {
            let Some(service) = formations::service_of(app, &release, kind) else { continue };
            let seen = self.seen(&service, counts.get(kind).copied().unwrap_or(0));
            let rest = self.rests.entry((app.id.clone(), kind.clone())).or_insert_with(|| Rest::begin(now, seen));
            if let Some(turn) = rest.look(now, wake, seen) {
                self.turn(app, kind, turn)?;
            }
        }
        Ok(())
    }

    fn seen(&self, service: &ServiceName, count: u32) -> Seen {
        self.loads_of(service).fold(Seen { count, ..Seen::default() }, |sum, load| Seen {
            waiting: sum.waiting + load.waiting,
            open: sum.open + load.open,
            requests: sum.requests.saturating_add(load.requests),
            ..sum
        })
    }

    fn turn(&self, app: &App, kind: &ProcessType, turn: Action) -> Result<(), ApiError> {
        let count = match turn {
            Action::Wake(count) => count,
            Action::Inspect(since) => {
                // A question that finds the queue full is asked again.
                let _ = self.inspector.try_send(inspector::Question { app: app.clone(), kind: kind.clone(), since });
                return Ok(());
            }
            Action::Sleep => 0,
        };
        // A deployment counts jobs by itself. What falls asleep meanwhile has time.
        if count > 0 && wake::wake(&self.controller, app, kind, count)? {
            return Ok(());
        }
        changes::formations::adjust(&self.controller, app, kind, count)?;
        log::info!(app:% = app.name, process_type:% = kind, count; "scaled for an incoming request or an idle timeout");
        Ok(())
    }
}
