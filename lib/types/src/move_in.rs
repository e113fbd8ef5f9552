//! The progress of a new datastore that takes over the data of another server, or of a dump.

pub mod url;

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::units::format_size;
use crate::{ApiError, JobId};

/// The way in which the data arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "MoveInMethod")]
pub enum Method {
    /// It is copied while the app runs, and then follows the source's log.
    Follow,
    /// It is copied while the app is stopped, after a rehearsal that measures how long that takes.
    Copy,
    /// The client uploads a dump.
    Dump,
}

/// The step that a move has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "MoveInStage")]
pub enum Stage {
    /// The source is being examined.
    Checking,
    /// The new datastore is starting.
    Creating,
    /// The data is being copied, while the app runs on its old database.
    Copying,
    /// The copy follows the source, or was rehearsed. The move waits for the request to finish.
    Ready,
    /// The part of finishing that needs no pause, such as the comparison of all tables.
    Preparing,
    /// The app's jobs are stopping.
    Stopping,
    /// The last changes are being copied, while the app is stopped.
    Finishing,
    /// The app is starting on the new database.
    Deploying,
    /// The app is starting on its old database again, because finishing has failed.
    Resuming,
    /// The move's replication slot and its records in the new database are being removed.
    Cleaning,
}

/// A move into a new datastore. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MoveIn {
    /// The source's host, port and database. Empty for a dump.
    pub source: String,
    /// The way in which the data arrives, once the source has been examined.
    pub method: Option<Method>,
    /// The current step.
    pub stage: Stage,
    /// Whether it is to finish as soon as it is ready.
    pub finish: bool,
    /// Whether it has waited for the request to finish, so that no command may be watching it.
    #[serde(default)]
    pub has_waited: bool,
    /// The job that does the work, once it runs. A dump is uploaded to it.
    pub job: Option<JobId>,
    /// The job's current work, in words.
    pub activity: String,
    /// The error for which the job is trying again.
    pub error: Option<String>,
    /// Findings for the user, oldest first, such as the objects that are left out.
    pub notes: Vec<String>,
    /// The bytes of log that the source keeps for the move.
    pub retained_bytes: Option<u64>,
    /// The last time that the job reported without an error, in Unix milliseconds. It is updated about twice a minute.
    pub working_ms: u64,
    /// The time that the rehearsal took to copy and compare the data, in milliseconds.
    pub rehearsal_ms: Option<u64>,
    /// The time that the app's last deployment took to replace its jobs, in milliseconds.
    pub restart_ms: u64,
    /// The time from the order to stop the app's jobs until the new ones were up, in milliseconds.
    pub pause_ms: Option<u64>,
    /// The reason why the last attempt to finish was undone.
    pub setback: Option<ApiError>,
    /// Whether it has ended without removing its replication slot from the source.
    #[serde(default)]
    pub has_left_slot: bool,
    /// The variables that name the old server in another form than a URL, so that the move cannot change them.
    #[serde(default)]
    pub left_behind: Vec<String>,
}

impl MoveIn {
    /// The progress in words, without the job's own, which may quote the source.
    #[must_use]
    pub fn summary(&self) -> String {
        let stage = match (self.stage, self.method) {
            (Stage::Checking, _) => "checking the source",
            (Stage::Creating, _) => "creating the database",
            (Stage::Copying, Some(Method::Dump)) => "loading the dump",
            (Stage::Copying, Some(Method::Copy)) => "rehearsing the copy",
            (Stage::Copying, _) => "copying the data",
            (Stage::Ready, _) if self.error.is_some() => "waiting for --finish",
            (Stage::Ready, Some(Method::Follow)) => "following the source until --finish",
            (Stage::Ready, _) => "rehearsed, and waiting for --finish",
            (Stage::Preparing, Some(Method::Follow)) => "comparing the tables",
            (Stage::Preparing, _) => "preparing to stop the app",
            (Stage::Stopping, _) => "stopping the app",
            (Stage::Finishing, _) => "copying the rest while the app is stopped",
            (Stage::Deploying, _) => "starting the app on the new database",
            (Stage::Resuming, _) => "starting the app on its old database again",
            (Stage::Cleaning, _) => "cleaning up",
        };
        match (&self.error, self.retained_bytes) {
            (Some(_), _) => format!("{stage}; it is retrying after an error"),
            (None, Some(bytes)) if matches!(self.stage, Stage::Copying | Stage::Ready) => {
                format!("{stage}; the source keeps {} of log for it", format_size(bytes))
            }
            _ => stage.into(),
        }
    }
}

/// The name of the replication slot that the operation with this id has on its source.
#[must_use]
pub fn slot_name(operation: &str) -> String {
    format!("slipway_{operation:.8}")
}
