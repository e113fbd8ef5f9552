//! Creates, lists and revokes tokens. A token can create others with at most its own permissions.

use api::controller::{Deleted, MadeToken, NewToken, Whoami};
use api::indexes::{TOKENS_BY_HOLDER, holder};
use api::objects::{TOKEN_NAMES, TOKENS, TokenRecord, USED};
use os::clock::WallTime;
use rpc_server::serve::Call;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::StoreClient;
use store_client::index::Index;
use store_client::table::{Row, Table};
use types::access::{Grant, METRICS_SCOPE, Principal, Role, Token};
use types::{ApiError, Code, Fault, KeyId};

use crate::changes::credentials::{is_expired_token, remove_token};
use crate::endpoints::access;
use crate::limits::{TOKEN_LASTS_MAX, TOKEN_NAME_CHARS_MAX, TOKENS_MAX};
use crate::records::change::{Change, json, now_text};
use crate::records::index::Lookup;
use crate::records::permissions;
use crate::records::state::Controller;

/// The grant for the given app names. It cannot exceed the caller's own.
pub(crate) fn grant(controller: &Controller, call: &Call, role: Role, apps: &[String]) -> Result<Grant, ApiError> {
    let by = call.by();
    let mut granted = Grant::new(role, []);
    for name in apps {
        let app = controller.app(name)?.value;
        permissions::check(by, Role::AppRead, &app, name)?;
        if app.is_system() {
            return Err(ApiError::invalid("apps", &format!("names {name}, a part of the platform"))
                .hint("system apps require the role cluster-admin"));
        }
        granted.apps.insert(app.id);
    }
    if role == Role::ClusterAdmin && !apps.is_empty() {
        return Err(ApiError::invalid("apps", "must be absent for the role cluster-admin, which covers all apps"));
    }
    if apps.is_empty() && role != Role::ClusterAdmin {
        granted.apps.clone_from(&by.grant.apps);
    }
    if by.grant.includes(&granted) {
        return Ok(granted);
    }
    let text = format!("{} has the role {} and cannot grant {role}", by.name, by.grant.role);
    Err(Fault::RoleTooSmall.error(text).hint("ask somebody who has that role"))
}

fn metrics_grant(call: &Call, new: &NewToken) -> Result<Grant, ApiError> {
    permissions::need_cluster_admin(call.by(), "a metrics token")?;
    if new.role != Role::AppRead || new.apps.len() > 1 {
        return Err(ApiError::invalid(
            "apps",
            &format!("may name {METRICS_SCOPE} only alone, and with the role app-read"),
        ));
    }
    Ok(Grant::metrics())
}

pub(crate) fn check_name(name: &str) -> Result<(), ApiError> {
    let fits = !name.is_empty() && name.chars().count() <= TOKEN_NAME_CHARS_MAX;
    let plain = name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | '@'));
    match fits && plain {
        true => Ok(()),
        false => Err(ApiError::invalid(
            "name",
            &format!("must be 1 to {TOKEN_NAME_CHARS_MAX} letters, digits, -, _, . or @"),
        )),
    }
}

/// The expiry time of a new token or key with this lifetime in seconds, if any. It cannot outlast the caller's own credential.
pub(crate) fn end(by: &Principal, expires_in_s: Option<u64>) -> Result<Option<WallTime>, ApiError> {
    if expires_in_s.is_some_and(|seconds| seconds == 0 || seconds > TOKEN_LASTS_MAX.as_secs()) {
        return Err(ApiError::invalid("expires_in_s", &format!("must be 1 to {}", TOKEN_LASTS_MAX.as_secs())));
    }
    let now = os::clock::wall().unix_millis();
    let asked = expires_in_s.map(|seconds| now + seconds * 1000);
    let makers = Some(by.ends_ms).filter(|end| *end > 0);
    Ok(asked.into_iter().chain(makers).min().map(WallTime::from_unix_millis))
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewToken) -> Result<MadeToken, ApiError> {
    check_name(&new.name)?;
    let end = end(call.by(), new.expires_in_s)?;
    let is_metrics = new.apps.iter().any(|app| app == METRICS_SCOPE);
    let grant = if is_metrics { metrics_grant(call, new)? } else { grant(controller, call, new.role, &new.apps)? };
    let id = KeyId::parse(&os::entropy::uuid()[..8]).expect("hexadecimal digits are an id");
    let (secret, proof) = access::new_secret(&id);
    let token = Token {
        id: id.clone(),
        name: new.name.clone(),
        grant,
        created_at: Some(now_text()),
        created_by: call.by().name.clone(),
        expires_at: end.map(|end| end.to_string()),
        last_used_at: None,
    };
    let record = TokenRecord { token: token.clone(), proof, expires_ms: end.map_or(0, WallTime::unix_millis) };
    while !controller.writer.commit(call, || add_or_make_room(&controller.store, &record))?.0 {}
    Ok(MadeToken { token, secret })
}

