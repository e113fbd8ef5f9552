//! Follows one connected repository: polls it, stores the progress, and does what [`Tracker`] decides.

use std::collections::BTreeMap;
use std::thread::Scope;
use std::time::Duration;

use api::controller::{self as endpoints, ConnectionRecord, ConnectionState, Previews};
use builder::cancel::Cancel;
use builder::{Context, ForgeJobs};
use forge::messages::{Reported, Snapshot, Target, Work};
use forge::{Action, Ending, Facts, Tracker};
use os::clock;
use stdx::Instant;
use stdx::IntoTree as _;
use types::{ApiError, AppId, Code};

use super::build::{Build, REASON_CHARS_MAX, context_for};
use super::job::Jobs;
use super::verdicts;
use crate::core::takeover::BuildAccess;
use crate::gate::lock;
use crate::mailbox::Mailbox;
use crate::previews;
use crate::receiver::Receiver;

/// The shortest time between the starts of two polls, however many webhooks arrive.
const POLL_GAP: Duration = Duration::from_secs(1);

/// The pause after a failed request to the controller.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which the verdict on a deployed commit is read, until it is final.
const VERDICT_INTERVAL: Duration = Duration::from_secs(5);

/// The connection of the app with this id.
pub(super) fn read(receiver: &Receiver, app: &str) -> Result<Option<ConnectionRecord>, ApiError> {
    Ok(receiver.builder.controller.call_query(&endpoints::CONNECTION_RECORDS, &[], &[("app", app)], &())?.pop())
}

/// Runs until the app is disconnected or the receiver stops.
pub(super) fn run(receiver: &Receiver, app: &AppId, mailbox: &Mailbox) {
    let specs = &ForgeJobs::default();
    loop {
        let (asked, is_stopping) = mailbox.post(|mail| (mail.asked, mail.is_stopping));
        let has_turn = *lock(&receiver.turn) == BuildAccess::Granted;
        let connection = (has_turn && !is_stopping)
            .then(|| receiver.builder.controller.call(&endpoints::CONNECTION, &[app.as_str()], &()));
        let is_gone = connection.as_ref().is_some_and(|found| found.as_ref().is_err_and(|error| error.is_not_found()));
        if (is_stopping || is_gone) && receiver.mailboxes.close(app.as_str(), asked) {
            return;
        }
        let Some(Ok(connection)) = connection else {
            mailbox.wait(clock::now().after(RETRY_INTERVAL), |mail| mail.is_stopping);
            continue;
        };
        let (tracker, stored) = (Tracker::new(connection.state.clone()), connection.state);
        let mut worker =
            Worker { receiver, app, mailbox, specs, tracker, stored, builds: BTreeMap::new(), poll_at: Instant::START };
        // The scope waits for the builds, so none overtakes a build of the next connection.
        std::thread::scope(|scope| worker.follow(scope));
        worker.collect();
        // If this fails, the builds count as interrupted.
        let _ = worker.store(&worker.tracker.state());
    }
}

struct Worker<'a> {
    receiver: &'a Receiver,
    app: &'a AppId,
    mailbox: &'a Mailbox,
    specs: &'a ForgeJobs,
    tracker: Tracker,
    stored: ConnectionState,
    builds: BTreeMap<Target, Cancel>,
    /// The earliest time for the next poll.
    poll_at: Instant,
}

