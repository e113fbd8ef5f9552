//! Assesses the plan of a project.

use controller_core::compose::{Address, Cluster, Item, Member, Plan, ServicePlan, Step, is_member};
use controller_core::exposure::Guards;
use controller_core::validate;
use rpc_server::serve::Call;
use types::ApiError;
use types::app::App;
use types::audience::{Admission, Audience, AudienceSettings};
use types::compose::{ComposeAction, ComposeProject, META_PROJECT, RouteSettings};
use types::route::{Route, RouteKind};

use super::{Findings, copied, data, exposure};
use crate::changes::previews;
use crate::operations::compose::harms::of_step;
use crate::operations::compose::items;
use crate::records::change::Caller;
use crate::records::harms::Finding;
use crate::records::jobs::template::service_name;
use crate::records::state::Controller;
use crate::records::{apps, audience, protection, routes, trash};

/// The private apps that a service links to, or whose data its previews fork.
fn of_other_apps(controller: &Controller, call: &Call, cluster: &Cluster, service: &ServicePlan) -> Findings {
    let (request, name) = (super::Request { controller, call }, service.change.app.as_str());
    let old = cluster.members.get(&service.change.service).map(|member| &member.app);
    let mut found = Vec::new();
    for (_, step) in &service.steps {
        match step {
            Step::Set(Item::Link(target)) => found.extend(request.new_links(name, std::slice::from_ref(target))?),
            Step::Set(Item::Previews(previews)) if let Some(source) = &previews.source => {
                found.extend(request.new_fork((name, old), source.as_str(), &previews.service)?);
            }
            Step::Set(Item::Previews(previews)) if previews.fork && old.is_some() => {
                found.extend(request.new_fork((name, old), name, &previews.service)?);
            }
            _ => {}
        }
    }
    Ok(found)
}

/// The harms of a plan, once [`describe`] has found its exposures.
pub(crate) fn of_plan(controller: &Controller, call: &Call, cluster: &Cluster, plan: &Plan) -> Findings {
    let mut found = Vec::new();
    for service in &plan.services {
        found.extend(of_other_apps(controller, call, cluster, service)?);
        let Some(member) = cluster.members.get(&service.change.service) else { continue };
        for (_, step) in &service.steps {
            found.extend(of_step(controller, member, step)?);
            if matches!(step, Step::Unset(Item::Previews(_))) {
                let ended = crate::records::previews::of_app(&controller.store, &member.app.id)?;
                found.extend(ended.iter().map(|(app, _)| data::end_of_preview(app)));
            }
        }
        found.extend(Finding::exposures(&controller.store, &member.app, service.change.exposes.clone())?);
    }
    Ok(found)
}

