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
