//! Datastore decisions: plans and settings.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::datastore::{Datastore, Kind, Topology};
use types::{ApiError, units};

mod declared;
mod placement;
pub mod postgres;

pub use placement::{CandidateHost, REPLACE_AFTER, seats};

/// Maximum number of members of a datastore. Each member has a replication slot on every other.
pub const MEMBERS_MAX: u8 = 7;

/// Number of available slot numbers. A number stays in use until its volume is deleted.
pub const SLOTS_MAX: u8 = 12;

/// Extensions that need a superuser to install them, and give none of its powers. Those that Postgres itself trusts need no list.
const EXTENSIONS: [&str; 7] =
    ["bloom", "earthdistance", "insert_username", "moddatetime", "pg_prewarm", "pg_stat_statements", "sslinfo"];

/// The quantity that a setting has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quantity {
    Bytes,
    /// A bare number is milliseconds, as in Postgres.
    Millis,
    Count,
}

/// A name, its quantity, and its least and greatest value.
type Setting = (&'static str, Quantity, u64, u64);

/// None of these touches durability. The first two restart the server, and [`postgres::size`] fits them to its memory.
const SETTINGS: [Setting; 13] = [
    ("max_connections", Quantity::Count, 10, postgres::CONNECTIONS_MAX as u64),
    ("shared_buffers", Quantity::Bytes, 16 << 20, 512 << 30),
    ("effective_cache_size", Quantity::Bytes, 16 << 20, 1 << 40),
    ("work_mem", Quantity::Bytes, 1 << 20, 4 << 30),
    ("maintenance_work_mem", Quantity::Bytes, 1 << 20, 16 << 30),
    ("max_wal_size", Quantity::Bytes, 128 << 20, 256 << 30),
    ("max_slot_wal_keep_size", Quantity::Bytes, 32 << 20, 1 << 40),
    ("statement_timeout", Quantity::Millis, 0, 86_400_000),
    ("idle_in_transaction_session_timeout", Quantity::Millis, 0, 86_400_000),
    ("log_min_duration_statement", Quantity::Millis, 0, 86_400_000),
    ("default_statistics_target", Quantity::Count, 1, 10_000),
    ("max_parallel_workers_per_gather", Quantity::Count, 0, 8),
    ("pool_size", Quantity::Count, 1, 200),
];

/// Returns a plan's member count and the memory per member in bytes.
///
/// # Errors
/// When the datastore kind has no such plan.
pub fn plan(kind: Kind, name: Option<&str>, hosts: usize) -> Result<(u8, u64), ApiError> {
    // Name, members, and megabytes of memory for each.
    let plans = [("single", 1, 512), ("standard", 3, kind.engine().standard_megabytes), ("large", 3, 4_096)];
    let name = name.unwrap_or(if hosts >= 3 { "standard" } else { "single" });
    let found = plans.iter().find(|plan| plan.0 == name).map(|(_, members, megabytes)| (*members, megabytes << 20));
    found.ok_or_else(|| {
        ApiError::invalid("plan", &format!("must be {}", Vec::from_iter(plans.iter().map(|plan| plan.0)).join(" or ")))
    })
}

/// Minimum memory of a member.
const MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Returns the memory of a default plan, given each host's memory. If all hosts are small it is the minimum, which leaves memory
/// for builds.
#[must_use]
pub fn fit(memory_bytes: u64, hosts: &[u64]) -> u64 {
    match hosts.iter().max() {
        Some(largest) if *largest < types::host::SMALL_HOST_BYTES => MEMORY_BYTES_MIN,
        _ => memory_bytes,
    }
}

fn amount<T: TryFrom<u64>>((name, quantity, least, most): Setting, text: &str) -> Result<T, ApiError> {
    let (unit, factor) = match quantity {
        Quantity::Bytes => ("MB", 1 << 20),
        Quantity::Millis => ("ms", 1),
        Quantity::Count => ("", 1),
    };
    let out_of_range =
        || ApiError::invalid(name, &format!("must be from {}{unit} to {}{unit}", least / factor, most / factor));
    let value = match quantity {
        Quantity::Bytes => units::bytes(text),
        Quantity::Millis if text.parse::<u64>().is_ok() => units::millis(&format!("{text}ms")),
        Quantity::Millis => units::millis(text),
        Quantity::Count => Ok(text.parse().map_err(|_| out_of_range())?),
    };
    let value = value.map_err(|error| ApiError::invalid(name, &error.to_string()))?;
    Some(value)
        .filter(|value| (least..=most).contains(value))
        .and_then(|value| value.try_into().ok())
        .ok_or_else(out_of_range)
}

/// Formats a value in the canonical form used in the Postgres configuration.
fn canonical(setting: Setting, text: &str) -> Result<String, ApiError> {
    let value: u64 = amount(setting, text)?;
    let units: &[(&str, u64)] = match setting.1 {
        Quantity::Bytes => &[("GB", 1 << 30), ("MB", 1 << 20), ("kB", 1 << 10), ("B", 1)],
        Quantity::Millis => &[("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)],
        Quantity::Count => &[],
    };
    let whole = units.iter().find(|(_, factor)| value > 0 && value.is_multiple_of(*factor));
    Ok(whole.map_or_else(|| value.to_string(), |(unit, factor)| format!("{}{unit}", value / factor)))
}

/// Parses the `memory` setting into bytes.
///
/// # Errors
/// When the text is not a size in the allowed range.
pub fn memory(text: &str) -> Result<u64, ApiError> {
    amount(("memory", Quantity::Bytes, MEMORY_BYTES_MIN, 1 << 40), text)
}

/// Changes a setting that members apply without a restart.
///
/// # Errors
/// When the setting is unknown or the value is invalid.
pub fn set(wanted: &mut Datastore, name: &str, value: &str) -> Result<(), ApiError> {
    let either = |usual: &str, other: &str| match [usual, other, ""].contains(&value) {
        true => Ok(value == other),
        false => Err(ApiError::invalid(name, &format!("must be {usual} or {other}"))),
    };
    let switch = || units::switch(value).map_err(|error| ApiError::invalid(name, &error.to_string()));
    match (name, SETTINGS.into_iter().find(|known| known.0 == name)) {
        ("history", _) => {
            let history = value
                .parse()
                .map_err(|_| ApiError::invalid(name, "must be a number that `backups histories` lists"))?;
            wanted.origin = Some(types::datastore::Origin { history, chosen: true });
        }
        ("keep_days", _) => wanted.keep_days = amount(("keep_days", Quantity::Count, 1, 365), value)?,
        ("members", _) => wanted.members = amount(("members", Quantity::Count, 1, MEMBERS_MAX.into()), value)?,
        ("frozen", _) => wanted.frozen = !value.is_empty() && switch()?,
        _ if wanted.kind.engine().settings.is_some() => declared::set(wanted, name, value)?,
        ("topology", _) => wanted.topology = if either("star", "chain")? { Topology::Chain } else { Topology::Star },
        ("extensions", _) => {
            wanted.extensions = value.split_terminator(',').map(String::from).into_set();
            if !wanted.extensions.iter().all(|one| EXTENSIONS.contains(&one.as_str())) {
                let error = ApiError::invalid(name, &format!("must be among {}", EXTENSIONS.join(",")));
                return Err(error.hint(
                    "vector, pgcrypto, citext, pg_trgm and most others need only CREATE EXTENSION; postgis also needs `slipway pg set postgis=on`",
                ));
            }
        }
        ("require_tls", _) | (_, Some(_)) if value.is_empty() => drop(wanted.settings.remove(name)),
        ("require_tls", _) => drop(wanted.settings.insert(name.into(), if switch()? { "on" } else { "off" }.into())),
        (_, Some(setting)) => drop(wanted.settings.insert(name.into(), canonical(setting, value)?)),
        (_, None) => {
            let own =
                "plan, members, memory, frozen, topology, extensions, postgis, require_tls, keep_days, backup_url";
            return Err(ApiError::invalid(name, "cannot be set")
                .hint(format!("the settings are {own}, {}", SETTINGS.map(|one| one.0).join(", "))));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> Datastore {
        Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres)
    }

    #[test]
    fn settings_are_only_those_that_cannot_do_harm() {
        let takes =
            |pair: &str| pair.split_once('=').is_some_and(|(name, value)| set(&mut wanted(), name, value).is_ok());
        for good in [
            "work_mem=16MB",
            "work_mem=",
            "statement_timeout=0",
            "statement_timeout=5min",
            "members=7",
            "extensions=bloom",
        ] {
            assert!(takes(good), "{good}");
        }
        for bad in [
            "fsync=off",
            "work_mem=1,5MB",
            "work_mem=1MB'\nfsync='off",
            "work_mem=99999999999GB",
            "members=0",
            "statement_timeout=1m30",
            "extensions=file_fdw",
            "require_tls=maybe",
        ] {
            assert!(!takes(bad), "{bad}");
        }
        assert_eq!(
            ["1G", "1GB", "1024M", "1M"].map(|text| memory(text).ok() == Some(1 << 30)),
            [true, true, true, false]
        );
    }

    #[test]
    fn settings_reach_postgres_in_its_own_units() {
        for (name, typed, stored) in [
            ("work_mem", "64mb", "64MB"),
            ("work_mem", "08MB", "8MB"),
            ("work_mem", "1.5Mi", "1536kB"),
            ("statement_timeout", "1m30s", "90s"),
            ("statement_timeout", "500", "500ms"),
            ("pool_size", "010", "10"),
            ("require_tls", "True", "on"),
        ] {
            let mut wanted = wanted();
            set(&mut wanted, name, typed).unwrap();
            assert_eq!(wanted.settings[name], stored);
        }
        assert_eq!(memory("1.5GB"), Ok(1536 << 20));
        assert!(memory("lots").unwrap_err().message.contains("like 512M"));
    }
}
