//! Executes the state machine's orders and reports the database's health.

use std::sync::Arc;
use std::time::Duration;

use pg_appliance_core::{Commits, Config, Event, Health, Outcome, Spare};
use stdx::Instant;
use types::datastore::{Position, Source, View};

use super::{FailureLog, Latest, SharedState, link};
use crate::appliance::{Appliance, Shipped};
use crate::archive::{self, Archive, Whose};
use crate::error::{Error, Result};
use crate::limits::{BEAT_EVERY, HEALTH_CHECK_INTERVAL, HURRY_EVERY, HURRY_FOR, TEND_EVERY};
use crate::site::Site;
use crate::volume::Volume;

struct Worker<'a, A> {
    shared: &'a SharedState,
    site: &'a Site,
    appliance: A,
    volume: Volume,
    certified_until: Instant,
    failures: FailureLog,
}

/// Whether anything other than the members' reports has changed.
fn has_changed(latest: &Latest, known: Option<&View>) -> bool {
    latest.view.as_ref().map(|view| (&view.wanted, view.wanted_revision, view.state_revision))
        != known.map(|view| (&view.wanted, view.wanted_revision, view.state_revision))
}

pub(super) fn run<A: Appliance>(shared: &SharedState, site: &Site, volume: Volume) -> Result<()> {
    let mut worker = Worker {
        shared,
        site,
        appliance: A::new(site.clone()),
        volume,
        certified_until: Instant::START,
        failures: FailureLog::default(),
    };
    let (mut order, mut outcome, mut known) = (0, Outcome::Done, None::<Arc<View>>);
    let (mut hurry_until, mut tend_at, mut was_full) = (Instant::START, Instant::START, false);
    loop {
        let is_new = |latest: &Latest| latest.order.0 != order || has_changed(latest, known.as_deref());
        let latest =
            shared.take(site, if os::clock::now() < hurry_until { HURRY_EVERY } else { HEALTH_CHECK_INTERVAL }, is_new);
        let (is_new, (number, config), Some(view)) = (is_new(&latest), latest.order, latest.view) else { continue };
        let view = known.insert(view);
        worker.volume.check()?;
        worker.appliance.observe(view);
        if std::mem::replace(&mut order, number) != number {
            outcome = match worker.carry_out(&config, view) {
                Ok(()) => Outcome::Done,
                Err(Error::Superseded) if !worker.volume.is_unfinished() => continue,
                Err(error) => worker.fail(&error)?,
            };
        }
        let mut is_damaged = latest.is_damaged;
        if is_damaged && outcome == Outcome::Done && matches!(config, Config::Copied(..)) {
            is_damaged = false;
            shared.post(|latest| latest.is_damaged = false);
        }
        let (now, full, mut health) = (os::clock::now(), site.is_full(), Health::default());
        hurry_until = if is_new { now.after(HURRY_FOR) } else { hurry_until };
        if outcome == Outcome::Done && matches!(config, Config::Primary(_) | Config::Yielding(_) | Config::Standby(_)) {
            if is_new || now >= tend_at || full != was_full {
                (tend_at, was_full) = (now.after(TEND_EVERY), full);
                let tended = worker.tend(&config, view);
                if worker.failures.note("settings and logins", tended).is_some() {
                    shared.post(|latest| latest.database_revision = view.wanted_revision);
                }
            }
            match worker.appliance.health() {
                Ok(found) => health = found,
                Err(Error::Superseded) => continue,
                Err(error) => outcome = worker.fail(&error)?,
            }
        }
        health.needs_copy |= is_damaged && view.can_copy_again(shared.me.seat);
        let epoch = worker.volume.epoch;
        let position = health.position.zip(epoch).map(|(position, epoch)| Position { epoch, ..position });
        shared.tell(Event::Database(order, outcome.clone(), Health { epoch, position, full, ..health }));
    }
}

