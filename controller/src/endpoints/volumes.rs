//! Volumes in Flynn's format, and decommissioning. Other volume operations are in the hosts' API.

mod from_job;
pub(crate) mod moves;
pub(crate) mod standbys;
pub(crate) mod storage;

use std::collections::BTreeSet;

use api::cell::{CLAIMS, ONEOFFS, VOLUMES};
use api::controller::{AppVolume, WrittenVolume};
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, FORMATIONS};
use rpc_server::serve::{Call, Exchange};
use serde_json::{Value, json};
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn};
use types::AppId;
use types::access::Role;
use types::app::App;
use types::cell::{OneOffState, VolumeHome};
use types::host::Claim;
use types::retention::Replaced;
use types::{ApiError, Code, Fault, VolumeName};

use crate::endpoints::events::feeds::{self, Feed, Rows};
use crate::limits::REPLACED_VOLUMES_MAX;
use crate::records::change::{Change, json, now_text};
use crate::records::jobs::{tasks, template};
use crate::records::lookup::deployment_under_way;
use crate::records::permissions;
use crate::records::state::Controller;
use crate::records::volumes::missing;
use crate::records::{flynn, formations, releases};

/// The volumes of an app, with the jobs that may have them.
struct There {
    homes: Vec<(VolumeName, Row<VolumeHome>)>,
    claims: Vec<Claim>,
}

impl There {
    fn read(store: &StoreClient, app: &AppId) -> Result<There, ApiError> {
        let homes = api::cell::volumes_of(store, app)?;
        let is_user = |claim: &Claim| claim.spec.volumes.iter().any(|mount| mount.volume.is_of(app));
        let mut claims = Vec::new();
        for host in homes.iter().map(|(_, row)| &row.value.host).into_set() {
            for row in CLAIMS.rows(store.scan(&CLAIMS.key(&[host.as_str(), ""]))) {
                claims.extend(Some(row?.value).filter(is_user));
            }
        }
        Ok(There { homes, claims })
    }

    fn of_app<'a>(&'a self, app: &'a App) -> impl Iterator<Item = (&'a VolumeName, AppVolume)> {
        let own = self.homes.iter().filter(|(name, _)| name.is_of(&app.id));
        own.map(|(name, row)| (name, self.shown(app, name, &row.value)))
    }

    fn shown(&self, app: &App, name: &VolumeName, home: &VolumeHome) -> AppVolume {
        let mounts = self.claims.iter().flat_map(|claim| claim.spec.volumes.iter().map(move |mount| (claim, mount)));
        let used = mounts.into_iter().find(|(claim, mount)| mount.volume == *name && claim.host == home.host);
        let short = name.within(&app.id);
        AppVolume {
            id: short.to_owned(),
            host_id: home.host.clone(),
            kind: "data".into(),
            state: if home.unwanted { "destroyed" } else { "created" }.into(),
            app: app.id.clone(),
            path: used.map(|(_, mount)| mount.path.clone()).unwrap_or_default(),
            job: used.map(|(claim, _)| claim.job.uuid().to_owned()),
            job_type: used.map(|(claim, _)| claim.spec.process_type.to_string()).unwrap_or_default(),
            decommissioned_at: app.replaced_volumes.get(short).and_then(|replaced| replaced.at.clone()),
        }
    }
}

/// `GET /apps/:app/volumes`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AppVolume>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    Ok(There::read(&controller.store, &app.id)?.of_app(&app).map(|(_, volume)| volume).collect())
}

/// `GET /apps/:app/volumes/:volume`
pub(crate) fn one(controller: &Controller, call: &Call) -> Result<AppVolume, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let wanted = call.param(1);
    let there = There::read(&controller.store, &app.id)?;
    let found = there.of_app(&app).find(|(name, volume)| volume.id == wanted || name.as_str() == wanted);
    Ok(found.ok_or_else(|| missing(wanted))?.1)
}

/// The volumes of the apps that a caller may see, by their whole names: those within an app are another's, too.
fn visible(controller: &Controller, call: &Call) -> Result<Vec<AppVolume>, ApiError> {
    let store = &controller.store;
    let homes = VOLUMES.select(store, |row| Some((VolumeName::parse(&row.id).ok()?, row)))?;
    let claims = CLAIMS.select(store, |row| {
        let mut claim = Some(row.value).filter(|claim| !claim.spec.volumes.is_empty())?;
        claim.spec.drop_values();
        Some(claim)
    })?;
    let there = There { homes, claims };
    let whole = |(name, volume): (&VolumeName, AppVolume)| AppVolume { id: name.to_string(), ..volume };
    let of_apps =
        permissions::apps_of(store, &call.by().grant, |app| Some(Vec::from_iter(there.of_app(&app).map(whole))))?;
    Ok(of_apps.concat())
}

