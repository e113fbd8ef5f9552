//! `image`: container images from registries and files.

use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller::{self as endpoints, KeptImage, PullPolicy};
use clap::{Args, Subcommand};
use image::layout::{Layout, LayoutError};
use image::{Reference, SourceError, names};
use rpc::Client;
use types::app::{App, Artifact, Image, ImageOrigin, ImageScope};
use types::units::format_size;
use types::{ApiError, Fault};

use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term::{self, Format};

mod access;
mod catalog;
mod pull;
pub(crate) mod registry;
mod transfer;

pub(crate) use access::Access;
pub(crate) use image::signal;

use catalog::Catalog;

/// Characters of a digest that name an image.
const DIGEST_PREFIX_MIN: usize = 6;

#[derive(Debug, Args)]
pub(crate) struct Images {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Pull an image: nginx:1.27, ghcr.io/OWNER/NAME, localhost:5000/NAME; with --app, that app's deployers may use it
    Pull {
        /// The image
        name: Reference,
        #[command(flatten)]
        access: Access,
        /// Let every app use the image
        #[arg(long)]
        shared: bool,
    },
    /// Import an image from a directory or an archive, as docker, podman, buildah and skopeo write them
    Import {
        /// The directory or archive
        path: PathBuf,
        /// Name for the image, which also selects one of several; default: its own name
        #[arg(long)]
        name: Option<Reference>,
        /// Let every app use the image
        #[arg(long)]
        shared: bool,
    },
    /// List images, newest first
    List,
    /// Remove unused images
    Remove {
        /// Image names, or prefixes of digests
        #[arg(required = true)]
        names: Vec<String>,
    },
}

pub(crate) fn image(context: &Context, args: Images) -> Result<()> {
    let controller = context.controller()?;
    let catalog = |shared: bool| {
        let scope = if shared { ImageScope::Shared } else { ImageScope::Operator };
        let app = context.app_if_named().map(|_| context.app(&controller)).transpose()?;
        Catalog::read(&controller, app, scope)
    };
    match args.verb.unwrap_or(Verb::List) {
        Verb::Pull { name, access, shared } => {
            let catalog = catalog(shared)?;
            report(context, &catalog, "Pulled", &pull::obtain(context, &catalog, &name, &access, PullPolicy::Always)?)
        }
        Verb::Import { path, name, shared } => {
            let catalog = catalog(shared)?;
            let layout =
                Layout::open(&path, name.as_ref()).map_err(|error| ApiError::from(SourceError::from(error)))?;
            let name = name.map_or_else(|| name_of(&layout, &path), Ok)?;
            report(context, &catalog, "Imported", &import(context, &catalog, &layout, &path, &name)?)
        }
        Verb::List => list(context, &controller),
        Verb::Remove { names } => names.iter().try_for_each(|name| remove(&controller, name)),
    }
}

fn import(context: &Context, catalog: &Catalog, layout: &Layout, path: &Path, name: &Reference) -> Result<Artifact> {
    term::step(&format!("Importing {name} from {}", path.display()));
    transfer::run(context, catalog, name, ImageOrigin::File, layout)
}

/// The image that a name means in an app, after a pull if the policy calls for one.
pub(crate) fn obtain(
    context: &Context,
    controller: &Client,
    app: &App,
    name: &Reference,
    access: &Access,
    policy: PullPolicy,
) -> Result<Artifact> {
    pull::obtain(context, &Catalog::read(controller, Some(app.clone()), ImageScope::Operator)?, name, access, policy)
}

/// The image for a new release of the selected app. A tag is resolved again, because it may have moved.
pub(crate) fn current(context: &Context, controller: &Client, name: &Reference, access: &Access) -> Result<Artifact> {
    obtain(context, controller, &context.app(controller)?, name, access, PullPolicy::Newer)
}

/// The cluster's copy of an image, which is pulled if there is none. The app is optional.
pub(crate) fn cached(context: &Context, controller: &Client, name: &Reference) -> Result<Artifact> {
    let app = context.app_name().ok().map(|_| context.app(controller)).transpose()?;
    let catalog = Catalog::read(controller, app, ImageScope::Operator)?;
    let artifact = pull::obtain(context, &catalog, name, &Access::default(), PullPolicy::Missing)?;
    if let Some(app) = &catalog.app {
        // A failure only shortens the image's retention.
        let _ = controller.call(&endpoints::IMAGE_USE, &[app.id.as_str(), artifact.id.as_str()], &());
    }
    Ok(artifact)
}

/// The image that a name means in an app, if the cluster has it.
pub(crate) fn stored(controller: &Client, app: &App, name: &Reference) -> Result<Option<Artifact>> {
    Ok(Catalog::read(controller, Some(app.clone()), ImageScope::Operator)?.find(name, PullPolicy::Missing).cloned())
}

/// An image in a directory or an archive that was given to `deploy`.
pub(crate) struct ImageFile {
    layout: Layout,
    path: PathBuf,
}

