//! Fetches a commit of a connected repository, and deploys it to the app or to a preview.

use api::controller::{self as endpoints, Baseline, NewPreview, Repository};
use api::phases::Phases;
use builder::cancel::Cancel;
use builder::{Changes, Context, Goal, Output};
use forge::messages::{BRANCH, Fetch, Since, Target, Tip};
use forge::{Deployed, Ending};
use os::clock;
use rpc::Client;
use stdx::IntoTree as _;
use types::app::App;
use types::compose::{ComposeStatus, home_of};
use types::{ApiError, AppId, Code, Fault};

use super::job::{Jobs, Pack, Unwatched};
use crate::core::command::{Command, Verb};
use crate::core::receive::Request;
use crate::core::refs::{self, HEADS, NONE, Update};
use crate::mailbox::Finished;
use crate::previews;
use crate::receiver::Receiver;
use crate::repository::Workspace;
use crate::session::Session;
use crate::source::{Commit, Started};

/// The length of the reason for a failure, in the connection's state.
pub(super) const REASON_CHARS_MAX: usize = 500;

/// The part of it for a build's error, which leaves space for the command that shows the log.
const CAUSE_CHARS_MAX: usize = 380;

/// A build of one commit.
pub(super) struct Build {
    pub(super) parent: App,
    pub(super) target: Target,
    pub(super) tip: Tip,
    pub(super) is_forced: bool,
    pub(super) is_resumed: bool,
    pub(super) baseline: Option<Baseline>,
    pub(super) cancel: Cancel,
}

/// The controller, with the permission to deploy one app and its previews.
fn controller_for(receiver: &Receiver, app: &AppId) -> Client {
    receiver.builder.controller.clone().header(endpoints::FOR_APP, app.to_string())
}

/// The context of the jobs that contact an app's repository.
pub(super) fn context_for(receiver: &Receiver, app: App) -> Context<'_> {
    let user_controller = controller_for(receiver, &app.id);
    Context { builder: &receiver.builder, app, user: String::new(), user_controller, cancel: Cancel::default() }
}

impl Build {
    pub(super) fn run(&self, jobs: Jobs<'_>) -> Finished {
        let ending = self.attempt(jobs).unwrap_or_else(|error| ending(&error, &error.message));
        let app = self.app(jobs.receiver).ok().flatten();
        log::info!(app:% = self.parent.name, commit = self.tip.commit, ending:? = ending; "build of a connected repository ended");
        (self.target, ending, app.map(|app| describe(jobs.receiver, app, &self.tip.commit)))
    }

    /// The app that the commit is for, if it exists.
    fn app(&self, receiver: &Receiver) -> Result<Option<App>, ApiError> {
        let controller = &receiver.builder.controller;
        let mut id = Some(self.parent.id.clone());
        if self.target != BRANCH {
            let all = controller.call(&endpoints::PREVIEWS, &[self.parent.id.as_str()], &())?.previews;
            id = all.into_iter().find(|one| one.preview.pull_request == Some(self.target)).map(|one| one.id);
        }
        Ok(id.map(|id| controller.call(&endpoints::APP, &[id.as_str()], &())).transpose()?)
    }

    /// The older side for the path filters. There is none while a deployment may still change what runs.
    fn since(&self, receiver: &Receiver) -> Result<Option<Since>, ApiError> {
        let controller = &receiver.builder.controller;
        let Some(app) = self.app(receiver)? else { return Ok(self.tip.base.clone().map(Since::Branch)) };
        let is_busy =
            controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?.iter().any(|one| !one.status.is_final());
        let is_void = app.preview.as_ref().is_some_and(|preview| preview.is_untrusted != self.tip.is_untrusted());
        if is_busy || is_void || app.release.is_none() {
            return Ok(None);
        }
        let release = controller.call(&endpoints::APP_RELEASE, &[app.id.as_str()], &())?;
        let commit = appspec::next_release::running_commit(&release).filter(|commit| refs::is_id(commit));
        Ok(commit.map(|commit| Since::Commit(commit.to_owned())))
    }

    /// The commit of the branch that other code has replaced, or is about to.
    fn held_since(&self, session: &Session<'_>) -> Result<Option<String>, ApiError> {
        let context = &session.context;
        let Some(baseline) = self.baseline.as_ref().filter(|_| context.app.release.is_some()) else { return Ok(None) };
        let (controller, id) = (&context.builder.controller, [context.app.id.as_str()]);
        let release = controller.call_query(&endpoints::APP_RELEASE, &id, &[("coming", "1")], &())?;
        let running = appspec::next_release::running_commit(&release);
        let builds = controller.call(&endpoints::BUILDS, &id, &())?;
        let held = forge::held_since(baseline, running, &builds, &context.user);
        Ok(held.filter(|commit| refs::is_id(commit)).map(str::to_owned))
    }

