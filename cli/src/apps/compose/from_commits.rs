//! Reads local files as a commit's are read: with the config variables of the project's own app.

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller as endpoints;
use appspec::next_release::META_COMMIT;
use compose::{Disk, FileNode, PRODUCTION, Source};
use rpc::CallError;
use types::app::Map;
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
    for name in [project.clone(), format!("{project}-project")] {
        // The plan reports a name that is not valid, and a role that is too small.
        let app = match controller.call(&endpoints::APP, &[&name], &()) {
            Err(CallError::Refused(error)) if !error.retryable => continue,
            found => found?,
        };
        if home_of(&app) != Some(&project) || app.release.is_none() || app.preview.is_some() {
            continue;
        }
        let release = controller.call(&endpoints::APP_RELEASE, &[app.id.as_str()], &())?;
        if !release.meta.contains_key(META_COMMIT) {
            break;
        }
        let environment = app.meta.get(META_ENVIRONMENT).map_or(PRODUCTION, String::as_str);
        term::note(&format!(
            "the files are read as for a commit: as the environment {environment}, with the variables of app {name} that the shell does not set"
        ));
        return Ok(Some((project, WithVariables(release.env), environment.to_owned())));
    }
    Ok(None)
}
