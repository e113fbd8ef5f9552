//! Shows a datastore's status, and follows a change until it is complete.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, DatastoreChange, DatastoreStatus, Rows, Tool};
use rpc::Client;
use types::Fault;
use types::datastore::{Cause, Status, View};

use super::{Chosen, path};
use crate::support::term::{self, Format};

/// How long it is followed while nothing changes and no copy is being made.
const STALL_MAX: Duration = Duration::from_secs(180);

fn word(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").to_lowercase()
}

/// Slot, host, role, status and problems of each member.
fn members(view: &View) -> Vec<Vec<String>> {
    let state = view.state.clone().unwrap_or_default();
    let row = |(number, seat): (&u8, &types::datastore::MemberSlot)| {
        let report = view.members.get(number).map(|member| &member.report);
        let known =
            || [state.primary].into_iter().chain(state.sync).chain(state.deposed.clone()).find(|id| id.seat == *number);
        let role = report.map(|report| report.id).or_else(known).map_or("-", |id| state.role_of(id));
        let trouble = report.and_then(|report| report.trouble.as_deref()?.lines().last());
        let notes = [
            seat.leaving.then_some("leaving"),
            report.filter(|report| report.full).map(|_| "disk nearly full"),
            trouble,
        ];
        let notes = os::text::printable(&Vec::from_iter(notes.into_iter().flatten()).join("; "), 800);
        vec![
            format!("m{number}"),
            seat.host.to_string(),
            role.to_owned(),
            report.map_or("offline".to_owned(), |report| word(report.status)),
            notes,
        ]
    };
    view.wanted.seats.iter().map(row).collect()
}

fn failed(view: &View, why: &str) -> anyhow::Error {
    Fault::DatastoreFailed.error(format!("{}: {}", view.wanted.name, os::text::plain(why))).into()
}

