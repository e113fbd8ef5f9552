//! Checks of what is out of date: layers, the Slipway binary of jobs, languages, images, and the hosts' kernels.

use stdx::IntoTree as _;
use types::condition::Severity::{self, Critical, Info, Warning};
use types::stack::Layer;
use types::stack_update::{OutdatedLayer, StepState, UpdateStep, listed};
use types::{AppId, Fault};

use super::observation::{AppState, Objects, Observation, Updates};
use super::report::{Found, Report, cluster_subject, unowned};
use super::time;
use crate::limits::DAY;

const LAYERS: &str = "updates/layers";
const BINARY: &str = "updates/binary";

/// The time for which an update may wait for the window without a warning.
const WINDOW_WAIT_MS_MAX: u64 = 8 * DAY;

/// The time for which checks may fail without an alert, and by which the latest one may be late.
const UNKNOWN_MS_MAX: u64 = DAY;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("updates/") };
    layers(seen, objects, report);
    unknown(seen, &objects.updates, report);
    binary(seen, objects, report);
    reboots(seen, &objects.updates, report);
    code(seen, objects, report);
    if let Some(host) = objects.updates.latest.as_ref().and_then(|update| update.rebooting(seen.now_ms)) {
        expect_reboot(host, report);
    }
}

/// Whether nobody needs to act on an update that was found at this time, because a window has yet to have its chance.
fn awaits_window(updates: &Updates, since_ms: u64, now_ms: u64) -> bool {
    let has_had_chance = match &updates.latest {
        Some(update) if update.ended_ms.is_none() => return now_ms.saturating_sub(update.began_ms) < DAY,
        Some(update) => update.planned_ms >= Some(since_ms),
        None => false,
    };
    let waited_ms = now_ms.saturating_sub(since_ms.max(updates.settings.since_ms));
    !updates.settings.window.is_empty() && !has_had_chance && waited_ms < WINDOW_WAIT_MS_MAX
}

/// The step for this app, datastore or host that the latest update has left out.
fn left_out<'a>(updates: &'a Updates, id: &str) -> Option<&'a UpdateStep> {
    updates.latest.as_ref()?.steps.iter().find(|step| step.id == id && step.state == StepState::LeftOut)
}

/// Whether an update is known to leave an object out for its downtime. Only the plan of an update finds all single copies.
fn lacks_consent(updates: &Updates, id: &str, is_single: bool) -> bool {
    !updates.settings.allows_downtime
        && (is_single || left_out(updates, id).is_some_and(|step| step.interrupts.is_some()))
}

/// A condition that a stack update ends. `needs_consent` means that it is known to leave a part of that out for its downtime.
fn pending(found: Found, updates: &Updates, needs_consent: bool) -> Found {
    let window = &updates.settings.window;
    let next = match &updates.latest {
        Some(update) if update.ended_ms.is_none() => "an update is running, which `slipway stack` shows".to_owned(),
        _ if window.is_empty() && needs_consent => {
            "`slipway stack update --all --allow-downtime` applies this, and interrupts what has a single copy; \
             `slipway stack set window=weekly downtime=allow` does so every week"
                .to_owned()
        }
        _ if window.is_empty() => "`slipway stack update --all` applies this, or names what it would interrupt; \
             `slipway stack set window=weekly` does so every week"
            .to_owned(),
        _ if needs_consent => {
            "the window leaves out what has a single copy; `slipway stack set downtime=allow` changes that, \
                               and `slipway stack update --all --allow-downtime` applies this now"
                .to_owned()
        }
        _ if found.condition.severity == Info => format!(
            "`slipway stack` shows what the next window ({window}) applies and leaves out; `slipway stack update --all` does that now"
        ),
        _ => "`slipway stack` says why the window has not applied this; `slipway stack update --all` tries now"
            .to_owned(),
    };
    found.next(next)
}

fn is_asleep(app: &AppState) -> bool {
    app.preview.as_ref().is_some_and(|preview| preview.sleep.is_some())
}

/// An app's name, or that of a datastore with its app.
fn name(objects: &Objects, app: &AppState) -> String {
    match app.users.first().and_then(|id| objects.apps.get(id)) {
        Some(user) => format!("{} of {}", app.name, user.name),
        None => app.name.to_string(),
    }
}

