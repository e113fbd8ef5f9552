//! `trash` and `undelete`, and the flag `--purge` of the commands that delete.

use std::time::Duration;

use anyhow::Result;
use api::controller::{self as endpoints, NewUndelete, Undeleted};
use clap::{Args, Subcommand};
use os::clock::WallTime;
use rpc::{CallError, Client};
use types::provider::Provider;
use types::retention::{ClusterRetention, KEPT_MAX};
use types::trash::{TrashEntry, TrashKind};
use types::{ApiError, Code, Fault};

use crate::data::resource::{explain_old_controller, follow_operation, path};
use crate::support::context::Context;
use crate::support::follow::Follower;
use crate::support::input::confirm;
use crate::support::term::{self, Format};

/// The time for which an undelete waits for the old jobs to stop. A database has 90 seconds for that.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

/// The time for which an undelete waits for an app's datastores and jobs, as `scale` does for jobs.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The characters of an id that are shown, and the fewest that select an entry.
const ID_CHARS: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct Trash {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List deleted apps, resources and volumes
    List,
    /// Delete an entry permanently
    Purge {
        /// Name or id of the entry
        name: String,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Show or set the number of days for which deleted objects are kept
    Keep {
        /// 1 to 365; the default is 7
        #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(KEPT_MAX.trash_days)))]
        days: Option<u32>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Undelete {
    /// Name or id of the entry, as `slipway trash` lists it
    name: String,
    /// New name of the app or volume, or the NAME in a database's `NAME_URL`
    #[arg(long = "as", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// App that gets the resource; default: the apps that it had
    #[arg(long, value_name = "APP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Purge {
    /// Delete permanently, instead of keeping the data in the trash
    #[arg(long)]
    purge: bool,
}

impl Purge {
    pub(crate) fn is_permanent(self) -> bool {
        self.purge
    }

    /// The query of the request that deletes.
    pub(crate) fn query(self) -> &'static [(&'static str, &'static str)] {
        if self.purge { &[("purge", "1")] } else { &[] }
    }

    /// The word that a confirmation adds after the object.
    pub(crate) fn adverb(self) -> &'static str {
        if self.purge { " permanently" } else { "" }
    }

    /// After a delete, print how to undo it. The newest entry that matches is the deleted object.
    pub(crate) fn explain(self, controller: &Client, matches: impl Fn(&TrashEntry) -> bool) {
        if self.purge {
            return;
        }
        let entries = match controller.call(&endpoints::TRASH, &[], &()) {
            Err(error) if error.code() != Some(Code::NoSuchEndpoint) => {
                return term::note("`slipway trash` lists the objects that can be undeleted");
            }
            entries => entries.unwrap_or_default(),
        };
        let Some(entry) = entries.iter().find(|entry| matches(entry)) else {
            return term::note("it is not in the trash, so this cannot be undone");
        };
        let is_unique = entries.iter().filter(|other| other.name == entry.name).count() == 1;
        let name = if is_unique { entry.name.as_str() } else { short(entry) };
        let until = minute(&entry.expires_at);
        term::note(&format!(
            "it stays in the trash until {until}, unless a disk runs low; to undo: slipway undelete {name}"
        ));
    }
}

/// Add the way to a deleted app to the error for a missing one.
pub(crate) fn with_deleted_hint(controller: &Client, name: &str, error: anyhow::Error) -> anyhow::Error {
    let is_missing = error.downcast_ref::<ApiError>().is_some_and(|error| error.code == Code::NotFound);
    let is_deleted =
        || controller.call(&endpoints::TRASH, &[], &()).is_ok_and(|all| all.iter().any(|one| one.name == name));
    if !is_missing || !is_deleted() {
        return error;
    }
    let hint = format!(
        "it is in the trash: `slipway undelete {name}` brings it back, `slipway trash purge {name}` deletes it"
    );
    ApiError::not_found("app", name).hint(hint).into()
}

fn short(entry: &TrashEntry) -> &str {
    entry.id.get(..ID_CHARS).unwrap_or(&entry.id)
}

/// An RFC 3339 time in UTC, to the minute.
fn minute(time: &str) -> String {
    format!("{} UTC", time.get(..16).unwrap_or(time).replace('T', " "))
}

fn entries(controller: &Client) -> Result<Vec<TrashEntry>> {
    controller.call(&endpoints::TRASH, &[], &()).map_err(|error| explain_old_controller(error, "trash"))
}

/// The one entry with this name, or with an id that starts so.
fn select(mut entries: Vec<TrashEntry>, text: &str) -> Result<TrashEntry, ApiError> {
    entries.retain(|entry| entry.name == text || (text.len() >= ID_CHARS && entry.id.starts_with(text)));
    if entries.len() > 1 {
        let each = entries.iter().map(|entry| format!("{} (deleted {})", short(entry), minute(&entry.deleted_at)));
        let error = Fault::Validation.error(format!("{text} names {} entries of the trash", entries.len()));
        return Err(error.hint(format!("give an id, newest first: {}", Vec::from_iter(each).join(", "))));
    }
    let missing =
        || ApiError::not_found("trash entry", text).hint("`slipway trash` lists the objects that can be undeleted");
    entries.pop().ok_or_else(missing)
}

pub(crate) fn trash(context: &Context, args: Trash) -> Result<()> {
    let controller = context.controller()?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context, &entries(&controller)?),
        Verb::Purge { name, yes } => {
            let entry = select(entries(&controller)?, &name)?;
            let parts = if entry.kind == TrashKind::App { " with its databases and volumes" } else { "" };
            let subject = format!("{} {}{parts}", entry.kind.as_str(), entry.name);
            if !yes {
                confirm(&format!("permanently deleting {subject}"), &entry.name)?;
            }
            let purged = controller.call(&endpoints::TRASH_PURGE, &[&entry.id], &())?;
            purged.warnings.iter().for_each(|warning| term::note(warning));
            if context.format == Format::Json {
                return term::json(&purged);
            }
            term::out(&format!("Purged {subject}"));
            Ok(())
        }
        Verb::Keep { days } => keep(context, &controller, days),
    }
}

