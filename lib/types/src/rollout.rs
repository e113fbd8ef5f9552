//! Rollout settings and deployment progress.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{DeploymentId, ProcessType, ReleaseId};
use crate::verdict::Verdict;

/// The default of [`Rollout::warmup_s`].
pub const WARMUP_SECS: u32 = 5;

/// The default of [`Rollout::watch_s`].
pub const WATCH_SECS: u32 = 300;

/// Deployment settings that supplement the strategy. A zero or empty value disables a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Rollout {
    /// Jobs per batch for `in-batches`.
    #[serde(skip_serializing_if = "is_zero")]
    pub batch_size: u32,
    /// Seconds that new jobs must stay up before old jobs are stopped.
    #[serde(skip_serializing_if = "is_zero")]
    pub settle_s: u32,
    /// Timeout for the whole deployment in seconds, excluding pauses. The deployment is rolled back when it expires.
    #[serde(skip_serializing_if = "is_zero")]
    pub limit_s: u32,
    /// Canary steps with increasing shares of requests, which run before the new release takes over. They are separate
    /// from the strategy, so that any strategy can follow and older controllers can still read the app.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub canary: Vec<Trial>,
    /// Whether an old and a new job may mount a volume at the same time. By default, a volume's only job stops before the next starts.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub share_volumes: bool,
    /// Seconds that a new job without a port and a health check must run before it counts as started. Default: 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warmup_s: Option<u32>,
    /// Seconds after a deployment in which repeated crashes or failing requests roll its release back. Default: 300.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch_s: Option<u32>,
    /// Whether a release that answers worse than the running one is deployed, and stays.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub accept_worse: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Rollout {
    /// Whether no setting was changed.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Rollout::default()
    }
}

/// An update to rollout settings. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RolloutChange {
    /// Jobs per batch for `in-batches`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_size: Option<u32>,
    /// Seconds that new jobs must stay up before old jobs are stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settle_s: Option<u32>,
    /// Timeout for the whole deployment in seconds, excluding pauses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_s: Option<u32>,
    /// Canary steps. An empty list disables the canary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<Vec<Trial>>,
    /// Whether an old and a new job may mount a volume at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share_volumes: Option<bool>,
    /// Seconds that a new job without a port and a health check must run before it counts as started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warmup_s: Option<u32>,
    /// Seconds after a deployment in which repeated crashes or failing requests roll its release back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch_s: Option<u32>,
    /// Whether a release that answers worse than the running one is deployed, and stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_worse: Option<bool>,
}

impl RolloutChange {
    /// Apply this update to `before`.
    #[must_use]
    pub fn over(&self, before: &Rollout) -> Rollout {
        Rollout {
            batch_size: self.batch_size.unwrap_or(before.batch_size),
            settle_s: self.settle_s.unwrap_or(before.settle_s),
            limit_s: self.limit_s.unwrap_or(before.limit_s),
            canary: self.canary.clone().unwrap_or_else(|| before.canary.clone()),
            share_volumes: self.share_volumes.unwrap_or(before.share_volumes),
            warmup_s: self.warmup_s.or(before.warmup_s),
            watch_s: self.watch_s.or(before.watch_s),
            accept_worse: self.accept_worse.unwrap_or(before.accept_worse),
        }
    }
}

/// The advice for a release that answers worse on purpose.
#[must_use]
pub fn consent_advice(app: &crate::AppName) -> String {
    alloc::format!(
        "to deploy it on purpose: add `--accept-worse` to the command, or `-o accept-worse` to `git push`; \
         for all releases: `slipway deployments set worse=accept --app {app}`"
    )
}

/// One canary step, which sends a share of new requests to the new release for some time. The CLI writes it as
/// `10%:60s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trial {
    /// The percentage of requests, from 1 to 99.
    pub percent: u8,
    /// The duration of the step, in seconds.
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

/// The policy for a change that arrives while another deployment of the app is in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WhenBusy {
    /// Reject the change.
    #[default]
    Refuse,
    /// Start after all earlier deployments have finished.
    Queue,
    /// Roll back the running deployment, cancel queued ones, and then start.
    Replace,
}

