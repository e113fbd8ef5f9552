//! Endpoints for the previews of an app, and for their settings.

use std::collections::BTreeMap;

use api::controller::{self as endpoints, Deleted, PreviewBranch, PreviewSettingsChange, PreviewSummary, Previews};
use api::keyring::Confidential;
use api::objects::{BUILDS, CONNECTIONS, RELEASES, REPOSITORIES};
use appspec::next_release::META_COMMIT;
use controller_core::{preview as core, validate};
use os::clock::WallTime;
use rpc_server::Service;
use rpc_server::serve::Call;
use store_client::table::Row;
use types::access::Role;
use types::app::{App, Map, Release};
use types::audience::{Admission, Audience};
use types::compose::{META_EXTERNAL, META_PROJECT, META_SERVICE, home_of};
use types::preview::{Preview, PreviewPhase, PreviewSettings};
use types::route::RouteKind;
use types::{ApiError, AppId, Fault};

use crate::changes::previews::{self as changes, route};
use crate::endpoints::apps::change_app;
use crate::endpoints::routes::certificates;
use crate::records::change::Change;
use crate::records::ids::digest;
use crate::records::logins;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{apps, connections, permissions, previews, routes};

/// The hexadecimal digits of a generated password. Its digest is unsalted and readable, so it has 96 bits.
const PASSWORD_DIGITS: usize = 24;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::PREVIEWS, |c, call, ()| list(c, call))
        .on(&endpoints::PREVIEW_SETTINGS_SET, |c, call, body| set(c, call, &body))
        .on(&endpoints::PREVIEW_SETTINGS_DELETE, |c, call, ()| turn_off(c, call))
        .on(&endpoints::PREVIEW_CREATE, |c, call, body| {
            changes::open(c, call.into(), &c.app(call.param(0))?.value.id, &body)
        })
        .on(&endpoints::PREVIEW_DELETE, |c, call, ()| end(c, call))
        .on(&endpoints::PREVIEW_RESET, |c, call, ()| {
            let (app, preview) = find(c, call)?;
            changes::reset(c, call.into(), &app, &preview)
        })
        .on(&endpoints::PREVIEW_BRANCHES, |c, call, ()| branches(c, call))
}

fn release(controller: &Controller, app: &App) -> Result<Option<Release>, ApiError> {
    let row = app.release.as_ref().map(|id| RELEASES.get(&controller.store, &[id.as_str()])).transpose()?;
    let has_code = |release: &Release| {
        !release.artifacts.is_empty() || (home_of(app).is_some() && release.meta.contains_key(META_COMMIT))
    };
    Ok(row.flatten().map(|row| row.value).filter(has_code))
}

fn url(controller: &Controller, app: &App) -> Result<Option<String>, ApiError> {
    let all = app.preview.as_ref().map(|preview| routes::of_domain(&controller.store, &preview.host)).transpose()?;
    let route = all.into_iter().flatten().find(|route| route.app().as_ref() == Some(&app.id));
    let route = route.map(|route| certificates::show(&controller.store, route)).transpose()?;
    Ok(route.map(|route| route.url(controller.http_port, controller.https_port)))
}