impl<A: Appliance> Worker<'_, A> {
    fn fail(&mut self, error: &Error) -> Result<Outcome> {
        let why = os::text::chain(error);
        log::warn!(error:% = why; "the database has failed");
        self.appliance.fence();
        if matches!(error, Error::CopyLost) {
            self.volume.unfinish()?;
        }
        if self.volume.is_unfinished() { Err(Error::CopyLost) } else { Ok(Outcome::Failed(why)) }
    }

    fn certify(&mut self, view: &View) -> Result<()> {
        if os::clock::now() >= self.certified_until {
            link::certify(self.site, view.wanted.name.as_str())?;
            self.certified_until = os::clock::now().after(Duration::from_hours(24));
        }
        Ok(())
    }

    fn tend(&mut self, config: &Config, view: &View) -> Result<()> {
        self.appliance.configure(view)?;
        if !matches!(config, Config::Standby(_)) {
            self.appliance.credentials(view)?;
        }
        self.certify(view)
    }

    fn carry_out(&mut self, config: &Config, view: &View) -> Result<()> {
        if self.certified_until == Instant::START {
            self.appliance.configure(view)?;
            self.certify(view)?;
        }
        let Worker { appliance, volume, site, .. } = self;
        match config {
            Config::Fenced => {
                appliance.fence();
                Ok(())
            }
            Config::Stopped => appliance.stop(),
            Config::Primary(commits) => appliance.promote(*commits),
            Config::Yielding(sync) => appliance.promote(Commits::Confirmed(*sync)).and_then(|()| appliance.flush()),
            Config::Standby(upstream) => appliance.replicate(upstream.as_deref()),
            Config::Provisioned(epoch, source) => self.provision(view, *epoch, *source),
            Config::Rewound(from) => {
                appliance.rewind(from, &|| volume.unfinish())?;
                volume.finish()?;
                appliance.replicate(Some(from))
            }
            Config::Copied(from, epoch, spare) => {
                appliance.fence();
                if *spare == Spare::Yes {
                    volume.remove_lost_copy()?;
                    if volume.epoch.is_some() && site.need_space(volume.size()).is_err() {
                        volume.unfinish()?;
                    }
                }
                site.need_space(volume.size())?;
                volume.replace(*epoch, |dir| appliance.copy(from, dir))
            }
        }
    }

    /// Stop the writes to the data of `epoch`, and archive all of them, so that the restore or upgrade that follows can be undone.
    fn keep(&mut self, view: &View, archive: &Archive, epoch: u64, source: Source) -> Result<()> {
        let Worker { shared, appliance, site, .. } = self;
        let has_log = view.wanted.kind.engine().has_log;
        let backs_up = !has_log && view.wanted.request.is_some_and(|request| request.backs_up);
        let is_undoable = matches!(source, Source::Backup(_)) && (has_log || backs_up);
        if !backs_up && archive.backups()?.iter().all(|backup| backup.epoch != epoch) {
            return Err(Error::NotBackedUp);
        }
        if is_undoable {
            appliance.close()?;
        }
        if is_undoable && backs_up {
            archive.back_up(site, epoch, |out| appliance.backup(out))?;
        }
        // A restore of a log stops before a commit of the same millisecond.
        let undo_ms = os::clock::wall().unix_millis() + 1;
        // A new instance, because the archiver has shipped log since an earlier attempt, and the server may have removed it.
        if A::new((*site).clone()).ship(archive, epoch, undo_ms)? != Shipped::All {
            return Err(Error::NotBackedUp);
        }
        if is_undoable {
            shared.post(|latest| latest.undo_ms = Some(undo_ms));
        }
        Ok(())
    }

    fn provision(&mut self, view: &View, epoch: u64, source: Source) -> Result<()> {
        let archive = archive::own(self.site, view)?;
        if matches!(source, Source::Empty | Source::Fork(_)) && view.wanted.history == 0 {
            archive.probe()?;
        }
        let replaces_data = matches!(source, Source::Backup(_) | Source::Upgrade);
        let old = if replaces_data { self.volume.epoch } else { None };
        // A database that is broken must be restorable all the same.
        if let Some(old) = old
            && self.appliance.health().is_ok()
        {
            self.keep(view, &archive, old, source)?;
        }
        let Worker { appliance, volume, site, .. } = self;
        appliance.stop()?;
        match source {
            Source::Copy => volume.relabel(epoch),
            Source::Empty => volume.replace(epoch, |dir| appliance.provision(dir)),
            Source::Upgrade => {
                site.need_space(volume.size())?;
                volume.replace(epoch, |dir| appliance.upgrade(&site.database(), dir))
            }
            Source::Backup(moment) | Source::Fork(moment) => {
                let whose = if matches!(source, Source::Fork(_)) { Whose::Parent } else { Whose::Own };
                let found = archive::source::find(site, view, whose, old.unwrap_or(epoch), moment)?;
                site.need_space(found.backup.bytes)?;
                found.restore(view, moment, |moment| {
                    volume.replace(epoch, |dir| appliance.restore(&found.archive, &found.backup, moment, dir))
                })
            }
        }
    }
}

/// Keep the pool in its desired state. A pause lasts as long as clients' transactions do, so the pool has its own
/// thread.
pub(super) fn pool<A: Appliance>(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let (mut appliance, mut failures, mut primary, mut known) =
        (A::new(site.clone()), FailureLog::default(), None, None);
    loop {
        let latest =
            shared.take(site, BEAT_EVERY, |latest| latest.pool != primary || has_changed(latest, known.as_deref()));
        (primary, known) = (latest.pool, latest.view);
        let Some(view) = &known else { continue };
        if failures.note("the pool", appliance.pool(view, primary.as_deref())).is_none() {
            continue;
        }
        if latest.pool_revision != view.wanted_revision {
            shared.post(|latest| latest.pool_revision = view.wanted_revision);
        }
        if primary.is_none() {
            shared.tell(Event::Paused);
        }
    }
}
