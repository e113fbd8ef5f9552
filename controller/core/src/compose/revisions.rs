//! The revision that a deployment ends with, and the request that deploys a stored one again.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::compose::{Builder, ComposeProject};
use types::project::{Reuse, Revision, RevisionService};
use types::{ApiError, Fault};

use super::schedule::Plan;
use super::sharing::mounted;
use super::state::Cluster;
use super::variables::is_secret;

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
        let service = RevisionService {
            app: member.app.id.clone(),
            release: release.map(|release| release.id.clone()),
            version: release.map_or(0, |release| release.version),
            volumes: specs.flat_map(|spec| mounted(&member.app, spec)).into_set(),
            resources: member.resources.iter().map(|resource| resource.id.clone()).into_set(),
            is_held: plan.services.iter().any(|own| own.change.service == *name && own.change.is_held),
        };
        services.insert(name.clone(), service);
    }
    let description = match (request.reuses, &request.promotes) {
        (Some(Reuse::Rollback(number)), _) => format!("rollback to revision {number}"),
        (Some(Reuse::Variables), _) => "variables".into(),
        (None, Some(source)) => format!("promotion from {source}"),
        (None, None) => "deployment".into(),
    };
    let variables =
        request.variables.iter().filter(|(_, variable)| is_secret(variable)).map(|(name, _)| name.clone()).into_set();
    Revision { commit: request.revision.clone(), services, variables, description, ..Revision::default() }
}

/// The request that deploys a stored revision. Each service gets the code of a release, so nothing is built.
///
/// # Errors
/// If the app of one of its services is gone.
pub fn reuse(
    how: Reuse,
    (revision, mut file): (&Revision, ComposeProject),
    cluster: &Cluster,
) -> Result<ComposeProject, ApiError> {
    let mut gone = Vec::new();
    for (name, spec) in &mut file.services {
        let Some(recorded) = revision.services.get(name) else { continue };
        let Some((service, member)) = cluster.services().find(|(_, member)| member.app.id == recorded.app) else {
            gone.push(name.as_str());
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
