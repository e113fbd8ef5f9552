//! Config variables and other secrets: encrypted before they are stored, and decrypted for authorized callers.
//!
//! The keyring belongs to the host. This role has no key, and sends it all values of a release in one request.

use std::collections::BTreeSet;
use std::time::Duration;

use api::keyring::{Confidential, NewSeal, NewSeals, OPEN, SEAL, Sealed};
use api::objects::{SEALS_SETTING, SETTINGS, Setting};
use rpc::Client;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::access::Role;
use types::app::{App, Map, Release};
use types::job::{FileSource, JobSpec};
use types::provider::Resource;
use types::secret::{HIDDEN, is_sealed, mask};
use types::sink::Sink;
use types::{ApiError, Code};

use crate::limits::MASKED_RELEASES;
use crate::records::jobs::template::is_system;
use crate::records::releases::without_secrets;
use crate::records::state::Controller;

/// Connect timeout for the host's daemon, which may be restarting.
const PATIENCE: Duration = Duration::from_secs(10);

/// While the store is away, what must be there is tried again so often.
const AGAIN: Duration = Duration::from_secs(1);

/// The visibility of an environment to a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    Values,
    Names,
}

/// The caller's view of an app's environment: values are shown only on request, to callers who could change them. This is the only
/// place that decides it.
pub(crate) fn visibility(call: &Call, app: &App) -> Visibility {
    match call.by().grant.allows(Role::AppDeploy, app) && call.query("values") != Some("no") {
        true => Visibility::Values,
        false => Visibility::Names,
    }
}

pub(crate) fn client(run_dir: &std::path::Path) -> Client {
    Client::socket(&api::paths::keyring_socket(run_dir)).patience(PATIENCE).repeating()
}

/// Say that values may be sealed from now on: this version can open them.
pub(crate) fn announce(controller: &Controller) {
    let said = || SETTINGS.get(&controller.store, &[SEALS_SETTING]).map(|row| row.is_some());
    let say = || SETTINGS.put(&controller.store, &[SEALS_SETTING], &Setting { value: "yes".to_owned() }, None);
    while !said().is_ok_and(|said| said || say().is_ok()) {
        if controller.shutdown.wait_for(AGAIN) {
            return;
        }
    }
}

/// Every environment of a release, by the name of its field.
fn environments(release: &mut Release) -> impl Iterator<Item = (String, &mut Map)> {
    let of_processes = release.processes.iter_mut().map(|(one, spec)| (format!("processes.{one}.env"), &mut spec.env));
    std::iter::once(("env".to_owned(), &mut release.env)).chain(of_processes)
}

/// The previous value of a variable.
fn before<'a>(release: Option<&'a Release>, field: &str, name: &str) -> Option<&'a String> {
    let process = |release: &'a Release| {
        let (_, spec) = release.processes.iter().find(|(one, _)| field == format!("processes.{one}.env"))?;
        spec.env.get(name)
    };
    if field == "env" { release?.env.get(name) } else { process(release?) }
}

/// Seal a release that is about to be made from `current`. A value that is given back as it was shown stays as it was.
pub(crate) fn seal(
    controller: &Controller,
    app: &App,
    release: &mut Release,
    current: Option<&Release>,
) -> Result<(), ApiError> {
    let mut places: Vec<&mut String> = Vec::new();
    let mut new = Vec::new();
    for (field, env) in environments(release) {
        for (name, value) in env.iter_mut() {
            let before = before(current, &field, name);
            if value == HIDDEN {
                let missing = || {
                    let why = format!("is {HIDDEN}, which stands for the existing value, but the variable has none");
                    ApiError::invalid(&format!("{field}.{name}"), &why)
                };
                value.clone_from(before.ok_or_else(missing)?);
                continue;
            }
            new.push(NewSeal { value: Confidential(std::mem::take(value)), before: before.cloned() });
            places.push(value);
        }
    }
    // Roles of the platform run before there is a controller, and have no secrets.
    let sealed = if is_system(app) || new.is_empty() {
        new.into_iter().map(|new| new.value.0).collect()
    } else {
        controller.ring.call(&SEAL, &[], &NewSeals { owner: app.id.to_string(), values: new })?
    };
    places.into_iter().zip(sealed).for_each(|(place, text)| *place = text);
    Ok(())
}

/// Seal a one-off job's own variables and the contents of its files.
pub(crate) fn seal_job(controller: &Controller, app: &App, spec: &mut JobSpec, extra: &Map) -> Result<(), ApiError> {
    // Those of a release are sealed with it.
    let has_own_files = spec.release.is_none();
    let texts = spec.files.iter_mut().filter(|_| has_own_files).filter_map(|file| match &mut file.source {
        FileSource::Text(text) => Some(text),
        FileSource::CaBundle => None,
    });
    let mut own = extra.clone();
    if !is_system(app) {
        seal_texts(controller, app.id.as_str(), own.values_mut().chain(texts))?;
    }
    spec.env.extend(own);
    Ok(())
}

/// Seal texts where they stand.
pub(crate) fn seal_texts<'a>(
    controller: &Controller,
    owner: &str,
    texts: impl Iterator<Item = &'a mut String>,
) -> Result<(), ApiError> {
    let places: Vec<&mut String> = texts.collect();
    if !places.is_empty() {
        let values =
            places.iter().map(|text| NewSeal { value: Confidential((**text).clone()), before: None }).collect();
        let sealed = controller.ring.call(&SEAL, &[], &NewSeals { owner: owner.to_owned(), values })?;
        places.into_iter().zip(sealed).for_each(|(place, text)| *place = text);
    }
    Ok(())
}

