//! Endpoints for the previews of an app, and for their settings.

use std::collections::BTreeMap;

use api::controller::{self as endpoints, Deleted, PreviewBranch, PreviewSummary, Previews};
use api::objects::{BUILDS, RELEASES, REPOSITORIES};
use appspec::next_release::META_COMMIT;
use os::clock::WallTime;
use rpc_server::Service;
use rpc_server::serve::Call;
use store_client::table::Row;
use types::ApiError;
use types::access::Role;
use types::app::{App, Map, Release};
use types::audience::{Admission, Audience};
use types::compose::{META_SERVICE, home_of};
use types::preview::{Preview, PreviewPhase, PreviewSettings};

use crate::changes::previews::settings::announce;
use crate::changes::previews::{self as changes, route};
use crate::changes::routes::certificates;
use crate::records::change::Caller;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{apps, previews, routes};

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::PREVIEWS, |c, call, ()| list(c, call))
        .on(&endpoints::PREVIEW_SETTINGS_SET, |c, call, body| {
            let password = changes::settings::set(c, &Caller::of(call), call.param(0), &body)?;
            Ok(Previews { password, ..list(c, call)? })
        })
        .on(&endpoints::PREVIEW_SETTINGS_DELETE, |c, call, ()| {
            changes::settings::turn_off(c, &Caller::of(call), call.param(0))?;
            list(c, call)
        })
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
        pull_requests_in: previews::other_environment(store, &parent)?,
        settings: parent.previews.map(|settings| *settings),
        source_name: source.map(|app| app.name),
        password: None,
    })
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
        route::add_guards(&mut planned.policy, route::access(controller, &app, settings)?)?;
        all.insert(app.name.to_string(), Admission::of(&planned, &app.visitors).visitors);
    }
    Ok(all)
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
