//! Checks the request to move a database in, and takes the request to finish. `operations::resource::move_in` does the rest.

use api::controller::{NewDatastore, NewResourceOperation};
use api::keyring::Confidential;
use api::move_in::{DatabaseUrl, MoveInRecord, names_server, other_logins, with_resource};
use api::objects::RESOURCE_OPERATIONS;
use types::app::{App, Map, Release};
use types::datastore::Kind;
use types::host::PLACEMENT_FORMAT;
use types::move_in::url::redirect;
use types::move_in::{Method, MoveIn, Stage};
use types::provider::{Provider, Resource};
use types::resource_operation::{OperationPhase, ResourceOperation};
use types::{ApiError, Code, Fault};

use crate::records::change::{Caller, Change};
use crate::records::cluster::hosts;
use crate::records::resources::{self, operation};
use crate::records::secrets;
use crate::records::state::Controller;

/// The app's current variables, in plain text.
pub(crate) fn variables(controller: &Controller, app: &App) -> Result<Map, ApiError> {
    let Some(id) = &app.release else { return Ok(Map::new()) };
    Ok(secrets::open(controller, controller.release(id.as_str())?.value)?.env)
}

/// The same with those of its process types, under names such as `DATABASE_URL of worker`.
pub(crate) fn all_variables(controller: &Controller, app: &App) -> Result<Map, ApiError> {
    let Some(id) = &app.release else { return Ok(Map::new()) };
    Ok(flattened(secrets::open(controller, controller.release(id.as_str())?.value)?))
}

pub(crate) fn flattened(Release { mut env, processes, .. }: Release) -> Map {
    for (kind, process) in processes {
        env.extend(process.env.into_iter().map(|(name, value)| (format!("{name} of {kind}"), value)));
    }
    env
}

/// Give a release in plain text the variables of a resource that was moved in.
pub(crate) fn switch(release: &mut Release, resource: &Resource) {
    release.env = with_resource(&release.env, &resource.env, &resource.replaces);
    release.processes.values_mut().for_each(|process| _ = redirect(&mut process.env, resource));
}

/// The name of the variable that gets a new datastore's URL.
fn main_variable(kind: Kind, new: &NewDatastore) -> String {
    format!("{}_URL", new.alias.as_deref().unwrap_or(kind.engine().variable_prefix))
}

/// The first state of the move that a request asks for, if it does.
pub(super) fn begin(
    controller: &Controller,
    (app, provider): (&App, &Provider),
    id: &str,
    new: &NewResourceOperation,
) -> Result<Option<(MoveIn, MoveInRecord)>, ApiError> {
    let Some(asked) = &new.move_in else { return Ok(None) };
    let kind =
        provider.built_in().ok_or_else(|| ApiError::invalid("the source", "is only for postgres, mysql and redis"))?;
    let main = check_app(controller, app, kind, &new.config)?;
    let mut source = asked.from.as_ref().map(|from| source_url(controller, app, &from.0)).transpose()?;
    let url = source.as_deref().map(DatabaseUrl::parse).transpose()?;
    url.as_ref().map_or(Ok(()), |url| check_source(url, kind))?;
    let env = all_variables(controller, app)?;
    check_variables(&env, &main, url.as_ref())?;
    if let Some((from, url)) = asked.from.as_ref().zip(url.as_ref()) {
        check_is_same_database(&env, &main, (&from.0, url))?;
    }
    secrets::seal_texts(controller, id, source.iter_mut())?;
    let now_ms = os::clock::wall().unix_millis();
    let progress = MoveIn {
        source: url.as_ref().map(DatabaseUrl::address).unwrap_or_default(),
        method: if url.is_some() { None } else { Some(Method::Dump) },
        stage: Stage::Checking,
        finish: asked.finish || url.is_none(),
        has_waited: false,
        job: None,
        activity: String::new(),
        error: None,
        notes: Vec::new(),
        retained_bytes: None,
        working_ms: now_ms,
        rehearsal_ms: None,
        restart_ms: 0,
        pause_ms: None,
        setback: None,
        has_left_slot: false,
        left_behind: Vec::new(),
    };
    let source = source.map(Confidential);
    let record = MoveInRecord { source, variable: main, serial: 1, stage_ms: now_ms, ..MoveInRecord::default() };
    Ok(Some((progress, record)))
}

