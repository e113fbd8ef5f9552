//! Follows a datastore's members until a change is complete.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, DatastoreStatus};
use rpc::Client;
use types::Fault;
use types::datastore::{Report, Status, View};

use crate::support::follow::Follower;
use crate::support::term;

/// How long it is followed while nothing changes and no copy is being made.
const STALL_MAX: Duration = Duration::from_secs(180);

/// The same while a host gets the programs of a member, which it may have to build.
const START_MAX: Duration = Duration::from_mins(20);

const STARTING: &str = "waits for its host to fetch and start its programs";

/// Whether a datastore is being created, so that a member which does not run has yet to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    New,
    Existing,
}

pub(super) fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

fn unchecked(report: &Report) -> Option<String> {
    Some(format!("could not check its data for damage: {}", report.check_error.as_ref()?.lines().last()?))
}

/// Slot, host, role, status and problems of each member.
pub(super) fn members(status: &DatastoreStatus, age: Age) -> Vec<Vec<String>> {
    let DatastoreStatus { view, starting, .. } = status;
    let state = view.state.clone().unwrap_or_default();
    let row = |(number, seat): (&u8, &types::datastore::MemberSlot)| {
        let report = view.members.get(number).map(|member| &member.report);
        let known =
            || [state.primary].into_iter().chain(state.sync).chain(state.deposed.clone()).find(|id| id.seat == *number);
        let role = report.map(|report| report.id).or_else(known).map_or("-", |id| state.role_of(id));
        let trouble = report.and_then(|report| report.trouble.as_deref()?.lines().last());
        let waits_for = report.and_then(|report| Some(format!("waits for {}", report.waits_for.as_ref()?)));
        let backlog = report.and_then(|report| Some(format!("needs {}", report.backlog_text()?)));
        let unchecked = report.and_then(unchecked);
        // A new datastore's members may take minutes. Those of any other should not.
        let start = match age {
            Age::New => STARTING.to_owned(),
            Age::Existing => format!("{STARTING}; `slipway ps --app {}` shows any error", view.wanted.name),
        };
        let notes = [
            seat.leaving.then_some("leaving"),
            report.filter(|report| report.full).map(|_| "disk nearly full"),
            starting.contains(number).then_some(start.as_str()),
            trouble,
            report.filter(|report| report.damaged).map(|_| "has found damage in its data"),
            unchecked.as_deref(),
            view.awaited_check().filter(|id| id.seat == *number).map(|_| "checks its data before it takes over"),
            waits_for.as_deref(),
            backlog.as_deref(),
        ];
        let notes = os::text::printable(&Vec::from_iter(notes.into_iter().flatten()).join("; "), 800);
        let absent = if age == Age::New || status.is_starting(*number) { "starting" } else { "offline" };
        vec![
            format!("m{number}"),
            seat.host.to_string(),
            role.to_owned(),
            report.map_or(absent.to_owned(), |report| word(report.status)),
            notes,
        ]
    };
    view.wanted.seats.iter().map(row).collect()
}

pub(super) fn failed(view: &View, why: &str) -> anyhow::Error {
    let hint = format!("`slipway {} logs` shows the database's log", view.wanted.kind.engine().command);
    Fault::DatastoreFailed.error(format!("{}: {}", view.wanted.name, os::text::plain(why))).hint(hint).into()
}

pub(crate) fn follow(
    follower: &Follower,
    controller: &Client,
    path: &[&str],
    is_over: impl Fn(&DatastoreStatus) -> Result<bool>,
) -> Result<DatastoreStatus> {
    follow_at(Age::Existing, follower, controller, path, is_over)
}

fn follow_at(
    age: Age,
    follower: &Follower,
    controller: &Client,
    path: &[&str],
    is_over: impl Fn(&DatastoreStatus) -> Result<bool>,
) -> Result<DatastoreStatus> {
    let start = os::clock::now();
    let mut last = (String::new(), start);
    loop {
        let (status, now) = (follower.poll(|| controller.call(&endpoints::DATASTORE, path, &()))?, os::clock::now());
        let (view, took) = (&status.view, now.since(start));
        let line = Vec::from_iter(members(&status, age).iter().map(|row| {
            format!("{} {}", row[0], row[if row[3] == "following" || row[3] == "serving" { 2 } else { 3 }])
        }))
        .join(", ");
        if is_over(&status).inspect_err(|_| term::passing_ends())? {
            term::passing_ends();
            term::note(&format!("       {}: {line} ({})", view.wanted.name, term::duration(took)));
            if let Some(text) = view.primary().and_then(|primary| unchecked(&primary.report)) {
                term::note(&format!("warning: before it took over, the primary {}", os::text::printable(&text, 400)));
            }
            return Ok(status);
        }
        let check = view.awaited_check().map(|id| format!("; m{} checks its data", id.seat));
        let start = status.starting.first().map(|slot| format!("; m{slot} {STARTING}"));
        let patience = if start.is_some() { START_MAX } else { STALL_MAX };
        term::passing(&format!("       {line}{}", check.or(start).unwrap_or_default()), took);
        if line != last.0 || view.is_working() {
            last = (line, now);
        } else if now.since(last.1) > patience {
            let line =
                if view.is_applying() { format!("{line}; the primary has not applied its settings") } else { line };
            bail!(
                Fault::DatastoreNotReady
                    .error(format!("{} makes no progress, and keeps trying: {line}", view.wanted.name))
            );
        }
    }
}

/// Wait until a new datastore takes writes.
pub(crate) fn await_first(controller: &Client, path: &[&str]) -> Result<()> {
    let serves = |DatastoreStatus { view, .. }: &DatastoreStatus| match view
        .members
        .values()
        .find(|one| one.report.status == Status::Broken)
    {
        Some(broken) => Err(failed(view, broken.report.trouble.as_deref().unwrap_or_default())),
        None => Ok(view.serving().is_some()),
    };
    let follower = Follower::new("the datastore is still being created".to_owned());
    follow_at(Age::New, &follower, controller, path, serves).map(drop)
}

#[cfg(test)]
mod tests {
    use types::datastore::{ClusterState, Datastore, Kind};

    use super::*;

    #[test]
    fn member_that_has_yet_to_start_is_not_offline() {
        let mut wanted = Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres);
        let slot = serde_json::json!({ "host": "one", "volume": "data", "leaving": false });
        wanted.seats.insert(1, serde_json::from_value(slot).unwrap());
        let view = View { revision: 1, wanted, wanted_revision: 1, state: None, state_revision: 0, members: [].into() };
        let mut status =
            DatastoreStatus { view, artifacts: Vec::new(), deployment: None, starting: Vec::new(), clock_ms: None };
        assert_eq!(members(&status, Age::Existing)[0][3], "starting");
        status.view.state = Some(ClusterState::default());
        assert_eq!(members(&status, Age::New)[0][3], "starting");
        assert_eq!(members(&status, Age::Existing)[0][3], "offline");
        status.starting.push(1);
        assert_eq!(members(&status, Age::Existing)[0][3], "starting");
    }
}
