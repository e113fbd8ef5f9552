//! Reads and changes the settings of a project's apps that are not in their releases.

use std::collections::BTreeSet;

use api::cell::HOST_TIMEOUTS;
use api::controller::{CURRENT, NewHostTimeout, NewRoute, NewScale, NewTask, PreviewSettingsChange, StandbySettings};
use controller_core::compose::{Address, Cluster, Item, Member};
use controller_core::validate;
use stdx::IntoTree as _;
use types::access::Role;
use types::app::App;
use types::compose::{ComposeProject, DatastoreSettings, ProjectPreviews, RouteSettings, TaskSettings};
use types::route::{Policy, Route, RouteKind};
use types::{ApiError, VolumeName};

use crate::changes::apps::settings::change_app;
use crate::changes::cluster::host_timeouts;
use crate::changes::formations::autoscale;
use crate::changes::routes::{RouteRef, certificates};
use crate::changes::{self, previews, standbys};
use crate::changes::{links, tasks};
use crate::records::apps::blank;
use crate::records::change::Caller;
use crate::records::jobs::template::service_name;
use crate::records::lookup::find_app_by_id;
use crate::records::routes::{self, acme};
use crate::records::state::Controller;
use crate::records::{self, resources};

/// The host name of an app's own URL.
fn own_domain(controller: &Controller, app: &App) -> Result<String, ApiError> {
    Ok(match &app.preview {
        Some(preview) => preview.host.clone(),
        None => format!("{}.{}", app.name, controller.domain()?),
    })
}

/// The route of an app's own URL, if it has that.
pub(super) fn own_route(controller: &Controller, app: &App) -> Result<Option<Route>, ApiError> {
    let domain = own_domain(controller, app)?;
    Ok(routes::of_app(&controller.store, app)?.into_iter().find(|route| route.owns_domain() && route.domain == domain))
}

/// Add the settings of the members, and the URLs that a project's variables need.
pub(super) fn observe(
    controller: &Controller,
    name: &str,
    project: &ComposeProject,
    cluster: &mut Cluster,
) -> Result<(), ApiError> {
    let inside = cluster.members.values().map(|member| member.app.id.clone()).into_set();
    for member in cluster.members.values_mut() {
        member.items = of_member(controller, member, &inside)?;
        for resource in &member.resources {
            let Some(view) = api::datastore::view(&controller.store, resource.id.as_str())? else { continue };
            cluster.datastores.insert(resource.id.clone(), datastore(controller, &view.wanted)?);
        }
    }
    let named = project.variables.values().flat_map(|variable| variable.url.iter().chain(&variable.host));
    for service in named.filter(|service| project.services.contains_key(*service)).into_set() {
        let url = url(controller, (name, project), cluster, service)?;
        cluster.urls.extend(url.map(|url| (service.clone(), url)));
    }
    Ok(())
}

fn datastore(controller: &Controller, wanted: &types::datastore::Datastore) -> Result<DatastoreSettings, ApiError> {
    let release = resources::datastores::running(controller, &wanted.app)?.1;
    let memory = release.processes.values().find_map(|spec| spec.resources.memory_bytes);
    let is_large =
        controller_core::datastore::plan(wanted.kind, Some("large"), 3).is_ok_and(|(_, large)| memory == Some(large));
    let plan = if wanted.members == 1 {
        "single"
    } else if is_large {
        "large"
    } else {
        "standard"
    };
    let servers =
        Vec::from_iter(controller.artifacts(&release)?.iter().filter_map(changes::datastores::release::server));
    let (postgres, is_postgres) = (&wanted.postgres, wanted.kind == types::datastore::Kind::Postgres);
    Ok(DatastoreSettings {
        engine: Some(wanted.kind),
        alias: wanted.alias.clone(),
        service: None,
        plan: Some(plan.to_owned()),
        version: postgres.version.or(servers.iter().map(|server| server.major).max()),
        locale: postgres.locale.clone(),
        postgis: servers.iter().any(|server| server.has_postgis).then_some(true),
        scheme: postgres.scheme.clone().or(is_postgres.then(|| "postgres".to_owned())),
    })
}

pub(super) fn tasks_of(controller: &Controller, app: &App) -> Result<Vec<Item>, ApiError> {
    let mut items = Vec::new();
    for task in records::jobs::tasks::rows(&controller.store, app)?.into_iter().map(|row| row.value) {
        let name = task.name.clone();
        let NewTask { args, process_type, resources, volumes, schedule, overlap, parts, parallel, retries, .. } =
            tasks::as_asked(task);
        let (parts, parallel) = (Some(parts), Some(parallel));
        let task = TaskSettings {
            command: args,
            schedule,
            process_type,
            resources,
            volumes,
            overlap,
            parts,
            parallel,
            retries,
        };
        items.push(Item::of_task(name, task));
    }
    Ok(items)
}

