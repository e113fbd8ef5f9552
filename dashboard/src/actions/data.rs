//! The actions on databases and volumes.

use std::time::Duration;

use api::controller::{self as endpoints, DatastoreChange, NewDatastore, NewResourceOperation, Rows, Tool};
use api::host::{NewSnapshot, StackProgress, VolumeProgress};
use os::clock::WallTime;
use serde_json::{Value, json};
use types::resource_operation::ResourceAction;
use types::stack::Distribution;
use types::{ApiError, Code, Fault};

use super::create::interrupted;
use crate::core::form::Form;
use crate::pages::data::Database;
use crate::reply::{Outcome, Progress};
use crate::request::Request;

/// The time for which a form follows a restore. A large database can take hours.
const RESTORE_WAIT: Duration = Duration::from_mins(10);
const RESTORE_POLL: Duration = Duration::from_millis(250);

pub(super) fn add(request: &Request<'_>, form: &Form, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    let provider = request.api.call(&endpoints::PROVIDER, &[form.required("provider")?], &())?;
    let given = |name| Some(form.text(name).to_owned()).filter(|text| !text.is_empty());
    let settings = NewDatastore { plan: given("plan"), alias: given("alias"), ..NewDatastore::default() };
    // The first datastore of a kind needs its programs, which takes longer than the controller waits.
    let layers = provider.built_in().map(|kind| settings.layers(kind)).transpose()?.unwrap_or_default();
    let api = request.api.clone().timeout(None);
    for layer in layers.iter().flatten() {
        let query = [("distribution", Distribution::CURRENT.as_str())];
        for step in api.lines(&endpoints::STACK_LAYER, &[&layer.to_string()], &query, &())? {
            if let StackProgress::Step(step) = step? {
                progress.line(&format!("{}: {step}", layer.label()));
            }
        }
    }
    let config = [("plan", settings.plan), ("alias", settings.alias)].into_iter();
    let config = Value::from_iter(config.filter_map(|(name, value)| Some((name, value?))));
    start(request, ResourceAction::Add, [provider.id.as_str(), ""], config)?;
    Ok(Outcome::Go(format!("Adding {}", provider.name), format!("/apps/{}/databases", request.param(0))))
}

fn start(
    request: &Request<'_>,
    action: ResourceAction,
    [provider, resource]: [&str; 2],
    config: Value,
) -> Result<(), ApiError> {
    let new = NewResourceOperation {
        move_in: None,
        id: os::entropy::uuid(),
        action,
        provider: provider.into(),
        resource: resource.into(),
        config,
    };
    request.api.call(&endpoints::RESOURCE_OPERATION_START, &[request.param(0)], &new)?;
    Ok(())
}

pub(super) fn remove(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let database = Database::find(request)?;
    form.confirm(&database.name())?;
    start(request, ResourceAction::Remove, database.params(), Value::Null)?;
    Ok(Outcome::Go(format!("Removing {}", database.name()), format!("/apps/{}/databases", request.param(0))))
}

fn run_tool(request: &Request<'_>, database: &Database, tool: Tool) -> Result<Rows, ApiError> {
    Ok(request.api.clone().timeout(None).call(&endpoints::DATASTORE_TOOL, &database.params(), &tool)?)
}

/// The sessions or the slow queries. They have the text of queries, so each look is in the audit log.
pub(super) fn report(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let tool = if request.param(2) == "slow" { Tool::Slow } else { Tool::Sessions };
    let database = Database::find(request)?;
    let since = form.text("since");
    let query: &[_] = if since.is_empty() { &[] } else { &[("since", since)] };
    let api = request.api.clone().timeout(None);
    let table = api.call_query(&endpoints::DATASTORE_TOOL, &database.params(), query, &tool)?;
    Ok(Outcome::Show("rows", json!({ "table": table })))
}

