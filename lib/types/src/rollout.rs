//! How careful deployments are, and how far one of them is.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ReleaseId;

/// What deployments do beside their strategy. What is 0 or empty is not asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rollout {
    /// Jobs at a time, for `in-batches`.
    #[serde(skip_serializing_if = "is_zero")]
    pub batch_size: u32,
    /// Seconds that new jobs must stay up before old ones go.
    #[serde(skip_serializing_if = "is_zero")]
    pub settle_s: u32,
    /// Seconds that all of it may take, without pauses. Beyond that it goes back.
    #[serde(skip_serializing_if = "is_zero")]
    pub limit_s: u32,
    /// Shares of the requests on which the new release is tried before it takes over, each larger than the one before. It stands
    /// beside the strategy, and is none itself, so that any of them can follow, and an older controller can still read the app.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canary: Vec<Trial>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Rollout {
    /// Whether nothing of it is asked for.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Rollout::default()
    }
}

/// Changes to a [`Rollout`]. What is absent stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RolloutChange {
    /// See [`Rollout::batch_size`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_size: Option<u32>,
    /// See [`Rollout::settle_s`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settle_s: Option<u32>,
    /// See [`Rollout::limit_s`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_s: Option<u32>,
    /// See [`Rollout::canary`]. An empty list ends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<Vec<Trial>>,
}

impl RolloutChange {
    /// What `before` is with these changes.
    #[must_use]
    pub fn over(&self, before: &Rollout) -> Rollout {
        Rollout {
            batch_size: self.batch_size.unwrap_or(before.batch_size),
            settle_s: self.settle_s.unwrap_or(before.settle_s),
            limit_s: self.limit_s.unwrap_or(before.limit_s),
            canary: self.canary.clone().unwrap_or_else(|| before.canary.clone()),
        }
    }
}

/// One step of a canary: a part of the new requests goes to the new release for some time. Written as `10%:60s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trial {
    /// From 1 to 99.
    pub percent: u8,
    /// How many seconds it is held.
    #[serde(default)]
    pub hold_s: u32,
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%:{}s", self.percent, self.hold_s)
    }
}

impl FromStr for Trial {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Trial, Self::Err> {
        const RULE: &str = "a step is PERCENT%:TIME, as 10%:60s or 25%:5m";
        let (percent, hold) = text.split_once(':').ok_or(RULE)?;
        let percent = percent.trim_end_matches('%').parse().map_err(|_| RULE)?;
        Ok(Trial { percent, hold_s: crate::units::seconds(hold).map_err(|_| RULE)? })
    }
}

/// What becomes of a change while another deployment of the app is under way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WhenBusy {
    /// It is refused.
    #[default]
    Refuse,
    /// It begins when all before it have ended.
    Queue,
    /// What is under way goes back, what waits is given up, and this begins then.
    Replace,
}

/// How far a deployment is: for whoever goes on with it, and for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Progress {
    /// Whether it waits for others of its app to end.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub queued: bool,
    /// The release that this one was made from, when that was still on its way. If it did not come, this does not begin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub made_from: Option<ReleaseId>,
    /// Who paused it, while it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<String>,
    /// What it waits for, for people, when it has waited for a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// Percent of the new requests that go to the new release, while it is tried; else all its jobs are alike.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
    /// The release's own command, when it has one that has not run yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<ReleaseCommand>,
    /// Milliseconds that the step under way had lasted when this was written. Pauses do not count.
    pub step_ms: u64,
    /// Milliseconds that all of it had lasted.
    pub all_ms: u64,
    /// What was done, oldest first.
    pub phases: Vec<Phase>,
}

impl Progress {
    /// Something begins at `now_ms`, and what went on before has ended. The same once more is no news.
    pub fn begin(&mut self, what: &str, now_ms: u64) {
        if self.phases.last().is_some_and(|last| last.what == what && last.took_ms.is_none()) {
            return;
        }
        self.end(now_ms);
        self.phases.push(Phase { what: what.to_string(), began_ms: now_ms, took_ms: None });
    }

    /// What goes on ends at `now_ms`.
    pub fn end(&mut self, now_ms: u64) {
        if let Some(last) = self.phases.last_mut().filter(|last| last.took_ms.is_none()) {
            last.took_ms = Some(now_ms.saturating_sub(last.began_ms));
        }
    }
}

/// A part of a deployment, as people are told of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Phase {
    /// What was done: `start web=3`.
    pub what: String,
    /// Milliseconds since 1970 when it began.
    pub began_ms: u64,
    /// How many milliseconds it took, once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
}

/// The command of the process type `release`: it runs once before anything of the new release serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseCommand {
    /// The UUID of its job. It follows from the deployment's id, so that there is never a second one.
    pub job: String,
    /// How far it is.
    #[serde(default)]
    pub state: CommandState,
}

/// How far a release's command is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CommandState {
    /// Not begun.
    #[default]
    Wanted,
    /// Its job was asked for.
    Asked,
    /// It has ended well.
    Done,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trials_are_read_as_people_write_them() {
        let read = |text: &str| text.parse::<Trial>().ok().map(|trial| (trial.percent, trial.hold_s));
        assert_eq!(
            (read("10%:60s"), read("50:5m"), read("5%:1h")),
            (Some((10, 60)), Some((50, 300)), Some((5, 3_600)))
        );
        for bad in ["10%", "10%:", "x:1s", "10%:1x", "300%:1s", "10%:9999999h"] {
            assert_eq!(read(bad), None, "{bad}");
        }
        assert_eq!(Trial { percent: 10, hold_s: 60 }.to_string(), "10%:60s");
    }

    #[test]
    fn phase_that_goes_on_is_told_once() {
        let mut progress = Progress::default();
        for (what, at) in [("replace web", 10), ("replace web", 20), ("replace worker", 50)] {
            progress.begin(what, at);
        }
        progress.end(70);
        progress.end(90);
        let told: Vec<_> = progress.phases.iter().map(|phase| (phase.what.as_str(), phase.took_ms)).collect();
        assert_eq!(told, [("replace web", Some(40)), ("replace worker", Some(20))]);
    }
}
