//! Lists the commits between two others, for a promotion.

use api::controller::{CommitRange, CommitSummary};
use rpc_server::serve::Call;
use types::{ApiError, AppName};

use crate::core::command::{Command, CommandError, Verb};
use crate::core::refs::is_id;
use crate::limits::SUBJECT_CHARS_MAX;
use crate::receiver::Receiver;
use crate::repository::Workspace;
use crate::session::Session;

const COMMITS_MAX: usize = 100;

/// Serves [`api::receiver::COMMITS`].
pub(crate) fn compare(receiver: &Receiver, call: &Call) -> Result<Option<CommitRange>, ApiError> {
    let app = AppName::parse(call.param(0)).map_err(|_| CommandError::NoApp)?;
    let command = Command { verb: Verb::UploadPack, app };
    let session = &Session::open(receiver, receiver.builder.controller.clone(), &command, os::clock::now())?;
    let workspace = Workspace::open(session, session.repository()?.0)?;
    let find = |name| call.query(name).filter(|id| is_id(id)).map_or(Ok(None), |id| workspace.find_commit(id));
    let (Some(old), Some(new)) = (find("old")?, find("new")?) else { return Ok(None) };
    let list = |from: &str, to: &str| {
        let (count, range) = (format!("--max-count={}", COMMITS_MAX + 1), format!("{from}..{to}"));
        let lines =
            workspace.git.head(&["log", &count, "--format=%H%x00%<(80,trunc)%an%x00%<(200,trunc)%s", &range, "--"])?;
        Ok::<_, ApiError>(Vec::from_iter(lines.lines().filter_map(summary)))
    };
    let (mut added, mut removed) = (list(&old, &new)?, list(&new, &old)?);
    let is_cut = added.iter().chain(&removed).any(|commit| workspace.record.shallow.contains(&commit.id));
    let is_partial = is_cut || added.len().max(removed.len()) > COMMITS_MAX;
    added.truncate(COMMITS_MAX);
    removed.truncate(COMMITS_MAX);
    Ok(Some(CommitRange { added, removed, is_partial }))
}

fn summary(line: &str) -> Option<CommitSummary> {
    let mut fields = line.split('\0').map(|field| os::text::printable(field.trim_end(), SUBJECT_CHARS_MAX));
    Some(CommitSummary { id: fields.next()?, author: fields.next()?, subject: fields.next()? })
}
