//! Plans a build from the unpacked source, and reports the plan.

use std::fs;

use api::build::note_id;
use stdx::IntoTree as _;
use types::manifest::Manifest;
use types::stack::{APP_DIR_SETTING, BuildRequest, Language, Layer, version_settings};

use crate::buildpack::Surroundings;
use crate::core::ignore::Kind;
use crate::core::plan::{self, Context, Plan};
use crate::core::project::{PlanError, Project};
use crate::core::python_pins;
use crate::failure::{Failure, FailureCode, at};
use crate::limits::RULES_BYTES_MAX;
use crate::output::Output;
use crate::workspace::Workspace;
use crate::{app_files, files, processes, published};

/// Set the app's directory, which must be a real one of the repository.
pub(crate) fn locate(workspace: &mut Workspace, request: &BuildRequest) -> Result<(), Failure> {
    let invalid = |what| {
        Failure::new(
            FailureCode::SourceInvalid,
            what,
            format!("set another directory with `slipway env set {APP_DIR_SETTING}=DIRECTORY`"),
        )
    };
    workspace.dir = types::stack::app_dir(&request.env).map_err(invalid)?;
    let build = workspace.build();
    match fs::canonicalize(&build).is_ok_and(|real| real == build && real.is_dir()) {
        true => Ok(()),
        false => {
            Err(invalid(format!("{APP_DIR_SETTING} is {}, which is not a directory in this commit", workspace.dir)))
        }
    }
}

/// Plan the build of the files that `.slugignore` leaves. `progress` is for a second plan: see [`Context::progress`].
pub(crate) fn plan(
    workspace: &Workspace,
    paths: &[String],
    request: &BuildRequest,
    progress: Option<(&[String], usize)>,
    manifest: &Manifest,
) -> Result<Plan, Failure> {
    let ignore = app_files::ignore(&workspace.build())?;
    let is_ignored = |path: &str| {
        let Some((ignore, name)) = ignore.as_ref().zip(path.strip_prefix(&workspace.dir)) else { return false };
        // Files that only the platform reads count even so.
        let is_setting =
            !name.contains('/') && (name.starts_with('.') || ["Aptfile", "runtime.txt", "mise.toml"].contains(&name));
        !is_setting
            && (ignore.matches(name, Kind::File)
                || name.match_indices('/').any(|(at, _)| ignore.matches(&name[..at], Kind::Folder)))
    };
    let declared = processes::declared(&workspace.build())?;
    // Lock files are large.
    let read = |path: &str| {
        app_files::read_up_to(workspace.top(), path, RULES_BYTES_MAX)
            .map(Option::unwrap_or_default)
            .map_err(|failure| failure.what)
    };
    let project = Project {
        paths: &paths.iter().filter(|path| !is_ignored(path)).cloned().into_set(),
        dir: &workspace.dir,
        env: &request.env,
        read: &read,
    };
    let has_node_mirror = project.setting("NODE_MIRROR").is_some() || std::env::var_os("NODE_MIRROR").is_some();
    let context = Context {
        manifest,
        declared: &declared,
        deployed: &request.deployed,
        pins: &request.pins,
        has_node_mirror,
        progress,
        layers: &request.layers,
        unavailable: &request.unavailable,
        published: &[],
    };
    let with_index = |plan: Plan| {
        if !plan.is_python_open || !plan.variables.contains_key("PYTHON_TOOL") {
            return Ok(plan);
        }
        plan::plan(&project, &Context { published: &published::fetch(&plan.python_requirements, request), ..context })
    };
    plan::plan(&project, &context).and_then(with_index).map_err(|error| match error {
        PlanError::Undetected(what) => Failure::new(FailureCode::NoBuildpack, what, ""),
        PlanError::Invalid(what) => Failure::new(FailureCode::SourceInvalid, what, ""),
        PlanError::Broken(what) => Failure::new(FailureCode::CompileFailed, what, ""),
        PlanError::Version(what) => Failure::new(FailureCode::VersionUnavailable, what, ""),
        PlanError::NoStart(what) => Failure::new(FailureCode::NoWeb, what, processes::NAME_A_COMMAND),
    })
}

