//! Endpoints that restore a backup into a cluster that had no apps. `operations::restore` restores the objects that were staged.
//!
//! A restore that has failed is resumed by sending everything again.

use api::controller::{BackupHead, BackupObject, ClusterRestore, RestoreRun, Restored};
use api::objects::{APPS, LATEST, RESTORE_RUNS, RESTORES};
use controller_core::validate;
use rpc_server::serve::Call;
use store_client::table::Row;
use types::{ApiError, Code, Fault};

use crate::endpoints::follow;
use crate::operations::restore as operation;
use crate::records::change::Caller;
use crate::records::change::{Change, now_text};
use crate::records::cluster::restore;
use crate::records::ids::new_id;
use crate::records::inputs;
use crate::records::state::Controller;

/// The time after its last object at which a restore that is being staged lapses. It covers the upload of a large layer.
const STAGING_QUIET_MS_MAX: u64 = 6 * 3_600_000;

/// `POST /restores`
pub(crate) fn begin(controller: &Controller, call: &Call, head: &BackupHead) -> Result<ClusterRestore, ApiError> {
    check_caller(call)?;
    let created_at = os::clock::WallTime::parse(&head.created_at)
        .ok_or_else(|| ApiError::invalid("created_at", "must be a time"))?;
    let backup = BackupHead {
        id: new_id(&head.id)?,
        created_at: created_at.to_string(),
        domain: validate::domain(&head.domain)?,
        ..*head
    };
    let (restore, _) = controller.writer.commit(call, || {
        let Some(app) = APPS
            .scan(&controller.store)
            .find(|row| !row.as_ref().is_ok_and(|row| row.value.is_system()))
            .transpose()?
        else {
            let restore = ClusterRestore {
                backup: backup.clone(),
                started_at: now_text(),
                completed_at: None,
                warnings: Vec::new(),
            };
            return Ok((restore::record(&restore), restore));
        };
        let begun = RESTORES.get(&controller.store, &[LATEST])?.filter(|row| row.value.backup.id == backup.id);
        let taken =
            || Fault::ClusterNotEmpty.error(format!("this cluster already has apps, such as {}", app.value.name));
        Ok((Change::new(), begun.ok_or_else(taken)?.value))
    })?;
    Ok(restore)
}

/// `POST /restores/:backup/end`
pub(crate) fn end(controller: &Controller, call: &Call) -> Result<ClusterRestore, ApiError> {
    check_caller(call)?;
    let (row, run) = open_run(controller, call)?;
    let staged = call.number("staged")?;
    if !is_repeated(call, row.as_ref()) && run.deadline_ms.is_some() {
        under_way(controller, call)?;
        let staged = staged.unwrap_or(0);
        check_staged(&run, staged)?;
        put_run(
            controller,
            row.as_ref(),
            &RestoreRun { author: inputs::author(&Caller::of(call)), staged, deadline_ms: None, ..run },
        )?;
    }
    let replaced = || ApiError::new(Code::Conflict, "the restore of another backup has begun");
    let run = follow::until(controller, || {
        let run = RESTORE_RUNS.get(&controller.store, &[LATEST])?.map(|row| row.value);
        let run = run.filter(|run| run.backup == call.param(0)).ok_or_else(replaced)?;
        Ok(run.ended_ms.map(|_| run))
    })?;
    if let Some(error) = run.failure {
        return Err(ApiError { retryable: false, ..error });
    }
    let restore = RESTORES.get(&controller.store, &[LATEST])?.ok_or_else(replaced)?.value;
    Ok(ClusterRestore { warnings: run.warnings, ..restore })
}

/// A caller cannot create keys or tokens that outlast its own credential, and a backup may contain some.
pub(super) fn check_caller(call: &Call) -> Result<(), ApiError> {
    if call.by().ends_ms == 0 {
        return Ok(());
    }
    let text = format!("{} expires, and a backup may bring keys and tokens that do not", call.by().name);
    Err(ApiError::new(Code::Forbidden, text).hint("restore on a host, or with a token that does not expire"))
}

