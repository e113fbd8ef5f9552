//! The datastores of previews: empty, or forked from those of another app.
//!
//! A fork is made on the host of the source's primary. With reflinks, the host copies the primary's volume. Elsewhere that would freeze a
//! busy primary for too long, so the member copies its database while it runs. If that host lacks the memory or the disk space, or the
//! member is of an earlier version, the fork is restored from the source's backups on any host.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::{PRESENCE, VOLUMES};
use api::controller::Tool;
use api::host::REFLINKS;
use serde_json::json;
use types::access::Principal;
use types::app::{App, Map};
use types::datastore::{Datastore, Kind, MemberSlot, PostgresSpec, Source, View};
use types::preview::META_TEMPORARY;
use types::provider::{Provider, Resource};
use types::{ApiError, AppId, Fault, HostId, ResourceId, VolumeName};

use super::release::process_type;
use super::{Draft, create, draft, made, slots, tool, variables};
use crate::records::change::{By, Change, now_text};
use crate::records::cluster::hosts;
use crate::records::ids::uuid_of;
use crate::records::resources::datastores::{self, SECRET};
use crate::records::state::Controller;
use crate::records::{previews, resources, secrets};

/// The slot of a preview's only member.
const SLOT: u8 = 1;

/// The time for which a fork waits for a checkpoint of its source.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(60);

/// The initial data of a preview's datastore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Empty,
    Fork,
}

/// The place that the data comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Nothing,
    Volume,
    Backups,
}

/// A volume that must be copied before its datastore wakes.
pub(crate) struct PendingCopy {
    pub(crate) host: HostId,
    pub(crate) from: VolumeName,
    pub(crate) to: VolumeName,
    /// Whether a job of `from` has made the copy already.
    pub(crate) is_prepared: bool,
}

/// The id of a preview's counterpart of a datastore.
pub(crate) fn copy_id(app: &App, model: &Resource) -> ResourceId {
    ResourceId::parse(&uuid_of(&format!("{}/{}", app.id, model.id))).expect("a UUID is an id")
}

/// Give a preview its counterpart of the datastore `model`, unless it has one. Returns its variables.
pub(crate) fn provide(
    controller: &Controller,
    app: &App,
    (provider, model): (&Provider, &Resource),
    content: Content,
) -> Result<(Map, Option<PendingCopy>), ApiError> {
    let id = copy_id(app, model);
    let source = datastores::view(controller, model.id.as_str())?;
    if api::datastore::view(&controller.store, id.as_str())?.is_none() {
        let mut draft = plan(controller, app, provider, &source, &id, content)?;
        for host in promised(controller, app)?.into_keys() {
            if !has_memory(controller, app, &host, &draft)? {
                draft.avoided.insert(host);
            }
        }
        let mut resource = Resource {
            id: id.clone(),
            provider: provider.id.clone(),
            external_id: id.to_string(),
            env: variables(&draft.wanted, &draft.env[SECRET]),
            apps: Vec::new(),
            linked: Vec::new(),
            replaces: Vec::new(),
            unwanted: false,
            created_at: Some(now_text()),
        };
        secrets::seal_resource(controller, &mut resource)?;
        // In one transaction, so that the end of the preview finds it or prevents it.
        create(controller, By::Platform, draft, &|change| {
            let app = previews::get(&controller.store, &app.id)?.0;
            let mut resource = resource.clone();
            let change = resources::join(controller, change, provider, &mut resource, &app)?;
            Ok(resources::put(change, &resource, "resource"))
        })?;
    }
    let wanted = datastores::view(controller, id.as_str())?.wanted;
    Ok((made(controller, &wanted)?.env, pending_copy(controller, &wanted, &source)?))
}

fn plan(
    controller: &Controller,
    app: &App,
    provider: &Provider,
    source: &View,
    id: &ResourceId,
    content: Content,
) -> Result<Draft, ApiError> {
    if content == Content::Empty {
        return draft_of(controller, provider, source, id, Origin::Nothing);
    }
    let (host, _) = primary(source)?;
    let mut copy = draft_of(controller, provider, source, id, Origin::Volume)?;
    let fits = has_memory(controller, app, &host, &copy)?;
    if fits && (has_reflinks(controller, &host) || can_copy_itself(controller, source)?) {
        copy.wanted.seats.insert(SLOT, MemberSlot { host, leaving: false });
        copy.wanted.source = Source::Copy;
        copy.wanted.asleep = true;
        return Ok(copy);
    }
    super::fork::ensure_backup(controller, source)?;
    draft_of(controller, provider, source, id, Origin::Backups)
}

