//! Turns conditions and deployment events into alerts.

use api::alerts::{Alert, AlertDelivery, DeploymentStage, EventCursor};
use api::controller::{Build, BuildStatus};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde_json::json;
use types::app::{Deployment, DeploymentStatus};
use types::condition::{Condition, Severity};
use types::stack_update::UpdateSummary;
use types::{AppId, DeploymentId};

/// The start of the type of every alert about a deployment.
pub(crate) const DEPLOYMENT_PREFIX: &str = "deployment.";

/// The type of the alert about a failed build. It has no deployment, so its data differs from theirs.
pub(crate) const BUILD_FAILED: &str = "build.failed";

/// The type of the message at the end of a stack update.
pub(crate) const STACK_UPDATE: &str = "stack_update.ended";

/// The lengths of a title, of the evidence or error, and of other text. Their sum keeps a message below the 4,096 bytes at which
/// ntfy turns it into an attachment.
const TITLE_BYTES_MAX: usize = 200;
const DETAIL_BYTES_MAX: usize = 1_500;
const NOTE_BYTES_MAX: usize = 500;

/// A restore records old deployments again. Their events are later than their end by more than this.
const RESTORED_AFTER_MS: u64 = 30_000;

/// Text without control characters, except line feeds, and without the characters that reverse its direction. A cut is marked.
pub(crate) fn clean(text: &str, bytes_max: usize) -> String {
    let mut out = String::new();
    for c in text.replace("\r\n", "\n").trim().chars() {
        if out.len() + c.len_utf8() > bytes_max {
            return out + "...";
        }
        out.push(match c {
            '\n' => c,
            '\t' => ' ',
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
            _ if c.is_control() => '\u{fffd}',
            _ => c,
        });
    }
    out
}

/// The same as one line.
pub(crate) fn line(text: &str, bytes_max: usize) -> String {
    clean(text, bytes_max).replace('\n', " ")
}

/// RFC 3339, in UTC and whole seconds.
pub(crate) fn timestamp(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms / 1_000).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.unwrap_or(jiff::Timestamp::UNIX_EPOCH).to_string()
}

/// A delivery id that depends only on the destination and the event, so that every host computes the same one.
fn delivery_id(parts: &[&str]) -> String {
    HEXLOWER.encode(&digest(&SHA256, parts.join("\n").as_bytes()).as_ref()[..16])
}

/// The id of a condition's firing at a destination.
pub(crate) fn firing_id(destination: &str, condition: &Condition) -> String {
    delivery_id(&[destination, "fired", &condition.id, &condition.since_ms.to_string()])
}

fn bounded(condition: &Condition) -> Condition {
    Condition {
        evidence: clean(&condition.evidence, DETAIL_BYTES_MAX),
        next: clean(&condition.next, NOTE_BYTES_MAX),
        ..condition.clone()
    }
}

pub(crate) fn firing(destination: &str, condition: &Condition, at_ms: u64) -> Alert {
    let condition = bounded(condition);
    let Condition { code, subject, severity, evidence, next, .. } = &condition;
    Alert {
        id: firing_id(destination, &condition),
        event: "condition.fired".to_owned(),
        at_ms,
        severity: Some(*severity),
        title: line(&format!("{}: {subject}: {code}", severity.as_str().to_ascii_uppercase()), TITLE_BYTES_MAX),
        text: format!("{evidence}\n\nNext: {next}\nSince: {}", timestamp(condition.since_ms)),
        data: json!({ "condition": condition }),
        ..Alert::default()
    }
}

/// The alert about a condition whose severity has risen since its firing.
pub(crate) fn escalation(destination: &str, condition: &Condition, at_ms: u64) -> Alert {
    let alert = firing(destination, condition, at_ms);
    Alert {
        id: delivery_id(&[&alert.id, condition.severity.as_str()]),
        event: "condition.escalated".to_owned(),
        escalates: Some(alert.id.clone()),
        ..alert
    }
}

