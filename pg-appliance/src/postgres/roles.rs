//! Logins and extensions. All of a tenant's objects belong to one role that cannot log in, so that logins can be added and removed.

use types::datastore::{LoginAccess, View};

use super::server::Server;
use super::sql::Session;
use super::{APP, READER, REPLICATOR};
use crate::error::Result;
use crate::site::Site;

const LARGE_OBJECTS: &str = include_str!("sql/large_objects.sql");

/// The name, password and access of every login that tenants may use.
pub(super) fn logins(site: &Site, view: &View) -> Vec<(String, String, LoginAccess)> {
    let secret = &site.options.secret.0;
    let writers = site.logins(view).into_iter().map(|(user, password)| (user, password, LoginAccess::ReadWrite));
    let readers = view.wanted.logins.iter().map(|number| api::datastore::reader(secret, *number));
    let readers = readers.map(|(user, password)| (user, password, LoginAccess::ReadOnly));
    let named = view.wanted.postgres.logins.iter();
    let named =
        named.map(|(name, login)| (name.clone(), api::datastore::login_password(secret, name, login), login.access));
    writers.chain(readers).chain(named).collect()
}

/// A digest of the desired state. The last one applied is recorded in the database itself, so it follows replication
/// and restores.
fn mark(site: &Site, view: &View) -> String {
    let wanted = &view.wanted;
    site.password(&format!(
        "{:?}{:?}{:?}{}{LARGE_OBJECTS}",
        wanted.logins,
        wanted.extensions,
        wanted.postgres.logins,
        include_str!("sql/roles.sql")
    ))
}

pub(super) fn is_applied(site: &Site, server: &mut Server, view: &View) -> Result<bool> {
    Ok(server.query(&format!("select shobj_description('{REPLICATOR}'::regrole, 'pg_authid')"))?.first()
        == mark(site, view))
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn grant(role: &str, access: LoginAccess) -> String {
    let (member_of, setting, replication) = match access {
        LoginAccess::ReadWrite => (APP, format!("role = {APP}"), "noreplication"),
        LoginAccess::ReadOnly => (READER, "default_transaction_read_only = on".to_owned(), "noreplication"),
        LoginAccess::Replication => (READER, "default_transaction_read_only = off".to_owned(), "replication"),
    };
    format!("grant {member_of} to {role}; alter role {role} set {setting}; alter role {role} {replication};")
}

pub(super) fn apply(site: &Site, server: &mut Server, view: &View) -> Result<()> {
    if is_applied(site, server, view)? {
        return Ok(());
    }
    // A user could keep an old password by starting to change it and never committing.
    let mut sql = format!(
        "select pg_terminate_backend(pid) from pg_locks where relation = 'pg_authid'::regclass and mode = 'RowExclusiveLock'; \
         set local client_min_messages = error; set local log_min_messages = log; {} alter role {REPLICATOR} password '{}';",
        include_str!("sql/roles.sql"),
        site.password(REPLICATOR)
    );
    let logins = logins(site, view);
    let own = format!("'postgres', '{REPLICATOR}', '{APP}', '{READER}'");
    let known =
        server.query(&format!("select rolname from pg_roles where rolname !~ '^pg_' and rolname not in ({own})"))?;
    let known = known.rows.concat();
    for name in &known {
        let role = quoted(name);
        sql += &format!("revoke {APP}, {READER} from {role}; alter role {role} nologin noreplication password null;");
        sql += &format!("alter role {role} reset role; alter role {role} reset default_transaction_read_only;");
    }
    for (name, password, access) in &logins {
        let role = quoted(name);
        if !known.contains(name) {
            sql += &format!("create role {role};");
        }
        sql += &format!("{} alter role {role} login password '{password}';", grant(&role, *access));
    }
    // One transaction, so a login that stays is never without its permissions.
    server.query(&sql)?;
    server.query(
        "select pg_terminate_backend(pid) from pg_stat_activity join pg_roles on oid = usesysid where not rolcanlogin",
    )?;
    for database in [APP, "template1"] {
        // The app can drop or lock its database, which must not keep a rotation from finishing.
        let restricted = Session::admin(&server.socket(), database, &[]).and_then(|mut one| one.query(LARGE_OBJECTS));
        if let Err(error) = restricted {
            log::warn!(database, error:% = error; "read-only logins can create large objects");
        }
    }
    for name in &view.wanted.extensions {
        let sql = include_str!("sql/extension.sql").replace(":name", &quoted(name));
        Session::admin(&server.socket(), APP, &[])?.query(&sql)?;
    }
    server.query(&format!("comment on role {REPLICATOR} is '{}'", mark(site, view))).map(drop)
}
