//! The status of a datastore, and its owners' operations on it.

pub(crate) mod postgres;
mod redis;

use api::controller::{DatastoreChange, DatastoreStatus, HowToDeploy, LogMessage, Rows, Tool};
use api::objects::{ACTIVE_DEPLOYMENTS, ARTIFACTS};
use rpc_server::serve::{Call, LineWriter};
use types::access::Role;
use types::app::{Artifact, Map, Release};
use types::datastore::{Action, Kind, Member, Report, Request, Source, Status, View};
use types::{ApiError, Fault};

use crate::changes::datastores::tool::{NO_RESULT, run};
use crate::changes::datastores::{release, slots};
use crate::changes::deployments::DeployRequest;
use crate::changes::{self, resources};
use crate::endpoints::jobs::logs;
use crate::operations::datastore_restore;
use crate::records::change::wording::APP;
use crate::records::change::{Change, json, now_text};
use crate::records::cluster::hosts;
use crate::records::protection;
use crate::records::resources::datastores::{self, BACKUP_URL, running, view, want};
use crate::records::state::Controller;
use crate::records::{audit, deployments, permissions, releases, secrets};

/// The datastore that the path names, for those who have this role.
fn find(controller: &Controller, call: &Call, role: Role) -> Result<View, ApiError> {
    view(controller, resources::allowed(controller, call, role)?.id.as_str())
}

pub(crate) fn status(controller: &Controller, call: &Call) -> Result<DatastoreStatus, ApiError> {
    let view = find(controller, call, Role::AppRead)?;
    let (app, release) = running(controller, &view.wanted.app)?;
    let jobs = controller.view.jobs(&controller.store, &app.id)?;
    let is_starting = |slot: &u8| {
        let is_its = |job: &&api::controller::Job| job.process_type.as_str() == format!("m{slot}");
        !view.members.contains_key(slot) && jobs.iter().filter(is_its).any(|job| job.state == "starting")
    };
    Ok(DatastoreStatus {
        starting: view.wanted.seats.keys().copied().filter(is_starting).collect(),
        view,
        artifacts: release.artifacts,
        deployment: deployments::of_app(controller, &app)?.into_iter().next(),
        clock_ms: Some(os::clock::wall().unix_millis()),
    })
}

pub(crate) fn log(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, LogMessage>,
) -> Result<(), ApiError> {
    for app in protection::find(&controller.store, &resources::find(controller, call)?.1.value.apps)? {
        let is_scrubbed = app.preview.as_ref().is_some_and(|preview| preview.settings.source.is_some());
        if is_scrubbed && !crate::records::previews::may_deploy_parent(&call.by().grant, &app) {
            let error = types::Fault::RoleTooSmall.error("the log of a copied database can quote rows from before the scrub, and needs the role app-deploy for the parent");
            return Err(error.hint(format!("`slipway log --app {}` has the errors that the app reports", app.name)));
        }
    }
    logs::get(controller, &call.with_params(&[find(controller, call, Role::AppDeploy)?.wanted.name.as_str()]), out)
}