/// `GET /volumes`
pub(crate) fn all(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    if !feeds::is_wanted(call) {
        return exchange.json(200, &visible(controller, call)?);
    }
    let feed = Feed::new().follow(&controller.store, &VOLUMES, Rows::All)?;
    feeds::stream(controller, call, exchange, &feed, |ids| {
        let there = visible(controller, call)?;
        let told = |id: &String| match there.iter().find(|volume| volume.id == *id) {
            Some(volume) => Ok(Some(json!(volume))),
            None => gone(controller, call, id),
        };
        ids.iter().filter_map(|id| told(id).transpose()).collect()
    })
}

/// Of a volume that is gone there is its name, for those who may see its app.
fn gone(controller: &Controller, call: &Call, id: &str) -> Result<Option<Value>, ApiError> {
    let Ok(name) = VolumeName::parse(id) else { return Ok(None) };
    let is_gone = VOLUMES.get(&controller.store, &[id])?.is_none();
    let apps = APPS.select(&controller.store, |row| Some(row.value).filter(|app| name.is_of(&app.id)))?;
    let app = apps.first();
    let sees = permissions::may(&call.by().grant, Role::AppRead, app.into());
    let told = || json!({ "id": id, "type": "data", "state": "destroyed", "app": app.map(|app| &app.id) });
    Ok((is_gone && sees).then(told))
}

/// `PUT /volumes/:volume`
pub(crate) fn written(controller: &Controller, call: &Call, new: &WrittenVolume) -> Result<AppVolume, ApiError> {
    let wanted = call.param(0);
    let all = visible(controller, call)?;
    let is_meant = |volume: &&AppVolume| {
        volume.id == wanted || (volume.app.as_str() == new.app && volume.id.ends_with(&format!("-{wanted}")))
    };
    let volume = all.iter().find(is_meant).ok_or_else(|| missing(wanted))?;
    let same = |said: &str, now: &str| said.is_empty() || said == now;
    if same(&new.host_id, volume.host_id.as_str()) && same(&new.state, &volume.state) {
        return Ok(volume.clone());
    }
    let instead = "a volume's host is chosen when its first job is placed; `slipway volume delete` removes one";
    Err(flynn::not_supported("writing volumes", instead))
}

/// `PUT /apps/:app/volumes/:volume/decommission`
///
/// Running jobs keep their volume. New jobs get a new one on any host with capacity, which recovers from the permanent loss of the old
/// one's host.
pub(crate) fn decommission(controller: &Controller, call: &Call) -> Result<AppVolume, ApiError> {
    let store = &controller.store;
    controller.writer.commit(call, || {
        let mut app = controller.app(call.param(0))?.value;
        let there = There::read(store, &app.id)?;
        let wanted = call.param(1);
        let is_meant =
            |name: &VolumeName| name.is_of(&app.id) && (name.within(&app.id) == wanted || name.as_str() == wanted);
        let (name, home) = there.homes.iter().find(|(name, _)| is_meant(name)).ok_or_else(|| missing(wanted))?;
        let short = name.within(&app.id).to_owned();
        if app.replaced_volumes.contains_key(&short) {
            return Ok((Change::new(), ()));
        }
        check(controller, &app, &short, &home.value)?;
        let taken = taken(store, &app, &there)?;
        let next = next_name(&short, |name| taken.contains(name));
        VolumeName::of_app(&app.id, &next).map_err(|error| ApiError::invalid("the volume's name", error.rule))?;
        forget_gone(&mut app, &taken);
        app.replaced_volumes.insert(short, Replaced { by: next, at: Some(now_text()) });
        app.updated_at = Some(now_text());
        let volume = there.shown(&app, name, &home.value);
        // The row is written again so that whoever follows volumes hears of it.
        let key = VOLUMES.key(&[name.as_str()]);
        let mut change = Change::new()
            .with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app))
            .with(|txn| VOLUMES.put_in(txn.if_unchanged(&key, home.revision), &[name.as_str()], &home.value));
        for row in FORMATIONS.list(store, &[app.id.as_str()])?.0 {
            let release = controller.release(row.value.release.as_str())?.value;
            let artifacts = controller.artifacts(&release)?;
            change = formations::put(&controller.store, change, &app, &release, &artifacts, &row.value.processes)?;
        }
        Ok((change.tell(Some(&app.id), "volume", &volume.id, json(&volume)), ()))
    })?;
    let app = controller.app(call.param(0))?.value;
    if let Some(release) = &app.release {
        tasks::follow(controller, &app, &controller.release(release.as_str())?.value)?;
    }
    redirect_waiting_jobs(controller, &app)?;
    one(controller, call)
}

