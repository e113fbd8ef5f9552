//! The results of a member's checks of its database.
//!
//! Each change is a write to the store, so figures are rounded down to a few steps. No finding has the text of a
//! statement, which can hold secrets.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The results of a member's checks. A field is absent if its check has not run, so it is unknown and not healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Findings {
    /// For a primary, the problems of its sessions and its memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activity: Option<Activity>,
    /// For a primary, the integer keys that are running out, the fullest first. The list is cut short.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<IntegerKey>>,
    /// Whether a page has failed its checksum since all pages were last read without a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum_failed: Option<bool>,
    /// For PostgreSQL, the state of the member's connection pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolState>,
}

/// Whether clients of a connection pool have waited 5 s for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PoolState {
    /// None has.
    Free,
    /// Those of the read URL have.
    ReadersWait,
    /// Those of the pool's URL have.
    Full,
}

impl Findings {
    /// Whether no check has run, as in a member that an older version started.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        *self == Findings::default()
    }
}

/// The problems of a primary's sessions and memory. A field is absent if there is no such problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Activity {
    /// The member's memory limit in bytes.
    pub memory_bytes: u64,
    /// The number of connections that apps may have, if they use nearly all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection_limit: Option<u32>,
    /// The session that has blocked a statement for long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocker: Option<LongSession>,
    /// The session with an old open transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_transaction: Option<LongSession>,
    /// The age of the oldest transaction ID, if it approaches wraparound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wraparound: Option<Wraparound>,
    /// The share of the memory for keys that is used, if it is nearly full and eviction cannot free it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_percent: Option<u8>,
}

/// A session that has held a lock or a transaction for long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LongSession {
    /// Its process or connection ID. It is absent if the session is unknown, or is none that the app can end.
    pub id: Option<u64>,
    /// Whether it is only the likeliest holder of a lock, because the engine does not list the holders.
    pub is_guess: bool,
    /// Whether other sessions may be the holder too.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_rivals: bool,
    /// The time that this has lasted at least, in seconds.
    pub seconds: u32,
    /// Whether it waits for its client.
    pub is_idle: bool,
    /// Whether a dump, a restore or a change of the schema is the cause, or the only work that waits.
    pub is_maintenance: bool,
    /// Whether it has lasted for longer than such work should.
    pub is_overdue: bool,
}

/// Transaction IDs that approach wraparound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Wraparound {
    /// The share of the transaction or multixact IDs that is used.
    pub percent: u8,
    /// The session whose transaction keeps `VACUUM` from freeing them.
    pub session: Option<u64>,
    /// The database with the oldest of them, unless it is `app`. Characters that are not plain are `?`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
}

/// A sequence or an `AUTO_INCREMENT` column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IntegerKey {
    /// The share of its values that is used.
    pub percent: u8,
    /// The schema and the name of its sequence. MySQL has none.
    pub sequence: Option<[String; 2]>,
    /// The schema, table and name of each column that holds its values and is narrower than `bigint`: the key's own
    /// first, and then those of foreign keys.
    pub columns: Vec<[String; 3]>,
    /// Whether there are too many such columns to list them all.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_more_columns: bool,
    /// Whether a column of MySQL has attributes that a change of its type would drop, such as a comment.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_attributes: bool,
    /// Whether the column is unsigned.
    pub is_unsigned: bool,
}

impl IntegerKey {
    /// Whether a character needs no escape in a quoted identifier, a shell's single quotes or JSON. Members report any
    /// other character of a name as `?`.
    #[must_use]
    pub fn is_plain(character: char) -> bool {
        character.is_ascii_alphanumeric() || matches!(character, '_' | '-')
    }
}
