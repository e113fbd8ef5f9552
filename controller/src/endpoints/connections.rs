//! Endpoints for an app's connection to a git repository. The git receiver polls it, and deploys.

use api::controller::{
    self as endpoints, Approval, Connection, ConnectionChange, ConnectionRecord, ConnectionState, Connector, Deleted,
    Hold,
};
use api::objects::{APPS, CONNECTION_STATES, CONNECTIONS};
use api::receiver;
use appspec::next_release::running_commit;
use rpc_server::Service;
use rpc_server::serve::Call;
use types::access::{Grant, Principal, Role};
use types::app::App;
use types::{ApiError, Code, Fault};

use crate::changes::deployments::queue;
use crate::endpoints::github;
use crate::records::change::{By, Change, json};
use crate::records::state::Controller;
use crate::records::{audit, connections};

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    github::with_endpoints(service)
        .on(&endpoints::CONNECTION_TOKEN, |c, call, ()| github::token(c, &find(c, call)?.1))
        .on(&endpoints::CONNECTION, |c, call, ()| show(c, call))
        .on(&endpoints::CONNECTION_SET, |c, call, body| set(c, call, &github::complete(c, call, &body)?))
        .on(&endpoints::CONNECTION_DELETE, |c, call, ()| delete(c, call))
        .on(&endpoints::CONNECTION_SYNC, |c, call, ()| sync(c, call))
        .on(&endpoints::CONNECTION_WEBHOOK, |c, call, ()| add_webhook(c, call))
        .on(&endpoints::CONNECTION_PAUSE, |c, call, ()| pause(c, call))
        .on(&endpoints::CONNECTION_RESUME, |c, call, ()| resume(c, call))
        .on(&endpoints::CONNECTION_APPROVE, |c, call, body| approve(c, call, &body))
        .on(&endpoints::CONNECTION_STATE_SET, |c, call, body| set_state(c, call, &body))
        .on(&endpoints::CONNECTION_RECORDS, |c, call, ()| records(c, call))
}

/// The app that the path names, with its sealed connection.
fn find(controller: &Controller, call: &Call) -> Result<(App, ConnectionRecord), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let row = CONNECTIONS.get(&controller.store, &[app.id.as_str()])?.ok_or_else(|| {
        let error = ApiError::new(Code::NotFound, format!("app {} is not connected to a repository", app.name));
        error.hint("`slipway repo connect URL` connects it")
    })?;
    let mut record = row.value;
    forge::separate_login(&mut record);
    Ok((app, record))
}

fn show(controller: &Controller, call: &Call) -> Result<Connection, ApiError> {
    let (app, record) = find(controller, call)?;
    let has_own_webhook = !record.settings.github_app;
    let shows_secret =
        has_own_webhook && call.by().grant.allows(Role::AppAdmin, &app) && call.query("values") != Some("no");
    if shows_secret {
        audit::read(controller, call, &app.id, "the webhook secret");
    }
    let opened = shows_secret.then(|| connections::opened(controller, record.clone())).transpose()?;
    let state = connections::state(&controller.store, &record)?;
    Ok(Connection {
        has_token: record.has_token(),
        deploy_key: forge::Remote::parse(&record.settings.url)?.is_ssh().then(|| record.public_key.clone()),
        webhook_url: github::webhook_url(
            controller,
            if has_own_webhook { app.id.as_str() } else { receiver::GITHUB_HOOK },
        )?,
        webhook_secret: opened.map(|record| record.webhook_secret),
        hold: hold(controller, &app, &record, &state)?,
        connected_by: record.connector.map(|connector| connector.name),
        state,
        settings: record.settings,
    })
}

/// The hold follows from the app's code, so it covers every way in which that can be replaced.
fn hold(
    controller: &Controller,
    app: &App,
    record: &ConnectionRecord,
    state: &ConnectionState,
) -> Result<Option<Hold>, ApiError> {
    let coming = queue::of(controller, app)?.coming().or(app.release.as_ref()).cloned();
    let release = coming.map(|id| controller.release(id.as_str())).transpose()?;
    Ok(record.hold(state, release.as_ref().and_then(|row| running_commit(&row.value))))
}