pub(crate) fn change(
    controller: &Controller,
    call: &Call,
    asked: &DatastoreChange,
) -> Result<DatastoreStatus, ApiError> {
    let found = find(controller, call, Role::AppAdmin)?;
    let id = found.wanted.app.as_str();
    let asked = &without_plan(controller, &found, asked)?;
    check_members(controller, &found, asked)?;
    if found.wanted.temporary && matches!(asked, DatastoreChange::Restore(_) | DatastoreChange::Upgrade) {
        return Err(changes::datastores::no_archive(&found));
    }
    if let DatastoreChange::Set(settings) = asked
        && let Some(url) = settings.get("backup_url").filter(|url| !url.is_empty())
    {
        try_bucket(controller, call, &found, url)?;
    }
    if let DatastoreChange::Set(settings) = asked {
        redis::check_memory(controller, &found, settings)?;
    }
    let newer = programs(controller, call, &found, asked)?;
    controller.writer.commit(call, || {
        let (view, mut change) = (view(controller, id)?, Change::new());
        let mut wanted = view.wanted.clone();
        let request = |action| {
            is_idle(controller, &view)?;
            let serial = view.wanted.request.map_or(1, |last| last.serial + 1);
            Ok::<_, ApiError>(Request { serial, action, backs_up: call.flag("back_up") })
        };
        match asked {
            DatastoreChange::Set(settings) => {
                let (of_jobs, rest): (Map, Map) =
                    settings.clone().into_iter().partition(|(name, _)| name == "memory" || name == "backup_url");
                if rest.contains_key("history") && view.state.as_ref().is_none_or(|state| state.source.is_none()) {
                    return Err(ApiError::invalid(
                        "history",
                        "can be chosen only while a restore waits for that choice",
                    ));
                }
                for (name, value) in rest.iter().filter(|(name, _)| !postgres::is_postgis(&view, name)) {
                    changes::datastores::set(&mut wanted, name, value)?;
                }
                postgres::resize(controller, &mut wanted, settings)?;
                if !of_jobs.is_empty() || !newer.is_empty() {
                    change = restart(controller, call, &view, &of_jobs, &newer)?;
                }
            }
            DatastoreChange::Restart | DatastoreChange::Update(_) | DatastoreChange::Install(_) => {
                change = restart(controller, call, &view, &Map::new(), &newer)?;
                postgres::set_target(&mut wanted, asked);
            }
            DatastoreChange::AddLogin { name, access } => {
                postgres::add_login(call, &mut wanted, name, *access)?;
                change = change.authored("database_login", name.clone(), Some(&wanted.app));
            }
            DatastoreChange::RemoveLogin(name) => postgres::remove_login(&mut wanted, name)?,
            DatastoreChange::Switchover(seat) => {
                wanted.request = Some(request(Action::Switchover(successor(&view, *seat)?))?)
            }
            DatastoreChange::Restore(at) => {
                datastore_restore::check_reachable(controller, &view)?;
                let at_ms = changes::datastores::moment("restore", at)?;
                changes::datastores::check_complete(&view.wanted, at_ms)?;
                let restore = request(Action::Renew(Source::Backup(Some(at_ms))))?;
                change = datastore_restore::begin(controller, change, &view, restore, &call.by().name)?;
                wanted.request = Some(restore);
            }
            DatastoreChange::Upgrade if !view.is_settled() => {
                return Err(datastores::not_now(&view, "does not have all of its members"));
            }
            DatastoreChange::Upgrade => wanted.request = Some(request(Action::Renew(Source::Upgrade))?),
            DatastoreChange::Abandon if view.serving().is_some() => {
                return Err(datastores::not_now(&view, "accepts writes: nothing needs to be forced"));
            }
            // A copy that only lacks room is whole.
            DatastoreChange::Abandon => wanted.seats.retain(|seat, _| {
                view.members.get(seat).is_some_and(|one| one.report.status != Status::Broken || one.report.full)
            }),
        }
        Ok((want(change, &wanted).tell(Some(&wanted.app), "datastore", id, json(&wanted)).described(words(asked)), ()))
    })?;
    slots::tend(controller, id, &[].into())?;
    status(controller, call)
}

/// A change in the words of the audit log.
fn words(asked: &DatastoreChange) -> String {
    let database = format!("the database of {APP}");
    match asked {
        DatastoreChange::Set(settings) => {
            // The address of a bucket has its credentials.
            let one = |(name, value): (&String, &String)| {
                if name == "backup_url" { name.clone() } else { format!("{name}={value}") }
            };
            format!("set {} for {database}", Vec::from_iter(settings.iter().map(one)).join(" "))
        }
        DatastoreChange::Switchover(_) => format!("switched the primary of {database}"),
        DatastoreChange::Abandon => format!("abandoned the lost members of {database}"),
        DatastoreChange::Restore(at) => format!("restored {database} to {at}"),
        DatastoreChange::Restart => format!("restarted {database}"),
        DatastoreChange::Update(_) => format!("updated the programs of {database}"),
        DatastoreChange::Install(major) => format!("installed version {major} for {database}"),
        DatastoreChange::Upgrade => format!("upgraded {database}"),
        DatastoreChange::AddLogin { name, .. } => format!("added the login {name} to {database}"),
        DatastoreChange::RemoveLogin(name) => format!("removed the login {name} from {database}"),
    }
}

