//! The steps of `up`: observe, take the step that the core chooses, and report it.

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::{ComposeStarted as Started, ComposeUp};
use controller_core::compose::{self, Cluster, DataCopy, Member, Next, Phase, Plan, ServicePlan, Step};
use stdx::Instant;
use types::app::{App, Deployment, DeploymentStatus};
use types::compose::{ComposeChange, ComposeImageOrder, ComposeProject, ComposeService, HOME};
use types::resource_operation::ResourceAction;
use types::{ApiError, Code, Fault, ReleaseId};

use super::execute::{Executor, build_release, of_service};
use super::progress::Progress;
use super::{copy, observe};
use crate::changes::releases;
use crate::records::change::Caller;
use crate::records::resources::operation;
use crate::records::state::Controller;
use crate::records::{deployments, inputs};

const POLL: Duration = Duration::from_millis(100);

/// The interval of reports on the reason for a wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The longest wait for one deployment, which a user may have paused. It covers the timeout of a one-shot service.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The steps that a run takes for each service at most. More mean that another caller undoes them.
const STEPS_MAX: usize = 100;

/// The state that a thread keeps between steps, to save reads.
#[derive(Default)]
pub(super) struct Memory {
    project: Option<ComposeProject>,
    /// The apps that the run waits for, by service. The project is not planned again until one is idle.
    busy: Vec<(String, App)>,
    reported_at: Option<Instant>,
    /// The last reported reason for the wait of each service.
    reasons: BTreeMap<String, String>,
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
    if let Some(delay) = await_idle(controller, memory, progress)? {
        return Ok(delay);
    }
    let mut project = match &memory.project {
        Some(project) => project.clone(),
        None => memory.project.insert(inputs::get(controller, &up.input, 0)?).clone(),
    };
    let is_undone = |service: &String| up.has_removed_resources && up.replaced.contains_key(service);
    project.managed.retain(|service| !is_undone(service));
    project
        .services
        .iter_mut()
        .filter(|(service, _)| is_undone(service))
        .for_each(|(_, spec)| spec.settings.managed = None);
    // The commit is not deployed.
    project.revision.retain(|_, _| progress.0.failure.is_none());
    Run { controller, caller, name, project: &project, up, progress }.advance(&mut memory.busy)
}

/// End the run with an error. A run that has replaced services with managed resources first brings those services back.
pub(super) fn fail(up: &mut ComposeUp, progress: &mut Progress<'_>, error: ApiError) -> Duration {
    let services = Vec::from_iter(up.replaced.keys().map(String::as_str)).join(", ");
    if let Some(first) = progress.0.failure.take() {
        let rest = match up.has_removed_resources {
            true => "`slipway compose up` without --managed finishes the rest".to_owned(),
            false => format!("to run the image of {services} again, remove its resource, and run `slipway compose up`"),
        };
        progress.0.failure = Some(first.hint(format!("--managed was not fully undone: {}\n{rest}", error.message)));
        return progress.end();
    }
    progress.0.failure = Some(ApiError { retryable: false, ..error });
    if up.replaced.is_empty() {
        return progress.end();
    }
    progress.report(&services, "going back to its image");
    *up = ComposeUp { input: up.input.clone(), replaced: up.replaced.clone(), ..ComposeUp::default() };
    progress.go_on()
}

/// While all awaited apps are busy, returns the delay before the next look.
fn await_idle(
    controller: &Controller,
    memory: &mut Memory,
    progress: &mut Progress<'_>,
) -> Result<Option<Duration>, ApiError> {
    let busy = std::mem::take(&mut memory.busy);
    // A cancellation ends the wait.
    let Some((service, app)) = busy.first().filter(|_| progress.0.wait.is_some()) else { return Ok(None) };
    for (_, app) in &busy {
        if !observe::is_busy(controller, app)? {
            progress.go_on();
            return Ok(None);
        }
    }
    if progress.is_overdue() {
        let error =
            Fault::DeploymentUnderWay.error(format!("the deployment of service {service} has not ended in an hour"));
        let error = error.hint(format!("`slipway deployments show --app {}` shows its progress", app.name));
        return Err(ApiError { retryable: false, ..error });
    }
    let now = os::clock::now();
    if now.since(*memory.reported_at.get_or_insert(now)) >= REPORT_INTERVAL {
        memory.reported_at = Some(now);
        for (service, app) in &busy {
            let active = deployments::of_app(controller, app)?.into_iter().rfind(|one| !one.status.is_final());
            let reason = active
                .and_then(|one| one.progress.paused_by.map(|by| format!("paused by {by}")).or(one.progress.waiting));
            let reason = reason.unwrap_or_default();
            if memory.reasons.insert(service.clone(), reason.clone()).as_ref() != Some(&reason) {
                progress.report(service, &reason);
            }
        }
    }
    memory.busy = busy;
    Ok(Some(POLL * u32::try_from(memory.busy.len()).unwrap_or(1).clamp(1, 10)))
}

