//! The pages of the team's credentials, and of the user's own.

use std::collections::BTreeMap;

use api::controller::{self as endpoints, CURRENT};
use serde_json::{Value, json};
use types::ApiError;
use types::access::{Ownership, Role};

use crate::request::{Request, optional};

/// The tokens and keys for which `is_shown` holds, with the names of their apps.
fn credentials(request: &Request<'_>, is_shown: impl Fn(&Ownership) -> bool) -> Result<Value, ApiError> {
    let mut tokens = request.api.call(&endpoints::TOKENS, &[], &())?;
    let mut keys = request.api.call(&endpoints::KEYS, &[], &())?;
    tokens.retain(|token| is_shown(&token.ownership));
    keys.retain(|key| is_shown(&key.ownership));
    let grants = tokens.iter().map(|token| &token.grant).chain(keys.iter().map(|key| &key.grant));
    let mut names = BTreeMap::new();
    for id in grants.chain([&request.user.grant]).flat_map(|grant| grant.parts().flat_map(|(_, apps)| apps)) {
        if !names.contains_key(id) {
            names.insert(id, optional(request.api.call(&endpoints::APP, &[id.as_str()], &()))?.map(|app| app.name));
        }
    }
    Ok(json!({ "names": names, "tokens": tokens, "keys": keys }))
}

pub(super) fn access(request: &Request<'_>) -> Result<Value, ApiError> {
    let mut data = credentials(request, |ownership| ownership.user_id.is_none())?;
    data["oidc"] =
        json!(request.has_role(Role::ClusterAdmin).then(|| request.get(&endpoints::OIDC, &[], &[])).transpose()?);
    Ok(data)
}

pub(super) fn account(request: &Request<'_>) -> Result<Value, ApiError> {
    let (own, credential) = (&request.user.ownership, &request.user.credential);
    let mut data = credentials(request, |other| match &own.user_id {
        Some(_) => other.user_id == own.user_id,
        None => other.parent_token.is_some() && [credential, &own.parent_token].contains(&&other.parent_token),
    })?;
    data["issuer"] = json!(request.api.call(&endpoints::SIGN_IN_OPTIONS, &[], &())?.oidc_issuer);
    data["person"] = json!(optional(request.get(&endpoints::USER, &[CURRENT], &[]))?);
    Ok(data)
}
