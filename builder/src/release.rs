//! Creates the release for a slug, and follows its deployment to the end.

use std::time::Duration;

use api::controller::{self as endpoints, AbortDeployment, Build, NewRelease};
use api::following::{DeploymentEvent, Following};
use os::clock;
use types::app::{Artifact, Deployment, DeploymentStatus, Release};
use types::rollout::consent_advice;
use types::route::RouteKind;
use types::{ApiError, Code, Fault};

use crate::context::Context;
use crate::core::release::ReleaseSpec;
use crate::core::rollout::{self, Status};
use crate::limits::DEPLOY_TIMEOUT;
use crate::output::{Output, seconds};
use crate::pipeline::Pipeline;
use crate::source::BuildOption;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

impl Pipeline<'_> {
    pub(crate) fn release(&mut self, spec: &ReleaseSpec<'_>, build: &mut Build) -> Result<Release, ApiError> {
        let release = self.create_release(spec, build)?;
        self.secrets.add_release(&release);
        build.version = Some(release.version);
        self.output.step(&format!("Deploying v{}", release.version));
        for warning in spec.checks.into_iter().flat_map(|checks| rollout::check_warnings(checks, &release)) {
            self.output.warn(&warning);
        }
        let deployment = self.follow(&release, spec)?;
        if deployment.status == DeploymentStatus::Complete {
            deployment.remarks().for_each(|note| self.output.note(&spec.changes.adapt(note)));
            return Ok(release);
        }
        deployment.remarks().for_each(|note| self.output.detail(&spec.changes.adapt(note)));
        let reason = deployment.error.as_deref().unwrap_or("it did not become healthy");
        if spec.web_port.is_none()
            && spec.changes.settings.main.ports.is_empty()
            && let Some(port) = rollout::port_to_follow(reason, &release, self.current.as_ref())
        {
            self.output.warn(&format!("web listens on port {port}, not on $PORT: routing requests to port {port}"));
            return self.release(&ReleaseSpec { web_port: Some(port), ..*spec }, build);
        }
        if !deployment.was_left_running() {
            self.output.detail("rolled back");
        }
        let error = rollout::failure(&deployment, &release, &self.context.app.name);
        let advice = &deployment.progress.advice;
        Err(if advice.is_empty() { error } else { error.hint(spec.changes.adapt(&advice.join("\n"))) })
    }

    /// Creates the release and its deployment from the latest release, so that changes made during the build are kept.
    /// Waits for a deployment in progress, so that the build is not wasted.
    fn create_release(&self, spec: &ReleaseSpec<'_>, build: &Build) -> Result<Release, ApiError> {
        let Context { app, user_controller, cancel, .. } = self.context;
        let deadline = clock::now().after(DEPLOY_TIMEOUT);
        let mut is_reported = false;
        loop {
            cancel.check()?;
            let current = self.context.release()?;
            let running = self.artifact_of(current.as_ref())?;
            let before = running.as_ref().map(|artifact| artifact.kind);
            let mut request = NewRelease {
                id: if build.version.is_some() { os::entropy::uuid() } else { build.id.clone() },
                app_id: app.id.to_string(),
                ..spec.next(app.service_prefix(), (current.as_ref(), before), build, self.revision.branch.as_deref())?
            };
            if self.options.contains(&BuildOption::AcceptWorse) {
                request.how.rollout.get_or_insert_default().accept_worse = Some(true);
            } else if let Some(running) = current.as_ref().zip(running.as_ref()) {
                self.check_still_a_server(running, spec)?;
            }
            let error = match user_controller.call(&endpoints::RELEASE_CREATE, &[], &request) {
                Ok(release) => return Ok(release),
                Err(error) => ApiError::from(error),
            };
            if !matches!(error.code, Code::PreconditionFailed | Code::Conflict) || clock::now() >= deadline {
                return Err(error);
            }
            if !std::mem::replace(&mut is_reported, true) {
                self.output.detail(&format!("waiting: {error}"));
            }
            clock::pause(RETRY_INTERVAL);
        }
    }

    /// Refuses a static site in place of a server. Its home page may well work, and all of its other paths are gone.
    fn check_still_a_server(
        &self,
        (current, code): (&Release, &Artifact),
        spec: &ReleaseSpec<'_>,
    ) -> Result<(), ApiError> {
        let Context { builder, app, .. } = self.context;
        let had_web = current.processes.keys().any(|kind| kind.as_str() == "web");
        if app.rollout.accept_worse || !had_web || rollout::is_static_site(code) {
            return Ok(());
        }
        let Some(built) = spec.product.artifacts.first() else { return Ok(()) };
        if !rollout::is_static_site(&builder.controller.call(&endpoints::ARTIFACT, &[built.as_str()], &())?) {
            return Ok(());
        }
        let text = format!("v{} runs a server, and this commit builds only a static site", current.version);
        let restore = "to keep the server: restore its start script, or add `web: COMMAND` to the Procfile";
        Err(Fault::NoWeb.error(text).hint(format!("{restore}\n{}", consent_advice(&app.name))))
    }

    /// Follows the deployment until it ends, which its own timeouts guarantee. Aborts it if the client disconnects.
    fn follow(&self, release: &Release, spec: &ReleaseSpec<'_>) -> Result<Deployment, ApiError> {
        let Context { builder, app, user, user_controller, cancel } = self.context;
        let mut all = builder.controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?.into_iter();
        let deployment = all.find(|deployment| deployment.new_release == release.id);
        let deployment = deployment.ok_or_else(|| ApiError::not_found("deployment of release", release.id.as_str()))?;
        let id = deployment.id.clone();
        let mut following = Following::new(&builder.controller, deployment);
        let mut is_aborted = false;
        while !following.ended() {
            if cancel.is_cancelled() && !std::mem::replace(&mut is_aborted, true) {
                // The deployment may have just ended. The next poll shows that.
                let abort = AbortDeployment { by: user.clone() };
                let _ = user_controller.call(&endpoints::DEPLOYMENT_ABORT, &[id.as_str()], &abort);
            }
            match following.poll() {
                Ok(events) => events.into_iter().for_each(|event| print(event, spec, self.output)),
                Err(error) if error.is_not_found() => {
                    let message = format!("app {} was deleted while v{} was deployed", app.name, release.version);
                    return Err(ApiError::new(Code::DeployFailed, message));
                }
                // The deployment resumes when the store is reachable again.
                Err(_) => clock::pause(RETRY_INTERVAL),
            }
        }
        Ok(following.without_shown_output())
    }

    /// The app's URLs, or the command that starts it. A failed lookup does not fail the build.
    pub(crate) fn closing_lines(&self, release: &Release) -> Vec<String> {
        let Context { builder, app, .. } = self.context;
        let controller = &builder.controller;
        let formation = controller.call(&endpoints::FORMATION, &[app.id.as_str(), release.id.as_str()], &());
        let mut lines =
            match rollout::status(release, &formation.map(|formation| formation.processes).unwrap_or_default()) {
                Status::Serving => {
                    let https_port =
                        controller.call(&endpoints::STATUS, &[], &()).ok().and_then(|status| status.data.https_port);
                    let routes = controller.call(&endpoints::ROUTES, &[app.id.as_str()], &()).unwrap_or_default();
                    let http = routes.iter().filter(|route| route.kind == RouteKind::Http);
                    http.map(|route| route.url(builder.options.http_port, https_port)).collect()
                }
                Status::ScaledToZero(kind) => vec![format!("not running: slipway scale {kind}=1 --app {}", app.name)],
                Status::Background => Vec::new(),
            };
        // In the app's directory, the plain command would roll back a preview's parent.
        let flag = app.preview.as_ref().map(|_| format!(" --app {}", app.name)).unwrap_or_default();
        lines.extend((!self.is_first()).then(|| format!("undo: slipway rollback{flag}")));
        lines
    }
}

