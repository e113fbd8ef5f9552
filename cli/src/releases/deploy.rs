//! `deploy`: deploys an image, or builds and deploys a directory or an archive.

mod dockerfile;
mod files;
mod pack;
mod private_files;
mod settings;
mod source;
mod target;
mod upload;

use std::path::Path;

use anyhow::Result;
use api::controller::NewRelease;
use appspec::next_release::{self, Settings};
use clap::Args;
use image::Reference;
use types::app::{Artifact, Map};
use types::{ApiError, Code};

use self::settings::SettingsFlags;
use self::source::SourceFlags;
use self::target::{Target, Tracked};
use crate::jobs::scale;
use crate::releases::deployments::{DeployOptions, RolloutOptions};
use crate::releases::images::{self, Access, ImageFile};
use crate::releases::release;
use crate::support::context::Context;
use crate::support::term;

/// The description of a release that saves the flags of a deployment.
const SETTINGS: &str = "settings for the next deployment";

#[derive(Debug, Args)]
pub(crate) struct Deploy {
    /// An image such as nginx:1.27, a git URL that the cluster fetches (URL#BRANCH), or the path of a directory or a tar archive with source code or an image: ., ./DIR, ../app.tar.gz, /PATH
    #[arg(value_name = "IMAGE|PATH", value_parser = Target::parse)]
    image: Target,
    /// Start from the settings and variables of this release, such as one that failed: v5
    #[arg(long, value_name = "RELEASE")]
    from: Option<String>,
    /// Deploy to the app's preview of this branch, which is created if needed
    #[arg(long, value_name = "BRANCH")]
    preview: Option<String>,
    #[command(flatten)]
    image_flags: Box<Tracked<ImageFlags>>,
    #[command(flatten)]
    source_flags: Box<Tracked<SourceFlags>>,
    #[command(flatten)]
    settings: Box<SettingsFlags>,
}

/// The one option of a deployment that also applies to source code.
const ACCEPT_WORSE: &str = "--accept-worse";

#[derive(Debug, Args)]
struct ImageFlags {
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    options: DeployOptions,
    #[command(flatten)]
    care: RolloutOptions,
}

pub(crate) fn deploy(context: &Context, args: &Deploy) -> Result<()> {
    if args.preview.is_some() {
        let is_compose = matches!(&args.image, Target::Path(path) if target::is_compose_file(path) && !path.is_dir());
        if is_compose || args.image_flags.flags.options.dry_run {
            return Err(crate::support::failure::invalid("--preview takes neither a Compose file nor --dry-run").into());
        }
    }
    // The settings leave out the variables of a named app's resources, and a preview has those of its parent.
    let parent = args.preview.as_ref().map(|_| context.app_name()).transpose()?.map(|name| context.with_app(&name));
    let context = parent.as_ref().unwrap_or(context);
    // A preview is created only after the arguments have been read.
    let in_app = |deploy: &dyn Fn(&Context) -> Result<()>| match &args.preview {
        Some(branch) => super::previews::deploy(context, branch, deploy),
        None => deploy(context),
    };
    let accept_worse = args.image_flags.flags.options.accept_worse;
    match &args.image {
        Target::Image(image) => {
            args.source_flags.reject("a directory or an archive")?;
            let (settings, variables) = args.settings.read(context)?;
            in_app(&|context| deploy_image(context, image, None, args, &settings, &variables))
        }
        Target::Git(url) => {
            args.image_flags.reject_except("an image", ACCEPT_WORSE)?;
            let given = &args.source_flags.given;
            let is_known = |flag: &String| flag == "--no-cache" || flag == "--update-buildpacks";
            if args.from.is_some() || args.settings.read(context)? != Default::default() || !given.iter().all(is_known)
            {
                let error = crate::support::failure::invalid(
                    "a git URL takes only --no-cache, --update-buildpacks and --accept-worse",
                );
                return Err(error.hint("change the settings first, as with `slipway env set NAME=VALUE`").into());
            }
            let new = api::controller::NewBuild {
                git_url: Some(url.clone()),
                no_cache: given.iter().any(|flag| flag == "--no-cache"),
                update_buildpacks: given.iter().any(|flag| flag == "--update-buildpacks"),
                accept_worse,
                ..Default::default()
            };
            in_app(&|context| super::builds::start(context, &new))
        }
        Target::Path(path) if target::is_compose_file(path) && !path.is_dir() => {
            let mut given = args.image_flags.given.iter().chain(&args.source_flags.given);
            let has_settings = args.from.is_some() || args.settings.read(context)? != Default::default();
            if given.any(|flag| flag != "--dry-run" && flag != ACCEPT_WORSE) || has_settings {
                let error = crate::support::failure::invalid(
                    "a Compose file takes no flags here but --dry-run and --accept-worse",
                );
                return Err(error
                    .hint("put the settings in the file; `slipway help compose` lists its own flags")
                    .into());
            }
            crate::apps::compose::deploy(context, path, &args.image_flags.flags.options)
        }
        Target::Path(path) => {
            let (settings, variables) = args.settings.read(context)?;
            if let Some(file) = ImageFile::open(path)? {
                args.source_flags.reject("source code")?;
                let flags = &args.image_flags.flags;
                return in_app(&|context| {
                    let (name, artifact) = file.import(context, &flags.access, flags.options.dry_run)?;
                    deploy_image(context, &name, Some(artifact), args, &settings, &variables)
                });
            }
            args.image_flags.reject_except("an image", ACCEPT_WORSE)?;
            source::check(path, &args.source_flags.flags)?;
            in_app(&|context| {
                let (flags, from) = (&args.source_flags.flags, args.from.as_deref());
                source::deploy(context, path, (flags, accept_worse), from, (&settings, &variables))
            })
        }
    }
}