fn list(context: &Context, entries: &[TrashEntry]) -> Result<()> {
    if context.format == Format::Json {
        return term::json(&entries);
    }
    if entries.is_empty() {
        term::note("the trash is empty");
    }
    let row = |entry: &TrashEntry| {
        let left = WallTime::parse(&entry.expires_at).map(|end| end.since(os::clock::wall())).unwrap_or_default();
        vec![
            short(entry).to_owned(),
            entry.kind.as_str().to_owned(),
            entry.name.clone(),
            term::age_of(Some(&entry.deleted_at)),
            entry.deleted_by.clone(),
            term::duration(left),
        ]
    };
    term::table(&["ID", "TYPE", "NAME", "DELETED", "BY", "PURGED IN"], &Vec::from_iter(entries.iter().map(row)));
    Ok(())
}

fn keep(context: &Context, controller: &Client, trash_days: Option<u32>) -> Result<()> {
    // An older controller would ignore the setting.
    entries(controller)?;
    let kept = match trash_days {
        None => controller.call(&endpoints::KEEP, &[], &())?,
        Some(_) => {
            controller.call(&endpoints::KEEP_SET, &[], &ClusterRetention { trash_days, ..Default::default() })?
        }
    };
    if context.format == Format::Json {
        return term::json(&kept);
    }
    let unit = if kept.trash_days == 1 { "day" } else { "days" };
    term::out(&format!("Deleted apps, resources and volumes are kept for {} {unit}", kept.trash_days));
    Ok(())
}

pub(crate) fn undelete(context: &Context, args: Undelete) -> Result<()> {
    let controller = context.controller()?;
    let entry = select(entries(&controller)?, &args.name)?;
    let new = NewUndelete { name: args.new_name.unwrap_or_default(), app: args.to.unwrap_or_default() };
    let undeleted = request(&controller, &entry, &new)?;
    undeleted.notes.iter().for_each(|note| term::note(note));
    if undeleted.kind == TrashKind::App {
        // The app is back either way, so a script must not repeat the command.
        let problem = await_app(&controller, &undeleted.name)
            .unwrap_or_else(|error| Some(format!("its state is unknown: {error:#}")));
        if let Some(problem) = problem {
            term::note(&format!("warning: {problem}; `slipway ps --app {}` shows its jobs", undeleted.name));
        }
    }
    if context.format == Format::Json {
        return term::json(&undeleted);
    }
    term::out(&format!("Undeleted {} {}", undeleted.kind.as_str(), undeleted.name));
    if let Some(operation) = undeleted.operation {
        let provider = controller.call(&endpoints::PROVIDER, &[operation.provider.as_str()], &())?;
        follow_operation(context, &controller, &provider, operation)?;
    }
    Ok(())
}