fn list(controller: &Controller, call: &Call) -> Result<Previews, ApiError> {
    let store = &controller.store;
    let parent = controller.app(call.param(0))?.value;
    let source = parent.previews.as_ref().and_then(|settings| settings.source.as_ref());
    let source = source.map(|id| find_app_by_id(store, id)).transpose()?.flatten().map(|row| row.value);
    let summarize = |(app, mut preview): (App, Preview)| {
        let release = release(controller, &app)?;
        let builds = BUILDS.list(store, &[app.id.as_str()])?.0;
        let latest = builds.iter().max_by_key(|row| row.created).filter(|_| release.is_none());
        let failure = latest.and_then(|row| row.value.error.clone());
        preview.notes.extend(failure.clone());
        preview.notes.extend(builds.into_iter().filter_map(|Row { value: build, .. }| {
            Some(format!(
                "{}; `slipway builds log {:.8} --app {}` has its output",
                build.setup_error?, build.id, app.name
            ))
        }));
        let state = match preview.phase {
            PreviewPhase::Preparing => "preparing",
            PreviewPhase::Failed => "failed",
            PreviewPhase::Ready if failure.is_some() => "failed",
            PreviewPhase::Ready if release.is_none() => "new",
            PreviewPhase::Ready if changes::sleep::is_asleep(controller, &app)? => "sleeping",
            PreviewPhase::Ready => "awake",
        };
        let mut urls = Map::new();
        for service in previews::services(store, &app.id)? {
            urls.extend(service.meta.get(META_SERVICE).cloned().zip(url(controller, &service)?));
            preview.notes.extend(service.preview.into_iter().flat_map(|own| own.notes));
        }
        Ok(PreviewSummary {
            url: url(controller, &app)?.or_else(|| urls.get("web").or(urls.values().next()).cloned()),
            urls,
            id: app.id,
            name: app.name,
            state: state.to_owned(),
            commit: release.and_then(|mut release| release.meta.remove(META_COMMIT)),
            expires_at: WallTime::from_unix_millis(preview.expires_ms()).to_string(),
            preview,
        })
    };
    let source = source.filter(|app| call.by().grant.allows(Role::AppRead, app));
    let settings = parent.previews.as_deref().cloned().unwrap_or_default();
    Ok(Previews {
        copies: source
            .as_ref()
            .map(|source| crate::operations::preview::copies(controller, &parent, source, &settings))
            .transpose()?
            .unwrap_or_default(),
        visitors: admitted(controller, &parent, &settings)?,
        previews: previews::of_app(store, &parent.id)?.into_iter().map(summarize).collect::<Result<_, ApiError>>()?,
        settings: parent.previews.map(|settings| *settings),
        source_name: source.map(|app| app.name),
        password: None,
    })
}

pub(crate) fn set(controller: &Controller, call: &Call, change: &PreviewSettingsChange) -> Result<Previews, ApiError> {
    let password = change.password.filter(|is_on| *is_on).map(|_| os::entropy::secret()[..PASSWORD_DIGITS].to_owned());
    let parent = change_app(controller, call, |parent| {
        let new = draft(controller, call, parent, change, password.as_deref().unwrap_or_default())?;
        parent.previews = Some(Box::new(new));
        Ok(())
    })?;
    for (app, _) in previews::with_services(&controller.store, &parent.id)? {
        controller.writer.commit(call, || Ok((follow(controller, &parent, &app)?, ())))?;
    }
    announce(controller, &parent)?;
    Ok(Previews { password: password.map(Confidential), ..list(controller, call)? })
}

