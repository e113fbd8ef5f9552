//! Changes the visitors that an app admits, and passes its guards on to its previews.

use store_client::StoreClient;
use types::access::Role;
use types::app::App;
use types::audience::{Audience, AudienceSettings};
use types::compose::{META_PROJECT, home_of};
use types::route::RouteKind;
use types::{ApiError, AppId, Fault};

use crate::changes::previews::route;
use crate::records::change::{By, Change, now_text};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{apps, audience, previews, routes};

/// The visitors of an app after a change, if it can have them.
pub(crate) fn draft(controller: &Controller, app: &App, settings: &AudienceSettings) -> Result<Audience, ApiError> {
    if audience::followed(app).is_some() {
        let error =
            Fault::Validation.error(format!("{} is a preview, which admits the visitors of its parent", app.name));
        return Err(error.hint("set them there, or give all previews a guard with `slipway previews on --login`"));
    }
    if let Some(project) = home_of(app) {
        let error =
            Fault::Validation.error(format!("{} holds the secrets of project {project}, and has no routes", app.name));
        return Err(error.hint("name the app of a service, or give services `x-slipway.visitors` in the file"));
    }
    let visitors = settings.over(&app.visitors);
    if visitors.needs_http() && (app.is_system() || app.datastore().is_some()) {
        let error =
            Fault::Validation.error(format!("{} is a part of the platform, with a sign-in of its own", app.name));
        return Err(error.hint("it can have `allow` and `deny`"));
    }
    if let Some(role) = role_of_originals(controller, app)?
        && visitors.least_role() < role
    {
        let text = format!("{} may serve the data of an app whose login asks for {role}", app.name);
        return Err(Fault::Validation.error(text).hint(format!("give it `login_role: {role}`, or leave that out")));
    }
    audience::check(controller, &visitors)?;
    Ok(visitors)
}

/// One transaction covers all routes of the app. Each preview has one more, which the leader makes if this controller cannot.
pub(crate) fn set(
    controller: &Controller,
    by: By<'_>,
    app: &AppId,
    settings: impl Fn() -> Result<AudienceSettings, ApiError>,
) -> Result<(), ApiError> {
    let (app, _) = controller.writer.commit(by, || {
        let old = controller.app(app.as_str())?.value;
        let visitors = draft(controller, &old, &settings()?)?;
        Ok((put(old.clone(), visitors), old))
    })?;
    previews_of(&controller.store, &app)?.iter().try_for_each(|preview| follow(controller, &preview.id))?;
    pass_on(controller, &app, &app.visitors)
}

fn put(old: App, visitors: Audience) -> Change {
    if old.visitors == visitors {
        return Change::new();
    }
    let change = Change::new().compared(&old.visitors, &visitors).with_password(
        &old.id,
        old.visitors.password_sha256.as_ref(),
        visitors.password_sha256.as_ref(),
    );
    let app = App { visitors, updated_at: Some(now_text()), ..old };
    apps::publish_visitors(previews::put(change, &app), &app)
}

/// The previews of an app, also those that it has as a service of a project.
pub(crate) fn previews_of(store: &StoreClient, app: &App) -> Result<Vec<App>, ApiError> {
    let mut parents = vec![app.clone()];
    if let Some(project) = app.meta.get(META_PROJECT) {
        parents.extend(apps::of_project(store, project)?.into_iter().filter(|other| other.id != app.id));
    }
    let mut found = Vec::new();
    for parent in parents.iter().filter(|parent| parent.previews.is_some()) {
        found.extend(previews::with_services(store, &parent.id)?.into_iter().map(|(preview, _)| preview));
    }
    found.retain(|preview| audience::followed(preview) == Some(&app.id));
    Ok(found)
}

/// The visitors that a preview has to admit: those of its parent, with the highest role for logins of the apps whose data it may serve.
pub(crate) fn of_preview(controller: &Controller, app: &App) -> Result<Audience, ApiError> {
    let store = &controller.store;
    let followed = audience::followed(app).map(|id| find_app_by_id(store, id)).transpose()?.flatten();
    let mut visitors = followed.map_or_else(|| app.visitors.clone(), |parent| parent.value.visitors);
    visitors.login_role = visitors.login_role.max(role_of_originals(controller, app)?);
    Ok(visitors)
}

fn role_of_originals(controller: &Controller, app: &App) -> Result<Option<Role>, ApiError> {
    let Some(preview) = &app.preview else { return Ok(None) };
    let model = match route::model(controller, preview) {
        // It ends with its parent.
        Err(error) if error.code == types::Code::NotFound => return Ok(None),
        model => model?,
    };
    let originals = route::originals(controller, &model, &preview.settings)?;
    Ok(originals.iter().filter_map(|original| original.visitors.login_role).max())
}

/// Give a preview those visitors.
pub(crate) fn follow(controller: &Controller, preview: &AppId) -> Result<(), ApiError> {
    let change = || {
        let Some(preview) = find_app_by_id(&controller.store, preview)? else { return Ok((Change::new(), ())) };
        let visitors = of_preview(controller, &preview.value)?;
        Ok((put(preview.value, visitors), ()))
    };
    controller.writer.commit(By::Platform, change).map(drop)
}

/// The previews that may serve an app's data: its own, and those of other apps that fork it. It reads all apps.
pub(crate) fn copies_of(controller: &Controller, app: &App) -> Result<Vec<App>, ApiError> {
    let mut found = Vec::new();
    for other in
        api::objects::APPS.select(&controller.store, |row| Some(row.value).filter(|other| other.preview.is_some()))?
    {
        let Some(preview) = &other.preview else { continue };
        let model = match route::model(controller, preview) {
            // It ends with its parent.
            Err(error) if error.code == types::Code::NotFound => continue,
            model => model?,
        };
        if model.id == app.id
            || route::originals(controller, &model, &preview.settings)?.iter().any(|one| one.id == app.id)
        {
            found.push(other);
        }
    }
    Ok(found)
}

/// Give the routes of an app's copies each guard that a new preview would get, also in place of one from `before`. None is removed.
pub(crate) fn pass_on(controller: &Controller, app: &App, before: &Audience) -> Result<(), ApiError> {
    let own = routes::of_app(&controller.store, app)?;
    let is_closed = |path: &String| {
        before.login_exempt.contains(path) && own.iter().all(|route| !route.policy.login_exempt.contains(path))
    };
    for preview in copies_of(controller, app)? {
        follow(controller, &preview.id)?;
        controller.writer.commit(By::Platform, || {
            let Some(own) = &preview.preview else { return Ok((Change::new(), ())) };
            let guards = route::access(controller, &route::model(controller, own)?, &own.settings)?;
            let mut change = Change::new();
            for old in routes::of_app(&controller.store, &preview)?.iter().filter(|route| route.kind == RouteKind::Http)
            {
                let mut new = old.clone();
                new.policy.login_exempt.retain(|path| !is_closed(path));
                new.policy.password_sha256.take_if(|own| Some(&*own) == before.password_sha256.as_ref());
                if new.policy.allow == before.allow {
                    new.policy.allow = types::ranges::Ranges::NONE;
                }
                new.policy.deny = new.policy.deny.beyond(&before.deny);
                route::add_guards(&mut new.policy, guards.clone())?;
                let mut earlier = Audience::of_policy(&old.policy);
                if !new.policy.deny.is_empty() {
                    earlier.deny = types::ranges::Ranges::NONE;
                }
                route::add_guards(&mut new.policy, earlier)?;
                if new != *old && !old.policy.public {
                    change = routes::put(change, &preview, &new);
                }
            }
            Ok((change, ()))
        })?;
    }
    Ok(())
}
