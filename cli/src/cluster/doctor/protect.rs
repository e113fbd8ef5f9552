//! `doctor --protect`: makes each change that "If lost" advises. The changes are independent, so an interrupted run is repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, DatastoreChange, NewScale, StandbySettings};
use rpc::Client;
use serde::Serialize;
use types::app::Map;
use types::datastore::Kind;
use types::host_loss::{HostLossReport, LossRemedy, RemedyAction};
use types::units::format_size;
use types::{ApiError, AppName, Code, Fault, ProcessType};

use crate::data::datastore::progress;
use crate::data::resource;
use crate::data::volume::standby;
use crate::jobs::scale;
use crate::support::context::Context;
use crate::support::follow::Follower;
use crate::support::input;
use crate::support::term::{self, Format};

pub(super) const ADVICE: &str = "`slipway doctor --protect` shows the cost of protecting all of it, and then does";

/// The loss within which a new standby is promoted, in seconds.
const MAX_LOSS_S: u32 = 60;

/// Timeout for the search of every single job for data outside its volumes.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(10);

/// The parts that a joining host lists.
const LISTED_MAX: usize = 12;

/// A part of an app that is not protected.
#[derive(Debug, Serialize)]
struct Item {
    app: AppName,
    part: String,
    remedy: LossRemedy,
    /// The disk space that its copies take; `None` if its host does not tell.
    disk_bytes: Option<u64>,
}

/// The unprotected parts. A datastore that several apps share is listed once.
fn items(report: HostLossReport) -> Vec<Item> {
    let mut items: Vec<Item> = Vec::new();
    for loss in report.apps {
        for risk in loss.risks {
            let Some(remedy) = risk.remedy else { continue };
            if remedy.action != RemedyAction::Replicate || items.iter().all(|item| item.remedy != remedy) {
                items.push(Item { app: loss.app.clone(), part: risk.part, remedy, disk_bytes: None });
            }
        }
    }
    items
}

/// The cost of losing a host, which includes the files that jobs have outside their volumes.
pub(super) fn losses(controller: &Client) -> Result<types::host_loss::HostLossReport, rpc::CallError> {
    controller.clone().timeout(Some(SEARCH_TIMEOUT)).call_query(&endpoints::HOST_LOSS, &[], &[("files", "1")], &())
}

/// After a host has joined, list what could now survive the loss of a host, and does not.
pub fn note_unprotected(controller: &Client) {
    // The join has succeeded in any case, and `doctor` says the same.
    let items = controller.call(&endpoints::HOST_LOSS, &[], &()).map(items).unwrap_or_default();
    if items.is_empty() {
        return;
    }
    let mut names = Vec::from_iter(items.iter().take(LISTED_MAX).map(|item| format!("{} of {}", item.part, item.app)));
    if items.len() > LISTED_MAX {
        names.push(format!("{} more", items.len() - LISTED_MAX));
    }
    term::note(&format!("still on one host only: {}", names.join(", ")));
    term::note(&format!("next: {ADVICE}"));
}

fn disk_bytes(controller: &Client, item: &Item) -> Option<u64> {
    let storage = |app: &str| controller.call_query(&endpoints::STORAGE, &[app], &[("sizes", "1")], &()).ok();
    let name = &item.remedy.name;
    match item.remedy.action {
        RemedyAction::Scale => Some(0),
        RemedyAction::Standby => {
            let storage = storage(item.app.as_str())?;
            let is_it =
                |volume: &&api::host::Volume| volume.app.as_ref().is_some_and(|app| volume.name.within(app) == name);
            let volume = storage.volumes.iter().find(is_it)?;
            let has_copy = storage.standbys.iter().any(|status| status.standby.volumes.contains(&volume.name));
            if has_copy { Some(0) } else { volume.bytes }
        }
        RemedyAction::Replicate => {
            let volumes = storage(name)?.volumes;
            Some(3_u64.saturating_sub(volumes.len() as u64) * volumes.iter().filter_map(|volume| volume.bytes).max()?)
        }
    }
}

fn print_cost(items: &[Item]) {
    let size = |bytes: Option<u64>| bytes.map_or("unknown".to_owned(), format_size);
    let mut rows = Vec::new();
    for item in items {
        let change = match item.remedy.action {
            RemedyAction::Scale => "a second job".to_owned(),
            RemedyAction::Standby => format!("a standby that takes over within a loss of {MAX_LOSS_S} s"),
            RemedyAction::Replicate => "the plan standard, which can restart it".to_owned(),
        };
        rows.push(vec![
            item.app.to_string(),
            item.part.clone(),
            change,
            format_size(item.remedy.memory_bytes),
            size(item.disk_bytes),
        ]);
    }
    let memory_bytes = items.iter().map(|item| item.remedy.memory_bytes).sum();
    let disk = size(items.iter().map(|item| item.disk_bytes).sum());
    rows.push(vec!["in all".to_owned(), String::new(), String::new(), format_size(memory_bytes), disk]);
    term::table(&["APP", "PART", "GETS", "MORE MEMORY", "MORE DISK"], &rows);
    if items.iter().any(|item| item.remedy.action == RemedyAction::Standby) {
        term::note(standby::LEASE_WARNING);
    }
}

