//! Lets one file name the apps and volumes of all environments. It has production's names, and each other environment reads them as its own.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use types::AppName;
use types::compose::{ComposeProject, base_name};

use super::items;
use super::owned::Owned;
use super::state::Cluster;
use super::volume_names::recorded;

/// The name of an app or a volume of the project `from`, as one of the project `to`.
fn translate(name: &str, from: &str, to: &str) -> Option<String> {
    let rest = name.strip_prefix(from)?;
    if from != to && (rest.is_empty() || rest.starts_with(['-', '_'])) { Some(format!("{to}{rest}")) } else { None }
}

/// The name that a file gives an app or a volume of the project `name`.
pub(super) fn for_all_environments(name: &str, project: &ComposeProject, own: &str) -> String {
    translate(own, name, base_name(name, Some(&project.environment))).unwrap_or_else(|| own.into())
}

/// Replace production's names in a request with those of the project `name`, unless that has them itself. An app keeps a name that is not
/// `taken`, if the project has no app that it could mean. Of production's routes, a service keeps those that a file has given it.
pub fn localize(name: &str, project: &mut ComposeProject, cluster: &Cluster, taken: &BTreeSet<AppName>) {
    let base = base_name(name, Some(&project.environment));
    let has_app = |app: &AppName| cluster.members.values().any(|member| member.app.name == *app);
    let has_volume = |volume: &str| cluster.members.values().flat_map(recorded).any(|(identity, _)| identity == volume);
    for service in project.services.values_mut() {
        if let Some(app) = &mut service.settings.app
            && let Some(own) = translate(app.as_str(), base, name).and_then(|own| own.parse().ok())
            && !has_app(app)
            && (has_app(&own) || taken.contains(app))
        {
            *app = own;
        }
        for volume in service.volumes.iter_mut().filter_map(|mount| mount.name.as_mut()) {
            if let Some(own) = translate(volume, base, name)
                && !has_volume(volume)
                && has_volume(&own)
            {
                *volume = own;
            }
        }
    }
    for (service, routes) in core::mem::take(&mut project.inherited_routes) {
        let owned = Owned::of(cluster.members.get(&service));
        let kept = routes.into_iter().filter(|one| items::route(one).is_ok_and(|item| owned.has(&item.key())));
        project.services.entry(service).and_modify(|spec| spec.settings.routes.extend(kept));
    }
}