/// Wait until an app's datastores serve and its jobs are up. Returns the part that has not started, in words.
fn await_app(controller: &Client, app: &str) -> Result<Option<String>> {
    let follower = Follower::new(format!("{app} is undeleted, and goes on starting"));
    let providers = follower.read(|| controller.call(&endpoints::PROVIDERS, &[], &()))?;
    let resources = follower.read(|| controller.call_query(&endpoints::RESOURCES, &[app], &[("values", "no")], &()))?;
    for resource in resources {
        if !providers.iter().any(|one| one.id == resource.provider && one.url.starts_with(Provider::BUILT_IN)) {
            continue;
        }
        let read = || controller.call(&endpoints::DATASTORE, &path(&resource), &());
        let mut view = follower.read(read)?.view;
        term::note(&format!("waiting for datastore {}", view.wanted.name));
        while view.serving().is_none() && !view.wanted.asleep {
            if follower.elapsed() >= START_TIMEOUT {
                return Ok(Some(format!("its datastore {} takes no writes yet", view.wanted.name)));
            }
            view = follower.poll(read)?.view;
        }
    }
    loop {
        let jobs = follower.poll(|| controller.call(&endpoints::JOBS, &[app], &()))?;
        let starting = jobs.iter().find(|job| matches!(job.state.as_str(), "pending" | "starting"));
        let Some(job) = starting.or_else(|| jobs.iter().find(|job| job.state == "blocked")) else {
            return Ok(None);
        };
        if job.state == "blocked" || follower.elapsed() >= START_TIMEOUT {
            let reason = job.reason.as_deref().unwrap_or("it is still starting");
            return Ok(Some(format!("a job of {} is not up: {reason}", job.process_type)));
        }
    }
}

/// Send the request, and repeat it while the object's old jobs are stopping.
fn request(controller: &Client, entry: &TrashEntry, new: &NewUndelete) -> Result<Undeleted> {
    let start = os::clock::now();
    let mut is_reported = false;
    loop {
        match controller.call(&endpoints::TRASH_UNDELETE, &[&entry.id], new) {
            Err(CallError::Refused(error))
                if error.retryable && error.code == Code::Conflict && os::clock::now().since(start) < STOP_TIMEOUT =>
            {
                if !std::mem::replace(&mut is_reported, true) {
                    term::note(&format!("waiting: {}", error.message));
                }
                os::clock::pause(Duration::from_millis(250));
            }
            result => return Ok(result?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: &str, name: &str) -> TrashEntry {
        TrashEntry {
            id: id.into(),
            kind: TrashKind::App,
            name: name.into(),
            apps: Vec::new(),
            deleted_by: "root".into(),
            deleted_at: "2026-03-01T10:20:30.000Z".into(),
            expires_at: "2026-03-08T10:20:30.000Z".into(),
            warnings: Vec::new(),
        }
    }

    #[test]
    fn entry_is_selected_only_when_it_is_unambiguous() {
        let all = || vec![entry("aaaaaaaa-1", "blog"), entry("bbbbbbbb-1", "blog"), entry("cafe0000-1", "shop")];
        assert_eq!(select(all(), "shop").unwrap().id, "cafe0000-1");
        assert_eq!(select(all(), "bbbbbbbb").unwrap().id, "bbbbbbbb-1");
        let error = select(all(), "blog").unwrap_err();
        assert!(error.advice().contains("aaaaaaaa (deleted 2026-03-01 10:20 UTC), bbbbbbbb"), "{error:?}");
        for mistyped in ["", "cafe", "sho"] {
            assert_eq!(select(all(), mistyped).unwrap_err().code, Code::NotFound, "{mistyped}");
        }
    }
}
