//! The verdict on a release: how it has served requests, compared with the release that it replaced.

use alloc::string::String;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The author of automatic rollbacks.
pub const AUTOMATIC: &str = "slipway";

/// The time beyond its end after which a watch counts as over although no controller has closed it.
const CLOSING_MS_MAX: u64 = 60_000;

/// The result of a comparison, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// There was too little traffic to tell.
    #[default]
    NotJudged,
    /// It has done no worse.
    Good,
    /// It has done worse, and still runs.
    Worse,
    /// It was withdrawn or rolled back.
    RolledBack,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Outcome::NotJudged => "not judged",
            Outcome::Good => "good",
            Outcome::Worse => "worse",
            Outcome::RolledBack => "rolled back",
        })
    }
}

/// The verdict on the release of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Verdict {
    /// The result so far.
    pub outcome: Outcome,
    /// The number of the release.
    pub version: u64,
    /// The evidence, for people. It may name paths.
    pub summary: String,
    /// The end of the watch, in Unix milliseconds. Absent once the verdict is final.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The reason against a rollback, if the previous release does not fit the migrated data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_warning: Option<String>,
}

impl Verdict {
    /// The verdict on a release that was withdrawn or rolled back for this reason.
    #[must_use]
    pub fn rolled_back(version: u64, summary: String) -> Verdict {
        Verdict { outcome: Outcome::RolledBack, version, summary, ..Verdict::default() }
    }

    /// Whether it may still change.
    #[must_use]
    pub fn is_open(&self, now_ms: u64) -> bool {
        self.until_ms.is_some_and(|until_ms| now_ms < until_ms + CLOSING_MS_MAX)
    }

    /// The outcome in a few words.
    #[must_use]
    pub fn label(&self, now_ms: u64) -> String {
        match self.outcome {
            Outcome::NotJudged if self.is_open(now_ms) => "not judged yet".into(),
            Outcome::Good if self.is_open(now_ms) => "good so far".into(),
            outcome => alloc::format!("{outcome}"),
        }
    }

    /// The outcome with its evidence.
    #[must_use]
    pub fn describe(&self, now_ms: u64) -> String {
        alloc::format!("{}: {}", self.label(now_ms), self.summary)
    }
}