    fn attempt(&self, jobs: Jobs<'_>) -> Result<Ending, ApiError> {
        let receiver = jobs.receiver;
        let since = if self.is_forced { None } else { self.since(receiver)? };
        // Some services of a project may run a later commit, whose deployment failed.
        if matches!(&since, Some(Since::Commit(running)) if *running == self.tip.commit)
            && home_of(&self.parent).is_none()
        {
            return Ok(Ending::Deployed);
        }
        let command = Command { verb: Verb::ReceivePack, app: self.parent.name.clone() };
        let mut parent = Session::open(receiver, controller_for(receiver, &self.parent.id), &command, clock::now())?;
        parent.context.cancel = self.cancel.clone();
        let output = &Output::new(&Unwatched);
        let mut phases = Phases::begin(parent.began, "Fetching");
        output.step(&format!("Fetching {} from {}", self.tip.reference, jobs.record.settings.url));
        let fetch = Fetch { tip: self.tip.clone(), since, held_since: self.held_since(&parent)? };
        let pack = match jobs.fetch(&parent.context, output, fetch)? {
            Ok(pack) => pack,
            Err(ending) => return Ok(ending),
        };
        if self.target == BRANCH {
            return self.deploy(&parent, pack, output, phases);
        }
        let new = NewPreview {
            branch: self.tip.branch.clone(),
            pull_request: Some(self.target),
            is_untrusted: self.tip.is_untrusted(),
        };
        // A pushed branch may have taken the last free preview.
        let app = previews::open(&parent, &new, output, &mut phases)
            .map_err(|error| ApiError { retryable: error.retryable || error.fault() == Fault::OverLimit, ..error })?;
        // Untrusted code must not use its parent's registry logins or images.
        let principal = if new.is_untrusted { &app.id } else { &self.parent.id };
        self.deploy(&parent.switch_to(app.name.clone(), controller_for(receiver, principal))?, pack, output, phases)
    }

    /// Whether a user has pushed a descendant of the commit, as for an urgent fix while checks were awaited.
    fn is_overtaken(&self, session: &Session<'_>, workspace: &Workspace<'_>, running: &str) -> Result<bool, ApiError> {
        let context = &session.context;
        let args = ["merge-base", "--is-ancestor", &self.tip.commit, running];
        if running == self.tip.commit || !refs::is_id(running) || workspace.git.head(&args).is_err() {
            return Ok(false);
        }
        // If the branch had it, this is a force push of an older commit.
        let builds = context.builder.controller.call(&endpoints::BUILDS, &[context.app.id.as_str()], &())?;
        let authors =
            Vec::from_iter(builds.iter().filter(|build| build.commit == running).map(|build| &build.created_by));
        Ok(!authors.is_empty() && !authors.contains(&&context.user))
    }

    fn deploy(
        &self,
        session: &Session<'_>,
        (file, shallow): Pack,
        output: &Output<'_>,
        phases: Phases,
    ) -> Result<Ending, ApiError> {
        let id = &self.tip.commit;
        let updates = [Update { old: NONE.to_owned(), new: id.clone(), name: format!("{HEADS}fetched") }];
        let mut fetched = Workspace::open(session, Repository::default())?;
        fetched.receive(&Request::new(updates.to_vec(), shallow), file)?;
        let lock = session.lock(output)?;
        let (record, current) = session.repository()?;
        // A later push to the app finds the commit under the name that deploys.
        let own = Some(self.tip.branch.as_str())
            .filter(|name| self.target != BRANCH || refs::deploys(name, session.chosen_branch()));
        let branch = own.or(session.chosen_branch()).unwrap_or("main");
        let refs = refs::with_branch(&record.refs, Some(branch), id);
        let mut workspace = Workspace::open(session, record)?;
        let pack = workspace.receive_from(&fetched, &updates)?;
        drop(fetched);
        let running = current.as_ref().and_then(builder::source_of).map(|(commit, _)| commit);
        if !self.is_forced
            && running.map(|running| self.is_overtaken(session, &workspace, running)).transpose()? == Some(true)
        {
            return Ok(Ending::Overtaken);
        }
        let commit = Commit::keep(workspace, pack, (&[], id), refs)?;
        let goal = Goal::Deploy(Box::new(Changes { is_detached: true, ..Changes::default() }));
        let ends_holds = self.is_resumed && home_of(&self.parent).is_some();
        let options = ends_holds.then_some(builder::BuildOption::EndHolds).into_iter().into_set();
        let result = Started { session, output, lock, options, goal, current, phases }.run(commit, Some(branch))?;
        let Some(error) = result.error else {
            api::barrier::wait(&session.context.user_controller).iter().for_each(|warning| output.warn(warning));
            return Ok(Ending::Deployed);
        };
        let log =
            format!("`slipway builds log {:.8} --app {}` has its output", result.build.id, session.context.app.name);
        // The record's text has no secrets.
        let cause = os::text::printable(&result.build.error.unwrap_or_default(), CAUSE_CHARS_MAX);
        Ok(match ending(&error, &format!("{cause}; {log}")) {
            Ending::Failed(reason) if result.build.version.is_some() => Ending::Refused(reason),
            ending => ending,
        })
    }
}

fn ending(error: &ApiError, reason: &str) -> Ending {
    let reason = os::text::printable(reason, REASON_CHARS_MAX);
    match error.retryable || matches!(error.code, Code::Unavailable | Code::StoreUnavailable) {
        true => Ending::Interrupted(reason),
        false => Ending::Failed(reason),
    }
}

/// The URL of an app, or the URLs and the state of a project's services.
fn describe(receiver: &Receiver, app: App, commit: &str) -> Deployed {
    let controller = &receiver.builder.controller;
    let (mut services, mut merge) = (Vec::new(), None);
    if let Some(project) = home_of(&app) {
        services = controller.call(&endpoints::COMPOSE, &[project], &()).unwrap_or_default();
        let builds = controller.call(&endpoints::BUILDS, &[app.id.as_str()], &()).unwrap_or_default();
        merge = builds.into_iter().find(|build| build.commit == commit).and_then(|build| build.merge);
    }
    let runs = types::project::summary(&services);
    let url_of = |status: ComposeStatus| {
        let address = status.addresses.into_iter().find(|address| address.url.starts_with("http"))?;
        Some((status.service, address.url))
    };
    let urls = services.into_iter().filter_map(url_of).into_map();
    let url = urls.get("web").or(urls.values().next()).cloned().or_else(|| receiver.builder.url_of(&app.id));
    Deployed { app: app.name, url, urls, runs, merge }
}
