//! Checks the mirrors, lists the code that no update can patch, and starts the update of a window.

use std::collections::BTreeMap;
use std::time::Duration;

use api::objects::{APPS, LATEST, is_paused};
use api::stack_updates::{self, IMAGE_DAYS_MAX, OLD_CODE};
use controller_core::stack_update::is_check_due;
use stdx::Instant;
use types::stack_update::CodeAge;
use types::{ApiError, ReleaseId};

use super::periodic::Periodic;
use crate::changes::stack::{check, outdated, settings, update};
use crate::records::change::last_event;
use crate::records::state::Controller;

const INTERVAL: Duration = Duration::from_secs(20);

/// The time after which all releases are read again, since their code ages without any change.
const REREAD_AFTER: Duration = Duration::from_hours(1);

pub(super) fn periodic() -> Periodic {
    let began = os::clock::now();
    let mut code = OldCode { last_event: None, by_release: BTreeMap::new(), read_at: began };
    let pass = move |controller: &Controller, _| {
        code.refresh(controller)?;
        look_for_updates(controller, began)
    };
    Periodic { first: INTERVAL, interval: INTERVAL, work: "look for updates", pass: Box::new(pass), subject: None }
}

fn look_for_updates(controller: &Controller, began: Instant) -> Result<(), ApiError> {
    let store = &controller.store;
    if is_paused(store)? {
        return Ok(());
    }
    let settings = stack_updates::settings(store)?;
    let now_ms = os::clock::wall().unix_millis();
    if settings::next_window(store, &settings)?.is_some_and(|due_ms| due_ms <= now_ms) {
        return update::start_if_due(controller);
    }
    let uptime_ms = u64::try_from(os::clock::now().since(began).as_millis()).unwrap_or(u64::MAX);
    let Some(interval_ms) = settings.check_interval_ms() else { return Ok(()) };
    // An update checks at its start and at its end, and may have a host down in between.
    if is_check_due(&stack_updates::check(store)?, interval_ms, uptime_ms, now_ms)
        && stack_updates::latest(store)?.is_none_or(|update| update.ended_ms.is_some())
    {
        check::run(controller)?;
    }
    Ok(())
}

/// Keeps [`OLD_CODE`] up to date.
struct OldCode {
    /// The number of the latest event at the last pass.
    last_event: Option<u64>,
    by_release: BTreeMap<ReleaseId, Option<CodeAge>>,
    read_at: Instant,
}

impl OldCode {
    fn refresh(&mut self, controller: &Controller) -> Result<(), ApiError> {
        if os::clock::now().since(self.read_at) >= REREAD_AFTER {
            *self = OldCode { last_event: None, by_release: BTreeMap::new(), read_at: os::clock::now() };
        }
        let event = Some(last_event(&controller.store)?);
        if event == self.last_event {
            return Ok(());
        }
        let oldest_ms = os::clock::wall().unix_millis().saturating_sub(IMAGE_DAYS_MAX * 86_400_000);
        let mut old = Vec::new();
        for row in APPS.scan(&controller.store) {
            let app = row?.value;
            let Some(release) = &app.release else { continue };
            if !self.by_release.contains_key(release) {
                let age = outdated::code_age(&app, &outdated::artifacts(controller, &app)?);
                self.by_release.insert(release.clone(), age);
            }
            let is_old = |age: &&CodeAge| !age.end_of_life.is_empty() || (1..oldest_ms).contains(&age.stored_ms);
            old.extend(self.by_release[release].as_ref().filter(is_old).cloned());
        }
        if OLD_CODE.get(&controller.store, &[LATEST])?.map(|row| row.value).unwrap_or_default() != old {
            OLD_CODE.put(&controller.store, &[LATEST], &old, None)?;
        }
        self.last_event = event;
        Ok(())
    }
}