fn layers(seen: &Observation, objects: &Objects, report: &mut Report) {
    let updates = &objects.updates;
    let is_awake =
        |app: &AppState| !is_asleep(app) && !app.users.iter().filter_map(|id| objects.apps.get(id)).any(is_asleep);
    let apps = Vec::from_iter(objects.apps.iter().filter(|(_, app)| !app.outdated_layers.is_empty() && is_awake(app)));
    let is_used = |layer: &OutdatedLayer| apps.iter().any(|(_, app)| app.outdated_layers.contains(&layer.found.digest));
    let is_in_effect = |layer: &&OutdatedLayer| layer.found.generation == updates.generation || is_used(layer);
    let mut outdated =
        Vec::from_iter(updates.check.layers.iter().filter(|layer| layer.packages > 0).filter(is_in_effect));
    let is_security = outdated.iter().any(|layer| layer.found.has_security_update());
    if is_security {
        outdated.retain(|layer| layer.found.has_security_update());
    }
    let Some(since_ms) = outdated.iter().map(|layer| layer.since_ms).min() else { return };
    let own = |app: &AppState| {
        let own = outdated.iter().filter(|layer| app.outdated_layers.contains(&layer.found.digest));
        Vec::from_iter(own.map(|layer| layer.describe()).into_set())
    };
    let affected = Vec::from_iter(apps.iter().filter(|(_, app)| !app.is_system && !own(app).is_empty()));
    let names = Vec::from_iter(affected.iter().map(|(_, app)| name(objects, app)).into_set());
    let kind = if is_security { "security updates" } else { "updates" };
    let described = Vec::from_iter(outdated.iter().map(|layer| layer.describe()).into_set());
    let mut evidence = format!("there are {kind} for the stack: {}", listed(&described));
    if !names.is_empty() {
        evidence.push_str(&format!("; without them run {}", listed(&names)));
    }
    let is_single =
        |id: &AppId| objects.datastores.iter().any(|view| view.wanted.app == *id && !view.has_spare_member());
    let needs_consent = affected.iter().any(|(id, _)| lacks_consent(updates, id.as_str(), is_single(id)));
    let is_left_to_window = !needs_consent && awaits_window(updates, since_ms, seen.now_ms);
    let severity = if is_security && !is_left_to_window { Warning } else { Info };
    let found = Found::new(LAYERS.to_owned(), Fault::UpdatesPending, cluster_subject(), severity, &evidence);
    report.add(pending(found, updates, needs_consent).since(since_ms));
    if !is_security {
        return;
    }
    // An app's users and its alert destinations do not get the cluster's condition.
    for (id, app) in affected {
        let condition = format!("{LAYERS}/{id}");
        if is_left_to_window {
            // An alert that has fired stays open until the app has the updates.
            report.skip(condition);
            continue;
        }
        let kind = if app.users.is_empty() { "app" } else { "datastore" };
        let subject = objects.subject(kind, app.name.to_string(), Some(id));
        let evidence = format!("{} runs without security updates for {}", name(objects, app), listed(&own(app)));
        let next = match left_out(updates, id.as_str()) {
            _ if lacks_consent(updates, id.as_str(), is_single(id)) => {
                "a cluster-admin applies them with `slipway stack update --all --allow-downtime`".to_owned()
            }
            Some(step) if step.interrupts.is_none() => format!("the last update has left it out: {}", step.detail),
            _ => "a cluster-admin applies them with `slipway stack update --all`, which asks for --allow-downtime \
                  if that would interrupt it"
                .to_owned(),
        };
        let mut found = Found::new(condition, Fault::UpdatesPending, subject, Warning, &evidence).next(next);
        found.condition.cause = Some(LAYERS.to_owned());
        report.add(found.since(since_ms));
    }
}

fn unknown(seen: &Observation, updates: &Updates, report: &mut Report) {
    let Some(interval_ms) = updates.settings.check_interval_ms() else { return };
    let check = &updates.check;
    let (why, since_ms) = if !check.unknown.is_empty() {
        (check.unknown.join("; "), check.unknown_since_ms)
    } else if check.checked_ms != 0 && seen.now_ms.saturating_sub(check.checked_ms) > interval_ms + UNKNOWN_MS_MAX {
        (format!("the last check was at {}", time(check.checked_ms)), check.checked_ms)
    } else {
        return;
    };
    let severity = if seen.now_ms.saturating_sub(since_ms) > UNKNOWN_MS_MAX { Warning } else { Info };
    let evidence = format!("it is unknown whether the stack has security updates: {why}");
    let found = Found::new("updates/unknown".to_owned(), Fault::CheckUnknown, cluster_subject(), severity, &evidence);
    let next = "check that the hosts reach their mirrors; `slipway stack update --all --dry-run` asks them again";
    report.add(found.next(next.to_owned()).since(since_ms));
}

