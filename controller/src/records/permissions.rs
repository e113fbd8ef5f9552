//! Decides what a role may do with an object. That depends only on the object's [`Owner`].

use std::collections::BTreeSet;

use api::indexes::PREVIEWS;
use api::objects::APPS;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::access::{Grant, Guarded as _, Origin, Principal, Role};
use types::app::App;
use types::{ApiError, AppId, Fault};

use crate::records::apps::system;
use crate::records::index::Lookup;
use crate::records::lookup::{find_app_by_id, no_such_app};
use crate::records::state::Controller;

/// The holder of an object.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Owner<'a> {
    /// The cluster itself. So is the owner of an object whose app is gone.
    Cluster,
    App(&'a App),
    /// The apps that share it, as they do a resource or an image. Using it needs a role for one of them, and administering it a
    /// role for all.
    Apps(&'a [&'a App]),
    /// An app that may be gone, for its history.
    Id(&'a AppId),
}

impl<'a> From<Option<&'a App>> for Owner<'a> {
    fn from(app: Option<&'a App>) -> Owner<'a> {
        app.map_or(Owner::Cluster, Owner::App)
    }
}

/// Whether a grant has a role for the objects of an owner.
pub(crate) fn may(grant: &Grant, role: Role, owner: Owner<'_>) -> bool {
    match owner {
        _ if grant.role == Role::ClusterAdmin => true,
        Owner::Cluster => false,
        Owner::App(app) => grant.allows(role, app),
        Owner::Apps(apps) if role >= Role::AppAdmin => apps.iter().all(|app| grant.allows(role, *app)),
        Owner::Apps(apps) => apps.iter().any(|app| grant.allows(role, *app)),
        Owner::Id(id) => !system::is_system_id(id) && grant.role_for_id(id) >= Some(role),
    }
}

/// The same for an object that names its app by id, or names none.
pub(crate) fn may_by_id(
    controller: &Controller,
    grant: &Grant,
    role: Role,
    app: Option<&AppId>,
) -> Result<bool, ApiError> {
    let app = app.map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
    Ok(may(grant, role, app.as_ref().map(|row| &row.value).into()))
}

/// The same for an object that several apps share. Those that are gone do not count.
pub(crate) fn may_shared(controller: &Controller, grant: &Grant, role: Role, apps: &[AppId]) -> Result<bool, ApiError> {
    let rows = apps.iter().map(|id| find_app_by_id(&controller.store, id)).collect::<Result<Vec<_>, _>>()?;
    Ok(may(grant, role, Owner::Apps(&Vec::from_iter(rows.iter().flatten().map(|row| &row.value)))))
}

pub(crate) fn has_role(by: &Principal, role: Role) -> Result<(), ApiError> {
    if role <= by.grant.role { Ok(()) } else { Err(too_little(by, role, "this")) }
}

/// Refuse `what` to all but those who administer the cluster.
pub(crate) fn need_cluster_admin(by: &Principal, what: &str) -> Result<(), ApiError> {
    if by.grant.role == Role::ClusterAdmin { Ok(()) } else { Err(too_little(by, Role::ClusterAdmin, what)) }
}

pub(crate) fn too_little(by: &Principal, role: Role, what: &str) -> ApiError {
    lacking(by, by.grant.role, role, what)
}

fn lacking(by: &Principal, own: Role, role: Role, what: &str) -> ApiError {
    let error = Fault::RoleTooSmall.error(format!("{what} needs the role {role}, and {} has {own}", by.name));
    if own == Role::AppPreview {
        return error.hint("that role changes only the previews that it creates, with `slipway deploy . --preview BRANCH`; name one with --app");
    }
    let Origin { ownership, credential, is_person, .. } = &by.origin;
    if ownership.user.is_none() {
        return error;
    }
    let scope = if role == Role::ClusterAdmin { "" } else { " and --for APP" };
    let grant =
        format!("an admin can do this for you, or add the role with `slipway user grant NAME --role ROLE`{scope}");
    if credential.is_none() || *is_person || ownership.role_max >= Some(role) {
        return error.hint(format!("`slipway user show` lists your roles, and {grant}"));
    }
    error.hint(format!(
        "a key or a token has a limit of its own: use `slipway key add --role {role}` or `slipway token create NAME --role {role}`; if `slipway user show` lacks the role too, {grant}"
    ))
}

