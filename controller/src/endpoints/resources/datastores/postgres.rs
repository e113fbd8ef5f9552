//! The operations that only PostgreSQL has: versions, PostGIS, additional logins and tunnels.

use std::io::Write as _;

use api::controller::{DatastoreChange, DatastoreLogin, Tool};
use api::host::{BYTES, CONNECT};
use api::keyring::Confidential;
use controller_core::datastore::postgres as decide;
use rpc_server::pump::{OnEnd, pump};
use rpc_server::serve::{Call, Exchange};
use types::access::Role;
use types::app::{Artifact, Map};
use types::datastore::{Datastore, Kind, Login, LoginAccess, View};
use types::stack::{Distribution, PostgresServer};
use types::{ApiError, Code, Fault};

use super::{find, run, runner};
use crate::changes::datastores::{self as changes, release};
use crate::records::cluster::hosts;
use crate::records::resources::datastores;
use crate::records::state::Controller;
use crate::records::{audit, permissions};

fn need_postgres(wanted: &Datastore, field: &str) -> Result<(), ApiError> {
    if wanted.kind == Kind::Postgres { Ok(()) } else { Err(ApiError::invalid(field, "is only for postgres")) }
}

/// The major version of the data, which only the members know.
fn running_major(controller: &Controller, view: &View) -> Result<u32, ApiError> {
    let failed = |why: &str| Fault::DatastoreFailed.error(format!("{}: {why}", view.wanted.name));
    let summary = run(controller, view, runner(view, Tool::Summary)?, Tool::Summary, Map::new())?;
    summary.map_err(|why| failed(&why))?.major_version().ok_or_else(|| failed("its primary reported no version"))
}

/// The artifacts for an upgrade to `major`: the latest of those that the members have, and the new server.
pub(super) fn install(
    controller: &Controller,
    view: &View,
    artifacts: &[Artifact],
    major: u32,
) -> Result<Vec<Artifact>, ApiError> {
    need_postgres(&view.wanted, "version")?;
    PostgresServer::parse_major(&major.to_string())?;
    let running = running_major(controller, view)?;
    if major < running {
        return Err(ApiError::invalid("version", &format!("{major} is older than {running}, which the database runs"))
            .hint(
                "to go back, run `slipway pg restore --at TIME` with a time before the upgrade, or load a dump into a new database",
            ));
    }
    let mut newer = release::latest(controller, artifacts)?;
    if major > running {
        let has_postgis = artifacts.iter().filter_map(release::server).any(|server| server.has_postgis);
        let layers = view.wanted.postgres.layers(PostgresServer { major, has_postgis });
        newer.push(release::stack(controller, &layers, Distribution::CURRENT)?);
    }
    Ok(newer)
}

/// Record the version that the next upgrade leads to. After an image was added, that is the newest one installed.
pub(super) fn set_target(wanted: &mut Datastore, asked: &DatastoreChange) {
    match asked {
        DatastoreChange::Install(major) => wanted.postgres.version = Some(*major),
        DatastoreChange::Update(Some(_)) => wanted.postgres.version = None,
        _ => {}
    }
}

/// Whether this is the setting `postgis`, which selects layers and is not stored.
pub(super) fn is_postgis(view: &View, name: &str) -> bool {
    view.wanted.kind == Kind::Postgres && name == "postgis"
}

/// The artifacts that the setting `postgis` adds.
pub(super) fn with_postgis(
    controller: &Controller,
    view: &View,
    artifacts: &[Artifact],
    value: &str,
) -> Result<Vec<Artifact>, ApiError> {
    let servers = Vec::from_iter(artifacts.iter().filter_map(release::server));
    let is_on = !value.is_empty()
        && types::units::switch(value).map_err(|error| ApiError::invalid("postgis", &error.to_string()))?;
    if !is_on && servers.iter().any(|server| server.has_postgis) {
        return Err(ApiError::invalid("postgis", "cannot be turned off: the data and its backups may need it")
            .hint("DROP EXTENSION postgis removes it from a database"));
    }
    if !is_on {
        return Ok(Vec::new());
    }
    let running = running_major(controller, view)?;
    if servers.iter().all(|server| server.major != running) {
        let message = format!("is not available for this PostgreSQL {running}, which comes from Debian or an image");
        let hint = format!("upgrade it first: slipway pg upgrade --version {}", PostgresServer::DEFAULT.major);
        return Err(ApiError::invalid("postgis", &message).hint(hint));
    }
    let lacking = servers.into_iter().filter(|server| server.major >= running && !server.has_postgis);
    let layers = lacking.map(|server| view.wanted.postgres.layers(PostgresServer { has_postgis: true, ..server }));
    layers.map(|layers| release::stack(controller, &layers, Distribution::CURRENT)).collect()
}

