//! The context of a command: the selected cluster and app, and the output format.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use api::controller as endpoints;
use rpc::Client;
use store_client::StoreClient;
use types::app::{App, Release};
use types::route::{Route, RouteKind};
use types::{ApiError, Code, Fault};

use crate::support::barrier::Controllers;
use crate::support::consent::User;
use crate::support::logins::{self, CONTROLLER_PATIENCE, Cluster};
use crate::support::nearest::nearest;
use crate::support::program::{HostSettings, LocalHost, Program};
use crate::support::term::Format;
use crate::support::{failure, local_user};

/// The name of the git remote that `create` adds.
pub(crate) const REMOTE: &str = "slipway";

/// The cluster's public domain and ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicAddress {
    pub domain: String,
    pub http_port: u16,
    pub https_port: Option<u16>,
    pub ssh_port: u16,
    /// The hosts by which this machine reaches the cluster, without ports; empty on a host.
    pub(crate) added_by: Vec<String>,
}

impl PublicAddress {
    /// The URL of a host name.
    pub fn url(&self, domain: &str) -> String {
        types::route::http_url(self.http_port, domain)
    }
}

/// The context of a command.
#[derive(Debug)]
pub struct Context {
    /// The binary that runs the command.
    pub(crate) program: &'static Program,
    file: Option<PathBuf>,
    app: Option<String>,
    cluster: Option<String>,
    /// Set once a check has found no lack of quorum.
    has_quorum: OnceLock<()>,
    /// The controllers that the command has used, also through derived contexts.
    pub(crate) controllers: Controllers,
    /// The user, who decides on harmful requests.
    pub(crate) user: Arc<User>,
    /// The output format.
    pub format: Format,
}

impl Context {
    pub(crate) fn new(
        program: &'static Program,
        file: Option<PathBuf>,
        app: Option<String>,
        cluster: Option<String>,
        format: Format,
    ) -> Context {
        Context {
            program,
            file,
            app,
            cluster,
            has_quorum: OnceLock::new(),
            controllers: Controllers::default(),
            user: Arc::default(),
            format,
        }
    }

    /// The context of the same command for a saved cluster.
    pub(crate) fn with_cluster(&self, name: &str) -> Context {
        self.derive(self.app.clone(), Some(name.to_owned()))
    }

    /// The context of the same command for another app.
    pub(crate) fn with_app(&self, name: &str) -> Context {
        self.derive(Some(name.to_owned()), self.cluster.clone())
    }

    fn derive(&self, app: Option<String>, cluster: Option<String>) -> Context {
        let context = Context::new(self.program, self.file.clone(), app, cluster, self.format);
        Context { controllers: self.controllers.clone(), user: Arc::clone(&self.user), ..context }
    }

    /// The value of `--config`.
    #[must_use]
    pub fn config_flag(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// This machine as a host of the selected cluster.
    pub fn local_host(&self) -> Result<&'static dyn LocalHost> {
        if self.is_remote()? {
            let name = self.cluster.as_deref().unwrap_or("the cluster");
            return Err(Fault::HostsOnly.error(format!("this command must be run on a host of {name}")).into());
        }
        Ok(self.program.host.ok_or_else(|| {
            Fault::NoCluster
                .error("you are not logged in to a cluster")
                .hint("`slipway token create NAME` on a host prints the `slipway login` command")
        })?)
    }

    /// This host's settings.
    pub(crate) fn config(&self) -> Result<HostSettings> {
        self.local_host()?.settings(self.config_flag())
    }

    /// The selected remote cluster; `None` for this host's own, or if there is no login.
    pub(crate) fn elsewhere(&self) -> Result<Option<Cluster>> {
        if self.cluster.is_some() {
            return logins::find(self.cluster.as_deref());
        }
        if let Some(cluster) = logins::from_environment()? {
            return Ok(Some(cluster));
        }
        // Only root can use a host's own sockets.
        let is_host = self.program.host.is_some_and(|host| host.is_configured(self.config_flag()));
        if is_host && local_user::is_root() { Ok(None) } else { logins::find(None) }
    }

    /// Whether the selected cluster is reached over the network.
    pub fn is_remote(&self) -> Result<bool> {
        Ok(self.elsewhere()?.is_some())
    }

