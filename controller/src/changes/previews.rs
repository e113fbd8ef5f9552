//! Creates and ends previews. A preview is an app whose record has the field `preview`; it has no other record.

pub(crate) mod route;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod sleep;

use api::cell::PRESENCE;
use api::controller::{Deleted, NewPreview, Repository};
use api::objects::{CONNECTIONS, REPOSITORIES};
use controller_core::preview as core;
use types::access::Role;
use types::app::App;
use types::datastore::Status;
use types::preview::{Preview, PreviewPhase, PreviewSettings};
use types::{ApiError, AppId, AppName, Fault};

use crate::changes::{apps as app_changes, trash};
use crate::records::apps::{self, names, services};
use crate::records::change::{By, Change};
use crate::records::cluster::hosts;
use crate::records::jobs::template::service_name;
use crate::records::lookup::find_app_by_id;
use crate::records::previews;
use crate::records::state::Controller;

/// The hashes that are tried for a name. Another app has one of them only by intent.
const NAME_ATTEMPTS_MAX: u32 = 16;

/// The settings of an app whose previews are on.
pub(crate) fn settings(parent: &App) -> Result<&PreviewSettings, ApiError> {
    parent.previews.as_deref().ok_or_else(|| {
        let error = Fault::Conflict.error(format!("previews of app {} are off", parent.name));
        error.hint("`slipway previews on` turns them on")
    })
}

/// Refuse while a host runs a version without previews.
pub(crate) fn check_hosts(controller: &Controller) -> Result<(), ApiError> {
    let present = PRESENCE.list(&controller.store, &[])?.0;
    present.iter().find(|row| !row.value.has_previews).map_or(Ok(()), |row| {
        Err(Fault::VersionsDiffer.error(format!("host {} runs a version that has no previews", row.value.host)))
    })
}

/// Whether the caller has only the role `app-preview` for the parent.
fn is_restricted(by: By<'_>, parent: &App) -> bool {
    by.principal().is_some_and(|principal| !principal.grant.allows(Role::AppDeploy, parent))
}

/// Refuse the role `app-preview` a preview that another role has created, and that may therefore have secrets and real data.
pub(crate) fn check_access(by: By<'_>, parent: &App, preview: &Preview) -> Result<(), ApiError> {
    if preview.is_restricted || !is_restricted(by, parent) {
        return Ok(());
    }
    let text = format!("the preview of {} was created with a higher role than app-preview", preview.label());
    Err(Fault::RoleTooSmall.error(text).hint("push to a branch of another name"))
}

/// The preview of a branch or a pull request. It is created if it is missing, and replaces one that has failed.
pub(crate) fn open(controller: &Controller, by: By<'_>, parent: &AppId, new: &NewPreview) -> Result<App, ApiError> {
    open_as(controller, by, parent, new, None)
}