fn pause(controller: &Controller, call: &Call) -> Result<Connection, ApiError> {
    update(controller, call, |_, record| {
        record.paused_by.get_or_insert_with(|| call.by().name.clone());
        Ok(())
    })
}

fn resume(controller: &Controller, call: &Call) -> Result<Connection, ApiError> {
    update(controller, call, |app, record| {
        let state = connections::state(&controller.store, record)?;
        let is_replaced = hold(controller, app, record, &state)?.is_some_and(|hold| hold.replaced.is_some());
        record.resumes += u64::from(is_replaced || has_held_service(controller, app)?);
        record.paused_by = None;
        Ok(())
    })
}

/// Whether the app is the own one of a project with a service that was rolled back.
fn has_held_service(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    let Some(project) = types::compose::home_of(app) else { return Ok(false) };
    let cluster = crate::operations::compose::observe::cluster(controller, project, None)?;
    Ok(cluster.services().any(|(_, member)| member.is_held()))
}

fn update(
    controller: &Controller,
    call: &Call,
    edit: impl Fn(&App, &mut ConnectionRecord) -> Result<(), ApiError>,
) -> Result<Connection, ApiError> {
    let (app, _) = controller.writer.commit(call, || {
        let (app, record) = find(controller, call)?;
        let mut record = connections::opened(controller, record)?;
        edit(&app, &mut record)?;
        Ok((connections::put(controller, record)?, app))
    })?;
    connections::announce(controller, &app);
    show(controller, call)
}

fn set(controller: &Controller, call: &Call, change: &ConnectionChange) -> Result<Connection, ApiError> {
    let (app, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        crate::changes::previews::settings::check_ordinary(&app, "be connected to a repository")?;
        let old = CONNECTIONS.get(&controller.store, &[app.id.as_str()])?;
        let old = old.map(|row| connections::opened(controller, row.value)).transpose()?;
        let connector = connector(controller, call, &app, old.as_ref().filter(|_| change.url.is_none()))?;
        let mut record = ConnectionRecord { connector, ..forge::configure(&app, old, change)? };
        if call.flag("webhook") && !record.has_api() {
            return Err(lacks_api("add --token, and --forge with gitea, github or gitlab"));
        }
        if change.url.is_some() && change.poll_s.is_none() && types::route::is_localhost(&controller.domain()?) {
            forge::poll_without_webhooks(&mut record);
        }
        Ok((connections::put(controller, record)?, app))
    })?;
    connections::announce(controller, &app);
    show(controller, call)
}

/// The permissions of a project's file after a change of its connection. Whoever names the repository chooses the file, and so gives
/// it theirs. Another change, which leaves `old` in place, can only lower them.
fn connector(
    controller: &Controller,
    call: &Call,
    app: &App,
    old: Option<&ConnectionRecord>,
) -> Result<Option<Connector>, ApiError> {
    let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    if types::compose::home_of(app).is_none() && release.is_some_and(|row| !row.value.artifacts.is_empty()) {
        return Ok(None);
    }
    let Principal { name, grant, ends_ms, origin } = call.by().clone();
    let grant = grant.capped(Role::AppAdmin);
    Ok(match old.map(|old| old.connector.clone()) {
        None => Some(Connector { name, grant, ends_ms, origin }),
        Some(Some(old)) if !grant.includes(&old.grant) => {
            let apps = if old.grant.apps.is_empty() { grant.apps } else { &grant.apps & &old.grant.apps };
            // No apps would mean all.
            let apps = apps.into_iter().chain([app.id.clone()]).collect();
            Some(Connector { name, grant: Grant { apps, ..old.grant }, ..old })
        }
        Some(old) => old,
    })
}

fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (app, _) = controller.writer.commit(call, || {
        let (app, record) = find(controller, call)?;
        let id = [app.id.as_str()];
        let change = Change::new().with(|txn| txn.delete(&CONNECTIONS.key(&id)).delete(&CONNECTION_STATES.key(&id)));
        Ok((change.tell(Some(&app.id), "connection_deletion", id[0], json(&record.settings)), app))
    })?;
    connections::announce(controller, &app);
    Ok(Deleted { id: app.id.to_string(), ..Deleted::default() })
}

fn sync(controller: &Controller, call: &Call) -> Result<Connection, ApiError> {
    let (app, _) = find(controller, call)?;
    audit::note(controller, call, Some(&app.id), "poll of the repository".to_owned());
    let query = [("wait", "1"), ("retry", "1")];
    connections::notify(controller, &app, &query[..=usize::from(call.flag("retry"))])?;
    show(controller, call)
}

fn lacks_api(hint: &str) -> ApiError {
    Fault::Validation.error("a webhook is added through the forge's API, which needs its kind and a token").hint(hint)
}

fn add_webhook(controller: &Controller, call: &Call) -> Result<Connection, ApiError> {
    let ((app, record), connection) = (find(controller, call)?, show(controller, call)?);
    if record.settings.github_app {
        return Ok(connection);
    } else if !record.has_api() {
        return Err(lacks_api("store them: slipway repo set --forge gitea --token --webhook"));
    }
    audit::note(controller, call, Some(&app.id), "addition of the repository's webhook".to_owned());
    let client = rpc::Client::service(&controller.run_dir, receiver::SERVICE);
    client.call(&receiver::WEBHOOK_ADD, &[app.id.as_str()], &connection.webhook_url)?;
    Ok(connection)
}

fn approve(controller: &Controller, call: &Call, approval: &Approval) -> Result<Connection, ApiError> {
    let (app, _) = controller.writer.commit(call, || {
        let (app, record) = find(controller, call)?;
        let state = connections::state(&controller.store, &record)?;
        let mut record = connections::opened(controller, record)?;
        record.approved = forge::approve(&record.approved, &state, approval)?;
        let subject = format!("#{} {}", approval.pull_request, approval.commit);
        Ok((connections::put(controller, record)?.tell(Some(&app.id), "approval", &subject, json(approval)), app))
    })?;
    connections::announce(controller, &app);
    show(controller, call)
}

fn set_state(controller: &Controller, call: &Call, state: &ConnectionState) -> Result<(), ApiError> {
    let stored = controller.writer.commit(By::Platform, || {
        let (app, record) = find(controller, call)?;
        if record.id != state.connection {
            return Err(ApiError::new(Code::PreconditionFailed, "the connection has changed"));
        }
        let id = app.id.as_str();
        let change = Change::new().with(|txn| CONNECTION_STATES.put_in(txn, &[id], state));
        Ok((change.tell(Some(&app.id), "connection_state", id, json(&state.branch)), ()))
    });
    stored.map(drop)
}

fn records(controller: &Controller, call: &Call) -> Result<Vec<ConnectionRecord>, ApiError> {
    let store = &controller.store;
    let rows = match call.query("app") {
        Some(app) => CONNECTIONS.get(store, &[app])?.into_iter().collect(),
        None => CONNECTIONS.select(store, Some)?,
    };
    let mut records = Vec::new();
    if api::objects::is_paused(store)? {
        return Ok(records);
    }
    for row in rows {
        // An app in the trash keeps its connection.
        if APPS.get(store, &[&row.id])?.is_some() {
            records.push(connections::opened(controller, row.value)?);
        }
    }
    if records.iter().any(|record| record.settings.github_app)
        && let Some(app) = crate::records::github::opened(controller)?
    {
        let own = records.iter_mut().filter(|record| record.settings.github_app);
        own.for_each(|record| record.webhook_secret.clone_from(&app.webhook_secret));
    }
    Ok(records)
}