impl Run<'_, '_> {
    fn report(&mut self, service: &str, text: &str) {
        self.progress.report(service, text);
    }

    fn is_removing_resources(&self) -> bool {
        self.progress.0.failure.is_some() && !self.up.has_removed_resources
    }

    fn plan(&self, cluster: &Cluster) -> Result<Plan, ApiError> {
        if self.is_removing_resources() {
            return Ok(compose::remove_resources(cluster, self.up.replaced.keys()));
        }
        let mut plan = compose::plan(self.name, self.project, cluster)?;
        if self.up.has_removed_resources {
            compose::restart(&mut plan, cluster, &self.up.replaced);
        }
        Ok(plan)
    }

    fn advance(&mut self, busy: &mut Vec<(String, App)>) -> Result<Duration, ApiError> {
        let mut cluster = observe::cluster(self.controller, self.name, Some(self.project))?;
        for member in cluster.members.values().filter(|_| self.is_removing_resources()) {
            if copy::stop(self.controller, member)? {
                return Ok(POLL);
            }
        }
        self.report_ended(&cluster)?;
        cluster.exited.clone_from(&self.up.exited);
        let plan = self.plan(&cluster)?;
        match plan.next(&self.up.tried) {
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
                let members = cluster.members.iter().filter(|(_, member)| member.is_busy);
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
            Next::Done if self.is_removing_resources() => {
                self.up.has_removed_resources = true;
                self.up.tried.clear();
            }
            Next::Done => return self.finish(&cluster),
        }
        Ok(self.progress.go_on())
    }

    /// Record the state that a step gives up, for [`fail`]. Returns whether the record has changed: it is stored before the step.
    fn remember(&mut self, cluster: &Cluster, plan: &ServicePlan, step: &Step) -> bool {
        let service = &plan.change.service;
        let running =
            cluster.members.get(service).filter(|member| member.process().is_some() && member.database().is_none());
        let is_replaced = running
            .filter(|_| {
                plan.change.managed && self.progress.0.failure.is_none() && !self.up.replaced.contains_key(service)
            })
            .is_some_and(|member| self.up.replaced.insert(service.clone(), member.counts.clone()).is_none());
        let hands_over = plan.steps.iter().any(|(phase, own)| *phase == Phase::Handover && own == step);
        is_replaced | (hands_over && !std::mem::replace(&mut self.up.has_handed_over, true))
    }

