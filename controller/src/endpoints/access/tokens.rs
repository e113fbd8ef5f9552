//! Creates, lists and revokes tokens.

use api::controller::{Deleted, Holdings, MadeToken, NewToken, RevokedToken, Whoami};
use api::indexes::TOKENS_BY_HOLDER;
use api::objects::{TOKEN_NAMES, TOKENS, TokenRecord, USED};
use os::clock::WallTime;
use rpc_server::serve::Call;
use store_client::StoreClient;
use types::access::{Grant, METRICS_SCOPE, Ownership, Principal, Role, Token};
use types::{ApiError, Code, KeyId};

use super::bearer::MARK;
use super::delegation::{self, Reach};
use super::holdings;
use crate::changes::credentials::tokens::{add, check_name, full_limit};
use crate::changes::credentials::{name_key, remove_token};
use crate::limits::OWNED_CREDENTIALS_MAX;
use crate::records::change::{Change, now_text};
use crate::records::credentials::{self, is_expired_token};
use crate::records::ids::digest;
use crate::records::index::Lookup;
use crate::records::permissions;
use crate::records::state::Controller;

/// The permissions of a metrics token. It is the team's, because monitoring must not end when somebody leaves.
fn metrics_grant(by: &Principal, new: &NewToken) -> Result<(Grant, Ownership), ApiError> {
    permissions::need_cluster_admin(by, "a metrics token")?;
    if new.role != Role::AppRead || new.apps.len() > 1 {
        return Err(ApiError::invalid(
            "apps",
            &format!("may name {METRICS_SCOPE} only alone, and with the role app-read"),
        ));
    }
    Ok((
        Grant::metrics(),
        Ownership { is_service: new.service || by.origin.ownership.user_id.is_some(), ..Ownership::default() },
    ))
}

/// The record of a new token, and its secret.
pub(super) fn draft(
    created_by: String,
    name: &str,
    (grant, ownership): (Grant, Ownership),
    end: Option<WallTime>,
) -> (TokenRecord, MadeToken) {
    let id = KeyId::parse(&os::entropy::uuid()[..8]).expect("hexadecimal digits are an id");
    let random = os::entropy::secret();
    let secret = format!("{MARK}{id}_{random}");
    let token = Token {
        id,
        name: name.to_owned(),
        grant,
        ownership,
        created_at: Some(now_text()),
        created_by,
        expires_at: end.map(|end| end.to_string()),
        last_used_at: None,
    };
    let record =
        TokenRecord { token: token.clone(), proof: digest(&random), expires_ms: end.map_or(0, WallTime::unix_millis) };
    (record, MadeToken { token, secret })
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewToken) -> Result<MadeToken, ApiError> {
    check_name(&new.name)?;
    let by = call.by();
    let end = delegation::end(by, new.expires_in_s)?;
    let planned = match new.apps.iter().any(|app| app == METRICS_SCOPE) {
        true => metrics_grant(by, new)?,
        false => delegation::plan(controller, by, (new.role, &new.apps), new.service)?,
    };
    let (record, made) = draft(delegation::creator(&controller.store, by)?, &new.name, planned, end);
    while !controller.writer.commit(call, || add_or_make_room(&controller.store, &record))?.0 {}
    Ok(made)
}

/// The change that adds a token, and true; or one that removes an expired token that is in its way, and false.
pub(super) fn add_or_make_room(store: &StoreClient, record: &TokenRecord) -> Result<(Change, bool), ApiError> {
    let (token, now) = (&record.token, os::clock::wall());
    let name = &token.name;
    if let Some(id) = TOKEN_NAMES.get(store, &[&name_key(&token.ownership, name)])? {
        let named = TOKENS.get(store, &[id.value.as_str()])?.filter(|row| is_expired_token(&row.value, now));
        let error = ApiError::new(Code::ObjectExists, format!("token {name} already exists"));
        let hint = format!("choose another name, or remove it first: slipway token remove {name}");
        return Ok((remove_token(Change::new(), &named.ok_or_else(|| error.hint(hint))?.value), false));
    }
    let Some((key, max)) = full_limit(store, token)? else { return Ok((add(record), true)) };
    let Some(expired) =
        Lookup::new(store, &TOKENS, &TOKENS_BY_HOLDER)?.find(&key, |row| Ok(is_expired_token(&row.value, now)))?
    else {
        let whose = match token.grant.apps.is_empty() {
            _ if max == OWNED_CREDENTIALS_MAX => "of this owner",
            true => "with this scope",
            false => "for this app",
        };
        let error = ApiError::new(Code::OverLimit, format!("there are {max} tokens {whose} already"));
        return Err(error.hint("remove unused tokens: `slipway token list` shows when each was last used"));
    };
    Ok((remove_token(Change::new(), &expired.value), false))
}