/// The change that adds a token, and true; or one that removes an expired token that is in its way, and false.
fn add_or_make_room(store: &StoreClient, record: &TokenRecord) -> Result<(Change, bool), ApiError> {
    let (name, now) = (&record.token.name, os::clock::wall());
    if let Some(id) = TOKEN_NAMES.get(store, &[name])? {
        let named = TOKENS.get(store, &[id.value.as_str()])?.filter(|row| is_expired_token(&row.value, now));
        let error = ApiError::new(Code::ObjectExists, format!("token {name} already exists"));
        let hint = format!("choose another name, or remove it first: slipway token remove {name}");
        return Ok((remove_token(Change::new(), &named.ok_or_else(|| error.hint(hint))?.value), false));
    }
    let (by_holder, holder) = (Lookup::new(store, &TOKENS, &TOKENS_BY_HOLDER)?, holder(&record.token.grant));
    if by_holder.entries(&[&holder])?.len() < TOKENS_MAX {
        return Ok((add(record), true));
    }
    let Some(expired) = by_holder.find(&holder, |row| Ok(is_expired_token(&row.value, now)))? else {
        let whose = if record.token.grant.apps.is_empty() { "with this scope" } else { "for this app" };
        let error = ApiError::new(Code::OverLimit, format!("there are {TOKENS_MAX} tokens {whose} already"));
        return Err(error.hint("remove unused tokens: `slipway token list` shows when each was last used"));
    };
    Ok((remove_token(Change::new(), &expired.value), false))
}

/// The number of tokens that count against the same limit as one with this grant.
pub(crate) fn count_beside(store: &StoreClient, grant: &Grant) -> Result<usize, ApiError> {
    Ok(Lookup::new(store, &TOKENS, &TOKENS_BY_HOLDER)?.entries(&[holder(grant)])?.len())
}

/// The rows of a table of credentials that may be within `grant`, newest first.
pub(super) fn candidates<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    by_holder: &Index<T>,
    grant: &Grant,
) -> Result<Vec<Row<T>>, ApiError> {
    let mut rows = match grant.apps.is_empty() || grant.role == Role::ClusterAdmin {
        true => table.select(store, Some)?,
        false => {
            Lookup::new(store, table, by_holder)?.rows(&Vec::from_iter(grant.apps.iter().map(|app| app.as_str())))?
        }
    };
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows)
}

/// The change that adds a token and gives it its name.
pub(crate) fn add(record: &TokenRecord) -> Change {
    let (token, id) = (&record.token, record.token.id.as_str());
    Change::new()
        .with(|txn| TOKENS.put_in(txn.if_absent(&TOKENS.key(&[id])), &[id], record))
        .with(|txn| TOKEN_NAMES.put_in(txn, &[&token.name], &token.id))
        .tell(None, "token", id, json(token))
}

/// List only the tokens that the caller could have created.
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Token>, ApiError> {
    let rows = candidates(&controller.store, &TOKENS, &TOKENS_BY_HOLDER, &call.by().grant)?;
    let mut tokens = Vec::new();
    for row in rows {
        let mut token = row.value.token;
        if call.by().grant.includes(&token.grant) {
            token.last_used_at = last_used(controller, &token.id)?;
            tokens.push(token);
        }
    }
    Ok(tokens)
}

/// When a key or token was last used, to some minutes.
pub(crate) fn last_used(controller: &Controller, id: &KeyId) -> Result<Option<String>, ApiError> {
    let row = USED.get(&controller.store, &[id.as_str()])?;
    Ok(row.map(|row| WallTime::from_unix_millis(row.value).to_string()))
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let text = call.param(0);
    let (id, _) = controller.writer.commit(call, || {
        let missing = || ApiError::not_found("token", text);
        if text.contains('/') {
            return Err(missing());
        }
        let named = TOKEN_NAMES.get(&controller.store, &[text])?.map(|row| row.value.to_string());
        let id = named.unwrap_or_else(|| text.to_owned());
        let row = TOKENS.get(&controller.store, &[&id])?;
        let row = row.filter(|row| call.by().grant.includes(&row.value.token.grant)).ok_or_else(missing)?;
        Ok((remove_token(Change::new(), &row.value), id))
    })?;
    Ok(Deleted { id, ..Deleted::default() })
}

pub(crate) fn whoami(call: &Call) -> Whoami {
    let by = call.by();
    let expires_at = (by.ends_ms > 0).then(|| WallTime::from_unix_millis(by.ends_ms).to_string());
    Whoami { name: by.name.clone(), grant: by.grant.clone(), expires_at }
}
