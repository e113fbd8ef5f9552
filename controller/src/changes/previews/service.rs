//! The services of a project's preview. Each is a preview too, whose `group` is the preview of the project's own app.

use api::objects::REPOSITORIES;
use controller_core::compose::{self, Item};
use types::app::{App, Map};
use types::preview::Preview;
use types::route::Route;
use types::{ApiError, AppId};

use super::route::{self, model};
use crate::records::apps::{self, names, services};
use crate::records::change::{By, Change};
use crate::records::jobs::template::service_name;
use crate::records::previews;
use crate::records::state::Controller;

/// The app of a service, as it would be created now.
fn draft(controller: &Controller, group: &AppId, service: &str) -> Result<App, ApiError> {
    let (group, preview) = previews::get(&controller.store, group)?;
    let parent = controller.app(preview.parent.as_str())?.value;
    let project = types::compose::home_of(&parent).map_or("", String::as_str);
    let is_model =
        |app: &App| app.preview.is_none() && compose::is_member(project, app).is_some_and(|own| own == service);
    let model = apps::of_project(&controller.store, project)?.into_iter().find(is_model);
    let name = controller_core::preview::service_name(&group, service);
    let zone = preview.host.split_once('.').map_or("", |(_, zone)| zone);
    let own = Preview {
        host: format!("{name}.{zone}"),
        notes: Vec::new(),
        writes_before_scrub: None,
        sleep: None,
        group: Some(group.id.clone()),
        model: model.as_ref().map(|model| model.id.clone()),
        ..preview.clone()
    };
    let app = App {
        meta: compose::membership(group.name.as_str(), service, &name),
        deploy_timeout: Item::DEPLOY_TIMEOUT_S,
        rollout: compose::rollout(),
        tags: model.map(|model| model.tags).unwrap_or_default(),
        ..apps::blank(AppId::parse(&os::entropy::uuid()).expect("a UUID is an id"), name)
    };
    let app = previews::with(app, own);
    Ok(App { visitors: crate::changes::audience::of_preview(controller, &app)?, ..app })
}

/// Create the app of a service, without a route.
pub(crate) fn create(
    controller: &Controller,
    by: By<'_>,
    group: &App,
    service: &str,
    meta: Map,
) -> Result<App, ApiError> {
    let created = controller.writer.commit(by, || {
        let mut app = draft(controller, &group.id, service)?;
        app.meta.extend(meta.clone());
        names::check_free(controller, &app.name, None)?;
        let preview = app.preview.as_deref().expect("a draft is a preview");
        let repository = super::repository(controller, &model(controller, preview)?, preview)?;
        // Its builds are uploads, which need no history.
        let repository =
            api::controller::Repository { packs: Vec::new(), tips: Vec::new(), shallow: [].into(), ..repository };
        let change = services::claim(&controller.store, apps::add(&app), &app, service_name(&app, "web"))?;
        Ok((change.with(|txn| REPOSITORIES.put_in(txn, &[app.id.as_str()], &repository)), app))
    })?;
    Ok(created.0)
}

/// The change that gives a service its route. The notes of its preview may change.
pub(crate) fn add_route(controller: &Controller, app: &mut App) -> Result<Change, ApiError> {
    let mut preview = previews::get(&controller.store, &app.id)?.1;
    let change = route::add(controller, Change::new(), &model(controller, &preview)?, app, &mut preview)?;
    app.preview = Some(Box::new(preview));
    Ok(change)
}

/// The route that a service will get.
pub(crate) fn planned_route(controller: &Controller, group: &App, service: &str) -> Result<Route, ApiError> {
    let app = draft(controller, &group.id, service)?;
    let mut preview = *app.preview.clone().expect("a draft is a preview");
    Ok(route::draft(controller, Change::new(), &model(controller, &preview)?, &app, &mut preview)?.1)
}
