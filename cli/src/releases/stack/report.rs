//! `stack` and `stack set`: what is out of date, and the window that updates it.

use anyhow::Result;
use api::controller as endpoints;
use os::clock::WallTime;
use rpc::Client;
use types::stack_update::{StackCheck, StackUpdate, StepState, UpdateReport, UpdateSettingsChange, UpdateStep};
use types::{ApiError, Code};

use crate::support::context::{Context, pair};
use crate::support::term::{self, Format};

/// The report, unless the caller is no cluster-admin or the controller is of an earlier version.
pub(super) fn read(controller: &Client) -> Result<Option<UpdateReport>> {
    match controller.call(&endpoints::STACK_UPDATES, &[], &()) {
        Ok(report) => Ok(Some(report)),
        Err(error) if matches!(error.code(), Some(Code::Forbidden | Code::NoSuchEndpoint)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn minute(unix_ms: u64) -> String {
    format!("{:.16} UTC", WallTime::from_unix_millis(unix_ms).to_string().replace('T', " "))
}

fn line(label: &str, text: &str) {
    term::out(&format!("{label:8} {}", os::text::plain(text)));
}

fn print_settings(report: &UpdateReport) {
    let settings = &report.settings;
    match report.next_window_ms {
        Some(next_ms) => line("Window", &format!("{}; the next begins at {}", settings.window, minute(next_ms))),
        None => line("Window", "none; `slipway stack set window=weekly` updates the cluster every week"),
    }
    let consent = if settings.allows_downtime { "allowed" } else { "refused" };
    line("Downtime", &format!("{consent}, for anything with a single copy"));
}

pub(super) fn print_check(check: &StackCheck) {
    for layer in check.layers.iter().filter(|layer| layer.packages > 0) {
        line(if layer.found.has_security_update() { "Security" } else { "Update" }, &layer.describe());
    }
    for layer in &check.layers {
        if let Some(newer) = &layer.found.newer_release {
            line("Pinned", &format!("{} stays as it is, although there is {newer}", layer.found.name));
        }
    }
    for reason in &check.unknown {
        line("Unknown", reason);
    }
}

pub(super) fn print(report: &UpdateReport) {
    print_settings(report);
    let check = &report.check;
    let is_off = report.settings.check_interval_ms().is_none();
    let every = if is_off { "; checks are off" } else { "" };
    match check.checked_ms {
        0 => line("Checked", &format!("never{every}; `slipway stack update --all --dry-run` asks the mirrors now")),
        at_ms => line("Checked", &format!("{} ago{every}", term::age(at_ms))),
    }
    print_check(check);
    for age in &report.code {
        if !age.end_of_life.is_empty() {
            line("Language", &format!("{} has {}", age.app_name, age.describe_languages()));
        }
        if let Some(image) = &age.image {
            let stored = term::age(age.stored_ms);
            line(
                "Image",
                &format!("{} runs {image}, pulled or built {stored} ago; no update patches it", age.app_name),
            );
        }
    }
    match &report.latest {
        Some(update) if update.ended_ms.is_none() => return print_running(update),
        Some(update) => {
            let summary = update.summary();
            line("Last", &format!("{} ({})", summary.title, minute(update.ended_ms.unwrap_or_default())));
            summary.lines.iter().for_each(|text| line("", text));
        }
        None => {}
    }
    if !report.plan.is_empty() {
        term::out("");
        print_plan(report);
    }
    if report.plan.iter().any(|step| step.state != StepState::LeftOut) {
        term::note("`slipway stack update --all` carries out this plan");
    }
}

fn print_running(update: &StackUpdate) {
    let waiting = update.waiting.as_ref().map(|what| format!("; it waits for {what}")).unwrap_or_default();
    line("Running", &format!("an update by {}, for {}{waiting}", update.created_by, term::age(update.began_ms)));
    let row = |step: &UpdateStep| vec![step.title(), step.state.word().to_owned(), step.detail.clone()];
    if !update.steps.is_empty() {
        term::out("");
        term::table(&["STEP", "STATE", "DETAIL"], &Vec::from_iter(update.steps.iter().map(row)));
    }
}

pub(super) fn print_plan(report: &UpdateReport) {
    let (left_out, steps): (Vec<_>, Vec<_>) = report.plan.iter().partition(|step| step.state == StepState::LeftOut);
    let row = |step: &&UpdateStep| {
        let remark = match &step.interrupts {
            Some(what) => format!("interrupts {what}"),
            None if !step.detail.is_empty() => format!("left out if this lasts: {}", step.detail),
            None if step.is_first => "later steps wait for its verdict".to_owned(),
            None => String::new(),
        };
        vec![step.title(), step.reason.clone(), remark]
    };
    if !steps.is_empty() {
        term::table(&["STEP", "REASON", "REMARK"], &Vec::from_iter(steps.iter().map(row)));
    }
    for step in left_out {
        line("Left out", &format!("{} ({}): {}", step.title(), step.reason, step.detail));
    }
    for note in &report.notes {
        line("Note", note);
    }
}

pub(super) fn set(context: &Context, controller: &Client, settings: &[String]) -> Result<()> {
    let mut change = UpdateSettingsChange::default();
    for setting in settings {
        match pair(setting)? {
            ("window", value) => change.window = Some(value.to_owned()),
            ("downtime", "allow") => change.allows_downtime = Some(true),
            ("downtime", "refuse") => change.allows_downtime = Some(false),
            ("downtime", _) => return Err(ApiError::invalid("downtime", "must be allow or refuse").into()),
            ("check", "off") => change.check_s = Some(0),
            ("check", value) => {
                let seconds = types::units::seconds(value);
                change.check_s = Some(seconds.map_err(|error| ApiError::invalid("check", &error.to_string()))?);
            }
            (name, _) => return Err(ApiError::invalid(name, "is none of window, downtime and check").into()),
        }
    }
    let stored = controller.call(&endpoints::STACK_SETTINGS_SET, &[], &change)?;
    if context.format == Format::Json {
        return term::json(&stored);
    }
    let report = controller.call(&endpoints::STACK_UPDATES, &[], &())?;
    print_settings(&report);
    if change.check_s.is_some() {
        let every = |ms| format!("every {}", term::duration(std::time::Duration::from_millis(ms)));
        line("Check", &stored.check_interval_ms().map_or_else(|| "only in an update".to_owned(), every));
    }
    if !stored.window.is_empty() && !stored.allows_downtime {
        term::note(
            "a window leaves out what it would interrupt: a database with one member, a host with a volume, and the only host; \
             `slipway stack set downtime=allow` consents to that",
        );
    }
    if change.allows_downtime == Some(true) {
        term::note("this also lets an update empty the unlogged tables of a PostgreSQL, by its switchover");
    }
    Ok(())
}
