//! The built-in providers. Each of their resources is an app of its own with the same id, and a process type for each member slot.
//!
//! The controller writes the desired state and provides slots. The members elect the primary, so they fail over without the controller.

pub(crate) mod fork;
pub(crate) mod preview;
pub(crate) mod release;
pub(crate) mod slots;
pub(crate) mod tool;

use std::collections::{BTreeMap, BTreeSet};

use api::controller::NewDatastore;
use api::datastore;
use api::objects::{APP_NAMES, APPS, DELETING};
use stdx::IntoTree as _;
use types::access::Principal;
use types::app::{App, Map, Release, Strategy};
use types::datastore::{BucketUrl, Datastore, Kind, META_DATASTORE, Origin, PostgresSpec, Source, View};
use types::provider::Provider;
use types::{ApiError, Fault, HostId, ResourceId, ServiceName};

use crate::changes::{self, resources};
use crate::records::apps::{self, services};
use crate::records::change::{By, Caller, Change};
use crate::records::cluster::hosts::need_failover;
use crate::records::ids::id_taken;
use crate::records::resources::Made;
use crate::records::resources::datastores::{self, BACKUP_KEY, BACKUP_URL, SECRET};
use crate::records::state::Controller;
use crate::records::{permissions, releases, secrets};

/// Seconds that a member may take to follow again in a rolling restart.
const RESTART_SECONDS: u32 = 900;

/// Derive PostgreSQL's limits from this memory. Chosen ones are dropped if they do not fit it.
fn fit_to_memory(wanted: &mut Datastore, memory_bytes: u64) -> Result<(), ApiError> {
    if controller_core::datastore::postgres::size(wanted, memory_bytes).is_ok() {
        return Ok(());
    }
    wanted.settings.retain(|name, _| name != "max_connections" && name != "shared_buffers");
    controller_core::datastore::postgres::size(wanted, memory_bytes)
}

/// Fit PostgreSQL's limits to the memory of `old` again, after the deployment of `new` has failed.
pub(crate) fn undo_resize(
    controller: &Controller,
    change: Change,
    app: &App,
    old: &Release,
    new: &Release,
) -> Result<Change, ApiError> {
    let memory = |release: &Release| release.processes.values().find_map(|spec| spec.resources.memory_bytes);
    let view = datastore::view(&controller.store, app.id.as_str())?;
    let (Some(View { mut wanted, .. }), Some(bytes)) = (view, memory(old)) else { return Ok(change) };
    if memory(new) == Some(bytes) || wanted.postgres.max_connections.is_none() {
        return Ok(change);
    }
    fit_to_memory(&mut wanted, bytes)?;
    Ok(datastores::want(change, &wanted))
}

/// Change a setting. The core has no list of time zones.
pub(crate) fn set(wanted: &mut Datastore, name: &str, value: &str) -> Result<(), ApiError> {
    if wanted.kind != Kind::Mysql || name.replace('-', "_") != "time_zone" || value.is_empty() {
        return controller_core::datastore::set(wanted, name, value);
    }
    let is_supported = |zone: &String| match zone.split_at(1) {
        ("+", time) => time <= "13:00",
        ("-", time) => time < "13:00",
        _ => true,
    };
    let zone = calendar::zone::canonical(value).filter(is_supported).ok_or_else(|| {
        ApiError::invalid(name, "must be a time zone such as Europe/Berlin, or an offset from -12:59 to +13:00")
    })?;
    controller_core::datastore::set(wanted, name, &zone)
}

/// Refuse a time at which a datastore was still being filled from another server. Its sequences, for one, were not copied yet.
pub(crate) fn check_complete(datastore: &Datastore, at_ms: u64) -> Result<(), ApiError> {
    let Some(moved_ms) = datastore.moved_in_ms.filter(|moved_ms| at_ms < *moved_ms) else { return Ok(()) };
    let earliest = os::clock::WallTime::from_unix_millis(moved_ms);
    let text = format!("{} was still being moved in at that time, and had only a part of its data", datastore.name);
    Err(Fault::DatastoreFailed.error(text).hint(format!("the earliest time is {earliest}")))
}

