//! A slug becomes a release, and its deployment is followed to the end.

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::{self as endpoints, AbortDeployment, Build, NewRelease};
use api::following::{Following, News};
use os::clock;
use types::app::{Deployment, DeploymentStatus, Port, ProcessSpec, Release};
use types::job::{CheckKind, HealthCheck};
use types::route::RouteKind;
use types::{ApiError, Code, Fault, ProcessType, ServiceName};

use crate::build::Slug;
use crate::limits;
use crate::output::{Screen, seconds};
use crate::push::Push;
use crate::session::Session;

/// The port that web processes are told to listen on.
const WEB_PORT: u16 = 8080;

/// Where a release's metadata has the commit that it was built from.
const COMMIT: &str = "git.commit";

/// Where it has the branch of that commit; and where an app's has the branch that deploys.
pub(crate) const BRANCH: &str = "git.branch";

/// How often a deployment that is in the way is looked at.
const DEPLOYMENT_LOOK: Duration = Duration::from_millis(250);

/// The branch and the commit that a release was built from.
pub(crate) fn source(release: &Release) -> Option<(&str, &str)> {
    Some((release.meta.get(BRANCH)?, release.meta.get(COMMIT)?))
}

impl Push<'_> {
    pub(crate) fn release(&self, slug: &Slug, build: &mut Build) -> Result<Release, ApiError> {
        let release = self.make_release(slug, build)?;
        build.version = Some(release.version);
        self.screen.step(&format!("Deploying v{}", release.version));
        let deployment = self.follow(&release)?;
        if deployment.status == DeploymentStatus::Complete {
            return Ok(release);
        }
        self.screen.detail("rolled back");
        let why = deployment.error.as_deref().unwrap_or("it did not come up");
        let error = ApiError::new(Code::DeployFailed, format!("v{} was not deployed: {why}", release.version));
        Err(error.hint(format!("`slipway log --app {}` shows more; listen on $PORT", self.session.app.name)))
    }

    /// Make the release and its deployment, from what is current by now: the build took its time, and what was changed
    /// meanwhile stays. Another deployment is waited for, so that no build is lost to it.
    fn make_release(&self, slug: &Slug, build: &Build) -> Result<Release, ApiError> {
        let deadline = clock::now().after(limits::DEPLOY_TIME_MAX);
        let mut told = false;
        loop {
            self.session.cancel.check()?;
            let request = self.new_release(self.session.release()?.as_ref(), slug, build)?;
            let refused = match self.session.controller.call(&endpoints::RELEASE_CREATE, &[], &request) {
                Ok(release) => return Ok(release),
                Err(error) => ApiError::from(error),
            };
            if !matches!(refused.code, Code::PreconditionFailed | Code::Conflict) || clock::now() >= deadline {
                return Err(refused);
            }
            if !std::mem::replace(&mut told, true) {
                self.screen.detail(&format!("waiting: {refused}"));
            }
            clock::pause(DEPLOYMENT_LOOK);
        }
    }

    /// What changes with a push is the slug and its process types; environment and limits stay as they were set.
    fn new_release(&self, current: Option<&Release>, slug: &Slug, build: &Build) -> Result<NewRelease, ApiError> {
        let mut processes = BTreeMap::new();
        for kind in &slug.process_types {
            let kind = ProcessType::parse(kind).map_err(|error| ApiError::new(Code::Procfile, error.to_string()))?;
            let spec = process(self.session, &kind, current.and_then(|release| release.processes.get(&kind)).cloned())?;
            processes.insert(kind, spec);
        }
        let has_web =
            |processes: &BTreeMap<ProcessType, ProcessSpec>| processes.keys().any(|kind| kind.as_str() == "web");
        let is_served = |release: &&Release| has_web(&release.processes) && !types::stack::may_lack_web(&release.env);
        if let Some(current) = current.filter(is_served).filter(|_| !has_web(&processes)) {
            let error =
                Fault::NoWeb.error(format!("v{} has a process type web, and this commit has none", current.version));
            return Err(error.hint(
                "add `web: COMMAND` to the Procfile; if the app is to stop serving: slipway env set SLIPWAY_NO_WEB=1",
            ));
        }
        let mut env = slug.default_env.clone();
        // The platform gives the port out.
        env.remove("PORT");
        env.extend(current.map(|release| release.env.clone()).unwrap_or_default());
        let meta = [
            ("git", "true"),
            (COMMIT, &build.commit),
            (BRANCH, self.update.short()),
            ("git.subject", &build.subject),
            ("pushed.by", &self.session.by),
        ];
        Ok(NewRelease {
            id: build.id.clone(),
            app_id: self.session.app.id.to_string(),
            artifacts: slug.artifacts.iter().map(ToString::to_string).collect(),
            env,
            meta: meta.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            processes,
            description: format!("deploy {:.7}", build.commit),
            expects: Some(current.map(|release| release.id.to_string()).unwrap_or_default()),
            deploy: true,
            ..NewRelease::default()
        })
    }

    /// Follow the deployment to its end. Its own time-outs see to that there is one, and a pusher who leaves aborts it.
    fn follow(&self, release: &Release) -> Result<Deployment, ApiError> {
        let Session { receiver, app, by, controller, cancel, .. } = self.session;
        let mut all = receiver.controller.call(&endpoints::DEPLOYMENTS, &[app.id.as_str()], &())?.into_iter();
        let deployment = all.find(|deployment| deployment.new_release == release.id);
        let deployment = deployment.ok_or_else(|| ApiError::not_found("deployment of release", release.id.as_str()))?;
        let id = deployment.id.clone();
        let mut following = Following::new(&receiver.controller, deployment);
        let mut aborted = false;
        while !following.ended() {
            if cancel.asked() && !std::mem::replace(&mut aborted, true) {
                // It may have ended in this very moment: the next look tells.
                let _ =
                    controller.call(&endpoints::DEPLOYMENT_ABORT, &[id.as_str()], &AbortDeployment { by: by.clone() });
            }
            match following.hear() {
                Ok(news) => news.into_iter().for_each(|one| tell(one, self.screen)),
                Err(error) if error.is_not_found() => {
                    let gone = format!("app {} was deleted while v{} was deployed", app.name, release.version);
                    return Err(ApiError::new(Code::DeployFailed, gone));
                }
                // The store may be away for a while; the deployment goes on when it is back.
                Err(_) => clock::pause(DEPLOYMENT_LOOK),
            }
        }
        Ok(following.deployment().clone())
    }

    /// What is live now, and where. Nothing here can fail a push.
    pub(crate) fn ending(&self, release: &Release) -> Vec<String> {
        let Session { receiver, app, .. } = self.session;
        let formation = receiver.controller.call(&endpoints::FORMATION, &[app.id.as_str(), release.id.as_str()], &());
        let counts = formation.map(|formation| formation.processes).unwrap_or_default();
        let running = |kind: &ProcessType| counts.get(kind).is_some_and(|count| *count > 0);
        let mut offers =
            release.processes.iter().filter(|(_, process)| process.service.is_some()).map(|(kind, _)| kind);
        let any =
            release.processes.keys().find(|kind| kind.as_str() != "release").filter(|_| !counts.keys().any(running));
        let mut lines = Vec::new();
        if offers.clone().any(running) {
            let https_port =
                receiver.controller.call(&endpoints::STATUS, &[], &()).ok().and_then(|status| status.data.https_port);
            let routes = receiver.controller.call(&endpoints::ROUTES, &[app.id.as_str()], &()).unwrap_or_default();
            let pages = routes.iter().filter(|route| route.kind == RouteKind::Http);
            lines.extend(pages.map(|route| route.url(receiver.options.http_port, https_port)));
        } else if let Some(kind) = offers.next().or(any) {
            lines.push(format!("not running: slipway scale {kind}=1 --app {}", app.name));
        }
        lines.extend((!self.is_first()).then(|| "undo: slipway rollback".to_owned()));
        lines
    }
}

