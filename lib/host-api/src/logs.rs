//! Searching and paging logs, and their retention.

use std::fmt;

use host_types::{ApiError, JobId};
use os::clock::WallTime;
use rpc::endpoint::{Endpoint, Lines};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::{StoreClient, StoreError};

use crate::objects::SETTINGS;

/// Search an app's logs on one host. It has the queries of [`crate::host::APP_LOG`] and of [`LogSearch`], `hide_builds` and
/// `hide_scrub`.
pub const HOST_SEARCH: Endpoint<(), Lines<SearchEvent>> = Endpoint::get("/host/apps/:app/log/search");

/// The longest `grep` expression.
const PATTERN_BYTES_MAX: usize = 1_000;

/// The stream that a log line came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LogStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
    /// The platform's messages about the job.
    Init,
}

/// One line of an app's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogMessage {
    /// The host that stores the line.
    pub host_id: String,
    /// The job that wrote it.
    pub job_id: String,
    /// The line.
    pub msg: String,
    /// The job's process type.
    pub process_type: String,
    /// `app`, or `slipway` for the platform's messages.
    pub source: String,
    /// The stream.
    pub stream: LogStream,
    /// The time the line was written (RFC 3339).
    pub timestamp: String,
    /// The line's place in the log, for the queries `after` and `before`. Notices about a request have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// An item of a host's response to a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchEvent {
    /// The number of retained lines that follow. It precedes them if the last lines were requested.
    Count(u64),
    /// A line. Retained lines come in the order of their cursors.
    Line(Box<LogMessage>),
    /// A sign of life, sent while nothing matches.
    Working,
    /// The end of the retained lines. Later lines are new ones.
    CaughtUp,
}

/// The place of a line among all lines of the cluster: by time, then by job, then in the order of the job's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogCursor {
    /// The line's time, in Unix milliseconds.
    pub time_ms: u64,
    /// The job whose log holds the line.
    pub job: JobId,
    /// The number of the log file.
    pub segment: u64,
    /// The offset of the line's end in that file.
    pub offset: u64,
}

impl LogCursor {
    /// Parse the output of [`fmt::Display`].
    #[must_use]
    pub fn parse(text: &str) -> Option<LogCursor> {
        let mut parts = text.splitn(4, '.');
        let time_ms = parts.next()?.parse().ok()?;
        let segment = parts.next()?.parse().ok()?;
        let offset = parts.next()?.parse().ok()?;
        Some(LogCursor { time_ms, job: JobId::parse(parts.next()?).ok()?, segment, offset })
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{}", self.time_ms, self.segment, self.offset, self.job)
    }
}

/// The queries that narrow a log to a period, a page or matching lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSearch {
    /// Only lines at or after this time, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// Only lines before this time.
    pub until_ms: Option<u64>,
    /// Only lines whose message matches this regular expression.
    pub grep: Option<String>,
    /// Only lines after this one. `lines` then counts from the first line, and otherwise from the last.
    pub after: Option<LogCursor>,
    /// Only lines before this one.
    pub before: Option<LogCursor>,
}

impl LogSearch {
    /// The names of the queries.
    pub const QUERIES: [&str; 5] = ["since", "until", "grep", "after", "before"];

    /// Read the queries through `query`.
    ///
    /// # Errors
    /// If a value is malformed, the period is empty, or a range with an end is to be followed.
    pub fn parse<'a>(query: impl Fn(&str) -> Option<&'a str>) -> Result<LogSearch, ApiError> {
        let value = |name: &str| query(name).filter(|value| !value.is_empty());
        let time = |name: &str| {
            let parse = |text| calendar::moment::parse(text).map_err(|why| ApiError::invalid(name, &why.to_string()));
            value(name).map(|text| parse(text).map(|moment| moment.time.unix_millis())).transpose()
        };
        let cursor = |name: &str| {
            let invalid = || ApiError::invalid(name, "is not the cursor of a log line");
            value(name).map(|text| LogCursor::parse(text).ok_or_else(invalid)).transpose()
        };
        let search = LogSearch {
            since_ms: time("since")?,
            until_ms: time("until")?,
            grep: value("grep").map(str::to_owned),
            after: cursor("after")?,
            before: cursor("before")?,
        };
        if search.grep.as_ref().is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
            return Err(ApiError::invalid("grep", &format!("must be at most {PATTERN_BYTES_MAX} bytes")));
        }
        if let Some((since, until)) = search.since_ms.zip(search.until_ms).filter(|(since, until)| since >= until) {
            let [since, until] = [since, until].map(WallTime::from_unix_millis);
            return Err(ApiError::invalid("until", &format!("({until}) must be later than since ({since})")));
        }
        if is_set(query("follow")) && (search.until_ms.is_some() || search.before.is_some()) {
            return Err(ApiError::invalid("follow", "cannot be combined with until or before"));
        }
        Ok(search)
    }

    /// Whether no query was given.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == LogSearch::default()
    }
}