fn reachable(store: &StoreClient, by: &Principal) -> Result<Vec<TokenRecord>, ApiError> {
    let reach = Reach::of(store, by)?;
    let records = reach.candidates(store, &TOKENS, &TOKENS_BY_HOLDER)?.into_iter().map(|row| row.value);
    Ok(records.filter(|record| reach.has(&record.token.grant, &record.token.ownership)).collect())
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Token>, ApiError> {
    let store = &controller.store;
    let shown = |record: TokenRecord| {
        let grant = credentials::shown(credentials::of_token(store, &record), &record.token.grant)?;
        Ok(Token { grant, last_used_at: last_used(store, &record.token.id)?, ..record.token })
    };
    reachable(store, call.by())?.into_iter().map(shown).collect()
}

/// The time of the last use of a key or token, to some minutes.
pub(super) fn last_used(store: &StoreClient, id: &KeyId) -> Result<Option<String>, ApiError> {
    Ok(USED.get(store, &[id.as_str()])?.map(|row| WallTime::from_unix_millis(row.value).to_string()))
}

/// The token that a caller means: its own of that name, the team's, the one with that id, or the only other one of that name.
pub(super) fn find(store: &StoreClient, by: &Principal, text: &str) -> Result<TokenRecord, ApiError> {
    let missing = || ApiError::not_found("token", text);
    if text.contains('/') {
        return Err(missing());
    }
    let reach = Reach::of(store, by)?;
    let mut ids = Vec::new();
    for key in [name_key(&by.origin.ownership, text), text.to_owned()] {
        ids.extend(TOKEN_NAMES.get(store, &[&key])?.map(|row| row.value.to_string()));
    }
    for id in ids.iter().map(String::as_str).chain([text]) {
        let record = TOKENS.get(store, &[id])?.map(|row| row.value);
        if let Some(record) = record.filter(|record| reach.has(&record.token.grant, &record.token.ownership)) {
            return Ok(record);
        }
    }
    let mut named = reachable(store, by)?.into_iter().filter(|record| record.token.name == text);
    match (named.next(), named.next()) {
        (Some(_), Some(_)) => Err(ApiError::new(Code::Conflict, format!("several users have a token {text}"))
            .hint("give its id, which `slipway user show NAME` lists")),
        (only, _) => only.ok_or_else(missing),
    }
}

/// `DELETE /tokens/:token`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<RevokedToken, ApiError> {
    let (store, by) = (&controller.store, call.by());
    let token = find(store, by, call.param(0))?.token;
    let mut remaining = holdings::of_token(store, &Reach::of(store, by)?, &token)?;
    let is_ended =
        |ownership: &Ownership| call.flag("descendants") || ownership.parent_token.as_ref() == Some(&token.id);
    let revoked = Holdings {
        tokens: remaining.tokens.extract_if(.., |other| is_ended(&other.ownership)).collect(),
        keys: remaining.keys.extract_if(.., |other| is_ended(&other.ownership)).collect(),
        ..Holdings::default()
    };
    // The token goes last, so that an interrupted request can be repeated.
    holdings::revoke(controller, call, &revoked)?;
    let deleted = Deleted { id: token.id.to_string(), ..Deleted::default() };
    holdings::revoke(controller, call, &Holdings { tokens: vec![token], ..Holdings::default() })?;
    Ok(RevokedToken { deleted, revoked, remaining })
}

pub(crate) fn whoami(call: &Call) -> Whoami {
    let Principal { name, grant, ends_ms, origin } = call.by().clone();
    let time = |millis| WallTime::from_unix_millis(millis).to_string();
    Whoami {
        name,
        grant,
        expires_at: (ends_ms > 0).then(|| time(ends_ms)),
        ownership: origin.ownership,
        credential: origin.credential,
        is_person: origin.is_person,
        lapses_at: origin.lapses_ms.map(time),
    }
}