/// A moment that has been, or `now`, in milliseconds since 1970.
pub(crate) fn moment(field: &str, text: &str) -> Result<u64, ApiError> {
    if text == "now" {
        return Ok(os::clock::wall().unix_millis());
    }
    let time = calendar::moment::parse(text).map_err(|error| ApiError::invalid(field, &error.to_string()))?.time;
    if time > os::clock::wall() {
        return Err(ApiError::invalid(field, &format!("must be a time in the past, and is {time}")));
    }
    Ok(time.unix_millis())
}

/// The URL of a folder in a bucket. Whoever can write backups can make a superuser, so tenants cannot choose where they are.
pub(crate) fn bucket(by: &Principal, field: &str, url: &str, folder: &str) -> Result<String, ApiError> {
    permissions::need_cluster_admin(by, field)?;
    Ok(BucketUrl::parse(url).ok_or_else(|| ApiError::invalid(field, BucketUrl::FORM))?.below(folder))
}

/// The secret from which a datastore's passwords are derived.
pub(crate) fn secret(controller: &Controller, wanted: &Datastore) -> Result<String, ApiError> {
    let release = datastores::running(controller, &wanted.app)?.1;
    secrets::check(controller, &release)?;
    Ok(secrets::open(controller, release)?.env.remove(SECRET).unwrap_or_default())
}

/// The URL of one of a datastore's services, without a path.
pub(crate) fn url(wanted: &Datastore, (service, port): &(ServiceName, u16), user: &str, password: &str) -> String {
    let scheme = wanted.postgres.scheme.as_deref().unwrap_or(wanted.kind.as_str());
    format!("{scheme}://{user}:{password}@leader.{service}.internal:{port}")
}

/// The connection variables for apps.
fn made(controller: &Controller, wanted: &Datastore) -> Result<Made, ApiError> {
    Ok(Made { id: wanted.app.to_string(), env: variables(wanted, &secret(controller, wanted)?) })
}

fn variables(wanted: &Datastore, secret: &str) -> Map {
    let number = wanted.logins.last().copied().unwrap_or(1);
    let (user, password) = datastore::login(secret, number);
    let engine = wanted.kind.engine();
    let prefix = wanted.alias.as_deref().unwrap_or(engine.variable_prefix);
    let services = wanted.services();
    let variable =
        |(service, end)| (format!("{prefix}_{end}"), url(wanted, service, &user, &password) + engine.url_path);
    let mut env: Map = services.iter().zip(["URL", "POOL_URL"]).map(variable).into_map();
    if let Some(pool) = services.get(1).filter(|_| wanted.kind == Kind::Postgres) {
        let (user, password) = datastore::reader(secret, number);
        let base = url(wanted, pool, &user, &password);
        env.insert(format!("{prefix}_READ_URL"), format!("{base}/{}", PostgresSpec::READ_DATABASE));
    }
    if engine.has_libpq_variables && wanted.alias.is_none() {
        let parts = [
            ("PGHOST", format!("leader.{}.internal", wanted.name)),
            ("PGPORT", wanted.services()[0].1.to_string()),
            ("PGUSER", user),
            ("PGPASSWORD", password),
            ("PGDATABASE", "app".into()),
        ];
        env.extend(parts.map(|(name, value)| (name.to_owned(), value)));
    }
    env
}

/// A checked request for a datastore.
pub(crate) struct Draft {
    new: NewDatastore,
    app: App,
    wanted: Datastore,
    env: Map,
    /// Bytes of memory for each member.
    memory: u64,
    /// The release of the datastore in this cluster that it is a fork of.
    parent: Option<Release>,
    /// The hosts that get none of its members.
    avoided: BTreeSet<HostId>,
}

