//! Finds, pulls and builds the images of a project's services.

use std::collections::BTreeMap;

use api::controller::{self as endpoints, PullPolicy};
use image::{Reference, names};
use rpc::Client;
use types::app::{Artifact, ImageScope};
use types::compose::{ComposeAction, ComposeChange, ComposeImageOrder, ComposePlan, ComposeStatus};
use types::{ApiError, ArtifactId, Fault, ReleaseId};

use super::request::{Request, builder};
use super::{BuildRequest, Supplier};
use crate::{Project, Service};

fn parse(name: &str) -> Result<Reference, ApiError> {
    Reference::parse(name).map_err(|error| ApiError::invalid("image", error.rule))
}

/// Name the images that the cluster has, without a request to a registry. `services` are those that have an app.
pub(super) fn find<S: Supplier>(
    supplier: &S,
    (name, project): (&str, &Project),
    services: &[ComposeStatus],
    request: &mut Request,
) -> Result<(), S::Error> {
    let mut for_all_apps = all(supplier.controller())?;
    for_all_apps.retain(|artifact| {
        artifact.image.as_ref().is_some_and(|image| matches!(image.scope, ImageScope::Operator | ImageScope::Shared))
    });
    let is_pulled = |service: &String| project.services[service].is_pulled();
    let adopts = request.project.adopts;
    for (service, spec) in
        request.project.services.iter_mut().filter(|(service, spec)| spec.build.is_none() && is_pulled(service))
    {
        let member = services.iter().find(|status| status.service == *service).map(|status| status.app.to_string());
        let adopted = || spec.settings.app.as_ref().map_or(format!("{name}-{service}"), ToString::to_string);
        let app = match member
            .or_else(|| adopts.then(adopted))
            .map(|app| supplier.controller().call(&endpoints::APP, &[&app], &()))
        {
            Some(Err(error)) if !error.is_not_found() => return Err(error.into()),
            found => found.and_then(Result::ok),
        };
        let name = parse(&spec.image)?;
        let found =
            app.map_or_else(|| Ok(names::find(&name, &for_all_apps).cloned()), |app| supplier.stored(&app, &name))?;
        spec.artifact = found.map(|artifact| artifact.id);
    }
    Ok(())
}

fn all(controller: &Client) -> Result<Vec<Artifact>, rpc::CallError> {
    Ok(controller.call(&endpoints::IMAGES, &[], &())?.into_iter().map(|image| image.artifact).collect())
}

/// Refuse the missing images that would not be pulled.
pub(super) fn check<S: Supplier>(
    supplier: &S,
    project: &Project,
    plan: &ComposePlan,
    request: &Request,
) -> Result<(), S::Error> {
    for service in plan.services.iter().filter(|change| !change.managed).map(|change| &change.service) {
        let spec = request.project.services.get(service).filter(|spec| spec.build.is_none() && spec.artifact.is_none());
        let Some(name) =
            spec.filter(|_| project.services[service].is_pulled()).map(|spec| parse(&spec.image)).transpose()?
        else {
            continue;
        };
        let stored = all(supplier.controller())?;
        let outcome = match project.services[service].pull_policy.as_deref() {
            Some("never") => Err(ApiError::not_found("image", &name.to_string())
                .hint(format!("its pull_policy is never; to upload it: slipway image import FILE --name {name}"))),
            _ if names::find(&name, &stored).is_some() => Ok(()),
            _ => names::check_pull(&name, &stored, None),
        };
        outcome.map_err(|error| {
            S::context(error.into(), format!("nothing was changed, because service {service} has no image"))
        })?;
    }
    Ok(())
}

/// Whether each run checks the service's tag. `forced` is the flag `--pull`.
fn follows_tag(service: &Service, forced: bool) -> bool {
    match service.pull_policy.as_deref() {
        Some("never") => false,
        None | Some("missing" | "if_not_present" | "build") => forced,
        Some(_) => true,
    }
}

/// The plan with a possible deployment of each service whose tag is still to be checked.
pub(super) fn with_tag_checks(project: &Project, forced: bool, mut plan: ComposePlan) -> ComposePlan {
    for change in plan.services.iter_mut().filter(|change| !change.managed && change.action != ComposeAction::Create) {
        let may_move = project.services.get(&change.service).is_some_and(|service| {
            let is_pinned = service.image.as_ref().is_some_and(|image| image.contains('@'));
            follows_tag(service, forced) && !is_pinned && service.is_pulled() && builder(project, service).is_none()
        });
        if may_move && !change.changes.iter().any(|part| part == "image") {
            change.action = ComposeAction::Deploy;
            change.changes.push("image if its tag has moved".to_owned());
        }
    }
    plan
}

/// Leave out the images whose tags must be checked, so that the controller orders them.
pub(super) fn forget_movable(project: &Project, forced: bool, request: &mut Request) {
    let movable = request.project.services.iter_mut().filter(|(name, _)| follows_tag(&project.services[*name], forced));
    movable.for_each(|(_, spec)| spec.artifact = None);
}