fn of_member(controller: &Controller, member: &Member, inside: &BTreeSet<types::AppId>) -> Result<Vec<Item>, ApiError> {
    let (store, app) = (&controller.store, &member.app);
    let mut items = Vec::from_iter(Item::of_app(app));
    let domain = own_domain(controller, app)?;
    // The routes of `ports` are addresses.
    let is_address = |route: &Route| route.policy.target_port.is_some_and(|port| Address::has_tcp(app, port));
    let own = routes::of_app(store, app)?.into_iter().filter(|route| !is_address(route));
    items.extend(own.map(|route| Item::of_route(app, &domain, route)));
    items.extend(tasks_of(controller, app)?);
    let of_resources = resources::linked_owners(store, &app.id)?;
    for id in member.links.iter().filter(|id| !inside.contains(*id) && !of_resources.contains(*id)) {
        items.extend(find_app_by_id(store, id)?.map(|row| Item::Link(row.value.name)));
    }
    if let Some(timeouts) = HOST_TIMEOUTS.get(store, &[app.id.as_str()])?.map(|row| row.value) {
        items.extend(timeouts.timeout_s.map(|seconds| Item::HostTimeout(None, seconds)));
        items.extend(timeouts.processes.into_iter().map(|(kind, seconds)| Item::HostTimeout(Some(kind), seconds)));
    }
    for (name, volume) in member.volumes.iter().filter_map(|name| Some((name, VolumeName::of_app(&app.id, name).ok()?)))
    {
        let standby = standbys::of_volume(store, &app.id, &volume)?;
        items.extend(standby.map(|row| Item::Standby(name.clone(), row.value.max_loss_s.unwrap_or(0))));
    }
    if let Some(settings) = app.previews.as_deref().filter(|_| types::compose::home_of(app).is_some()) {
        let other = settings.source.as_ref().filter(|id| **id != app.id).map(|id| find_app_by_id(store, id));
        let source = other.transpose()?.flatten().map(|row| row.value.name);
        let fork = settings.source.as_ref() == Some(&app.id);
        items.push(Item::Previews(Box::new(ProjectPreviews { fork, source, ..ProjectPreviews::of(settings) })));
    }
    Ok(items)
}

/// The URL of a service once the project is deployed: that of its first domain, or else its own.
fn url(
    controller: &Controller,
    (name, project): (&str, &ComposeProject),
    cluster: &Cluster,
    service: &str,
) -> Result<Option<String>, ApiError> {
    let spec = &project.services[service];
    let planned = || {
        Ok::<_, ApiError>(blank(
            os::entropy::uuid().parse().expect("a UUID is an id"),
            cluster.app_name(name, project, service)?,
        ))
    };
    let app = cluster.members.get(service).map_or_else(planned, |member| Ok(member.app.clone()))?;
    let http = spec.settings.routes.iter().filter(|route| route.kind == RouteKind::Http && !route.domain.contains('*'));
    let first = http.min_by_key(|route| (route.domain.is_empty(), !route.path.is_empty()));
    let settings = match first {
        Some(route) => route.clone(),
        None if Address::of(spec).contains(&Address::Url) => RouteSettings::default(),
        None => return Ok(None),
    };
    let route =
        match (find_route(controller, &app, &settings)?, cluster.home().filter(|home| home.app.preview.is_some())) {
            (Some(route), Some(_)) => route,
            (None, Some(home)) => previews::service::planned_route(controller, &home.app, service)?,
            (known, None) => {
                let new = new_route(controller, &app, &settings, known.as_ref())?;
                let route = routes::new_route(
                    &app,
                    service_name(&app, "web").expect("a name and a word are a service's name"),
                    &new.domain,
                );
                Route { path: validate::path(&new.path)?, policy: new.policy.unwrap_or_default(), ..route }
            }
        };
    let route = certificates::show(&controller.store, route)?;
    Ok(Some(route.url(controller.http_port, controller.https_port).trim_end_matches('/').to_owned()))
}

fn find_route(controller: &Controller, app: &App, settings: &RouteSettings) -> Result<Option<Route>, ApiError> {
    let (domain, key) = (own_domain(controller, app)?, Item::Route(Box::new(settings.clone())).key());
    Ok(routes::of_app(&controller.store, app)?
        .into_iter()
        .find(|route| Item::of_route(app, &domain, route.clone()).key() == key))
}

