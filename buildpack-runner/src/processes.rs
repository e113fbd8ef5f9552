//! The process types of a slug. The Procfile overrides the defaults of the plan and of the last buildpack.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use stdx::IntoTree as _;
use types::ProcessType;
use types::app::Map;

use crate::buildpack::{Buildpack, Surroundings};
use crate::core::plan::{Plan, START_COMMAND};
use crate::core::procfile;
use crate::core::start::{Start, Web};
use crate::failure::{Failure, FailureCode, at};
use crate::output::Output;
use crate::{app_files, launch};

/// The advice for an app without a process.
pub(crate) const NAME_A_COMMAND: &str = "add a line to the Procfile for each process, e.g.\n  web: python app.py\n  worker: python worker.py\n\
    or, without a commit: slipway env set SLIPWAY_START_COMMAND='python app.py'";

/// The Procfile's process types.
pub(crate) fn declared(build: &Path) -> Result<Map, Failure> {
    let todo = "write one process type per line, e.g.\n  web: python app.py";
    let parsed = procfile::parse(&app_files::read(build, "Procfile")?.unwrap_or_default());
    parsed.map_err(|error| Failure::new(FailureCode::ProcfileInvalid, error.to_string(), todo))
}

/// Find the process types, and write them into the slug. Gives them, and the config variables that buildpacks propose.
pub(crate) fn discover(
    plan: &Plan,
    buildpacks: &[Buildpack],
    around: &Surroundings<'_>,
    output: &mut Output<'_>,
) -> Result<(Map, Map), Failure> {
    output.step("Discovering process types", "Discovering process types");
    let env = &around.request.env;
    // A buildpack may have written it.
    let declared = declared(&around.workspace.build())?;
    let mut releases: Vec<_> = buildpacks.iter().map(|buildpack| buildpack.release(around)).collect();
    let config_vars = releases.iter().flat_map(|release| release.config_vars.clone()).into_map();
    let mut types = releases.pop().unwrap_or_default().process_types;
    if let Some(Start { web: Web::Command(command), .. }) = &plan.start {
        types.entry("web".to_owned()).or_insert_with(|| command.clone());
    }
    types.retain(|name, _| {
        ProcessType::parse(name).is_ok() && !declared.contains_key(name) && !(plan.is_without_web && name == "web")
    });
    let names = |types: &Map| types.keys().cloned().collect::<Vec<_>>().join(", ");
    if !declared.is_empty() {
        output.detail(&format!("Procfile declares types -> {}", names(&declared)));
    }
    if !types.is_empty() {
        output.detail(&format!("Default types for the buildpack -> {}", names(&types)));
    }
    if let Some(command) = env.get(START_COMMAND).filter(|command| !command.trim().is_empty()) {
        output.detail(&format!("web: {}\n  from {START_COMMAND}", os::text::printable(command, 300)));
        // The launcher reads the variable. This runs once it is unset.
        types.entry("web".to_owned()).or_insert_with(|| {
            format!("echo '{START_COMMAND} is not set, and the app has no other command for web' >&2; exit 1")
        });
    } else if let Some(command) = types.get("web") {
        let source = plan.start.as_ref().map_or("the buildpack", |start| &start.source);
        output.detail(&format!("web: {command}\n  from {source}; override it with a Procfile or {START_COMMAND}"));
    }
    types.extend(declared.clone());
    types::procfile::misnamed(&declared).iter().for_each(|warning| output.warn(warning));
    if types.keys().all(|name| name == "release" && !types::stack::may_lack_web(env)) {
        let what = match declared.is_empty() {
            true => "there is no Procfile, and the buildpack has no default command",
            false => "the Procfile declares no long-running process",
        };
        return Err(Failure::new(FailureCode::NoWeb, what, NAME_A_COMMAND));
    }
    write(around, &types)?;
    Ok((types, config_vars))
}

fn write(around: &Surroundings<'_>, types: &BTreeMap<String, String>) -> Result<(), Failure> {
    let text: String = types.iter().map(|(name, command)| format!("{name}: {command}\n")).collect();
    for (name, text) in [(launch::TYPES_FILE, &text), (launch::DIR_FILE, &around.workspace.dir)] {
        let path = around.workspace.top().join(name);
        let written = fs::create_dir_all(path.parent().unwrap_or(&path)).and_then(|()| fs::write(&path, text));
        written.map_err(at("write", &path))?;
    }
    Ok(())
}