/// Check the settings of a new datastore, and the caller's permission to use them. Nothing is written.
pub(crate) fn draft(
    controller: &Controller,
    by: &Principal,
    (provider, kind): (&Provider, Kind),
    id: &ResourceId,
    config: &serde_json::Value,
) -> Result<Draft, ApiError> {
    let store = &controller.store;
    let new: Option<NewDatastore> =
        serde_json::from_value(config.clone()).map_err(|error| ApiError::invalid("config", &error.to_string()))?;
    let (new, app) = (new.unwrap_or_default(), new_app(kind, id));
    if new.alias.as_ref().is_some_and(|alias| {
        !(1..=40).contains(&alias.len()) || !alias.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    }) {
        return Err(ApiError::invalid("alias", "must be 1 to 40 capital letters and underscores"));
    }
    let hosts = Vec::from_iter(slots::eligible(store)?.iter().map(|host| host.capacity.memory_bytes));
    // While an upgrade is under way, the default is a single member.
    let ready =
        if kind.engine().always_replicates { Ok(()) } else { need_failover(store, "replication for this engine") };
    let count = if ready.is_ok() { hosts.len() } else { 1 };
    let (members, memory) = controller_core::datastore::plan(kind, new.plan.as_deref(), count)?;
    if members > 1 {
        ready?;
    }
    let memory = if new.plan.is_none() { controller_core::datastore::fit(memory, &hosts) } else { memory };
    let mut wanted =
        Datastore { members, alias: new.alias.clone(), ..Datastore::new(app.id.clone(), app.name.clone(), kind) };
    let mut env = Map::from([SECRET, BACKUP_KEY].map(|name| (name.to_owned(), os::entropy::secret())));
    if let Some(url) = &new.backup_url {
        env.insert(BACKUP_URL.to_owned(), bucket(by, "backup_url", &url.0, app.name.as_str())?);
    }
    wanted.postgres = new.postgres(kind)?;
    let parent = origin(controller, by, provider, &new, &mut wanted, &mut env)?;
    // A fork may have less memory than its origin.
    fit_to_memory(&mut wanted, memory)?;
    Ok(Draft { new, app, wanted, env, memory, parent, avoided: BTreeSet::new() })
}

/// Make a datastore. It does not wait for its members.
pub(crate) fn make(
    controller: &Controller,
    caller: &Caller,
    (provider, kind): (&Provider, Kind),
    id: &ResourceId,
    config: &serde_json::Value,
) -> Result<Made, ApiError> {
    let store = &controller.store;
    if let Some(view) = datastore::view(store, id.as_str())? {
        return made(controller, &view.wanted);
    }
    let draft = draft(controller, &caller.principal, (provider, kind), id, config)?;
    made(controller, &create(controller, By::Caller(caller), draft, &|change| Ok(change))?)
}

/// Store a new datastore. `extend` adds to the same transaction.
fn create(
    controller: &Controller,
    by: By<'_>,
    draft: Draft,
    extend: &dyn Fn(Change) -> Result<Change, ApiError>,
) -> Result<Datastore, ApiError> {
    let store = &controller.store;
    let Draft { new, app, mut wanted, env, memory, parent, avoided } = draft;
    fork::back_up_source(controller, &wanted)?;
    let members = wanted.members;
    let artifacts = match parent {
        // The version that can read its backups.
        Some(parent) => controller.artifacts(&parent)?,
        None => {
            let programs = release::programs(controller, wanted.kind, &new)?;
            // Debian's server may have taken the place of the default version.
            wanted.postgres.version = wanted.postgres.version.and(programs.last().and_then(release::major));
            programs
        }
    };
    let id = &wanted.app;
    let mut first = release::first(&app, env, memory, &artifacts);
    secrets::seal(controller, &app, &mut first, None)?;
    let app = App { release: Some(first.id.clone()), ..app };
    controller.writer.commit(by, || {
        let is_taken = APPS.get(store, &[id.as_str()])?.or(DELETING.get(store, &[id.as_str()])?).is_some();
        if is_taken || APP_NAMES.get(store, &[app.name.as_str()])?.or(APP_NAMES.get(store, &[id.as_str()])?).is_some() {
            return Err(id_taken("resource", id.as_str()));
        }
        let mut change = releases::add(&controller.store, apps::add(&app), &first)?;
        if let Some(parent) = &wanted.parent {
            change = datastores::want(
                change,
                &Datastore {
                    mark_ms: os::clock::wall().unix_millis(),
                    ..datastores::view(controller, parent.as_str())?.wanted
                },
            );
        }
        let change = services::claim(store, change, &app, services::of_release(&app, &first))?;
        let (change, seated) = found(controller, change, &app, (&first, &artifacts), wanted.clone(), &avoided)?;
        if seated < usize::from(members) {
            slots::check_reserved(store)?;
            let error = Fault::NoMemoryLeft
                .error(format!("the hosts have no capacity for {members} members of {} MB", memory >> 20));
            return Err(error.hint("choose a smaller plan, as `--plan single`, or add a host"));
        }
        Ok((extend(change)?, ()))
    })?;
    Ok(wanted)
}