/// The same for a preview that takes the place of `replaced`. It is restricted if that one was.
fn open_as(
    controller: &Controller,
    by: By<'_>,
    parent: &AppId,
    new: &NewPreview,
    replaced: Option<&Preview>,
) -> Result<App, ApiError> {
    let owner = controller.app(parent.as_str())?.value;
    let is_restricted = is_restricted(by, &owner) || replaced.is_some_and(|preview| preview.is_restricted);
    if is_restricted {
        hosts::need_users(&controller.store, "the role app-preview")?;
        if new.pull_request.is_some() {
            return Err(Fault::RoleTooSmall.error("the preview of a pull request needs the role app-deploy"));
        }
    }
    core::check_branch(&new.branch)?;
    check_hosts(controller)?;
    let is_same = |preview: &Preview| {
        preview.pull_request == new.pull_request && (new.pull_request.is_some() || preview.branch == new.branch)
    };
    let mut is_replacement = replaced.is_some();
    for (app, preview) in previews::of_app(&controller.store, parent)?.iter().filter(|(_, one)| is_same(one)) {
        check_access(by, &owner, preview)?;
        if preview.phase == PreviewPhase::Failed
            || preview.is_untrusted != new.is_untrusted
            || has_failed_copy(controller, app)?
        {
            check_replacement(controller, preview)?;
            end(controller, by, app, "it is replaced")?;
            is_replacement = true;
        }
    }
    let (app, _) = controller.writer.commit(by, || {
        let parent = controller.app(parent.as_str())?.value;
        let settings = settings(&parent)?;
        if new.pull_request.is_some() && CONNECTIONS.get(&controller.store, &[parent.id.as_str()])?.is_none() {
            return Err(ApiError::invalid("pull_request", "needs a connected repository"));
        }
        let all = previews::of_app(&controller.store, &parent.id)?;
        let now_ms = os::clock::wall().unix_millis();
        if let Some((app, preview)) = all.iter().find(|(_, preview)| is_same(preview)).cloned() {
            check_access(by, &parent, &preview)?;
            let app = previews::with(app, Preview { pushed_ms: now_ms, ..preview });
            return Ok((previews::put(Change::new(), &app), app));
        }
        if all.len() >= settings.max as usize && !is_replacement {
            let error =
                Fault::OverLimit.error(format!("app {} has {} previews, which is its limit", parent.name, all.len()));
            return Err(error
                .hint("end one with `slipway previews end BRANCH`, or allow more with `slipway previews on --max N`"));
        }
        create(controller, &parent, (new, is_restricted), now_ms)
    })?;
    Ok(app)
}

/// Refuse to end a preview whose successor could not be created.
fn check_replacement(controller: &Controller, preview: &Preview) -> Result<(), ApiError> {
    let parent = controller.app(preview.parent.as_str())?.value;
    check_hosts(controller)?;
    route::zone(controller, &parent, settings(&parent)?).map(drop)
}

/// Whether a datastore of the preview has failed before it had any data.
fn has_failed_copy(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    Ok(previews::datastores(&controller.store, &app.id)?.iter().any(|view| {
        let is_new = view.state.as_ref().is_none_or(|state| state.source.is_some());
        is_new && view.members.values().any(|member| member.report.status == Status::Broken)
    }))
}

fn create(
    controller: &Controller,
    parent: &App,
    (new, is_restricted): (&NewPreview, bool),
    now_ms: u64,
) -> Result<(Change, App), ApiError> {
    let mut settings = core::settings_of(settings(parent)?, new.is_untrusted);
    let withheld = settings.source.take_if(|_| is_restricted && settings.scrub.is_empty());
    let note = "its data starts empty, because the role app-preview gets a copy only if a scrub command is set";
    let zone = route::zone(controller, parent, &settings)?;
    let name = free_name(controller, parent, new, &zone)?;
    let mut preview = Preview {
        parent: parent.id.clone(),
        branch: new.branch.clone(),
        pull_request: new.pull_request,
        is_untrusted: new.is_untrusted,
        is_restricted,
        host: format!("{name}.{zone}"),
        settings,
        phase: PreviewPhase::Preparing,
        notes: Vec::from_iter(withheld.map(|_| note.to_owned())),
        writes_before_scrub: None,
        pushed_ms: now_ms,
        used_ms: now_ms,
        sleep: None,
        group: None,
        model: None,
    };
    let id = AppId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let mut app = App {
        deploy_timeout: parent.deploy_timeout,
        tags: parent.tags.clone(),
        visitors: parent.visitors.clone(),
        ..apps::blank(id, name)
    };
    let mut change = Change::new();
    match types::compose::home_of(parent) {
        // The preview of a project is a project of its own, whose services have the routes.
        Some(_) => app.meta = controller_core::compose::membership(app.name.as_str(), types::compose::HOME, &app.name),
        None => change = route::add(controller, change, parent, &app, &mut preview)?,
    }
    let repository = repository(controller, parent, &preview)?;
    let mut app = previews::with(app, preview);
    app.visitors = super::audience::of_preview(controller, &app)?;
    let change = services::claim(&controller.store, apps::add_to(change, &app), &app, service_name(&app, "web"))?;
    let change = change.authored("preview", String::new(), Some(&app.id));
    log::info!(app:% = app.name, parent:% = parent.name; "preview created");
    Ok((change.with(|txn| REPOSITORIES.put_in(txn, &[app.id.as_str()], &repository)), app))
}

