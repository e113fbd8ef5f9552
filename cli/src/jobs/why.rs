//! `why`: the scheduler's decisions about a job.

use std::collections::BTreeSet;

use anyhow::Result;
use api::controller::{self as endpoints, Decision, Job};
use clap::Args;
use rpc::Client;
use stdx::IntoTree as _;
use types::{ApiError, AppId};

use crate::help::explain::advise;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Why {
    /// Job id or a prefix of it, or a process type: TYPE or APP/TYPE
    job: String,
}

pub(crate) fn why(context: &Context, args: &Why) -> Result<()> {
    let decisions = decisions(context, &context.controller()?, &args.job)?;
    if context.format == Format::Json {
        return term::json(&decisions);
    }
    let at = |one: &Decision| if one.at_ms == 0 { "-".to_owned() } else { format!("{} ago", term::age(one.at_ms)) };
    let rows: Vec<Vec<String>> = decisions.iter().map(|one| vec![at(one), one.job.clone(), one.what.clone()]).collect();
    term::table(&["WHEN", "JOB", "WHAT, AND WHY"], &rows);
    advise(decisions.iter().map(|one| one.what.as_str()));
    Ok(())
}

fn decisions(context: &Context, controller: &Client, typed: &str) -> Result<Vec<Decision>> {
    let ask = |app: &str, job: &str| controller.call(&endpoints::JOB_WHY, &[app, job], &());
    // `status` names APP/TYPE.
    if let Some((app, job)) = typed.split_once('/') {
        return Ok(ask(app, job)?);
    }
    let own = context.app_name().ok();
    let missing = match own.as_deref().map(|app| ask(app, typed)) {
        Some(Ok(found)) => return Ok(found),
        Some(Err(error)) if !error.is_not_found() => return Err(error.into()),
        Some(Err(error)) => ApiError::from(error),
        None => ApiError::not_found("job", typed).hint("for a job that has ended, name its app with --app"),
    };
    // An id is of one job whatever its app; a process type may be any app's as long as none is meant.
    let id = typed.rsplit('.').next().filter(|id| !id.is_empty());
    let is_meant = |job: &Job| {
        let is_it = id.is_some_and(|id| job.uuid.starts_with(id) || job.id.as_str() == id);
        is_it || (own.is_none() && job.process_type.as_str() == typed)
    };
    let active = controller.call(&endpoints::ACTIVE_JOBS, &[], &())?;
    let apps: BTreeSet<AppId> = active.into_iter().filter(is_meant).map(|job| job.app).into_set();
    let mut found = Vec::new();
    for app in apps {
        found.extend(ask(app.as_str(), typed)?);
    }
    if found.is_empty() { Err(missing.into()) } else { Ok(found) }
}