/// Add to a plan the ways in which its services become less private, and the routes that then lead around a guard.
pub(crate) fn describe(
    controller: &Controller,
    call: &Call,
    (project, cluster): (&ComposeProject, &Cluster),
    plan: &mut Plan,
) -> Result<(), ApiError> {
    if cluster.preview().is_some() {
        return Ok(());
    }
    let mut public = Vec::new();
    let mut with_login = Vec::new();
    for service in &mut plan.services {
        let name = &service.change.service;
        let (app, before) = match cluster.members.get(name) {
            Some(member) => (member.app.clone(), Some(audience::guards(&controller.store, &member.app)?)),
            None => (apps::blank("planned".parse().expect("a word is an id"), service.change.app.clone()), None),
        };
        let mut after = before.clone().unwrap_or_default();
        // The steps that publish the ports of a new app appear once it exists.
        if before.is_none() && !service.change.managed {
            for address in project.services.get(name).into_iter().flat_map(Address::of) {
                after = after.with(of_address(controller, &app, address)?);
            }
        }
        let mut exposes = apply(controller, call, &app, service, &mut after)?;
        exposes.extend(before.iter().flat_map(|before| before.openings(&after)));
        if before.is_none() && after.routes.iter().any(|route| !Admission::of(route, &after.visitors).is_private()) {
            public.push(service.change.service.clone());
        }
        if before.is_none() && after.routes.iter().any(|route| Admission::of(route, &after.visitors).visitors.login) {
            with_login.push(service.change.service.clone());
        }
        for data in copied::gains(controller, (project, cluster), service)? {
            let text = format!("previews get a copy of {data}, as the scrub command leaves it");
            if protection::protected(&controller.store, std::slice::from_ref(&app))?.is_empty() {
                service.change.notes.push(format!("warning: {text}"));
            } else {
                exposes.push(text);
            }
        }
        let is_replaced = after.routes.iter().any(|route| !Admission::of(route, &after.visitors).is_private());
        for route in before.iter().flat_map(|before| &before.routes).filter(|_| is_replaced) {
            let stays = after.routes.iter().any(|other| (&other.domain, &other.path) == (&route.domain, &route.path));
            if !stays && Audience::of_policy(&route.policy).is_private() {
                service.change.notes.push(format!(
                    "warning: the guard of {} is deleted with that route; a rollback brings back only a guard that the file had",
                    route.domain
                ));
            }
        }
        let warnings = after.ways_around(Some(app.name.as_str())).into_iter().chain(after.closed(app.name.as_str()));
        // Every released client prints the notes.
        service.change.notes.extend(exposes.iter().map(|opening| format!("warning: becomes less private: {opening}")));
        service.change.notes.extend(warnings.map(|warning| format!("warning: {warning}")));
        for link in of_other_apps(controller, call, cluster, service)? {
            service.change.notes.push(format!("warning: this will {}", link.harm.action));
        }
        service.change.exposes = exposes;
    }
    with_login.iter().try_for_each(|new| check_role((project, cluster), plan, new))?;
    public.iter().try_for_each(|new| check_successor(controller, (project, cluster), plan, new))
}

/// The services that leave the files, with their apps.
fn leaving<'a>(cluster: &'a Cluster, plan: &'a Plan) -> impl Iterator<Item = (&'a String, &'a App)> {
    let changes = plan.services.iter().map(|service| &service.change);
    changes
        .filter(|change| matches!(change.action, ComposeAction::Remove | ComposeAction::Stop | ComposeAction::Orphan))
        .filter_map(|change| Some((&change.service, &cluster.members.get(&change.service)?.app)))
}

/// A new service with a login may be one under another name whose login asks for a role.
fn check_role((project, cluster): (&ComposeProject, &Cluster), plan: &Plan, new: &str) -> Result<(), ApiError> {
    if project.services.get(new).is_some_and(|own| own.settings.visitors.login_role.is_some()) {
        return Ok(());
    }
    for (old, app) in leaving(cluster, plan) {
        if let Some(role) = app.visitors.login_role {
            let text = format!(
                "the new service {new} would let every role pass a login, while {old} asks for {role} and leaves the files"
            );
            let hint = format!("give {new} `login_role: {role}` in `x-slipway.visitors`, or `app-read` for every role");
            return Err(types::Fault::Validation.error(text).hint(hint));
        }
    }
    Ok(())
}

/// A new public service may be a private one under another name, whose guards the file has never named.
fn check_successor(
    controller: &Controller,
    (project, cluster): (&ComposeProject, &Cluster),
    plan: &mut Plan,
    new: &str,
) -> Result<(), ApiError> {
    let stated = project.services.get(new).map(|own| own.settings.visitors.clone()).unwrap_or_default();
    let is_stated = AudienceSettings { login_role: None, ..stated.clone() } != AudienceSettings::default();
    if !is_stated && !cluster.members.is_empty() {
        check_deleted(controller, cluster, new)?;
    }
    for change in plan.services.iter_mut().map(|service| &mut service.change) {
        if !matches!(change.action, ComposeAction::Remove | ComposeAction::Stop | ComposeAction::Orphan) {
            continue;
        }
        let Some(Member { app, .. }) = cluster.members.get(&change.service) else { continue };
        if app.visitors.is_private() && !is_stated {
            let text = format!(
                "the new service {new} would admit everybody, while the private service {} ({}) leaves the files",
                change.service, app.visitors
            );
            let hint = format!(
                "give {new} `x-slipway: {{visitors: {{login: true}}}}` or another guard; `login: false` says that it is public"
            );
            return Err(types::Fault::Validation.error(text).hint(hint));
        }
        if audience::is_private(&controller.store, app)? {
            let opening = format!("the new service {new}, which may take its place, admits everybody");
            change.notes.push(format!("warning: becomes less private: {opening}"));
            change.exposes.push(opening);
        }
    }
    Ok(())
}

