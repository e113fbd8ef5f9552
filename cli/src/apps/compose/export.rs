//! `project export`: writes apps as the files of a project.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::controller as endpoints;
use types::Fault;

use super::explain;
use crate::support::context::Context;
use crate::support::term::{self, Format};

pub(super) fn export(context: &Context, name: &str, apps: &[String], file: &Path) -> Result<()> {
    let apps = apps.join(",");
    let query = [("apps", apps.as_str())];
    let export = context.controller()?.call_query(&endpoints::COMPOSE_EXPORT, &[name], &query, &()).map_err(explain)?;
    let files = compose::export::files(name, &export.project);
    let mut outputs = vec![(file.to_owned(), files.compose, 0o644)];
    outputs.extend((!files.env.is_empty()).then(|| (file.with_file_name(".env"), files.env, 0o600)));
    write_new(&outputs)?;
    let paths = Vec::from_iter(outputs.iter().map(|(path, ..)| path.display().to_string()));
    export.notes.iter().for_each(|note| term::note(&format!("note: {note}")));
    if let Some(env) = paths.get(1) {
        term::note(&format!("warning: {env} has the apps' secrets; keep it out of git"));
    }
    term::note("next: slipway project up --adopt --dry-run");
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "files": paths, "notes": export.notes }));
    }
    term::out(&format!("Wrote {}", paths.join(" and ")));
    Ok(())
}

/// Writes files with their modes, unless one of them exists.
pub(super) fn write_new(outputs: &[(PathBuf, String, u32)]) -> Result<()> {
    if let Some((path, ..)) = outputs.iter().find(|(path, ..)| path.symlink_metadata().is_ok()) {
        let error = Fault::Conflict.error(format!("{} exists already", path.display()));
        return Err(error.hint("move it away, or name a file in another directory with --file").into());
    }
    for (path, text, mode) in outputs {
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, *mode);
        #[cfg(not(unix))]
        let _ = mode;
        let written =
            options.write(true).create_new(true).open(path).and_then(|mut file| file.write_all(text.as_bytes()));
        written.with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}