    /// The cluster's public domain and ports.
    pub fn front(&self) -> Result<PublicAddress> {
        let Some(cluster) = self.elsewhere()? else {
            let config = self.config()?;
            // It may have been changed since this host was made.
            let told = self.controller().ok().and_then(|it| it.call(&endpoints::DOMAIN, &[], &()).ok());
            let domain = told.map_or(config.domain, |told| told.domain);
            return Ok(PublicAddress {
                http_port: config.http_port,
                https_port: config.https_port,
                ssh_port: config.ssh_port,
                domain,
                added_by: Vec::new(),
            });
        };
        let status = cluster.controller().call(&endpoints::STATUS, &[], &())?.data;
        Ok(PublicAddress {
            http_port: status.http_port,
            https_port: status.https_port,
            ssh_port: status.ssh_port,
            domain: status.domain,
            added_by: cluster.hosts(),
        })
    }

    /// Whether the selected cluster is this host's, and its store has no quorum.
    pub(crate) fn lacks_quorum(&self) -> Result<bool> {
        if self.has_quorum.get().is_some() || self.is_remote()? {
            return Ok(false);
        }
        let is_lacking = StoreClient::new(&api::paths::store_socket(&self.config()?.run_dir)).lacks_quorum();
        if !is_lacking {
            self.has_quorum.get_or_init(|| ());
        }
        Ok(is_lacking)
    }

    /// A client of the selected cluster's controller. On a host it fails without a quorum, since no controller can work then.
    pub fn controller(&self) -> Result<Client> {
        if let Some(cluster) = self.elsewhere()? {
            return Ok(self
                .controllers
                .note(&cluster.address, cluster.controller())
                .consenting(Arc::<User>::clone(&self.user)));
        }
        let config = self.config()?;
        if self.lacks_quorum()? {
            return Err(failure::no_quorum(&api::overview::store(&config.run_dir)?).into());
        }
        // With the daemon there, a controller that is missing is being replaced: that takes a moment.
        let host = os::stream::connect(&api::paths::host_socket(&config.run_dir));
        if host.is_err() {
            self.local_host()?.check_member(self.config_flag())?;
        }
        let patience = if host.is_ok() { CONTROLLER_PATIENCE } else { Duration::ZERO };
        let who = std::env::var("SUDO_USER").ok().filter(|name| !name.is_empty()).unwrap_or_else(|| "root".to_owned());
        let who = format!("{who}@{}", config.host);
        let controller =
            Client::service(&config.run_dir, endpoints::SERVICE).patience(patience).header(endpoints::BY, who);
        Ok(self.controllers.note("", controller).consenting(Arc::<User>::clone(&self.user)))
    }

    /// The cause of a lost connection, if it is that the caller's access has ended. The controller can only close a stream.
    pub(crate) fn explain_loss(&self, error: anyhow::Error) -> anyhow::Error {
        let was_never_connected =
            error.chain().any(|cause| matches!(cause.downcast_ref(), Some(rpc::CallError::Connect { .. })));
        if failure::of(&error).exit != failure::Exit::Unavailable || was_never_connected {
            return error;
        }
        let Ok(Some(cluster)) = self.elsewhere() else { return error };
        let controller = cluster.controller().patience(Duration::ZERO).timeout(Some(Duration::from_secs(3)));
        let again = match self.app_name() {
            Ok(name) => controller.call(&endpoints::APP, &[&name], &()).map(drop),
            Err(_) => controller.call(&endpoints::WHOAMI, &[], &()).map(drop),
        };
        match again.map_err(ApiError::from) {
            Err(cause) if matches!(cause.code, Code::Unauthorized | Code::Forbidden | Code::NotFound) => {
                anyhow::Error::from(cause).context("the connection was closed, and your access has ended")
            }
            _ => error,
        }
    }

