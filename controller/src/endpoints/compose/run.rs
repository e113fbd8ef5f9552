//! Runs a project's plan: observes, takes the step that the core chooses, reports it, and repeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_core::compose::{self, Cluster, Member, Next, ServicePlan, Step};
use rpc_server::serve::Call;
use stdx::Instant;
use types::app::{Deployment, DeploymentStatus};
use types::compose::{ComposeEvent, ComposeImageOrder, ComposeProject, ComposeService};
use types::{ApiError, Code, Fault, ReleaseId};

use super::check::of_service;
use super::execute::{Executor, Started, build_release};
use super::observe;
use crate::endpoints::releases;
use crate::records::deployments;
use crate::records::resources::operation;
use crate::records::state::Controller;

const POLL: Duration = Duration::from_millis(100);

/// The interval of keep-alives, and of reports on the reason for a wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The time for which temporary errors are retried. It covers an election in the store.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The longest wait for one deployment, which a user may have paused. It covers the timeout of a one-shot service.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The steps that a run takes for each service at most. More mean that another run undoes them.
const STEPS_MAX: usize = 100;

struct Run<'a> {
    controller: &'a Controller,
    call: &'a Call,
    project: &'a ComposeProject,
    send: &'a mut dyn FnMut(&ComposeEvent),
    /// The work that this run has started and not reported as ended.
    started: BTreeMap<String, Started>,
    tried: BTreeSet<String>,
    /// The services that were deployed while another was, and those that had their second attempt.
    overlapped: BTreeSet<String>,
    retried: BTreeSet<String>,
    scaled: BTreeSet<String>,
    exited: BTreeSet<String>,
    errors: BTreeMap<String, ApiError>,
    steps: usize,
}

/// Returns the last event.
pub(super) fn run(
    controller: &Controller,
    call: &Call,
    project: &ComposeProject,
    send: &mut dyn FnMut(&ComposeEvent),
) -> Result<ComposeEvent, ApiError> {
    let mut run = Run {
        controller,
        call,
        project,
        send,
        started: BTreeMap::new(),
        tried: BTreeSet::new(),
        overlapped: BTreeSet::new(),
        retried: BTreeSet::new(),
        scaled: BTreeSet::new(),
        exited: BTreeSet::new(),
        errors: BTreeMap::new(),
        steps: 0,
    };
    let mut failing_since: Option<Instant> = None;
    loop {
        match run.advance() {
            Ok(Some(last)) => return Ok(last),
            Ok(None) => failing_since = None,
            Err(error) => {
                let now = os::clock::now();
                if !error.retryable || now.since(*failing_since.get_or_insert(now)) > RETRY_MAX {
                    return Err(error);
                }
                run.report("", "");
                run.pause(Duration::from_secs(1))?;
            }
        }
    }
}

