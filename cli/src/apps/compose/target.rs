//! Notices that a command would act on another project than the user has in mind.
//!
//! A push names a project after the app that receives it. These commands take the name in the file.

use anyhow::Result;
use api::controller as endpoints;
use types::compose::META_PROJECT;

use super::Files;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::{input, term};

/// Compare the project of the files with that of the selected app.
///
/// To change one project when `--app` names another would be a wrong result. A variable or a git remote may be meant for other
/// commands, so a script only gets a warning for those.
pub(super) fn check(context: &Context, files: &Files, changes_project: bool) -> Result<()> {
    let reads_pipe = files.file.iter().any(|file| !file.is_file());
    if files.project_name.is_some() || files.environment.is_some() || reads_pipe {
        return Ok(());
    }
    // The command itself reports a file or a cluster that cannot be read.
    let (Ok(selected), Ok(named)) = (context.app_name(), files.name()) else { return Ok(()) };
    let Ok(app) = context.controller()?.call(&endpoints::APP, &[&selected], &()) else { return Ok(()) };
    let Some(other) = app.meta.get(META_PROJECT).filter(|project| **project != named) else { return Ok(()) };
    let hint = format!("choose one with --project-name {named} or --project-name {other}");
    let has_flag = context.app_if_named().is_some_and(|app| std::env::var("SLIPWAY_APP").ok() != Some(app));
    if changes_project && has_flag {
        let text = format!("the file names the project {named}, and the app belongs to {other}");
        return Err(invalid(text).hint(hint).into());
    }
    term::note(&format!("warning: this is about the file's project {named}, and not about {other}; {hint}"));
    if changes_project && context.user.is_asked() && !input::agrees(&format!("Change {named}?"))? {
        return Err(invalid("nothing was changed").into());
    }
    Ok(())
}
