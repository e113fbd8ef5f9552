//! The traces of callers: the lasting things that each has set up, and the secrets that each has read.
//!
//! A trace is written in the transaction of its change, and never updated by another's. Whether its object still exists is found
//! out when it is listed.

use api::cell::{LINKS, ONEOFFS, TASKS};
use api::controller::{Authored, TrashPart};
use api::objects::{CONNECTIONS, PROVIDERS, REGISTRIES, ROUTES, SINKS, TRASH_PARTS};
use api::users::{Binding, TRACES, Trace, USERS, UserRecord};
use controller_core::exposure;
use store_client::StoreClient;
use types::app::App;
use types::cell::Task;
use types::{ApiError, AppId};

use crate::records::change::{json, wording};
use crate::records::ids::digest;
use crate::records::lookup::find_app_by_id;
use crate::records::users::{self, scopes};
use crate::records::{index, trash};

/// The ids that a user has had.
pub(crate) fn ids_of(user: &UserRecord) -> impl Iterator<Item = &str> {
    user.earlier_ids.iter().chain([&user.id]).map(types::UserId::as_str)
}

/// The object of a task's trace. Whoever changes its command becomes its only author.
pub(crate) fn of_task(task: &Task) -> String {
    format!("{} {:.12}", task.name, digest(&json(&task.work.args)))
}

/// The object of a grant's trace.
pub(crate) fn of_grant(user: &UserRecord, binding: &Binding) -> String {
    format!("{} {}", user.id, json(binding))
}

/// The app of a trace, which may be in the trash with its parts.
pub(crate) struct Location {
    pub(crate) app: Option<App>,
    /// Present if it is in the trash.
    parts: Option<Vec<TrashPart>>,
}

impl Location {
    /// `None` if the app was purged.
    pub(crate) fn of(store: &StoreClient, app: Option<&AppId>) -> Result<Option<Location>, ApiError> {
        let Some(id) = app else { return Ok(Some(Location { app: None, parts: None })) };
        if let Some(row) = find_app_by_id(store, id)? {
            return Ok(Some(Location { app: Some(row.value), parts: None }));
        }
        let Some(row) = trash::of_object(store, id.as_str())? else { return Ok(None) };
        let parts = TRASH_PARTS.list(store, &[&row.id])?.0.into_iter().map(|part| part.value).collect();
        Ok(Some(Location { app: row.value.app.map(|deleted| deleted.app), parts: Some(parts) }))
    }

    /// The object of a trace, unless it is gone.
    pub(crate) fn find(&self, store: &StoreClient, trace: &Trace) -> Result<Option<Authored>, ApiError> {
        let found = match &self.app {
            Some(app) => self.of_app(store, app, trace)?,
            None => of_cluster(store, trace)?,
        };
        let Some((mut description, mut command)) = found.or(self.of_either(store, trace)?) else { return Ok(None) };
        if let Some(app) = &self.app {
            description = format!("{description} of {}", app.name);
            if !command.contains(" --app ") {
                command = format!("{command} --app {}", app.name);
            }
        }
        Ok(Some(Authored {
            kind: trace.kind.clone(),
            description,
            command: format!("slipway {command}"),
            is_in_trash: self.parts.is_some(),
        }))
    }

    fn parts(&self) -> impl Iterator<Item = &TrashPart> {
        self.parts.iter().flatten()
    }

