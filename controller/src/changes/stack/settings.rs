//! The window of stack updates, the consent to downtime, and the interval of checks.

use api::controller::Restored;
use api::objects::LATEST;
use api::stack_updates::{self, SETTINGS, UPDATES};
use calendar::timetable;
use controller_core::stack_update::windows_after;
use store_client::StoreClient;
use types::ApiError;
use types::stack_update::{StackUpdate, UpdateSettings, UpdateSettingsChange};

use crate::records::change::{Caller, Change, json};
use crate::records::state::Controller;

/// The window that `weekly` stands for.
const WEEKLY: &str = "Sun 03:00 UTC";

/// The bounds of the interval between checks, in seconds.
const CHECK_S: std::ops::RangeInclusive<u32> = 60..=7 * 86_400;

fn schedule(window: &str) -> String {
    timetable::weekly(window).unwrap_or_else(|| window.to_owned())
}

/// The start of the first window that has not been used or missed, in Unix milliseconds. It is in the past while one is due.
pub(crate) fn next_window(store: &StoreClient, settings: &UpdateSettings) -> Result<Option<u64>, ApiError> {
    if settings.window.is_empty() {
        return Ok(None);
    }
    let now_ms = os::clock::wall().unix_millis();
    let last_end_ms = stack_updates::latest(store)?.map(|update| update.ended_ms.unwrap_or(now_ms));
    Ok(timetable::next(&schedule(&settings.window), windows_after(settings.since_ms, last_end_ms, now_ms)))
}

fn window(text: &str) -> Result<String, ApiError> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let text = match text.to_ascii_lowercase().as_str() {
        "" | "off" => return Ok(String::new()),
        "weekly" | "on" => WEEKLY.to_owned(),
        _ => text,
    };
    let hint = "write it as `Sun 03:00`, `Sat 22:30 Europe/Berlin`, a cron schedule, `weekly` or `off`";
    let invalid =
        |why: &str| ApiError::invalid("window", &format!("{:?} {why}", os::text::printable(&text, 80))).hint(hint);
    let schedule = schedule(&text);
    if timetable::check(&schedule).is_err() {
        return Err(invalid("is no time of the week, or has an unknown zone"));
    }
    if timetable::is_never_due(&schedule) {
        return Err(invalid("never comes"));
    }
    Ok(text)
}

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    change: &UpdateSettingsChange,
) -> Result<UpdateSettings, ApiError> {
    let window = change.window.as_deref().map(window).transpose()?;
    if change.check_s.is_some_and(|seconds| seconds != 0 && !CHECK_S.contains(&seconds)) {
        return Err(ApiError::invalid("check", "must be from 1m to 7d, or off"));
    }
    write(controller, caller, |before| {
        let before = before.unwrap_or_default();
        UpdateSettings {
            window: window.clone().unwrap_or(before.window),
            allows_downtime: change.allows_downtime.unwrap_or(before.allows_downtime),
            check_s: change.check_s.or(before.check_s),
            since_ms: before.since_ms,
        }
    })
}

/// Take the settings of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, caller: &Caller, saved: &UpdateSettings) -> Result<Restored, ApiError> {
    write(controller, caller, |before| before.unwrap_or_else(|| saved.clone())).map(|_| Restored::default())
}

fn write(
    controller: &Controller,
    caller: &Caller,
    edit: impl Fn(Option<UpdateSettings>) -> UpdateSettings,
) -> Result<UpdateSettings, ApiError> {
    let (settings, _) = controller.writer.commit(caller, || {
        let stored = SETTINGS.get(&controller.store, &[LATEST])?.map(|row| row.value);
        let mut new = edit(stored.clone());
        let before = stored.unwrap_or_default();
        new.since_ms = before.since_ms;
        let mut change = Change::new().compared(&before, &new);
        let running = UPDATES.get(&controller.store, &[LATEST])?.filter(|row| row.value.ended_ms.is_none());
        if let Some(row) = running.filter(|_| before.allows_downtime && !new.allows_downtime) {
            change =
                super::update::put(change, Some(&row), &StackUpdate { allows_downtime: false, ..row.value.clone() });
        }
        if new.window != before.window {
            new.since_ms = os::clock::wall().unix_millis();
        }
        let change = change.with(|txn| SETTINGS.put_in(txn, &[LATEST], &new));
        Ok((change.tell(None, "stack_settings", LATEST, json(&new)), new))
    })?;
    Ok(settings)
}