fn new_app(kind: Kind, id: &ResourceId) -> App {
    let name = format!("{}-{:.8}", kind.as_str(), id.as_str()).parse().expect("a word and digits are a name");
    let meta = [(META_DATASTORE.to_owned(), kind.as_str().to_owned())].into();
    App {
        meta,
        strategy: Strategy::OneDownOneUp,
        deploy_timeout: RESTART_SECONDS,
        ..apps::blank(id.as_str().parse().expect("a UUID is an id"), name)
    }
}

/// Record the source of a fork. Returns the source's release, if it is in this cluster.
fn origin(
    controller: &Controller,
    by: &Principal,
    provider: &Provider,
    new: &NewDatastore,
    wanted: &mut Datastore,
    env: &mut Map,
) -> Result<Option<Release>, ApiError> {
    let mut at = new.at.as_ref().map(|text| moment("at", text)).transpose()?;
    let (url, key, release) = match (&new.fork, &new.fork_url, &new.fork_key) {
        (None, None, None) if at.is_none() => return Ok(None),
        (None, Some(url), Some(key)) => {
            let named =
                BucketUrl::parse(&url.0).and_then(|url| url.history).map(|history| Origin { history, chosen: false });
            wanted.origin = new.fork_history.map(|history| Origin { history, chosen: true }).or(named);
            (Some(bucket(by, "fork_url", &url.0, "")?), Some(key.0.clone()), None)
        }
        (Some(id), None, None) => {
            let resource = resources::find_of(controller, by, provider, id)?.value;
            resources::check_all(controller, by, &resource)?;
            let parent = datastores::view(controller, resource.id.as_str())?;
            if parent.wanted.temporary {
                return Err(no_archive(&parent));
            }
            at.map(|at_ms| check_complete(&parent.wanted, at_ms)).transpose()?;
            wanted.origin = Some(Origin { history: new.fork_history.unwrap_or(parent.history()), chosen: true });
            let mut release = secrets::open(controller, datastores::running(controller, &parent.wanted.app)?.1)?;
            at = if at.is_some() { at } else { fork::present(&parent)? };
            wanted.postgres = PostgresSpec { logins: BTreeMap::new(), ..parent.wanted.postgres };
            (wanted.parent, wanted.settings, wanted.extensions) =
                (Some(parent.wanted.app), parent.wanted.settings, parent.wanted.extensions);
            (release.env.remove(BACKUP_URL), release.env.remove(BACKUP_KEY), Some(release))
        }
        _ => return Err(ApiError::invalid("config", "needs either fork, or fork_url with fork_key")),
    };
    wanted.source = Source::Fork(at);
    env.extend(
        [("FORK_URL", url), ("FORK_KEY", key)].into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))),
    );
    controller_core::validate::env("config", env)?;
    Ok(release)
}

/// The error for a request that needs the backups of a preview's datastore.
pub(crate) fn no_archive(view: &View) -> ApiError {
    let command = view.wanted.kind.engine().command;
    Fault::Conflict
        .error(format!("{} belongs to a preview, and has no backups", view.wanted.name))
        .hint(format!("`slipway {command} dump` copies its data"))
}

/// Give a new datastore its services and its first seats; how many seats there was room for.
fn found(
    controller: &Controller,
    change: Change,
    app: &App,
    runs: (&Release, &[types::app::Artifact]),
    wanted: Datastore,
    avoided: &BTreeSet<HostId>,
) -> Result<(Change, usize), ApiError> {
    let names: BTreeSet<_> = wanted.services().into_iter().map(|(name, _)| name).into_set();
    let change = services::claim(&controller.store, change, app, names.clone())?.with(|txn| {
        // Routers let connections wait while there is no leader.
        let txn = api::discovery::WANTED.put_in(txn, &[app.id.as_str(), "datastore"], &names);
        names
            .iter()
            .fold(txn, |txn, name| api::discovery::SERVICES.put_in(txn, &[name.as_str()], &datastore::leaderless()))
    });
    let mut view =
        View { revision: 0, wanted, wanted_revision: 0, state: None, state_revision: 0, members: BTreeMap::new() };
    let change = slots::provide(controller, change, app, runs, &mut view, avoided)?;
    Ok((datastores::want(change, &view.wanted), view.wanted.seats.len()))
}

