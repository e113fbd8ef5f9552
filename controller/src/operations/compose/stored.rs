//! Turns a stored revision into the request that deploys it.

use std::collections::BTreeMap;

use api::controller::{ComposeRun, ComposeWork};
use api::objects::{COMPOSE_RUNS, RELEASES};
use controller_core::compose::{self, Cluster};
use types::compose::ComposeProject;
use types::project::{REVISIONS_MAX, Reuse, Revision, deployed_in};
use types::{ApiError, Code, Fault};

use crate::records::state::Controller;
use crate::records::{inputs, projects};

pub(crate) fn request(
    controller: &Controller,
    (name, cluster): (&str, &Cluster),
    (how, is_promotion): (Reuse, bool),
) -> Result<ComposeProject, ApiError> {
    let store = &controller.store;
    if how == Reuse::Variables {
        need_latest_file(controller, name)?;
    }
    let Some(record) = projects::of(store, name, cluster)? else {
        let error = Fault::NoReleaseBefore.error(format!("project {name:.100} has no revision"));
        return Err(error.hint("each deployment of the project records one"));
    };
    let number = if let Reuse::Rollback(number) = how { number } else { record.revision };
    let revision = projects::revision(store, name, number)?.ok_or_else(|| {
        let error = Fault::ReleaseNotFound.error(format!("project {name} has no revision {number}"));
        error.hint(format!("`slipway project releases --project-name {name}` lists the last {REVISIONS_MAX}"))
    })?;
    let mut file = file(controller, name, number)?;
    let revision =
        if is_promotion { revision } else { with_held(controller, (name, cluster), how, (revision, &mut file))? };
    let mut deleted = BTreeMap::new();
    if let Reuse::Rollback(_) = how {
        for service in revision.services.values() {
            deleted.extend(projects::deleted_service(store, &service.app)?.map(|(_, app)| (app.id, app.name)));
        }
    }
    let request = compose::reuse(how, (&revision, file), cluster, &deleted)?;
    for (service, id) in request.services.iter().filter_map(|(service, spec)| Some((service, spec.release.as_ref()?))) {
        if RELEASES.get(store, &[id.as_str()])?.is_none() {
            let text = format!("the release that service {service} had in revision {number} was deleted");
            return Err(Fault::ReleaseNotFound.error(text).hint(
                "choose a later revision, or deploy its files again; `slipway releases keep` sets how many are kept",
            ));
        }
    }
    Ok(request)
}

/// Refuse while a run applies another file. Some services have its code, which must not get the settings of the latest revision.
fn need_latest_file(controller: &Controller, name: &str) -> Result<(), ApiError> {
    let run = COMPOSE_RUNS.get(&controller.store, &[name])?.map(|row| row.value);
    if let Some(ComposeRun { work: ComposeWork::Up(up), ended_ms: None, .. }) = run
        && !inputs::get::<ComposeProject>(controller, &up.input, 0)
            .is_ok_and(|own| own.reuses == Some(Reuse::Variables))
    {
        let error = Fault::DeploymentUnderWay.error(format!("project {name} is being deployed"));
        return Err(error.hint("try again when `slipway project ps` shows the result"));
    }
    Ok(())
}

fn file(controller: &Controller, name: &str, number: u64) -> Result<ComposeProject, ApiError> {
    projects::file(controller, &controller.store, name, number)?.ok_or_else(|| {
        let text = format!("the key that sealed the file of revision {number} is lost");
        ApiError::new(Code::SecretKeyMissing, text).hint("deploy its files again")
    })
}

/// Give each held service the settings of the revision that has deployed its code. The file has those of the code that it does not run.
fn with_held(
    controller: &Controller,
    (name, cluster): (&str, &Cluster),
    how: Reuse,
    (mut revision, own): (Revision, &mut ComposeProject),
) -> Result<Revision, ApiError> {
    let mut held = Vec::new();
    for (service, recorded) in &revision.services {
        let member = cluster.members.values().find(|member| member.app.id == recorded.app);
        let version = match how {
            Reuse::Rollback(_) => recorded.held_at,
            Reuse::Variables => member.and_then(|member| member.rolled_back_to),
        };
        held.extend(version.map(|version| (service.clone(), recorded.app.clone(), version)));
    }
    if held.is_empty() {
        return Ok(revision);
    }
    let all = projects::revisions(&controller.store, name)?;
    for (service, app, version) in held {
        if let Some(earlier) = deployed_in(&all, &app, version) {
            compose::keep_held(&service, (&mut revision, own), (earlier, &file(controller, name, earlier.number)?));
        }
    }
    Ok(revision)
}