/// Give the one-off jobs that a decommissioned volume blocks its successor. A blocked run would keep its task from running.
fn redirect_waiting_jobs(controller: &Controller, app: &App) -> Result<(), ApiError> {
    let store = &controller.store;
    for row in controller.view.requests(store, &app.id)? {
        let row = row?;
        if !matches!(row.value.state, OneOffState::Blocked { .. }) {
            continue;
        }
        let mut request = row.value.clone();
        for mount in &mut request.spec.volumes {
            if let Ok(successor) = VolumeName::of_app(&app.id, app.volume_for(mount.volume.within(&app.id))) {
                mount.volume = successor;
            }
        }
        if request != row.value {
            let txn = Txn::new().if_unchanged(&ONEOFFS.key(&[&row.id]), row.revision);
            store.txn(ONEOFFS.put_in(txn, &[&row.id], &request), Repeat::Harmless)?;
        }
    }
    Ok(())
}

/// Whether a volume may be taken out of use.
fn check(controller: &Controller, app: &App, name: &str, home: &VolumeHome) -> Result<(), ApiError> {
    if template::is_system(app) {
        let text = format!("volume {name} holds the data of {}, which the platform would lose", app.name);
        return Err(Fault::PartOfPlatform.error(text).hint("`slipway volume snapshot` keeps a copy"));
    }
    if home.unwanted {
        return Err(ApiError::new(Code::Conflict, format!("volume {name} is being removed")));
    }
    if home.each_host {
        let error = ApiError::new(Code::Conflict, format!("each host has a volume {name} of its own"));
        return Err(error.hint("`slipway volume delete` removes one, and its host creates a new one on demand"));
    }
    if let Some(active) = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])? {
        return Err(deployment_under_way(app, active.value.as_str()));
    }
    if app.replaced_volumes.len() >= REPLACED_VOLUMES_MAX {
        let text = format!("app {} already has {REPLACED_VOLUMES_MAX} decommissioned volumes", app.name);
        return Err(ApiError::new(Code::OverLimit, text).hint("remove unused ones with `slipway volume delete`"));
    }
    Ok(())
}

/// Names that mean something in this app: of volumes that are there, and that releases ask for.
fn taken(store: &StoreClient, app: &App, there: &There) -> Result<BTreeSet<String>, ApiError> {
    let mut names: BTreeSet<String> = there.of_app(app).map(|(_, volume)| volume.id).into_set();
    for release in releases::of_app(store, app) {
        names.extend(release?.processes.into_values().flat_map(|spec| spec.volumes).filter_map(|volume| volume.name));
    }
    names.extend(tasks::rows(store, app)?.into_iter().flat_map(|row| row.value.work.volumes).map(|volume| volume.name));
    names.extend(
        app.replaced_volumes
            .values()
            .map(|replaced| replaced.by.clone())
            .filter(|by| !app.replaced_volumes.contains_key(by)),
    );
    Ok(names)
}

/// `web-0` is followed by `web-0_2`, and that by `web-0_3`.
fn next_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = name.rsplit_once('_').and_then(|(base, number)| Some((base, number.parse::<u16>().ok()?)));
    let (base, mut number) = numbered.map_or((name, 1), |(base, number)| (base, u64::from(number)));
    loop {
        number += 1;
        let next = format!("{base}_{number}");
        if !is_taken(&next) {
            return next;
        }
    }
}

/// Forget replacements that were replaced themselves and are no more.
fn forget_gone(app: &mut App, taken: &BTreeSet<String>) {
    let all = &app.replaced_volumes;
    let is_between = |name: &String| all.values().any(|replaced| replaced.by == *name);
    let gone: Vec<String> = all.keys().filter(|name| !taken.contains(*name) && is_between(name)).cloned().collect();
    for name in gone {
        let Some(next) = app.replaced_volumes.remove(&name) else { continue };
        app.replaced_volumes.values_mut().filter(|one| one.by == name).for_each(|one| one.by.clone_from(&next.by));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_are_followed_and_forgotten_when_they_are_gone() {
        let json = json!({ "id": "a1", "name": "blog" });
        let mut app: App = serde_json::from_value(json).unwrap();
        assert_eq!(app.volume_for("web-0"), "web-0");
        let mut names = vec!["web-0".to_owned()];
        for _ in 0..3 {
            let now = app.volume_for("web-0").to_owned();
            let next = next_name(&now, |name| names.iter().any(|taken| taken == name));
            app.replaced_volumes.insert(now, Replaced { by: next.clone(), at: None });
            names.push(next);
        }
        assert_eq!((app.volume_for("web-0"), names.len()), ("web-0_4", 4));
        forget_gone(&mut app, &["web-0".to_owned(), "web-0_3".to_owned()].into());
        assert_eq!((app.volume_for("web-0"), app.replaced_volumes.len()), ("web-0_4", 2));
        assert_eq!(next_name("a_b", |_| false), "a_b_2");
        assert_eq!(next_name("x_65535", |_| false), "x_65536");
    }
}