fn binary(seen: &Observation, objects: &Objects, report: &mut Report) {
    let statuses = seen.cluster.hosts.iter().filter_map(|host| host.status.as_ref());
    let apps = statuses.flat_map(|status| &status.old_binary_apps).filter_map(|id| objects.apps.get(id));
    let names = Vec::from_iter(apps.map(|app| name(objects, app)).into_set());
    if !names.is_empty() {
        let evidence = format!("a Slipway binary that has been replaced still runs {}", listed(&names));
        let found = Found::new(BINARY.to_owned(), Fault::UpdatesPending, cluster_subject(), Info, &evidence);
        report.add(pending(found, &objects.updates, false));
    } else if seen.has_absent_host() {
        report.skip(BINARY);
    }
}

fn reboots(seen: &Observation, updates: &Updates, report: &mut Report) {
    let has_no_spare_host = seen.cluster.hosts.len() == 1;
    for host in &seen.cluster.hosts {
        let id = format!("updates/reboot/{}", host.id);
        let Some(status) = &host.status else {
            report.skip(id);
            continue;
        };
        let Some(need) = &status.reboot else { continue };
        let needs_consent = lacks_consent(updates, host.id.as_str(), has_no_spare_host);
        let is_left_to_window =
            need.is_possible && !needs_consent && awaits_window(updates, need.since_ms, seen.now_ms);
        let severity: Severity = if is_left_to_window { Info } else { Warning };
        let evidence = format!("{} needs a reboot: {}", host.id, need.reason);
        let found = Found::new(id, Fault::RebootNeeded, unowned("host", host.id.as_str()), severity, &evidence);
        let found = found.since(need.since_ms);
        if need.is_possible {
            report.add(pending(found, updates, needs_consent));
        } else {
            report.add(
                found.next(format!("run `slipway host stop --drain` on {}, reboot it, and start it again", host.id)),
            );
        }
    }
}

fn code(seen: &Observation, objects: &Objects, report: &mut Report) {
    let of_app = |id: &AppId, app: &AppState, (check, code, severity), evidence: String| {
        let subject = objects.subject("app", app.name.to_string(), Some(id));
        Found::new(format!("updates/{check}/{id}"), code, subject, severity, &evidence)
    };
    let language = ("language", Fault::LanguageOutdated, Warning);
    for age in &objects.updates.old_code {
        let Some(app) = objects.apps.get(&age.app) else { continue };
        if !age.end_of_life.is_empty() {
            report.add(of_app(&age.app, app, language, format!("{} has {}", app.name, age.describe_languages())));
        }
        if let Some(image) = &age.image {
            let days = seen.now_ms.saturating_sub(age.stored_ms) / DAY;
            let evidence = format!("the image {image} of {} was pulled or built {days} days ago", name(objects, app));
            report.add(of_app(&age.app, app, ("image", Fault::ImageOld, Info), evidence));
        }
    }
    for layer in &objects.updates.check.layers {
        let (Layer::Runtime(runtime), Some(newer)) = (&layer.found.name, &layer.found.newer_release) else { continue };
        let users = objects.apps.iter().filter(|(_, app)| app.outdated_layers.contains(&layer.found.digest));
        for (id, app) in users.filter(|(_, app)| app.preview.is_none()) {
            let (title, version) = (runtime.language.title(), runtime.version);
            let evidence =
                format!("{} asks for exactly {title} {version}, and so misses the fixes of {newer}", app.name);
            report.add(of_app(id, app, language, evidence));
        }
    }
}

/// The absence of a host that an update reboots is shown without an alert, and so are the members that it takes away.
fn expect_reboot(host: &str, report: &mut Report) {
    let absence = format!("host/{host}/absent");
    for found in &mut report.found {
        let condition = &mut found.condition;
        let is_its_own = condition.subject.kind == "host" && condition.subject.name == host;
        let is_of_copies = condition.id.starts_with("datastore/") || condition.id.starts_with("standby/");
        if is_its_own || condition.cause.as_ref() == Some(&absence) || (is_of_copies && condition.severity < Critical) {
            found.is_effect = true;
        }
        if condition.id == absence {
            condition.evidence.push_str(", because a stack update reboots it");
            "wait for it; `slipway stack` shows the update".clone_into(&mut condition.next);
        }
    }
}