/// The resolution of a condition that has only become too old to report.
pub(crate) fn expiry(destination: &str, condition: &Condition, at_ms: u64) -> Alert {
    let Condition { code, subject, evidence, since_ms, .. } = &bounded(condition);
    Alert {
        title: line(&format!("EXPIRED: {subject}: {code}"), TITLE_BYTES_MAX),
        text: format!("This is no longer reported, but was not fixed: {evidence}\n\nSince: {}", timestamp(*since_ms)),
        ..resolution(destination, condition, at_ms)
    }
}

pub(crate) fn resolution(destination: &str, condition: &Condition, at_ms: u64) -> Alert {
    let firing = firing_id(destination, condition);
    let condition = bounded(condition);
    let Condition { code, subject, evidence, since_ms, .. } = &condition;
    Alert {
        id: delivery_id(&[&firing, "resolved"]),
        event: "condition.resolved".to_owned(),
        at_ms,
        severity: None,
        title: line(&format!("RESOLVED: {subject}: {code}"), TITLE_BYTES_MAX),
        text: format!(
            "This problem has ended. It was reported as: {evidence}\n\nSince: {}\nResolved: {}",
            timestamp(*since_ms),
            timestamp(at_ms)
        ),
        data: json!({ "condition": condition }),
        resolves: Some(firing),
        escalates: None,
    }
}

pub(crate) fn test(request: &AlertDelivery) -> Alert {
    Alert {
        id: request.id.clone(),
        event: request.event.clone(),
        at_ms: request.at_ms,
        title: line(&request.title, TITLE_BYTES_MAX),
        text: "This destination can receive alerts. No action is needed.".to_owned(),
        data: json!({}),
        ..Alert::default()
    }
}

/// The entry of a heartbeat in its destination's recent deliveries.
pub(crate) fn heartbeat(destination: &str, at_ms: u64) -> Alert {
    let id = delivery_id(&[destination, &at_ms.to_string()]);
    Alert { id, event: "heartbeat".to_owned(), at_ms, title: "Heartbeat".to_owned(), ..Alert::default() }
}

/// The parts of a deployment's event that alerts need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeploymentEvent {
    /// The event's number.
    pub(crate) number: u64,
    /// The store revision that wrote it.
    pub(crate) revision: u64,
    pub(crate) at_ms: u64,
    pub(crate) finished_ms: Option<u64>,
    pub(crate) deployment: Deployment,
}

/// The names of a deployment's app and release.
#[derive(Clone, Debug)]
pub(crate) struct DeploymentNames {
    pub(crate) app: String,
    /// `None` if the release has been deleted.
    pub(crate) version: Option<u64>,
    pub(crate) description: String,
}

/// Advance the cursor past an event, and return the stage that the event begins. A deployment has an event for each of its steps.
pub(crate) fn advance(cursor: &mut EventCursor, event: &DeploymentEvent) -> Option<DeploymentStage> {
    if event.number <= cursor.event {
        return None;
    }
    cursor.event = event.number;
    let Deployment { id, app, status, progress, .. } = &event.deployment;
    let has_started = cursor.started.get(app) == Some(id);
    if !status.is_final() {
        let begins = !has_started && !progress.queued;
        if begins {
            cursor.started.insert(AppId::clone(app), DeploymentId::clone(id));
        }
        return begins.then_some(DeploymentStage::Started);
    }
    if has_started {
        cursor.started.remove(app);
    } else if *status == DeploymentStatus::Complete && progress.verdict.is_some() {
        // Each change of its verdict is an event too.
        return None;
    } else if event.finished_ms.is_some_and(|finished_ms| event.at_ms.saturating_sub(finished_ms) > RESTORED_AFTER_MS) {
        return None;
    }
    Some(if *status == DeploymentStatus::Complete { DeploymentStage::Succeeded } else { DeploymentStage::Failed })
}