/// Open values in place. A value whose key is lost stays hidden.
pub(crate) fn open_texts<'a>(
    controller: &Controller,
    owner: &str,
    texts: impl Iterator<Item = &'a mut String>,
) -> Result<(), ApiError> {
    let places: Vec<&mut String> = texts.filter(|text| is_sealed(text)).collect();
    if !places.is_empty() {
        let values = places.iter().map(|text| (**text).clone()).collect();
        let opened = controller.ring.call(&OPEN, &[], &Sealed { owner: owner.to_owned(), values })?;
        for (place, value) in places.into_iter().zip(opened) {
            *place = value.map_or_else(|| HIDDEN.to_owned(), |value| value.0);
        }
    }
    Ok(())
}

/// Open a release.
pub(crate) fn open(controller: &Controller, mut release: Release) -> Result<Release, ApiError> {
    let owner = release.app_id.to_string();
    open_texts(controller, &owner, environments(&mut release).flat_map(|(_, env)| env.values_mut()))?;
    Ok(release)
}

/// Seal a release of a backup. A value that was lost stays hidden, so that [`check`] still refuses to run it. One that is the
/// same in `previous` keeps its sealed text, by which its age is known.
pub(crate) fn seal_restored(
    controller: &Controller,
    mut release: Release,
    previous: Option<&Release>,
) -> Result<Release, ApiError> {
    let owner = release.app_id.to_string();
    let mut places: Vec<&mut String> = Vec::new();
    let mut values = Vec::new();
    for (field, env) in environments(&mut release) {
        for (name, value) in env.iter_mut() {
            let before = before(previous, &field, name).cloned();
            values.push(NewSeal { value: Confidential(std::mem::take(value)), before });
            places.push(value);
        }
    }
    if !values.is_empty() {
        let sealed = controller.ring.call(&SEAL, &[], &NewSeals { owner, values })?;
        places.into_iter().zip(sealed).for_each(|(place, text)| *place = text);
    }
    Ok(release)
}

/// Seal a resource's variables.
pub(crate) fn seal_resource(controller: &Controller, resource: &mut Resource) -> Result<(), ApiError> {
    seal_texts(controller, resource.id.as_str(), resource.env.values_mut())
}

/// Open a resource.
pub(crate) fn open_resource(controller: &Controller, mut resource: Resource) -> Result<Resource, ApiError> {
    open_texts(controller, resource.id.as_str(), resource.env.values_mut())?;
    Ok(resource)
}

/// A log sink as it is kept.
pub(crate) fn seal_sink(controller: &Controller, mut sink: Sink) -> Result<Sink, ApiError> {
    seal_texts(controller, sink.id.as_str(), sink.config.secrets().into_iter())?;
    Ok(sink)
}

/// Open a log sink.
pub(crate) fn open_sink(controller: &Controller, mut sink: Sink) -> Result<Sink, ApiError> {
    open_texts(controller, sink.id.as_str(), sink.config.secrets().into_iter())?;
    Ok(sink)
}

/// Refuse to run a release whose values cannot be read: its jobs would wait for a key that nobody has.
pub(crate) fn check(controller: &Controller, release: &Release) -> Result<(), ApiError> {
    let mut opened = open(controller, release.clone())?;
    let lost: BTreeSet<String> = environments(&mut opened)
        .flat_map(|(_, env)| {
            env.iter().filter(|(_, value)| *value == HIDDEN).map(|(name, _)| name.clone()).collect::<Vec<_>>()
        })
        .into_set();
    if lost.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = lost.into_iter().collect();
    let text = format!("no key is available to decrypt {} of release v{}", names.join(", "), release.version);
    Err(ApiError::new(Code::SecretKeyMissing, text).hint(format!(
        "restore the file trust/ring from a copy, or set the values again in one command: slipway env set {}=...",
        names.join("=... ")
    )))
}

/// A release for whoever calls.
pub(crate) fn shown(controller: &Controller, call: &Call, app: &App, release: Release) -> Result<Release, ApiError> {
    match visibility(call, app) {
        Visibility::Values => {
            if !release.env.is_empty() || release.processes.values().any(|spec| !spec.env.is_empty()) {
                super::audit::read(controller, call, &app.id, "all variables");
            }
            open(controller, release)
        }
        Visibility::Names => Ok(without_secrets(&release)),
    }
}

/// The values of an app's current release and of its newest ones, each once. They are for masks alone.
pub(crate) fn values(controller: &Controller, app: &App) -> Result<Vec<Map>, ApiError> {
    let current = app.release.as_ref().map(|id| Ok(controller.release(id.as_str())?.value));
    let (mut all, mut seen) = (Vec::new(), BTreeSet::new());
    for release in current.into_iter().chain(super::releases::of_app(&controller.store, app).take(MASKED_RELEASES)) {
        let mut release = release?;
        for (_, env) in environments(&mut release) {
            env.retain(|_, sealed| seen.insert(super::ids::digest(sealed)));
        }
        let mut release = open(controller, release)?;
        all.extend(environments(&mut release).map(|(_, env)| std::mem::take(env)).filter(|env| !env.is_empty()));
    }
    Ok(all)
}

/// A job's output with the release's values masked. Nothing if those values cannot be read.
pub(crate) fn masked(controller: &Controller, release: &str, lines: Vec<String>) -> Vec<String> {
    if lines.is_empty() {
        return lines;
    }
    let opened = controller.release(release).and_then(|row| open(controller, row.value));
    let Ok(mut release) = opened else { return Vec::new() };
    environments(&mut release).fold(lines, |lines, (_, env)| match env.values().any(|value| value == HIDDEN) {
        true => Vec::new(),
        false => lines.iter().map(|line| mask(line, env)).collect(),
    })
}
