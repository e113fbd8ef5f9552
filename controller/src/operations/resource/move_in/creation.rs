//! Creates the datastore of a move, so that it fits its source.

use api::controller::NewDatastore;
use api::move_in::{DatabaseUrl, names_server, second_addresses};
use api::overview::ANSWER_MAX;
use types::app::{App, Map};
use types::compose::{META_PROJECT, home_of};
use types::datastore::Kind;
use types::move_in::{Method, Stage};
use types::provider::Resource;
use types::stack::PostgresServer;
use types::units::format_size;
use types::{ApiError, Code, Fault};

use super::super::steps::new_resource;
use super::job;
use super::observe::Snapshot;
use crate::changes::resources::move_in::{all_variables, flattened, switch};
use crate::changes::resources::provider;
use crate::records::apps;
use crate::records::change::Change;
use crate::records::cluster::hosts;
use crate::records::resources::{self, Made, datastores, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The only settings that are taken from a job's report.
const SETTINGS: [&str; 5] =
    ["sql_mode", "transaction_isolation", "default_collation_for_utf8mb4", "time_zone", "maxmemory_policy"];

/// The settings that the user gave.
fn requested(controller: &Controller, seen: &Snapshot) -> Result<NewDatastore, ApiError> {
    let mut config = seen.record.config.clone().map(|config| config.0);
    secrets::open_texts(controller, &seen.record.operation.id, config.iter_mut())?;
    let new: Option<NewDatastore> = serde_json::from_slice(config.unwrap_or_default().as_bytes()).map_err(|_| {
        ApiError::new(Code::SecretKeyMissing, "the key that sealed the resource's settings is gone")
            .hint("run the command again")
    })?;
    Ok(new.unwrap_or_default())
}

/// The URL that the app has in the variable that the datastore takes over, that of the source, and their second addresses.
fn replaced_urls(controller: &Controller, seen: &Snapshot) -> Result<Vec<DatabaseUrl>, ApiError> {
    let env = all_variables(controller, &seen.app)?;
    let own = env.get(&seen.moving.variable).cloned();
    let urls = own.into_iter().chain(job::source(controller, seen)?).filter_map(|url| DatabaseUrl::parse(&url).ok());
    let mut urls = Vec::from_iter(urls.filter(|url| url.kind == seen.kind));
    urls.extend(second_addresses(&env, &urls).into_iter().map(|(_, url)| url));
    Ok(urls)
}

/// Create the datastore. The source decides what the user has left open.
pub(super) fn make(controller: &Controller, seen: &Snapshot) -> Result<Made, ApiError> {
    let (mut new, facts) = (requested(controller, seen)?, &seen.moving.facts);
    if seen.kind == Kind::Postgres {
        let major = new.postgres(seen.kind)?.version.unwrap_or(PostgresServer::DEFAULT.major);
        if let Some(theirs) = facts.major.filter(|theirs| *theirs > major) {
            let error =
                Fault::MoveInFailed.error(format!("the source is PostgreSQL {theirs}, which is newer than {major}"));
            return Err(error.hint(format!("choose --version {theirs} or a later one")));
        }
        new.locale = new.locale.or(facts.locale.clone());
        new.postgis = new.postgis.or(Some(facts.has_postgis));
        if replaced_urls(controller, seen)?.first().is_some_and(|url| url.scheme == "postgres") {
            new.scheme.get_or_insert_with(|| "postgres".to_owned());
        }
    }
    let config = serde_json::to_value(&new).expect("settings are JSON");
    provider::make(
        controller,
        &operation::caller(&seen.record),
        &seen.provider,
        &seen.record.operation.resource,
        &config,
    )
}

/// The change that attaches the new datastore, so that the job can reach it. The app's variables stay as they are.
pub(super) fn attach(
    controller: &Controller,
    mut now: Snapshot,
    made: &Made,
    files: &[String],
) -> Result<Change, ApiError> {
    let replaced = replaced_urls(controller, &now)?;
    let mut resource = new_resource(&now.record, made);
    resource.replaces = replaced.iter().map(DatabaseUrl::address).collect();
    resource.replaces.dedup();
    for note in other_variables(controller, &now, &made.env, &replaced)? {
        now.note(note);
    }
    note_left_behind(controller, &mut now, &resource, files)?;
    secrets::seal_resource(controller, &mut resource)?;
    let mut wanted = datastores::view(controller, &made.id)?.wanted;
    for name in SETTINGS {
        let Some(value) = now.moving.facts.settings.get(name).cloned() else { continue };
        now.note(match crate::changes::datastores::set(&mut wanted, name, &value) {
            Ok(()) => format!("the new database has its setting {name}"),
            Err(error) => format!("left out: the setting {name} ({})", error.message),
        });
    }
    if let (Some(major), Some(_)) = (wanted.postgres.version, now.moving.facts.major) {
        let locale = wanted.postgres.locale.as_deref().unwrap_or(types::datastore::PostgresSpec::DEFAULT_LOCALE);
        now.note(format!("the new database is PostgreSQL {major}, with the locale {locale}"));
    }
    now.progress.method.get_or_insert(if now.moving.facts.can_follow { Method::Follow } else { Method::Copy });
    let change =
        resources::join(controller, datastores::want(Change::new(), &wanted), &now.provider, &mut resource, &now.app)?;
    Ok(now.enter(resources::put(change, &resource, "resource"), Stage::Creating))
}

/// A note for each variable besides the resource's own that gets the new URL.
fn other_variables(
    controller: &Controller,
    now: &Snapshot,
    resource: &Map,
    replaced: &[DatabaseUrl],
) -> Result<Vec<String>, ApiError> {
    let note = |(name, value): (String, String)| {
        let url = DatabaseUrl::parse(&value).ok().filter(|_| !resource.contains_key(&name))?;
        let is_moved = replaced.iter().any(|one| one.address() == url.address());
        is_moved.then(|| format!("{name} leads to the source too, and gets the new URL"))
    };
    Ok(all_variables(controller, &now.app)?.into_iter().filter_map(note).collect())
}

/// Warn of what the app leaves behind: the variables that the move cannot change, and the `files` outside its volumes.
/// `resource` is the new one, in plain text.
pub(super) fn note_left_behind(
    controller: &Controller,
    now: &mut Snapshot,
    resource: &Resource,
    files: &[String],
) -> Result<(), ApiError> {
    // The user may have acted on the earlier warnings.
    let is_earlier = |note: &str| {
        ["will not be changed", "outside any volume", "outside its volumes"].iter().any(|words| note.contains(words))
    };
    now.progress.notes.retain(|note| !is_earlier(note));
    files.iter().for_each(|warning| now.note(warning.clone()));
    let (replaced, after) = (replaced_urls(controller, now)?, variables_after(controller, now, resource)?);
    let old = own_source(controller, now, resource, &replaced)?;
    let is_left = |(name, value): &(&String, &String)| {
        let is_of_old = old.as_ref().is_some_and(|old| old.env.get(*name) == Some(*value));
        is_of_old || replaced.iter().any(|server| names_server(name, value, server))
    };
    now.progress.left_behind = after.iter().filter(is_left).map(|(name, _)| name.clone()).collect();
    if let Some(old) = old {
        now.note(format!(
            "warning: the source stays a resource of the app and will not be changed; until `slipway resource remove {:.8}`, \
             `slipway {}` needs --resource {:.8} for the new database",
            old.id.as_str(),
            now.kind.engine().command,
            resource.id.as_str()
        ));
    }
    if !now.progress.left_behind.is_empty() {
        now.note(format!(
            "warning: these variables name the old server, and will not be changed: {}; the app must use the new URL instead",
            now.progress.left_behind.join(", ")
        ));
    }
    let services = other_services(controller, &now.app, &replaced)?;
    if !services.is_empty() {
        now.note(format!(
            "warning: other services of the project use the source, and will not be changed or stopped: {}; \
             stop them before the finish, and give them the new URL after it",
            services.join(", ")
        ));
    }
    for (name, value) in &after {
        let is_alike = DatabaseUrl::parse(value).is_ok_and(|url| replaced.iter().any(|server| server.resembles(&url)));
        if is_alike && !now.progress.left_behind.contains(name) {
            now.note(format!(
                "warning: {name} has the password of the source at another address, and will not be changed; \
                 if it leads to a pool or a replica of the source, give it the value of {}",
                now.moving.variable
            ));
        }
    }
    Ok(())
}

/// The source, in plain text, if it is another resource of the same app.
fn own_source(
    controller: &Controller,
    now: &Snapshot,
    new: &Resource,
    replaced: &[DatabaseUrl],
) -> Result<Option<Resource>, ApiError> {
    for row in resources::of_app(&controller.store, &now.app.id)?.into_iter().filter(|row| row.value.id != new.id) {
        let other = secrets::open_resource(controller, row.value)?;
        if other.env.iter().any(|(name, value)| replaced.iter().any(|server| names_server(name, value, server))) {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// The variables that the app and its process types would have after the move.
fn variables_after(controller: &Controller, now: &Snapshot, resource: &Resource) -> Result<Map, ApiError> {
    let Some(id) = &now.app.release else { return Ok(Map::new()) };
    let mut release = secrets::open(controller, controller.release(id.as_str())?.value)?;
    switch(&mut release, resource);
    Ok(flattened(release))
}

/// The other services of the app's project that have the URL of one of the `replaced` databases.
fn other_services(controller: &Controller, app: &App, replaced: &[DatabaseUrl]) -> Result<Vec<String>, ApiError> {
    let Some(project) = app.meta.get(META_PROJECT) else { return Ok(Vec::new()) };
    let is_old = |url: DatabaseUrl| replaced.iter().any(|server| server.address() == url.address());
    let mut names = Vec::new();
    for other in apps::of_project(&controller.store, project)? {
        let is_service = other.id != app.id && home_of(&other).is_none();
        if is_service
            && all_variables(controller, &other)?.values().any(|value| DatabaseUrl::parse(value).is_ok_and(is_old))
        {
            names.push(other.name.to_string());
        }
    }
    Ok(names)
}

/// Refuse a source that does not fit the disk of a member, with half as much again for the log and the first backup.
pub(super) fn check_space(controller: &Controller, seen: &Snapshot) -> Result<(), ApiError> {
    let needed = seen.moving.facts.bytes.saturating_add(seen.moving.facts.bytes / 2);
    for slot in seen.datastore.iter().flat_map(|view| view.wanted.seats.values()) {
        let status = hosts::client(controller, &slot.host).timeout(Some(ANSWER_MAX)).call(&api::host::STATUS, &[], &());
        let free = status.map_err(|error| hosts::told(&slot.host, error))?.disk_free_bytes;
        if free < needed {
            let text = format!(
                "the data needs {} on host {}, which has {} free",
                format_size(needed),
                slot.host,
                format_size(free)
            );
            return Err(Fault::MoveInFailed.error(text).hint("free disk space there, or give the host a larger disk"));
        }
    }
    Ok(())
}
