//! The input and the output of a step's job. Both the builder and the job are the same version of this crate.
//!
//! The input is a [`Request`] as one line of JSON. For a copy from the build context, a tar of the selected files follows; see
//! [`crate::core::select::Role::entry_name`]. The output is a [`Reply`] as one line of JSON. Text for users goes to standard error.

use api::controller::Account;
use serde::{Deserialize, Serialize};
use types::app::Map;

/// The command of a step's job.
pub const JOB_ARGS: [&str; 2] = [types::step::BINARY, "build-step"];

/// The mount point of the stage or the image that `COPY --from` reads.
pub const SOURCE_DIR: &str = "/dev/.slipway/source";

/// A directory in memory, for the files that the step program writes for itself.
pub const TEMPORARY_DIR: &str = "/dev/.slipway/tmp";

/// The host's CA certificates.
pub const HOST_CA_BUNDLE: &str = "/dev/.slipway/host-ca-certificates.crt";

/// The image's and the host's CA certificates together.
pub const CA_BUNDLE: &str = "/dev/.slipway/tmp/ca-certificates.crt";

/// The work of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The working directories to create first.
    pub directories: Vec<Directory>,
    /// The instruction.
    pub task: Task,
    /// The stage's last `USER`, which is resolved after the task.
    pub final_user: String,
    /// Variables of the host: proxies, mirrors and certificates. Those of the task override them.
    pub host_env: Map,
    /// The values of the task's secrets, by id.
    pub secrets: Map,
    /// The timeout, in seconds.
    pub seconds: u64,
}

/// A `WORKDIR`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    /// The absolute path.
    pub path: String,
    /// The owner of the directories that are missing, as in `USER`.
    pub user: String,
}

/// An instruction that changes files, with all variables expanded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Nothing but the directories and the user.
    #[default]
    None,
    /// `RUN`.
    Run(Run),
    /// `COPY` or `ADD`.
    Copy(Copy),
}

/// A command to run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The program and its arguments.
    pub args: Vec<String>,
    /// A script with its own interpreter. The path of its file is added to `args`.
    pub script: Option<String>,
    /// The variables and the build arguments.
    pub env: Map,
    /// The working directory.
    pub directory: String,
    /// The user, as in `USER`.
    pub user: String,
    /// The secrets that it reads.
    pub secrets: Vec<Secret>,
}

/// A `--mount=type=secret`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The id, which names a config variable.
    pub id: String,
    /// Whether the build fails without it.
    pub is_required: bool,
    /// The file that has it, if any.
    pub path: Option<String>,
    /// The variable that has it, if any.
    pub variable: Option<String>,
    /// The file's owner.
    pub uid: u32,
    /// The file's group.
    pub gid: u32,
    /// The file's mode.
    pub mode: u32,
}

/// Files to copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copy {
    /// The files to read from the build context, a stage or an image.
    pub sources: Sources,
    /// Whether `sources` are in [`SOURCE_DIR`], and not in the input.
    pub is_mounted: bool,
    /// The names and contents of here-documents.
    pub texts: Vec<(String, String)>,
    /// The URLs to download.
    pub urls: Vec<String>,
    /// The SHA-256 that a download must have, in hexadecimal.
    pub checksum: Option<String>,
    /// Whether archives among the sources are unpacked.
    pub unpacks_sources: bool,
    /// Whether archives among the downloads are unpacked.
    pub unpacks_downloads: bool,
    /// The absolute path to copy to. It ends with `/` if it is known to be a directory.
    pub destination: String,
    /// The argument of `--chown`.
    pub owner: Option<String>,
    /// The argument of `--chmod`.
    pub mode: Option<String>,
}

/// The paths that a `COPY` or an `ADD` reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    /// Paths, which may have wildcards.
    pub paths: Vec<String>,
    /// The patterns of `--exclude`.
    pub excluded: Vec<String>,
    /// Whether each path keeps its parent directories, as with `--parents`.
    pub keeps_parents: bool,
}

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The task succeeded. The account is absent if the image does not define the final user yet.
    Done(Option<Account>),
    /// The task failed for this reason.
    Failed(String),
    /// The timeout has passed.
    TimedOut,
}
