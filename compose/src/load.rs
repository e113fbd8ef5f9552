//! The steps from options to a project.

use std::path::PathBuf;

use crate::{Error, Finding, Project, Source};

/// The options that `docker compose` takes before its command. Relative paths start at `working_directory`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The absolute path of the directory in which the search for a Compose file starts.
    pub working_directory: PathBuf,
    /// `--file`. The default is `COMPOSE_FILE`, or the nearest Compose file and its override file.
    pub files: Vec<PathBuf>,
    /// `--project-name`. The default is `COMPOSE_PROJECT_NAME`, the key `name` or the project directory's name.
    pub name: Option<String>,
    /// `--project-directory`. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. The default is `.env` in the project directory.
    pub env_files: Vec<PathBuf>,
    /// `--profile`. The default is `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
}

/// Reads a project. The caller must show its `notes`, and must not deploy it if it has `refusals`.
pub fn load(_source: &dyn Source, options: &Options) -> Result<Project, Error> {
    let message = format!("no Compose file was read in {}", options.working_directory.display());
    Err(Error::Missing(Box::new(Finding { message, ..Finding::default() })))
}
