//! `env import` and `secrets import`: the variables of a file, in one release.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use appspec::settings_json;
use clap::Args;
use rpc::Client;
use types::app::{App, Map};
use types::secret::HIDDEN;
use types::{Fault, dotenv};

use super::Scope;
use crate::releases::deployments::DeployOptions;
use crate::support::context::Context;
use crate::support::{input, term};

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// A .env file or a JSON object of names and values; `-` is standard input
    #[arg(default_value = ".env")]
    file: PathBuf,
    #[command(flatten)]
    options: DeployOptions,
}

impl Import {
    pub(crate) fn run(&self, context: &Context, controller: &Client, app: &App, scope: &Scope) -> Result<()> {
        let mut variables = read(&self.file)?;
        let file = input::name(&self.file);
        if variables.remove("PORT").is_some() {
            term::note("not imported: PORT, which the platform sets");
        }
        if let Some((name, _)) = variables.iter().find(|(_, value)| *value == HIDDEN) {
            bail!(Fault::Validation.error(format!("{file} has a placeholder instead of the value of {name}")));
        }
        if variables.is_empty() {
            bail!(Fault::Validation.error(format!("{file} has no variables to set")));
        }
        term::note(&format!("read {} variables from {file}", variables.len()));
        super::set(context, controller, app, scope, &self.options, &variables)
    }
}

pub(crate) fn read(path: &Path) -> Result<Map> {
    let text = input::text(path)?;
    if text.trim_start().starts_with('{') {
        let variables = settings_json::parse(&text).and_then(settings_json::typed);
        return Ok(variables.map_err(|why| Fault::Validation.error(format!("{}: {why}", input::name(path))))?);
    }
    let file = dotenv::parse(&text).map_err(|error| input::at_line(path, &error))?;
    if !file.reassigned.is_empty() {
        term::note(&format!("assigned more than once, and the last value is taken: {}", file.reassigned.join(", ")));
    }
    Ok(file.variables)
}
