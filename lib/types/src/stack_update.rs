//! What is out of date in a cluster, the update that applies all of it, and the setting that starts one every week.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stack::{LayerUpdates, Runtime};
use crate::{AppId, AppName, Digest};

/// The default interval between checks of the mirrors, in seconds.
pub const CHECK_INTERVAL_S: u32 = 6 * 3_600;

/// The time in which a host must be back after its reboot has begun, in milliseconds.
pub const REBOOT_MS_MAX: u64 = 20 * 60_000;

/// The names that a sentence lists before it counts the rest.
const NAMES_LISTED_MAX: usize = 8;

/// Names for a sentence, such as `a, b and 3 more`.
#[must_use]
pub fn listed<T: AsRef<str>>(names: &[T]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_LISTED_MAX).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(NAMES_LISTED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// The settings of updates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UpdateSettings {
    /// The time at which an update starts by itself, such as `Sun 03:00 Europe/Berlin` or a cron schedule. Empty for never.
    pub window: String,
    /// Whether an update may interrupt something that has a single copy.
    pub allows_downtime: bool,
    /// Seconds between checks of the mirrors; 0 for none. Default: six hours.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_s: Option<u32>,
    /// The time at which the window was set, in Unix milliseconds.
    pub since_ms: u64,
}

impl UpdateSettings {
    /// The interval between checks in milliseconds, unless they are off.
    #[must_use]
    pub fn check_interval_ms(&self) -> Option<u64> {
        match self.check_s.unwrap_or(CHECK_INTERVAL_S) {
            0 => None,
            seconds => Some(u64::from(seconds) * 1_000),
        }
    }
}

/// A change of the settings. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateSettingsChange {
    /// A day and a time with an optional zone, a cron schedule, `weekly` or `off`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Whether an update may interrupt something that has a single copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allows_downtime: Option<bool>,
    /// Seconds between checks of the mirrors; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_s: Option<u32>,
}

/// The result of the latest comparison of the cluster's layers with the mirrors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StackCheck {
    /// Its time, in Unix milliseconds; 0 if there has been none.
    pub checked_ms: u64,
    /// The reasons why it says nothing about some layers. Their earlier results stay.
    pub unknown: Vec<String>,
    /// The layers in use that it says nothing about.
    pub unknown_layers: Vec<Digest>,
    /// The time since which checks have been incomplete, in Unix milliseconds; 0 if the latest was complete.
    pub unknown_since_ms: u64,
    /// The layers that are out of date.
    pub layers: Vec<OutdatedLayer>,
}

impl StackCheck {
    /// Those of these layers that a new build would update.
    pub fn outdated<'a>(&'a self, digests: &'a [Digest]) -> impl Iterator<Item = &'a OutdatedLayer> {
        self.layers.iter().filter(|layer| layer.packages > 0 && digests.contains(&layer.found.digest))
    }
}

/// A layer that is out of date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutdatedLayer {
    /// The layer, with the first few of its updates.
    #[serde(flatten)]
    pub found: LayerUpdates,
    /// The number of its packages that have an update.
    pub packages: usize,
    /// The time of the first check that found updates of the present urgency, in Unix milliseconds.
    pub since_ms: u64,
}

impl OutdatedLayer {
    /// Its name and its first updates, such as `run (libssl3 3.5.1 -> 3.5.2, and 2 more)`.
    #[must_use]
    pub fn describe(&self) -> String {
        let name = self.found.name.label();
        let Some(first) = self.found.updates.first() else { return name };
        let change = format!("{} {} -> {}", first.package, first.installed, first.available);
        match self.packages - 1 {
            0 => format!("{name} ({change})"),
            more => format!("{name} ({change}, and {more} more)"),
        }
    }
}

/// The parts of an app that no update can patch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CodeAge {
    /// The app's id.
    pub app: AppId,
    /// The app's name.
    pub app_name: AppName,
    /// Its languages that are past their end of life.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub end_of_life: Vec<Runtime>,
    /// The name of its image, if it runs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The time at which that image was pulled or built, in Unix milliseconds.
    #[serde(default)]
    pub stored_ms: u64,
}

impl CodeAge {
    /// The statement about its languages, such as `Python 3.9, whose support ended in 2025-10`.
    #[must_use]
    pub fn describe_languages(&self) -> String {
        let one = |runtime: &Runtime| {
            let (year, month) = runtime.end_of_life().unwrap_or_default();
            format!("{} {}, whose support ended in {year}-{month:02}", runtime.language.title(), runtime.version)
        };
        Vec::from_iter(self.end_of_life.iter().map(one)).join("; ")
    }
}

