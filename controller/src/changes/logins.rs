//! Derives the rows from which routers check logins, from users, tokens and sessions.
//!
//! The leader's loop and the barrier of any controller do this at the same time. Each row is therefore derived again inside the change
//! that writes it, which fails if another change comes between.

use api::dashboard::{LOGINS, OIDC, SESSIONS};
use api::indexes::PROJECT_APPS;
use api::objects::{APP_NAMES, APPS, ROUTES, TOKENS, TokenRecord};
use api::users::USERS;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::barrier::Fingerprint;
use types::login::{LoginProof, LoginRow};
use types::{ApiError, AppId, Code};

use crate::records::change::{By, Change};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{credentials, dashboard, logins, routes, sessions};

/// The rows in one transaction.
const ROWS_PER_CHANGE: usize = 20;

/// The state of the tables from which the rows were last derived.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    of_apps: Fingerprint,
    of_credentials: Fingerprint,
}

/// Bring all rows up to date.
pub(crate) fn update(controller: &Controller) -> Result<(), ApiError> {
    let has_apps = update_apps(controller)?;
    update_credentials(controller, has_apps)
}

/// Bring the rows up to date that the changes so far can affect. `inputs` is the state at the last call.
pub(crate) fn update_changed(controller: &Controller, inputs: &mut Inputs) -> Result<(), ApiError> {
    let store = &controller.store;
    if LOGINS.count(store, &[logins::APPS])? == 0 {
        return Ok(());
    }
    if let Some(changed) = store.compare(&[APPS.prefix(), ROUTES.prefix()], &inputs.of_apps)? {
        update_apps(controller)?;
        inputs.of_apps = changed;
    }
    // The routes have the dashboard's address, and the names and the index have the apps of projects.
    let prefixes = [
        TOKENS.prefix(),
        SESSIONS.prefix(),
        USERS.prefix(),
        OIDC.prefix(),
        ROUTES.prefix(),
        APP_NAMES.prefix(),
        PROJECT_APPS.prefix(),
    ];
    if let Some(changed) = store.compare(&prefixes, &inputs.of_credentials)? {
        update_credentials(controller, true)?;
        inputs.of_credentials = changed;
    }
    Ok(())
}

/// Returns whether any app has a login.
fn update_apps(controller: &Controller) -> Result<bool, ApiError> {
    let store = &controller.store;
    let mut has_apps = false;
    for row in LOGINS.list(store, &[logins::APPS])?.0 {
        let LoginRow::App(app) = &row.value else { continue };
        let current = app_row(store, &app.id)?;
        has_apps |= current.is_some();
        if current.as_ref() != Some(&row.value) {
            let update = || Ok((write(Change::new(), &row.id, app_row(store, &app.id)?.as_ref()), ()));
            controller.writer.commit(By::Platform, update)?;
        }
    }
    Ok(has_apps)
}

/// The row of an app that still has a login.
fn app_row(store: &StoreClient, id: &AppId) -> Result<Option<LoginRow>, ApiError> {
    let Some(app) = find_app_by_id(store, id)?.map(|row| row.value) else { return Ok(None) };
    let has_login = app.visitors.login || routes::of_app(store, &app)?.iter().any(|route| route.policy.login);
    Ok(has_login.then(|| LoginRow::App((&app).into())))
}

fn write(change: Change, id: &str, row: Option<&LoginRow>) -> Change {
    let parts = Vec::from_iter(id.split('/'));
    change.with(|txn| match row {
        Some(row) => LOGINS.put_in(txn, &parts, row),
        None => txn.delete(&LOGINS.key(&parts)),
    })
}

/// While an app has a login, the rows have the dashboard's address, the tokens that work, and the sessions that have signed in to an
/// app and have not ended.
fn update_credentials(controller: &Controller, has_apps: bool) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut stored = LOGINS.select(store, |row| Some((row.id, row.value)))?.into_iter().into_map();
    stored.retain(|_, row| !matches!(row, LoginRow::App(_)));
    let mut wanted = Vec::new();
    if has_apps {
        wanted.extend(dashboard_row(controller)?);
        for row in TOKENS.scan(store) {
            wanted.extend(token_row(store, row?.value)?);
        }
        for row in stored.values() {
            wanted.extend(session_row(store, row)?);
        }
    }
    let wanted = wanted.into_iter().into_map();
    let ids = stored.keys().chain(wanted.keys()).filter(|id| stored.get(*id) != wanted.get(*id));
    for part in Vec::from_iter(ids.into_set()).chunks(ROWS_PER_CHANGE) {
        controller.writer.commit(By::Platform, || {
            let has_apps = LOGINS.count(store, &[logins::APPS])? > 0;
            let mut change = Change::new();
            for id in part {
                let row = if has_apps { derive(controller, id)? } else { None };
                change = write(change, id, row.as_ref());
            }
            Ok((change, ()))
        })?;
    }
    Ok(())
}

/// The row that belongs under an id now.
fn derive(controller: &Controller, id: &str) -> Result<Option<LoginRow>, ApiError> {
    let store = &controller.store;
    let parts = Vec::from_iter(id.split('/'));
    let derived = if id == logins::DASHBOARD {
        dashboard_row(controller)?
    } else if let Some(token) = TOKENS.get(store, &parts[parts.len() - 1..])? {
        token_row(store, token.value)?
    } else if let Some(stored) = LOGINS.get(store, &parts)? {
        session_row(store, &stored.value)?
    } else {
        None
    };
    // The id changes with the credential's owner.
    Ok(derived.filter(|(own, _)| own == id).map(|(_, row)| row))
}

fn dashboard_row(controller: &Controller) -> Result<Option<(String, LoginRow)>, ApiError> {
    match dashboard::address(controller) {
        Err(error) if error.code == Code::NotFound => Ok(None),
        address => Ok(Some((logins::DASHBOARD.to_owned(), LoginRow::Dashboard(address?.origin)))),
    }
}

fn token_row(store: &StoreClient, record: TokenRecord) -> Result<Option<(String, LoginRow)>, ApiError> {
    match credentials::of_token(store, &record) {
        Err(error) if error.code == Code::Unauthorized => Ok(None),
        holder => Ok(Some(logins::credential(record.token.id.as_str(), holder?, 0, LoginProof::Digest(record.proof)))),
    }
}

/// Only the stored row has the key with which a session proves itself.
fn session_row(store: &StoreClient, stored: &LoginRow) -> Result<Option<(String, LoginRow)>, ApiError> {
    if let LoginRow::Credential(known) = stored
        && matches!(known.proof, LoginProof::PublicKey(_))
        && let Some(session) = SESSIONS.get(store, &[&known.id])?
        && let Some(holder) = sessions::user(store, &session.value)?
    {
        return Ok(Some(logins::credential(&known.id, holder, session.value.expires_ms, known.proof.clone())));
    }
    Ok(None)
}