    fn of_either(&self, store: &StoreClient, trace: &Trace) -> Result<Found, ApiError> {
        let id = trace.object.as_str();
        let (exists, description, command) = match trace.kind.as_str() {
            "sink" => {
                let is_in_trash =
                    self.parts().any(|part| matches!(part, TrashPart::Sink(sink) if sink.id.as_str() == id));
                (
                    is_in_trash || SINKS.get(store, &[id])?.is_some(),
                    "a log sink".to_owned(),
                    format!("sink remove {id}"),
                )
            }
            "alert_destination" => {
                let rows = index::rows(store, &api::alerts::DESTINATIONS, &api::indexes::DESTINATIONS_BY_ID, id)?;
                (!rows.is_empty(), "an alert destination".to_owned(), format!("alert remove {id}"))
            }
            "registry" => {
                let row = REGISTRIES.get(store, &[api::controller::RegistryRecord::id_of(trace.app.as_ref())])?;
                let scope = if self.app.is_some() { "" } else { " --all-apps" };
                let exists = row.is_some_and(|row| row.value.registries.contains_key(id));
                (exists, format!("the login to the registry {id}"), format!("registry logout {id}{scope}"))
            }
            _ => return Ok(None),
        };
        Ok(exists.then_some((description, command)))
    }

    fn of_app(&self, store: &StoreClient, app: &App, trace: &Trace) -> Result<Found, ApiError> {
        let id = trace.object.split(' ').next().unwrap_or_default();
        let fixed = |description: &str, command: &str| (description.to_owned(), command.to_owned());
        Ok(match trace.kind.as_str() {
            "connection" => {
                CONNECTIONS.get(store, &[id])?.map(|_| fixed("the repository connection", "repo disconnect"))
            }
            "previews" => app.previews.as_ref().map(|_| fixed("the settings of the previews", "previews off")),
            "preview" if app.preview.is_some() => Some(fixed("the code and the data", "delete")),
            "exposure" => Some(fixed("a change that loosened the guards", "route visitors")),
            "job" => ONEOFFS
                .get(store, &[id])?
                .filter(|row| row.value.stop.is_none())
                .map(|_| (format!("the one-off job {id:.8}"), format!("kill {id:.8}"))),
            "route" => {
                let deleted = self.parts().find_map(|part| match part {
                    TrashPart::Route { route, .. } if route.id.as_str() == id => Some((**route).clone()),
                    _ => None,
                });
                let name =
                    ROUTES.get(store, &[id])?.map(|row| row.value).or(deleted).map(|route| exposure::name(&route));
                name.map(|name| (format!("the route {name}"), format!("route remove {}", wording::quoted(&name))))
            }
            "task" => {
                let is_it =
                    |task: &Task| of_task(task) == trace.object || (trace.object == id && task.name.as_str() == id);
                let exists = self.parts().any(|part| matches!(part, TrashPart::Task(task) if is_it(task)))
                    || TASKS.get(store, &[app.id.as_str(), id])?.is_some_and(|row| is_it(&row.value));
                exists.then(|| (format!("the task {id}"), format!("task remove {id}")))
            }
            "link" => {
                let links = LINKS.get(store, &[app.id.as_str()])?.map(|row| row.value).unwrap_or_default();
                let target = links.iter().find(|other| other.as_str() == id).map(|other| find_app_by_id(store, other));
                target
                    .transpose()?
                    .flatten()
                    .map(|row| (format!("the link to {}", row.value.name), format!("link remove {}", row.value.name)))
            }
            "password" => password(store, app, id)?,
            "database_login" => database_login(store, app, id)?,
            _ => None,
        })
    }
}

/// An object in words, and the command that ends it.
type Found = Option<(String, String)>;

/// The password whose digest begins with `start`.
fn password(store: &StoreClient, app: &App, start: &str) -> Result<Found, ApiError> {
    let is_it = |digest: &Option<String>| digest.as_ref().is_some_and(|digest| digest.starts_with(start));
    if is_it(&app.visitors.password_sha256) {
        return Ok(Some(("the password".to_owned(), "route visitors password=on".to_owned())));
    }
    if app.previews.as_ref().is_some_and(|settings| is_it(&settings.password_sha256)) {
        return Ok(Some(("the password for previews".to_owned(), "previews on --password".to_owned())));
    }
    let name = super::routes::of_app(store, app)?
        .iter()
        .find(|route| is_it(&route.policy.password_sha256))
        .map(exposure::name);
    Ok(name.map(|name| {
        (format!("the password for {name}"), format!("route update {} password_sha256=DIGEST", wording::quoted(&name)))
    }))
}