/// Replace the setting `plan` with its number of members, and with its memory if that is more than the datastore has.
fn without_plan(controller: &Controller, view: &View, asked: &DatastoreChange) -> Result<DatastoreChange, ApiError> {
    let mut asked = asked.clone();
    if let DatastoreChange::Set(settings) = &mut asked
        && let Some(plan) = settings.remove("plan")
    {
        let (members, memory_bytes) = controller_core::datastore::plan(view.wanted.kind, Some(&plan), 0)?;
        settings.entry("members".to_owned()).or_insert_with(|| members.to_string());
        let specs = running(controller, &view.wanted.app)?.1.processes.into_values();
        if members > 1 && specs.filter_map(|spec| spec.resources.memory_bytes).max() < Some(memory_bytes) {
            settings.entry("memory".to_owned()).or_insert_with(|| format!("{}MB", memory_bytes >> 20));
        }
    }
    Ok(asked)
}

/// Refuse a change that a member of an older version would ignore.
fn check_members(controller: &Controller, view: &View, asked: &DatastoreChange) -> Result<(), ApiError> {
    const SETTINGS: [&str; 4] = ["max_connections", "shared_buffers", "maxmemory_policy", "notify_keyspace_events"];
    let is_new = match asked {
        DatastoreChange::Set(settings) => SETTINGS.iter().any(|name| settings.contains_key(*name)),
        DatastoreChange::AddLogin { .. } => true,
        _ => false,
    };
    let adds_members =
        matches!(asked, DatastoreChange::Set(settings) if settings.get("members").is_some_and(|count| count != "1"));
    let starts_replication = adds_members && !view.wanted.replicates();
    if starts_replication {
        hosts::need_failover(&controller.store, "replication for this engine")?;
    }
    let sets =
        |name: &str| matches!(asked, DatastoreChange::Set(all) if all.keys().any(|one| one.replace('-', "_") == name));
    let sets_isolation = sets("innodb_snapshot_isolation");
    let sets_locale = view.wanted.kind == Kind::Mysql && (sets("time_zone") || sets("default_collation_for_utf8mb4"));
    let grows_mysql = view.wanted.kind == Kind::Mysql && adds_members && view.wanted.members == 1;
    let is_too_old = |report: &Report| {
        (is_new && !report.applies_settings)
            || (starts_replication && !report.can_replicate)
            || (sets_locale && !report.applies_locale)
            || ((sets_isolation || grows_mysql) && !report.is_measured())
    };
    if view.members.values().any(|member| is_too_old(&member.report)) {
        let hint = format!("upgrade every host, then run `slipway {} restart`", view.wanted.kind.engine().command);
        return Err(datastores::not_now(view, "has members that an older version of Slipway started").hint(hint));
    }
    Ok(())
}

/// The artifacts that a change adds to the members' release. Their layers are built first, if necessary.
fn programs(
    controller: &Controller,
    call: &Call,
    view: &View,
    asked: &DatastoreChange,
) -> Result<Vec<Artifact>, ApiError> {
    let artifacts = controller.artifacts(&running(controller, &view.wanted.app)?.1)?;
    match asked {
        DatastoreChange::Update(None) => release::latest(controller, &artifacts),
        DatastoreChange::Update(Some(image)) => {
            permissions::need_cluster_admin(call.by(), "an image for a datastore")?;
            let row = ARTIFACTS.get(&controller.store, &[image.as_str()])?.filter(|row| row.value.image.is_some());
            let image = row.ok_or_else(|| ApiError::not_found("image", image.as_str()))?.value;
            Ok([release::latest(controller, &artifacts)?, vec![image]].concat())
        }
        DatastoreChange::Install(major) => postgres::install(controller, view, &artifacts, *major),
        DatastoreChange::Set(settings) => match settings.iter().find(|(name, _)| postgres::is_postgis(view, name)) {
            Some((_, value)) => postgres::with_postgis(controller, view, &artifacts, value),
            None => Ok(Vec::new()),
        },
        _ => Ok(Vec::new()),
    }
}

/// Have a member test a bucket before the backups are moved to it: a mistyped or read-only one would leave commits unarchived.
fn try_bucket(controller: &Controller, call: &Call, view: &View, url: &str) -> Result<(), ApiError> {
    let url = changes::datastores::bucket(call.by(), "backup_url", url, view.wanted.name.as_str())?;
    // Without a member nobody can try, and another bucket may be just what they need to start.
    let Ok(member) = runner(view, Tool::Backups) else { return Ok(()) };
    let attempt = |tool| run(controller, view, member, tool, [(BACKUP_URL.to_owned(), url.clone())].into());
    // A member of an older version does not know the probe, and can only list.
    let probed = attempt(Tool::Probe)?;
    let probed = if probed.as_ref().is_err_and(|why| why == NO_RESULT) { attempt(Tool::Backups)? } else { probed };
    probed
        .map(drop)
        .map_err(|why| ApiError::invalid("backup_url", &format!("cannot be used: {why}")).hint("nothing was changed"))
}

