//! `pg dump` and `logs` of a datastore's member on this host, while the store has no quorum.

use std::process::ExitCode;

use anyhow::{Result, bail};
use api::objects::{PROVIDERS, RESOURCES};
use types::datastore::{Kind, View};
use types::{ApiError, Fault};

use crate::data::resource;
use crate::jobs::exec::Running;
use crate::jobs::local::LocalApp;
use crate::jobs::{log, run};
use crate::support::context::Context;
use crate::support::term;

/// The app's datastore of this kind that `--resource` selects.
fn find(local: &LocalApp, kind: Kind, which: Option<&str>) -> Result<View> {
    let name = kind.as_str();
    let providers = PROVIDERS.list(&local.store, &[])?.0.into_iter().map(|row| row.value);
    let providers = Vec::from_iter(providers.filter(|provider| provider.built_in() == Some(kind)));
    let mut all = RESOURCES.select(&local.store, |row| Some(row.value))?;
    all.retain(|one| one.apps.contains(&local.app.id) && providers.iter().any(|provider| provider.id == one.provider));
    if all.is_empty() {
        bail!(ApiError {
            message: format!("{} has no {name}", local.app.name),
            ..ApiError::not_found("resource", name)
        });
    }
    let by = |text| resource::one_of(all.clone(), &providers, text);
    let resource = by(which.unwrap_or(kind.engine().variable_prefix)).or_else(|_| by(which.unwrap_or(name)))?;
    let id = resource.id.as_str();
    Ok(api::datastore::view(&local.store, id)?.ok_or_else(|| ApiError::not_found("datastore", id))?)
}

/// Print the logs of the members on this host. Returns `None` if there is a quorum.
pub(crate) fn logs(context: &Context, kind: Kind, which: Option<&str>, args: &log::Log) -> Result<Option<ExitCode>> {
    let Some(local) = &LocalApp::without_quorum(context)? else { return Ok(None) };
    log::show_local(context, local, &find(local, kind, which)?.wanted.app, args)?;
    Ok(Some(ExitCode::SUCCESS))
}

/// Run `pg_dump` with further `args` inside the most complete member on this host. Returns `None` if there is a quorum.
pub(crate) fn dump(context: &Context, which: Option<&str>, args: &[String]) -> Result<Option<ExitCode>> {
    let Some(local) = &LocalApp::without_quorum(context)? else { return Ok(None) };
    if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
        bail!(Fault::Validation.error("a dump is not for a terminal").hint("slipway pg dump > FILE"));
    }
    let View { wanted, state, .. } = find(local, Kind::Postgres, which)?;
    let complete = Vec::from_iter(state.iter().flat_map(|state| [Some(state.primary), state.sync]).flatten());
    let members = local.jobs_of(&wanted.app)?.into_iter().filter(|job| !job.status.state.is_down());
    let ranked = members.filter_map(|job| {
        let slot = api::datastore::slot_of(&job.spec.process_type)?;
        Some((complete.iter().position(|member| member.seat == slot).unwrap_or(usize::MAX), job.id))
    });
    let (rank, job) = ranked.min().ok_or_else(|| local.not_here(&format!("member of {}", wanted.name)))?;
    if rank == usize::MAX {
        term::note("the member on this host is an asynchronous standby, so the dump may lack the latest commits");
    }
    let script = ["bash", "-ec", include_str!("local/dump.sh"), "bash"].map(str::to_owned);
    let program = Running::local(local, job).start([&script, args].concat(), false)?;
    Ok(Some(run::code(run::stay_with(program.stream, program.early.into_inner(), false, run::Input::Closed)?)))
}
