//! The steps that prepare the data of an app's preview and of a project's. Each can be repeated.

use std::time::Duration;

use api::cell::{ONEOFFS, VOLUMES};
use api::controller::Job;
use api::host::{VOLUME_FORK, VOLUME_SPLIT, VolumeProgress};
use api::objects::APPS;
use store_client::{Repeat, Txn};
use types::app::{App, Artifact, ArtifactKind, Map, Release};
use types::cell::VolumeHome;
use types::job::JobSpec;
use types::provider::Resource;
use types::{ApiError, AppId, Code, ProcessType, VolumeName};

use crate::changes::datastores::preview::PendingCopy;
use crate::limits::COPY_QUIET_MAX;
use crate::records::cluster::hosts;
use crate::records::ids::uuid_of;
use crate::records::jobs::{self, template, view};
use crate::records::state::Controller;
use crate::records::{resources, secrets};

/// The time for which one attempt waits for the scrub command.
const SCRUB_WAIT: Duration = Duration::from_secs(10);

/// An app with its current release, whose values are opened.
pub(super) struct Model {
    pub(super) app: App,
    pub(super) release: Option<Release>,
    pub(super) resources: Vec<Resource>,
}

impl Model {
    /// An app without its resources, and with its variables left sealed.
    pub(super) fn sealed(controller: &Controller, id: &types::AppId) -> Result<Model, ApiError> {
        let app = controller.app(id.as_str())?.value;
        let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
        Ok(Model { app, release, resources: Vec::new() })
    }

    pub(super) fn read(controller: &Controller, id: &AppId) -> Result<Model, ApiError> {
        let app = controller.app(id.as_str())?.value;
        let release = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
        let release = release.map(|row| secrets::open(controller, row.value)).transpose()?;
        // The app does not use those yet, and their data is incomplete.
        let moving = resources::operation::moving(&controller.store, id)?;
        let own = resources::of_app(&controller.store, id)?.into_iter().rev();
        let own = own.filter(|row| moving.iter().all(|operation| operation.resource != row.value.id));
        let resources = own.map(|row| secrets::open_resource(controller, row.value)).collect::<Result<_, _>>()?;
        Ok(Model { app, release, resources })
    }

    pub(super) fn env(&self) -> Map {
        self.release.as_ref().map(|release| release.env.clone()).unwrap_or_default()
    }
}

/// Give `app` a copy of a volume, on the same host. One without a directory has none.
pub(super) fn fork_volume(
    controller: &Controller,
    app: &App,
    from: VolumeName,
    to: VolumeName,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let Some(home) = VOLUMES.get(store, &[from.as_str()])?.filter(|row| !row.value.blank) else { return Ok(()) };
    let id = [to.as_str()];
    let blank = VolumeHome { blank: true, ..VolumeHome::on(home.value.host) };
    // The record comes first, so that the end of the preview removes the copy.
    let txn = Txn::new().if_present(&APPS.key(&[app.id.as_str()])).if_absent(&VOLUMES.key(&id));
    store.txn(VOLUMES.put_in(txn, &id, &blank), Repeat::Harmless)?;
    let own = VOLUMES.get(store, &id)?.filter(|row| row.value.blank);
    own.map_or(Ok(()), |own| copy(controller, &PendingCopy { host: own.value.host, from, to, is_prepared: false }))
}

pub(super) fn copy(controller: &Controller, pending: &PendingCopy) -> Result<(), ApiError> {
    let PendingCopy { host, from, to, is_prepared } = pending;
    let client = hosts::client(controller, host).timeout(Some(COPY_QUIET_MAX));
    let told = |error| hosts::told(host, error);
    if *is_prepared {
        return client.call(&VOLUME_SPLIT, &[to.as_str()], from).map_err(told);
    }
    for progress in client.lines(&VOLUME_FORK, &[to.as_str()], &[], from).map_err(told)? {
        if let VolumeProgress::Volume(_) = progress.map_err(told)? {
            return Ok(());
        }
    }
    Err(ApiError::retryable(Code::Unavailable, format!("host {host} disconnected during the fork of a volume")))
}

