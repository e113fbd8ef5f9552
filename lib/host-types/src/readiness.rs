//! The first request to a web job without a configured health check, and the job's answer.

use alloc::string::String;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The `GET` request that a job must answer before it is up, as a visitor would send it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstRequest {
    /// The `Host` header.
    pub host: String,
    /// The path.
    pub path: String,
    /// Whether visitors use HTTPS, which the job learns from `X-Forwarded-Proto`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub https: bool,
}

impl fmt::Display for FirstRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GET {}://{}{}", if self.https { "https" } else { "http" }, self.host, self.path)
    }
}

/// The outcome of a [`FirstRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// The app's response, with this status.
    Status(u16),
    /// The response of a proxy that cannot reach the app, with this status.
    Gateway(u16),
    /// A 503 that announces maintenance.
    Maintenance,
    /// Bytes of another protocol.
    NotHttp,
    /// Nothing: the connection stayed silent, or was closed or refused.
    Nothing,
}

impl Answer {
    /// Whether it is an HTTP response that reports no fault of the server.
    #[must_use]
    pub fn is_good(self) -> bool {
        matches!(self, Answer::Status(..500))
    }

    /// Whether it is an HTTP response.
    #[must_use]
    pub fn is_http(self) -> bool {
        !matches!(self, Answer::NotHttp | Answer::Nothing)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Status(status) | Answer::Gateway(status) => write!(f, "status {status}"),
            Answer::Maintenance => f.write_str("status 503 and a maintenance page"),
            Answer::NotHttp => f.write_str("a reply that is not HTTP"),
            Answer::Nothing => f.write_str("no response"),
        }
    }
}

/// The answer with which a job came up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstAnswer {
    /// The job's own answer.
    pub answer: Answer,
    /// The answer of another release to the same request, if the two were compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_release: Option<Answer>,
}

impl FirstAnswer {
    /// Whether only the job's proxy has started, and the release before it did better or there was none.
    #[must_use]
    pub fn lacks_app(self) -> bool {
        matches!(self.answer, Answer::Gateway(_)) && !matches!(self.other_release, Some(Answer::Gateway(_)))
    }
}

/// The line that a host adds to the log of a job that it stops before it was up. The job's later output is about its shutdown.
pub const STOPPED_WHILE_STARTING: &str = "stopping the job, which is not up";

/// The end of a host's message about a job that has opened no port, up to the advice.
pub const NO_PORT: &str = "; it has opened no port in that time";
