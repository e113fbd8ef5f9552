//! Brings rows that an earlier version wrote into today's form: it adds their entries to the indexes, and lets releases share
//! their values.
//!
//! Each step is derived from the rows, in pages, so any leader continues where another stopped, on a store of any size.

mod authors;

use std::collections::BTreeSet;
use std::time::Duration;

use api::objects::{APP_RELEASES, LATEST};
use api::releases::sharing::pack;
use api::releases::{self, CONTROLLER_FORMATS, Format, RELEASE_FORMAT, RELEASE_ROWS};
use api::upgrade::UPGRADE;
use stdx::IntoTree as _;
use store_client::{Repeat, StoreClient, Txn};
use types::host::STORE_FORMAT;
use types::{ApiError, AppId, Code, ReleaseId};

use super::periodic::{Periodic, Trigger};
use crate::changes::garbage;
use crate::limits::REPAIR_EVERY;
use crate::records::apps::system;
use crate::records::change::{self, By, Change, Indexes};
use crate::records::releases::bases;
use crate::records::state::Controller;

/// Interval between checks for work. Each takes five reads when there is none.
const CHECK_EVERY: Duration = Duration::from_secs(10);

pub(super) fn periodic() -> Periodic {
    let mut repair_at = os::clock::now().after(REPAIR_EVERY);
    let mut is_shared = false;
    let pass = move |controller: &Controller, trigger| {
        let is_due = trigger == Trigger::Request || os::clock::now() >= repair_at;
        if is_due {
            repair_at = os::clock::now().after(REPAIR_EVERY);
            is_shared = false;
        }
        repair(controller, is_due)?;
        if !is_sharing(controller)? {
            is_shared = false;
        } else if !is_shared {
            share_all(controller)?;
            is_shared = true;
        }
        authors::trace(controller)
    };
    Periodic {
        first: Duration::ZERO,
        interval: CHECK_EVERY,
        work: "convert stored rows",
        pass: Box::new(pass),
        subject: None,
    }
}

/// Record that this controller reads today's format.
pub(crate) fn announce(controller: &Controller) -> Result<(), ApiError> {
    CONTROLLER_FORMATS.put(&controller.store, &[controller.job.as_str()], &STORE_FORMAT, None)?;
    Ok(())
}

/// Repair the indexes if they are incomplete, or `anyway`.
pub(crate) fn repair(controller: &Controller, anyway: bool) -> Result<(), ApiError> {
    let store = &controller.store;
    let enter = |from, to| {
        let step = || Ok((if change::indexes(store)? == from { Change::of_indexes(to) } else { Change::new() }, ()));
        controller.writer.commit(By::Platform, step).map(drop)
    };
    if anyway || change::indexes(store)? != Indexes::Complete {
        enter(Indexes::Incomplete, Indexes::Repairing)?;
        let repairs = api::indexes::repair(store)?;
        enter(Indexes::Repairing, Indexes::Complete)?;
        log::info!(repairs; "indexes repaired");
    }
    Ok(())
}

/// Whether releases are written in format 2. That begins when no earlier version runs or may return with a failing upgrade.
fn is_sharing(controller: &Controller) -> Result<bool, ApiError> {
    let store = &controller.store;
    if releases::must_unshare(store)? {
        let rewritten = releases::unshare(store, 0)?;
        log::info!(rewritten; "releases rewritten for a host with an earlier version");
    }
    let format = RELEASE_FORMAT.get(store, &[LATEST])?;
    let readers = CONTROLLER_FORMATS.list(store, &[])?.0;
    let is_on = format.as_ref().is_some_and(|row| row.value == Format::Shared);
    if is_on && readers.len() <= 1 {
        return Ok(true);
    }
    let jobs = controller.view.all(store)?.into_iter();
    let jobs = jobs.filter(|job| system::is_named(&job.app, api::controller::SERVICE));
    let jobs: BTreeSet<String> = jobs.map(|job| job.id.to_string()).into_set();
    for gone in readers.iter().filter(|row| !jobs.contains(&row.id) && row.id != controller.job.as_str()) {
        CONTROLLER_FORMATS.delete(store, &[&gone.id])?;
    }
    let now = os::clock::wall().unix_millis();
    let is_held = matches!(format.as_ref().map(|row| row.value), Some(Format::Whole { until_ms }) if now < until_ms);
    if is_on || is_held || !is_everyone_current(store, &jobs, &readers.into_iter().map(|row| row.id).into_set())? {
        return Ok(is_on);
    }
    let unchanged = Txn::new().if_unchanged(&RELEASE_FORMAT.key(&[LATEST]), format.map_or(0, |row| row.revision));
    Ok(store.txn(RELEASE_FORMAT.put_in(unchanged, &[LATEST], &Format::Shared), Repeat::Harmless)?.succeeded)
}

fn is_everyone_current(
    store: &StoreClient,
    jobs: &BTreeSet<String>,
    readers: &BTreeSet<String>,
) -> Result<bool, ApiError> {
    Ok(jobs.is_subset(readers)
        && releases::all_hosts_read_shared(store)?
        && UPGRADE.get(store, &[LATEST])?.is_none_or(|row| row.value.finished_ms.is_some()))
}

/// Rewrite the releases that are stored whole and would gain from a base.
pub(crate) fn share_all(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut apps = BTreeSet::new();
    for row in RELEASE_ROWS.scan(store) {
        let stored = row?.value;
        if stored.base.is_none() && !apps.contains(&stored.own.app_id) && pack(&stored.own, None, "").base.is_some() {
            apps.insert(stored.own.app_id);
        }
    }
    for app in apps.iter().filter(|app| !system::is_system_id(app)) {
        match share_app(controller, app) {
            Err(error) if error.code == Code::OverLimit => {
                log::warn!(app:% = app, error:% = error; "releases stay whole")
            }
            shared => shared?,
        }
    }
    Ok(())
}

fn share_app(controller: &Controller, app: &AppId) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut previous: Option<ReleaseId> = None;
    for id in APP_RELEASES.list(store, &[app.as_str()])?.0.into_iter().map(|row| row.value) {
        let (exists, _) = controller.writer.commit(By::Platform, || {
            let Some(row) = RELEASE_ROWS.get(store, &[id.as_str()])? else { return Ok((Change::new(), false)) };
            if row.value.base.is_some() {
                return Ok((Change::new(), true));
            }
            let change = Change::new().with(|txn| txn.if_unchanged(&RELEASE_ROWS.key(&[&row.id]), row.revision));
            Ok((bases::write(store, change, &row.value.own, previous.as_ref())?, true))
        })?;
        previous = exists.then_some(id).or(previous);
    }
    garbage::remove_bases(controller, app)
}
