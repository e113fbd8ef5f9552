//! Retention settings, and records of decommissioned volumes.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ReleaseId;
use crate::app::{App, Deployment, Release};

/// An app's retention settings. Absent fields use the cluster's settings. In an update, 0 resets a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Keep")]
pub struct Retention {
    /// The number of most recent releases to retain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub releases: Option<u32>,
    /// The number of most recent builds (pushes and images) whose releases are retained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub builds: Option<u32>,
}

impl Retention {
    pub(crate) fn is_default(&self) -> bool {
        *self == Retention::default()
    }

    /// Apply this update to `before`.
    #[must_use]
    pub fn over(&self, before: &Retention) -> Retention {
        Retention { releases: changed(self.releases, before.releases), builds: changed(self.builds, before.builds) }
    }
}

fn changed(change: Option<u32>, before: Option<u32>) -> Option<u32> {
    change.map_or(before, |number| Some(number).filter(|number| *number > 0))
}

/// The cluster's retention settings. Absent fields use the defaults. In an update, 0 resets a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ClusterKeep")]
pub struct ClusterRetention {
    /// The settings for apps that do not override them.
    #[serde(flatten)]
    pub apps: Retention,
    /// The number of most recent events to retain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<u32>,
    /// The maximum age of events, in days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_days: Option<u32>,
    /// The time for which deleted apps, resources and volumes stay in the trash, in days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trash_days: Option<u32>,
}

impl ClusterRetention {
    /// Apply this update to `before`.
    #[must_use]
    pub fn over(&self, before: &ClusterRetention) -> ClusterRetention {
        ClusterRetention {
            apps: self.apps.over(&before.apps),
            events: changed(self.events, before.events),
            event_days: changed(self.event_days, before.event_days),
            trash_days: changed(self.trash_days, before.trash_days),
        }
    }
}

/// The effective retention settings, after defaults and overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Kept")]
pub struct EffectiveRetention {
    /// The number of most recent releases retained per app.
    pub releases: u32,
    /// The number of most recent builds whose releases are retained.
    pub builds: u32,
    /// The number of most recent events retained across all apps.
    pub events: u32,
    /// The maximum age of events, in days.
    pub event_days: u32,
    /// The time for which deleted apps, resources and volumes stay in the trash, in days. 0 for a controller without a trash.
    #[serde(default)]
    pub trash_days: u32,
}

/// The record of a decommissioned volume. The volume remains until it is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replaced {
    /// The replacement volume, by its name within the app.
    pub by: String,
    /// The time of replacement (RFC 3339).
    #[serde(default)]
    pub at: Option<String>,
}

/// Flynn's app metadata key for the number of builds to retain besides the current one.
pub const META_BUILDS: &str = "gc.max_inactive_slug_releases";

/// The maximum retention settings. Releases and events are in the store, which all members hold in memory.
pub const KEPT_MAX: EffectiveRetention =
    EffectiveRetention { releases: 500, builds: 200, events: 10_000, event_days: 3_650, trash_days: 365 };

/// An app's effective retention: its own settings, then its metadata, then the cluster's settings.
#[must_use]
pub fn of_app(app: &App, cluster: &EffectiveRetention) -> EffectiveRetention {
    let said = app.meta.get(META_BUILDS).and_then(|text| text.parse::<u32>().ok());
    let builds = app.keep.builds.or(said.map(|beside| beside.saturating_add(1)));
    EffectiveRetention {
        releases: app.keep.releases.unwrap_or(cluster.releases),
        builds: builds.unwrap_or(cluster.builds).min(KEPT_MAX.builds),
        ..*cluster
    }
}

/// The default target of a rollback: the release that the current one replaced, or else the newest earlier release that
/// was deployed. It has artifacts if the current release does.
#[must_use]
pub fn rollback_target<'a>(
    releases: &'a [Release],
    deployments: &[Deployment],
    current: Option<&ReleaseId>,
) -> Option<&'a Release> {
    let current = releases.iter().find(|release| Some(&release.id) == current)?;
    let brought = |to: &ReleaseId, one: &&Deployment| one.new_release == *to && one.took_effect();
    // The first release of a system app is set without a deployment.
    let was_there = |release: &ReleaseId, one: &Deployment| one.old_release.as_ref() == Some(release);
    let ran = |release: &&Release| {
        release.original_version() < current.original_version()
            && release.artifacts.is_empty() == current.artifacts.is_empty()
            && deployments.iter().any(|one| brought(&release.id, &one) || was_there(&release.id, one))
    };
    let older: Vec<&Release> = releases.iter().filter(ran).collect();
    // If the current release came from a rollback, the release it replaced is newer, and is not a target.
    let same = releases.iter().filter(|release| release.original_version() == current.original_version());
    let brings = deployments.iter().filter(|one| same.clone().any(|release| brought(&release.id, one)));
    let replaced = |release: &&&Release| brings.clone().any(|one| one.old_release.as_ref() == Some(&release.id));
    older
        .iter()
        .find(replaced)
        .or(older.iter().max_by_key(|release| (release.original_version(), release.version)))
        .copied()
}
