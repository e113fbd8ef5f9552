//! Finds, pulls and builds the images of a project's services.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, BuildEvent, PullPolicy};
use compose::{Project, Service};
use flate2::Compression;
use flate2::write::GzEncoder;
use image::{Reference, names};
use rpc::Client;
use rpc::client::{Body, with_query};
use serde::Deserialize;
use types::app::{Artifact, ImageScope};
use types::compose::{ComposeAction, ComposeChange, ComposeImageOrder, ComposePlan, ComposeStatus};
use types::units::format_size;
use types::{ApiError, AppName, ArtifactId, Fault, ReleaseId};

use super::archive::Archive;
use super::hints;
use super::request::{Request, builder};
use crate::releases::images::{self, Access};
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

/// Name the images that the cluster has, without a request to a registry. `services` are those that have an app.
pub(super) fn find(controller: &Client, services: &[ComposeStatus], request: &mut Request) -> Result<()> {
    let mut for_all_apps = all(controller)?;
    for_all_apps.retain(|artifact| {
        artifact.image.as_ref().is_some_and(|image| matches!(image.scope, ImageScope::Operator | ImageScope::Shared))
    });
    for (service, spec) in request.project.services.iter_mut().filter(|(_, spec)| spec.build.is_none()) {
        let name = Reference::parse(&spec.image)?;
        let found = match services.iter().find(|status| status.service == *service) {
            Some(status) => {
                images::stored(controller, &controller.call(&endpoints::APP, &[status.app.as_str()], &())?, &name)?
            }
            None => names::find(&name, &for_all_apps).cloned(),
        };
        spec.artifact = found.map(|artifact| artifact.id);
    }
    Ok(())
}

fn all(controller: &Client) -> Result<Vec<Artifact>> {
    Ok(controller.call(&endpoints::IMAGES, &[], &())?.into_iter().map(|image| image.artifact).collect())
}