/// Whether a grant has no app but previews of the role `app-preview`.
pub(crate) fn has_only_own_previews(store: &StoreClient, grant: &Grant) -> Result<bool, ApiError> {
    let Some(apps) = grant.named_apps() else { return Ok(false) };
    for id in &apps {
        if find_app_by_id(store, id)?.is_some_and(|row| !row.value.is_restricted()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The part of a grant that has at least `role`, including the previews that a lower role administers.
pub(crate) fn narrowed(store: &StoreClient, grant: &Grant, role: Role) -> Result<Grant, ApiError> {
    if !grant.parts().any(|(own, _)| (Role::AppPreview..role).contains(&own)) {
        return Ok(if grant.lower_roles.is_empty() { grant.clone() } else { grant.at_least(role) });
    }
    let administered = |app: App| {
        (app.is_restricted() && grant.allows(Role::AppAdmin, &app)).then(|| Grant::new(Role::AppAdmin, [app.id]))
    };
    let previews = match grant.named_apps() {
        Some(apps) => previews_of(store, &apps)?.into_iter().filter_map(administered).collect(),
        None => APPS.select(store, |row| administered(row.value))?,
    };
    Ok(Grant::union(previews.into_iter().chain([grant.at_least(role)])))
}

/// The same for a request about one app that the grant allows. It reads nothing, and has no other preview.
pub(crate) fn narrowed_at(grant: &Grant, role: Role, app: &App) -> Grant {
    let own = app.preview.as_ref().filter(|_| app.is_restricted() && grant.allows(Role::AppAdmin, app));
    let own = own.map(|preview| Grant::new(Role::AppAdmin, [preview.group.as_ref().unwrap_or(&app.id).clone()]));
    Grant::union(own.into_iter().chain([grant.at_least(role)]))
}

fn previews_of(store: &StoreClient, apps: &BTreeSet<AppId>) -> Result<Vec<App>, ApiError> {
    let rows = Lookup::new(store, &APPS, &PREVIEWS)?.rows(&Vec::from_iter(apps.iter().map(AppId::as_str)))?;
    Ok(rows.into_iter().map(|row| row.value).collect())
}

/// A grant that also names the previews of its apps, for comparisons by id.
pub(crate) fn with_previews(store: &StoreClient, grant: &Grant) -> Result<Grant, ApiError> {
    let named = grant.parts().flat_map(|(_, apps)| apps).cloned().into_set();
    if named.is_empty() {
        return Ok(grant.clone());
    }
    let previews = previews_of(store, &named)?.into_iter();
    let previews = previews.filter_map(|app| Some(Grant::new(grant.role_for(&app)?, [app.id])));
    Ok(Grant::union(previews.chain([grant.clone()])))
}

/// Reject a caller without that role for an app. One that may not see the app gets "not found" for `asked`, the name in its request.
pub(crate) fn check(by: &Principal, role: Role, app: &App, asked: &str) -> Result<(), ApiError> {
    match by.grant.role_for(app) {
        Some(own) if own >= role => Ok(()),
        Some(own) => Err(lacking(by, own, role, &format!("this request for app {}", app.name))),
        None => Err(no_such_app(asked)),
    }
}

/// The apps that a caller may see; `None` means all, including system apps.
pub(crate) fn visible_apps(controller: &Controller, by: &Principal) -> Result<Option<BTreeSet<AppId>>, ApiError> {
    if by.grant.role == Role::ClusterAdmin {
        return Ok(None);
    }
    Ok(Some(apps_of(&controller.store, &by.grant, |app| Some(app.id))?.into_iter().into_set()))
}

/// The results of `pick` for the apps that a grant may see. A grant for some apps costs only the reads of those.
pub(crate) fn apps_of<T>(
    store: &StoreClient,
    grant: &Grant,
    mut pick: impl FnMut(App) -> Option<T>,
) -> Result<Vec<T>, ApiError> {
    let mut seen = |app: App| grant.allows(Role::AppRead, &app).then(|| pick(app))?;
    let Some(apps) = grant.named_apps().filter(|_| grant.role < Role::ClusterAdmin) else {
        return Ok(APPS.select(store, |row| seen(row.value))?);
    };
    let mut found = Vec::new();
    for id in &apps {
        found.extend(find_app_by_id(store, id)?.and_then(|row| seen(row.value)));
    }
    found.extend(previews_of(store, &apps)?.into_iter().filter(|app| !apps.contains(&app.id)).filter_map(seen));
    Ok(found)
}

/// If `app` is a project's own, require the role for each of its services too.
pub(crate) fn check_services(controller: &Controller, by: &Principal, role: Role, app: &App) -> Result<(), ApiError> {
    let Some(project) = types::compose::home_of(app).filter(|_| app.preview.is_none()) else { return Ok(()) };
    let mut services = super::apps::of_project(&controller.store, project)?.into_iter();
    if services.all(|service| service.preview.is_some() || by.grant.allows(role, &service)) {
        return Ok(());
    }
    let text =
        format!("this affects all services of project {project}, and {} lacks the role {role} for some", by.name);
    Err(Fault::RoleTooSmall.error(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::apps::blank;

    #[test]
    fn shared_object_is_used_with_one_of_its_apps_and_administered_with_all() {
        let [own, other] = ["own", "other"].map(|name| blank(name.parse().unwrap(), name.parse().unwrap()));
        let grant = Grant::new(Role::AppAdmin, [own.id.clone()]);
        let roles = |owner| [Role::AppDeploy, Role::AppAdmin].map(|role| may(&grant, role, owner));
        let (both, alone) = ([&own, &other], [&own]);
        assert_eq!([Owner::Apps(&both), Owner::Apps(&alone)].map(roles), [[true, false], [true, true]]);
        assert_eq!([Owner::App(&other), Owner::Id(&other.id), Owner::Cluster].map(roles), [[false; 2]; 3]);
        assert!(may(&Grant::everything(), Role::ClusterAdmin, Owner::Cluster));
    }
}