fn process(session: &Session<'_>, kind: &ProcessType, before: Option<ProcessSpec>) -> Result<ProcessSpec, ApiError> {
    let mut spec = before.unwrap_or_default();
    spec.args = vec![crate::BINARY.to_owned(), "start".to_owned(), kind.to_string()];
    let serves = kind.as_str() == "web" || kind.as_str().ends_with("-web");
    if serves && spec.service.is_none() {
        let name = format!("{}-{kind}", session.app.name);
        spec.service =
            Some(ServiceName::parse(&name).map_err(|error| ApiError::new(Code::Procfile, error.to_string()))?);
    }
    if serves && spec.ports.is_empty() {
        let check = Some(HealthCheck { interval_ms: 1_000, ..HealthCheck::new(CheckKind::Tcp) });
        spec.ports.push(Port { port: WEB_PORT, proto: "tcp".to_owned(), host_port: None, check });
    }
    Ok(spec)
}

fn tell(news: News, screen: &Screen<'_>) {
    match news {
        News::Command => screen.step("Running the release command"),
        News::Line(line) => screen.text(format!("{}\n", line.msg).as_bytes()),
        News::Phase(phase) => {
            let took = Duration::from_millis(phase.took_ms.unwrap_or(0));
            screen.detail(&format!("{} ({})", phase.what, seconds(took)));
        }
        News::Waits(why) => screen.detail(&format!("waiting: {why}")),
    }
}
