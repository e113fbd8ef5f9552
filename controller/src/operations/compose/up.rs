//! The steps of `up`: observe, take the step that the core chooses, and report it.

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::{ComposeStarted as Started, ComposeUp};
use controller_core::compose::{self, Cluster, Command, DataCopy, Member, Next, Plan, ServicePlan, Step};
use types::app::{App, Deployment, DeploymentStatus};
use types::compose::{ComposeChange, ComposeImageOrder, ComposeProject, HOME};
use types::project::{Reuse, Stage};
use types::resource_operation::ResourceAction;
use types::{ApiError, Fault, ReleaseId};

use super::execute::{Executor, build_release, of_service};
use super::outcome::{self, changed_meanwhile, not_deployed};
use super::progress::Progress;
use super::wait::{self, POLL, Waits};
use super::{commands, copy, observe};
use crate::changes::projects;
use crate::changes::releases;
use crate::records;
use crate::records::change::Caller;
use crate::records::resources::operation;
use crate::records::state::Controller;
use crate::records::{deployments, inputs};

/// The longest wait for one deployment, which a user may have paused. It covers the timeout of a one-shot service.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The steps that a run takes for each service at most. More mean that another caller undoes them.
const STEPS_MAX: usize = 100;

/// The times that a run deploys a service again because of changes by others.
const REPEATS_MAX: usize = 3;

/// The state that a thread keeps between steps, to save reads.
#[derive(Default)]
pub(super) struct Memory {
    project: Option<ComposeProject>,
    waits: Waits,
}

struct Run<'a, 'b> {
    controller: &'a Controller,
    caller: &'a Caller,
    name: &'a str,
    project: &'a ComposeProject,
    up: &'a mut ComposeUp,
    progress: &'a mut Progress<'b>,
}

/// Take the next step. Returns the delay before another.
pub(super) fn step(
    controller: &Controller,
    caller: &Caller,
    name: &str,
    up: &mut ComposeUp,
    memory: &mut Memory,
    progress: &mut Progress<'_>,
) -> Result<Duration, ApiError> {
    if let Some(delay) = wait::all_busy(controller, &mut memory.waits, progress)? {
        return Ok(delay);
    }
    let project = match &mut memory.project {
        Some(project) => project,
        none => none.insert(inputs::get(controller, &up.input, 0)?),
    };
    Run { controller, caller, name, project, up, progress }.advance(&mut memory.waits.busy)
}

/// Record the error of the run, and begin its undo or end it.
pub(super) fn fail(up: &mut ComposeUp, progress: &mut Progress<'_>, error: ApiError) -> Duration {
    let error = ApiError { retryable: false, ..error };
    match up.stage {
        Stage::Building | Stage::Finishing => {
            progress.0.failure = Some(error);
            progress.end()
        }
        Stage::Switching => {
            progress.0.failure = Some(error);
            up.stage = Stage::Undoing;
            up.tried.clear();
            up.errors.clear();
            up.scaled.clear();
            progress.go_on()
        }
        Stage::Undoing => {
            let first = progress.0.failure.take().unwrap_or_else(|| error.clone());
            let rest =
                format!("the deployment was not fully undone: {}\n`slipway project ps` shows what runs", error.message);
            progress.0.failure = Some(first.also(&rest));
            progress.end()
        }
    }
}

impl Run<'_, '_> {
    fn report(&mut self, service: &str, text: &str) {
        self.progress.report(service, text);
    }

