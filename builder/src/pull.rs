//! Resolves an image name for an app, and pulls the image if needed.
//!
//! Only a job of the app connects to the registry. This process verifies all that the job sends, and stores it.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::time::Duration;

use api::controller::{self as endpoints, NewArtifact, PullPolicy};
use image::transfer::{Destination, Transfer};
use image::{Platform, Reference, names};
use os::clock;
use stdx::IntoTree as _;
use types::app::{Artifact, ArtifactKind, Image, ImageOrigin, ImageScope, Map};
use types::units::format_size;
use types::{ApiError, Digest, Fault};

use crate::context::Context;
use crate::error::{disk_full, failed};
use crate::output::{Output, seconds};
use crate::spool;

mod advice;
mod job;

use advice::Advice;
pub use job::serve_pull;

/// The interval between lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Whether a tag that the cluster has is checked again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Use the cluster's copy if there is one.
    Cached,
    /// Check the tag in its registry first. An imported image is never looked up.
    Latest,
}

/// The image that a name means in a build of the app.
pub(crate) fn image(
    context: &Context<'_>,
    output: &Output<'_>,
    name: &Reference,
    freshness: Freshness,
) -> Result<Artifact, ApiError> {
    let policy = match freshness {
        Freshness::Cached => PullPolicy::Missing,
        Freshness::Latest => PullPolicy::Newer,
    };
    resolve_image(context, output, name, policy)
}

/// The image that a name means in the app. Its use is recorded, which delays its removal.
///
/// # Errors
/// If the name looks local and is missing, or the pull fails.
pub fn resolve_image(
    context: &Context<'_>,
    output: &Output<'_>,
    name: &Reference,
    policy: PullPolicy,
) -> Result<Artifact, ApiError> {
    let app = &context.app;
    let known = context.user_controller.call(&endpoints::APP_IMAGES, &[app.id.as_str()], &())?.images;
    let artifact = match (names::find(name, &known), policy) {
        (Some(artifact), PullPolicy::Missing) => artifact.clone(),
        (Some(artifact), PullPolicy::Newer) if names::is_final(name, artifact) => artifact.clone(),
        (None, PullPolicy::Missing | PullPolicy::Newer) => {
            names::check_pull(name, &known, Some(app.name.as_str()))?;
            pull(context, output, name, &known)?
        }
        _ => pull(context, output, name, &known)?,
    };
    context.user_controller.call(&endpoints::IMAGE_USE, &[app.id.as_str(), artifact.id.as_str()], &())?;
    Ok(artifact)
}

fn pull(
    context: &Context<'_>,
    output: &Output<'_>,
    name: &Reference,
    known: &[Artifact],
) -> Result<Artifact, ApiError> {
    let start = clock::now();
    let app = &context.app;
    let access = context.builder.controller.call(&endpoints::REGISTRY_ACCESS, &[app.id.as_str()], &name.location())?;
    let location = access.mirror.as_ref().map_or_else(|| Ok(name.clone()), |mirror| name.at_mirror(mirror));
    let location = location.map_err(|error| Fault::Validation.error(format!("the mirror is not usable: {error}")))?;
    let by_client = format!("slipway image pull {} --via client --app {}", name.qualified(), app.name);
    if location.is_loopback() {
        let text = format!("the cluster cannot pull {name}: a job cannot reach {}", location.registry());
        return Err(Fault::RegistryUnreachable
            .error(text)
            .hint(format!("on the registry's machine, run `{by_client}`")));
    }
    output.step(&format!("Pulling {name} from {} in a job of {}", location.registry(), app.name));
    let advise = |error| {
        let registries = context.builder.controller.call(&endpoints::APP_REGISTRIES, &[app.id.as_str()], &());
        let registries = &registries.unwrap_or_default();
        Advice { registries, name, location: &location, app: app.name.as_str(), by_client: &by_client }.add_to(error)
    };
    let relay = job::start(context, output, &location, access.settings.clone()).map_err(advise)?;
    let transfer = Transfer {
        name,
        origin: ImageOrigin::Registry,
        scope: ImageScope::Apps,
        platform: Platform::host(),
        source: &relay,
        destination: &Store { context, known, of_project: project_layers(context, name, access.mirror.as_deref()) },
        known,
        concurrency: 1,
    };
    let mut reported = start;
    let transferred = transfer.run(&mut |bytes, total| {
        if clock::now().since(reported) >= PROGRESS_INTERVAL {
            reported = clock::now();
            output.detail(&format!("{} of at most {}", format_size(bytes), format_size(total)));
        }
    });
    context.cancel.check()?;
    let transferred = transferred.map_err(advise)?;
    output.detail(&match transferred.sent_bytes {
        None => "the cluster's copy is up to date".to_owned(),
        Some(bytes) => {
            let layers = transferred.artifact.layers.len();
            format!("{layers} layers, {} of them new, in {}", format_size(bytes), seconds(clock::now().since(start)))
        }
    });
    Ok(transferred.artifact)
}

