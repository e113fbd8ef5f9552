//! Plans a project, and refuses it before anything changes if one of its steps is known to fail.

use api::cell::HOSTS;
use controller_core::compose::{self, Address, Cluster, Item, NewDatabase, Plan, ServicePlan, Step, Target};
use controller_core::validate;
use rpc_server::serve::Call;
use types::access::Role;
use types::app::{App, Map, Release};
use types::compose::{ComposeProject, ComposeService, ProjectPreviews};
use types::preview::PreviewSettings;
use types::{ApiError, Code, Fault};

use crate::changes::formations::autoscale;
use crate::changes::{self, datastores, images};
use crate::changes::{apps, routes, tasks};
use crate::limits::TCP_ROUTES_MAX;
use crate::operations::compose::execute::{self, of_service};
use crate::operations::compose::{accounts, items, observe};
use crate::records::apps::{blank, names, services};
use crate::records::change::Caller;
use crate::records::cluster::hosts;
use crate::records::jobs::template::service_name;
use crate::records::routes::ports;
use crate::records::state::Controller;
use crate::records::{self, permissions};

pub(super) fn plan(
    controller: &Controller,
    call: &Call,
    project: &ComposeProject,
) -> Result<(Plan, Cluster), ApiError> {
    let observe = || observe::cluster(controller, call.param(0), Some(project));
    let mut cluster = observe()?;
    // A run in progress creates apps during the checks, which take their names for those of other apps. It creates each once.
    for _ in 0..project.services.len() {
        let refusal = match plan_for(controller, call, project, &cluster) {
            Err(error) if error.fault == Some(Fault::NameTaken) => error,
            other => return Ok((other?, cluster)),
        };
        let before = std::mem::replace(&mut cluster, observe()?);
        if before.members.keys().eq(cluster.members.keys()) {
            return Err(refusal);
        }
    }
    Ok((plan_for(controller, call, project, &cluster)?, cluster))
}

fn plan_for(
    controller: &Controller,
    call: &Call,
    project: &ComposeProject,
    cluster: &Cluster,
) -> Result<Plan, ApiError> {
    let name = call.param(0);
    role(call, cluster, Role::AppDeploy)?;
    for artifact in project.services.values().flat_map(|service| &service.artifact) {
        images::check_use(controller, call.by(), std::slice::from_ref(artifact))?;
        if !cluster.images.contains_key(artifact) {
            return Err(ApiError::not_found("image", artifact.as_str()));
        }
    }
    images::check_use(
        controller,
        call.by(),
        &Vec::from_iter(cluster.codes.values().filter_map(|one| one.artifacts.first().cloned())),
    )?;
    check_previews(project)?;
    let plan = compose::plan(name, project, cluster)?;
    check_orphans(cluster, &plan)?;
    check_paths(controller, &plan)?;
    check_domains(controller, &plan)?;
    if let Some(service) =
        plan.services.iter().find(|service| !service.steps.iter().all(|(_, step)| step.role() == Role::AppDeploy))
    {
        let step = service.steps.iter().map(|(_, step)| step).find(|step| step.role() != Role::AppDeploy);
        let change = match step {
            Some(Step::Create(_)) => "to be created".to_owned(),
            Some(Step::Adopt(_)) => "to join the project".to_owned(),
            Some(Step::Undelete) => "to return from the trash".to_owned(),
            Some(Step::Remove) => "to be deleted".to_owned(),
            Some(Step::Set(item) | Step::Unset(item) | Step::MoveRoute(_, item)) => {
                format!("a change of its {}", item.key())
            }
            Some(Step::Publish(_) | Step::Unpublish(_)) => "a change of its routes".to_owned(),
            Some(Step::Configure(_)) => "a change of its names or links".to_owned(),
            _ => "a change of its datastores".to_owned(),
        };
        let text = match service.change.service.as_str() {
            types::compose::HOME => format!("the project's own app {} needs {change}", service.change.app),
            name => format!("service {name} needs {change}"),
        };
        permissions::has_role(call.by(), Role::AppAdmin)
            .and_then(|()| role(call, cluster, Role::AppAdmin))
            .map_err(|error| ApiError { message: format!("{text}: {}", error.message), ..error })?;
    }
    for service in &plan.services {
        let name = &service.change.service;
        match project.services.get(name) {
            Some(spec) => {
                check_service(controller, call, cluster, spec, service).map_err(|error| of_service(name, error))?
            }
            None => check_service(controller, call, cluster, &ComposeService::default(), service)?,
        }
    }
    Ok(plan)
}

