//! The rows from which routers check the login in front of an app.

use api::dashboard::LOGINS;
use store_client::StoreClient;
use types::access::Principal;
use types::app::App;
use types::login::{LoginCredential, LoginProof, LoginRow};
use types::{ApiError, UserId};

use crate::records::change::Change;
use crate::records::cluster::hosts;

/// The first parts of the rows' ids.
pub(crate) const DASHBOARD: &str = "dashboard";
pub(crate) const APPS: &str = "apps";
pub(crate) const CREDENTIALS: &str = "credentials";

/// The owner of the credentials that no user has.
const TEAM: &str = "team";

/// Refuse a login while a router of an earlier version would ignore it.
pub(crate) fn check_hosts(store: &StoreClient) -> Result<(), ApiError> {
    hosts::need_users(store, "logins for apps")
}

/// Add the row of an app to the change that gives it a route with a login.
pub(crate) fn put_app(change: Change, app: &App) -> Change {
    change.put_once(LOGINS.key(&[APPS, app.id.as_str()]), LOGINS.encode(&LoginRow::App(app.into())))
}

/// Add the removal of a user's rows to the change that removes the user. That does not wait for a leader.
pub(crate) fn remove_user(change: Change, user: &UserId) -> Change {
    change.with(|txn| txn.delete_prefix(&LOGINS.key(&[CREDENTIALS, user.as_str(), ""])))
}

/// The id and the row of a credential.
pub(crate) fn credential(id: &str, holder: Principal, expires_ms: u64, proof: LoginProof) -> (String, LoginRow) {
    let ownership = holder.origin.ownership;
    let ends = [expires_ms, holder.ends_ms].into_iter().filter(|end| *end > 0).chain(holder.origin.lapses_ms);
    let name = match ownership.user {
        Some(user) => user,
        None if holder.name.contains(' ') => holder.name,
        None => format!("host {}", holder.name),
    };
    let name = os::text::printable(&name, 300).trim().to_owned();
    let row = LoginCredential { id: id.to_owned(), name, grant: holder.grant, expires_ms: ends.min(), proof };
    let owner = ownership.user_id.as_ref().map_or(TEAM, UserId::as_str);
    (format!("{CREDENTIALS}/{owner}/{id}"), LoginRow::Credential(row))
}
