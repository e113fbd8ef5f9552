//! Adds a revision to a project, restores one of a backup, and removes the record of a project whose apps are purged.

use api::objects::{PROJECTS, REVISION_FILES, REVISIONS};
use controller_core::compose::{self, Cluster, Plan};
use store_client::{StoreClient, Txn};
use types::ApiError;
use types::app::App;
use types::compose::{ComposeProject, META_PROJECT};
use types::project::{Project, REVISIONS_MAX, Reuse, Revision};

use crate::records::change::{By, Caller, Change, event_key, json, now_text};
use crate::records::projects::{self, FILES};
use crate::records::state::Controller;

/// The revision that a request would add to the services as they run, with its file. `None` if the latest one has all of that.
pub(crate) fn draft(
    controller: &Controller,
    name: &str,
    (request, plan): (&ComposeProject, &Plan),
    cluster: &Cluster,
) -> Result<Option<(Revision, ComposeProject)>, ApiError> {
    let store = &controller.store;
    let mut revision = compose::revision(request, plan, cluster);
    let mut file = compose::file_of(request, cluster);
    if let Some(Reuse::Rollback(number)) = request.reuses {
        revision.copy_of = Some(projects::revision(store, name, number)?.map_or(number, |target| target.original()));
    }
    let Some(latest) = projects::latest(store, name, cluster)? else {
        return Ok(Some((Revision { number: 1, ..revision }, file)));
    };
    let latest_file = projects::file(controller, store, name, latest.number)?;
    // The request has the earlier settings of held services, which are not the file's.
    if let Some(own) = &latest_file
        && request.only_has_variables()
    {
        revision.services.retain(|name, _| own.services.contains_key(name));
        file.values.retain(|name, _| own.variables.contains_key(name));
        file = ComposeProject { values: file.values, ..own.clone() };
    }
    let is_same_step = revision.copy_of.is_none_or(|original| original == latest.original());
    if is_same_step && revision.changed(Some(&latest)).is_empty() && latest_file.as_ref() == Some(&file) {
        return Ok(None);
    }
    revision.number = latest.number + 1;
    Ok(Some((revision, file)))
}

/// Store a drafted revision as the one that runs.
pub(crate) fn add(
    controller: &Controller,
    caller: &Caller,
    name: &str,
    (revision, file): (Revision, ComposeProject),
    cluster: &Cluster,
) -> Result<(), ApiError> {
    if projects::of(&controller.store, name, cluster)?.is_none() && PROJECTS.get(&controller.store, &[name])?.is_some()
    {
        controller.writer.commit(By::Platform, || Ok((Change::new().with(|txn| remove(txn, name)), ())))?;
    }
    let revision = Revision { created_by: caller.principal.name.clone(), created_at: now_text(), ..revision };
    // Nothing reads a file before its revision exists.
    FILES.put(controller, [name, &event_key(revision.number)], &file)?;
    let subject = cluster.home().or(cluster.members.values().next()).map(|member| &member.app.id);
    let committed = controller.writer.commit(caller, || {
        let change = put(&controller.store, name, &revision, &file)?;
        let change = change.described(format!("deployed revision {} of project {name}", revision.number));
        let data = json(
            &serde_json::json!({ "project": name, "number": revision.number, "description": revision.description }),
        );
        Ok((change.tell(subject, "project_revision", name, data), ()))
    });
    committed.map(drop)
}

/// Restore a revision of a backup, unless the project has one of that number or a later one.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    name: &str,
    revision: &Revision,
    file: &ComposeProject,
) -> Result<(), ApiError> {
    compose::app_name(name, types::compose::HOME)?;
    if PROJECTS.get(&controller.store, &[name])?.is_some_and(|row| row.value.revision >= revision.number) {
        return Ok(());
    }
    FILES.put(controller, [name, &event_key(revision.number)], file)?;
    controller.writer.commit(caller, || Ok((put(&controller.store, name, revision, file)?, ()))).map(drop)
}

/// The change that makes a revision the latest, and drops the one that exceeds [`REVISIONS_MAX`].
fn put(store: &StoreClient, name: &str, revision: &Revision, file: &ComposeProject) -> Result<Change, ApiError> {
    let old = PROJECTS.get(store, &[name])?.map(|row| row.value).unwrap_or_default();
    let mut record =
        Project { name: name.to_owned(), environment: file.environment.clone(), revision: revision.number, ..old };
    for service in revision.services.values() {
        record.apps.insert(service.app.clone());
        if service.release.is_some() {
            record.resources.extend(service.resources.iter().cloned());
        }
    }
    Ok(Change::new().with(|txn| {
        let txn =
            REVISIONS.put_in(PROJECTS.put_in(txn, &[name], &record), &[name, &event_key(revision.number)], revision);
        let Some(oldest) = revision.number.checked_sub(REVISIONS_MAX).map(event_key) else { return txn };
        txn.delete(&REVISIONS.key(&[name, &oldest])).delete_prefix(&REVISION_FILES.key(&[name, &oldest, ""]))
    }))
}

fn remove(txn: Txn, name: &str) -> Txn {
    txn.delete(&PROJECTS.key(&[name]))
        .delete_prefix(&REVISIONS.key(&[name, ""]))
        .delete_prefix(&REVISION_FILES.key(&[name, ""]))
}

/// The change that takes a purged app out of its project. The last one takes the record and the revisions with it.
pub(crate) fn leave(store: &StoreClient, app: &App) -> Result<Change, ApiError> {
    let Some(name) = app.meta.get(META_PROJECT).filter(|name| !name.contains('/')) else { return Ok(Change::new()) };
    let Some(mut record) = PROJECTS.get(store, &[name])?.map(|row| row.value) else { return Ok(Change::new()) };
    if !record.apps.remove(&app.id) {
        return Ok(Change::new());
    }
    if record.apps.is_empty() {
        return Ok(Change::new().with(|txn| remove(txn, name)));
    }
    Ok(Change::new().with(|txn| PROJECTS.put_in(txn, &[name], &record)))
}