/// A service that was dropped and comes back is a new app at the same address, without the guards that commands had set.
fn check_deleted(controller: &Controller, cluster: &Cluster, new: &str) -> Result<(), ApiError> {
    let project = cluster.members.values().find_map(|member| member.app.meta.get(META_PROJECT));
    let was_it = |app: &App| project.and_then(|project| is_member(project, app)).is_some_and(|service| service == new);
    let rows = trash::select(&controller.store, |record| record.app.as_ref().is_some_and(|one| was_it(&one.app)))?;
    let latest = rows.into_iter().find_map(|row| Some(row.value.app?.app));
    let Some(App { name, visitors, .. }) = latest.filter(|app| app.visitors.is_private()) else { return Ok(()) };
    let text = format!("service {new} would admit everybody, while its app in the trash is private ({visitors})");
    Err(types::Fault::Validation.error(text).hint(format!(
        "`slipway undelete {name}` brings it back with its guards; or give {new} `x-slipway.visitors`, where `login: false` says that it is public"
    )))
}

/// Take a service's steps on a copy of its guards. Returns the openings that lie outside its routes.
fn apply(
    controller: &Controller,
    call: &Call,
    app: &App,
    service: &ServicePlan,
    guards: &mut Guards,
) -> Result<Vec<String>, ApiError> {
    let mut openings = Vec::new();
    let mut steps = Vec::from_iter(&service.steps);
    steps.sort_by_key(|(phase, _)| *phase);
    for (_, step) in steps {
        let step = match step {
            Step::Unset(item) if let Some(usual) = item.default_value() => &Step::Set(usual),
            step => step,
        };
        match step {
            Step::Set(Item::Audience(part)) => guards.visitors = part.over(&guards.visitors),
            Step::Set(Item::Route(settings)) | Step::MoveRoute(_, Item::Route(settings)) => {
                *guards = guards.with(of_settings(controller, app, settings)?)
            }
            Step::Unset(Item::Route(settings)) => *guards = guards.without(&of_settings(controller, app, settings)?),
            Step::Publish(address) | Step::Unpublish(address) => {
                let route = of_address(controller, app, *address)?;
                let is_it = |other: &Route| {
                    (&other.domain, &other.path, other.policy.target_port)
                        == (&route.domain, &route.path, route.policy.target_port)
                };
                if matches!(step, Step::Unpublish(_)) {
                    guards.routes.retain(|other| !is_it(other));
                } else if !guards.routes.iter().any(is_it) {
                    guards.routes.push(route);
                }
            }
            Step::Set(Item::Previews(settings)) if !app.meta.is_empty() => {
                let new = previews::settings::draft(
                    controller,
                    &Caller::of(call),
                    app,
                    &items::preview_change(app, settings),
                    "",
                )?;
                openings.extend(exposure::of_previews(controller, app, &new)?);
            }
            Step::Deploy(target) => {
                openings.extend(exposure::new_host_ports(controller, app, &target.release(items::empty_release(app)))?);
            }
            Step::Remove => guards.routes.clear(),
            _ => {}
        }
    }
    Ok(openings)
}

fn of_settings(controller: &Controller, app: &App, settings: &RouteSettings) -> Result<Route, ApiError> {
    let new = items::new_route(controller, app, settings, None)?;
    let service =
        new.service.parse().ok().or_else(|| service_name(app, "web")).expect("a name and a word are a service's name");
    let route = routes::new_route(app, service, &new.domain);
    Ok(Route {
        kind: settings.kind,
        port: new.port,
        path: validate::path(&new.path)?,
        policy: new.policy.unwrap_or_default(),
        ..route
    })
}

fn of_address(controller: &Controller, app: &App, address: Address) -> Result<Route, ApiError> {
    let mut settings = RouteSettings::default();
    if let Address::Tcp { target, published } = address {
        settings.kind = RouteKind::Tcp;
        settings.port = if published == 0 { target } else { published };
        settings.policy.target_port = Some(target);
    }
    of_settings(controller, app, &settings)
}
