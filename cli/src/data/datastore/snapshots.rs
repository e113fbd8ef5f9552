//! The commands of engines without a log, which can return only to the time of a backup.

use std::io::IsTerminal as _;
use std::process::ExitCode;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, Rows, Tool};
use clap::Args;
use os::clock::WallTime;
use types::Fault;
use types::access::Role;

use super::chosen::{Chosen, Passed, moment};
use crate::data::resource::path;
use crate::support::input::{Consent, confirm};
use crate::support::{term, terminal};

#[derive(Debug, Args)]
pub(super) struct Rollback {
    /// Use the latest backup from before this time: 2026-03-01T14:30:00Z. Default: now
    time: Option<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    undo: Undo,
}

#[derive(Clone, Copy, Debug, Args)]
struct Undo {
    /// Skip the backup with which this could be undone
    #[arg(long)]
    no_backup: bool,
}

#[derive(Debug, Args)]
pub(super) struct Load {
    /// Return to the latest backup from before this time, such as 2026-03-01T14:30:00Z; `fork --at` restores a copy instead
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Return to the latest backup
    #[arg(long)]
    from_backup: bool,
    #[command(flatten)]
    undo: Undo,
    #[command(flatten)]
    consent: Consent,
}

impl Load {
    pub(super) fn is_from_backup(&self) -> bool {
        self.at.is_some() || self.from_backup
    }
}

/// The end times in a list of backups.
fn end_times(backups: &Rows) -> impl Iterator<Item = WallTime> {
    backups.rows.iter().filter_map(|row| WallTime::parse(row.first()?))
}