    /// The value of `--cluster`.
    pub(crate) fn cluster_if_named(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    /// The value of `--app`.
    pub(crate) fn app_if_named(&self) -> Option<String> {
        self.app.clone()
    }

    /// The apps for a new key or token. `--app` limits it to that app.
    pub(crate) fn scope(&self, apps: Vec<String>) -> Vec<String> {
        if apps.is_empty() { self.app.iter().cloned().collect() } else { apps }
    }

    /// The name of the selected app.
    pub fn app_name(&self) -> Result<String> {
        if let Some(name) = &self.app {
            return Ok(name.clone());
        }
        if let Some(name) = app_of_remote(Path::new(".")) {
            return Ok(name);
        }
        Err(Fault::AppNotNamed.error("which app?").into())
    }

    /// The selected app.
    pub(crate) fn app(&self, controller: &Client) -> Result<App> {
        let name = self.app_name()?;
        controller.call(&endpoints::APP, &[&name], &()).map_err(|error| match error.is_not_found() {
            true => no_app(controller, &name).into(),
            false => error.into(),
        })
    }

    /// The current release of an app, if it has one.
    pub(crate) fn release(&self, controller: &Client, app: &App) -> Result<Option<Release>> {
        self.release_at(controller, app, &[])
    }

    /// The release that an app will have after its pending deployments.
    pub(crate) fn coming(&self, controller: &Client, app: &App) -> Result<Option<Release>> {
        self.release_at(controller, app, &[("coming", "true")])
    }

    pub(crate) fn release_at(&self, controller: &Client, app: &App, query: &[(&str, &str)]) -> Result<Option<Release>> {
        match controller.call_query(&endpoints::APP_RELEASE, &[app.id.as_str()], query, &()) {
            Ok(release) => Ok(Some(release)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The release with an app's settings. An app without process types has `web`, with the defaults.
    pub(crate) fn configured(&self, controller: &Client, app: &App) -> Result<Release> {
        let blank = || serde_json::from_value(serde_json::json!({ "id": app.id, "app_id": app.id }));
        let mut release = self.release(controller, app)?.map_or_else(blank, Ok)?;
        appspec::next_release::add_default_type(&mut release.processes);
        Ok(release)
    }

    /// The current release of an app that must have one.
    pub(crate) fn deployed(&self, controller: &Client, app: &App) -> Result<Release> {
        let none = || Fault::NothingToRun.error(format!("{} has no release yet", app.name));
        Ok(self.release(controller, app)?.ok_or_else(none)?)
    }
}

/// The error for an unknown app, with the most similar name.
pub(crate) fn no_app(controller: &Client, name: &str) -> ApiError {
    let error = ApiError::not_found("app", name);
    let apps = controller.call(&endpoints::APPS, &[], &()).unwrap_or_default();
    match nearest(name, apps.iter().map(|app| app.name.as_str())) {
        Some(near) => error.hint(format!("did you mean {near}? `slipway apps` lists them all")),
        None => error,
    }
}

/// Name the missing object: Flynn's form of "not found" has no text.
pub fn named(error: rpc::CallError, kind: &str, name: &str) -> anyhow::Error {
    if error.is_not_found() { ApiError::not_found(kind, name).into() } else { error.into() }
}

/// The app that a repository's remote of ours names.
fn app_of_remote(dir: &Path) -> Option<String> {
    let output = Command::new("git").arg("-C").arg(dir).args(["remote", "get-url", REMOTE]).output().ok()?;
    app_of_url(std::str::from_utf8(&output.stdout).ok()?.trim())
}

/// The last segment of a git URL, without `.git`.
pub(crate) fn app_of_url(url: &str) -> Option<String> {
    let name = url.rsplit(['/', ':']).next()?.trim_end_matches(".git");
    types::AppName::parse(name).ok().map(|name| name.to_string())
}

/// Parse NAME=VALUE.
pub fn pair(text: &str) -> Result<(&str, &str), ApiError> {
    text.split_once('=').ok_or_else(|| Fault::Validation.error(format!("{text:?} is not NAME=VALUE")))
}

/// The URL of a route.
pub(crate) fn route_url(front: &PublicAddress, route: &Route) -> String {
    match route.kind {
        RouteKind::Tcp => route.to_string(),
        RouteKind::Http => route.url(front.http_port, front.https_port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_of_url_takes_the_last_segment() {
        assert_eq!(app_of_url("ssh://git@localhost:2222/hello.git").as_deref(), Some("hello"));
        assert_eq!(app_of_url("git@localhost:hello").as_deref(), Some("hello"));
        assert_eq!(app_of_url("ssh://git@localhost:2222/").as_deref(), None);
    }
}