    fn advance(&mut self, busy: &mut Vec<(String, App)>) -> Result<Duration, ApiError> {
        let mut cluster = observe::cluster(self.controller, self.name, Some(self.project))?;
        if self.end_strays(&cluster)? {
            return Ok(POLL);
        }
        self.report_ended(&cluster)?;
        cluster.exited.clone_from(&self.up.exited);
        let plan = match self.up.stage {
            Stage::Undoing => compose::undo(&self.up.baseline, &cluster),
            _ => compose::plan(self.name, self.project, &cluster)?,
        };
        let (phase, next) = plan.next_with_phase(&self.up.tried);
        // The record of a stage is stored before its first step.
        match (self.up.stage, phase.stage()) {
            (Stage::Building, Stage::Switching) => return Ok(self.begin_switch(&plan, &cluster)),
            (Stage::Building | Stage::Switching, Stage::Finishing) => return self.commit(&plan, &cluster),
            _ => {}
        }
        if self.up.stage == Stage::Switching && compose::note_steps(&mut self.up.baseline, &plan, &cluster) {
            return Ok(self.progress.go_on());
        }
        match next {
            Next::Take(service, step) => self.take(&cluster, service, step)?,
            Next::Images(services) => {
                self.up.images = self.order_images(&cluster, &services)?;
                return Ok(self.progress.end());
            }
            Next::Fill(order) => {
                self.up.files = Some(order.clone());
                return Ok(self.progress.end());
            }
            Next::Wait => {
                let members =
                    cluster.members.iter().filter(|(_, member)| member.is_busy && member.command != Command::Passed);
                busy.extend(members.map(|(service, member)| (service.clone(), member.app.clone())));
                // A copy of data has no deployment, and may take hours.
                if busy.is_empty() && self.progress.is_overdue() {
                    self.progress.go_on();
                }
                self.progress.begin_wait("deployments", WAIT_MAX);
                return Ok(if busy.is_empty() { POLL * 5 } else { POLL });
            }
            Next::Exit(service) => return self.await_exit(&cluster, &service.change.service),
            Next::Fail { failed, skipped } => self.fail(&cluster, &failed, &skipped)?,
            Next::Done => return self.finish(&cluster),
        }
        Ok(self.progress.go_on())
    }

    /// End the work that the run will not go on with: the paused deployments of an earlier run, and during the undo its own. Returns
    /// whether it must look again first.
    fn end_strays(&mut self, cluster: &Cluster) -> Result<bool, ApiError> {
        let is_undoing = self.up.stage == Stage::Undoing;
        let mut must_wait = false;
        for (service, member) in &cluster.members {
            let is_restored = self.up.baseline.iter().any(|before| before.app == member.app.id);
            let is_stray = |deployment: &Deployment| {
                let has_paused = commands::state(deployment) == Command::Passed;
                let is_own = deployment.progress.awaits.as_ref() == Some(&self.up.input);
                let is_switching = matches!(self.up.started.get(service), Some(Started::Deployment(release, _)) if *release == deployment.new_release)
                    && !self.up.tried.contains(service);
                (has_paused && !is_own) || (is_undoing && (is_own || (is_switching && is_restored)))
            };
            if member.is_busy && commands::abort(self.controller, self.caller, &member.app, is_stray)? {
                self.up.started.remove(service);
                must_wait = true;
            }
            // A resource that is still being made would be left behind, and the service must not start beside the copy of its data.
            if is_undoing && self.up.replaced.contains_key(service) && compose::is_managed(&member.app) {
                must_wait |= copy::stop(self.controller, member)? || (member.is_busy && member.database().is_none());
            }
        }
        Ok(must_wait)
    }

    fn begin_switch(&mut self, plan: &Plan, cluster: &Cluster) -> Duration {
        self.up.baseline = compose::baseline(self.project, plan, cluster);
        self.up.stage = Stage::Switching;
        for change in plan.services.iter().map(|service| &service.change).filter(|change| change.managed) {
            if let Some(member) = cluster.members.get(&change.service)
                && member.code().is_some()
                && member.database().is_none()
                && !self.up.baseline.is_empty()
            {
                self.up.replaced.insert(change.service.clone(), member.counts.clone());
            }
        }
        self.progress.go_on()
    }

    /// Record the revision once all services are up. From then on, a failure undoes nothing.
    fn commit(&mut self, plan: &Plan, cluster: &Cluster) -> Result<Duration, ApiError> {
        if let Some(delay) = self.await_scaled(cluster)? {
            return Ok(delay);
        }
        if let Some(draft) = projects::draft(self.controller, self.name, (self.project, plan), cluster)? {
            let number = draft.0.number;
            projects::add(self.controller, self.caller, self.name, draft, cluster)?;
            self.report(HOME, &format!("revision {number} runs"));
        }
        self.up.stage = Stage::Finishing;
        self.up.baseline.clear();
        self.up.replaced.clear();
        Ok(self.progress.go_on())
    }

