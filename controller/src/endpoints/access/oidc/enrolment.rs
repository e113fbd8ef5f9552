//! Finds or creates the user behind an account at the OpenID provider.

use api::dashboard::OidcRecord;
use api::users::{Identity, UserRecord};
use store_client::StoreClient;
use types::{ApiError, Code};

use super::claims::Claims;
use crate::records::change::now_text;
use crate::records::ids::digest;
use crate::records::users::{self, rules};

/// An account in the words of the audit log.
pub(super) fn account(identity: &Identity) -> String {
    let address = identity.address.as_ref().map(|address| format!(" ({address})")).unwrap_or_default();
    format!("the account {}{address} at {}", identity.subject, identity.issuer)
}

/// A user with this account in place of any other. The caller has proof that it is theirs.
pub(super) fn link(store: &StoreClient, user: UserRecord, identity: &Identity) -> Result<UserRecord, ApiError> {
    if let Some(other) = users::with_identity(store, identity)?.filter(|other| other.id != user.id) {
        let error =
            ApiError::new(Code::Forbidden, format!("this account at the provider belongs to user {}", other.name));
        return Err(error
            .hint("sign out at the provider, and use another account; or ask an admin to invite that user instead"));
    }
    Ok(UserRecord {
        revocations: user.revocations + u64::from(user.identity.is_some()),
        identity: Some(identity.clone()),
        is_link_proven: true,
        signed_in_at: Some(now_text()),
        ..user
    })
}

/// The user of a sign-in: their record before it, and after it.
pub(super) fn enrol(
    store: &StoreClient,
    oidc: &OidcRecord,
    claims: &Claims,
    identity: &Identity,
) -> Result<(Option<UserRecord>, UserRecord), ApiError> {
    let address = identity.address.as_deref().filter(|address| api::users::check_name(address).is_ok());
    let known = users::with_identity(store, identity)?;
    let is_new_account = known.is_none();
    let old = match (known, address) {
        (None, Some(address)) => users::named(store, address)?,
        (known, _) => known,
    };
    let refuse = |text: String, hint: &str| Err(ApiError::new(Code::Forbidden, text).hint(hint));
    if is_new_account && users::was_removed(store, identity)? {
        return refuse(
            "the user of this account was removed".to_owned(),
            "if you were invited again, open that link, and choose the provider there",
        );
    }
    let roles = rules::roles(oidc, identity);
    let earlier = old.as_ref().and_then(|old| old.identity.as_ref());
    let is_another = earlier.is_some_and(|own| own.issuer == identity.issuer && own.subject != identity.subject);
    let user = match &old {
        Some(old) if old.removed_at.is_some() => {
            return refuse(
                format!("user {} was removed", old.name),
                "an admin can let you in again with `slipway user invite NAME`",
            );
        }
        Some(old) if is_another => {
            let text = format!("user {} has another account at this provider", old.name);
            return refuse(text, "if the address has a new holder, an admin can remove that user and invite it again");
        }
        // At some providers anybody can register any address, so an address alone never opens an existing user.
        Some(old) if is_new_account => {
            let text = format!("user {} exists, and is not linked to this account at the provider", old.name);
            return refuse(
                text,
                "open your invitation link, and choose the provider there; or sign in with your passkey, and link the account on the page Account",
            );
        }
        // A known user is recorded also without a role, so that their tokens lose what the provider has taken away.
        Some(old) => old.clone(),
        None if roles.is_empty() => {
            let text = format!(
                "user {} has no role in this cluster",
                os::text::printable(address.unwrap_or(claims.name()), 100)
            );
            return match claims.doubt(&oidc.settings) {
                Some((cause, hint)) => refuse(format!("{text}: {cause}"), hint),
                None => refuse(
                    text,
                    "a cluster-admin can add a rule for one of your groups, or for your verified e-mail address",
                ),
            };
        }
        None => users::blank(
            store,
            &address.map_or_else(|| free_name(store, claims, identity), |own| Ok(own.to_owned()))?,
            "",
        )?,
    };
    let has_lost = earlier.is_some_and(|earlier| rules::roles(oidc, earlier).iter().any(|role| !roles.contains(role)));
    let user = UserRecord {
        identity: Some(identity.clone()),
        revocations: user.revocations + u64::from(has_lost),
        signed_in_at: Some(now_text()),
        ..user
    };
    Ok((old, user))
}

/// The name of a user without a verified address. Users may choose theirs at the provider, so it never links them to another.
fn free_name(store: &StoreClient, claims: &Claims, identity: &Identity) -> Result<String, ApiError> {
    let own = Some(claims.name()).filter(|name| api::users::check_name(name).is_ok() && !name.contains('@'));
    match own {
        Some(name) if users::named(store, name)?.is_none() => Ok(name.to_owned()),
        _ => {
            let start: String = own.unwrap_or("user").chars().take(60).collect();
            Ok(format!("{start}-{:.12}", digest(&format!("{} {}", identity.issuer, identity.subject))))
        }
    }
}