/// The kinds of steps, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    /// Builds the layers of a new generation.
    #[default]
    Layers,
    /// Rebases or restarts an app.
    App,
    /// Lets builds and new datastores use the new layers.
    Builds,
    /// Restarts the members of a datastore, one at a time.
    Datastore,
    /// Drains and reboots a host.
    Host,
}

/// The importance of an app. Lower stages are updated first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// A preview.
    Preview,
    /// An environment other than production.
    Staging,
    /// Any other app.
    #[default]
    Production,
    /// A protected app.
    Protected,
}

/// The state of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepState {
    /// Not begun.
    #[default]
    Pending,
    /// In progress.
    Running,
    /// Its host may have been told to reboot.
    Rebooting,
    /// Its release is deployed, and can still be rolled back by its verdict.
    Watched,
    /// It has failed, and is being rolled back.
    Undoing,
    /// It has succeeded.
    Done,
    /// It had become unnecessary.
    Unneeded,
    /// It was not possible or not allowed. Later steps go on.
    LeftOut,
    /// It has failed, which has stopped the update.
    Failed,
    /// The update has ended before this step did.
    Unfinished,
}

impl StepState {
    /// The state in words.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            StepState::Pending => "pending",
            StepState::Running => "running",
            StepState::Rebooting => "rebooting",
            StepState::Watched => "deployed, and watched",
            StepState::Undoing => "rolling back",
            StepState::Done => "done",
            StepState::Unneeded => "not needed",
            StepState::LeftOut => "left out",
            StepState::Failed => "failed",
            StepState::Unfinished => "not done",
        }
    }
}

/// One step of an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UpdateStep {
    /// Its kind.
    pub kind: StepKind,
    /// The id of its app, datastore or host.
    pub id: String,
    /// The name of that object.
    pub name: String,
    /// The stage of its app, or the highest of the apps of its datastore.
    pub stage: Stage,
    /// The reason why it is due.
    pub reason: String,
    /// Whether it gives its object new layers. Otherwise it only restarts it.
    pub has_new_layers: bool,
    /// Whether it is the first app on its set of layers, so that later steps wait for its verdict.
    pub is_first: bool,
    /// A number that the apps with the same names of layers share; 0 for an app that runs no jobs on new layers.
    pub layer_set: usize,
    /// The things with a single copy that it interrupts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interrupts: Option<String>,
    /// Its state.
    pub state: StepState,
    /// The cause of that state.
    pub detail: String,
    /// The time at which it entered that state, in Unix milliseconds.
    pub since_ms: u64,
    /// The boot of its host in which it began.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub boot: String,
}

impl UpdateStep {
    /// Its work, as a command.
    #[must_use]
    pub fn title(&self) -> String {
        let name = &self.name;
        match (self.kind, self.has_new_layers) {
            (StepKind::Layers, _) => "build new layers".to_string(),
            (StepKind::Builds, _) => "switch builds to the new layers".to_string(),
            (StepKind::App, true) => format!("rebase {name}"),
            (StepKind::Datastore, true) => format!("update {name}"),
            (StepKind::App | StepKind::Datastore, false) => format!("restart {name}"),
            (StepKind::Host, _) => format!("reboot {name}"),
        }
    }
}

/// An update of the stack, the apps, the datastores and the hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StackUpdate {
    /// Its id.
    pub id: String,
    /// The caller that started it.
    pub created_by: String,
    /// Whether the window started it.
    pub is_scheduled: bool,
    /// Whether it may interrupt something that has a single copy.
    pub allows_downtime: bool,
    /// Its start, in Unix milliseconds.
    pub began_ms: u64,
    /// Its end, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// The time at which it got its steps, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_ms: Option<u64>,
    /// The stack generation of its new layers; 0 if it builds none.
    pub generation: u64,
    /// Its steps, in order.
    pub steps: Vec<UpdateStep>,
    /// The number of apps that it leaves to the next update.
    pub postponed: usize,
    /// The thing that it waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// The start of that wait in Unix milliseconds, if the wait has a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since_ms: Option<u64>,
    /// The reason why it begins no more steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether that reason is a request.
    pub is_cancelled: bool,
    /// The reasons why layers may still lack updates after it.
    pub warnings: Vec<String>,
    /// The last app that this or an earlier update has rolled back for its verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspect: Option<Suspect>,
}

