//! Request and response bodies of the log sink endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::HostId;
use types::sink::{Sink, SinkConfig};

use crate::keyring::Confidential;

/// A request to create a log sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSink {
    /// A client-generated UUID that makes the request idempotent. Generated if empty.
    pub id: String,
    /// `syslog`.
    pub kind: String,
    /// The app whose logs are forwarded, by name or id. Empty means all apps.
    pub app: String,
    /// The destination and format. A user name and password in the URL are sent as basic credentials.
    pub config: SinkConfig,
    /// A token that is sent as `Authorization: Bearer`. No response contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<Confidential>,
}

/// A host's delivery status for a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SinkState {
    /// The host.
    pub host: HostId,
    /// The delivery error; absent while delivery works and no line was dropped in the last minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The approximate bytes of logs that were deleted before their delivery, or that the sink rejected.
    #[serde(default)]
    pub lost_bytes: u64,
    /// The time this status began (RFC 3339).
    pub since: String,
    /// The time at which lines were last dropped, in Unix milliseconds; 0 if none were.
    #[serde(default)]
    pub dropped_ms: u64,
    /// The time of this report, in Unix milliseconds; 0 if the host's version does not give it. An error is reported every minute.
    #[serde(default)]
    pub updated_ms: u64,
}

impl SinkState {
    /// The start of an error about dropped lines. Any other error is a failure of deliveries.
    pub const DROPPED: &str = "lines were dropped: ";

    /// The time for which dropped lines count as a problem.
    pub const DROPPED_WINDOW_MS: u64 = 60_000;

    /// The age of a report whose host must be down or removed.
    const STALE_MS: u64 = 5 * 60_000;

    /// The error, unless it is over or its host no longer reports.
    #[must_use]
    pub fn current_error(&self, now_ms: u64) -> Option<&str> {
        let error = self.error.as_deref()?;
        let is_stale = self.updated_ms != 0 && now_ms.saturating_sub(self.updated_ms) > Self::STALE_MS;
        let is_over =
            error.starts_with(Self::DROPPED) && now_ms.saturating_sub(self.dropped_ms) >= Self::DROPPED_WINDOW_MS;
        (!is_stale && !is_over).then_some(error)
    }

    /// The current error without the body of the server's response, which may repeat a key from the request.
    #[must_use]
    pub fn public_error(&self, now_ms: u64) -> Option<&str> {
        const BEFORE_STATUS: &str = " responded ";
        let error = self.current_error(now_ms)?;
        Some(error.find(BEFORE_STATUS).and_then(|at| error.get(..at + BEFORE_STATUS.len() + 3)).unwrap_or(error))
    }

    /// A sentence without secrets, while deliveries fail or lines were dropped in the last minute.
    #[must_use]
    pub fn problem(&self, now_ms: u64) -> Option<String> {
        let error = self.public_error(now_ms)?;
        Some(match error.strip_prefix(Self::DROPPED) {
            Some(cause) => format!("{} dropped log lines: {cause}", self.host),
            None => format!("{} cannot deliver logs: {error}", self.host),
        })
    }
}

/// A sink with its delivery status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KnownSink {
    /// The sink.
    #[serde(flatten)]
    pub sink: Sink,
    /// `basic` or `bearer`, if the sink has credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<String>,
    /// Whether the sink is contacted from its app's network, because an admin of that app added it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub app_network: bool,
    /// The status of hosts that have had delivery errors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<SinkState>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_lasts_while_it_is_current_and_quotes_no_response() {
        let dropped = "lines were dropped: a:80 responded 400 no such key s3cret";
        for (error, updated_ms, now_ms, expected) in [
            (None, 1_000, 2_000, None),
            (Some("connect to a:80"), 1_000, 200_000, Some("h1 cannot deliver logs: connect to a:80")),
            (Some("connect to a:80"), 1_000, 400_000, None),
            (Some("a:80 responded 404 /s3cret"), 0, 400_000, Some("h1 cannot deliver logs: a:80 responded 404")),
            (Some(dropped), 1_000, 60_999, Some("h1 dropped log lines: a:80 responded 400")),
            (Some(dropped), 1_000, 61_000, None),
        ] {
            let state = SinkState {
                host: HostId::parse("h1").unwrap(),
                error: error.map(str::to_owned),
                lost_bytes: 7,
                since: String::new(),
                dropped_ms: 1_000,
                updated_ms,
            };
            assert_eq!(state.problem(now_ms).as_deref(), expected);
        }
    }
}
