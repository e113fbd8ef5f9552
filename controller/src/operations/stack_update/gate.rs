//! The health gate before each step, which is that of `slipway upgrade`.

use api::cell::HOSTS;
use api::objects::LATEST;
use api::upgrade::{LOCK, is_interrupted};
use stdx::IntoTree as _;
use types::app::App;
use types::condition::Condition;
use types::network::ProbeOutcome;
use types::stack_update::{StepKind, UpdateStep};
use types::{ApiError, AppName, Fault};

use crate::records::lookup::find_app;
use crate::records::state::Controller;

/// The problem that keeps a step from going on.
pub(super) fn obstacle(controller: &Controller, step: &UpdateStep) -> Result<Option<String>, ApiError> {
    let store = &controller.store;
    if LOCK.get(store, &[LATEST])?.is_some() || is_interrupted(store)? {
        return Ok(Some("an upgrade of Slipway has not ended".to_owned()));
    }
    let records = HOSTS.select(store, |row| Some(row.value))?;
    let known = records.iter().map(|host| host.id.clone()).into_set();
    let status = health::status::<ApiError>(&controller.run_dir, known)?;
    if let Some(host) = status.hosts.iter().find(|host| host.status.is_none()) {
        return Ok(Some(format!("{} does not answer", host.id)));
    }
    let app_is =
        |name: &AppName, test: fn(&App) -> bool| find_app(store, name.as_str()).is_ok_and(|row| test(&row.value));
    let blocks = |condition: &&Condition| {
        // Nobody is there to force an update, so one app's database must not keep all others from their fixes.
        let is_of_preview = || condition.subject.app_name.as_ref().is_some_and(|app| app_is(app, App::is_temporary));
        let is_harmless = condition.subject.kind == "datastore" && (step.kind != StepKind::Host || is_of_preview());
        condition.blocks_upgrades(|name| app_is(name, App::is_system)) && !is_harmless
    };
    let conditions = status.conditions.unwrap_or_default();
    if let Some(condition) = conditions.iter().find(blocks) {
        return Ok(Some(condition.evidence.clone()));
    }
    if step.kind != StepKind::Host {
        return Ok(None);
    }

    if let Some(other) = records.iter().find(|host| host.restarting && host.id.as_str() != step.id) {
        return Ok(Some(format!("{} is shutting down", other.id)));
    }
    if let Some((address, _)) = status.store.external.iter().flat_map(|etcd| &etcd.failing).next() {
        return Ok(Some(format!("the member {address} of the external etcd cannot be used")));
    }
    if let Some(voter) = status.store.awaited.first() {
        return Ok(Some(format!("{voter} cannot vote in the store yet")));
    }
    if let Some(condition) = conditions.iter().find(|condition| condition.code == Fault::QuorumAtRisk) {
        return Ok(Some(condition.evidence.clone()));
    }
    for view in api::datastore::views(store)? {
        let has_member = view.wanted.seats.values().any(|slot| slot.host.as_str() == step.id);
        let is_behind = view.members.values().any(|member| member.report.backlog_s.is_some());
        if has_member && !view.wanted.temporary && (!view.is_settled() || is_behind) {
            return Ok(Some(format!("not all members of the database {} are ready", view.wanted.name)));
        }
    }
    let hosts = Vec::from_iter(records.into_iter().map(|host| host.id));
    Ok(api::probes::run(&controller.run_dir, &hosts, &[]).into_iter().find_map(|found| {
        let failed = found.probes.into_iter().find(|probe| probe.outcome == ProbeOutcome::Failed)?;
        Some(format!("{}: {}", found.host, failed.detail))
    }))
}
