//! The messages between the git receiver and the job that contacts a repository.
//!
//! The job reads one [`Request`], and writes one line of JSON. [`Fetched::Pack`] is followed by the pack, as an `api::build::Part`.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::{ConnectionRecord, HeadStatus};
use serde::{Deserialize, Serialize};
use types::project::MergePlan;
use types::{AppName, Fault};

/// A followed line of commits: the number of a pull request, or [`BRANCH`].
pub type Target = u64;

/// The branch that deploys. No pull request has this number.
pub const BRANCH: Target = 0;

/// Whether this is a commit ID.
#[must_use]
pub fn is_commit(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether this can be the name of a branch, by the rules of git-check-ref-format(1).
#[must_use]
pub fn is_branch(name: &str) -> bool {
    name.len() <= 200
        && name.split('/').all(|part| !part.is_empty() && !part.starts_with('.') && !part.ends_with(".lock"))
        && !name.contains(|c: char| c.is_control() || " ~^:?*[\\".contains(c))
        && !["..", "@{"].iter().any(|pair| name.contains(pair))
        && !name.ends_with('.')
}

/// The input of a job.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The connection. Its `known_hosts` includes the keys that were learned.
    pub connection: ConnectionRecord,
    /// The name of the connected app.
    pub app: AppName,
    /// The work.
    pub work: Work,
}

/// The kinds of work.
#[derive(Debug, Serialize, Deserialize)]
pub enum Work {
    /// The reply is a [`Snapshot`].
    Poll(Poll),
    /// The reply is a [`Fetched`].
    Fetch(Fetch),
    /// The reply is a [`Reported`].
    Report(Vec<Report>),
    /// Add a webhook. The reply is a [`Failure`], or null.
    Webhook {
        /// Its URL.
        url: String,
        /// Its secret.
        secret: api::keyring::Confidential,
    },
}

/// A request for the repository's current state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Poll {
    /// If present, pull requests are listed. An unknown one is left out if it was last updated more than this many seconds ago.
    pub pull_request_age_s: Option<u32>,
    /// The pull requests that were open, or have a preview.
    pub known: BTreeSet<Target>,
    /// Whether checks are read.
    pub reads_checks: bool,
    /// Whether the API is requested even if nothing is needed from it, to notice a revoked token or a renamed repository.
    #[serde(default)]
    pub probes_api: bool,
    /// The commits whose checks are not needed.
    pub settled: BTreeMap<Target, String>,
}

/// The result of a poll. A target that is neither open nor closed here is unknown, and stays as it was.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// The latest commits of the branch and of open pull requests.
    pub open: BTreeMap<Target, Tip>,
    /// The known pull requests that the forge reports as closed.
    pub closed: BTreeSet<Target>,
    /// The first failure.
    pub failure: Option<Failure>,
    /// Whether git and the API disagree, as they may right after a push.
    pub is_unsettled: bool,
    /// The seconds until the forge renews its rate limit, if only the branch's reserve is left of that.
    #[serde(default)]
    pub reserve_s: Option<u64>,
    /// The SSH host keys after the poll.
    pub known_hosts: String,
}

/// A failed request to the repository or the forge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The cause.
    pub message: String,
    /// The HTTP status, if the forge responded.
    pub status: Option<u16>,
    /// The seconds to wait, if it was a rate limit.
    pub retry_after_s: Option<u64>,
}

impl Failure {
    /// Whether the token may not use the endpoint, as opposed to a rate limit.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.status == Some(403) && self.retry_after_s.is_none()
    }

    /// The code of its condition. git has only its text to tell the causes apart.
    pub(crate) fn code(&self) -> Fault {
        const DENIED: [&str; 6] = [
            "authentication failed",
            "permission denied",
            "access denied",
            "terminal prompts disabled",
            "returned error: 401",
            "returned error: 403",
        ];
        const MOVED: [&str; 7] = [
            "not found",
            "could not be found",
            "cannot find repository",
            "does not exist",
            "does not appear to be a git repository",
            "has no branch",
            "has no default branch",
        ];
        let text = self.message.to_ascii_lowercase();
        let is_from_git = text.starts_with("git ") || text.starts_with("the repository ");
        let has = |signs: &[&str]| is_from_git && signs.iter().any(|sign| text.contains(sign));
        match self.status {
            _ if self.retry_after_s.is_some() => Fault::RepositoryUnavailable,
            Some(401 | 403) => Fault::RepositoryAccessDenied,
            Some(300..=399 | 404 | 405 | 410) => Fault::RepositoryMoved,
            None if has(&MOVED) => Fault::RepositoryMoved,
            None if has(&DENIED) => Fault::RepositoryAccessDenied,
            _ => Fault::RepositoryUnavailable,
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure { message, ..Failure::default() }
    }
}

/// The latest commit of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tip {
    /// The name of its branch, which may be in a fork.
    pub branch: String,
    /// The full name of the ref that has it in the connected repository.
    pub reference: String,
    /// The branch that a pull request would be merged into.
    pub base: Option<String>,
    /// The commit ID.
    pub commit: String,
    /// Whether somebody without write access could have made it.
    pub is_fork: bool,
    /// Whether a bot that the connection does not trust has opened its pull request.
    #[serde(default)]
    pub is_bot: bool,
    /// The result of its checks, if they were read.
    pub checks: Option<Checks>,
}

impl Tip {
    /// Whether it needs an approval, and its preview gets no variables or data.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        self.is_fork || self.is_bot
    }
}

/// The combined result of a commit's checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Checks {
    /// None was reported yet.
    Absent,
    /// All have passed.
    Passed,
    /// This one has not ended.
    Pending(String),
    /// This one has failed.
    Failed(String),
}

/// A request for a commit with its recent history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fetch {
    /// The commit.
    pub tip: Tip,
    /// The base of the comparison for the path filters. If absent, they are not applied.
    pub since: Option<Since>,
    /// The commit that was rolled back. The fetched one is held unless a matching file differs from it.
    #[serde(default)]
    pub held_since: Option<String>,
}

/// The older side of a comparison.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Since {
    /// The commit that runs.
    Commit(String),
    /// The point at which a pull request left this branch.
    Branch(String),
}

/// The result of a fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetched {
    /// The pack follows. These commits in it lack their parents.
    Pack(BTreeSet<String>),
    /// No path filter matches a changed file.
    Unchanged,
    /// No matching file differs from the commit that was rolled back.
    Held,
    /// The cause of a failure.
    Failed(String),
}

/// A status to post on a commit, and on its pull request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The target.
    pub target: Target,
    /// The name of the commit's branch.
    #[serde(default)]
    pub branch: String,
    /// The commit ID.
    pub commit: String,
    /// The status. Its reason is not posted, since the repository may be public.
    pub status: HeadStatus,
    /// The URL of the app or the preview.
    pub url: Option<String>,
    /// For a project, the URL of each service.
    #[serde(default)]
    pub urls: BTreeMap<String, String>,
    /// For a project, a line on what its services run.
    #[serde(default)]
    pub runs: Option<String>,
    /// For a pull request of a project, the effect of its commit on that project.
    #[serde(default)]
    pub merge: Option<MergePlan>,
    /// The verdict on the commit's releases. Its evidence is not posted either.
    #[serde(default)]
    pub verdict: Option<types::verdict::Outcome>,
    /// Whether the pull request's comment is written.
    pub has_comment: bool,
    /// The id of that comment, if it exists.
    pub comment: Option<u64>,
}

/// The result of reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reported {
    /// The reports that were posted or are refused for good, with the ids of their comments.
    pub done: Vec<Report>,
    /// The last failure.
    pub failure: Option<Failure>,
}
