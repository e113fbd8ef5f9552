//! Finds the backup that a restore or a fork starts from.

use os::clock::WallTime;
use pg_appliance_core::archive::{Backup, Piece, gap};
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
    /// Fail if the log after the backup has a gap, which the engine would take for its end.
    pub(crate) fn check_log(&self) -> Result<()> {
        let find = || Ok::<_, Error>(gap(&self.archive.list(&Piece::prefix(self.backup.epoch, ""))?, &self.backup));
        // A listing can miss pieces that are merged meanwhile.
        match find()? {
            Some(segment) if find()? == Some(segment) && find()? == Some(segment) => {
                Err(Error::Gap(segment, WallTime::from_unix_millis(self.backup.ended_ms)))
            }
            _ => Ok(()),
        }
    }

    /// Run `restore` to a time or to the latest state. It stops at a gap in the log only if the datastore has no other data.
    pub(crate) fn restore(
        &self,
        view: &View,
        moment_ms: Option<u64>,
        mut restore: impl FnMut(Option<u64>) -> Result<()>,
    ) -> Result<()> {
        let is_setup = view.state.as_ref().is_some_and(|state| state.cause == Cause::Setup);
        if moment_ms.is_some() {
            let error = match restore(moment_ms) {
                Err(error) if error.to_string().contains("before configured recovery target") => error,
                restored => return restored,
            };
            // A running source commits on request, so its log reaches the time. That of another may just have no later commit.
            if !(is_setup && view.wanted.parent.is_none() && self.is_last) {
                return self.check_log().and(Err(error));
            }
            log::warn!("the archive has no commit after the requested time; restoring its latest state");
        }
        match self.check_log() {
            Err(gap @ Error::Gap(..)) if self.archive.whose == Whose::Own => {
                log::error!(error:% = gap; "restoring only the commits before a gap");
            }
            checked => checked?,
        }
        restore(None)
    }
}