/// Refuse a move that the app's variables do not fit. `main` is the one that gets the new URL.
pub(crate) fn check_variables(env: &Map, main: &str, source: Option<&DatabaseUrl>) -> Result<(), ApiError> {
    check_logins(env, main, source)?;
    source.map_or(Ok(()), |source| check_url_is_read(env, main, source))
}

/// Refuse to give `main` the copy of another database than its own. `from` is the source as it was given. Another address alone may be
/// that of a pool, so it counts only for a Redis that the app has under another name.
fn check_is_same_database(env: &Map, main: &str, (from, source): (&str, &DatabaseUrl)) -> Result<(), ApiError> {
    let Some(own) = env.get(main).and_then(|value| DatabaseUrl::parse(value).ok()) else { return Ok(()) };
    let is_other = match source.kind {
        Kind::Redis => env.contains_key(from) && (&own.host, own.port) != (&source.host, source.port),
        Kind::Postgres | Kind::Mysql => own.database != source.database,
    };
    if !is_other {
        return Ok(());
    }
    let text = format!("{main} leads to another database than the source, and the move would replace its value");
    Err(Fault::Conflict.error(text).hint(format!(
        "give the new database its own variables with --as NAME; if both lead to the same data, set {main} to the source's URL first"
    )))
}

/// Refuse a move after which the app would go on writing to the source, because it has only its host in a variable.
fn check_url_is_read(env: &Map, main: &str, source: &DatabaseUrl) -> Result<(), ApiError> {
    let naming = Vec::from_iter(env.iter().filter(|(name, value)| names_server(name, value, source)));
    let has_url = env.contains_key(main) || naming.iter().any(|(_, value)| DatabaseUrl::parse(value).is_ok());
    if naming.is_empty() || has_url {
        return Ok(());
    }
    let names = Vec::from_iter(naming.iter().map(|(name, _)| name.as_str())).join(", ");
    let text =
        format!("the app finds the source by {names}, which a move cannot change, so it would stay on the source");
    Err(Fault::Conflict.error(text).hint(format!("make the app read {main}, and set that to the source's URL first")))
}

/// Refuse a move that would give a variable of a restricted user all of the app's permissions.
fn check_logins(env: &Map, main: &str, source: Option<&DatabaseUrl>) -> Result<(), ApiError> {
    let names = other_logins(env, main, source);
    if names.is_empty() {
        return Ok(());
    }
    let text = format!(
        "the app logs in to the source as another user with {}, and the move would give that all of the app's permissions",
        names.join(", ")
    );
    Err(Fault::Conflict.error(text).hint(format!(
        "if it may have them, give it the value of {main}; otherwise unset it, and create a restricted login after the move, \
         as `slipway pg login add NAME --read-only` does"
    )))
}

/// Returns the name of the variable that gets the new URL.
fn check_app(controller: &Controller, app: &App, kind: Kind, config: &serde_json::Value) -> Result<String, ApiError> {
    // Both came in one release.
    hosts::need_placement(&controller.store, "moving a database in")?;
    if let Some(job) = hosts::controller_before(controller, PLACEMENT_FORMAT)? {
        let error = Fault::VersionsDiffer.error(format!("controller {job} has a version without moving a database in"));
        return Err(error.hint("finish the upgrade of the cluster first"));
    }
    if app.preview.is_some() {
        return Err(ApiError::invalid("the app", "is a preview, whose data is temporary"));
    }
    let new: Option<NewDatastore> = serde_json::from_value(config.clone()).unwrap_or_default();
    let new = new.unwrap_or_default();
    if new.fork.is_some() || new.fork_url.is_some() {
        return Err(ApiError::invalid("the source", "cannot be given for a fork"));
    }
    let name = main_variable(kind, &new);
    let moving = operation::moving(&controller.store, &app.id)?;
    if let Some(row) =
        resources::of_app(&controller.store, &app.id)?.iter().find(|row| row.value.env.contains_key(&name))
    {
        if let Some(other) = moving.iter().find(|other| other.resource == row.value.id) {
            return Err(operation::is_moving(other));
        }
        let error = Fault::NameTaken.error(format!("another resource of app {} has the variable {name}", app.name));
        return Err(error.hint(format!(
            "give the new one other names with --as NAME; if the old one has no data that you need, `slipway resource remove {:.8}` removes it",
            row.value.id.as_str()
        )));
    }
    Ok(name)
}