/// The request for a route. It keeps the parts of `known` that commands own.
pub(crate) fn new_route(
    controller: &Controller,
    app: &App,
    settings: &RouteSettings,
    known: Option<&Route>,
) -> Result<NewRoute, ApiError> {
    let domain = match settings.kind {
        RouteKind::Tcp => String::new(),
        RouteKind::Http if settings.domain.is_empty() => own_domain(controller, app)?,
        RouteKind::Http => validate::domain(&settings.domain)?,
    };
    let https_only = match settings
        .https_only
        .or(settings.policy.https_only.then_some(true))
        .or(known.map(|route| route.policy.https_only))
    {
        Some(is_only) => is_only,
        None => settings.kind == RouteKind::Http && acme::current(&controller.store)?.redirects(&domain),
    };
    let Policy { maintenance, weights, .. } = known.map(|route| route.policy.clone()).unwrap_or_default();
    Ok(NewRoute {
        kind: settings.kind.as_str().to_owned(),
        service: settings.process.as_ref().map(|kind| format!("{}-{kind}", app.service_prefix())).unwrap_or_default(),
        domain,
        path: settings.path.clone(),
        port: settings.port,
        sticky: settings.sticky,
        leader: settings.leader,
        disable_keep_alives: settings.disable_keep_alives,
        drain_backends: Some(settings.drain_backends.unwrap_or(true)),
        policy: Some(Policy { https_only, maintenance, weights, ..settings.policy.clone() }),
        ..NewRoute::default()
    })
}

pub(crate) fn preview_change(app: &App, previews: &ProjectPreviews) -> PreviewSettingsChange {
    let ProjectPreviews { inherit, fork, source, service, scrub, seed, max, idle_s, lifetime_s, login, cron, alerts } =
        previews.clone();
    PreviewSettingsChange {
        inherit: Some(inherit),
        source: Some(source.or(fork.then(|| app.name.clone())).map(String::from).unwrap_or_default()),
        service: Some(service),
        scrub: Some(scrub),
        seed: Some(seed),
        max: Some(max),
        idle_s: Some(idle_s),
        lifetime_s: Some(lifetime_s),
        login: Some(login),
        cron: Some(cron),
        alerts: Some(alerts),
        ..PreviewSettingsChange::default()
    }
}

pub(crate) fn new_task(task: &TaskSettings) -> NewTask {
    let TaskSettings { command, schedule, process_type, resources, volumes, overlap, parts, parallel, retries } =
        task.clone();
    let usual = NewTask::default();
    let (parts, parallel) = (parts.unwrap_or(usual.parts), parallel.unwrap_or(usual.parallel));
    NewTask { args: command, process_type, resources, volumes, schedule, overlap, parts, parallel, retries, now: false }
}

/// Changes the items of one app.
#[derive(Clone, Copy)]
pub(super) struct Items<'a> {
    pub(super) controller: &'a Controller,
    pub(super) caller: &'a Caller,
    pub(super) member: &'a Member,
}

