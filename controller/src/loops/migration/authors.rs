//! Finds the authors of tasks, routes, jobs, database logins and grants that earlier versions recorded only in the audit log.

use api::controller::AuditEntry;
use api::objects::{AUDIT, AUTHORS_SETTING, SETTINGS, Setting, TOKEN_NAMES};
use api::users::Trace;
use store_client::{Repeat, StoreClient, Txn};
use types::ApiError;

use crate::records::change::{By, Change, author, wording};
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::traces::{self, Location};
use crate::records::users::{self, scopes, sign_in};

/// Search the log once, after the last controller of an earlier version has ended.
pub(super) fn trace(controller: &Controller) -> Result<(), ApiError> {
    let store = &controller.store;
    if SETTINGS.get(store, &[AUTHORS_SETTING])?.is_some() || hosts::need_visitors(controller, "authors").is_err() {
        return Ok(());
    }
    for row in AUDIT.scan(store) {
        let entry = row?.value;
        for trace in objects(store, &entry)? {
            let Some(place) = Location::of(store, trace.app.as_ref())? else { continue };
            if let (Some(_), Some(holder)) = (place.find(store, &trace)?, holder(store, &entry)?) {
                store.txn(author::put(Txn::new(), &holder, &trace), Repeat::Harmless)?;
            }
        }
    }
    let finish = || {
        let change =
            Change::new().with(|txn| SETTINGS.put_in(txn, &[AUTHORS_SETTING], &Setting { value: "yes".to_owned() }));
        // An earlier `domain set` has moved the sign-in away from the passkeys.
        Ok((sign_in::keep_host(controller, change, &controller.domain()?)?, ()))
    };
    controller.writer.commit(By::Platform, finish).map(drop)
}

fn holder(store: &StoreClient, entry: &AuditEntry) -> Result<Option<String>, ApiError> {
    Ok(match (&entry.user, entry.by.strip_prefix("token ")) {
        (Some(name), _) => users::named(store, name)?.map(|user| user.id.to_string()),
        (None, Some(name)) => TOKEN_NAMES.get(store, &[name])?.map(|row| row.value.to_string()),
        (None, None) => None,
    })
}

/// The wording of those versions is fixed, and nothing else names a login or a role.
fn objects(store: &StoreClient, entry: &AuditEntry) -> Result<Vec<Trace>, ApiError> {
    let endpoint = wording::declaration(&entry.request).map_or("", |declared| declared.entry.name);
    let words = Vec::from_iter(entry.action.split([' ', ',']));
    let mut found = Vec::new();
    let mut add = |kind: &str, object: &str, app| {
        found.push(Trace {
            kind: kind.to_owned(),
            object: object.to_owned(),
            app,
            app_name: None,
            at: entry.at.clone(),
        });
    };
    for (kind, id) in entry.changed.iter().filter_map(|changed| changed.split_once(' ')) {
        match (kind, endpoint, words.as_slice()) {
            ("task", "TASK_SET" | "COMPOSE_UP" | "DECLARED_SET", _)
            | ("route", "ROUTE_CREATE", _)
            | ("job", "JOB_RUN", _) => {
                add(kind, id, entry.app.clone());
            }
            ("datastore", _, ["added", "the", "login", name, ..]) => add("database_login", name, id.parse().ok()),
            ("user", _, ["gave", name, "the", "role", role, "for", named @ ..]) => {
                let Some(user) = users::named(store, name)? else { continue };
                for binding in user.roles.iter().filter(|binding| binding.role.as_str() == *role) {
                    let scope = scopes::name(store, &binding.scope)?;
                    if scope.map_or(named == ["all", "apps"], |scope| named.contains(&scope.as_str())) {
                        add("grant", &traces::of_grant(&user, binding), None);
                    }
                }
            }
            _ => {}
        }
    }
    Ok(found)
}
