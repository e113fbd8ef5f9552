//! PostgreSQL's limits that depend on a member's memory, and its additional logins.

use alloc::format;
use alloc::string::String;

use types::datastore::{Datastore, Kind, Login, PostgresSpec};
use types::{ApiError, Code, units};

/// Maximum value of `max_connections`. Each connection is a process, and a member may have 2,048.
pub(super) const CONNECTIONS_MAX: u32 = 1_500;

/// Maximum number of additional logins. Each has its own connections in the pool.
const LOGINS_MAX: usize = 20;

/// Role names that the appliance uses, or that PostgreSQL and its pool reserve.
const RESERVED_NAMES: [&str; 7] = ["app", "app_reader", "none", "pgbouncer", "postgres", "public", "replicator"];

/// The connections that can all run queries at once: 40 in 512 MB, 80 in 1 GB and 250 in 4 GB. Larger members give
/// each connection more.
fn connections(megabytes: u64) -> u32 {
    let count = match megabytes.checked_sub(1_024) {
        None => megabytes * 80 / 1_024,
        Some(more) => 80 + more * 170 / 3_072,
    };
    u32::try_from(count.min(1_000)).expect("at most 1,000") + PostgresSpec::RESERVED_CONNECTIONS
}

/// Derive `max_connections` from the memory per member, unless it is set. Other engines are left as they are.
///
/// # Errors
/// If a setting does not fit into that memory.
pub fn size(wanted: &mut Datastore, memory_bytes: u64) -> Result<(), ApiError> {
    if wanted.kind != Kind::Postgres {
        return Ok(());
    }
    let megabytes = memory_bytes >> 20;
    let too_large = |name: &str, most: String| {
        ApiError::invalid(name, &format!("can be at most {most} with {megabytes} MB of memory"))
            .hint("lower it, or raise `memory` in the same command")
    };
    let buffers = wanted.settings.get("shared_buffers").and_then(|text| units::bytes(text).ok());
    if buffers.is_some_and(|bytes| bytes >> 20 > megabytes * 2 / 5) {
        return Err(too_large("shared_buffers", format!("{}MB", megabytes * 2 / 5)));
    }
    // An idle connection takes about 2 MB.
    let chosen = wanted.settings.get("max_connections").and_then(|text| text.parse::<u32>().ok());
    if chosen.is_some_and(|count| u64::from(count) > megabytes / 4) {
        return Err(too_large("max_connections", format!("{}", megabytes / 4)));
    }
    wanted.postgres.max_connections = Some(chosen.unwrap_or_else(|| connections(megabytes)));
    Ok(())
}

/// Add a login. Adding it again with the same access changes nothing.
///
/// # Errors
/// If the name is invalid, reserved or taken, or there are too many logins.
pub fn add_login(spec: &mut PostgresSpec, name: &str, login: Login) -> Result<(), ApiError> {
    let is_plain = name.len() <= 40
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    if !is_plain {
        return Err(ApiError::invalid(
            "name",
            "must be 1 to 40 lower-case letters, digits and _, starting with a letter",
        ));
    }
    let is_numbered = name.strip_prefix(['u', 'r']).is_some_and(|rest| rest.parse::<u32>().is_ok());
    if is_numbered || name.starts_with("pg_") || RESERVED_NAMES.contains(&name) {
        return Err(ApiError::invalid("name", &format!("{name} is reserved")).hint("choose another, such as reports"));
    }
    match spec.logins.get(name) {
        Some(known) if known.access == login.access => Ok(()),
        Some(known) => {
            Err(ApiError::new(Code::Conflict, format!("login {name} exists, and is {}", known.access.as_str()))
                .hint(format!("remove it first: slipway pg login remove {name}")))
        }
        None if spec.logins.len() >= LOGINS_MAX => {
            Err(ApiError::new(Code::OverLimit, format!("a database has at most {LOGINS_MAX} additional logins"))
                .hint("remove one with `slipway pg login remove`"))
        }
        None => {
            spec.logins.insert(name.into(), login);
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use types::datastore::LoginAccess;

    use super::super::{plan, set};
    use super::*;

    fn wanted() -> Datastore {
        Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres)
    }

    #[test]
    fn connections_follow_the_plan_unless_they_are_set() {
        let mut wanted = wanted();
        for (name, usable) in [("single", 40), ("standard", 80), ("large", 250)] {
            size(&mut wanted, plan(Kind::Postgres, Some(name), 3).unwrap().1).unwrap();
            assert_eq!(wanted.postgres.max_connections, Some(usable + PostgresSpec::RESERVED_CONNECTIONS));
        }
        set(&mut wanted, "max_connections", "200").unwrap();
        assert!(size(&mut wanted, 512 << 20).unwrap_err().message.contains("at most 128 with 512 MB"));
        size(&mut wanted, 1 << 30).unwrap();
        assert_eq!(wanted.postgres.max_connections, Some(200));
        set(&mut wanted, "shared_buffers", "512MB").unwrap();
        assert!(size(&mut wanted, 1 << 30).unwrap_err().message.contains("at most 409MB"));
    }

    #[test]
    fn login_names_are_plain_and_not_those_of_the_appliance() {
        let mut spec = PostgresSpec::default();
        let login = |access, salt: &str| Login { access, salt: salt.into() };
        for bad in ["", "Bi", "a\"b", "a b", "1a", "u2", "r17", "postgres", "replicator", "pg_monitor", "app_reader"] {
            assert!(add_login(&mut spec, bad, login(LoginAccess::ReadOnly, "")).is_err(), "{bad}");
        }
        add_login(&mut spec, "user", login(LoginAccess::ReadOnly, "first")).unwrap();
        add_login(&mut spec, "user", login(LoginAccess::ReadOnly, "second")).unwrap();
        assert_eq!(spec.logins["user"].salt, "first");
        assert_eq!(add_login(&mut spec, "user", login(LoginAccess::ReadWrite, "")).unwrap_err().code, Code::Conflict);
    }
}