pub(super) fn back_up(request: &Request<'_>, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    let database = Database::find(request)?;
    progress.line("Creating a backup");
    run_tool(request, &database, Tool::Backup)?;
    Ok(Outcome::Done(format!("Backed up {}", database.name())))
}

pub(super) fn restore(
    request: &Request<'_>,
    form: &Form,
    progress: &mut Progress<'_, '_>,
) -> Result<Outcome, ApiError> {
    let database = Database::find(request)?;
    form.confirm(&database.name())?;
    let time = calendar::moment::parse(form.required("time")?)
        .map_err(|error| ApiError::invalid("the time", &error.to_string()))?
        .time;
    if time > os::clock::wall() {
        return Err(
            ApiError::new(Code::Validation, format!("{time} is in the future")).hint("a time without a zone is UTC")
        );
    }
    let view = database.status(request)?.view;
    // A restore that must fail would stop a working database. One that is down cannot be asked, and has nothing to lose.
    if view.serving().is_some() {
        let backups = run_tool(request, &database, Tool::Backups)?.rows;
        let ends = || backups.iter().filter_map(|row| WallTime::parse(row.first()?));
        if ends().all(|end| end > time) {
            let hint = ends()
                .min()
                .map_or("create a backup first".to_owned(), |first| format!("the earliest time is {first}"));
            return Err(Fault::DatastoreFailed.error(format!("there is no backup from before {time}")).hint(hint));
        }
        let epoch_ms = view.state.as_ref().map_or(0, |state| state.epoch);
        if !view.wanted.kind.engine().has_log || ends().all(|end| end.unix_millis() < epoch_ms) {
            progress.line("Creating a backup, so that this can be undone");
            request.api.call_query(
                &endpoints::DATASTORE_TOOL,
                &database.params(),
                &[("before_restore", &time.to_string())],
                &Tool::Summary,
            )?;
            run_tool(request, &database, Tool::Backup)?;
        }
    }
    let now = os::clock::wall();
    let restore = DatastoreChange::Restore(time.to_string());
    request.api.call_query(&endpoints::DATASTORE_CHANGE, &database.params(), &[("back_up", "1")], &restore)?;
    progress.line(&format!("Restoring to {time}"));
    let deadline = os::clock::now().after(RESTORE_WAIT);
    while os::clock::now() < deadline && progress.write("") {
        let view = match database.status(request) {
            Ok(status) => status.view,
            Err(error) if error.retryable => break,
            Err(error) => return Err(error),
        };
        if view.open_request().is_none() {
            if let Some(why) = view.state.as_ref().and_then(|state| state.refusal.as_ref()) {
                return Err(Fault::DatastoreFailed.error(format!("{}: {}", database.name(), os::text::plain(why))));
            }
            if view.serving().is_some() {
                let undo = WallTime::from_unix_millis(view.undo_ms(now.unix_millis()));
                return Ok(Outcome::Done(format!("Restored to {time}. To undo that, restore to {undo}")));
            }
        }
        os::clock::pause(RESTORE_POLL);
    }
    Ok(Outcome::Done(format!(
        "The restore to {time} was requested, and its outcome is not known yet. To return to the data from before it, restore to {now}"
    )))
}

pub(super) fn snapshot(request: &Request<'_>, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    let params = [request.param(0), request.param(1)];
    for step in request.api.lines(&endpoints::SNAPSHOT_CREATE, &params, &[], &NewSnapshot::default())? {
        match step? {
            VolumeProgress::Snapshot(snapshot) => {
                return Ok(Outcome::Done(format!("Created snapshot {}", snapshot.name)));
            }
            _ => _ = progress.write(""),
        }
    }
    Err(interrupted())
}

pub(super) fn delete_volume(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    form.confirm(request.param(1))?;
    request.api.call(&endpoints::VOLUME_DELETE, &[request.param(0), request.param(1)], &())?;
    Ok(Outcome::Done(format!("Deleted volume {}", request.param(1))))
}