/// An app that has done worse on new layers. A window may have no requests to show that again, so none installs layers while the
/// app has these artifacts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StackUpdateSuspect")]
pub struct Suspect {
    /// The app.
    pub app: AppId,
    /// The artifacts that it was rolled back to.
    pub artifacts: Vec<crate::ArtifactId>,
}

/// The message at the end of an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UpdateSummary {
    /// The update's id.
    pub id: String,
    /// Its outcome, in one line.
    pub title: String,
    /// The details.
    pub lines: Vec<String>,
    /// Whether something is left for a person to do.
    pub needs_attention: bool,
}

impl StackUpdate {
    /// The type of the event at its end, whose data is the [`UpdateSummary`].
    pub const EVENT: &'static str = "stack_update";

    /// The host that it has told to reboot, while that is no cause for alarm.
    #[must_use]
    pub fn rebooting(&self, now_ms: u64) -> Option<&str> {
        let step = self.steps.iter().find(|step| step.state == StepState::Rebooting)?;
        (now_ms.saturating_sub(step.since_ms) <= REBOOT_MS_MAX).then_some(step.id.as_str())
    }

    /// Its outcome in words.
    #[must_use]
    pub fn summary(&self) -> UpdateSummary {
        let with = |state: StepState| self.steps.iter().filter(move |step| step.state == state);
        let mut lines = Vec::from_iter(self.error.iter().map(|error| format!("Stopped: {error}")));
        for step in with(StepState::Failed) {
            lines.push(format!("Failed: {}: {}", step.title(), step.detail));
        }
        lines.extend(self.warnings.iter().map(|warning| format!("Warning: {warning}")));
        for (kind, label) in [(StepKind::App, "Apps"), (StepKind::Datastore, "Databases"), (StepKind::Host, "Hosts")] {
            let done = Vec::from_iter(with(StepState::Done).filter(|step| step.kind == kind).map(|step| &step.name));
            if !done.is_empty() {
                let verb = if kind == StepKind::Host { "rebooted" } else { "updated" };
                lines.push(format!("{label} {verb} ({}): {}", done.len(), listed(&done)));
            }
        }
        let unfinished = Vec::from_iter(with(StepState::Unfinished).map(UpdateStep::title));
        if !unfinished.is_empty() {
            lines.push(format!("Not done ({}): {}", unfinished.len(), listed(&unfinished)));
        }
        let left_out = with(StepState::LeftOut).count();
        for step in with(StepState::LeftOut).take(NAMES_LISTED_MAX) {
            lines.push(format!("Left out: {}: {}", step.title(), step.detail));
        }
        let title = match left_out {
            _ if self.is_cancelled => "The stack update was cancelled".to_string(),
            _ if self.error.is_some() => "The stack update has failed".to_string(),
            _ if !self.warnings.is_empty() => "The stack update has ended, but updates may be missing".to_string(),
            1.. => format!("The stack update has ended, with {left_out} of {} steps left out", self.steps.len()),
            0 if self.steps.is_empty() => "The stack update found nothing to do".to_string(),
            0 => "The stack update is complete".to_string(),
        };
        let needs_attention = self.error.is_some() || left_out > 0 || !self.warnings.is_empty();
        UpdateSummary { id: self.id.clone(), title, lines, needs_attention }
    }
}

/// A request to start an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewStackUpdate {
    /// A client-generated UUID that makes the request idempotent. Generated if absent.
    pub id: String,
    /// Whether this update may interrupt something that has a single copy, whatever the setting says.
    pub allows_downtime: bool,
}

/// All that is out of date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UpdateReport {
    /// The settings.
    pub settings: UpdateSettings,
    /// The start of the next window, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_window_ms: Option<u64>,
    /// The latest check, with the layers that apps run on or builds get.
    pub check: StackCheck,
    /// The steps that an update would have now.
    pub plan: Vec<UpdateStep>,
    /// The number of apps that do not fit into that plan.
    pub postponed: usize,
    /// The limits of that plan.
    pub notes: Vec<String>,
    /// The apps that run an image, or a language past its end of life.
    pub code: Vec<CodeAge>,
    /// The latest update.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest: Option<StackUpdate>,
}
