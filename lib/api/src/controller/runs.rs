//! The stored records of operations that take their steps for a caller: Compose runs and restores of a backup file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::access::Grant;
use types::compose::{ComposeFilesOrder, ComposeImageOrder, ComposePlan};
use types::{ApiError, AppId, ProcessType, ReleaseId};

use crate::keyring::Confidential;
use types::project::{Baseline, Stage};

/// The caller with whose permissions an operation takes its steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// Its name.
    pub name: String,
    /// Its permissions at the time of the request.
    pub grant: Grant,
    /// The expiry of its credential in Unix milliseconds; 0 for never.
    pub ends_ms: u64,
    /// Its credential.
    #[serde(default)]
    pub origin: types::access::Origin,
    /// The method and path of the request, for the audit log.
    pub request: String,
}

/// A part of the JSON that an operation works from. It is sealed, because it may have secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputPart(pub Confidential);

/// The latest `up` or `down` of a Compose project.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposeRun {
    /// The id of the operation.
    pub id: String,
    /// The ids of the latest requests before it, each with whether that was for the same run. Their clients may come back.
    pub earlier: Vec<(String, bool)>,
    /// The time of the record's last change, in Unix milliseconds.
    pub written_ms: u64,
    /// Its caller.
    pub author: Author,
    /// The outstanding work.
    pub work: ComposeWork,
    /// The latest lines of progress, each with its service.
    pub log: Vec<(String, String)>,
    /// The number of lines so far, including those that `log` has dropped.
    pub lines: u64,
    /// The current wait: its subject, and its deadline in Unix milliseconds.
    pub wait: Option<(String, u64)>,
    /// The error with which the run ends, once it has undone what it can.
    pub failure: Option<ApiError>,
    /// The time of its end, in Unix milliseconds.
    pub ended_ms: Option<u64>,
}

/// The kind of a [`ComposeRun`], with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComposeWork {
    /// Deploy the project.
    Up(Box<ComposeUp>),
    /// Stop or remove its services.
    Down(ComposeDown),
}

/// The progress of `up` that the project's apps do not show. All sets and maps are by service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ComposeUp {
    /// The id of the input, which is the project.
    pub input: String,
    /// The number of steps taken.
    pub steps: usize,
    /// The work that was started and is not reported as ended.
    pub started: BTreeMap<String, ComposeStarted>,
    /// The services that had their attempt.
    pub tried: BTreeSet<String>,
    /// Those that were deployed while another was.
    pub overlapped: BTreeSet<String>,
    /// Those that had a second attempt.
    pub retried: BTreeSet<String>,
    /// Those that were scaled.
    pub scaled: BTreeSet<String>,
    /// Those that were found to exit with status 0.
    pub exited: BTreeSet<String>,
    /// The causes of failed attempts.
    pub errors: BTreeMap<String, ApiError>,
    /// How far it is.
    pub stage: Stage,
    /// The services as they were before the switch, each after those that it depends on. Empty if a failure undoes nothing.
    pub baseline: Vec<Baseline>,
    /// The services whose release commands have succeeded.
    pub migrated: BTreeSet<String>,
    /// The services that run once, and have done so.
    pub completed: BTreeSet<String>,
    /// The services that have got their new releases.
    pub switched: BTreeSet<String>,
    /// The running services that managed resources replace, with their job counts.
    pub replaced: BTreeMap<String, BTreeMap<ProcessType, u32>>,
    /// The images that the client must supply. A run that needs any ends with this.
    pub images: BTreeMap<String, ComposeImageOrder>,
    /// The same for the first files of a volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<ComposeFilesOrder>,
}

/// Work that a step of `up` has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComposeStarted {
    /// The deployment of a release, with its version.
    Deployment(ReleaseId, u64),
    /// A resource operation.
    Operation(String),
    /// The copy of a service's data to its managed resource.
    Copy,
}

/// The progress of `down`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComposeDown {
    /// Whether the apps move to the trash.
    pub removes: bool,
    /// The outstanding groups of services, with their apps. A group stops after the jobs of the previous one have exited.
    pub groups: Vec<BTreeMap<String, AppId>>,
    /// The longest wait for the jobs of a group, in milliseconds.
    pub exit_ms: u64,
    /// The response.
    pub plan: ComposePlan,
}

/// The restore of a backup file. Its client stores all objects as the input, and the controller then restores them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRun {
    /// The id of the backup, and of the operation.
    pub backup: String,
    /// Its caller.
    pub author: Author,
    /// The id of the input.
    pub input: String,
    /// The number of objects in the input.
    pub staged: u64,
    /// The number of objects that are restored.
    pub restored: u64,
    /// While objects are still arriving: the time in Unix milliseconds at which the restore lapses.
    pub deadline_ms: Option<u64>,
    /// The ways in which the result differs from the backup.
    pub warnings: Vec<String>,
    /// The error with which it has ended.
    pub failure: Option<ApiError>,
    /// The time of its end, in Unix milliseconds.
    pub ended_ms: Option<u64>,
}