/// Start a datastore of a cluster's backup in a history of its own; with a warning if it starts empty. `archived` is the source of one
/// whose archive is at the destination of scheduled backups.
pub(crate) fn restore(
    controller: &Controller,
    app: App,
    release: &Release,
    wanted: &Datastore,
    archived: Option<Source>,
) -> Result<(Change, Option<String>), ApiError> {
    let has_bucket = archived.is_some() || release.env.contains_key(BACKUP_URL);
    let source = archived.unwrap_or(if has_bucket { Source::Backup(None) } else { Source::Empty });
    let origin =
        wanted.origin.filter(|_| archived.is_some()).or(Some(Origin { history: wanted.history, chosen: false }));
    let wanted = &Datastore {
        history: os::clock::wall().unix_millis().max(wanted.history.saturating_add(1)),
        origin,
        ..wanted.clone()
    };
    let members = wanted.members.clamp(1, controller_core::datastore::MEMBERS_MAX);
    let wanted = Datastore { members, source, seats: BTreeMap::new(), parent: None, request: None, ..wanted.clone() };
    let app = App { release: Some(release.id.clone()), ..app };
    let change = Change::new().with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app));
    let (change, _) =
        found(controller, change, &app, (release, &controller.artifacts(release)?), wanted, &BTreeSet::new())?;
    Ok((change, (!has_bucket).then(|| format!("{} starts empty: this backup does not include its data", app.name))))
}

/// The two requests of a rotation of credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rotation {
    /// Issue new credentials, and leave the old ones valid.
    Issue,
    /// Revoke the old credentials.
    Revoke,
}

/// Add a login; or, to retire, end all but the newest.
pub(crate) fn rotate(controller: &Controller, caller: &Caller, id: &str, rotation: Rotation) -> Result<Made, ApiError> {
    let (wanted, _) = controller.writer.commit(By::Caller(caller), || {
        let view = datastores::view(controller, id)?;
        datastores::serving(&view)?;
        let (newest, mut wanted) = (view.wanted.logins.last().copied().unwrap_or(1), view.wanted);
        match (rotation, wanted.logins.len()) {
            (Rotation::Revoke, _) => wanted.logins = [newest].into(),
            (Rotation::Issue, 1) => drop(wanted.logins.insert(newest + 1)),
            // One that was cut short is taken up again.
            (Rotation::Issue, _) => {}
        }
        Ok((datastores::want(Change::new(), &wanted), wanted))
    })?;
    await_logins(controller, &wanted)?;
    made(controller, &wanted)
}

/// Apps must not get a login before the primary has it, and a leaked one must not be reported as revoked while it works.
fn await_logins(controller: &Controller, wanted: &Datastore) -> Result<(), ApiError> {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
    let applied = || match datastores::view(controller, wanted.app.as_str()) {
        Ok(view) if view.serving().is_none() || view.is_applying() => None,
        view => Some(view.map(drop)),
    };
    os::clock::wait_for(TIMEOUT, applied).unwrap_or_else(|| {
        let error = types::Fault::DatastoreNotReady.error(format!("{} has not applied its logins yet", wanted.name));
        let hint = format!("it keeps trying; `slipway {} logs` shows why it fails", wanted.kind.engine().command);
        Err(ApiError { retryable: true, ..error.hint(hint) })
    })
}

/// Remove a datastore with its volumes.
pub(crate) fn remove(controller: &Controller, id: &str) -> Result<(), ApiError> {
    match APPS.get(&controller.store, &[id])?.filter(|row| row.value.datastore().is_some()) {
        Some(row) => changes::apps::remove(controller, By::Platform, &row.value).map(drop),
        None => Ok(()),
    }
}