/// Plan again, after `done` buildpacks of which the last was a foreign one.
pub(crate) fn revise(
    around: &mut Surroundings<'_>,
    done: usize,
    manifest: &Manifest,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let top = around.workspace.top();
    let mut paths = Vec::new();
    let listed = files::walk(top, &mut |entry| {
        paths.extend((!entry.meta.is_dir()).then(|| entry.path.to_string_lossy().into_owned()));
        !entry.path.ends_with("node_modules")
    });
    listed.map_err(at("read", top))?;
    around.plan = plan(&around.workspace, &paths, around.request, Some((&around.plan.buildpacks, done)), manifest)?;
    if !around.plan.fits(&around.request.layers) {
        return Err(wants(&around.plan, around.plan.layers_build.clone()));
    }
    report(&around.plan, around.request, output);
    Ok(())
}

/// The reply that asks for other layers. Its message names the source of each request, in case one cannot be met.
pub(crate) fn wants(plan: &Plan, layers: Vec<Layer>) -> Failure {
    let reasons = plan
        .choices
        .iter()
        .map(|choice| format!("{} {}: {}", choice.runtime.language.title(), choice.runtime.version, choice.reason))
        .chain(plan.package_sources.iter().cloned());
    let failure = Failure::new(FailureCode::WantsLayers, reasons.collect::<Vec<_>>().join("\n"), "");
    Failure { wants: layers, optional: plan.optional.clone(), ..failure }
}

/// The request for more layers, if a step has failed for lack of a program that the platform provides. Otherwise the failure.
pub(crate) fn or_restart(failure: Failure, around: &mut Surroundings<'_>, output: &mut Output<'_>) -> Failure {
    let Surroundings { plan, request, .. } = around;
    let programs = output.tail().missing_programs().filter(|_| failure.code == FailureCode::CompileFailed);
    for program in Vec::from_iter(programs.map(str::to_owned)) {
        if let Some(layers) = plan.with_program(&program, &request.layers, &request.unavailable) {
            output.detail(&format!("{program} is missing: restarting the build with it"));
            return wants(plan, layers);
        }
    }
    failure
}

/// Add a version to try to the failure of this language's buildpack, if its dependencies suit another.
pub(crate) fn suggest_version(failure: Failure, language: Language, around: &Surroundings<'_>, step: &str) -> Failure {
    let Surroundings { plan, request, .. } = around;
    let Some(used) = plan.runtimes().find(|runtime| runtime.language == language) else { return failure };
    let is_installing = step == "Installing dependencies";
    // The later steps of a deployed app have worked with its version.
    if failure.code != FailureCode::CompileFailed || (!is_installing && request.deployed.runtimes.contains(&used)) {
        return failure;
    }
    let by_index = (language == Language::Python && is_installing)
        .then(|| python_pins::better_than(used.version, &published::fetch(&plan.python_requirements, request)));
    let planned = plan.alternatives.iter().find(|(runtime, _)| runtime.language == language);
    let planned = planned.map(|(runtime, reason)| (runtime.version, reason.clone()));
    let Some((version, reason)) = by_index.flatten().or(planned) else { return failure };
    let (title, setting) = (language.title(), version_settings(language)[0]);
    let advice = format!("try {title} {version} ({reason}): slipway env set {setting}={version}");
    Failure { what: format!("{}\n{advice}", failure.what), ..failure }
}

/// Print the versions that the layers really have.
pub(crate) fn report(plan: &Plan, request: &BuildRequest, output: &mut Output<'_>) {
    if plan.is_provisional {
        return;
    }
    for choice in &plan.choices {
        let (title, wanted) = (choice.runtime.language.title(), choice.runtime.version);
        let real = fs::read_to_string(format!("{}/.version", choice.runtime.prefix())).unwrap_or_default();
        output.detail(&format!("{title} {real}: {}", choice.reason));
        if !format!("{real}.").starts_with(&format!("{wanted}.")) {
            output.warn(&format!("{title} {wanted} is not available; {real} is the newest of the same series"));
        }
        choice.warning.iter().for_each(|warning| output.warn(warning));
    }
    for layer in &plan.layers_build {
        if let Layer::Packages(packages) = layer {
            output.detail(&format!(
                "From Debian: {}",
                Vec::from_iter(packages.names().iter().chain(packages.locales()).cloned()).join(" ")
            ));
        }
    }
    for note in plan.notes.iter().filter(|note| !request.known_notes.contains(&note_id(note))) {
        output.detail(note);
    }
    plan.warnings.iter().for_each(|warning| output.warn(warning));
}