fn draft_of(
    controller: &Controller,
    provider: &Provider,
    source: &View,
    id: &ResourceId,
    origin: Origin,
) -> Result<Draft, ApiError> {
    let model = &source.wanted;
    let restores = origin == Origin::Backups;
    let config = json!({ "plan": "single", "alias": model.alias, "fork": restores.then_some(&model.app) });
    let mut draft = draft(controller, &Principal::operator("previews"), (provider, model.kind), id, &config)?;
    draft.app.meta.insert(META_TEMPORARY.to_owned(), "true".to_owned());
    let wanted = &mut draft.wanted;
    wanted.temporary = true;
    if !restores {
        draft.parent = Some(datastores::running(controller, &model.app)?.1);
        wanted.postgres = PostgresSpec { logins: [].into(), ..model.postgres.clone() };
        wanted.extensions.clone_from(&model.extensions);
        wanted.settings.clone_from(&model.settings);
        // They may need a larger plan.
        wanted.settings.retain(|name, _| name != "max_connections" && name != "shared_buffers");
        controller_core::datastore::postgres::size(wanted, draft.memory)?;
    }
    if origin != Origin::Nothing && model.kind == Kind::Redis {
        // All of its data is in memory.
        let specs = draft.parent.iter().flat_map(|release| release.processes.values());
        draft.memory = specs.filter_map(|spec| spec.resources.memory_bytes).fold(draft.memory, u64::max);
    }
    Ok(draft)
}

/// The memory that a preview's earlier copies need on each host. They hold none until they all start.
fn promised(controller: &Controller, app: &App) -> Result<BTreeMap<HostId, u64>, ApiError> {
    let mut bytes = BTreeMap::new();
    for View { wanted, .. } in previews::datastores(&controller.store, previews::group_of(app).unwrap_or(&app.id))? {
        if let (true, Some(slot)) = (wanted.asleep, wanted.seats.get(&SLOT)) {
            let release = datastores::running(controller, &wanted.app)?.1;
            *bytes.entry(slot.host.clone()).or_default() += slots::member_bytes(&release);
        }
    }
    Ok(bytes)
}

/// Whether `host` can run a new member beside those copies.
fn has_memory(controller: &Controller, app: &App, host: &HostId, new: &Draft) -> Result<bool, ApiError> {
    let needed = new.memory + promised(controller, app)?.get(host).unwrap_or(&0);
    Ok(slots::memory_for(&controller.store, host, &new.wanted.app)?.is_some_and(|free| free >= needed))
}

/// Fail if a preview's datastore cannot start on the host that has its only copy.
pub(crate) fn check_host(controller: &Controller, datastore: &Datastore) -> Result<(), ApiError> {
    let store = &controller.store;
    let needed = slots::member_bytes(&datastores::running(controller, &datastore.app)?.1);
    let anew = "start with new data: run `slipway previews end BRANCH`, and push again";
    for MemberSlot { host, .. } in datastore.seats.values() {
        let place = format!("the preview's only copy of {} is on host {host}", datastore.name);
        if PRESENCE.get(store, &[host.as_str()])?.is_none() {
            let error = Fault::HostAbsent.error(format!("{place}, which is down"));
            return Err(ApiError { retryable: true, ..error.hint(format!("wait for the host, or {anew}")) });
        }
        if let Some(free) = slots::memory_for(store, host, &datastore.app)?.filter(|free| *free < needed) {
            let text = format!("{place}, which has {} MB of memory free, not {} MB", free >> 20, needed >> 20);
            let error = Fault::NoMemoryLeft.error(text).hint(format!("scale down other apps on {host}, or {anew}"));
            return Err(ApiError { retryable: false, ..error });
        }
    }
    Ok(())
}

