//! Finds the data that previews begin to copy because of a project's plan. They get all that the service of their scrub command reaches.

use std::collections::BTreeSet;

use api::indexes::{PROJECT_APPS, environments_key, project_key};
use api::objects::APPS;
use controller_core::compose::{Cluster, ServicePlan, Step};
use types::ApiError;
use types::app::{App, Release};
use types::compose::{ComposeProject, META_ENVIRONMENT, META_PROJECT, base_name};

use crate::operations::compose::items;
use crate::records::index::Lookup;
use crate::records::state::Controller;

/// The volumes and databases that a service gains, in words, if it runs the scrub command of any previews of the project's data.
pub(super) fn gains(
    controller: &Controller,
    (project, cluster): (&ComposeProject, &Cluster),
    service: &ServicePlan,
) -> Result<Vec<String>, ApiError> {
    let name = &service.change.service;
    let (Some(home), Some(member)) = (cluster.home(), cluster.members.get(name)) else { return Ok(Vec::new()) };
    let before = member.release.as_ref().map(whole_volumes).unwrap_or_default();
    let mut gained = Vec::new();
    for (_, step) in &service.steps {
        match step {
            Step::Deploy(target) => {
                let after = whole_volumes(&target.release(items::empty_release(&member.app)));
                gained.extend(after.difference(&before).map(|volume| format!("the volume {volume}")));
            }
            Step::Attach(resource) => gained.push(format!("the database {:.8}", resource.as_str())),
            Step::Provision(database) => gained.push(format!("the new {}", database.kind.as_str())),
            _ => {}
        }
    }
    // The step that attaches a managed database appears once that exists.
    for other in service.after.keys() {
        let is_managed = project.services.get(other).is_some_and(|spec| spec.settings.managed.is_some());
        if is_managed && cluster.members.get(other).is_none_or(|member| member.database().is_none()) {
            gained.push(format!("the new database {other}"));
        }
    }
    if gained.is_empty() || !is_scrubber(controller, &home.app, name)? {
        return Ok(Vec::new());
    }
    Ok(gained)
}

/// The volumes that a release mounts whole and writable. No other can be scrubbed, so no other is copied.
fn whole_volumes(release: &Release) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for spec in release.processes.values() {
        let container = spec.container.clone().unwrap_or_default();
        for volume in spec.volumes.iter().filter(|volume| !volume.each_host) {
            if !container.read_only.contains(&volume.path) && !container.subpaths.contains_key(&volume.path) {
                names.extend(volume.name.clone());
            }
        }
    }
    names
}

/// Whether the previews of any environment of a project copy the data of `home`, and scrub it in this service.
fn is_scrubber(controller: &Controller, home: &App, service: &str) -> Result<bool, ApiError> {
    let Some(project) = home.meta.get(META_PROJECT) else { return Ok(false) };
    let base = base_name(project, home.meta.get(META_ENVIRONMENT).map(String::as_str));
    let apps =
        Lookup::new(&controller.store, &APPS, &PROJECT_APPS)?.rows(&[project_key(base), environments_key(base)])?;
    let mut settings = apps.iter().filter_map(|row| row.value.previews.as_deref());
    Ok(settings.any(|one| one.source.as_ref() == Some(&home.id) && !one.scrub.is_empty() && one.service == service))
}
