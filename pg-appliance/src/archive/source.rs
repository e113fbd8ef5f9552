//! Finds the backup that a restore or a fork starts from.

use os::clock::WallTime;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::lineage::{History, Lineage, Undecided};
use types::datastore::{Cause, View};

use super::{Archive, Whose};
use crate::error::{Error, Result};
use crate::site::Site;

/// A backup, with the history that has it.
pub(crate) struct Found {
    pub(crate) archive: Archive,
    pub(crate) backup: Backup,
    /// Whether no later backup of its epoch exists, so that its log runs to the end of the epoch.
    is_last: bool,
}

/// The time of a history's last write, as far as it is known.
pub(crate) fn last_write(history: &History) -> WallTime {
    let backup_ms = history.backups().last().map_or(0, |backup| backup.ended_ms);
    WallTime::from_unix_millis(history.written_ms.max(backup_ms))
}

/// The id of the history that one was restored from.
pub(crate) fn parent(lineage: &Lineage, history: &History) -> Option<u64> {
    history.parent.map(|id| lineage.find(id).map_or(id, History::id))
}

fn question(lineage: &Lineage, view: &View, whose: Whose) -> Error {
    let describe = |history: &History| {
        let origin = parent(lineage, history).map_or("the original".to_owned(), |id| format!("restored from {id}"));
        format!("{} ({origin}, last written {})", history.id(), last_write(history))
    };
    // The message has to fit in the member's report.
    let mut newest = Vec::from_iter(lineage.0.iter().filter(|history| !history.backups().is_empty()));
    newest.sort_by_key(|history| std::cmp::Reverse(last_write(history)));
    let listed = Vec::from_iter(newest.into_iter().take(8).map(describe)).join(", ");
    Error::Ambiguous(match whose {
        Whose::Parent => format!(r#"{listed}; choose one by adding "fork_history": ID to the settings"#),
        Whose::Own => {
            format!("{listed}; choose one with `slipway {} set history=ID`", view.wanted.kind.engine().command)
        }
    })
}

/// The backup for `moment_ms`, or for the latest state. `epoch` is that of the data to be replaced, or else the new one.
pub(crate) fn find(site: &Site, view: &View, whose: Whose, epoch: u64, moment_ms: Option<u64>) -> Result<Found> {
    let wanted = &view.wanted;
    let lineage = Archive::open(site, whose, 0)?.lineage()?;
    // A new copy has no backup of its own, and continues from its origin.
    let is_started = |own: &&History| wanted.history == 0 || !own.backups().is_empty();
    let history = match lineage.own(wanted.history, epoch).filter(|_| whose == Whose::Own).filter(is_started) {
        Some(own) => own,
        None if whose == Whose::Own && wanted.history == 0 && wanted.origin.is_none() => return Err(Error::NoBackup),
        None => match lineage.choose(wanted.origin) {
            Ok(history) => history,
            Err(Undecided::Missing) if wanted.origin.is_none() || lineage.0.is_empty() || wanted.parent.is_some() => {
                return Err(Error::NoBackup);
            }
            Err(_) => return Err(question(&lineage, view, whose)),
        },
    };
    let (history, backup) = lineage.backup(history, moment_ms).ok_or(Error::NoBackup)?;
    let is_last = history.backups().iter().all(|other| other.epoch != backup.epoch || *other <= backup);
    Ok(Found { archive: Archive::open(site, whose, history.folder)?, backup, is_last })
}

impl Found {
    /// Whether a restore to a time has failed only because nothing was committed afterwards. A running source commits on
    /// request, so this applies only to a new datastore whose source is elsewhere or gone.
    pub(crate) fn ends_before_target(&self, view: &View, error: &Error) -> bool {
        let is_new =
            view.wanted.parent.is_none() && view.state.as_ref().is_some_and(|state| state.cause == Cause::Setup);
        is_new && self.is_last && error.to_string().contains("before configured recovery target")
    }
}
