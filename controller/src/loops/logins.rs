//! Keeps the rows from which routers check logins in step with users, tokens and sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use api::dashboard::{LOGINS, OIDC, SESSIONS};
use api::objects::TOKENS;
use api::users::USERS;
use store_client::StoreClient;
use types::login::{LoginProof, LoginRow};
use types::{ApiError, AppId, Code};

use crate::records::change::{By, Change};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{credentials, dashboard, logins, routes, sessions};

/// The shortest interval between rounds.
const GAP: Duration = Duration::from_millis(500);

/// The longest one. It bounds the delay of changes that no watch sees: expiry, the apps of a project, the dashboard's address.
const INTERVAL: Duration = Duration::from_secs(30);

/// The rows in one transaction.
const ROWS_PER_CHANGE: usize = 20;

/// Follow the credentials until the term ends.
pub(crate) fn run(controller: &Controller) {
    let apps = LOGINS.key(&[logins::APPS, ""]);
    let prefixes = [apps.as_str(), TOKENS.prefix(), SESSIONS.prefix(), USERS.prefix(), OIDC.prefix()];
    let Ok(changed) = controller.store.changed(&prefixes, &controller.shutdown) else { return };
    while !controller.shutdown.asked() {
        let outcome = round(controller);
        controller.shutdown.wait_for(GAP);
        match outcome {
            Ok(()) => drop(changed.wait(INTERVAL)),
            Err(error) => log::warn!(error:% = error; "logins not updated; retrying"),
        }
    }
}

/// The row of an app that still has a route with a login.
fn app_row(store: &StoreClient, id: &AppId) -> Result<Option<LoginRow>, ApiError> {
    let Some(app) = find_app_by_id(store, id)?.map(|row| row.value) else { return Ok(None) };
    Ok(routes::of_app(store, &app)?.iter().any(|route| route.policy.login).then(|| LoginRow::App((&app).into())))
}

fn write(change: Change, id: &str, row: Option<&LoginRow>) -> Change {
    let parts = Vec::from_iter(id.split('/'));
    change.with(|txn| match row {
        Some(row) => LOGINS.put_in(txn, &parts, row),
        None => txn.delete(&LOGINS.key(&parts)),
    })
}

fn round(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut stored = BTreeMap::from_iter(LOGINS.select(store, |row| Some((row.id, row.value)))?);
    let mut has_apps = false;
    for row in stored.values() {
        let LoginRow::App(app) = row else { continue };
        let current = app_row(store, &app.id)?;
        has_apps |= current.is_some();
        if current.as_ref() != Some(row) {
            // It is read again, because a request may just have given the app a login.
            let id = logins::app_id(&app.id);
            let update = || Ok((write(Change::new(), &id, app_row(store, &app.id)?.as_ref()), ()));
            controller.writer.commit(By::Platform, update)?;
        }
    }
    stored.retain(|_, row| !matches!(row, LoginRow::App(_)));
    let wanted = if has_apps { wanted(controller, &stored)? } else { BTreeMap::new() };
    let gone = stored.keys().filter(|id| !wanted.contains_key(*id)).map(|id| (id, None));
    let changed = wanted.iter().filter(|(id, row)| stored.get(*id) != Some(row)).map(|(id, row)| (id, Some(row)));
    for part in Vec::from_iter(gone.chain(changed)).chunks(ROWS_PER_CHANGE) {
        let change = || part.iter().fold(Change::new(), |change, (id, row)| write(change, id, *row));
        controller.writer.commit(By::Platform, || Ok((change(), ())))?;
    }
    Ok(())
}

/// The dashboard's address, the tokens that work, and those of the stored sessions that have not ended.
fn wanted(
    controller: &Controller,
    stored: &BTreeMap<String, LoginRow>,
) -> Result<BTreeMap<String, LoginRow>, ApiError> {
    let store = &controller.store;
    let mut rows = BTreeMap::new();
    match dashboard::address(controller) {
        Err(error) if error.code == Code::NotFound => {}
        address => drop(rows.insert(logins::DASHBOARD.to_owned(), LoginRow::Dashboard(address?.origin))),
    }
    for row in TOKENS.scan(store) {
        let row = row?;
        match credentials::of_token(store, &row.value) {
            Err(error) if error.code == Code::Unauthorized => {}
            holder => rows.extend([logins::credential(&row.id, holder?, 0, LoginProof::Digest(row.value.proof))]),
        }
    }
    for row in stored.values() {
        if let LoginRow::Credential(known) = row
            && matches!(known.proof, LoginProof::PublicKey(_))
            && let Some(session) = SESSIONS.get(store, &[&known.id])?
            && let Some(holder) = sessions::user(store, &session.value)?
        {
            rows.extend([logins::credential(&known.id, holder, session.value.expires_ms, known.proof.clone())]);
        }
    }
    Ok(rows)
}