/// Pull and build the ordered images, and name them in the request. Pulls come first, because they fail sooner.
///
/// New apps share one pull of an image. An existing app may have its own registry settings, which must not decide for another.
/// Services with the same build get the image of their [`origin`], and ordinary apps that of the first with the same digest.
pub(super) fn provide<S: Supplier>(
    supplier: &S,
    (project, plan): (&Project, &ComposePlan),
    orders: &BTreeMap<String, ComposeImageOrder>,
    request: &mut Request,
) -> Result<(), S::Error> {
    let (mut builds, pulls): (Vec<_>, Vec<_>) = orders.iter().partition(|(_, order)| order.release.is_some());
    let is_follower = |name: &str| {
        origin(project, plan, request, name).is_some()
            || project.services.get(name).is_some_and(|one| one.settings.builder.is_some() && one.command.is_some())
    };
    builds.sort_by_key(|(name, _)| is_follower(name));
    let (mut pulled, mut built) = (BTreeMap::<String, ArtifactId>::new(), Vec::<(_, _, Option<ReleaseId>)>::new());
    for (name, order) in pulls.into_iter().chain(builds) {
        let is_new =
            plan.services.iter().any(|change| change.service == *name && change.action == ComposeAction::Create);
        let unknown =
            || Fault::Unavailable.error(format!("the controller ordered the image of {name}, which needs none"));
        let failed = |error| S::context(error, format!("nothing was deployed, because service {name} has no image"));
        let shared = shared(supplier.controller(), (project, plan), request, name)?;
        let spec = request
            .project
            .services
            .get_mut(name)
            .filter(|spec| spec.artifact.is_none() && spec.release.is_none())
            .ok_or_else(unknown)?;
        let inputs = order.digest.clone().zip(spec.build.as_ref().map(|build| build.secrets.clone()));
        let service = &project.services[name];
        if let Some((origin, artifact)) = shared {
            supplier.note(&format!("{name}: uses the image of {origin}"));
            spec.artifact = Some(artifact);
        } else if let Some((_, origin, release)) = built.iter().find(|(other, ..)| inputs.is_some() && *other == inputs)
        {
            supplier.note(&format!("{name}: uses the build of {origin}"));
            spec.release.clone_from(release);
        } else if let Some((release, archive)) = order.release.as_ref().zip(request.contexts.get(name)) {
            let no_cache =
                builder(project, service).and_then(|one| one.build.as_ref()).is_some_and(|build| build.no_cache);
            let result = supplier
                .build(&BuildRequest { service: name, app: &order.app, release, archive, no_cache })
                .map_err(failed)?;
            built.push((inputs, name, result.release.clone()));
            (spec.artifact, spec.release) = (result.artifact.filter(|_| result.release.is_none()), result.release);
        } else {
            let policy = if follows_tag(service, request.flags.pull) { PullPolicy::Newer } else { PullPolicy::Missing };
            let known = pulled.get(&spec.image).filter(|_| is_new).cloned();
            let artifact =
                known.map_or_else(|| supplier.pull(&order.app, &parse(&spec.image)?, policy), Ok).map_err(failed)?;
            pulled.extend(is_new.then(|| (spec.image.clone(), artifact.clone())));
            spec.artifact = Some(artifact);
        }
    }
    Ok(())
}

/// The other service that builds the image of `name`: the first with a `build` of the same files, settings and secrets.
///
/// Images pass only from that service to the others, so that a role for one of their apps has no effect on its image.
pub(super) fn origin<'a>(
    project: &Project,
    plan: &'a ComposePlan,
    request: &Request,
    name: &str,
) -> Option<&'a ComposeChange> {
    let inputs = |name: &str| {
        let no_cache = builder(project, project.services.get(name).filter(|one| one.settings.builder.is_none())?)?
            .build
            .as_ref()?
            .no_cache;
        Some((request.project.services.get(name)?.build.as_ref()?, no_cache))
    };
    let own = inputs(name)?;
    let same = plan.services.iter().filter(|change| !change.managed && inputs(&change.service) == Some(own));
    let building = same.filter(|change| project.services[&change.service].build.is_some());
    building.min_by_key(|change| &change.service).filter(|change| change.service != name)
}

/// The origin of a service's image, with the image that it has just built or is running.
fn shared<'a>(
    controller: &Client,
    (project, plan): (&Project, &'a ComposePlan),
    request: &Request,
    name: &str,
) -> Result<Option<(&'a str, ArtifactId)>, rpc::CallError> {
    let Some(origin) = origin(project, plan, request, name) else { return Ok(None) };
    let spec = &request.project.services[&origin.service];
    let mut artifact = spec.artifact.clone();
    if artifact.is_none() {
        let release = match controller.call(&endpoints::APP_RELEASE, &[origin.app.as_str()], &()) {
            // In a preview, it may be about to get the project's image.
            Err(error) if error.is_not_found() => return Ok(None),
            release => release?,
        };
        let is_current =
            spec.build.as_ref().is_some_and(|build| release.meta.values().any(|value| *value == build.digest));
        artifact = release.artifacts.into_iter().next().filter(|_| is_current);
    }
    Ok(artifact.map(|artifact| (origin.service.as_str(), artifact)))
}