fn free_name(controller: &Controller, parent: &App, new: &NewPreview, zone: &str) -> Result<AppName, ApiError> {
    let store = &controller.store;
    for attempt in 0..NAME_ATTEMPTS_MAX {
        let name = core::name(parent, &new.branch, new.pull_request, attempt);
        match names::check_free(controller, &name, None) {
            Err(error) if error.fault() == Fault::NameTaken => continue,
            checked => checked?,
        }
        let has_service = api::objects::SERVICES.get(store, &[&format!("{name}-web")])?.is_some();
        if !has_service && crate::records::routes::of_domain(store, &format!("{name}.{zone}"))?.is_empty() {
            return Ok(name);
        }
    }
    Err(Fault::NameTaken.error("other apps have every name that this preview could get").hint("rename the branch"))
}

/// A new preview's repository. It shares the parent's packs, and its caches if it may.
fn repository(controller: &Controller, parent: &App, preview: &Preview) -> Result<Repository, ApiError> {
    let parents = REPOSITORIES.get(&controller.store, &[parent.id.as_str()])?.map(|row| row.value).unwrap_or_default();
    let mut own = Repository { version: 0, refs: [].into(), built: None, ..parents };
    own.cache.iter_mut().for_each(|cache| cache.hosts.clear());
    Ok(if preview.shares_builds() {
        own
    } else {
        Repository { cache: None, steps: Vec::new(), pins: [].into(), ..own }
    })
}

/// Replace a preview with a new one that has its commits, and so can build them again.
pub(crate) fn reset(controller: &Controller, by: By<'_>, app: &App, preview: &Preview) -> Result<App, ApiError> {
    let old = REPOSITORIES.get(&controller.store, &[app.id.as_str()])?.map(|row| row.value).unwrap_or_default();
    check_replacement(controller, preview)?;
    end(controller, by, app, "it is reset")?;
    let Preview { branch, pull_request, is_untrusted, .. } = preview.clone();
    let new =
        open_as(controller, by, &preview.parent, &NewPreview { branch, pull_request, is_untrusted }, Some(preview))?;
    controller.writer.commit(By::Platform, || {
        let id = [new.id.as_str()];
        let own = REPOSITORIES
            .get(&controller.store, &id)?
            .ok_or_else(|| ApiError::not_found("preview", new.name.as_str()))?;
        let own =
            Repository { packs: old.packs.clone(), tips: old.tips.clone(), shallow: old.shallow.clone(), ..own.value };
        Ok((Change::new().with(|txn| REPOSITORIES.put_in(txn, &id, &own)), ()))
    })?;
    Ok(new)
}

/// Delete a preview with its data. Nothing goes to the trash.
pub(crate) fn end(controller: &Controller, by: By<'_>, app: &App, reason: &str) -> Result<Deleted, ApiError> {
    if let Some(group) = previews::group_of(app)
        && find_app_by_id(&controller.store, group)?.is_some()
    {
        super::shared_volumes::check_unshared(controller, by, app, None)?;
    }
    end_with_services(controller, by, app, reason)
}

/// Only the services of one preview mount each other's volumes, and they all go.
fn end_with_services(controller: &Controller, by: By<'_>, app: &App, reason: &str) -> Result<Deleted, ApiError> {
    // First, so that a crash in between leaves a preview that is ended again.
    for service in previews::services(&controller.store, &app.id)? {
        match end_with_services(controller, by, &service, reason) {
            Err(error) if error.code != types::Code::NotFound => return Err(error),
            _ => {}
        }
    }
    let resources = trash::purge::resources_of(&controller.store, app)?;
    trash::purge::belongings(controller, by, &app.id)?;
    let mut deleted = app_changes::remove_after(controller, by, app, || Ok(()))?;
    // A loop has no caller who waits for the effect, and must not wait for a provider.
    if by.principal().is_some() {
        deleted.warnings = trash::purge::at_providers(controller, &resources);
    }
    log::info!(app:% = app.name, reason; "preview ended");
    Ok(deleted)
}
