//! Plans a project, and refuses it before anything changes if one of its steps is known to fail.

use api::cell::HOSTS;
use controller_core::compose::{self, Address, Cluster, NewDatabase, Plan, ServicePlan, Step, Target};
use controller_core::validate;
use rpc_server::serve::Call;
use types::access::Role;
use types::app::{App, Map, Release};
use types::compose::{ComposeProject, ComposeService};
use types::{ApiError, Code, Fault};

use crate::changes::{self, datastores, images};
use crate::endpoints::apps;
use crate::limits::TCP_ROUTES_MAX;
use crate::operations::compose::execute::{self, of_service};
use crate::operations::compose::{accounts, observe};
use crate::records::apps::{blank, names, services};
use crate::records::cluster::hosts;
use crate::records::jobs::template::service_name;
use crate::records::permissions;
use crate::records::state::Controller;

pub(super) fn plan(controller: &Controller, call: &Call, project: &ComposeProject) -> Result<Plan, ApiError> {
    let observe = || observe::cluster(controller, call.param(0), Some(project));
    let mut cluster = observe()?;
    // A run in progress creates apps during the checks, which take their names for those of other apps. It creates each once.
    for _ in 0..project.services.len() {
        let refusal = match plan_for(controller, call, project, &cluster) {
            Err(error) if error.fault == Some(Fault::NameTaken) => error,
            other => return other,
        };
        let before = std::mem::replace(&mut cluster, observe()?);
        if before.members.keys().eq(cluster.members.keys()) {
            return Err(refusal);
        }
    }
    plan_for(controller, call, project, &cluster)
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
        images::check_use(controller, call, std::slice::from_ref(artifact))?;
        if !cluster.images.contains_key(artifact) {
            return Err(ApiError::not_found("image", artifact.as_str()));
        }
    }
    let plan = compose::plan(name, project, cluster)?;
    let is_deployment = |step: &Step| match step {
        Step::Image | Step::Fill(_) | Step::Deploy(_) | Step::Scale(_) => true,
        Step::Configure(settings) => settings.is_bookkeeping(),
        _ => false,
    };
    if let Some(service) =
        plan.services.iter().find(|service| !service.steps.iter().all(|(_, step)| is_deployment(step)))
    {
        let text = format!("service {} needs changes to its app, routes or links", service.change.service);
        permissions::has_role(call.by(), Role::AppAdmin)
            .map_err(|error| ApiError { message: format!("{text}: {}", error.message), ..error })?;
    }
    for service in &plan.services {
        let name = &service.change.service;
        let Some(spec) = project.services.get(name) else { continue };
        check_service(controller, call, cluster, spec, service).map_err(|error| of_service(name, error))?;
    }
    Ok(plan)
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
            return Err(
                error.hint("choose another project name with --project-name, or use a token for all of its apps")
            );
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
    for (_, step) in &plan.steps {
        match step {
            Step::Create(meta) => check_new_app(controller, call, &app, meta)?,
            Step::Configure(settings) => validate::meta("meta", &settings.meta)?,
            Step::Provision(database) => check_database(controller, call, database)?,
            Step::Image if spec.build.is_some() => {
                let settings = execute::build_release(&app, &plan.change.service, spec);
                validate::release(&Release { env: settings.env, meta: settings.meta, ..empty_release(&app) })?;
            }
            Step::Deploy(target) => check_release(controller, &app, spec, target)?,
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
    apps::check_new(call, &execute::new_app(&app.name, meta))?;
    let hint = "choose another project name with --project-name, or rename that app";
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

fn empty_release(app: &App) -> Release {
    serde_json::from_value(serde_json::json!({ "id": "planned", "app_id": app.id }))
        .expect("all other fields have defaults")
}

fn check_release(controller: &Controller, app: &App, spec: &ComposeService, target: &Target) -> Result<(), ApiError> {
    let release = target.release(empty_release(app));
    validate::release(&release)?;
    validate::counts(&release, &target.counts())?;
    if target.spec.container.as_ref().is_some_and(|container| !container.subpaths.is_empty()) {
        hosts::need_failover(&controller.store, "mounts of a volume's directories")?;
    }
    let artifacts = controller.artifacts(&release)?;
    images::check_release(&release, &artifacts).map_err(|error| error.hint("give the service a `command`"))?;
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