/// Whether a request only follows a restore. It needs no confirmation, since that restore may itself have brought the protected app.
pub(crate) fn only_follows(controller: &Controller, call: &Call) -> Result<bool, ApiError> {
    check_caller(call)?;
    let is_end = call.path().ends_with("/end");
    if !is_end && (call.flag("partial") || call.query("stage").is_none()) {
        return Ok(false);
    }
    let (row, run) = open_run(controller, call)?;
    let is_over = if is_end { is_repeated(call, row.as_ref()) } else { has_completed(controller, call)? };
    Ok(is_over || run.deadline_ms.is_none())
}

/// A client that repeats its last request finds the run, also if that has ended meanwhile.
fn is_repeated(call: &Call, row: Option<&Row<RestoreRun>>) -> bool {
    call.query("staged").is_some()
        && row.is_some_and(|row| row.value.backup == call.param(0) && row.value.deadline_ms.is_none())
}

fn under_way(controller: &Controller, call: &Call) -> Result<ClusterRestore, ApiError> {
    check_caller(call)?;
    let restore = RESTORES.get(&controller.store, &[LATEST])?.map(|row| row.value);
    let restore = restore.filter(|restore| restore.backup.id == call.param(0) && restore.completed_at.is_none());
    restore.ok_or_else(|| ApiError::not_found("unfinished restore of backup", call.param(0)))
}

fn has_completed(controller: &Controller, call: &Call) -> Result<bool, ApiError> {
    let restore = RESTORES.get(&controller.store, &[LATEST])?.map(|row| row.value);
    Ok(restore.is_some_and(|restore| restore.backup.id == call.param(0) && restore.completed_at.is_some()))
}

/// `POST /restores/:backup/objects`
pub(crate) fn object(controller: &Controller, call: &Call, object: &BackupObject) -> Result<Restored, ApiError> {
    if call.flag("partial") {
        check_caller(call)?;
    } else if call.query("stage").is_some() && has_completed(controller, call)? {
        // The restore of an earlier client has ended while this one was sending.
        return Ok(Restored::default());
    } else {
        under_way(controller, call)?;
    }
    match call.number("stage")?.filter(|_| !call.flag("partial")) {
        Some(number) => stage(controller, call, number, object).map(|()| Restored::default()),
        None => crate::changes::restore::object(controller, &Caller::of(call), object),
    }
}

/// The stored record, and the open run of this backup: that record's, or a new one.
fn open_run(controller: &Controller, call: &Call) -> Result<(Option<Row<RestoreRun>>, RestoreRun), ApiError> {
    let row = RESTORE_RUNS.get(&controller.store, &[LATEST])?;
    let open = row.as_ref().map(|row| &row.value).filter(|run| run.backup == call.param(0) && run.ended_ms.is_none());
    let run = open.cloned().unwrap_or_else(|| RestoreRun {
        backup: call.param(0).to_owned(),
        author: inputs::author(&Caller::of(call)),
        input: inputs::new_id(),
        staged: 0,
        restored: 0,
        deadline_ms: Some(0),
        warnings: Vec::new(),
        failure: None,
        ended_ms: None,
    });
    Ok((row, run))
}

fn put_run(controller: &Controller, earlier: Option<&Row<RestoreRun>>, run: &RestoreRun) -> Result<(), ApiError> {
    match operation::put(controller, earlier, run)? {
        true => Ok(()),
        false => Err(ApiError::retryable(Code::Conflict, "another client is restoring too").hint("try again")),
    }
}

fn check_staged(run: &RestoreRun, count: u64) -> Result<(), ApiError> {
    if count > run.staged {
        let text = format!("the restore has lapsed, or object {} was not sent", run.staged);
        return Err(ApiError::new(Code::Conflict, text).hint("run the command again"));
    }
    Ok(())
}

fn stage(controller: &Controller, call: &Call, number: u64, object: &BackupObject) -> Result<(), ApiError> {
    let (row, mut run) = open_run(controller, call)?;
    // An earlier client has staged them all.
    if run.deadline_ms.is_none() {
        return Ok(());
    }
    check_staged(&run, number)?;
    inputs::put(controller, &run.input, number, object)?;
    run.staged = run.staged.max(number + 1);
    run.deadline_ms = Some(os::clock::wall().unix_millis() + STAGING_QUIET_MS_MAX);
    put_run(controller, row.as_ref(), &run)
}