/// See [`is_beyond_scrub`].
pub(super) const SPARE_FORK: &str = "a spare copy of another, which a scrub command would leave as it is";

/// Whether a datastore has a second copy of data that is to be scrubbed: it is a fork beside another datastore of its engine, or its
/// variable has been pointed to another, and no further variable leads to it.
pub(super) fn is_beyond_scrub(
    controller: &Controller,
    settings: &types::preview::PreviewSettings,
    model: &Model,
    resource: &types::provider::Resource,
) -> Result<bool, ApiError> {
    if settings.scrub.is_empty() {
        return Ok(false);
    }
    let Some(view) = api::datastore::view(&controller.store, resource.id.as_str())? else { return Ok(false) };
    let is_fork = matches!(view.wanted.source, types::datastore::Source::Fork(_)) && view.wanted.alias.is_some();
    let has_other = model.resources.iter().any(|other| other.provider == resource.provider && other.id != resource.id);
    let is_own_url = |value: &String| value.contains("://") && resource.env.values().any(|own| own == value);
    let is_in_use = model.env().iter().any(|(name, value)| is_own_url(value) && !resource.env.contains_key(name));
    let is_others = |url: &String| {
        model.resources.iter().any(|other| other.id != resource.id && other.env.values().any(|theirs| theirs == url))
    };
    let env = model.env();
    let is_replaced = resource
        .env
        .iter()
        .any(|(name, own)| own.contains("://") && env.get(name).is_some_and(|url| url != own && is_others(url)));
    Ok(has_other && !is_in_use && (is_fork || is_replaced))
}

/// The job of a scrub command, without volumes.
pub(super) fn command_job(app: &App, release: &Release, artifacts: &[Artifact], command: &str) -> JobSpec {
    // A slug's launcher runs one argument in a shell.
    let shell: &[&str] = if artifacts[0].kind == ArtifactKind::Slug { &[] } else { &["/bin/sh", "-c"] };
    let args = Vec::from_iter(shell.iter().chain([&command]).map(ToString::to_string));
    let web = appspec::next_release::web();
    let like = Some(&web).filter(|web| release.processes.contains_key(*web));
    let process_type = ProcessType::parse("scrub").expect("a literal that obeys the rule");
    JobSpec { process_type, ..template::once(app, release, artifacts, like, &args) }
}

/// Give a scrub command a random secret if the `source` is a Rails app, which does not start without one. The preview gets its own only
/// with its first deployment.
pub(super) fn add_rails_secret(source: &Map, own: &mut Map) {
    const SECRET: &str = "SECRET_KEY_BASE";
    if source.contains_key(SECRET) || source.contains_key("RAILS_MASTER_KEY") {
        own.entry(SECRET.to_owned()).or_insert_with(os::entropy::uuid);
    }
}

/// Run the scrub command of `app` once. The error is retryable while it has not ended.
pub(super) fn scrub(
    controller: &Controller,
    app: &App,
    job: impl FnOnce() -> Result<JobSpec, ApiError>,
) -> Result<(), ApiError> {
    let uuid = uuid_of(&format!("{}/scrub", app.id));
    let find = || Ok::<_, ApiError>(jobs::of_app(controller, app, true)?.into_iter().find(|job| job.uuid == uuid));
    if find()?.is_none() {
        let request = jobs::request(&uuid, job()?);
        let txn = Txn::new().if_absent(&ONEOFFS.key(&[&uuid])).if_present(&APPS.key(&[app.id.as_str()]));
        controller.store.txn(view::marked(ONEOFFS.put_in(txn, &[&uuid], &request)), Repeat::Harmless)?;
    }
    match os::clock::wait_for(SCRUB_WAIT, || find().ok()?.filter(|job| job.state == "down")) {
        Some(Job { exit_status: Some(0), .. }) => Ok(()),
        Some(job) => {
            let reason = job.reason.unwrap_or_else(|| "it ended".to_owned());
            let log = format!("`slipway log --app {}` shows its output to those who may deploy the parent", app.name);
            Err(ApiError::new(Code::DeployFailed, format!("the scrub command failed: {reason}; {log}")))
        }
        None => Err(ApiError::retryable(Code::Timeout, "the scrub command has not ended")),
    }
}