/// Refuse the missing images that would not be pulled.
pub(super) fn check(controller: &Client, project: &Project, plan: &ComposePlan, request: &Request) -> Result<()> {
    for service in plan.services.iter().filter(|change| !change.managed).map(|change| &change.service) {
        let spec = request.project.services.get(service).filter(|spec| spec.build.is_none() && spec.artifact.is_none());
        let Some(name) = spec.map(|spec| Reference::parse(&spec.image)).transpose()? else { continue };
        let stored = all(controller)?;
        let outcome = match project.services[service].pull_policy.as_deref() {
            Some("never") => Err(ApiError::not_found("image", &name.to_string())
                .hint(format!("its pull_policy is never; to upload it: slipway image import FILE --name {name}"))),
            _ if names::find(&name, &stored).is_some() => Ok(()),
            _ => names::check_pull(&name, &stored, None),
        };
        outcome.with_context(|| format!("nothing was changed, because service {service} has no image"))?;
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
            follows_tag(service, forced) && !is_pinned && builder(project, service).is_none()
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
/// Services with the same build get the image of their [`origin`].
pub(super) fn provide(
    context: &Context,
    controller: &Client,
    (project, plan): (&Project, &ComposePlan),
    forced: bool,
    orders: &BTreeMap<String, ComposeImageOrder>,
    request: &mut Request,
) -> Result<()> {
    let (mut builds, pulls): (Vec<_>, Vec<_>) = orders.iter().partition(|(_, order)| order.release.is_some());
    builds.sort_by_key(|(name, _)| origin(project, plan, request, name).is_some());
    let mut pulled: BTreeMap<String, ArtifactId> = BTreeMap::new();
    for (name, order) in pulls.into_iter().chain(builds) {
        let is_new =
            plan.services.iter().any(|change| change.service == *name && change.action == ComposeAction::Create);
        let unknown =
            || Fault::Unavailable.error(format!("the controller ordered the image of {name}, which needs none"));
        let shared = shared(controller, (project, plan), request, name)?;
        let spec = request.project.services.get_mut(name).filter(|spec| spec.artifact.is_none()).ok_or_else(unknown)?;
        if let Some((origin, artifact)) = shared {
            term::note(&format!("{name}: uses the image of {origin}"));
            spec.artifact = Some(artifact);
            continue;
        }
        let service = &project.services[name];
        let artifact = match (&order.release, request.contexts.get(name)) {
            (Some(release), Some(archive)) => {
                term::step(&format!("Building {name} from {} of files", format_size(archive.bytes())));
                build(controller, &order.app, release, builder(project, service).unwrap_or(service), archive)
                    .map_err(|error| hints::rewrite(error, |error| Some(hints::of_build(error, &order.app))))
            }
            _ if is_new && pulled.contains_key(&spec.image) => Ok(pulled[&spec.image].clone()),
            _ if follows_tag(service, forced) => pull(context, controller, &order.app, &spec.image, PullPolicy::Newer),
            _ => pull(context, controller, &order.app, &spec.image, PullPolicy::Missing),
        };
        spec.artifact =
            Some(artifact.with_context(|| format!("nothing was deployed, because service {name} has no image"))?);
        pulled.extend(
            spec.artifact.clone().filter(|_| is_new && spec.build.is_none()).map(|id| (spec.image.clone(), id)),
        );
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
        let no_cache = builder(project, project.services.get(name)?)?.build.as_ref()?.no_cache;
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
) -> Result<Option<(&'a str, ArtifactId)>> {
    let Some(origin) = origin(project, plan, request, name) else { return Ok(None) };
    let spec = &request.project.services[&origin.service];
    let mut artifact = spec.artifact.clone();
    if artifact.is_none() {
        let release = controller.call(&endpoints::APP_RELEASE, &[origin.app.as_str()], &())?;
        let is_current =
            spec.build.as_ref().is_some_and(|build| release.meta.values().any(|value| *value == build.digest));
        artifact = release.artifacts.into_iter().next().filter(|_| is_current);
    }
    Ok(artifact.map(|artifact| (origin.service.as_str(), artifact)))
}

fn pull(context: &Context, controller: &Client, app: &AppName, name: &str, policy: PullPolicy) -> Result<ArtifactId> {
    let app = controller.call(&endpoints::APP, &[app.as_str()], &())?;
    let name = Reference::parse(name)?;
    let pulled = images::obtain(context, controller, &app, &name, &Access::default(), policy);
    Ok(pulled.map_err(|error| hints::rewrite(error, |error| hints::of_pull(error, &name, &app.name)))?.id)
}

fn lost() -> anyhow::Error {
    Fault::Unavailable.error("the connection was lost before the build ended").hint("run the command again").into()
}

/// A line of a build's response stream.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Event(BuildEvent),
    Failed { error: ApiError },
}

fn build(
    controller: &Client,
    app: &AppName,
    release: &ReleaseId,
    service: &Service,
    archive: &Archive,
) -> Result<ArtifactId> {
    let no_cache = service.build.as_ref().is_some_and(|build| build.no_cache).then_some(("no_cache", "1"));
    let query = Vec::from_iter([("subject", "compose up"), ("release", release.as_str())].into_iter().chain(no_cache));
    let path = with_query(endpoints::BUILD_UPLOAD.fill(&[app.as_str()]), &query);
    let (mut reader, writer) = io::pipe()?;
    let archive = archive.clone();
    let packer = os::thread::spawn("pack", move || {
        // After an error the stream must lack its end, so that the builder rejects it.
        let mut out = Interruptible { writer: Some(writer) };
        let mut encoder = GzEncoder::new(&mut out, Compression::fast());
        let written = archive.write(&mut encoder);
        if written.is_err() {
            encoder.get_mut().writer = None;
        }
        written.and_then(|()| encoder.try_finish())
    })?;
    let headers = [("Content-Type", "application/octet-stream")];
    let response = controller.request(&endpoints::BUILD_UPLOAD.method, &path, &headers, Body::Reader(&mut reader));
    drop(reader);
    if let Ok(Err(error)) = packer.join()
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        return Err(invalid(format!("the upload was cancelled: {error}"))
            .hint("make the file readable, or exclude it in .dockerignore")
            .into());
    }
    for line in BufReader::new(response?).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Line::Event(BuildEvent::Output(text))) => drop(io::stderr().write_all(text.as_bytes())),
            Ok(Line::Event(BuildEvent::Result(result))) => match (result.error, result.artifact) {
                (Some(error), _) => return Err(error.into()),
                (None, artifact) => return artifact.ok_or_else(lost),
            },
            Ok(Line::Failed { error }) => return Err(error.into()),
            // An event from a newer version, or a line that was cut off.
            Err(_) => {}
        }
    }
    Err(lost())
}

/// A pipe that can be closed before its encoder is dropped, which would finish the stream.
struct Interruptible {
    writer: Option<io::PipeWriter>,
}

impl Write for Interruptible {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
