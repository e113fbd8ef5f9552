//! Reads local files as a commit's are read: with the config variables of the project's own app.

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller as endpoints;
use appspec::next_release::META_COMMIT;
use compose::{Disk, FileNode, PRODUCTION, Source};
use rpc::{CallError, Client};
use types::app::{App, Map};
use types::compose::{META_ENVIRONMENT, home_of};

use crate::support::context::Context;
use crate::support::term;

/// The local files, with these variables where the shell has none.
pub(super) struct WithVariables(Map);

impl Source for WithVariables {
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + '_>> {
        Disk.open(path)
    }

    fn node(&self, path: &Path) -> io::Result<FileNode> {
        Disk.node(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(OsString, FileNode)>> {
        Disk.list(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        Disk.variable(name).or_else(|| self.0.get(name).cloned())
    }

    fn real_path(&self, path: &Path) -> PathBuf {
        Disk.real_path(path)
    }
}

/// The name, the source and the environment of a project, if a commit has been deployed to it.
pub(super) fn find(context: &Context, project: Option<String>) -> Result<Option<(String, WithVariables, String)>> {
    let Some(project) = project else { return Ok(None) };
    let controller = context.controller()?;
    let Some(app) = own_app(&controller, &project)?.filter(|app| app.release.is_some()) else { return Ok(None) };
    let release = controller.call(&endpoints::APP_RELEASE, &[app.id.as_str()], &())?;
    if !release.meta.contains_key(META_COMMIT) {
        return Ok(None);
    }
    let environment = app.meta.get(META_ENVIRONMENT).map_or(PRODUCTION, String::as_str);
    term::note(&format!(
        "the files are read as for a commit: as the environment {environment}, with the variables of app {} that the shell does not set",
        app.name
    ));
    Ok(Some((project, WithVariables(release.env), environment.to_owned())))
}

/// A project's own app. All apps are listed only if it has none of its usual names, as after a rename.
fn own_app(controller: &Client, project: &str) -> Result<Option<App>> {
    let is_it = |app: &App| home_of(app).is_some_and(|own| own == project) && app.preview.is_none();
    for name in [project.to_owned(), format!("{project}-project")] {
        match controller.call(&endpoints::APP, &[&name], &()) {
            Ok(app) if is_it(&app) => return Ok(Some(app)),
            Err(CallError::Refused(error)) if !error.retryable => {}
            other => drop(other?),
        }
    }
    match controller.call(&endpoints::APPS, &[], &()) {
        // The plan reports a role that is too small.
        Err(CallError::Refused(error)) if !error.retryable => Ok(None),
        apps => Ok(apps?.into_iter().find(is_it)),
    }
}