impl Run<'_> {
    fn report(&mut self, service: &str, text: &str) {
        (self.send)(&ComposeEvent::Progress { service: service.to_owned(), text: text.to_owned() });
    }

    fn pause(&self, time: Duration) -> Result<(), ApiError> {
        match self.controller.shutdown.wait_for(time) {
            true => Err(Fault::Unavailable.error("the controller is stopping").hint("run the command again to finish")),
            false => Ok(()),
        }
    }

    fn advance(&mut self) -> Result<Option<ComposeEvent>, ApiError> {
        let name = self.call.param(0);
        let mut cluster = observe::cluster(self.controller, name, Some(self.project))?;
        self.report_ended(&cluster)?;
        cluster.exited.clone_from(&self.exited);
        let plan = compose::plan(name, self.project, &cluster)?;
        match plan.next(&self.tried) {
            Next::Take(service, step) => self.take(&cluster, service, step).map(|()| None),
            Next::Images(services) => self.order_images(&cluster, &services).map(Some),
            Next::Wait => self.wait(&cluster).map(|()| None),
            Next::Exit(service) => self.await_exit(&cluster, &service.change.service).map(|()| None),
            Next::Fail { failed, skipped } => self.fail(&cluster, &failed, &skipped).map(|()| None),
            Next::Done => {
                self.await_scaling(&cluster)?;
                Ok(Some(ComposeEvent::Done(observe::status(self.controller, self.call, &cluster)?)))
            }
        }
    }

    fn take(&mut self, cluster: &Cluster, plan: &ServicePlan, step: &Step) -> Result<(), ApiError> {
        let service = &plan.change.service;
        self.steps += 1;
        if self.steps > STEPS_MAX * (self.project.services.len() + cluster.members.len()) {
            return Err(changed_meanwhile(service));
        }
        let outcome = Executor { controller: self.controller, call: self.call }.execute(cluster, &plan.change, step);
        let started = match outcome {
            Ok(started) => started,
            // Another caller got there first, so the plan is made again.
            Err(error) if error.retryable || matches!(error.fault(), Fault::DeploymentUnderWay) => {
                return Err(ApiError { retryable: true, ..of_service(service, error) });
            }
            Err(error) if step.is_attempt() => {
                self.tried.insert(service.clone());
                self.report(service, &format!("failed: {}", error.message));
                self.errors.insert(service.clone(), error);
                return Ok(());
            }
            Err(error) => return Err(of_service(service, error).also("run the command again to finish")),
        };
        let text = match (step, &started) {
            (Step::Create(_), _) => format!("created app {}", plan.change.app),
            (Step::Provision(database), _) => format!("creating a managed {}", database.kind.as_str()),
            (_, Some(Started::Deployment(_, version))) => format!("deploying v{version}"),
            (Step::Scale(counts), _) => format!("scaling to {}", counts.values().sum::<u32>()),
            (Step::Remove, _) => format!("moved app {} to the trash", plan.change.app),
            _ => String::new(),
        };
        self.report(service, &text);
        self.scaled.extend(matches!(step, Step::Scale(_)).then(|| service.clone()));
        if let Some(started) = started {
            self.tried.insert(service.clone());
            self.started.insert(service.clone(), started);
            self.overlapped.extend(self.started.keys().filter(|_| self.started.len() > 1).cloned());
        }
        Ok(())
    }

    fn order_images(&self, cluster: &Cluster, services: &[&ServicePlan]) -> Result<ComposeEvent, ApiError> {
        let mut orders = BTreeMap::new();
        for service in services.iter().map(|plan| &plan.change.service) {
            let app = &cluster.members[service].app;
            let spec = &self.project.services[service];
            let settings = spec
                .build
                .as_ref()
                .map(|_| releases::create(self.controller, self.call, &build_release(app, service, spec)));
            let release = settings.transpose().map_err(|error| of_service(service, error))?.map(|release| release.id);
            orders.insert(service.clone(), ComposeImageOrder { app: app.name.clone(), release });
        }
        Ok(ComposeEvent::Images(orders))
    }

    fn report_ended(&mut self, cluster: &Cluster) -> Result<(), ApiError> {
        for (service, started) in self.started.clone() {
            let Some(member) = cluster.members.get(&service).filter(|member| !member.is_busy) else { continue };
            let outcome = match started {
                Started::Deployment(release, version) => {
                    let found = deployments::of_app(self.controller, &member.app)?
                        .into_iter()
                        .find(|one| one.new_release == release);
                    match found.filter(|one| one.status != DeploymentStatus::Complete) {
                        Some(_) if self.is_found_to_exit(&service, member, &release)? => {
                            self.tried.remove(&service);
                            Ok(format!("v{version} exits with status 0, so it is deployed as a service that runs once"))
                        }
                        Some(failed) => Err(not_deployed(member, &self.project.services[&service], &failed, version)),
                        None if member.has_completed() => Ok(format!("v{version} has completed")),
                        None if member.jobs() == 0 => Ok(format!("v{version} is deployed, with no jobs")),
                        None => Ok(format!("v{version} is up")),
                    }
                }
                Started::Operation(id) => {
                    let found =
                        operation::of_app(&self.controller.store, &member.app.id)?.into_iter().find(|one| one.id == id);
                    found.and_then(|one| one.error).map_or(Ok("the resource is ready".to_owned()), Err)
                }
            };
            self.started.remove(&service);
            self.report(
                &service,
                &outcome
                    .clone()
                    .unwrap_or_else(|error| format!("failed: {}", error.message.lines().next().unwrap_or_default())),
            );
            self.errors.extend(outcome.err().map(|error| (service, error)));
        }
        Ok(())
    }

    /// Whether a failed deployment shows for the first time that the service is a task.
    fn is_found_to_exit(&mut self, service: &str, member: &Member, release: &ReleaseId) -> Result<bool, ApiError> {
        Ok(compose::may_complete(&self.project.services[service])
            && observe::has_exited_cleanly(self.controller, member, release)?
            && self.exited.insert(service.to_owned()))
    }

    /// Wait until one of the busy apps is idle.
    fn wait(&mut self, cluster: &Cluster) -> Result<(), ApiError> {
        let busy = Vec::from_iter(cluster.members.iter().filter(|(_, member)| member.is_busy));
        let start = os::clock::now();
        let mut reported_at = start;
        let mut reasons = BTreeMap::new();
        loop {
            self.pause(POLL * u32::try_from(busy.len()).unwrap_or(1).clamp(1, 10))?;
            for (_, member) in &busy {
                if !observe::is_busy(self.controller, &member.app)? {
                    return Ok(());
                }
            }
            if let Some((service, member)) = busy.first().filter(|_| os::clock::now().since(start) > WAIT_MAX) {
                let error = Fault::DeploymentUnderWay
                    .error(format!("the deployment of service {service} has not ended in an hour"));
                return Err(
                    error.hint(format!("`slipway deployments show --app {}` shows its progress", member.app.name))
                );
            }
            if os::clock::now().since(reported_at) < REPORT_INTERVAL {
                continue;
            }
            reported_at = os::clock::now();
            self.report("", "");
            for (service, member) in &busy {
                let active =
                    deployments::of_app(self.controller, &member.app)?.into_iter().rfind(|one| !one.status.is_final());
                let reason = active.and_then(|one| {
                    one.progress.paused_by.map(|by| format!("paused by {by}")).or(one.progress.waiting)
                });
                if reasons.insert(*service, reason.clone()).flatten() != reason {
                    self.report(service, &reason.unwrap_or_default());
                }
            }
        }
    }

    fn await_exit(&mut self, cluster: &Cluster, service: &str) -> Result<(), ApiError> {
        let member = &cluster.members[service];
        let grace_ms = member.process().and_then(|(_, spec)| spec.stopping.grace_ms).unwrap_or(0);
        let limit = Duration::from_secs(member.app.deploy_timeout.into()) + Duration::from_millis(grace_ms);
        let start = os::clock::now();
        self.report(service, "waiting for its jobs to exit");
        while observe::has_jobs(self.controller, &member.app)? {
            if os::clock::now().since(start) > limit {
                let error = Fault::VolumeInUse
                    .error(format!("the jobs of service {service} have not exited, so no service was deployed"));
                return Err(error.hint(format!("`slipway ps --app {}` shows them", member.app.name)));
            }
            self.report("", "");
            self.pause(POLL * 2)?;
        }
        Ok(())
    }

    /// Returns the error of the run, unless a service gets a second attempt. Many files leave out `depends_on` and count on restarts, so
    /// a service that has never run may only have failed because another one was not up yet.
    fn fail(&mut self, cluster: &Cluster, failed: &[&str], skipped: &[&str]) -> Result<(), ApiError> {
        for (service, member) in cluster.members.iter().filter(|(service, _)| failed.contains(&service.as_str())) {
            let late = observe::left_running(self.controller, member)?.zip(member.release.as_ref());
            if let Some(((deployment, release), spec)) = late.zip(self.project.services.get(service)) {
                self.errors.insert(service.clone(), not_deployed(member, spec, &deployment, release.version));
            }
        }
        let is_new = |service: &str| cluster.members.get(service).is_some_and(|member| member.process().is_none());
        let has_others = self.overlapped.iter().any(|other| !self.errors.contains_key(other));
        for service in failed.iter().filter(|service| has_others && is_new(service)) {
            if self.overlapped.contains(*service) && self.retried.insert((*service).to_owned()) {
                self.tried.remove(*service);
                self.errors.remove(*service);
                self.report(service, "trying again, since other services have started meanwhile");
                return Ok(());
            }
        }
        let error_of = |service: &&str| {
            self.errors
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

    /// New jobs of an unchanged release have no deployment to wait for.
    fn await_scaling(&mut self, cluster: &Cluster) -> Result<(), ApiError> {
        for (service, member) in
            cluster.members.iter().filter(|(service, _)| self.scaled.contains(*service)).collect::<Vec<_>>()
        {
            let start = os::clock::now();
            while observe::jobs_up(self.controller, member)? < member.jobs() {
                if os::clock::now().since(start).as_secs() > member.app.deploy_timeout.into() {
                    let error = Fault::DeployTimeout
                        .error(format!("service {service} does not have {} jobs up", member.jobs()));
                    return Err(error.hint(format!("`slipway ps --app {}` shows why", member.app.name)));
                }
                self.report("", "");
                self.pause(POLL * 2)?;
            }
        }
        Ok(())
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
