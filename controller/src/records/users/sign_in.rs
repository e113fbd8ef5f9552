//! Keeps the page at which people sign in where their passkeys and their provider's redirect work.

use api::dashboard::is_localhost;
use api::objects::{SETTINGS, SIGN_IN_SETTING, Setting};
use api::users::UserRecord;
use types::{ApiError, Code};

use crate::records::change::Change;
use crate::records::state::Controller;
use crate::records::{dashboard, users};

/// The users that one sentence names.
const NAMED_MAX: usize = 10;

pub(crate) fn names(users: &[&UserRecord]) -> String {
    let mut names = Vec::from_iter(users.iter().map(|user| user.name.as_str()));
    names.sort_unstable();
    match names.split_at(names.len().min(NAMED_MAX)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

/// The dashboard's host name that people rely on, and that therefore stays in use under the cluster domain `domain`. One on
/// localhost stays only while the domain is, because no other machine reaches it.
pub(crate) fn lasting_host(controller: &Controller, domain: &str) -> Result<Option<String>, ApiError> {
    let addresses = match dashboard::addresses(controller) {
        Err(error) if error.code == Code::NotFound => return Ok(None),
        addresses => addresses?,
    };
    let all = users::active(&controller.store)?;
    let mut hosts = Vec::from_iter(addresses.into_iter().map(|address| address.domain));
    hosts.retain(|host| !is_localhost(host) || is_localhost(domain));
    let has_passkey = |host: &&String| all.iter().flat_map(|user| &user.passkeys).any(|own| own.passkey.site == **host);
    match hosts.iter().find(has_passkey) {
        None if all.iter().any(|user| user.identity.is_some()) => Ok(hosts.first().cloned()),
        found => Ok(found.cloned()),
    }
}

/// Add the choice of that host name to a change that gives the dashboard another.
pub(crate) fn keep_host(controller: &Controller, change: Change, domain: &str) -> Result<Change, ApiError> {
    let host = lasting_host(controller, domain)?;
    Ok(change.with(|txn| match host {
        Some(value) => SETTINGS.put_in(txn, &[SIGN_IN_SETTING], &Setting { value }),
        None => txn.delete(&SETTINGS.key(&[SIGN_IN_SETTING])),
    }))
}

/// Warnings of the accounts that were linked by their address, and of the users whose passkeys are for another host name.
pub(crate) fn doubts(controller: &Controller) -> Result<Vec<String>, ApiError> {
    let site = dashboard::address(controller).ok().map(|address| address.domain);
    let mut found = Vec::new();
    for user in users::active(&controller.store)? {
        let name = &user.name;
        if let Some(identity) = &user.identity {
            // A user without a creator began as that account.
            if !user.is_link_proven && !user.created_by.is_empty() {
                found.push(format!(
                    "user {name} was linked to the account {} at {} by their address alone; they can confirm it on the account page after signing in with a passkey, or `slipway user invite {name} --reset` replaces it",
                    os::text::printable(&identity.subject, 100),
                    identity.issuer
                ));
            }
        } else if let (Some(site), Some(first)) = (&site, user.passkeys.first())
            && user.passkeys.iter().all(|own| own.passkey.site != *site)
        {
            found.push(format!(
                "the passkey of user {name} works only at {}, and logins and confirmations are at {site}; `slipway user invite {name}` gives them one there",
                first.passkey.site
            ));
        }
    }
    Ok(found)
}