/// Refuse a route that a service keeps which is not in the files, and stays.
fn check_orphans(cluster: &Cluster, plan: &Plan) -> Result<(), ApiError> {
    let orphans = plan.services.iter().filter(|one| one.change.action == types::compose::ComposeAction::Orphan);
    for member in orphans.filter_map(|one| cluster.members.get(&one.change.service)) {
        for (_, step) in plan.services.iter().flat_map(|service| &service.steps) {
            if let Step::Set(item @ Item::Route(route)) = step
                && (!route.domain.is_empty() || route.port != 0)
                && member.items.iter().any(|held| held.key() == item.key())
            {
                let text = format!("app {}, which is not in the files, still has the {}", member.app.name, item.key());
                return Err(Fault::RouteTaken.error(text).hint("--remove-orphans removes it first"));
            }
        }
    }
    Ok(())
}

/// Refuse to remove the route of a domain while one of its paths stays.
fn check_domains(controller: &Controller, plan: &Plan) -> Result<(), ApiError> {
    let (mut domains, mut paths) = (Vec::new(), Vec::new());
    for service in &plan.services {
        for (_, step) in &service.steps {
            match step {
                Step::Unset(Item::Route(route)) if !route.path.is_empty() => paths.push((&route.domain, &route.path)),
                Step::Unset(Item::Route(route)) if service.change.action != types::compose::ComposeAction::Remove => {
                    domains.extend((!route.domain.is_empty()).then_some(&route.domain));
                }
                _ => {}
            }
        }
    }
    for domain in domains {
        let mut all = records::routes::of_domain(&controller.store, domain)?.into_iter();
        if let Some(path) = all.find(|route| !route.owns_domain() && !paths.contains(&(domain, &route.path))) {
            let error = Fault::Conflict.error(format!("the route {domain} would go, while {path} stays below it"));
            return Err(error.hint(format!("remove that path first, or keep {domain} in the routes of a service")));
        }
    }
    Ok(())
}

/// Refuse the route of a path whose domain has no route, and gets none.
fn check_paths(controller: &Controller, plan: &Plan) -> Result<(), ApiError> {
    let own = controller.domain()?;
    let mut domains = Vec::from_iter(plan.services.iter().map(|service| format!("{}.{own}", service.change.app)));
    let mut paths = Vec::new();
    for (_, step) in plan.services.iter().flat_map(|service| &service.steps) {
        match step {
            Step::Set(Item::Route(route)) if route.path.is_empty() => domains.push(route.domain.clone()),
            Step::Set(Item::Route(route)) if !route.domain.is_empty() => paths.push((&route.domain, &route.path)),
            _ => {}
        }
    }
    for (domain, path) in paths {
        if !domains.contains(domain) && records::routes::of_domain(&controller.store, domain)?.is_empty() {
            let error = ApiError::invalid("path", &format!("{path} needs a route for {domain} itself"));
            return Err(error.hint(format!("add {domain}, without a path, to the routes of a service")));
        }
    }
    Ok(())
}

fn check_previews(project: &ComposeProject) -> Result<(), ApiError> {
    let Some(previews) = &project.previews else { return Ok(()) };
    let invalid = |rule: &str| Err(ApiError::invalid("x-slipway.previews", rule));
    let ProjectPreviews { inherit, service, scrub, seed, max, idle_s, lifetime_s, .. } = previews.clone();
    if previews.fork && previews.source.is_some() {
        return invalid("has both `fork` and `source`");
    }
    let has_commands = !scrub.is_empty() || !seed.is_empty();
    if has_commands && !project.services.contains_key(&service) {
        return invalid("needs the `service` in which `scrub` and `seed` run");
    }
    let settings = PreviewSettings { inherit, scrub, seed, max, idle_s, lifetime_s, ..PreviewSettings::default() };
    Ok(controller_core::preview::check(&settings)?)
}

