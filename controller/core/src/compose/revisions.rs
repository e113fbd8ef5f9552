//! The revision that a deployment ends with, and the request that deploys a stored one again.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::App;
use types::compose::{Builder, ComposeProject};
use types::project::{Reuse, Revision, RevisionService};
use types::provider::Resource;
use types::{ApiError, AppId, AppName, Fault};

use super::abandoned::uses;
use super::schedule::Plan;
use super::sharing::mounted;
use super::state::{Cluster, Member};
use super::variables::{self, is_secret};

/// The file that a revision stores for a request: without the flags of the command, and with the variables that people have set.
#[must_use]
pub fn file_of(request: &ComposeProject, cluster: &Cluster) -> ComposeProject {
    let mut services = request.services.clone();
    for service in services.values_mut() {
        (service.artifact, service.release) = (None, None);
        if let Some(build) = &mut service.build {
            build.force = false;
        }
    }
    let mut values =
        cluster.home().and_then(|home| home.release.as_ref()).map(|release| release.env.clone()).unwrap_or_default();
    if let Some(Reuse::Rollback(_)) = request.reuses {
        values = variables::rolled_back(request, &values);
    }
    values.retain(|name, _| request.variables.get(name).is_some_and(|variable| variable.generate.is_none()));
    ComposeProject {
        services,
        disabled: request.disabled.clone(),
        variables: request.variables.clone(),
        values,
        previews: request.previews.clone(),
        environment: request.environment.clone(),
        revision: request.revision.clone(),
        keeps_partial: request.keeps_partial,
        preview_environments: request.preview_environments.clone(),
        ..ComposeProject::default()
    }
}

/// The services of a request as they run now. The caller adds the number, the author and the time.
#[must_use]
pub fn revision(request: &ComposeProject, plan: &Plan, cluster: &Cluster) -> Revision {
    let mut services = BTreeMap::new();
    for (name, member) in cluster.services().filter(|(name, _)| request.services.contains_key(*name)) {
        let release = if member.database().is_some() { None } else { member.code() };
        let specs = release.iter().flat_map(|release| release.processes.values());
        let is_held = request.only_has_variables()
            || plan.services.iter().any(|own| own.change.service == *name && own.change.is_held);
        // That of a managed service may be attached only until the run ends.
        let is_used = |resource: &&Resource| {
            let is_it = |(_, other): (&String, &Member)| other.database().is_some_and(|(_, own)| own.id == resource.id);
            release.is_none() || uses(member, resource) || !cluster.services().any(is_it)
        };
        let service = RevisionService {
            app: member.app.id.clone(),
            release: release.map(|release| release.id.clone()),
            version: release.map_or(0, |release| release.version),
            volumes: specs.flat_map(|spec| mounted(&member.app, spec)).into_set(),
            resources: member.resources.iter().filter(is_used).map(|resource| resource.id.clone()).into_set(),
            held_at: if is_held { member.rolled_back_to } else { None },
        };
        services.insert(name.clone(), service);
    }
    let description = match (request.reuses, &request.promotes) {
        (Some(Reuse::Rollback(number)), _) => format!("rollback to revision {number}"),
        (_, Some(source)) => format!("promotion from {source}"),
        (Some(Reuse::Variables), None) => "variables".into(),
        (None, None) => "deployment".into(),
    };
    let variables =
        request.variables.iter().filter(|(_, variable)| is_secret(variable)).map(|(name, _)| name.clone()).into_set();
    Revision { commit: request.revision.clone(), services, variables, description, ..Revision::default() }
}

/// Give a service of a file the settings that it had in an earlier one, with the databases and variables that those need.
pub fn keep_held(
    service: &str,
    (revision, file): (&mut Revision, &mut ComposeProject),
    (earlier, earlier_file): (&Revision, &ComposeProject),
) {
    let name_now = |revision: &Revision, name: &str| {
        let app = &earlier.services.get(name)?.app;
        revision.services.iter().find(|(_, one)| one.app == *app).map(|(now, _)| now.clone())
    };
    let found = earlier.services.iter().find(|(name, _)| name_now(revision, name).as_deref() == Some(service));
    let Some((recorded, mut spec)) =
        found.and_then(|(name, one)| Some((one, earlier_file.services.get(name)?.clone())))
    else {
        return;
    };
    for (name, other) in &earlier.services {
        let is_its_database = other.release.is_none() && !other.resources.is_disjoint(&recorded.resources);
        match (name_now(revision, name), earlier_file.services.get(name)) {
            (Some(now), _) if now != *name && now != service => drop(spec.links.insert(name.clone(), now)),
            (None, Some(database)) if is_its_database && !file.services.contains_key(name) => {
                file.services.insert(name.clone(), database.clone());
                revision.services.insert(name.clone(), other.clone());
            }
            _ => {}
        }
    }
    // Two files may order the services differently, and all of these run already.
    spec.depends_on.retain(|other, _| revision.services.get(other).is_some_and(|one| one.release.is_none()));
    spec.links.retain(|_, other| file.services.contains_key(other));
    for (name, variable) in &earlier_file.variables {
        let mut needed = [&variable.url, &variable.host, &variable.service].into_iter().flatten();
        if needed.all(|other| file.services.contains_key(other)) {
            file.variables.entry(name.clone()).or_insert_with(|| variable.clone());
        }
    }
    file.services.insert(service.into(), spec);
}

/// The request that deploys a stored revision. Each service gets the code of a release, so nothing is built. `deleted` has the apps that
/// can return from the trash.
///
/// # Errors
/// If the app of one of its services is gone.
pub fn reuse(
    how: Reuse,
    (revision, mut file): (&Revision, ComposeProject),
    cluster: &Cluster,
    deleted: &BTreeMap<AppId, AppName>,
) -> Result<ComposeProject, ApiError> {
    let mut gone = Vec::new();
    for (name, spec) in &mut file.services {
        let Some(recorded) = revision.services.get(name) else { continue };
        let in_trash = if recorded.release.is_some() { deleted.get(&recorded.app) } else { None };
        // A service that was dropped and added again has a new app of the same name.
        let is_it = |app: &App| app.id == recorded.app || in_trash == Some(&app.name);
        let Some((service, member)) = cluster.services().find(|(_, member)| is_it(&member.app)) else {
            match in_trash {
                Some(app) if !cluster.members.contains_key(name) => {
                    (spec.settings.app, spec.release) = (Some(app.clone()), recorded.release.clone());
                }
                _ => gone.push(name.as_str()),
            }
            continue;
        };
        if service != name {
            spec.settings.app = Some(member.app.name.clone());
        }
        if spec.settings.builder != Some(Builder::None) && member.database().is_none() {
            spec.release = match how {
                Reuse::Rollback(_) => recorded.release.clone(),
                Reuse::Variables => member.code().map(|release| release.id.clone()),
            };
        }
    }
    if !gone.is_empty() {
        let text = format!("revision {} has services whose apps were deleted: {}", revision.number, gone.join(", "));
        return Err(Fault::AppNotFound.error(text).hint(
            "`slipway trash` lists the deleted apps, and `slipway undelete APP` brings one back; or deploy that revision's files again",
        ));
    }
    if how == Reuse::Variables {
        file.values.clear();
    }
    Ok(ComposeProject { remove_orphans: how != Reuse::Variables, reuses: Some(how), ..file })
}