impl<'a> Worker<'a> {
    /// Returns when the connection is replaced or removed, or the receiver stops.
    fn follow<'scope>(&mut self, scope: &'scope Scope<'scope, 'a>) {
        while !lock(&self.mailbox.mail).is_stopping {
            match self.round(scope) {
                Ok(Some(next)) => {
                    self.mailbox
                        .wait(next, |mail| mail.is_stopping || mail.asked > mail.answered || !mail.finished.is_empty());
                }
                Ok(None) => return self.builds.values().for_each(Cancel::request),
                Err(error) => {
                    log::warn!(app:% = self.app, error:% = error; "connection not followed; retrying");
                    self.mailbox.wait(clock::now().after(RETRY_INTERVAL), |mail| mail.is_stopping);
                }
            }
        }
    }

    fn collect(&mut self) {
        for (target, ending, app) in self.mailbox.post(|mail| std::mem::take(&mut mail.finished)) {
            self.builds.remove(&target);
            self.tracker.finish(clock::now(), target, &ending, app);
        }
    }

    fn store(&mut self, state: &ConnectionState) -> Result<(), ApiError> {
        if *state != self.stored {
            // After a failure, the stored state is unknown.
            self.stored.error = Some(String::new());
            self.receiver.builder.controller.call(&endpoints::CONNECTION_STATE_SET, &[self.app.as_str()], state)?;
            self.stored.clone_from(state);
        }
        Ok(())
    }

    /// Returns the time for the next round, or `None` if the connection is no longer this one.
    fn round<'scope>(&mut self, scope: &'scope Scope<'scope, 'a>) -> Result<Option<Instant>, ApiError> {
        let (receiver, id) = (self.receiver, self.app.as_str());
        if self.mailbox.post(|mail| mail.asked > mail.answered) {
            clock::pause(self.poll_at.since(clock::now()));
        }
        let (asked, is_asked, wants_retry) =
            self.mailbox.post(|mail| (mail.asked, mail.asked > mail.answered, std::mem::take(&mut mail.wants_retry)));
        let is_from_user = is_asked && self.mailbox.post(|mail| std::mem::take(&mut mail.is_from_user));
        self.collect();
        if wants_retry {
            self.tracker.retry();
        }
        if is_from_user {
            self.tracker.hurry();
        }
        let Some(mut record) = read(receiver, id)?.filter(|record| record.id == self.stored.connection) else {
            return Ok(None);
        };
        let app = receiver.builder.controller.call(&endpoints::APP, &[id], &())?;
        let previews = receiver.builder.controller.call(&endpoints::PREVIEWS, &[id], &())?;
        self.observe_project(&app);
        self.observe_verdicts();
        let context = context_for(receiver, app);
        self.tracker.resume(&record);
        self.add_learned_keys(&mut record);
        if is_asked || clock::now() >= self.tracker.next_poll(&record) {
            self.poll_at = clock::now().after(POLL_GAP);
            let work = Work::Poll(self.tracker.poll(clock::now(), &facts(&record, &previews)));
            let failed = |error: ApiError| Snapshot { failure: Some(error.message.into()), ..Snapshot::default() };
            let snapshot = self.jobs(&record).ask(&context, work).unwrap_or_else(failed);
            self.tracker.observe(clock::now(), snapshot);
            // The poll may have found a commit that was pushed after a pause.
            if record.paused_by.is_none() {
                record.paused_by = read(receiver, id)?.and_then(|now| now.paused_by);
            }
            self.add_learned_keys(&mut record);
        }
        // Before the answer, so that the user sees the result.
        if is_from_user && self.tracker.report_again(&record) {
            self.report(&context, &record)?;
        }
        let mut planned = self.tracker.clone();
        let actions = planned.plan(clock::now(), &facts(&record, &previews));
        self.store(&planned.state())?;
        self.tracker = planned;
        let mut has_ended = false;
        for action in actions {
            has_ended |= matches!(action, Action::End(_));
            self.perform(scope, action, (&context, &record, &previews));
        }
        self.mailbox.post(|mail| mail.answered = asked);
        let next_report = self.report(&context, &record)?;
        let next_verdict = self.tracker.watched().next().map(|_| clock::now().after(VERDICT_INTERVAL));
        let times = next_report.into_iter().chain(next_verdict).chain(has_ended.then_some(Instant::START));
        Ok(Some(times.fold(self.tracker.next_poll(&record), Instant::min)))
    }

    /// Tells the tracker what the services of a project run, unless that is changing or cannot be read.
    fn observe_project(&mut self, app: &types::app::App) {
        let Some(project) = types::compose::home_of(app) else { return };
        let controller = &self.receiver.builder.controller;
        let services = controller.call(&endpoints::COMPOSE, &[project], &()).unwrap_or_default();
        if let Some(runs) = types::project::summary(&services)
            && services.iter().all(|service| service.state != "deploying")
            && let Ok(release) =
                controller.call_query(&endpoints::APP_RELEASE, &[app.id.as_str()], &[("values", "no")], &())
        {
            self.tracker.observe_services(runs, appspec::next_release::running_commit(&release));
        }
    }

    /// Tells the tracker the verdicts on its deployed commits. One that cannot be read now is read in the next round.
    fn observe_verdicts(&mut self) {
        let watched = Vec::from_iter(self.tracker.watched().map(|(target, head)| (target, head.clone())));
        for (target, head) in watched {
            match head.app.map(|app| verdicts::of_commit(&self.receiver.builder.controller, &app, &head.commit)) {
                Some(Ok((verdict, is_open))) => self.tracker.observe_verdict(target, verdict, is_open),
                Some(Err(error)) if error.code != Code::NotFound => {}
                Some(Err(_)) | None => self.tracker.observe_verdict(target, head.verdict, false),
            }
        }
    }

    fn add_learned_keys(&self, record: &mut ConnectionRecord) {
        if record.known_hosts.trim().is_empty() {
            record.known_hosts = self.tracker.state().known_hosts;
        }
    }

    fn jobs<'r>(&self, record: &'r ConnectionRecord) -> Jobs<'r>
    where
        'a: 'r,
    {
        Jobs { receiver: self.receiver, specs: self.specs, record }
    }

    fn perform<'scope>(
        &mut self,
        scope: &'scope Scope<'scope, 'a>,
        action: Action,
        (context, record, previews): (&Context<'_>, &ConnectionRecord, &Previews),
    ) {
        match action {
            Action::Cancel(target) => self.builds.get(&target).into_iter().for_each(Cancel::request),
            Action::End(target) => {
                for one in previews.previews.iter().filter(|one| one.preview.pull_request == Some(target)) {
                    if let Err(error) = previews::delete(&context.user_controller, self.app.as_str(), one.id.as_str()) {
                        let reason = format!("the preview of #{target} has not ended: {}", error.message);
                        self.tracker.not_ended(clock::now(), os::text::printable(&reason, REASON_CHARS_MAX));
                    }
                }
            }
            Action::Build { target, tip, is_forced, is_resumed, baseline } => {
                let parent = context.app.clone();
                let build = Build { parent, target, tip, is_forced, is_resumed, baseline, cancel: Cancel::default() };
                self.builds.insert(target, build.cancel.clone());
                let (Worker { receiver, mailbox, specs, .. }, record) = (&*self, record.clone());
                let (receiver, mailbox, specs) = (*receiver, *mailbox, *specs);
                let run = move || {
                    let finished = build.run(Jobs { receiver, specs, record: &record });
                    mailbox.post(|mail| mail.finished.push(finished));
                };
                if let Err(error) = os::thread::scoped(scope, "build", run) {
                    mailbox.post(|mail| mail.finished.push((target, Ending::Interrupted(error.to_string()), None)));
                }
            }
        }
    }

    /// Posts pending reports, and returns the time for the next ones.
    fn report(&mut self, context: &Context<'_>, record: &ConnectionRecord) -> Result<Option<Instant>, ApiError> {
        if !record.has_api() {
            return Ok(None);
        }
        let reports = self.tracker.reports(clock::now());
        if !reports.is_empty() {
            let failed = |error: ApiError| Reported { done: Vec::new(), failure: Some(error.message.into()) };
            let result = self.jobs(record).ask(context, Work::Report(reports)).unwrap_or_else(failed);
            self.tracker.reported(clock::now(), &result);
            self.store(&self.tracker.state())?;
        }
        Ok(self.tracker.next_report())
    }
}

fn facts<'a>(record: &'a ConnectionRecord, previews: &Previews) -> Facts<'a> {
    let numbers = || previews.previews.iter().map(|one| one.preview.pull_request);
    let has_pull_requests = record.has_api() && previews.pull_requests_in.is_none();
    let settings = if has_pull_requests { previews.settings.as_ref() } else { None };
    let settled = previews.previews.iter().filter(|one| one.commit.is_some() || one.state == "failed");
    Facts {
        record,
        commits: settled.filter_map(|one| Some((one.preview.pull_request?, one.commit.clone()))).into_map(),
        limits: settings.map(|settings| (settings.max as usize, settings.lifetime_s)),
        previews: numbers().flatten().into_set(),
        other_previews: numbers().filter(Option::is_none).count(),
    }
}