impl Chosen<'_> {
    fn command(&self) -> &'static str {
        self.kind.engine().command
    }

    /// Its kind and the start of its id.
    pub(super) fn name(&self) -> String {
        format!("{} {:.8}", self.command(), self.resource.id.as_str())
    }

    /// The time in the cluster. Backups go by that clock, and the one of this machine may be wrong.
    pub(super) fn now(&self) -> Result<WallTime> {
        let status = self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?;
        Ok(status.clock_ms.map_or_else(os::clock::wall, WallTime::from_unix_millis))
    }

    /// The flags that choose this datastore.
    pub(super) fn target(&self) -> String {
        format!("--app {} --resource {:.8}", self.app.name, self.resource.id.as_str())
    }

    /// Print and return the end of the backup that a restore to `time` uses. `None` if the backups cannot be listed.
    pub(super) fn announce_backup(&self, time: WallTime) -> Option<WallTime> {
        let backups = self.tool(Tool::Backups).ok();
        let ended = backups.iter().flat_map(end_times).filter(|ended| *ended <= time).max();
        let which = ended.map_or_else(|| format!("latest backup from before {time}"), |at| format!("backup of {at}"));
        term::note(&format!("using the {which}; writes after that backup are not included"));
        ended
    }

    pub(super) fn back_up_for_undo(&self) -> Result<Rows> {
        let _farewell = terminal::on_interrupt(Box::new(|| "nothing was restored; the backup continues".to_owned()));
        term::step("Creating a backup, so that this can be undone");
        self.tool(Tool::Backup)
    }

    /// Have a dump or its load recorded, or refused for a protected app. An earlier controller only returns the summary.
    pub(super) fn announce(&self, flag: &str) -> Result<()> {
        let query = [(flag, "1")];
        self.controller.call_query(&endpoints::DATASTORE_TOOL, &path(&self.resource), &query, &Tool::Summary)?;
        Ok(())
    }

    /// Refuse a restore early: its backup, which a lesser role may take, would become the latest.
    pub(super) fn check_may_restore(&self) -> Result<()> {
        if self.controller.call(&endpoints::WHOAMI, &[], &())?.grant.role < Role::AppAdmin {
            bail!(Fault::RoleTooSmall.error("a restore needs the role app-admin"));
        }
        Ok(())
    }

    /// Have the controller admit a restore, with the confirmation of a protected app, before its backup is taken.
    pub(super) fn admit_restore(&self, time: &dyn std::fmt::Display) -> Result<()> {
        let query = [("before_restore", &*time.to_string())];
        match self.controller.call_query(&endpoints::DATASTORE_TOOL, &path(&self.resource), &query, &Tool::Summary) {
            Err(error) if matches!(error.code(), Some(types::Code::Forbidden | types::Code::NotFound)) => {
                Err(error.into())
            }
            // A database that does not respond can still be restored.
            _ => Ok(()),
        }
    }

    /// Warn if the latest backup is the one with which the last restore can be undone.
    fn mind_undo(&self, ended: WallTime) -> Result<()> {
        let view = self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?.view;
        if view.state.is_some_and(|state| ended.unix_millis() < state.epoch) {
            term::note(&format!(
                "that backup is from before the last restore, so it may have the data which that restore replaced; \
                 `slipway {} backups` lists the others, for --at",
                self.command()
            ));
        }
        Ok(())
    }

    /// Back up the current data, and return the time that brings it back.
    fn prepare_undo(&self, undo: Undo) -> Result<Option<WallTime>> {
        if undo.no_backup {
            return Ok(None);
        }
        if self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?.view.wanted.temporary {
            term::note("a preview's data has no backups to return to; `slipway previews reset BRANCH` replaces it");
            return Ok(None);
        }
        let advice = "the data was not backed up, so nothing was changed; --no-backup continues without a backup";
        let created = self.back_up_for_undo().inspect_err(|_| term::note(advice))?;
        Ok(end_times(&created).next())
    }

    pub(super) fn note_undo(&self, ended: WallTime) {
        let target = self.target();
        term::note(&format!("undo: slipway {} restore --at {ended} {target} --yes", self.command()));
    }

    pub(super) fn note_undo_of_load(&self, time: WallTime) {
        self.note_undo(time);
        term::note("the app keeps running, and that undo also drops its writes after that time");
    }

    pub(super) fn rollback(&self, args: &Rollback) -> Result<()> {
        let now = self.now()?;
        let time = args.time.as_deref().map(moment).transpose()?.unwrap_or(now);
        if time > now {
            bail!(
                Fault::Validation
                    .error(format!("{time} is in the future"))
                    .hint(format!("`slipway {} restore --from-backup` uses the latest backup", self.command()))
            );
        }
        self.check_may_restore()?;
        self.reaches(time)?;
        let time = self.announce_backup(time).unwrap_or(time);
        if args.time.is_none() {
            self.mind_undo(time)?;
        }
        if !args.yes {
            confirm(&format!("undoing all writes to {} since {time}", self.name()), self.app.name.as_str())?;
        }
        self.admit_restore(&time)?;
        self.go_back(&time, self.prepare_undo(args.undo)?)
    }

    /// Run a client script that writes a dump to standard output.
    pub(super) fn dump_with(&self, script: &str, passed: Passed) -> Result<ExitCode> {
        if std::io::stdout().is_terminal() {
            let error = Fault::Validation.error("a dump is not for a terminal");
            bail!(error.hint(format!("slipway {} dump > FILE", self.command())));
        }
        self.announce("before_dump")?;
        self.client_on(None, script.trim_end(), passed, crate::jobs::run::Input::Closed)
    }

    /// Run a client script that loads a dump from standard input, after a backup; or return to a backup.
    pub(super) fn load_with(&self, script: &str, load: &Load, passed: Passed) -> Result<ExitCode> {
        if load.is_from_backup() {
            let args = Rollback { time: load.at.clone(), yes: load.consent.yes, undo: load.undo };
            return self.rollback(&args).map(|()| ExitCode::SUCCESS);
        }
        if std::io::stdin().is_terminal() {
            let error = Fault::Validation.error("a dump is not read from a terminal");
            bail!(error.hint(format!("slipway {} restore < FILE", self.command())));
        }
        let view = self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?.view;
        // The announcement wakes a preview.
        if view.serving().is_none() && !view.wanted.asleep {
            let error = Fault::DatastoreNotReady.error(format!("{} is not running", view.wanted.name));
            bail!(error.hint(format!("`slipway {} info` shows why", self.command())));
        }
        let doing = format!("replacing data of {} with a dump", view.wanted.name);
        load.consent.confirm_beside_input(&doing, self.app.name.as_str())?;
        self.announce("before_load")?;
        // Printed first, because it is needed most after an interruption.
        if let Some(ended) = self.prepare_undo(load.undo)? {
            self.note_undo_of_load(ended);
        }
        self.client(script.trim_end(), passed)
    }
}