fn is_idle(controller: &Controller, view: &View) -> Result<(), ApiError> {
    if view.wanted.frozen {
        let hint = format!("`slipway {} set frozen=off` unfreezes it", view.wanted.kind.engine().command);
        return Err(datastores::not_now(view, "is frozen").hint(hint));
    }
    let busy = datastores::not_now(view, "is still busy with an earlier request");
    if ACTIVE_DEPLOYMENTS.get(&controller.store, &[view.wanted.app.as_str()])?.is_some() {
        let name = &view.wanted.name;
        return Err(busy.hint(format!(
            "its members are restarting; a cluster-admin can stop that with `slipway deployments cancel --app {name}`"
        )));
    }
    if view.open_request().is_some() { Err(busy) } else { Ok(()) }
}

fn successor(view: &View, asked: Option<u8>) -> Result<u8, ApiError> {
    datastores::serving(view)?;
    let seat = asked.or_else(|| Some(view.state.as_ref()?.sync?.seat));
    let seat = seat.ok_or_else(|| {
        let hint = format!("`slipway {} set plan=standard` adds some", view.wanted.kind.engine().command);
        datastores::not_now(view, "has no other member").hint(hint)
    })?;
    // A standby may be connecting again, as after a rotation of the credentials. The primary waits for it to catch up.
    let is_standby = view.members.get(&seat).is_some_and(|member| member.report.status == Status::Following);
    if is_standby || view.is_ready(seat) {
        Ok(seat)
    } else {
        Err(datastores::not_now(view, &format!("has no member m{seat} that follows the primary")))
    }
}

/// Deploy a new release with these settings and programs. Nothing, if it is for programs that it has.
fn restart(
    controller: &Controller,
    call: &Call,
    view: &View,
    settings: &Map,
    newer: &[Artifact],
) -> Result<Change, ApiError> {
    is_idle(controller, view)?;
    if view.serving().is_some() && !view.is_settled() {
        return Err(datastores::not_now(view, "does not have all of its members, and cannot lose another"));
    }
    let (app, old) = running(controller, &view.wanted.app)?;
    let mut artifacts = controller.artifacts(&old)?;
    newer.iter().try_for_each(|new| release::update(&mut artifacts, new.clone()))?;
    let mut new = Release {
        id: os::entropy::uuid().parse().expect("a UUID is an id"),
        artifacts: artifacts.iter().map(|artifact| artifact.id.clone()).collect(),
        version: releases::next_version(&controller.store, &app)?,
        description: if newer.is_empty() { "restart" } else { "update" }.to_owned(),
        copy_of: None,
        created_by: call.by().name.clone(),
        created_at: Some(now_text()),
        ..secrets::open(controller, old.clone())?
    };
    if !newer.is_empty() && settings.is_empty() && new.artifacts == old.artifacts {
        return Ok(Change::new());
    }
    if let Some(bytes) = settings.get("memory").map(|text| controller_core::datastore::memory(text)).transpose()? {
        if old.processes.values().any(|spec| spec.resources.memory_bytes < Some(bytes)) {
            slots::check_memory(&controller.store, view, bytes)?;
        }
        new.processes.values_mut().for_each(|spec| spec.resources.memory_bytes = Some(bytes));
    }
    match settings.get("backup_url").map(String::as_str) {
        Some("") => {
            drop(permissions::need_cluster_admin(call.by(), "backup_url").map(|()| new.env.remove(BACKUP_URL))?)
        }
        Some(url) => drop(new.env.insert(
            BACKUP_URL.to_owned(),
            changes::datastores::bucket(call.by(), "backup_url", url, app.name.as_str())?,
        )),
        None => {}
    }
    controller_core::validate::release(&new)?;
    secrets::seal(controller, &app, &mut new, Some(&old))?;
    let (change, how) = (releases::add(&controller.store, Change::new(), &new)?, HowToDeploy::default());
    let id = os::entropy::uuid().parse().expect("a UUID is an id");
    Ok(changes::deployments::begin(
        controller,
        change,
        app,
        &new,
        id,
        DeployRequest { how: &how, by: &call.by().name, made_from: None, awaits: None, undoes: None },
    )?
    .0)
}