fn deploy_image(
    context: &Context,
    image: &Reference,
    imported: Option<Artifact>,
    deploy: &Deploy,
    settings: &Settings,
    variables: &Map,
) -> Result<()> {
    let args = &deploy.image_flags.flags;
    if let Some(name) =
        image.to_string().strip_suffix(":latest").filter(|name| imported.is_none() && Path::new(name).exists())
    {
        let kind = if Path::new(name).is_dir() { "directory" } else { "file" };
        term::note(&format!("{name} is read as an image; to deploy the {kind}: slipway deploy ./{name}"));
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    if app.preview.is_some() && types::compose::home_of(&app).is_some() {
        let error = types::Fault::NotSupported.error("the preview of a project has all of its services");
        return Err(error.hint("deploy the project's directory: `slipway deploy . --preview BRANCH`").into());
    }
    let artifact = match (imported, args.options.dry_run) {
        (Some(artifact), _) => artifact,
        (None, false) => images::current(context, &controller, image, &args.access)?,
        // To get it would be a change.
        (None, true) => images::stored(&controller, &app, image)?.ok_or_else(|| {
            let text = format!("image {image} is not in the cluster, so its deployment cannot be planned");
            ApiError::new(Code::NotFound, text).hint(format!("slipway image pull {image} --app {}", app.name))
        })?,
    };
    let from = deploy.from.as_deref().map(|name| release::named(&controller, &app, name)).transpose()?;
    let name = image.to_string();
    let edit = |new: &mut NewRelease| {
        let mut artifacts = new.artifacts.clone();
        if let Some(from) = &from {
            artifacts = from.artifacts.iter().map(ToString::to_string).collect();
            new.processes.clone_from(&from.processes);
            new.env.clone_from(&from.env);
            new.files = Some(from.files.clone());
        }
        new.env.extend(variables.clone());
        next_release::deploy_image(new, release::artifact_kind(&controller, &artifacts)?, &name, &artifact, settings)
    };
    let options = args.options.with(&args.care);
    let is_configured = !settings.is_empty() || !variables.is_empty() || from.is_some();
    if is_configured && !options.dry_run {
        if app.release.is_none() {
            crate::support::plan::check(context, &controller, &app, options.how(), edit)?;
        }
        // A failed first deployment leaves no current release, so its settings are saved in one without the image.
        release::change(context, &controller, &app, &DeployOptions::step(), SETTINGS, |new| {
            if new.artifacts.is_empty() {
                let mut deployed = new.clone();
                edit(&mut deployed)?;
                *new = NewRelease {
                    env: deployed.env,
                    files: deployed.files,
                    processes: deployed.processes,
                    ..new.clone()
                };
            }
            Ok(())
        })?;
    }
    let counts = scale::counts(&controller, &app)?;
    release::change(context, &controller, &app, &options, &format!("deploy {image}"), |new| {
        let content = |new: &NewRelease| (new.artifacts.clone(), new.processes.clone(), new.env.clone());
        let before = content(new);
        edit(new)?;
        // Counts that hold already are no reason for a release.
        if content(new) == before && new.how.scale.iter().all(|(kind, count)| counts.get(kind).unwrap_or(&0) == count) {
            new.how.scale.clear();
        }
        Ok(())
    })
}