pub(crate) fn deployment(
    destination: &str,
    stage: DeploymentStage,
    event: &DeploymentEvent,
    names: &DeploymentNames,
) -> Alert {
    let Deployment { id, app, new_release, created_by, error, .. } = &event.deployment;
    let description = line(&names.description, NOTE_BYTES_MAX);
    let created_by = line(created_by, TITLE_BYTES_MAX);
    let error =
        error.as_deref().filter(|_| stage == DeploymentStage::Failed).map(|error| clean(error, DETAIL_BYTES_MAX));
    let version = names.version.map(|version| format!(" v{version}")).unwrap_or_default();
    let next = error.as_ref().map(|_| format!("`slipway deployments show {id} --app {}`", names.app));
    let fields = [
        ("Release", description.as_str()),
        ("Started by", created_by.as_str()),
        ("Deployment", id.as_str()),
        ("Error", error.as_deref().unwrap_or_default()),
        ("Next", next.as_deref().unwrap_or_default()),
    ];
    let lines =
        fields.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}: {value}"));
    Alert {
        id: delivery_id(&[destination, stage.as_str(), id.as_str()]),
        event: format!("{DEPLOYMENT_PREFIX}{}", stage.as_str()),
        at_ms: event.at_ms,
        severity: (stage == DeploymentStage::Failed).then_some(Severity::Warning),
        title: line(&format!("Deployment of {}{version} {}", names.app, stage.as_str()), TITLE_BYTES_MAX),
        text: lines.collect::<Vec<_>>().join("\n"),
        data: json!({ "deployment": {
            "id": id, "app": app, "app_name": names.app, "release": new_release, "version": names.version,
            "description": description, "created_by": created_by, "error": error,
        }}),
        ..Alert::default()
    }
}

/// The event at the end of a stack update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EndedUpdate {
    /// The event's number.
    pub(crate) number: u64,
    /// The store revision that wrote it.
    pub(crate) revision: u64,
    pub(crate) at_ms: u64,
    pub(crate) summary: UpdateSummary,
}

pub(crate) fn ended_update(destination: &str, event: &EndedUpdate) -> Alert {
    let UpdateSummary { id, title, lines, needs_attention } = &event.summary;
    let details = clean(&lines.join("\n"), 2 * DETAIL_BYTES_MAX);
    let next = if *needs_attention { "Next: `slipway stack`" } else { "No action is needed." };
    Alert {
        id: delivery_id(&[destination, STACK_UPDATE, id]),
        event: STACK_UPDATE.to_owned(),
        at_ms: event.at_ms,
        severity: if *needs_attention { Some(Severity::Warning) } else { None },
        title: line(title, TITLE_BYTES_MAX),
        text: format!("{details}\n\n{next}").trim_start().to_owned(),
        data: json!({ "stack_update": { "id": id, "needs_attention": needs_attention } }),
        ..Alert::default()
    }
}

/// The event of a build that has failed before it had a release. A later failure is reported by its deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailedBuild {
    /// The event's number.
    pub(crate) number: u64,
    /// The store revision that wrote it.
    pub(crate) revision: u64,
    pub(crate) at_ms: u64,
    pub(crate) app: AppId,
    pub(crate) build: Build,
}

pub(crate) fn is_failed_build(build: &Build) -> bool {
    build.status == BuildStatus::Failed && build.version.is_none()
}

pub(crate) fn failed_build(destination: &str, event: &FailedBuild, app_name: &str) -> Alert {
    let Build { id, commit, subject, created_by, error, .. } = &event.build;
    let (subject, created_by) = (line(subject, NOTE_BYTES_MAX), line(created_by, TITLE_BYTES_MAX));
    let error = clean(error.as_deref().unwrap_or_default(), DETAIL_BYTES_MAX);
    Alert {
        id: delivery_id(&[destination, BUILD_FAILED, id.as_str()]),
        event: BUILD_FAILED.to_owned(),
        at_ms: event.at_ms,
        severity: Some(Severity::Warning),
        title: line(&format!("Build of {app_name} failed"), TITLE_BYTES_MAX),
        text: format!(
            "Commit: {commit:.7} {subject}\nStarted by: {created_by}\nError: {error}\n\
             Next: `slipway builds log {id:.8} --app {app_name}`"
        ),
        data: json!({ "build": {
            "id": id, "app": event.app, "app_name": app_name, "commit": commit, "subject": subject,
            "created_by": created_by, "error": error,
        }}),
        ..Alert::default()
    }
}
