//! `releases show`, `delete` and `keep`: single releases, and retention.

use anyhow::{Result, bail};
use api::controller::{self as endpoints, NewApp};
use rpc::Client;
use types::app::{App, Artifact, ArtifactKind, Release};
use types::retention::{ClusterRetention, EffectiveRetention, Retention};
use types::units::format_size;
use types::{ApiError, Fault};

use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term::{self, Format};

/// The release that somebody means by its number or id. Its variables have no values.
fn find(controller: &Client, app: &App, wanted: &str) -> Result<Release> {
    let releases = controller.call(&endpoints::APP_RELEASES, &[app.id.as_str()], &())?;
    let is_meant = |release: &Release| release.id.as_str() == wanted || format!("v{}", release.version) == wanted;
    let found = releases.into_iter().find(is_meant);
    Ok(found.ok_or_else(|| Fault::ReleaseNotFound.error(format!("{} has no release {wanted}", app.name)))?)
}

/// A one-line description of an artifact.
fn described(artifact: &Artifact) -> String {
    let what = match (&artifact.image, artifact.kind) {
        (Some(image), _) => format!("image {}, {}", image.name, image.digest.short()),
        (None, ArtifactKind::Slug) => format!("build {}", artifact.layers.last().map_or("", |layer| layer.short())),
        (None, ArtifactKind::Stack | ArtifactKind::System | ArtifactKind::Image) => "the platform's own".to_owned(),
    };
    if artifact.size > 0 { format!("{what}, {}", format_size(artifact.size)) } else { what }
}

pub(crate) fn show(context: &Context, wanted: Option<&str>) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let current = app.release.as_ref().map(|id| id.as_str());
    let Some(wanted) = wanted.or(current) else {
        return Err(Fault::NothingToRun.error(format!("{} has no release yet", app.name)).into());
    };
    let release = find(&controller, &app, wanted)?;
    if context.format == Format::Json {
        return term::json(&release);
    }
    let line = |name: &str, text: &str| term::out(&format!("{name:<11}{}", term::field(text)));
    let mark = if current == Some(release.id.as_str()) { ", the current one" } else { "" };
    line("Release", &format!("v{}{mark}", release.version));
    line("ID", release.id.as_str());
    let by = if release.created_by.is_empty() { String::new() } else { format!(" by {}", release.created_by) };
    line("Made", &format!("{} ago{by}", term::age_of(release.created_at.as_deref())));
    line("What", &release.description);
    let mut artifacts = Vec::new();
    for id in &release.artifacts {
        let artifact = controller.call(&endpoints::ARTIFACT, &[id.as_str()], &())?;
        line("Runs", &described(&artifact));
        artifacts.push(artifact);
    }
    let words = |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    line("Types", &words(release.processes.keys().map(types::ProcessType::as_str).collect()));
    for kind in release.processes.keys() {
        if let Some(command) = release.shown_command(kind, artifacts.first()) {
            line("Command", &format!("{kind}: {command}"));
        }
    }
    line("Variables", &words(release.env.keys().map(String::as_str).collect()));
    for (name, value) in &release.meta {
        line("Meta", &format!("{name}={value}"));
    }
    Ok(())
}

pub(crate) fn delete(context: &Context, wanted: &[String]) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let mut releases = wanted.iter().map(|wanted| find(&controller, &app, wanted)).collect::<Result<Vec<_>>>()?;
    let mut seen = std::collections::BTreeSet::new();
    releases.retain(|release| seen.insert(release.version));
    for (index, release) in releases.iter().enumerate() {
        // More would not fit into a URL.
        let later = Vec::from_iter(releases[index + 1..].iter().take(150).map(|one| one.id.as_str())).join(",");
        controller.call_query(
            &endpoints::RELEASE_DELETE,
            &[app.id.as_str(), release.id.as_str()],
            &[("with", &later)],
            &(),
        )?;
        term::out(&format!("Deleted v{} of {}", release.version, app.name));
    }
    Ok(())
}

/// Parse a retention setting. `default` is sent as 0, which removes it.
fn apply(keep: &mut ClusterRetention, pair: &str) -> Result<()> {
    let (name, value) = crate::support::context::pair(pair)?;
    let number = match value {
        "default" => 0,
        "0" => return Err(ApiError::invalid(name, "must be at least 1, or default").into()),
        _ => value.parse().map_err(|_| invalid(format!("{value:?} is not a number")))?,
    };
    let place = match name {
        "releases" => &mut keep.apps.releases,
        "builds" => &mut keep.apps.builds,
        "events" => &mut keep.events,
        "event-days" => &mut keep.event_days,
        other => {
            bail!(Fault::Validation.error(format!(
                "there is no setting {other:?}; the settings are releases and builds, and with --all-apps also events and event-days"
            )))
        }
    };
    *place = Some(number);
    Ok(())
}

/// An app's retention limits, for display.
pub(crate) fn numbers(kept: &EffectiveRetention) -> String {
    format!("{} releases, of {} builds", kept.releases, kept.builds)
}

pub(crate) fn keep(context: &Context, pairs: &[String], of_all: bool) -> Result<()> {
    let controller = context.controller()?;
    let mut change = ClusterRetention::default();
    pairs.iter().try_for_each(|pair| apply(&mut change, pair))?;
    let kept = if of_all {
        match pairs {
            [] => controller.call(&endpoints::KEEP, &[], &())?,
            _ => controller.call(&endpoints::KEEP_SET, &[], &change)?,
        }
    } else {
        if change.events.or(change.event_days).is_some() {
            bail!(
                Fault::Validation.error("the retention of events applies to all apps together").hint("add --all-apps")
            );
        }
        let mut app = context.app(&controller)?;
        if change.apps != Retention::default() {
            let new = NewApp { keep: Some(change.apps), ..NewApp::default() };
            app = controller.call(&endpoints::APP_UPDATE, &[app.id.as_str()], &new)?;
        }
        types::retention::of_app(&app, &controller.call(&endpoints::KEEP, &[], &())?)
    };
    if context.format == Format::Json {
        return term::json(&kept);
    }
    term::out(&format!("releases={}", kept.releases));
    term::out(&format!("builds={}", kept.builds));
    if of_all {
        term::out(&format!("events={}", kept.events));
        term::out(&format!("event-days={}", kept.event_days));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_as_people_write_them() {
        let read = |pairs: &[&str]| {
            let mut keep = ClusterRetention::default();
            pairs.iter().try_for_each(|pair| apply(&mut keep, pair)).map(|()| keep)
        };
        let keep = read(&["releases=100", "builds=default", "event-days=90"]).unwrap();
        assert_eq!((keep.apps.releases, keep.apps.builds, keep.event_days), (Some(100), Some(0), Some(90)));
        for bad in ["releases", "releases=0", "releases=-1", "pushes=3"] {
            assert!(read(&[bad]).is_err(), "{bad}");
        }
    }
}