/// The URL itself, or the value of the app's variable with that name.
fn source_url(controller: &Controller, app: &App, from: &str) -> Result<String, ApiError> {
    if !from.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(from.to_owned());
    }
    let missing =
        || ApiError::invalid("the source", &format!("is no URL, no file, and no variable of app {}", app.name));
    variables(controller, app)?.remove(from).ok_or_else(missing)
}

fn check_source(url: &DatabaseUrl, kind: Kind) -> Result<(), ApiError> {
    if url.kind != kind {
        let error =
            ApiError::invalid("the source", &format!("is the URL of {}, not of {}", url.kind.as_str(), kind.as_str()));
        return Err(error.hint(format!("use `slipway resource add {}`", url.kind.as_str())));
    }
    if url.host == "localhost" || url.host.starts_with("127.") {
        let error = ApiError::invalid("the source", &format!("is {}, which in a job is that job itself", url.host));
        return Err(error.hint(format!(
            "give an address that the app can reach, or a dump; `slipway network open {}` opens a port of the hosts to the app",
            url.port
        )));
    }
    if kind != Kind::Redis && (url.database.is_empty() || url.user.is_empty()) {
        return Err(ApiError::invalid(
            "the source",
            "must name a user and a database: SCHEME://USER:PASSWORD@HOST/DATABASE",
        ));
    }
    Ok(())
}

/// Have a move finish as soon as its copy is ready.
pub(crate) fn finish(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    id: &str,
) -> Result<ResourceOperation, ApiError> {
    let (operation, _) = controller.writer.commit(caller, || {
        let app = controller.app(app)?.value;
        let row = RESOURCE_OPERATIONS.get(&controller.store, &[app.id.as_str(), id])?;
        let mut record = row.ok_or_else(|| ApiError::not_found("resource operation", id))?.value;
        let is_open = record.operation.phase == OperationPhase::Moving && record.operation.error.is_none();
        match &mut record.operation.move_in {
            // A retry after a lost response.
            Some(progress) if progress.finish => Ok((Change::new(), record.operation)),
            Some(progress) if is_open => {
                (progress.finish, progress.setback) = (true, None);
                Ok((operation::enter(Change::new(), record.clone(), OperationPhase::Moving), record.operation))
            }
            _ => Err(ApiError::new(Code::Conflict, format!("operation {id:.8} is not moving a database in"))),
        }
    })?;
    Ok(operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_database_does_not_take_the_variable_of_the_first() {
        let is_refused = |own: &str, from: &str, source: &str| {
            let env = Map::from([("MAIN_URL".to_owned(), own.to_owned()), ("OTHER_URL".to_owned(), source.to_owned())]);
            check_is_same_database(&env, "MAIN_URL", (from, &DatabaseUrl::parse(source).unwrap())).is_err()
        };
        assert!(is_refused("postgres://u:p@one/main", "OTHER_URL", "postgres://u:p@one/ledger"));
        assert!(!is_refused("postgres://u:p@pool:6432/main", "OTHER_URL", "postgres://u:p@one/main"));
        assert!(is_refused("redis://:p@one:6379", "OTHER_URL", "redis://:p@two:6379"));
        assert!(!is_refused("redis://:p@inside:6379", "redis://:p@outside:6379", "redis://:p@outside:6379"));
    }
}