    fn take(&mut self, cluster: &Cluster, plan: &ServicePlan, step: &Step) -> Result<(), ApiError> {
        let service = &plan.change.service;
        self.up.steps += 1;
        if self.up.steps > STEPS_MAX * (self.project.services.len() + cluster.members.len()) {
            return Err(changed_meanwhile(service));
        }
        let executor = Executor {
            controller: self.controller,
            caller: self.caller,
            run: Some(&self.up.input),
            accepts_worse: self.project.accepts_worse,
        };
        let outcome = executor.execute(cluster, &plan.change, step);
        let started = match outcome {
            Ok(started) => started,
            // Another caller got there first, so the plan is made again.
            Err(error) if error.retryable || matches!(error.fault(), Fault::DeploymentUnderWay) => {
                return Err(ApiError { retryable: true, ..of_service(service, error) });
            }
            Err(error) if step.is_attempt() => {
                self.up.tried.extend(step.attempt(service));
                self.report(service, &format!("failed: {}", error.message));
                self.up.errors.insert(service.clone(), error);
                return Ok(());
            }
            Err(error) => {
                let subject = if let Step::Set(item) | Step::Unset(item) | Step::MoveRoute(_, item) = step {
                    format!("{service}: {}", item.key())
                } else {
                    service.clone()
                };
                let error = if service == HOME && matches!(step, Step::Require(_)) {
                    error
                } else {
                    of_service(&subject, error)
                };
                return Err(match self.project.reuses {
                    _ if self.up.stage == Stage::Switching => error,
                    Some(Reuse::Rollback(number)) => {
                        error.also(&format!("`slipway project rollback r{number}` finishes it"))
                    }
                    _ => error.also("run the command again to finish"),
                });
            }
        };
        let text = match (step, &started) {
            (Step::Create(_), _) => format!("created app {}", plan.change.app),
            (Step::Adopt(_), _) => format!("adopted app {}", plan.change.app),
            (Step::Undelete, _) => format!("undeleted app {}", plan.change.app),
            (Step::Set(item) | Step::MoveRoute(_, item), _) => format!("applied {}", item.key()),
            (Step::Unset(item), _) => format!("removed {}", item.key()),
            (Step::Copy, _) => "copying its data".to_owned(),
            (Step::Remove, _) if cluster.preview().is_some() => format!("deleted app {}", plan.change.app),
            (Step::Provision(database), _) => format!("creating a managed {}", database.kind.as_str()),
            (Step::Deprovision(_), _) => "moving its resource to the trash".to_owned(),
            (Step::Restore(..), Some(Started::Deployment(_, version))) => format!("going back to v{version}"),
            (Step::Deploy(target), Some(Started::Deployment(_, version))) if target.has_command() => {
                format!("running the release command of v{version}")
            }
            (Step::Resume, _) => "deploying".to_owned(),
            (_, Some(Started::Deployment(_, version))) => format!("deploying v{version}"),
            (Step::Scale(counts), _) => format!("scaling to {}", counts.values().sum::<u32>()),
            (Step::Remove, _) => format!("moved app {} to the trash", plan.change.app),
            _ => String::new(),
        };
        self.report(service, &text);
        self.up.scaled.extend(matches!(step, Step::Scale(_)).then(|| service.clone()));
        if let Some(started) = started {
            self.up.tried.extend(step.attempt(service));
            self.up.started.insert(service.clone(), started);
            self.up.overlapped.extend(self.up.started.keys().filter(|_| self.up.started.len() > 1).cloned());
        }
        Ok(())
    }

    fn order_images(
        &self,
        cluster: &Cluster,
        services: &[&ServicePlan],
    ) -> Result<BTreeMap<String, ComposeImageOrder>, ApiError> {
        let mut orders = BTreeMap::new();
        for ServicePlan { change: ComposeChange { service, .. }, order, .. } in services {
            let app = &cluster.members[service].app;
            let settings = order
                .as_ref()
                .map(|order| releases::new::create(self.controller, self.caller, &build_release(app, order)));
            let release =
                settings.transpose().map_err(|error| of_service(service, error))?.map(|(_, release)| release.id);
            let digest = order.as_ref().and_then(|order| order.meta.get(types::compose::META_BUILD)).cloned();
            orders.insert(service.clone(), ComposeImageOrder { app: app.name.clone(), release, digest });
        }
        Ok(orders)
    }

