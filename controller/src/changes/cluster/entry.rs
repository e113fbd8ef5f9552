//! Sets the domains for which the hosts are name servers, and the hosts' public addresses. The daemons follow the setting.

use std::collections::BTreeSet;

use api::controller::Restored;
use api::entry::{EntrySettings, EntryStatus, SETTINGS};
use api::objects::LATEST;
use controller_core::validate;
use types::ApiError;

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::cluster::hosts;
use crate::records::state::Controller;

/// The current domain, and earlier ones that are still in use.
const DOMAINS_MAX: usize = 4;

/// Public addresses of one host.
const ADDRESSES_MAX: usize = 4;

fn check_domain(domain: &str) -> Result<(), ApiError> {
    let top = domain.rsplit_once('.').map(|(_, top)| top);
    if validate::domain(domain)? != domain
        || domain.starts_with('*')
        || top.is_none_or(|top| ["localhost", "internal"].contains(&top))
    {
        let error = ApiError::invalid("domain", &format!("{domain} cannot be delegated"));
        return Err(error.hint("`slipway domain set DOMAIN` sets a public one, such as apps.example.com"));
    }
    Ok(())
}

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    new: &EntrySettings,
    precondition: impl Fn() -> Result<(), ApiError>,
) -> Result<EntryStatus, ApiError> {
    new.domains.iter().try_for_each(|domain| check_domain(domain))?;
    if new.domains.len() > DOMAINS_MAX {
        let error = ApiError::invalid("domains", &format!("would be more than {DOMAINS_MAX}"));
        return Err(error.hint("`slipway domain serve --off` ends all of them"));
    }
    let now = EntryStatus::read(&controller.store)?;
    let mut new = new.clone();
    let is_known = |id: &types::HostId| now.hosts.iter().any(|host| host.id == *id);
    // A removed host's addresses come back with the settings that a client has read.
    new.addresses.retain(|id, _| is_known(id) || !now.settings.addresses.contains_key(id));
    for (id, addresses) in &new.addresses {
        if !is_known(id) {
            return Err(ApiError::not_found("host", id.as_str()).hint("`slipway status` lists the hosts"));
        }
        let is_unicast = |address: &std::net::IpAddr| !address.is_unspecified() && !address.is_multicast();
        if !(1..=ADDRESSES_MAX).contains(&addresses.len()) || !addresses.iter().all(is_unicast) {
            return Err(ApiError::invalid(
                "addresses",
                &format!("of {id} must be 1 to {ADDRESSES_MAX} addresses of that machine"),
            ));
        }
    }
    if new != EntrySettings::default() {
        hosts::need_failover(&controller.store, "the name server")?;
    }
    controller.writer.commit(caller, || {
        precondition()?;
        let change = Change::new()
            .compared(&EntryStatus::read(&controller.store)?.settings, &new)
            .with(|txn| SETTINGS.put_in(txn, &[LATEST], &new));
        Ok((change.tell(None, "entry", "cluster", json(&new)), ()))
    })?;
    Ok(EntryStatus::read(&controller.store)?)
}

/// Take the domains of a backup, unless this cluster has its own. The addresses were those of other machines.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    domains: &BTreeSet<String>,
) -> Result<Restored, ApiError> {
    let now = EntrySettings::read(&controller.store)?;
    if !now.domains.is_empty() {
        return Ok(Restored::default());
    }
    set(controller, caller, &EntrySettings { domains: domains.clone(), ..now }, || Ok(()))?;
    let warning =
        "the hosts are name servers; `slipway domain serve` prints the records that the parent zone needs for them";
    Ok(Restored { warning: Some(warning.to_owned()) })
}