/// The progress of a deployment. Any controller can resume the deployment from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Progress {
    /// Whether the deployment is waiting for earlier deployments of the app.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub queued: bool,
    /// The not yet deployed release that this one is based on, if any. If that release fails to deploy, this deployment
    /// does not start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub made_from: Option<ReleaseId>,
    /// The caller that paused the deployment, while it is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<String>,
    /// A human-readable reason for the current wait, set after one second of waiting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// The percentage of new requests sent to the new release during a canary. If absent, requests are spread over all
    /// jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
    /// The release command, if there is one that has not run yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<ReleaseCommand>,
    /// Milliseconds spent in the current step when this was written, excluding pauses.
    pub step_ms: u64,
    /// Milliseconds spent in the whole deployment.
    pub all_ms: u64,
    /// The phases so far, oldest first.
    pub phases: Vec<Phase>,
    /// The job counts that were requested with the deployment.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub scale: BTreeMap<ProcessType, u32>,
    /// The process types whose old job stops before the new one starts, because it is the only job of a volume.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub exclusive: BTreeSet<ProcessType>,
    /// The process types whose new jobs must run for the warm-up time, because nothing else shows that they have started.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub warms_up: BTreeSet<ProcessType>,
    /// The process types whose new jobs are left running if they start slowly: they have a volume, and no old job is up.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub may_be_late: BTreeSet<ProcessType>,
    /// Whether the release is compared with the one that it replaces: that one is older, and has jobs.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub compares: bool,
    /// The answer with which each web process type came up.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<ProcessType, crate::readiness::Answer>,
    /// The same of the release that it replaces, for the process types that sleep.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_answers: BTreeMap<ProcessType, crate::readiness::Answer>,
    /// The watch that it cuts short, if the release that it replaces has not shown yet that it works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interrupts: Option<InterruptedWatch>,
    /// Whether its watch has begun again, because the release that cut it short was rolled back.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_watched_again: bool,
    /// The verdict on the release, once it is watched or was withdrawn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// The deployment that this one undoes, because its release failed soon afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undoes: Option<DeploymentId>,
    /// The id of the project's deployment that this one is part of, if it pauses after its release command until that resumes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits: Option<String>,
    /// The id of the operation that moves a database in, if this is its deployment. All old jobs then stop before a new one starts,
    /// and it is not rolled back once a new job may have answered a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves_in: Option<String>,
    /// Human-readable warnings and choices, such as directories whose data is not persistent. A note may have several lines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Human-readable next steps after a failure, if there are better ones than those of its error code.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
}

impl Progress {
    /// Start a phase at `now_ms` and end the previous one. Does nothing if the same phase is already running.
    pub fn begin(&mut self, what: &str, now_ms: u64) {
        if self.phases.last().is_some_and(|last| last.what == what && last.took_ms.is_none()) {
            return;
        }
        self.end(now_ms);
        self.phases.push(Phase { what: what.to_string(), began_ms: now_ms, took_ms: None });
    }

    /// End the current phase at `now_ms`.
    pub fn end(&mut self, now_ms: u64) {
        if let Some(last) = self.phases.last_mut().filter(|last| last.took_ms.is_none()) {
            last.took_ms = Some(now_ms.saturating_sub(last.began_ms));
        }
    }
}

/// A complete deployment that is rolled back if its jobs keep crashing, or its requests fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Watch {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The end of the watch, in Unix milliseconds.
    pub until_ms: u64,
    /// Whether its jobs may be meant to exit, so that only requests count.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub may_exit: bool,
}

/// The watch over a release that was replaced before it had shown that it works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InterruptedWatch {
    /// The deployment of that release.
    pub deployment: DeploymentId,
    /// The release that it was compared with. Its successor is compared with that one too.
    pub baseline: ReleaseId,
}

/// A phase of a deployment, for display.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Phase {
    /// A description, e.g. `start web=3`.
    pub what: String,
    /// Start time, in Unix milliseconds.
    pub began_ms: u64,
    /// The duration in milliseconds, once the phase has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
}

/// The command of the `release` process type, which runs once before the new release serves requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseCommand {
    /// The UUID of its job. It is derived from the deployment's id, so the command cannot run twice.
    pub job: String,
    /// The command's state.
    #[serde(default)]
    pub state: CommandState,
}

/// The state of a release command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CommandState {
    /// Not started.
    #[default]
    Wanted,
    /// Its job has been requested.
    Asked,
    /// Succeeded.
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