/// The member to run a tool in: the primary where it must be, and else one that commits do not wait for.
fn runner(view: &View, tool: Tool) -> Result<&Member, ApiError> {
    if !matches!(tool, Tool::Backups | Tool::Histories | Tool::Key | Tool::Verify | Tool::Rehearse) {
        return view.primary().ok_or_else(|| datastores::not_now(view, "has no primary"));
    }
    let spare = view.state.iter().flat_map(|state| &state.asyncs).find_map(|id| view.member(*id));
    spare.or(view.members.values().next()).ok_or_else(|| datastores::not_now(view, "has no running member"))
}

/// A dump is written and loaded by an ordinary job, so its client says what that job is for.
fn announce(controller: &Controller, call: &Call) -> Result<(), ApiError> {
    let view = find(controller, call, Role::AppDeploy)?;
    let words = if call.flag("before_load") { "began to load a dump into" } else { "exported a dump of" };
    let action = format!("{words} the database of {APP}");
    audit::note_as(controller, call, Some(&view.wanted.app), "dump".to_owned(), Some(action));
    Ok(())
}

pub(crate) fn tool(controller: &Controller, call: &Call, tool: Tool) -> Result<Rows, ApiError> {
    if call.flag("before_load") || call.flag("before_dump") {
        return announce(controller, call).map(|()| Rows::default());
    }
    let role = match tool {
        Tool::Summary | Tool::Metrics | Tool::Backups | Tool::Histories | Tool::Key => Role::AppRead,
        // Loading a dump begins with a backup, and the app's own login can end its sessions.
        Tool::Backup | Tool::EndSession => Role::AppDeploy,
        _ => Role::AppAdmin,
    };
    let view = find(controller, call, role)?;
    let period_s = call.query("since").map(|text| period_s(tool, text)).transpose()?;
    let session = call.query("session").and_then(|text| text.parse::<u32>().ok());
    if tool == Tool::EndSession && session.is_none() {
        return Err(ApiError::invalid("session", "must be the id of a session"));
    }
    if tool == Tool::Key {
        permissions::need_cluster_admin(call.by(), "the key of the backups")?;
    }
    if role != Role::AppRead || tool == Tool::Key {
        let action = match tool {
            Tool::Backup => format!("backed up the database of {APP}"),
            Tool::EndSession => format!("ended a session in the database of {APP}"),
            Tool::Key => format!("read the key of the backups of the database of {APP}"),
            _ => format!("ran the tool {} on the database of {APP}", json(&tool)),
        };
        audit::note_as(controller, call, Some(&view.wanted.app), format!("tool {}", json(&tool)), Some(action));
    }
    let mut env = Map::new();
    if let Some(period_s) = period_s {
        env.insert(Tool::PERIOD_VARIABLE.to_owned(), period_s.to_string());
    }
    if let Some(session) = session {
        env.insert(Tool::SESSION_VARIABLE.to_owned(), session.to_string());
    }
    let rows = run(controller, &view, runner(&view, tool)?, tool, env)?
        .map_err(|why| Fault::DatastoreFailed.error(format!("{}: {why}", view.wanted.name)))?;
    if let (Tool::EndSession, Some(session), []) = (tool, session, rows.rows.as_slice()) {
        let error = ApiError::invalid("session", &format!("{session} is none of the app's sessions"));
        return Err(error.hint("it may have ended; `top` lists the sessions"));
    }
    if period_s.is_some() && !rows.columns.iter().any(|name| name == "since") {
        let error = datastores::not_now(&view, "has a primary that an older version of Slipway started");
        return Err(error.hint("upgrade every host, then run `slipway pg restart`"));
    }
    Ok(rows)
}

fn period_s(tool: Tool, text: &str) -> Result<u32, ApiError> {
    if tool != Tool::Slow {
        return Err(ApiError::invalid("since", "is only for the tool slow"));
    }
    match types::units::seconds(text) {
        Ok(seconds @ 1..=Tool::PERIOD_S_MAX) => Ok(seconds),
        Ok(_) => Err(ApiError::invalid("since", "must be from 1s to 24h")),
        Err(error) => Err(ApiError::invalid("since", &error.to_string())),
    }
}
