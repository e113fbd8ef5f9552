//! The names of a project's apps, the order of its services, and the names under which they reach each other.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{App, Map};
use types::compose::{ComposeProject, ComposeService, HOME, META_PROJECT, META_SERVICE};
use types::{ApiError, AppName, Code, Fault};

use super::state::{Cluster, META_APP};

/// Most services of a project. Each is linked to the others, and an app has at most 64 links.
const SERVICES_MAX: usize = 50;

/// Longest host name (RFC 1035).
const HOST_BYTES_MAX: usize = 253;

/// The name of a service's app: `PROJECT-SERVICE`, with dashes for other punctuation.
///
/// # Errors
/// If that is not a valid name.
pub fn app_name(project: &str, service: &str) -> Result<AppName, ApiError> {
    let joined = format!("{project}-{}", if service == HOME { "" } else { service }).to_ascii_lowercase();
    let name = Vec::from_iter(joined.split(['-', '_', '.']).filter(|word| !word.is_empty())).join("-");
    AppName::parse(&name).map_err(|error| {
        let text =
            format!("service {service:.80} would be the app {name:.100}, which is not a valid name: {}", error.rule);
        Fault::NameInvalid.error(text).hint("choose another project name with --project-name, or rename the service")
    })
}

/// The service that an app stands for in a project. A renamed app remains a member. A copy of one has its metadata, but is not.
#[must_use]
pub fn is_member<'a>(project: &str, app: &'a App) -> Option<&'a String> {
    let service =
        app.meta.get(META_SERVICE).filter(|_| app.meta.get(META_PROJECT).is_some_and(|own| own == project))?;
    let name = app.meta.get(META_APP).map_or_else(|| app_name(project, service).ok(), |name| name.parse().ok())?;
    (app.name == name || *app.service_prefix() == name).then_some(service)
}

/// The metadata that makes an app of this name a member.
#[must_use]
pub fn membership(project: &str, service: &str, app: &AppName) -> Map {
    let is_usual = app_name(project, service).is_ok_and(|usual| usual == *app);
    let entries = [(META_PROJECT, project), (META_SERVICE, service)].into_iter();
    entries
        .chain((!is_usual).then_some((META_APP, app.as_str())))
        .map(|(key, value)| (key.into(), value.into()))
        .into_map()
}

/// The name of a project's own app, if it is created now.
///
/// # Errors
/// If that is not a valid name.
pub fn home_name(project: &str, cluster: &Cluster) -> Result<AppName, ApiError> {
    app_name(project, if cluster.is_name_taken { "project" } else { HOME })
}

impl Cluster {
    /// The name that the app of a service has or gets.
    ///
    /// # Errors
    /// If that is not a valid name, or the file names another app than the service has.
    pub fn app_name(&self, name: &str, project: &ComposeProject, service: &str) -> Result<AppName, ApiError> {
        let chosen = project.services.get(service).and_then(|spec| spec.settings.app.as_ref());
        match (self.members.get(service).map(|member| &member.app), chosen, self.home()) {
            (Some(app), Some(chosen), _) if app.name != *chosen && app.service_prefix() != chosen => {
                let error =
                    ApiError::new(Code::Conflict, format!("service {service} is the app {}, not {chosen}", app.name));
                Err(error.hint("give the service another name, or remove `app` from its x-slipway"))
            }
            (Some(app), ..) => Ok(app.name.clone()),
            (None, _, Some(home)) if home.app.preview.is_some() => Ok(crate::preview::service_name(&home.app, service)),
            (None, Some(chosen), _) => Ok(chosen.clone()),
            (None, None, _) => app_name(name, service),
        }
    }
}

/// Check the names and references of a project. Returns its services, each after those that it depends on.
pub(super) fn order<'a>(
    name: &str,
    project: &'a ComposeProject,
    cluster: &Cluster,
) -> Result<Vec<&'a String>, ApiError> {
    let services = &project.services;
    if services.len() > SERVICES_MAX {
        return Err(ApiError::new(Code::OverLimit, format!("the project has more than {SERVICES_MAX} services"))
            .hint("split it into several projects"));
    }
    let mut apps = BTreeMap::new();
    for (service, spec) in services {
        if service == HOME || app_name("a", service).is_ok_and(|app| app.as_str() == "a") {
            return Err(ApiError::invalid("services", &format!("has the invalid name {service:.80}")));
        }
        let app = cluster.app_name(name, project, service)?;
        if let Some(other) = apps.insert(app.clone(), service) {
            let error = Fault::NameTaken.error(format!("services {other} and {service} would both be the app {app}"));
            return Err(error.hint("rename one of them"));
        }
        let mut needed = spec.depends_on.keys().chain(spec.links.values());
        if let Some(missing) = needed.find(|other| !services.contains_key(*other)) {
            return Err(ApiError::invalid(
                &format!("services.{service}"),
                &format!("needs the unknown service {missing:.80}"),
            ));
        }
        let aliases = spec.networks.values().flatten().chain(spec.links.keys());
        let is_host = |name: &&String| {
            (1..=HOST_BYTES_MAX).contains(&name.len())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        if let Some(odd) = aliases.chain(&spec.container_name).chain(&spec.hostname).find(|name| !is_host(name)) {
            return Err(ApiError::invalid(
                &format!("services.{service}"),
                &format!("has the invalid host name {odd:.80}"),
            ));
        }
    }
    let mut order: Vec<&String> = Vec::new();
    while order.len() < services.len() {
        let is_ready = |(service, spec): &(&String, &ComposeService)| {
            !order.contains(service) && spec.depends_on.keys().all(|other| order.contains(&other))
        };
        let ready = Vec::from_iter(services.iter().filter(is_ready).map(|(service, _)| service));
        if ready.is_empty() {
            return Err(ApiError::invalid("depends_on", "has a cycle"));
        }
        order.extend(ready);
    }
    Ok(order)
}

/// The services that share a network with `service`, including itself.
pub(super) fn peers<'a>(
    project: &'a ComposeProject,
    service: &'a str,
) -> impl Iterator<Item = (&'a String, &'a ComposeService)> {
    let own = &project.services[service].networks;
    project
        .services
        .iter()
        .filter(move |(name, other)| *name == service || other.networks.keys().any(|network| own.contains_key(network)))
}

/// The host names that `service` resolves, each with the service that it leads to. The name of a service wins over an alias, and a link
/// over both.
pub(super) fn hosts<'a>(project: &'a ComposeProject, service: &'a str) -> BTreeMap<String, &'a String> {
    let own = &project.services[service];
    let mut hosts = BTreeMap::new();
    for (name, other) in peers(project, service) {
        let shared = other.networks.iter().filter(|(network, _)| own.networks.contains_key(*network));
        for alias in shared.flat_map(|(_, aliases)| aliases).chain(&other.container_name).chain(&other.hostname) {
            hosts.entry(alias.to_ascii_lowercase()).or_insert(name);
        }
    }
    let names = peers(project, service).map(|(name, _)| name).into_set();
    hosts.extend(names.iter().map(|name| (name.to_ascii_lowercase(), *name)));
    hosts.extend(
        own.links.iter().filter(|(_, to)| names.contains(to)).map(|(alias, to)| (alias.to_ascii_lowercase(), to)),
    );
    hosts
}
