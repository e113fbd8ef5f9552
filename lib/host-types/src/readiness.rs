//! The first request to a web job without a configured health check, and the job's answer.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ReleaseId;

/// The `GET` request that a job must answer before it is up, as a visitor would send it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstRequest {
    /// The `Host` header.
    pub host: String,
    /// The path.
    pub path: String,
    /// Whether visitors use HTTPS, which the job learns from `X-Forwarded-Proto`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub https: bool,
    /// The routes on the service's domains. A redirect is followed if its route leads to the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RedirectRoute>,
    /// The release that this one is to replace. A client error is held against a job only in comparison with that release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<ReleaseId>,
    /// The answer with which that release came up, if it sleeps and so has no job to be compared with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_answer: Option<Answer>,
    /// The answer with which this release came up at its deployment, if its jobs sleep. A job that wakes need not improve on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usual_answer: Option<Answer>,
    /// Whether the job is up even if it answers worse than another release.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub accepts_worse: bool,
}

/// A route that a redirect may lead to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedirectRoute {
    /// The domain, which may begin with `*`.
    pub domain: String,
    /// The path prefix.
    pub path: String,
    /// Whether it leads to the job's service.
    pub is_own: bool,
}

impl FirstRequest {
    /// `GET /` for a service without a route.
    #[must_use]
    pub fn local() -> FirstRequest {
        FirstRequest { host: "localhost".into(), path: "/".into(), ..FirstRequest::default() }
    }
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
    /// Whether it asks for a login.
    #[must_use]
    pub fn is_guarded(self) -> bool {
        matches!(self, Answer::Status(401 | 403))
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

/// The quality of an answer, from best to worst. A new release must not have a worse grade than the running one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// A page, a redirect to another site, a request for a login, or a page that announces maintenance.
    Page,
    /// A client error, or a redirect loop.
    Missing,
    /// A server error.
    Error,
    /// No HTTP response from the app.
    Unanswered,
}

/// The last answer to a [`FirstRequest`], after the redirects that stay with the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visit {
    /// The answer.
    pub answer: Answer,
    /// The path that gave it, if there was a redirect.
    pub redirected_to: Option<String>,
    /// Whether the redirects did not end.
    pub loops: bool,
}

impl Visit {
    /// Its grade.
    #[must_use]
    pub fn grade(&self) -> Grade {
        match self.answer {
            _ if self.loops => Grade::Missing,
            Answer::Status(..400 | 401 | 403) | Answer::Maintenance => Grade::Page,
            Answer::Status(..500) => Grade::Missing,
            Answer::Status(_) => Grade::Error,
            Answer::Gateway(_) | Answer::NotHttp | Answer::Nothing => Grade::Unanswered,
        }
    }

    /// Whether the answer of another release can change the result or its note.
    #[must_use]
    pub fn needs_comparison(&self) -> bool {
        self.grade() != Grade::Page || self.answer.is_guarded()
    }
}

impl From<Answer> for Visit {
    fn from(answer: Answer) -> Visit {
        Visit { answer, redirected_to: None, loops: false }
    }
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.redirected_to {
            Some(path) if self.loops => write!(f, "a redirect loop at {path}"),
            Some(path) => write!(f, "{} after a redirect to {path}", self.answer),
            None => self.answer.fmt(f),
        }
    }
}

/// The answer with which a job came up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FirstAnswer {
    /// The job's own answer.
    pub answer: Answer,
    /// The answer of another release to the same request, if the two were compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_release: Option<Answer>,
    /// The path that gave the job's answer, if there was a redirect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirected_to: Option<String>,
    /// Whether the job's redirects did not end.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub loops: bool,
    /// Whether the job's answer has a worse grade than the other release's.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_worse: bool,
}

impl FirstAnswer {
    /// The record of a job's visit, and of another release's.
    #[must_use]
    pub fn new(own: Visit, other: Option<&Visit>) -> FirstAnswer {
        let is_worse = other.is_some_and(|other| own.grade() > other.grade());
        let Visit { answer, redirected_to, loops } = own;
        FirstAnswer { answer, other_release: other.map(|other| other.answer), redirected_to, loops, is_worse }
    }

    /// The job's own visit.
    #[must_use]
    pub fn visit(&self) -> Visit {
        Visit { answer: self.answer, redirected_to: self.redirected_to.clone(), loops: self.loops }
    }

    /// Whether only the job's proxy has started, and the release before it did better or there was none.
    #[must_use]
    pub fn lacks_app(&self) -> bool {
        matches!(self.answer, Answer::Gateway(_)) && !matches!(self.other_release, Some(Answer::Gateway(_)))
    }
}

/// The line that a host adds to the log of a job that it stops before it was up. The job's later output is about its shutdown.
pub const STOPPED_WHILE_STARTING: &str = "stopping the job, which is not up";

/// The words in a host's message about an answer that has not improved in time.
pub const WITHIN_START_TIMEOUT: &str = "within its start timeout";

/// The end of a host's message about a job that has opened no port, up to the advice.
pub const NO_PORT: &str = "; it has opened no port in that time";
