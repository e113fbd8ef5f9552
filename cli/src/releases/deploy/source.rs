//! Deploys source code: checks the path, and decides which flags are saved and which go with the build.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller as endpoints;
use appspec::next_release::Settings;
use clap::Args;
use rpc::client::Client;
use stdx::IntoTree as _;
use types::app::{App, META_DOCKERFILE, Map, Release};
use types::job::CheckKind;
use types::manifest::META_IMPORTED;
use types::stack::BUILDPACK_FILES;

use super::SETTINGS;
use super::dockerfile::DockerfileFlags;
use super::private_files::BuildFacts;
use super::upload::Upload;
use crate::releases::builds::CacheFlags;
use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

const DOCKERFILES: [&str; 3] = ["Dockerfile", "dockerfile", "Containerfile"];
const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

#[derive(Debug, Args)]
pub(super) struct SourceFlags {
    /// Also upload this file or directory although git ignores it, such as build output for a Dockerfile
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
    #[command(flatten)]
    cache: CacheFlags,
    #[command(flatten)]
    dockerfile: DockerfileFlags,
}

pub(super) fn deploy(
    context: &Context,
    path: &Path,
    (flags, accept_worse): (&SourceFlags, bool),
    from: Option<&str>,
    (settings, given): (&Settings, &Map),
) -> Result<()> {
    let mut variables = given.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).into_map();
    variables.extend(flags.dockerfile.variables(path)?);
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let from = from.map(|name| release::named(&controller, &app, name)).transpose()?;
    let current =
        app.release.as_ref().map(|id| controller.call(&endpoints::RELEASE, &[id.as_str()], &())).transpose()?;
    let mut facts = facts(&controller, &app, current.as_ref())?;
    // A project, and an app without code, build the services of that file.
    if types::compose::home_of(&app).is_none() && (!facts.is_new || app.preview.is_some()) {
        note_compose_file(path);
    }
    facts.env = from.as_ref().or(current.as_ref()).map(|release| release.env.clone()).unwrap_or_default();
    apply(&variables, &mut facts.env);
    // A failed first deployment leaves no current release, so its settings are saved in one without code.
    if current.is_none_or(|release| release.artifacts.is_empty()) && (!variables.is_empty() || !settings.is_empty()) {
        release::change(context, &controller, &app, &DeployOptions::step(), SETTINGS, |new| {
            if !new.artifacts.is_empty() {
                return Ok(());
            }
            apply(&variables, &mut new.env);
            without_portless_check(settings).apply(new, None)
        })?;
    }
    let from = from.as_ref().map(|release| release.id.as_str());
    let upload =
        Upload { path, included: &flags.include, cache: &flags.cache, settings, variables, from, facts, accept_worse };
    upload.send(context, &controller, &app)
}

/// Refuse arguments that are wrong for any app.
pub(super) fn check(path: &Path, flags: &SourceFlags) -> Result<()> {
    check_path(path)?;
    if !path.is_dir() && !flags.include.is_empty() {
        return Err(crate::support::failure::invalid("--include applies only to a directory").into());
    }
    Ok(())
}

fn apply(variables: &BTreeMap<String, Option<String>>, env: &mut Map) {
    for (name, value) in variables {
        match value {
            Some(value) => env.insert(name.clone(), value.clone()),
            None => env.remove(name),
        };
    }
}

fn facts(controller: &Client, app: &App, current: Option<&Release>) -> Result<BuildFacts> {
    let artifact = current.and_then(|release| release.artifacts.first());
    let artifact = artifact.map(|id| controller.call(&endpoints::ARTIFACT, &[id.as_str()], &())).transpose()?;
    Ok(BuildFacts {
        env: Map::new(),
        is_new: artifact.is_none() && !app.meta.contains_key(META_IMPORTED),
        is_built_by_dockerfile: artifact.is_some_and(|artifact| artifact.meta.contains_key(META_DOCKERFILE)),
    })
}

/// A health check without `--port` belongs to the port that the build finds, so it cannot be saved before.
fn without_portless_check(settings: &Settings) -> Settings {
    let mut settings = settings.clone();
    if settings.main.ports.is_empty() && !matches!(settings.main.check, Some(CheckKind::Exec { .. })) {
        settings.main.check = None;
        settings.main.start_timeout_ms = None;
    }
    settings
}

/// Refuses a missing path and a Dockerfile.
fn check_path(path: &Path) -> Result<()> {
    let metadata =
        std::fs::metadata(path).map_err(|error| invalid(format!("cannot read {}: {error}", path.display())))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if metadata.is_file() && name.split('.').any(|part| DOCKERFILES.contains(&part)) {
        let file = types::process::quoted(&[path.to_string_lossy()]);
        let error = invalid(format!("{} is a Dockerfile, and deploy takes the directory to build", path.display()));
        return Err(error.hint(format!("slipway deploy . --dockerfile {file}")).into());
    }
    Ok(())
}

/// Points to a Compose file that may have been meant.
fn note_compose_file(path: &Path) {
    let exists = |name: &&str| path.join(name).exists();
    if let Some(file) = COMPOSE_FILES.into_iter().find(exists)
        && !DOCKERFILES.into_iter().chain(BUILDPACK_FILES.split_whitespace()).any(|name| exists(&name))
    {
        let file = types::process::quoted(&[path.join(file).to_string_lossy()]);
        term::note(&format!("this builds one app; to deploy the services of {file}: slipway project --file {file} up"));
    }
}