    fn report_ended(&mut self, cluster: &Cluster) -> Result<(), ApiError> {
        for (service, started) in self.up.started.clone() {
            if cluster.members.get(&service).is_some_and(|member| member.command == Command::Passed)
                && self.up.migrated.insert(service.clone())
            {
                self.report(&service, "its release command has succeeded");
            }
            let Some(member) = cluster.members.get(&service).filter(|member| !member.is_busy) else { continue };
            let outcome = match started {
                Started::Deployment(release, version) => {
                    let found = deployments::of_app(self.controller, &member.app)?
                        .into_iter()
                        .find(|one| one.new_release == release);
                    if self.up.stage == Stage::Switching && found.as_ref().is_some_and(Deployment::took_effect) {
                        self.up.switched.insert(service.clone());
                        self.up.completed.extend(member.has_completed().then(|| service.clone()));
                    }
                    let has_run = found.as_ref().is_none_or(|one| one.progress.command.is_some());
                    match found.filter(|one| one.status != DeploymentStatus::Complete) {
                        Some(_) if self.is_found_to_exit(&service, member, &release)? => {
                            self.up.tried.remove(&service);
                            Ok(format!("v{version} exits with status 0, so it is deployed as a service that runs once"))
                        }
                        Some(failed) => {
                            Err(not_deployed(member, self.project.services.get(&service), &failed, version))
                        }
                        None if member.has_completed() && member.exit_status().is_none() && !has_run => {
                            Ok(format!("v{version} is back, and has not run again"))
                        }
                        None if member.has_completed() => Ok(format!("v{version} has completed")),
                        None if member.jobs() == 0 && member.exit_status().is_some() => Err(Fault::DeployFailed
                            .error(format!("v{version} has exited, and its restart policy is `no`"))
                            .hint(format!("`slipway log --app {}` shows its output", member.app.name))),
                        None if member.jobs() == 0 => Ok(format!("v{version} is deployed, with no jobs")),
                        None => Ok(format!("v{version} is up")),
                    }
                }
                Started::Copy => match &member.copy {
                    Some(DataCopy::Running) => continue,
                    Some(DataCopy::Failed(reason)) => Err(copy::failure(member, reason)),
                    _ => Ok("its data is copied".to_owned()),
                },
                Started::Operation(id) => {
                    let found =
                        operation::of_app(&self.controller.store, &member.app.id)?.into_iter().find(|one| one.id == id);
                    let is_removal = found.as_ref().is_some_and(|one| one.action == ResourceAction::Remove);
                    let done = if is_removal { "" } else { "the resource is ready" };
                    found.and_then(|one| one.error).map_or(Ok(done.to_owned()), Err)
                }
            };
            self.up.started.remove(&service);
            self.report(
                &service,
                &outcome
                    .clone()
                    .unwrap_or_else(|error| format!("failed: {}", error.message.lines().next().unwrap_or_default())),
            );
            self.up.errors.extend(outcome.err().map(|error| (service, error)));
        }
        Ok(())
    }

    /// Whether a failed deployment shows for the first time that the service is a task.
    fn is_found_to_exit(&mut self, service: &str, member: &Member, release: &ReleaseId) -> Result<bool, ApiError> {
        let Some(spec) = self.project.services.get(service) else { return Ok(false) };
        Ok(self.up.stage != Stage::Undoing
            && compose::may_complete(spec)
            && spec.settings.builder.is_none()
            && observe::has_exited_cleanly(self.controller, member, release)?
            && self.up.exited.insert(service.to_owned()))
    }

    fn await_exit(&mut self, cluster: &Cluster, service: &str) -> Result<Duration, ApiError> {
        let member = &cluster.members[service];
        let grace_ms = member.process().and_then(|(_, spec)| spec.stopping.grace_ms).unwrap_or(0);
        let limit = Duration::from_secs(member.app.deploy_timeout.into()) + Duration::from_millis(grace_ms);
        if self.progress.begin_wait(&format!("exit of {service}"), limit) {
            self.report(service, "waiting for its jobs to exit");
        }
        if self.progress.is_overdue() {
            let error = Fault::VolumeInUse
                .error(format!("the jobs of service {service} have not exited, so no service was deployed"));
            return Err(error.hint(format!("`slipway ps --app {}` shows them", member.app.name)));
        }
        Ok(POLL * 2)
    }

