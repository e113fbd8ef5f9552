//! Forks of the present. An engine with a log replays it up to now; any other needs a new backup of its source.

use api::controller::Tool;
use types::app::Map;
use types::datastore::{Datastore, Source, View};
use types::{ApiError, Fault};

use super::tool;
use crate::records::resources::datastores;
use crate::records::state::Controller;

/// The time to restore for a fork of `source` as it is now, in Unix milliseconds. `None` is the end of its archive.
pub(super) fn present(source: &View) -> Result<Option<u64>, ApiError> {
    if source.wanted.kind.engine().has_log {
        return Ok(source.serving().map(|_| os::clock::wall().unix_millis()));
    }
    source.serving().map(|_| None).ok_or_else(|| not_running(source))
}

/// Back up the source of a new fork, if its archive would otherwise lack recent writes.
pub(super) fn back_up_source(controller: &Controller, fork: &Datastore) -> Result<(), ApiError> {
    let needs_backup = !fork.kind.engine().has_log && fork.source == Source::Fork(None);
    let Some(parent) = fork.parent.as_ref().filter(|_| needs_backup) else { return Ok(()) };
    back_up(controller, &datastores::view(controller, parent.as_str())?)
}

/// Take the first backup of a source whose log would have nothing to be replayed on.
pub(super) fn ensure_backup(controller: &Controller, source: &View) -> Result<(), ApiError> {
    let Some(member) = source.serving().filter(|_| source.wanted.kind.engine().has_log) else { return Ok(()) };
    match tool::run(controller, source, member, Tool::Backups, Map::new())? {
        Ok(backups) if backups.rows.is_empty() => back_up(controller, source),
        _ => Ok(()),
    }
}

pub(crate) fn back_up(controller: &Controller, source: &View) -> Result<(), ApiError> {
    let member = source.serving().ok_or_else(|| not_running(source))?;
    tool::run(controller, source, member, Tool::Backup, Map::new())?.map(drop).map_err(|why| {
        let error = Fault::DatastoreFailed.error(format!("{} could not be backed up: {why}", source.wanted.name));
        error.hint(from_backup(source))
    })
}

fn not_running(source: &View) -> ApiError {
    datastores::not_now(source, "is not running, so its current data cannot be copied").hint(from_backup(source))
}

fn from_backup(source: &View) -> String {
    let command = source.wanted.kind.engine().command;
    format!("`slipway {command} fork --at {}` copies its latest backup instead", os::clock::wall())
}
