//! Adds the job counts and the cron entries of an ordinary app's `app.json` to its settings, where the file has none of its own.

use std::path::Path;

use types::compose::{ComposeService, TaskSettings};
use types::manifest::{FILE, Manifest};
use types::{ProcessType, TaskName};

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
    let Some(Manifest { formation, cron, addons, scripts, .. }) =
        read(&directory.join(FILE)).and_then(|bytes| appspec::manifest::parse(&bytes).ok())
    else {
        return;
    };
    let procfile = String::from_utf8_lossy(&read(&directory.join("Procfile")).unwrap_or_default()).into_owned();
    let command_of =
        |kind: &str| procfile.lines().find_map(|line| line.strip_prefix(kind)?.strip_prefix(':')).map(str::trim);
    for (kind, count) in
        formation.iter().filter_map(|(kind, one)| Some((ProcessType::parse(kind).ok()?, one.quantity?)))
    {
        match kind.as_str() {
            "web" if !spec.settings.processes.contains_key(&kind) => _ = spec.replicas.get_or_insert(count),
            name if name == "release" || command_of(name).is_none() => {}
            _ => _ = spec.settings.processes.entry(kind).or_default().count.get_or_insert(count),
        }
    }
    for (number, entry) in (1..).zip(cron) {
        let is_manual = entry.maintenance || calendar::timetable::is_never_due(&entry.schedule);
        let task = TaskSettings {
            command: vec![command_of(&entry.command).unwrap_or(&entry.command).to_owned()],
            schedule: if is_manual { String::new() } else { entry.schedule },
            ..TaskSettings::default()
        };
        let name = TaskName::parse(&format!("app-json-{number}")).expect("a word and a number are a name");
        spec.settings.tasks.entry(name).or_insert(task);
    }
    if !addons.is_empty() && spec.settings.datastores.is_empty() && spec.depends_on.is_empty() {
        reader.note("build", "the addons of its app.json are not created: list them under x-slipway.datastores");
    }
    if scripts.postdeploy.is_some() || scripts.dokku.postdeploy.is_some() {
        reader.note("build", "the postdeploy script of its app.json does not run: use the process type `release`");
    }
}