impl Items<'_> {
    fn app_id(&self) -> &str {
        self.member.app.id.as_str()
    }

    fn edit(self, edit: impl Fn(&mut App)) -> Result<(), ApiError> {
        let checked = |app: &mut App| {
            edit(app);
            Ok(validate::rollout(&app.rollout, app.strategy)?)
        };
        change_app(self.controller, self.caller, self.app_id(), checked).map(drop)
    }

    fn link(self, edit: impl Fn(&mut Vec<types::AppName>)) -> Result<(), ApiError> {
        let mut names = links::list(self.controller, self.caller, self.app_id())?;
        edit(&mut names);
        links::set(self.controller, self.caller, self.app_id(), &names, || Ok(())).map(drop)
    }

    fn host_timeout(self, kind: Option<&types::ProcessType>, timeout_s: Option<u32>) -> Result<(), ApiError> {
        let new = NewHostTimeout { timeout_s, process_type: kind.cloned() };
        host_timeouts::set(self.controller, self.caller, Some(&self.member.app), &new).map(drop)
    }

    pub(super) fn set(self, item: &Item) -> Result<(), ApiError> {
        let (controller, app) = (self.controller, &self.member.app);
        match item {
            Item::Strategy(strategy) => self.edit(|app| app.strategy = *strategy),
            Item::DeployTimeout(seconds) => self.edit(|app| app.deploy_timeout = *seconds),
            Item::Rollout(rollout) => self.edit(|app| app.rollout.clone_from(rollout)),
            Item::Keep(keep) => self.edit(|app| app.keep = *keep),
            Item::Link(other) => self.link(|names| names.push(other.clone())),
            Item::Route(settings) => {
                let known = find_route(controller, app, settings)?;
                let mut new = new_route(controller, app, settings, known.as_ref())?;
                if let Some(policy) = &mut new.policy
                    && known.is_none()
                {
                    policy.maintenance = routes::starts_closed(&controller.store, app)?;
                }
                match known {
                    Some(route) => {
                        changes::routes::update(controller, self.caller, RouteRef::of(app, &route), &new, || Ok(()))
                    }
                    None => changes::routes::create(controller, self.caller, self.app_id(), &new),
                }
                .map(drop)
            }
            Item::Task(name, task) => {
                tasks::set(controller, self.caller, self.app_id(), name.as_str(), &new_task(task)).map(drop)
            }
            Item::Autoscale(kind, rule) => {
                autoscale::set(controller, self.caller, self.app_id(), kind.as_str(), rule, None).map(drop)
            }
            Item::Idle(kind, idle_s) => change_app(controller, self.caller, self.app_id(), |app| {
                let release = controller.release_of(app, CURRENT)?.value;
                let count = release
                    .processes
                    .get(kind)
                    .and_then(|spec| spec.initial_count)
                    .filter(|_| release.artifacts.is_empty());
                let (new_processes, wake) =
                    ([(kind.clone(), count.unwrap_or(0))].into(), [(kind.clone(), *idle_s)].into());
                changes::formations::remember(
                    app,
                    &release,
                    &self.member.counts,
                    &NewScale { new_processes, wake, ..NewScale::default() },
                )
            })
            .map(drop),
            Item::HostTimeout(kind, seconds) => self.host_timeout(kind.as_ref(), Some(*seconds)),
            Item::Standby(volume, loss_s) => {
                let settings = StandbySettings { host: None, max_loss_s: Some(*loss_s) };
                standbys::settings::set(controller, self.caller, self.app_id(), volume, &settings).map(drop)
            }
            Item::Audience(part) => {
                changes::audience::set(controller, self.caller.into(), &app.id, || Ok(part.clone()))
            }
            Item::Previews(previews) => {
                previews::settings::set(controller, self.caller, self.app_id(), &preview_change(app, previews))
                    .map(drop)
            }
        }
    }

    /// Take a route from the app of another service.
    pub(super) fn take_route(self, from: &types::AppId, item: &Item) -> Result<(), ApiError> {
        let (controller, app) = (self.controller, &self.member.app);
        let Item::Route(settings) = item else { return Ok(()) };
        let other = controller.app(from.as_str())?.value;
        records::permissions::check(&self.caller.principal, Role::AppAdmin, &other, other.name.as_str())?;
        let Some(mut route) = find_route(controller, &other, settings)? else { return Ok(()) };
        // They name the services of the other app.
        route.policy.weights.clear();
        let new = new_route(controller, app, settings, Some(&route))?;
        changes::routes::hand_over(controller, self.caller, RouteRef::of(&other, &route), app, &new)
    }

    pub(super) fn unset(self, item: &Item) -> Result<(), ApiError> {
        let controller = self.controller;
        if let Some(usual) = item.default_value() {
            return self.set(&usual);
        }
        match item {
            Item::Link(other) => self.link(|names| names.retain(|name| name != other)),
            Item::Route(settings) => find_route(controller, &self.member.app, settings)?.map_or(Ok(()), |route| {
                changes::routes::delete(controller, self.caller, RouteRef::of(&self.member.app, &route)).map(drop)
            }),
            Item::Task(name, _) => tasks::delete(controller, self.caller, self.app_id(), name.as_str()).map(drop),
            Item::Autoscale(kind, _) => {
                autoscale::remove(controller, self.caller, self.app_id(), kind.as_str()).map(drop)
            }
            Item::Idle(kind, _) => self.edit(|app| _ = app.wake.remove(kind)),
            Item::HostTimeout(kind, _) => self.host_timeout(kind.as_ref(), None),
            Item::Standby(volume, _) => {
                standbys::settings::delete(controller, self.caller, self.app_id(), volume).map(drop)
            }
            Item::Previews(_) => previews::settings::turn_off(controller, self.caller, self.app_id()).map(drop),
            Item::Strategy(_) | Item::DeployTimeout(_) | Item::Rollout(_) | Item::Keep(_) | Item::Audience(_) => Ok(()),
        }
    }
}

/// The release that a plan's targets are tried on.
pub(crate) fn empty_release(app: &App) -> types::app::Release {
    serde_json::from_value(serde_json::json!({ "id": "planned", "app_id": app.id }))
        .expect("all other fields have defaults")
}