fn check_item(controller: &Controller, call: &Call, cluster: &Cluster, app: &App, item: &Item) -> Result<(), ApiError> {
    let store = &controller.store;
    match item {
        Item::Audience(part) => records::audience::check(controller, &part.over(&app.visitors)),
        Item::Route(settings)
            if settings.policy.needs_visitors_format()
                && let Err(error) = hosts::need_visitors(controller, "lists of addresses") =>
        {
            Err(error)
        }
        Item::Previews(previews) if let Some(name) = &previews.source => {
            let source = controller.app(name.as_str())?.value;
            permissions::check(call.by(), Role::AppAdmin, &source, name.as_str())?;
            permissions::check_services(controller, call.by(), Role::AppAdmin, &source)
        }
        Item::Task(_, task) => tasks::check(&items::new_task(task)),
        Item::Link(name) => {
            let other = controller.app(name.as_str())?.value;
            if cluster.members.values().any(|member| member.app.id == other.id) {
                return Err(ApiError::invalid(
                    "links",
                    &format!("names {name}, which is in this project: give both services a common entry in `networks`"),
                ));
            }
            permissions::check(call.by(), Role::AppAdmin, &other, name.as_str())
        }
        // A route of the project may be about to move, and that of a path may wait for that of its domain.
        Item::Route(settings) if !settings.domain.is_empty() || settings.port != 0 => {
            let is_inside = |route: &types::route::Route| {
                cluster.members.values().any(|member| route.app().as_ref() == Some(&member.app.id))
            };
            let holders =
                if settings.port == 0 { records::routes::of_domain(store, &settings.domain)? } else { Vec::new() };
            let is_held =
                cluster.members.values().flat_map(|member| &member.items).any(|other| other.key() == item.key());
            if is_held || holders.iter().any(is_inside) || (holders.is_empty() && !settings.path.is_empty()) {
                return Ok(());
            }
            let route = records::routes::new_route(
                app,
                service_name(app, "web").expect("a name and a word are a service's name"),
                "",
            );
            routes::establish(
                controller,
                &Caller::of(call),
                app,
                route,
                &items::new_route(controller, app, settings, None)?,
            )
            .map(drop)
        }
        Item::Standby(..) if HOSTS.list(store, &[])?.0.len() < 2 => Err(Fault::NoCapacity
            .error("a standby needs a second host")
            .hint("add a host, or remove it in an override file")),
        _ => Ok(()),
    }
}

/// The caller needs the role for every app of the project.
pub(super) fn role(call: &Call, cluster: &Cluster, role: Role) -> Result<(), ApiError> {
    for app in cluster.members.values().map(|member| &member.app) {
        if !call.by().grant.allows(Role::AppRead, app) {
            let error = Fault::NameTaken.error(format!(
                "project {} has apps that {} cannot access",
                call.param(0),
                call.by().name
            ));
            let is_member = cluster.members.values().any(|member| call.by().grant.allows(Role::AppRead, &member.app));
            let origin = &call.by().origin;
            let advice = if is_member && origin.credential.is_some() && origin.ownership.role_max.is_none() {
                "a token or a key lacks the services that were added after it, so create a new one with --for project:NAME"
            } else {
                "for a project of your own, choose another name with --project-name"
            };
            return Err(error.hint(format!("this needs the role {role} for all of its apps; {advice}")));
        }
        permissions::check(call.by(), role, app, app.name.as_str())?;
    }
    Ok(())
}

fn check_service(
    controller: &Controller,
    call: &Call,
    cluster: &Cluster,
    spec: &ComposeService,
    plan: &ServicePlan,
) -> Result<(), ApiError> {
    let planned = || blank(os::entropy::uuid().parse().expect("a UUID is an id"), plan.change.app.clone());
    let app = cluster.members.get(&plan.change.service).map_or_else(planned, |member| member.app.clone());
    let current = cluster.members.get(&plan.change.service).and_then(|member| member.release.as_ref());
    // The process types of code that is not built yet are unknown.
    let mut coming = current.cloned();
    for (_, step) in &plan.steps {
        match step {
            Step::Create(_) if cluster.preview().is_some() => {}
            Step::Adopt(_) if cluster.members[&plan.change.service].stranger.is_some() => {
                execute::check_adoption(&Caller::of(call), &app)?;
            }
            Step::Undelete => names::check_free(controller, &app.name, None)?,
            Step::Require(names) if cluster.home().is_some() => {
                return Err(execute::missing_variables(&app.name, names));
            }
            Step::Store(secrets) => validate::env("x-slipway.variables", &secrets.values)?,
            Step::Set(Item::Autoscale(kind, rule)) if let Some(release) = &coming => {
                autoscale::check(controller, &app, release, kind.as_str(), rule)?;
            }
            Step::Set(item) => check_item(controller, call, cluster, &app, item)
                .map_err(|error| ApiError { message: format!("{}: {}", item.key(), error.message), ..error })?,
            Step::Create(meta) => check_new_app(controller, call, &app, meta)?,
            Step::Configure(settings) => validate::meta("meta", &settings.meta)?,
            Step::Provision(database) => check_database(controller, call, database)?,
            Step::Image => {
                let (env, meta) = plan.order.clone().map(|order| (order.env, order.meta)).unwrap_or_default();
                validate::release(&Release { env, meta, ..items::empty_release(&app) })?;
            }
            Step::Deploy(target) => {
                check_release(controller, &app, spec, target)?;
                let release = target.release(items::empty_release(&app));
                ports::check_release(controller, &release)?;
                ports::check_role(&controller.store, call.by(), &app, &release, current)?;
                coming = if target.needs_code { None } else { Some(release) };
            }
            Step::Attach(id) | Step::Deprovision(id) => {
                for resource in
                    cluster.members.values().flat_map(|member| &member.resources).filter(|one| one.id == *id)
                {
                    changes::resources::check_all(controller, call.by(), resource)?;
                }
            }
            Step::Scale(counts) if counts.values().any(|count| *count > controller_core::limits::PROCESS_COUNT_MAX) => {
                return Err(ApiError::invalid(
                    "replicas",
                    &format!("must be at most {}", controller_core::limits::PROCESS_COUNT_MAX),
                ));
            }
            _ => {}
        }
    }
    let routes = Address::of(spec).into_iter().filter(|address| *address != Address::Url).count();
    if routes > TCP_ROUTES_MAX && !plan.change.managed {
        let text = format!("its ports need {routes} TCP routes, and an app can have {TCP_ROUTES_MAX}");
        return Err(
            ApiError::new(Code::OverLimit, text).hint("publish fewer ports; other services reach a port without that")
        );
    }
    Ok(())
}