fn has_reflinks(controller: &Controller, host: &HostId) -> bool {
    // A host of an earlier version does not know the request.
    hosts::client(controller, host).call(&REFLINKS, &[], &()).unwrap_or(false)
}

fn can_copy_itself(controller: &Controller, source: &View) -> Result<bool, ApiError> {
    let outcome = tool::run(controller, source, datastores::serving(source)?, Tool::Copy, Map::new())?;
    if let Err(reason) = &outcome {
        log::info!(datastore:% = source.wanted.name, reason; "a fork is restored from backups");
    }
    Ok(outcome.is_ok())
}

/// Have the primary copy its database, as the future volume `to`.
fn prepare_copy(controller: &Controller, source: &View, to: &VolumeName) -> Result<(), ApiError> {
    let env = [(Tool::VOLUME_VARIABLE.to_owned(), to.to_string())].into();
    let member = datastores::serving(source).map_err(|error| ApiError { retryable: true, ..error })?;
    let Err(why) = tool::run(controller, source, member, Tool::Copy, env)? else { return Ok(()) };
    // Each try loads the primary, so only a member that has restarted gets another. A full disk or a damaged page fails the preview.
    let error = Fault::DatastoreNotReady.error(format!("{} could not be copied: {why}", source.wanted.name));
    Err(ApiError { retryable: why == tool::NO_RESULT, ..error })
}

/// The host and the volume of a datastore's primary.
fn primary(source: &View) -> Result<(HostId, VolumeName), ApiError> {
    let slot = datastores::serving(source).map_err(|error| ApiError { retryable: true, ..error })?.report.id.seat;
    Ok((source.wanted.seats[&slot].host.clone(), volume(&source.wanted.app, slot)))
}

fn volume(datastore: &AppId, slot: u8) -> VolumeName {
    VolumeName::of_process(datastore, &process_type(slot), 0).expect("an id and a slot are a name")
}

fn pending_copy(controller: &Controller, wanted: &Datastore, source: &View) -> Result<Option<PendingCopy>, ApiError> {
    let to = volume(&wanted.app, SLOT);
    let home = VOLUMES.get(&controller.store, &[to.as_str()])?.map(|row| row.value);
    let Some(home) = home.filter(|home| home.blank && wanted.source == Source::Copy) else { return Ok(None) };
    let volume_of_primary = |source: &View| match primary(source)? {
        (host, volume) if host == home.host => Ok(volume),
        _ => Err(Fault::DatastoreNotReady.error(format!("{} changed its primary during the fork", source.wanted.name))),
    };
    volume_of_primary(source)?;
    let is_prepared = !has_reflinks(controller, &home.host);
    if is_prepared {
        prepare_copy(controller, source, &to)?;
    } else {
        checkpoint(controller, source);
    }
    // The primary may have changed meanwhile.
    let from = volume_of_primary(&datastores::view(controller, source.wanted.app.as_str())?)?;
    Ok(Some(PendingCopy { host: home.host, from, to, is_prepared }))
}

/// A copy replays the log since the source's last checkpoint. Without a new one it is only slower to start, so a failure is not fatal.
fn checkpoint(controller: &Controller, source: &View) {
    let Some(member) = source.serving().filter(|_| source.wanted.kind == Kind::Postgres) else { return };
    let outcome = tool::run_within(controller, source, member, Tool::Checkpoint, Map::new(), Some(CHECKPOINT_WAIT));
    if let Err(error) = outcome.unwrap_or_else(|error| Err(error.message)) {
        log::warn!(datastore:% = source.wanted.name, error:% = error; "no checkpoint before a fork");
    }
}

/// Add to a change that a datastore's members stop, or start again.
pub(crate) fn set_asleep(
    controller: &Controller,
    change: Change,
    mut view: View,
    asleep: bool,
) -> Result<Change, ApiError> {
    view.wanted.asleep = asleep;
    let (app, release) = datastores::running(controller, &view.wanted.app)?;
    let runs = (&release, &controller.artifacts(&release)?[..]);
    let change = slots::provide(controller, change, &app, runs, &mut view, &[].into())?;
    Ok(datastores::want(change, &view.wanted))
}
