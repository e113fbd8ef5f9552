//! The accounts of apps. A revoked account is locked and not dropped, because views, triggers and routines run with the
//! privileges of the account that defined them.

use api::controller::Rows;

use crate::error::Result;

/// The databases that apps may create and use: their own, and those that test runners and migration tools expect.
const DATABASES: [&str; 4] = ["app", r"app\_%", r"test\_%", r"prisma\_migrate\_shadow\_db\_%"];

const UNLOCKED: &str = "from mysql.global_priv where host = '%' and json_extract(priv, '$.account_locked') <=> 'false'";

fn create_locked(user: &str, query: &mut dyn FnMut(&str) -> Result<Rows>) -> Result<()> {
    query(&format!("create user if not exists {user} account lock"))?;
    DATABASES.iter().try_for_each(|database| query(&format!("grant all on `{database}`.* to {user}")).map(drop))
}

/// Give each login its password, and lock all other accounts. Names and passwords are derived, and are alphanumeric.
/// `first` is the number of the oldest valid login.
pub(super) fn apply(
    logins: &[(String, String)],
    first: u32,
    query: &mut dyn FnMut(&str) -> Result<Rows>,
) -> Result<()> {
    if first > 1 {
        // A standby may have been down for as long as a login was valid.
        let granted =
            query(&format!("select user from mysql.db group by user having count(*) >= {}", DATABASES.len()))?
                .rows
                .concat();
        let mut revoked = (1..first).map(|number| format!("u{number}")).filter(|user| !granted.contains(user));
        revoked.try_for_each(|user| create_locked(&user, query))?;
    }
    for (user, password) in logins {
        let has_password = format!("json_value(priv, '$.authentication_string') = password('{password}')");
        if query(&format!("select 1 {UNLOCKED} and user = '{user}' and {has_password}"))?.rows.is_empty() {
            // Unlocking comes last, so that an interrupted attempt is repeated.
            create_locked(user, query)?;
            query(&format!("alter user {user} identified by '{password}' account unlock"))?;
        }
    }
    let is_revoked = |user: &&String| logins.iter().all(|(valid, _)| valid != *user);
    let unlocked = query(&format!("select user {UNLOCKED} and user regexp '^u[0-9]+$'"))?;
    for user in unlocked.rows.concat().iter().filter(is_revoked) {
        query(&format!("alter user {user} account lock"))?;
    }
    let connected = query("select distinct user from information_schema.processlist where user regexp '^u[0-9]+$'")?;
    for user in connected.rows.concat().iter().filter(is_revoked) {
        // A running event has its definer's name too, but is no client.
        let clients =
            query(&format!("select id from information_schema.processlist where user = '{user}' and host like '%:%'"))?;
        for id in clients.rows.concat() {
            query(&format!("kill connection {id}"))?;
        }
    }
    Ok(())
}