fn database_login(store: &StoreClient, datastore: &App, name: &str) -> Result<Found, ApiError> {
    let id = datastore.id.as_str();
    let (wanted, users) = match trash::of_object(store, id)? {
        Some(row) => (row.value.app.and_then(|deleted| deleted.datastore), row.value.owners),
        None => {
            let users = crate::records::change::entry::owners(store, &datastore.id, None)?;
            (api::datastore::view(store, id)?.map(|view| view.wanted), users)
        }
    };
    if wanted.is_none_or(|wanted| !wanted.postgres.logins.contains_key(name)) {
        return Ok(None);
    }
    let user = &users.first().unwrap_or(datastore).name;
    Ok(Some((format!("the database login {name}"), format!("pg login remove {name} --resource {id:.8} --app {user}"))))
}

fn of_cluster(store: &StoreClient, trace: &Trace) -> Result<Found, ApiError> {
    let object = trace.object.as_str();
    Ok(match trace.kind.as_str() {
        "grant" => {
            let Some(user) = USERS.get(store, &[object.split(' ').next().unwrap_or_default()])? else {
                return Ok(None);
            };
            let user = user.value;
            let Some(binding) = user.roles.iter().find(|binding| of_grant(&user, binding) == object) else {
                return Ok(None);
            };
            let (scope, flag) = match &binding.scope {
                api::users::Scope::App(id) => match Location::of(store, Some(id))? {
                    Some(Location { app: Some(app), parts: None }) => {
                        (app.name.to_string(), format!(" --for {}", app.name))
                    }
                    Some(Location { app: Some(app), .. }) => {
                        (format!("the deleted app {}", app.name), format!(" --for {id}"))
                    }
                    _ => return Ok(None),
                },
                scope => scopes::name(store, scope)?
                    .map_or(("all apps".to_owned(), String::new()), |name| (name.clone(), format!(" --for {name}"))),
            };
            Some((
                format!("the role {} of {} for {scope}", binding.role, user.name),
                format!("user revoke {}{flag}", wording::quoted(&user.name)),
            ))
        }
        "oidc_rule" => {
            let exists =
                users::oidc(store)?.is_some_and(|oidc| oidc.settings.rules.iter().any(|rule| rule.users == object));
            exists.then(|| {
                (
                    format!("the identity provider's rule for {object}"),
                    format!("dashboard oidc disallow {}", wording::quoted(object)),
                )
            })
        }
        "oidc" => users::oidc(store)?
            .map(|oidc| (format!("the identity provider {}", oidc.settings.issuer), "dashboard oidc".to_owned())),
        "provider" => PROVIDERS
            .get(store, &[object])?
            .map(|row| (format!("the provider {}", row.value.name), format!("provider remove {}", row.value.name))),
        "trusted_proxies" => api::router::PROXIES
            .get(store, &[object])?
            .map(|_| ("the trusted proxies".to_owned(), "route proxies".to_owned())),
        _ => None,
    })
}

/// Warnings of the objects of an app that removed users have set up.
pub(crate) fn of_removed_users(store: &StoreClient, apps: &[AppId]) -> Result<Vec<String>, ApiError> {
    let mut found = Vec::new();
    for user in USERS.select(store, |row| Some(row.value).filter(|user| user.removed_at.is_some()))? {
        for id in ids_of(&user) {
            for row in TRACES
                .list(store, &[id])?
                .0
                .iter()
                .filter(|row| row.value.app.as_ref().is_some_and(|app| apps.contains(app)))
            {
                let Some(place) = Location::of(store, row.value.app.as_ref())? else { continue };
                if let Some(Authored { description, command, .. }) = place.find(store, &row.value)? {
                    found.push(format!(
                        "warning: {description} is by the removed user {}, and is in effect again: {command}",
                        user.name
                    ));
                }
            }
        }
    }
    Ok(found)
}