/// Whether the value of a query switches it on.
#[must_use]
pub fn is_set(value: Option<&str>) -> bool {
    matches!(value, Some("" | "1" | "true"))
}

/// The cluster setting that holds the [`LogRetention`] as JSON.
pub const RETENTION_SETTING: &str = "log-retention";

/// The limits of the logs on each host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogRetention {
    /// The size of one app's logs on one host, including those of ended jobs, in bytes. Default: 128 MiB.
    pub app_bytes: u64,
    /// The age at which lines expire, in seconds. Default: 30 days.
    pub age_s: u32,
    /// The share of a host's disk that the logs of all apps may use, in percent. Default: 10.
    pub disk_percent: u8,
}

impl Default for LogRetention {
    fn default() -> LogRetention {
        LogRetention { app_bytes: 128 << 20, age_s: 30 * 86_400, disk_percent: 10 }
    }
}

impl LogRetention {
    /// The cluster's setting, if it was ever changed.
    ///
    /// # Errors
    /// When the store does not respond.
    pub fn stored(store: &StoreClient) -> Result<Option<LogRetention>, StoreError> {
        Ok(SETTINGS.get(store, &[RETENTION_SETTING])?.and_then(|row| serde_json::from_str(&row.value.value).ok()))
    }

    /// Validate the limits.
    ///
    /// # Errors
    /// Names the field and its range.
    pub fn check(&self) -> Result<(), ApiError> {
        if !((2 << 20)..=(1 << 40)).contains(&self.app_bytes) {
            return Err(ApiError::invalid("app_bytes", "must be a size from 2M to 1T"));
        }
        if !(1..=3_650 * 86_400).contains(&self.age_s) {
            return Err(ApiError::invalid("age_s", "must be a duration from 1s to 3650d"));
        }
        if !(1..=80).contains(&self.disk_percent) {
            return Err(ApiError::invalid("disk_percent", "must be from 1 to 80"));
        }
        Ok(())
    }

    /// The time before which lines have expired, in Unix milliseconds.
    #[must_use]
    pub fn oldest_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(u64::from(self.age_s) * 1_000)
    }
}

/// A change of the [`LogRetention`]. Absent fields keep their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogRetentionChange {
    /// The size of one app's logs on one host, in bytes.
    pub app_bytes: Option<u64>,
    /// The age at which lines expire, in seconds.
    pub age_s: Option<u32>,
    /// The share of a host's disk that the logs of all apps may use, in percent.
    pub disk_percent: Option<u8>,
}

impl LogRetentionChange {
    /// The limits after this change.
    #[must_use]
    pub fn over(&self, before: LogRetention) -> LogRetention {
        LogRetention {
            app_bytes: self.app_bytes.unwrap_or(before.app_bytes),
            age_s: self.age_s.unwrap_or(before.age_s),
            disk_percent: self.disk_percent.unwrap_or(before.disk_percent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<LogSearch, ApiError> {
        LogSearch::parse(|name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| *value))
    }

    #[test]
    fn queries_are_parsed_and_bad_ones_named() {
        let cursor = "1700000000000.3.99.host1-ab";
        let search = parse(&[("since", "1970-01-01T01:00:01+01:00"), ("after", cursor), ("grep", "")]).unwrap();
        assert_eq!((search.since_ms, search.grep), (Some(1_000), None));
        assert_eq!(search.after.unwrap().to_string(), cursor);
        assert!(parse(&[("follow", "true")]).unwrap().is_empty());
        let time = "2026-01-01T00:00:00Z";
        let long = "x".repeat(PATTERN_BYTES_MAX + 1);
        for (field, pairs) in [
            ("since", [("since", "yesterday"), ("", "")]),
            ("before", [("before", "1.2.3"), ("", "")]),
            ("after", [("after", "1.2.3.../x"), ("", "")]),
            ("grep", [("grep", long.as_str()), ("", "")]),
            ("until", [("since", time), ("until", time)]),
            ("follow", [("follow", "1"), ("until", time)]),
        ] {
            assert!(parse(&pairs).unwrap_err().message.starts_with(field), "{pairs:?}");
        }
    }
}