/// The settings after a change, if the caller may make it. `password` is used if the change asks for one.
pub(crate) fn draft(
    controller: &Controller,
    call: &Call,
    parent: &App,
    change: &PreviewSettingsChange,
    password: &str,
) -> Result<PreviewSettings, ApiError> {
    check_ordinary(parent, "have previews")?;
    changes::check_hosts(controller)?;
    if change.login == Some(true) {
        logins::check_hosts(&controller.store)?;
    }
    let old = parent.previews.as_deref().cloned().unwrap_or_default();
    let change = change.clone();
    let domain = change.domain.map(|domain| if domain.is_empty() { Ok(domain) } else { validate::domain(&domain) });
    let mut new = PreviewSettings {
        inherit: change.inherit.unwrap_or(old.inherit),
        references: change
            .references
            .as_ref()
            .map_or(Ok(old.references), |apps| references(controller, call, parent, apps))?,
        service: change.service.unwrap_or_else(|| old.service.clone()),
        source: old.source.clone(),
        scrub: change.scrub.unwrap_or_else(|| old.scrub.clone()),
        seed: change.seed.unwrap_or(old.seed),
        max: change.max.unwrap_or(old.max),
        idle_s: change.idle_s.unwrap_or(old.idle_s),
        lifetime_s: change.lifetime_s.unwrap_or(old.lifetime_s),
        domain: domain.transpose()?.unwrap_or(old.domain),
        password_sha256: change.password.map_or(old.password_sha256, |is_on| is_on.then(|| digest(password))),
        login: change.login.unwrap_or(old.login),
        cron: change.cron.unwrap_or(old.cron),
        alerts: change.alerts.unwrap_or(old.alerts),
    };
    let mut named = change.source.clone();
    if named.is_none() && (&new.scrub, &new.service) != (&old.scrub, &old.service) {
        named = old.source.map(String::from);
    }
    match named.as_deref() {
        None => {}
        Some("") => new.source = None,
        Some(name) => {
            // Everybody who can deploy the parent gets this app's data, as the scrub command leaves it.
            let source = controller.app(name)?.value;
            permissions::check(call.by(), Role::AppAdmin, &source, name)?;
            permissions::check_services(controller, call.by(), Role::AppAdmin, &source)?;
            check_ordinary(&source, "be forked for previews")?;
            new.source = Some(source.id);
        }
    }
    if home_of(parent).is_some() && new.service.is_empty() && !(new.scrub.is_empty() && new.seed.is_empty()) {
        let error = ApiError::invalid(
            "service",
            "is required: the scrub and seed commands of a project run in one of its services",
        );
        return Err(error.hint("name it with --service"));
    }
    core::check(&new)?;
    route::zone(controller, parent, &new)?;
    Ok(new)
}

/// The visitors that a new preview admits, by the name of each app that it copies and that has a route.
pub(crate) fn admitted(
    controller: &Controller,
    parent: &App,
    settings: &PreviewSettings,
) -> Result<BTreeMap<String, Audience>, ApiError> {
    let mut models = Vec::new();
    if let Some(project) = home_of(parent) {
        for app in apps::of_project(&controller.store, project)? {
            if !routes::of_app(&controller.store, &app)?.is_empty() {
                models.push(app);
            }
        }
    }
    if models.is_empty() {
        models.push(parent.clone());
    }
    let mut all = BTreeMap::new();
    for app in models {
        let mut planned = routes::new_route(&app, "planned".parse().expect("a word is a name"), "");
        route::add_guards(&mut planned.policy, route::access(controller, &app, settings)?);
        all.insert(app.name.to_string(), Admission::of(&planned, &app.visitors).visitors);
    }
    Ok(all)
}

/// The apps that variables refer to. The caller must be able to see them.
fn references(
    controller: &Controller,
    call: &Call,
    parent: &App,
    names: &Map,
) -> Result<BTreeMap<String, AppId>, ApiError> {
    if home_of(parent).is_some() && !names.is_empty() {
        return Err(ApiError::invalid("references", "are for single apps")
            .hint("a project has `url` under x-slipway.variables"));
    }
    let find = |(variable, name): (&String, &String)| {
        let app = controller.app(name)?.value;
        permissions::check(call.by(), Role::AppRead, &app, name)?;
        Ok((variable.clone(), app.id))
    };
    names.iter().map(find).collect()
}

/// The change that applies the parent's current settings to an existing preview.
fn follow(controller: &Controller, parent: &App, app: &App) -> Result<Change, ApiError> {
    let parent = controller.app(parent.id.as_str())?.value;
    let (Some(settings), Ok((app, preview))) = (&parent.previews, previews::get(&controller.store, &app.id)) else {
        return Ok(Change::new());
    };
    let settings = core::follow(&preview.settings, settings);
    if settings == preview.settings {
        return Ok(Change::new());
    }
    let mut change = Change::new();
    if (&settings.password_sha256, settings.login) != (&preview.settings.password_sha256, preview.settings.login) {
        for route in routes::of_app(&controller.store, &app)?.into_iter().filter(|route| route.kind == RouteKind::Http)
        {
            let model = &route::model(controller, &preview)?;
            change = routes::put(change, &app, &route::with_access(controller, route, model, &settings)?);
        }
    }
    Ok(previews::put(change, &previews::with(app, Preview { settings, ..preview })))
}