fn check_new_app(controller: &Controller, call: &Call, app: &App, meta: &Map) -> Result<(), ApiError> {
    apps::new::check_new(&Caller::of(call), &execute::new_app(&app.name, meta))?;
    let hint = if meta.contains_key(compose::META_APP) {
        "change or remove `app` in the service's x-slipway, or add that app to the project with --adopt"
    } else {
        "choose another project name with --project-name, rename that app, or add it to the project with --adopt"
    };
    names::check_free(controller, &app.name, None).map_err(|error| error.hint(hint))?;
    // A renamed app keeps its services, and the new one then gets another prefix.
    if names::service_prefix(&controller.store, &app.id, &app.name)?.is_none()
        && let Some(service) = service_name(app, "web")
        && let Some(owner) = services::owned_by_another(&controller.store, None, &service)?
    {
        return Err(Fault::NameTaken
            .error(format!("app name {} is unavailable: {service} is a service of app {owner}", app.name))
            .hint(hint));
    }
    Ok(())
}

fn check_database(controller: &Controller, call: &Call, database: &NewDatabase) -> Result<(), ApiError> {
    let (provider, config) = execute::provider(controller, database)?;
    let id = os::entropy::uuid().parse().expect("a UUID is an id");
    datastores::draft(controller, call.by(), (&provider, database.kind), &id, &config).map(drop)
}

fn check_release(controller: &Controller, app: &App, spec: &ComposeService, target: &Target) -> Result<(), ApiError> {
    let release = target.release(items::empty_release(app));
    validate::release(&release)?;
    validate::counts(&release, &target.counts())?;
    if target.spec.container.as_ref().is_some_and(|container| !container.subpaths.is_empty()) {
        hosts::need_failover(&controller.store, "mounts of a volume's directories")?;
    }
    let artifacts = controller.artifacts(&release)?;
    if !target.needs_code {
        images::check_release(&release, &artifacts).map_err(|error| error.hint("give the service a `command`"))?;
    }
    // A number is always valid, and a lookup reads layers.
    let is_name = |name: &&str| name.split(':').any(|part| part.parse::<u32>().is_err());
    if let Some((name, artifact)) = target.unresolved_user().filter(is_name).zip(artifacts.first()) {
        accounts::resolve(controller, artifact, name)?;
    }
    changes::releases::check_size(controller, app, &release)?;
    let hosts = HOSTS.list(&controller.store, &[])?.0;
    let limits = &spec.resources;
    let memory = hosts.iter().map(|row| row.value.capacity.memory_bytes).max().zip(limits.memory_bytes);
    let cpu = hosts.iter().map(|row| row.value.capacity.cpu_milli).max().zip(limits.cpu_milli.map(u64::from));
    for (fault, name, limit) in [(Fault::NoMemoryLeft, "memory", memory), (Fault::NoCpuLeft, "CPU", cpu)] {
        if target.jobs > 0 && limit.is_some_and(|(largest, limit)| limit > largest) {
            let error =
                fault.error(format!("its {name} limit is more than any host has, and a limit is reserved here"));
            return Err(error.hint("lower the limit, or add a larger host"));
        }
    }
    Ok(())
}