    fn take(&mut self, cluster: &Cluster, plan: &ServicePlan, step: &Step) -> Result<(), ApiError> {
        let service = &plan.change.service;
        if self.remember(cluster, plan, step) {
            return Ok(());
        }
        self.up.steps += 1;
        if self.up.steps > STEPS_MAX * (self.project.services.len() + cluster.members.len()) {
            return Err(changed_meanwhile(service));
        }
        let outcome =
            Executor { controller: self.controller, caller: self.caller }.execute(cluster, &plan.change, step);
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
                let subject = if let Step::Set(item) | Step::Unset(item) = step {
                    format!("{service}: {}", item.key())
                } else {
                    service.clone()
                };
                let error = if service == HOME && matches!(step, Step::Require(_)) {
                    error
                } else {
                    of_service(&subject, error)
                };
                return Err(error.also("run the command again to finish"));
            }
        };
        let text = match (step, &started) {
            (Step::Create(_), _) => format!("created app {}", plan.change.app),
            (Step::Adopt(_), _) => format!("adopted app {}", plan.change.app),
            (Step::Set(item), _) => format!("applied {}", item.key()),
            (Step::Unset(item), _) => format!("removed {}", item.key()),
            (Step::Copy, _) => "copying its data".to_owned(),
            (Step::Remove, _) if cluster.preview().is_some() => format!("deleted app {}", plan.change.app),
            (Step::Provision(database), _) => format!("creating a managed {}", database.kind.as_str()),
            (Step::Deprovision(_), _) => "moving its resource to the trash".to_owned(),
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
            let Some(member) = cluster.members.get(&service).filter(|member| !member.is_busy) else { continue };
            let outcome = match started {
                Started::Deployment(release, version) => {
                    let found = deployments::of_app(self.controller, &member.app)?
                        .into_iter()
                        .find(|one| one.new_release == release);
                    match found.filter(|one| one.status != DeploymentStatus::Complete) {
                        Some(_) if self.is_found_to_exit(&service, member, &release)? => {
                            self.up.tried.remove(&service);
                            Ok(format!("v{version} exits with status 0, so it is deployed as a service that runs once"))
                        }
                        Some(failed) => Err(not_deployed(member, &self.project.services[&service], &failed, version)),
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
        let spec = &self.project.services[service];
        Ok(compose::may_complete(spec)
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
                self.up.errors.insert(service.clone(), not_deployed(member, spec, &deployment, release.version));
            }
        }
        let is_new = |service: &str| {
            cluster
                .members
                .get(service)
                .is_some_and(|member| member.release.as_ref().is_none_or(|one| one.artifacts.is_empty()))
                && self.project.services.get(service).is_none_or(|spec| !spec.never_restarts)
        };
        let has_others = self.up.overlapped.iter().any(|other| !self.up.errors.contains_key(other));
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
        if self.project.services.len() > failed.len() + skipped.len() {
            error =
                error.also("the other services are deployed; after a correction, the same command finishes the rest");
        }
        Err(ApiError { retryable: false, ..error })
    }

    /// End the run once the scaled services are up. New jobs of an unchanged release have no deployment to wait for.
    fn finish(&mut self, cluster: &Cluster) -> Result<Duration, ApiError> {
        for (service, member) in cluster.members.iter().filter(|(service, _)| self.up.scaled.contains(*service)) {
            if observe::jobs_up(self.controller, member)? < member.jobs() {
                let limit = Duration::from_secs(member.app.deploy_timeout.into());
                self.progress.begin_wait(&format!("jobs of {service}"), limit);
                if !self.progress.is_overdue() {
                    return Ok(POLL * 2);
                }
                let error =
                    Fault::DeployTimeout.error(format!("service {service} does not have {} jobs up", member.jobs()));
                return Err(error.hint(format!("`slipway ps --app {}` shows why", member.app.name)));
            }
        }
        let services = Vec::from_iter(self.up.replaced.keys().map(String::as_str)).join(", ");
        let undone = |error: ApiError| {
            let advice =
                Vec::from_iter(error.advice().lines().filter(|line| !line.contains("the same command"))).join("\n");
            let hint = format!(
                "{advice}\n--managed was undone: {services} runs its image again, with its data\n\
                 whatever was written to the managed database is in the trash: `slipway trash` lists it\n\
                 a service that keeps its database login in a volume needs the new login there"
            );
            error.hint(hint.trim_start())
        };
        self.progress.0.failure = self.progress.0.failure.take().map(undone);
        Ok(self.progress.end())
    }
}

fn changed_meanwhile(service: &str) -> ApiError {
    ApiError::new(Code::Conflict, format!("service {service} was changed by another caller during this run"))
        .hint("run the command again")
}

fn not_deployed(member: &Member, spec: &ComposeService, deployment: &Deployment, version: u64) -> ApiError {
    let why = deployment.error.as_deref().unwrap_or("its deployment has not ended");
    let error = Fault::stamped(why).unwrap_or(Fault::DeployFailed).error(deployment.failure(version));
    if deployment.was_left_running() {
        return error.hint(deployment.progress.advice.join("\n"));
    }
    let on_file = spec.volumes.iter().find(|volume| why.contains(&format!("bind {}: Not a directory", volume.path)));
    let error = error.hint(match on_file.map(|volume| (&volume.path, volume.source.as_deref())) {
        Some((path, Some(source))) if source.starts_with("./") => {
            format!(
                "{path} is a file in the image, and the local file {source} is missing: create it, or correct the path"
            )
        }
        Some((path, _)) => format!("{path} is a file in the image, and a volume needs a directory"),
        None => format!("`slipway log --app {}` shows its output", member.app.name),
    });
    if member.jobs() > 0 { error.also("its old release still runs") } else { error }
}
