//! Decides which tokens and keys a caller can create, whose they are, and which it can see and remove.

use api::indexes::owner;
use api::objects::TOKENS;
use os::clock::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::StoreClient;
use store_client::index::Index;
use store_client::table::{Row, Table};
use types::access::{Grant, Guarded as _, Ownership, Principal, Role};
use types::{ApiError, Fault};

use crate::limits::TOKEN_LASTS_MAX;
use crate::records::change::author::first_user;
use crate::records::index::Lookup;
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::state::Controller;
use crate::records::users::scopes;

/// The ownership of the caller's own credentials: its user, or else the token that they end with.
pub(super) fn own(by: &Principal) -> Ownership {
    let Ownership { user_id, user, parent_token, .. } = by.origin.ownership.clone();
    let token = by.origin.credential.clone().filter(|_| user_id.is_none() && !by.origin.is_person);
    Ownership { user_id, user, parent_token: parent_token.or(token), ..Ownership::default() }
}

/// The permissions and the owner of a new token or key. The permissions cannot exceed the caller's.
///
/// A user's credential is their own, unless it is for a service. That of a token is the team's if the token is an admin's, and
/// otherwise ends with the token.
pub(super) fn plan(
    controller: &Controller,
    by: &Principal,
    (role, names): (Role, &[String]),
    is_service: bool,
) -> Result<(Grant, Ownership), ApiError> {
    let store = &controller.store;
    let mut apps = Vec::new();
    for name in names {
        apps.extend(scopes::find(store, by, name)?.1);
    }
    scopes::check_role(store, role, names)?;
    if names.is_empty() && !is_service && by.origin.ownership.role_max >= Some(role) {
        return Ok((by.grant.capped(role), Ownership { role_max: Some(role), ..own(by) }));
    }
    let within = |own: &Grant| match names.is_empty() {
        true => (own.role >= role).then(|| own.at_least(role).capped(role)),
        false => apps
            .iter()
            .all(|app| own.allows(role, app))
            .then(|| Grant::new(role, apps.iter().map(|app| app.id.clone()))),
    };
    let Some(grant) = within(&by.grant) else {
        let text = format!("{} has the role {} and cannot grant {role}", by.name, by.grant.role);
        let is_elsewhere = by.grant.role >= role;
        let text =
            if is_elsewhere { format!("{} lacks the role {role} for some of these apps", by.name) } else { text };
        return Err(Fault::RoleTooSmall.error(text).hint("ask somebody who has that role"));
    };
    let is_owned = by.origin.ownership.user_id.is_some() || by.origin.ownership.parent_token.is_some();
    let administered = Some(by.grant.at_least(Role::AppAdmin)).filter(|own| own.role >= Role::AppAdmin);
    let mut for_team = administered.as_ref().and_then(within);
    // A contractor administers their previews, and must not keep that beyond their own access.
    for id in for_team.clone().filter(|_| is_owned).iter().flat_map(|grant| &grant.apps) {
        let is_restricted = find_app_by_id(store, id)?.is_some_and(|row| row.value.is_restricted());
        for_team.take_if(|_| is_restricted);
    }
    match for_team {
        Some(grant) if is_service || !is_owned => Ok((grant, Ownership { is_service, ..Ownership::default() })),
        _ if !is_service && owner(&own(by)).is_some() => Ok((grant, own(by))),
        _ => Err(Fault::RoleTooSmall
            .error(format!("a credential for the team needs the role app-admin, which {} lacks for it", by.name))),
    }
}

/// The `created_by` of a new token or key. A token of the team passes on the name of the user from whom it descends.
pub(super) fn creator(store: &StoreClient, by: &Principal) -> Result<String, ApiError> {
    let id = by.origin.credential.as_ref().filter(|_| by.name.starts_with("token "));
    let token = id.map(|id| TOKENS.get(store, &[id.as_str()])).transpose()?.flatten();
    Ok(match token.as_ref().and_then(|row| first_user(&row.value.token.created_by)) {
        Some(user) => format!("{} (from user {user})", by.name),
        None => by.name.clone(),
    })
}

/// The expiry time of a new token or key with this lifetime in seconds, if any. It cannot outlast the caller's own credential.
pub(super) fn end(by: &Principal, expires_in_s: Option<u64>) -> Result<Option<WallTime>, ApiError> {
    if expires_in_s.is_some_and(|seconds| seconds == 0 || seconds > TOKEN_LASTS_MAX.as_secs()) {
        return Err(ApiError::invalid("expires_in_s", &format!("must be 1 to {}", TOKEN_LASTS_MAX.as_secs())));
    }
    let now = os::clock::wall().unix_millis();
    let asked = expires_in_s.map(|seconds| now + seconds * 1000);
    let makers = Some(by.ends_ms).filter(|end| *end > 0);
    Ok(asked.into_iter().chain(makers).min().map(WallTime::from_unix_millis))
}

/// Refuse a caller that expires, for a role that does not.
pub(super) fn check_lasting(by: &Principal) -> Result<(), ApiError> {
    if by.ends_ms == 0 {
        return Ok(());
    }
    let error =
        ApiError::new(types::Code::Forbidden, format!("{} expires, and the roles that it would give do not", by.name));
    Err(error.hint("give them on a host, or with a token that does not expire"))
}

/// The credentials that a caller can see and remove.
pub(super) struct Reach<'a> {
    by: &'a Principal,
    /// The caller's permissions, with the ids of previews.
    grant: Grant,
    own: Option<String>,
}

impl<'a> Reach<'a> {
    pub(super) fn of(store: &StoreClient, by: &'a Principal) -> Result<Reach<'a>, ApiError> {
        Ok(Reach { by, grant: permissions::with_previews(store, &by.grant)?, own: owner(&own(by)) })
    }

    /// A credential with fewer permissions than its owner, such as an agent's, does not reach the owner's others.
    pub(super) fn has(&self, grant: &Grant, ownership: &Ownership) -> bool {
        let (own_max, is_own) = (self.by.origin.ownership.role_max, self.own.is_some() && self.own == owner(ownership));
        match ownership {
            _ if self.grant.role == Role::ClusterAdmin => true,
            Ownership { role_max: Some(max), .. } => is_own && own_max >= Some(*max),
            _ if is_own => own_max >= Some(grant.role) || self.grant.includes(grant),
            Ownership { user_id: Some(_), .. } => false,
            _ => self.grant.role >= Role::AppAdmin && self.grant.at_least(Role::AppAdmin).includes(grant),
        }
    }

    /// The rows of a table of credentials that it may have, newest first.
    pub(super) fn candidates<T: Serialize + DeserializeOwned>(
        &self,
        store: &StoreClient,
        table: &Table<T>,
        by_holder: &Index<T>,
    ) -> Result<Vec<Row<T>>, ApiError> {
        let mut rows = match self.grant.at_least(Role::AppAdmin).named_apps() {
            None => table.select(store, Some)?,
            Some(apps) => {
                let keys = Vec::from_iter(apps.into_iter().map(String::from).chain(self.own.clone()));
                Lookup::new(store, table, by_holder)?.rows(&keys)?
            }
        };
        rows.sort_by_key(|row| std::cmp::Reverse(row.created));
        Ok(rows)
    }
}
