//! The audit log. An entry is written in the transaction of its change, so neither exists without the other.

use std::sync::PoisonError;

use api::controller::{BY, FOR_APP, FOR_KEY};
use rpc_server::serve::Call;
use types::access::Principal;
use types::{ApiError, AppId};

use crate::limits::{READS_EVERY, REFUSALS_EVERY};
use crate::records::change::entry::Remarks;
use crate::records::change::wording::APP;
use crate::records::change::{self, By, Caller, Change};
use crate::records::state::Controller;

/// Record that an authenticated caller was denied. Rate limited, so that a retrying client cannot fill the store.
pub(crate) fn refused(controller: &Controller, by: &Principal, call: &Call, app: Option<AppId>, error: &ApiError) {
    log::warn!(by:% = by.name, request:% = change::request(call), error:% = error; "refused");
    let now = os::clock::now();
    {
        let mut last = controller.refused_at.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some_and(|last| now.since(last) < REFUSALS_EVERY) {
            return;
        }
        *last = Some(now);
    }
    let remarks = Remarks { apps: Vec::from_iter(app), refused: Some(error.message.clone()), ..Remarks::default() };
    keep(controller, &Caller { principal: by.clone(), request: change::request(call) }, &remarks);
}

/// Record a push that the git receiver has refused. Equal ones of a caller count once in ten minutes.
pub(crate) fn refused_push(controller: &Controller, call: &Call, cause: &str) {
    let app = controller.app(call.param(0)).ok().map(|row| row.value.id);
    let code = types::Fault::stamped(cause).map_or("", types::Fault::as_str);
    if !is_repeated(controller, format!("{} push {app:?} {code}", call.by().name)) {
        let remarks =
            Remarks { apps: Vec::from_iter(app), refused: Some(os::text::printable(cause, 300)), ..Remarks::default() };
        let request = format!("git push to {}", os::text::printable(call.param(0), 100));
        keep(controller, &Caller { principal: call.by().clone(), request }, &remarks);
    }
}

/// Record an action on a host, or a request for one. The action is not a store transaction, so the entry is written afterwards; a
/// failure to write it is not reported to the caller.
pub(crate) fn note(controller: &Controller, call: &Call, app: Option<&AppId>, changed: String) {
    note_as(controller, call, app, changed, None);
}

/// The same, with these words in place of the endpoint's phrase.
pub(crate) fn note_as(
    controller: &Controller,
    call: &Call,
    app: Option<&AppId>,
    changed: String,
    action: Option<String>,
) {
    let caller = Caller::of(call);
    log::info!(by:% = call.by().name, request:% = caller.request, app = app.map_or("-", AppId::as_str), changed:% = changed; "done on a host");
    keep(
        controller,
        &caller,
        &Remarks { apps: app.into_iter().cloned().collect(), changed: vec![changed], action, ..Remarks::default() },
    );
}

/// A command in which the values of the app's variables appear as their names.
pub(crate) fn masked(controller: &Controller, app: &AppId, args: &[String]) -> String {
    let release =
        controller.app(app.as_str()).and_then(|app| controller.release_of(&app.value, api::controller::CURRENT));
    let release = release.and_then(|row| super::secrets::open(controller, row.value));
    let all =
        release.iter().flat_map(|release| release.processes.values().map(|process| &process.env).chain([&release.env]));
    let mask = |word: &String| all.clone().fold(word.clone(), |word, env| types::secret::mask(&word, env));
    change::wording::command(&Vec::from_iter(args.iter().map(mask)))
}

/// Record a command that runs in a job.
pub(crate) fn note_command(controller: &Controller, call: &Call, app: &AppId, job: &str, args: &[String]) {
    let remarks = Remarks {
        apps: vec![app.clone()],
        changed: vec![format!("job {job}")],
        details: vec![masked(controller, app, args)],
        authored: vec![("job", job.to_owned(), Some(app.clone()))],
        ..Remarks::default()
    };
    keep(controller, &Caller::of(call), &remarks);
}

/// Record that a response has secrets of an app, such as `all variables`.
///
/// Clients read an app's release for many commands, so equal reads of one caller count once in ten minutes. One with the query
/// `purpose` always counts.
pub(crate) fn read(controller: &Controller, call: &Call, app: &AppId, secret: &str) {
    let has = |name: &str| call.header(name).is_some();
    // The values stay within the cluster if the caller is a system app, a build or an operation.
    let is_root = has(BY) && !has(FOR_KEY) && !has(FOR_APP);
    if !(has("authorization") || has("auth-key") || is_root) {
        return;
    }
    let verb = match call.query("purpose") {
        Some("export") => "exported",
        Some(_) => "read",
        None if is_repeated(controller, format!("{} {app} {secret}", call.by().name)) => return,
        None => "read",
    };
    let action = Some(format!("{verb} {secret} of {APP}"));
    let remarks = Remarks { apps: vec![app.clone()], action, secret: Some(secret.to_owned()), ..Remarks::default() };
    keep(controller, &Caller::of(call), &remarks);
}

fn is_repeated(controller: &Controller, read: String) -> bool {
    let now = os::clock::now();
    let mut recent = controller.reads.lock().unwrap_or_else(PoisonError::into_inner);
    if recent.get(&read).is_some_and(|last| now.since(*last) < READS_EVERY) {
        return true;
    }
    recent.retain(|_, last| now.since(*last) < READS_EVERY);
    recent.insert(read, now);
    false
}

fn keep(controller: &Controller, caller: &Caller, remarks: &Remarks) {
    if let Err(error) = controller.writer.commit(By::Caller(caller), || Ok((Change::noting(remarks.clone()), ()))) {
        log::warn!(request:% = caller.request, error:% = error; "failed to write the audit log");
    }
}