/// The layers that other apps of the app's Compose project have pulled from the same registry, as far as the user may use them. That
/// registry names only layers that it would send. One that this app alone has chosen as its mirror could name any.
fn project_layers(context: &Context<'_>, name: &Reference, mirror: Option<&str>) -> BTreeSet<Digest> {
    let Some(project) = context.app.meta.get(types::compose::META_PROJECT) else { return BTreeSet::new() };
    let services = context.user_controller.call(&endpoints::COMPOSE, &[project], &()).unwrap_or_default();
    let is_alike = |artifact: &Artifact| {
        let pulled = artifact.image.as_ref().filter(|image| image.origin == ImageOrigin::Registry);
        pulled
            .and_then(|image| Reference::parse(&image.name).ok())
            .is_some_and(|other| other.registry() == name.registry())
    };
    let of_app = |app: &str| {
        let access = context.builder.controller.call(&endpoints::REGISTRY_ACCESS, &[app], &name.location()).ok()?;
        let images = context.user_controller.call(&endpoints::APP_IMAGES, &[app], &()).ok()?.images;
        (access.mirror.as_deref() == mirror).then_some(images)
    };
    let images = services.iter().filter_map(|service| of_app(service.app.as_str())).flatten();
    images.filter(is_alike).flat_map(|artifact| artifact.layers).into_set()
}

/// The blob store, as one app may use it.
struct Store<'a> {
    context: &'a Context<'a>,
    known: &'a [Artifact],
    of_project: BTreeSet<Digest>,
}

impl Destination for Store<'_> {
    /// A manifest can name any digest, so the layer of an unrelated app must be downloaded again.
    fn has(&self, layer: &Digest) -> Result<bool, ApiError> {
        let is_own = self.known.iter().any(|artifact| artifact.layers.contains(layer));
        Ok((is_own || self.of_project.contains(layer)) && self.context.builder.blobs.touch(layer)?)
    }

    fn put(&self, _: &Digest, content: &mut dyn Read) -> Result<(), ApiError> {
        let directory = &self.context.builder.options.spool_dir;
        let mut file = spool::temp_file(directory)?;
        let mut piece = Vec::new();
        loop {
            // Checked for each piece, since builds of other apps write to the same disk.
            spool::free_bytes(directory).map_err(|_| disk_full("pull"))?;
            piece.clear();
            if content.take(1 << 20).read_to_end(&mut piece).map_err(failed("receive a layer"))? == 0 {
                return self.context.store(&mut file).map(drop);
            }
            file.write_all(&piece).map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull => disk_full("pull"),
                _ => failed("write a layer")(error),
            })?;
        }
    }

    fn get(&self, layer: &Digest) -> Result<Option<Box<dyn Read + Send>>, ApiError> {
        match self.context.builder.blobs.get(layer) {
            Ok(content) => Ok(Some(Box::new(content))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn create(&self, image: Image, layers: Vec<Digest>, size: u64) -> Result<Artifact, ApiError> {
        let new = NewArtifact {
            id: os::entropy::uuid(),
            kind: ArtifactKind::Image,
            layers,
            size,
            meta: Map::new(),
            image: Some(image),
            app: self.context.app.id.to_string(),
        };
        Ok(self.context.builder.controller.call(&endpoints::ARTIFACT_CREATE, &[], &new)?)
    }
}