fn follow(
    controller: &Client,
    path: &[&str],
    is_over: impl Fn(&DatastoreStatus) -> Result<bool>,
) -> Result<DatastoreStatus> {
    let start = os::clock::now();
    let mut last = (String::new(), start);
    loop {
        let (status, now) = (controller.call(&endpoints::DATASTORE, path, &())?, os::clock::now());
        let (view, took) = (&status.view, now.since(start));
        let line = Vec::from_iter(members(view).iter().map(|row| {
            format!("{} {}", row[0], row[if row[3] == "following" || row[3] == "serving" { 2 } else { 3 }])
        }))
        .join(", ");
        if is_over(&status).inspect_err(|_| term::passing_ends())? {
            term::passing_ends();
            term::note(&format!("       {}: {line} ({})", view.wanted.name, term::duration(took)));
            return Ok(status);
        }
        term::passing(&format!("       {line}"), took);
        if line != last.0 || view.members.values().any(|member| member.report.status == Status::Building) {
            last = (line, now);
        } else if now.since(last.1) > STALL_MAX {
            bail!(
                Fault::DatastoreNotReady
                    .error(format!("{} makes no progress, and keeps trying: {line}", view.wanted.name))
            );
        }
        os::clock::pause((took / 40).clamp(Duration::from_millis(100), Duration::from_secs(1)));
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
    follow(controller, path, serves).map(drop)
}

impl Chosen<'_> {
    /// Request a change, and wait for it.
    pub(super) fn change(&self, doing: &str, change: &DatastoreChange) -> Result<()> {
        let begun = self.controller.call(&endpoints::DATASTORE_CHANGE, &path(&self.resource), change)?;
        term::step(doing);
        let restarts = begun.deployment.is_some_and(|deployment| !deployment.status.is_final());
        let ended =
            follow(&self.controller, &path(&self.resource), |DatastoreStatus { view, deployment, .. }| {
                match (change, deployment) {
                    (_, Some(deployment)) if restarts && !deployment.status.is_final() => Ok(false),
                    (_, Some(types::app::Deployment { error: Some(why), .. })) if restarts => Err(failed(view, why)),
                    (DatastoreChange::Set(settings), _) if settings.contains_key("history") => {
                        Ok(view.serving().is_some())
                    }
                    (DatastoreChange::Set(settings), _) => Ok(!settings.contains_key("members") || view.is_settled()),
                    (DatastoreChange::Switchover(_) | DatastoreChange::Restore(_) | DatastoreChange::Upgrade, _) => {
                        match view.state.as_ref().and_then(|state| state.refusal.as_ref()) {
                            _ if view.open_request().is_some() => Ok(false),
                            Some(why) => Err(failed(view, why)),
                            None => Ok(view.serving().is_some()),
                        }
                    }
                    _ => Ok(view.serving().is_some()),
                }
            })?;
        if self.context.format == Format::Json { term::json(&ended) } else { Ok(()) }
    }

    pub(super) fn tool(&self, tool: Tool) -> Result<Rows> {
        let (controller, params, start) =
            (self.controller.clone().timeout(None), path(&self.resource), os::clock::now());
        std::thread::scope(|scope| {
            let call =
                os::thread::scoped(scope, "tool", || controller.call(&endpoints::DATASTORE_TOOL, &params, &tool))?;
            while os::clock::wait_for(Duration::from_secs(1), || call.is_finished().then_some(())).is_none() {
                term::passing(&format!("       {}: in progress", word(tool)), os::clock::now().since(start));
            }
            term::passing_ends();
            Ok(call.join().expect("a panic aborts")?)
        })
    }

    pub(super) fn print(&self, tool: Tool) -> Result<()> {
        let mut found = self.tool(tool)?;
        if self.context.format == Format::Json {
            return term::json(&found);
        }
        if found.rows.is_empty() {
            term::note("there are none now");
        }
        found.rows.iter_mut().flatten().for_each(|value| *value = os::text::plain(value));
        let head = Vec::from_iter(found.columns.iter().map(|name| name.to_uppercase()));
        term::table(&Vec::from_iter(head.iter().map(String::as_str)), &found.rows);
        Ok(())
    }

    pub(super) fn describe(&self) -> Result<()> {
        let view = self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?.view;
        let (wanted, state) = (&view.wanted, view.state.clone().unwrap_or_default());
        let how = match (view.is_settled(), view.serving()) {
            (true, _) => "available",
            (false, Some(_)) => "available, but not with all its members",
            (false, None) => "takes no writes",
        };
        let mut facts = vec![("name", wanted.name.to_string()), ("status", how.to_owned())];
        facts.push(("generation", format!("{}, by {}", state.generation, word(state.cause))));
        facts.extend(wanted.settings.iter().map(|(name, value)| ("setting", format!("{name}={value}"))));
        facts.extend(wanted.extensions.iter().map(|name| ("extension", name.clone())));
        let host = |seat| wanted.seats.get(&seat).map(|seat| &seat.host);
        let warnings = [
            (wanted.frozen, "it is frozen: nothing fails over"),
            (
                state.cause == Cause::Rescue,
                "every copy that was sure to be complete was lost: the last commits before that may be missing",
            ),
            (
                state.sync.is_some_and(|sync| host(sync.seat) == host(state.primary.seat)),
                "primary and sync are on one host",
            ),
        ];
        facts.extend(warnings.into_iter().filter(|(is_so, _)| *is_so).map(|(_, text)| ("warning", text.to_owned())));
        let quick = self.controller.clone().timeout(Some(Duration::from_secs(10)));
        let summary = quick.call(&endpoints::DATASTORE_TOOL, &path(&self.resource), &Tool::Summary);
        let facts = [
            Rows::named(facts).rows,
            summary.unwrap_or_else(|error| Rows::named([("warning", error.to_string())])).rows,
        ]
        .concat();
        if self.context.format == Format::Json {
            return term::json(&serde_json::json!({ "facts": facts, "view": view }));
        }
        facts.iter().for_each(|row| term::out(&format!("{:<18} {}", row[0], os::text::plain(&row[1]))));
        term::out("");
        term::table(&["MEMBER", "HOST", "ROLE", "STATUS", "NOTES"], &members(&view));
        Ok(())
    }
}