fn print(event: DeploymentEvent, spec: &ReleaseSpec<'_>, output: &Output<'_>) {
    match event {
        DeploymentEvent::Command => output.step("Running the release command"),
        DeploymentEvent::Line(line) => output.text(format!("{}\n", line.msg).as_bytes()),
        DeploymentEvent::Phase(phase) => {
            let took = Duration::from_millis(phase.took_ms.unwrap_or(0));
            output.detail(&format!("{} ({})", phase.what, seconds(took)));
        }
        DeploymentEvent::Warning(warning) => output.warn(&spec.changes.adapt(&warning)),
        DeploymentEvent::Waits(reason) => output.detail(&format!("waiting: {reason}")),
    }
}

#[cfg(test)]
mod tests {
    use types::job::CheckKind;
    use types::manifest::Check;

    use crate::core::checks;

    #[test]
    fn commands_of_checks_all_run_and_their_words_stay_words() {
        let passes = |commands: &[&[&str]]| {
            let check = |words: &&[&str]| Check {
                command: words.iter().map(|word| (*word).to_owned()).collect(),
                ..Check::default()
            };
            let kind = checks::combine(&Vec::from_iter(commands.iter().map(check)), &[]).kind;
            let CheckKind::Exec { args } = kind else { panic!("not a command: {kind:?}") };
            std::process::Command::new(&args[0]).args(&args[1..]).status().unwrap().success()
        };
        assert!(passes(&[&["test", "a'; exit 1; '$(x)", "=", "a'; exit 1; '$(x)"], &["true"]]));
        assert!(!passes(&[&["false"], &["true"]]));
    }
}