impl ImageFile {
    /// Opens an image; `None` for source code, which may have a `manifest.json` of its own.
    pub(crate) fn open(path: &Path) -> Result<Option<ImageFile>> {
        // A pipe can be read only once.
        if !path.is_file() && !path.is_dir() {
            return Ok(None);
        }
        match Layout::open(path, None) {
            Ok(layout) => Ok(Some(ImageFile { layout, path: path.to_owned() })),
            Err(error) if matches!(error, LayoutError::Several { .. }) || path.join("oci-layout").is_file() => {
                let hint = format!("slipway image import {} --name NAME:TAG, then deploy that name", path.display());
                Err(ApiError::from(SourceError::from(error)).hint(hint).into())
            }
            Err(_) => Ok(None),
        }
    }

    /// Imports the image for the selected app, and returns it with its name.
    pub(crate) fn import(&self, context: &Context, access: &Access, is_dry_run: bool) -> Result<(Reference, Artifact)> {
        if access.is_given() {
            return Err(invalid("the flags for a registry cannot be used with an image in a file").into());
        }
        let controller = context.controller()?;
        let app = context.app(&controller)?;
        let name =
            name_of(&self.layout, &self.path).or_else(|_| Reference::parse(&format!("localhost/{}", app.name)))?;
        if is_dry_run {
            let hint = format!("slipway image import {} --name {name} --app {}", self.path.display(), app.name);
            return Err(invalid("an image in a file must be imported before its deployment can be planned")
                .hint(hint)
                .into());
        }
        let catalog = Catalog::read(&controller, Some(app), ImageScope::Operator)?;
        import(context, &catalog, &self.layout, &self.path, &name).map(|artifact| (name, artifact))
    }
}

/// The image's own name, or else its file's.
fn name_of(layout: &Layout, path: &Path) -> Result<Reference, ApiError> {
    let noted = layout.name().unwrap_or("latest");
    let file = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default().to_ascii_lowercase();
    let file = file.strip_suffix(".tar").unwrap_or(&file);
    let whole = noted.contains([':', '/']).then(|| Reference::parse(noted).ok()).flatten();
    whole.or_else(|| Reference::parse(&format!("{file}:{noted}")).ok()).ok_or_else(|| {
        Fault::Validation.error(format!("{} has no image name", path.display())).hint("give --name NAME:TAG")
    })
}

fn report(context: &Context, catalog: &Catalog, done: &str, artifact: &Artifact) -> Result<()> {
    if context.format == Format::Json {
        return term::json(artifact);
    }
    let Some(image) = &artifact.image else { return Ok(()) };
    term::out(&format!("{done} {}  {}  {}", image.name, image.digest.short(), format_size(artifact.size)));
    let app = catalog.app.as_ref().map_or("NAME", |app| app.name.as_str());
    term::note(&format!("next: slipway deploy {} --app {app}", image.name));
    Ok(())
}

fn list(context: &Context, controller: &Client) -> Result<()> {
    let images = controller.call(&endpoints::IMAGES, &[], &())?;
    if context.format == Format::Json {
        return term::json(&images);
    }
    if images.is_empty() {
        term::note("no images yet; `slipway image pull NAME` pulls one");
    }
    let row = |one: &KeptImage| {
        let image = one.artifact.image.as_ref()?;
        let users = match one.used_by.as_slice() {
            [] => String::new(),
            [one] => one.clone(),
            [first, rest @ ..] => format!("{first} and {} more", rest.len()),
        };
        let age = term::age_of(one.artifact.created_at.as_deref());
        Some(vec![image.name.clone(), image.digest.short().to_owned(), format_size(one.artifact.size), age, users])
    };
    let rows: Vec<Vec<String>> = images.iter().filter_map(row).collect();
    term::table(&["NAME", "DIGEST", "SIZE", "AGE", "USED BY"], &rows);
    Ok(())
}

/// Remove every image that a name means, as far as nothing uses it.
fn remove(controller: &Client, text: &str) -> Result<()> {
    let name = Reference::parse(text).ok();
    let digest = text.strip_prefix("sha256:").unwrap_or(text);
    let is_meant = |image: &Image| {
        let by_digest = digest.len() >= DIGEST_PREFIX_MIN && image.digest.as_str().starts_with(digest);
        by_digest || name.as_ref().is_some_and(|name| names::means(name, image))
    };
    let images = controller.call(&endpoints::IMAGES, &[], &())?;
    let (mut removed, mut kept) = (0, None);
    for artifact in images.iter().map(|one| &one.artifact) {
        let Some(image) = artifact.image.as_ref().filter(|image| is_meant(image)) else { continue };
        match controller.call(&endpoints::IMAGE_DELETE, &[artifact.id.as_str()], &()) {
            Ok(_) => {
                removed += 1;
                term::out(&format!("Removed {}  {}", image.name, image.digest.short()));
            }
            Err(error) => kept = Some(error),
        }
    }
    match (removed, kept) {
        (0, Some(error)) => Err(error.into()),
        (0, None) => Err(ApiError::not_found("image", text).into()),
        (_, Some(error)) => {
            term::note(&format!("another one of that name stays: {error}"));
            Ok(())
        }
        (_, None) => Ok(()),
    }
}
