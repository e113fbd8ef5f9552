//! Decides which figures of a running database are problems. The shell measures, and the member reports the result.
//!
//! A finding ends at a lower threshold than it begins, and its figures move in steps, so that a report seldom changes.

use alloc::string::String;
use alloc::vec::Vec;

use host_types::datastore::{Activity, IntegerKey, Wraparound};

mod sessions;

pub use sessions::{Session, Work};

/// The share of the connections from which they are nearly used up, and that below which this ends.
const CONNECTIONS_PERCENT: [u64; 2] = [90, 80];

/// The same for the memory for keys.
const MEMORY_PERCENT: [u64; 2] = [85, 80];

/// PostgreSQL refuses writes when its oldest transaction ID is nearly this old.
const XID_AGE_MAX: u64 = 1 << 31;

/// The share of that age that is reported. Autovacuum begins at a tenth, and at a fifth for multixacts.
const WRAPAROUND_PERCENT: u64 = 50;

/// The share of a key's values from which it is reported. Widening a large table needs planning.
const KEY_PERCENT: u8 = 75;

/// Maximum keys, columns of a key and characters of a name in a report, which must fit into a record of the store.
const KEYS_MAX: usize = 1;
const COLUMNS_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// The used part of a limited resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The amount in use.
    pub used: u64,
    /// The limit; 0 if there is none.
    pub limit: u64,
}

impl Usage {
    fn percent(self) -> u64 {
        self.used.saturating_mul(100).checked_div(self.limit).unwrap_or(0)
    }
}

/// One measurement of a primary. An engine leaves the figures that it lacks at their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The connections of apps.
    pub connections: Usage,
    /// The sessions that have a transaction, run a statement or hold a lock.
    pub sessions: Vec<Session>,
    /// The age of the oldest transaction or multixact ID that is not frozen.
    pub xid_age: u64,
    /// The database that has it, unless that is the app's usual one.
    pub oldest_database: Option<String>,
    /// The bytes of keys.
    pub memory: Usage,
    /// The keys that the eviction policy may remove, of all keys; by number or by bytes.
    pub evictable: Usage,
}

/// The problems in a sample. `last` is the result of the previous sample.
#[must_use]
pub fn activity(last: &Activity, sample: &Sample, memory_bytes: u64) -> Activity {
    let mut found = Activity {
        memory_bytes,
        blocker: sessions::blocker(last.blocker, &sample.sessions),
        old_transaction: sessions::old_transaction(&sample.sessions),
        wraparound: wraparound(sample),
        ..Activity::default()
    };
    if sample.connections.percent() >= CONNECTIONS_PERCENT[usize::from(last.connection_limit.is_some())] {
        found.connection_limit = u32::try_from(sample.connections.limit).ok();
    }
    // A cache is meant to be full.
    let is_cache = sample.evictable.percent() >= 10;
    if !is_cache && sample.memory.percent() >= MEMORY_PERCENT[usize::from(last.memory_percent.is_some())] {
        found.memory_percent = Some(rounded(sample.memory.percent()));
    }
    found
}

fn rounded(percent: u64) -> u8 {
    u8::try_from(percent.min(100) / 5 * 5).expect("at most 100")
}

fn wraparound(sample: &Sample) -> Option<Wraparound> {
    let percent = Usage { used: sample.xid_age, limit: XID_AGE_MAX }.percent();
    if percent < WRAPAROUND_PERCENT {
        return None;
    }
    let holders = sample.sessions.iter().filter(|one| one.work != Work::Platform && one.xid_age >= sample.xid_age / 2);
    let session = holders.max_by_key(|one| one.xid_age).map(|one| one.id);
    Some(Wraparound { percent: rounded(percent), session, database: sample.oldest_database.as_deref().map(plain) })
}

fn plain(name: &str) -> String {
    let plain = name.chars().map(|character| if IntegerKey::is_plain(character) { character } else { '?' });
    String::from_iter(plain.take(NAME_CHARS_MAX))
}

/// The keys to report, in a form of bounded size.
#[must_use]
pub fn low_keys(mut keys: Vec<IntegerKey>) -> Vec<IntegerKey> {
    keys.retain(|key| key.percent >= KEY_PERCENT);
    keys.sort_by_key(|key| core::cmp::Reverse(key.percent));
    keys.truncate(KEYS_MAX);
    for key in &mut keys {
        key.percent = rounded(key.percent.into());
        key.has_more_columns = key.columns.len() > COLUMNS_MAX;
        key.columns.truncate(COLUMNS_MAX);
        for name in key.columns.iter_mut().flatten().chain(key.sequence.iter_mut().flatten()) {
            *name = plain(name);
        }
    }
    keys
}

#[cfg(test)]
mod tests;