/// Refuse an app that is a preview, a service whose code a project deploys, or a part of the platform.
pub(super) fn check_ordinary(app: &App, action: &str) -> Result<(), ApiError> {
    let kind = match app {
        _ if app.preview.is_some() => "a preview",
        _ if app.is_system() || app.datastore().is_some() => "a part of the platform",
        _ if home_of(app).is_some() || app.meta.contains_key(META_EXTERNAL) => return Ok(()),
        _ => {
            let Some(project) = app.meta.get(META_PROJECT) else { return Ok(()) };
            let error = Fault::Validation
                .error(format!("app {} is a service of a Compose project, and cannot {action}", app.name));
            return Err(error.hint(format!(
                "the project {project} has one connection, and its previews and promotions have all services"
            )));
        }
    };
    Err(Fault::Validation.error(format!("app {} is {kind}, and cannot {action}", app.name)).hint("choose another app"))
}

pub(crate) fn turn_off(controller: &Controller, call: &Call) -> Result<Previews, ApiError> {
    let parent = change_app(controller, call, |parent| {
        parent.previews = None;
        Ok(())
    })?;
    for (app, _) in previews::of_app(&controller.store, &parent.id)? {
        // The leader may be ending it too.
        match changes::end(controller, call.into(), &app, "previews were turned off") {
            Err(error) if error.code != types::Code::NotFound => return Err(error),
            _ => {}
        }
    }
    announce(controller, &parent)?;
    list(controller, call)
}

/// Pull requests get and lose their previews without waiting for the next poll.
fn announce(controller: &Controller, parent: &App) -> Result<(), ApiError> {
    if CONNECTIONS.get(&controller.store, &[parent.id.as_str()])?.is_some() {
        connections::announce(controller, parent);
    }
    Ok(())
}

/// The preview that the path names.
pub(crate) fn find(controller: &Controller, call: &Call) -> Result<(App, Preview), ApiError> {
    let name = call.param(1);
    let parent = controller.app(call.param(0))?.value;
    let mut all = previews::of_app(&controller.store, &parent.id)?.into_iter();
    let found = all.find(|(app, _)| app.name.as_str() == name || app.id.as_str() == name);
    let found = found.ok_or_else(|| ApiError::not_found("preview", name).hint("`slipway previews` lists them"))?;
    changes::check_access(call.into(), &parent, &found.1)?;
    Ok(found)
}

fn end(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let parent = controller.app(call.param(0))?.value;
    let app = find(controller, call)?.0;
    let deleted = changes::end(controller, call.into(), &app, "a user or the forge requested it")?;
    if call.header(endpoints::FOR_APP).is_none() {
        announce(controller, &parent)?;
    }
    Ok(deleted)
}

fn branches(controller: &Controller, call: &Call) -> Result<Vec<PreviewBranch>, ApiError> {
    let parent = controller.app(call.param(0))?.value;
    let mut branches = Vec::new();
    for (app, preview) in previews::of_app(&controller.store, &parent.id)? {
        let release = release(controller, &app)?.filter(|_| preview.pull_request.is_none());
        let Some(commit) = release.and_then(|mut release| release.meta.remove(META_COMMIT)) else { continue };
        let repository = REPOSITORIES.get(&controller.store, &[app.id.as_str()])?.map(|row| row.value);
        if let Some(own) = repository.filter(|own| own.tips.contains(&commit)) {
            branches.push(PreviewBranch { branch: preview.branch, commit, packs: own.packs, shallow: own.shallow });
        }
    }
    Ok(branches)
}