/// Fit the connection limit to the memory, if these settings concern either.
pub(super) fn resize(controller: &Controller, wanted: &mut Datastore, settings: &Map) -> Result<(), ApiError> {
    // A database from before the limit followed the memory has 500 connections, on which its apps may rely.
    let follows_memory = wanted.postgres.max_connections.is_some() && settings.contains_key("memory");
    if !follows_memory && !settings.contains_key("max_connections") && !settings.contains_key("shared_buffers") {
        return Ok(());
    }
    let release = datastores::running(controller, &wanted.app)?.1;
    let current = release.processes.values().find_map(|spec| spec.resources.memory_bytes);
    let chosen = settings.get("memory").map(|text| controller_core::datastore::memory(text)).transpose()?;
    chosen.or(current).map_or(Ok(()), |bytes| decide::size(wanted, bytes))
}

pub(super) fn add_login(call: &Call, wanted: &mut Datastore, name: &str, access: LoginAccess) -> Result<(), ApiError> {
    need_postgres(wanted, "an additional login")?;
    if access == LoginAccess::Replication {
        // PostgreSQL also lets such a role drop the slots of the archive, and confirm commits as a standby.
        permissions::need_cluster_admin(call.by(), "a login for replication")?;
    }
    decide::add_login(&mut wanted.postgres, name, Login { access, salt: os::entropy::uuid() })
}

pub(super) fn remove_login(wanted: &mut Datastore, name: &str) -> Result<(), ApiError> {
    let missing = || ApiError::not_found("login", name).hint("`slipway pg login` lists the additional logins");
    wanted.postgres.logins.remove(name).map(drop).ok_or_else(missing)
}

/// `GET /providers/:provider/resources/:resource/datastore/logins`
pub(crate) fn logins(controller: &Controller, call: &Call) -> Result<Vec<DatastoreLogin>, ApiError> {
    let wanted = find(controller, call, Role::AppAdmin)?.wanted;
    let secret = changes::secret(controller, &wanted)?;
    let is_cluster_admin = call.by().grant.role == Role::ClusterAdmin;
    audit::note(controller, call, Some(&wanted.app), "logins".to_owned());
    let services = wanted.services();
    let describe = |(name, login): (&String, &Login)| {
        let password = api::datastore::login_password(&secret, name, login);
        let url = changes::url(&wanted, &services[0], name, &password) + wanted.kind.engine().url_path;
        let is_shown = is_cluster_admin || login.access != LoginAccess::Replication;
        DatastoreLogin { name: name.clone(), access: login.access, url: is_shown.then_some(Confidential(url)) }
    };
    Ok(wanted.postgres.logins.iter().map(describe).collect())
}

/// `POST /providers/:provider/resources/:resource/datastore/connect`. The client still needs a password.
pub(crate) fn connect(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let view = find(controller, call, Role::AppDeploy)?;
    if !call.header("upgrade").is_some_and(|protocol| protocol.eq_ignore_ascii_case(BYTES)) {
        return Err(ApiError::new(Code::Validation, format!("this needs the header `Upgrade: {BYTES}`")));
    }
    let primary = datastores::serving(&view)?;
    let host = &view.wanted.seats[&primary.report.id.seat].host;
    let query = [("job", primary.job.as_str())];
    let opened = hosts::client(controller, host).upgrade(&CONNECT, &[view.wanted.name.as_str()], &query, BYTES, &());
    let (server, from_server) = opened.map_err(|error| hosts::told(host, error))?;
    audit::note(controller, call, Some(&view.wanted.app), "tunnel".to_owned());
    let (client, from_client) = exchange.upgrade(BYTES)?;
    let early = (&server).write_all(&from_client).and_then(|()| (&client).write_all(&from_server));
    if let Err(error) = early.and_then(|()| pump(&client, &server, OnEnd::CloseDestination)) {
        log::debug!(datastore:% = view.wanted.name, error:% = error; "tunnel closed");
    }
    Ok(())
}
