//! `import`: creates an app from a file that `export` wrote, in the same cluster or another one.
//!
//! This command stores the layers and then sends one request. The controller completes that request or rolls it back.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller::{self as endpoints, ImportPart, ImportWarning, NewArtifact, NewScale};
use clap::Args;
use rpc::client::Body;
use rpc::{CallError, Client};
use types::app::{App, Map};
use types::{AppName, Code, DeploymentId, Digest, Fault};

use crate::apps::archive::{self, Contents};
use crate::apps::env;
use crate::apps::export::{QUIET_MAX, Watched};
use crate::jobs::scale;
use crate::releases::deployments;
use crate::releases::stack::layers_here;
use crate::routes::route::audience;
use crate::support::context::Context;
use crate::support::term::{self, Format};

mod databases;
mod files;
mod foreign;
mod platforms;
mod request;
mod submit;

/// The time that jobs have to start after their counts are set.
const SCALE_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct Import {
    #[command(subcommand)]
    from: Option<foreign::Platform>,
    /// File to read (default: standard input)
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Name of the new app (default: the exported name)
    #[arg(long, global = true)]
    name: Option<String>,
    /// Set a variable, overriding the export; NAME=- prompts for the value
    #[arg(short, long = "env", global = true, value_name = "NAME=VALUE")]
    variables: Vec<String>,
}

