//! The scopes of roles: all apps, one app, a project or one of its environments.

use api::indexes::{PROJECT_APPS, TRASH_BY_OBJECT, environments_key, project_key};
use api::objects::{APPS, TRASH};
use api::users::{Binding, PROJECT_SCOPE, Scope};
use store_client::StoreClient;
use types::ApiError;
use types::access::{Grant, Principal, Role};
use types::app::App;
use types::compose::{META_ENVIRONMENT, META_PROJECT, base_name};

use crate::records::index::Lookup;
use crate::records::lookup::{find_app, find_app_by_id};
use crate::records::permissions;

/// The environment whose project has no suffix.
const PRODUCTION: &str = "production";

/// The apps of a project, in one environment or in all. Its previews follow from them.
fn of_project(store: &StoreClient, name: &str, environment: Option<&str>) -> Result<Vec<App>, ApiError> {
    let rows = Lookup::new(store, &APPS, &PROJECT_APPS)?.rows(&[project_key(name), environments_key(name)])?;
    Ok(rows.into_iter().map(|row| row.value).filter(|app| is_member(app, name, environment)).collect())
}

fn is_member(app: &App, name: &str, environment: Option<&str>) -> bool {
    let project = app.meta.get(META_PROJECT).map_or("", String::as_str);
    let named = app.meta.get(META_ENVIRONMENT).map(String::as_str);
    let own = if project == name { Some(PRODUCTION) } else { named.filter(|_| base_name(project, named) == name) };
    own.is_some() && (environment.is_none() || environment == own)
}

/// A role for a project with its apps in the trash, so that those who could delete one can bring it back. Empty for other scopes,
/// which keep such apps anyway.
pub(crate) fn grant_in_trash(store: &StoreClient, binding: &Binding) -> Result<Grant, ApiError> {
    let Scope::Project { name, environment } = &binding.scope else { return Ok(Grant::nothing()) };
    let rows = Lookup::new(store, &TRASH, &TRASH_BY_OBJECT)?.rows(&[project_key(name), environments_key(name)])?;
    let deleted = rows.into_iter().filter_map(|row| Some(row.value.app?.app));
    let members = deleted.filter(|app| is_member(app, name, environment.as_deref()));
    Ok(Grant::union(members.map(|app| Grant::new(binding.role, [app.id]))))
}

/// A role with the apps that its scope has now.
pub(crate) fn grant(store: &StoreClient, binding: &Binding) -> Result<Grant, ApiError> {
    Ok(match &binding.scope {
        Scope::All => Grant::new(binding.role, []),
        Scope::App(id) => Grant::new(binding.role, [id.clone()]),
        Scope::Project { name, environment } => {
            let apps = of_project(store, name, environment.as_deref())?;
            Grant::union(apps.into_iter().map(|app| Grant::new(binding.role, [app.id])))
        }
    })
}

/// A scope as a user writes it; `None` for all apps. An app that is gone has its id.
pub(crate) fn name(store: &StoreClient, scope: &Scope) -> Result<Option<String>, ApiError> {
    Ok(match scope {
        Scope::All => None,
        Scope::App(id) => {
            Some(find_app_by_id(store, id)?.map_or_else(|| id.to_string(), |row| row.value.name.to_string()))
        }
        Scope::Project { name, environment: None } => Some(format!("{PROJECT_SCOPE}{name}")),
        Scope::Project { name, environment: Some(own) } => Some(format!("{PROJECT_SCOPE}{name}/{own}")),
    })
}

/// The scope that a text names, with its apps. The caller must be able to see them.
pub(crate) fn find(store: &StoreClient, by: &Principal, text: &str) -> Result<(Scope, Vec<App>), ApiError> {
    if let Some(Scope::Project { name, environment }) = Scope::of_project(text) {
        let apps = of_project(store, &name, environment.as_deref())?;
        if apps.is_empty() || !apps.iter().all(|app| by.grant.allows(Role::AppRead, app)) {
            let hint = "write project:NAME or project:NAME/ENVIRONMENT, after its first `slipway project up`";
            return Err(ApiError::not_found("project", &text[PROJECT_SCOPE.len()..]).hint(hint));
        }
        return Ok((Scope::Project { name, environment }, apps));
    }
    let app = find_app(store, text)?.value;
    permissions::check(by, Role::AppRead, &app, text)?;
    if app.is_system() {
        return Err(ApiError::invalid("apps", &format!("names {text}, a part of the platform"))
            .hint("system apps require the role cluster-admin"));
    }
    Ok((Scope::App(app.id.clone()), vec![app]))
}

/// Refuse a role that these scopes or this cluster cannot have.
pub(crate) fn check_role(store: &StoreClient, role: Role, scopes: &[String]) -> Result<(), ApiError> {
    match role {
        Role::ClusterAdmin if !scopes.is_empty() => {
            Err(ApiError::invalid("apps", "must be absent for the role cluster-admin, which covers all apps"))
        }
        Role::AppPreview => crate::records::cluster::hosts::need_users(store, "the role app-preview"),
        _ => Ok(()),
    }
}
