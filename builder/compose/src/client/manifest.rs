//! Adds the job counts and the cron entries of an ordinary app's `app.json` to its settings, where the file has none of its own.

use std::path::Path;

use appspec::declared;
use types::compose::ComposeService;
use types::manifest::{FILE, Manifest};

use crate::convert::Converter;
use crate::limits::FILE_BYTES_MAX;

/// A service with a command of its own is one more process of code that another service runs.
pub(super) fn add(reader: &mut Converter<'_>, spec: &mut ComposeService) {
    let service = reader.service;
    let is_app = service.settings.builder.is_some() && service.is_built() && service.command.is_none();
    let Some(build) = service.build.as_ref().filter(|_| is_app) else { return };
    let directory = build.context.join(service.settings.directory.as_deref().unwrap_or_default());
    let read = |path: &Path| reader.source.read(path, FILE_BYTES_MAX as u64).ok();
    // The build reports a file that is not valid.
    let Some(mut manifest) = read(&directory.join(FILE)).and_then(|bytes| appspec::manifest::parse(&bytes).ok()) else {
        return;
    };
    let procfile = String::from_utf8_lossy(&read(&directory.join("Procfile")).unwrap_or_default()).into_owned();
    let command_of = |kind: &str| {
        procfile
            .lines()
            .find_map(|line| line.strip_prefix(kind)?.strip_prefix(':'))
            .map(|line| vec![line.trim().to_owned()])
    };
    // The count of `web` is the service's own.
    spec.replicas = spec.replicas.or(manifest.formation.remove("web").and_then(|web| web.quantity));
    declared::add_counts(&mut spec.settings, &manifest, &|kind| command_of(kind).is_some());
    declared::add_tasks(&mut spec.settings, (&manifest, declared::OF_MANIFEST), &command_of);
    let Manifest { addons, scripts, .. } = manifest;
    if !addons.is_empty() && spec.settings.datastores.is_empty() && spec.depends_on.is_empty() {
        reader.note("build", "the addons of its app.json are not created: list them under x-slipway.datastores");
    }
    if scripts.postdeploy.is_some() || scripts.dokku.postdeploy.is_some() {
        reader.note("build", "the postdeploy script of its app.json does not run: use the process type `release`");
    }
}