pub(crate) fn import(context: &Context, args: &Import) -> Result<()> {
    let start = os::clock::now();
    let controller = context.controller()?.timeout(Some(QUIET_MAX));
    let front = context.front()?;
    let variables = variables(args)?;
    if let Some(platform) = &args.from {
        return foreign::import(context, platform, args.name.as_deref(), variables);
    }
    let mut input: Box<dyn Read> = match &args.file {
        Some(file) => Box::new(File::open(file).with_context(|| format!("read {}", file.display()))?),
        None if io::stdin().is_terminal() => {
            return Err(Fault::Validation.error("no file was given").hint("name one with -f FILE").into());
        }
        None => Box::new(io::stdin().lock()),
    };
    let wanted = args.name.as_deref().map(|name| {
        let wrong =
            |error: types::IdError| Fault::NameInvalid.error(format!("name {name:?} is not valid: {}", error.rule));
        AppName::parse(name).map_err(wrong)
    });
    let wanted = wanted.transpose()?;
    let mut begin = |contents: &Contents| {
        let name = wanted.as_ref().unwrap_or(&contents.app.name);
        // Fail before the layers are uploaded.
        match controller.call(&endpoints::APP, &[name.as_str()], &()) {
            Ok(_) => Err(Fault::NameTaken
                .error(format!("app {name} already exists"))
                .hint("choose another name with --name")
                .into()),
            Err(error) if error.is_not_found() => {
                term::step(&format!("Importing {name}, exported at {}", contents.exported_at));
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    };
    let mut store = |digest: &Digest, size: u64, content: &mut dyn Read| store(&controller, digest, size, content);
    let mut contents = archive::read(&mut input, &mut begin, &mut store)?;
    override_variables(&mut contents, variables);
    let name = wanted.unwrap_or_else(|| contents.app.name.clone());
    if !contents.app.visitors.is_default() || contents.routes.iter().any(|route| route.policy.needs_visitors_format()) {
        endpoints::require_guards(&controller.call(&endpoints::STATUS, &[], &())?.data)?;
    }
    let withheld = databases::separate(context, &controller, &mut contents)?;
    let absent = databases::without_absent(context, &controller, &mut contents, &name)?;
    warn_of_architecture(&controller, &mut contents, &name);
    let (mut new, mut notes) = request::build(&contents, &name, &front.domain, artifacts(&controller, &contents)?);
    if new.private {
        if controller.call(&endpoints::STATUS, &[], &())?.data.has(endpoints::Capability::PrivateImports) {
            notes.push(format!("the imported app gets no URL of its own, because {} had none", contents.app.name));
        } else {
            new.private = false;
            notes.push(format!(
                "warning: a cluster of this version gives every import a public URL, although {} had none; \
                 `slipway route --app {name}` lists it, and `slipway route remove` removes it",
                contents.app.name
            ));
        }
    }
    let imported = submit::submit(&controller, &new)?;
    imported.warnings.iter().map(describe).chain(notes).for_each(|note| term::note(&note));
    let app = controller.call(&endpoints::APP, &[imported.app.as_str()], &())?;
    audience::of(&controller, &app)?.iter().for_each(audience::warn);
    if let Some(deployment) = &imported.deployment {
        follow(&controller, &app, deployment, new.scale.as_ref())?;
    } else if new.release.is_some() {
        explain_missing_values(&contents, &name, &withheld, &absent);
    }
    let app = controller.call(&endpoints::APP, &[app.id.as_str()], &())?;
    let took = term::duration(os::clock::now().since(start));
    if context.format == Format::Json {
        return term::json(&app);
    }
    term::out(&format!("Imported {name} in {took}"));
    for route in controller.call(&endpoints::ROUTES, &[app.id.as_str()], &())? {
        term::out(&format!("URL     {}", crate::support::context::route_url(&front, &route)));
    }
    Ok(())
}

fn variables(args: &Import) -> Result<Map> {
    let mut pairs = Vec::new();
    for pair in &args.variables {
        let (name, value) = crate::support::context::pair(pair)?;
        if value == "-" && args.file.is_none() && args.from.is_none() {
            bail!(
                Fault::Validation
                    .error(format!("the value of {name} and the file cannot both come from standard input"))
                    .hint("name the file with -f FILE")
            );
        }
        pairs.push((name, value));
    }
    env::values(&pairs)
}

/// Override variables wherever they occur, and add the others to the release.
fn override_variables(contents: &mut Contents, mut variables: Map) {
    let mut known = BTreeSet::new();
    for (name, value) in contents.environments().flatten() {
        if let Some(given) = variables.get(name) {
            value.clone_from(given);
            known.insert(name.clone());
        }
    }
    variables.retain(|name, _| !known.contains(name));
    if let Some(release) = &mut contents.release {
        release.env.extend(variables);
    }
}

/// Upload a layer unless the blob store has it. The blob store verifies its digest.
pub(crate) fn store(controller: &Client, digest: &Digest, size: u64, content: &mut dyn Read) -> Result<()> {
    let endpoint = &endpoints::LAYER_CREATE;
    let path = endpoint.fill(&[digest.as_str()]);
    let send = |body: Body<'_>| {
        let headers = [("Content-Type", "application/octet-stream")];
        let mut answer = controller.request(&endpoint.method, &path, &headers, body)?;
        io::copy(&mut answer, &mut io::sink()).map_err(|source| CallError::Lost { path: path.clone(), source })
    };
    // An empty body succeeds for a stored layer, and renews its timestamp.
    match send(Body::None) {
        Ok(_) => return Ok(()),
        Err(error) if error.code() == Some(Code::Validation) => {}
        Err(error) => return Err(error.into()),
    }
    let mut watched = Watched::new(content, &format!("layer {}", digest.short()), size);
    send(Body::Reader(&mut watched)).with_context(|| format!("store layer {}", digest.short()))?;
    Ok(())
}

/// Say what must be rebuilt for this cluster's hosts, and keep that on record in the artifacts.
fn warn_of_architecture(controller: &Client, contents: &mut Contents, name: &AppName) {
    // An older controller has no such endpoint, and runs only on amd64.
    let known =
        controller.call(&endpoints::REGISTRIES, &[], &()).map_or("amd64".to_owned(), |known| known.architecture);
    let hosts = image::Platform::linux(&known).architecture;
    for artifact in &mut contents.artifacts {
        if let Some(warning) = artifact.rebuild_warning(name.as_str(), &hosts) {
            term::note(&format!("warning: {warning}"));
            artifact.meta.insert(types::artifact::META_ARCHITECTURE.to_owned(), artifact.architecture().to_owned());
        }
    }
}

/// The exported artifacts for this cluster. Missing stack layers are built first.
fn artifacts(controller: &Client, contents: &Contents) -> Result<Vec<NewArtifact>> {
    let mut artifacts = Vec::new();
    for artifact in &contents.artifacts {
        artifacts.push(NewArtifact {
            id: os::entropy::uuid(),
            kind: artifact.kind,
            layers: layers_here(controller, artifact)?,
            size: artifact.size,
            meta: artifact.meta.clone(),
            image: artifact.image.clone(),
            app: String::new(),
        });
    }
    Ok(artifacts)
}

fn describe(warning: &ImportWarning) -> String {
    let ImportWarning { part, name, reason } = warning;
    match part {
        ImportPart::Link => format!("not linked to {name}, which is not here; later: slipway link add {name}"),
        ImportPart::Route => format!("route {name} was not imported: {reason}"),
        ImportPart::Task => format!("task {name} was not imported: {reason}"),
        ImportPart::Autoscale => format!("autoscaling of {name} was not imported: {reason}"),
    }
}

/// Show the deployment's progress, and then wait for the job counts.
fn follow(controller: &Client, app: &App, deployment: &DeploymentId, scale: Option<&NewScale>) -> Result<()> {
    let deployment = controller.call(&endpoints::DEPLOYMENT, &[deployment.as_str()], &())?;
    let release = controller.call(&endpoints::RELEASE, &[deployment.new_release.as_str()], &())?;
    let ended = deployments::follow(controller, app, deployment)?;
    if let Some(error) = deployments::failure(&release, &ended) {
        let next = format!("{} was imported but has no jobs; `slipway delete {0}` removes it", app.name);
        return Err(error.also(&next).into());
    }
    if let Some(scale) = scale {
        scale::wait_for_counts(controller, app, &release.id, &scale.new_processes, SCALE_MAX)?;
    }
    Ok(())
}

/// Print the commands that start an app whose export has hidden variables.
fn explain_missing_values(
    contents: &Contents,
    name: &AppName,
    databases: &[databases::Withheld],
    absent: &[databases::Absent],
) {
    let mut names = Vec::from_iter(contents.hidden());
    names.retain(|name| databases.iter().all(|database| !database.resource.env.contains_key(name)));
    for databases::Absent { kind, command, variables } in absent {
        names.retain(|name| !variables.contains(name));
        let (kind, original) = (kind.as_str(), &contents.app.name);
        term::note(&format!("nothing runs yet: the {kind} database of {original} is not in this cluster"));
        term::note(&format!("next: {command}; add `--from FILE` to load a dump"));
    }
    for databases::Withheld { kind, resource } in databases {
        term::note(&format!("nothing runs yet: the copy has no {kind} database"));
        term::note(&format!("next: slipway resource add {kind} --app {name}"));
        term::note(&format!(
            "or, to share that of {}: slipway resource attach {:.8} --app {name}",
            contents.app.name,
            resource.id.as_str()
        ));
    }
    if !names.is_empty() {
        term::note(&format!("nothing runs yet: the file has no values for {}", names.join(", ")));
        term::note(&format!("next: slipway env set --app {name} {}=...", names.join("=... ")));
    }
    let running = contents.processes.iter().filter(|(_, count)| **count > 0);
    let counts: Vec<String> = running.map(|(kind, count)| format!("{kind}={count}")).collect();
    if !counts.is_empty() {
        term::note(&format!("then: slipway scale --app {name} {}", counts.join(" ")));
    }
}