    /// Returns the error of the run, unless a service gets a second attempt. Many files leave out `depends_on` and count on restarts, so
    /// a service that has never run may only have failed because another one was not up yet.
    fn fail(&mut self, cluster: &Cluster, failed: &[&str], skipped: &[&str]) -> Result<(), ApiError> {
        for (service, member) in cluster.members.iter().filter(|(service, _)| failed.contains(&service.as_str())) {
            let late = observe::left_running(self.controller, member)?.zip(member.release.as_ref());
            if let Some(((deployment, release), spec)) = late.zip(self.project.services.get(service)) {
                self.up.errors.insert(service.clone(), not_deployed(member, Some(spec), &deployment, release.version));
            }
        }
        // Its deployment has succeeded, but somebody has set a variable of the project since it began.
        for service in failed.iter().filter(|service| !self.up.errors.contains_key(**service)) {
            if self.up.stage == Stage::Switching
                && self.up.switched.contains(*service)
                && (1..=REPEATS_MAX).any(|round| self.up.retried.insert(format!("{service} {round}")))
            {
                self.up.tried.remove(*service);
                self.report(service, "deploying again, since its variables or settings have changed meanwhile");
                return Ok(());
            }
        }
        let is_new = |service: &str| {
            cluster
                .members
                .get(service)
                .is_some_and(|member| member.release.as_ref().is_none_or(|one| one.artifacts.is_empty()))
                && self.project.services.get(service).is_none_or(|spec| !spec.never_restarts)
        };
        let has_others = self.up.stage != Stage::Undoing
            && self.up.overlapped.iter().any(|other| !self.up.errors.contains_key(other));
        for service in failed.iter().filter(|service| has_others && is_new(service)) {
            if self.up.overlapped.contains(*service) && self.up.retried.insert((*service).to_owned()) {
                self.up.tried.remove(*service);
                self.up.errors.remove(*service);
                self.report(service, "trying again, since other services have started meanwhile");
                return Ok(());
            }
        }
        let error_of = |service: &&str| {
            self.up
                .errors
                .get(*service)
                .map_or_else(|| changed_meanwhile(service), |error| of_service(service, error.clone()))
        };
        let mut errors = failed.iter().map(error_of);
        let first = errors.next().expect("a run fails with at least one service");
        let mut error =
            errors.fold(first, |all, next| ApiError { message: format!("{}\n{}", all.message, next.message), ..all });
        if !skipped.is_empty() {
            error = error.also(&format!("not deployed because of this: {}", skipped.join(", ")));
        }
        Err(ApiError { retryable: false, ..error })
    }

    /// Returns the delay before the next look, until the scaled services are up. Their new jobs have no deployment to wait for.
    fn await_scaled(&mut self, cluster: &Cluster) -> Result<Option<Duration>, ApiError> {
        for (service, member) in cluster.members.iter().filter(|(service, _)| self.up.scaled.contains(*service)) {
            if observe::jobs_up(self.controller, member)? < member.jobs() {
                let limit = Duration::from_secs(member.app.deploy_timeout.into());
                self.progress.begin_wait(&format!("jobs of {service}"), limit);
                if !self.progress.is_overdue() {
                    return Ok(Some(POLL * 2));
                }
                let error =
                    Fault::DeployTimeout.error(format!("service {service} does not have {} jobs up", member.jobs()));
                return Err(error.hint(format!("`slipway ps --app {}` shows why", member.app.name)));
            }
        }
        Ok(None)
    }

    fn finish(&mut self, cluster: &Cluster) -> Result<Duration, ApiError> {
        if let Some(delay) = self.await_scaled(cluster)? {
            return Ok(delay);
        }
        if let Some(error) = self.progress.0.failure.clone() {
            let latest = records::projects::latest(&self.controller.store, self.name, cluster)?;
            self.progress.0.failure = Some(outcome::with_state(error, self.up, cluster, latest.as_ref()));
        }
        Ok(self.progress.end())
    }
}