/// Make one change, and wait until it protects.
fn apply(controller: &Client, item: &Item) -> Result<()> {
    let app = controller.call(&endpoints::APP, &[item.app.as_str()], &())?;
    let name = item.remedy.name.as_str();
    let follower = Follower::new("this change continues; `slipway doctor --protect` makes the others".to_owned());
    match item.remedy.action {
        RemedyAction::Scale => {
            let process_type = ProcessType::parse(name)?;
            let request = NewScale { new_processes: BTreeMap::from([(process_type, 2)]), ..NewScale::default() };
            let scaled = controller.call(&endpoints::SCALE, &[app.id.as_str(), endpoints::CURRENT], &request)?;
            scale::wait_for_counts(controller, &app, &scaled.release, &request.new_processes, scale::TIMEOUT).map(drop)
        }
        RemedyAction::Standby => {
            let settings = StandbySettings { host: None, max_loss_s: Some(MAX_LOSS_S) };
            controller.call(&endpoints::STANDBY_SET, &[app.id.as_str(), name], &settings)?;
            standby::await_copy(controller, &app, name).map(drop)
        }
        RemedyAction::Replicate => {
            let resources = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?;
            let found = resources.iter().find(|resource| resource.id.as_str() == name);
            let path = resource::path(found.ok_or_else(|| ApiError::not_found("resource", name))?);
            let is_over = |status: &endpoints::DatastoreStatus| {
                let is_restarting = status.deployment.as_ref().is_some_and(|deployment| !deployment.status.is_final());
                Ok(!is_restarting && status.view.is_settled())
            };
            // Members keep the version that started them, and earlier ones cannot replicate these engines.
            let view = controller.call(&endpoints::DATASTORE, &path, &())?.view;
            let is_old =
                view.wanted.kind != Kind::Postgres && view.members.values().any(|one| !one.report.is_measured());
            let grow = DatastoreChange::Set(Map::from([("plan".to_owned(), "standard".to_owned())]));
            for change in is_old.then_some(DatastoreChange::Restart).into_iter().chain([grow]) {
                controller.call(&endpoints::DATASTORE_CHANGE, &path, &change)?;
                progress::follow(&follower, controller, &path, is_over)?;
            }
            Ok(())
        }
    }
}

pub(super) fn run(context: &Context, yes: bool) -> Result<()> {
    let controller = context.controller()?;
    let hosts = controller.call(&endpoints::CLUSTER, &[], &())?.hosts;
    let answering = hosts.iter().filter(|host| host.status.is_some()).count();
    if answering < 3 {
        let error = Fault::NoOtherHost
            .error(format!("surviving the loss of a host takes three hosts that answer, and there are {answering}"));
        bail!(error.hint("`slipway invite` adds one"));
    }
    let losses = || losses(&controller);
    let report = losses()?;
    for (loss, risk) in report.apps.iter().flat_map(|loss| loss.risks.iter().map(move |risk| (loss, risk))) {
        if let (Some(cause), None) = (&risk.cause, &risk.remedy) {
            let text = format!("{} of {} is left as it is: {cause}; next: {}", risk.part, loss.app, risk.command);
            term::note(&format!("warning: {}", os::text::plain(&text)));
        }
    }
    let mut items = items(report);
    for item in &mut items {
        item.disk_bytes = disk_bytes(&controller, item);
    }
    if context.format == Format::Json {
        term::json(&items)?;
    } else if !items.is_empty() {
        print_cost(&items);
    }
    if !items.is_empty() && !yes && !input::offer("Make these changes?")? {
        bail!(
            ApiError::new(Code::Conflict, "nothing was changed")
                .hint("`slipway doctor --protect --yes` makes these changes")
        );
    }
    let mut first_error = None;
    for item in &items {
        term::step(&format!("Protecting {} of {}", item.part, item.app));
        if let Err(error) = apply(&controller, item) {
            term::note(&format!("warning: {} of {} is not protected: {error:#}", item.part, item.app));
            first_error = first_error.or(Some(error));
        }
    }
    if context.format == Format::Table {
        let report = losses()?;
        crate::cluster::host_loss::print_apps(&report.apps);
        for warning in &report.warnings {
            term::note(&format!("warning: {}; next: {}", warning.message, warning.command));
        }
    }
    first_error.map_or(Ok(()), Err)
}
