//! The proxies that the routers trust. Routers watch the setting.

use api::controller::{ProxiesStatus, Restored};
use api::router::{PROXIES, TIMEOUTS_ROW};
use types::app::Map;
use types::ranges::{Range, Ranges};
use types::route::{TrustedProxies, is_forwarding_header};
use types::{ApiError, Code};

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::cluster::hosts;
use crate::records::state::Controller;

/// Each header of a proxy's request is compared with all of them.
const HEADERS_MAX: usize = 20;

pub(crate) fn get(controller: &Controller) -> Result<ProxiesStatus, ApiError> {
    Ok(match PROXIES.get(&controller.store, &[TIMEOUTS_ROW])? {
        Some(row) => ProxiesStatus { settings: row.value, is_of_hosts: false },
        None => ProxiesStatus { settings: of_hosts(controller)?, is_of_hosts: true },
    })
}

/// The settings of `slipway init`, which the routers get as variables.
pub(crate) fn of_hosts(controller: &Controller) -> Result<TrustedProxies, ApiError> {
    let release = controller
        .app(api::router::SERVICE)
        .and_then(|app| controller.release_of(&app.value, api::controller::CURRENT));
    let mut env = Map::new();
    match release {
        Ok(row) => {
            env.extend(row.value.env.into_iter().chain(row.value.processes.into_values().flat_map(|spec| spec.env)))
        }
        Err(error) if error.code == Code::NotFound => {}
        Err(error) => return Err(error),
    }
    let list = |name: &str| env.get(name).into_iter().flat_map(|text| text.split(','));
    Ok(TrustedProxies {
        trusted_proxies: Ranges::new(list("SLIPWAY_TRUSTED_PROXIES").filter_map(Range::around).collect()),
        trusted_headers: list("SLIPWAY_TRUSTED_HEADERS").map(str::to_owned).collect(),
        proxy_protocol_from: Ranges::new(list("SLIPWAY_PROXY_PROTOCOL_FROM").filter_map(Range::around).collect()),
    })
}

pub(crate) fn check(controller: &Controller, new: &TrustedProxies) -> Result<(), ApiError> {
    if let Some(name) = new.trusted_headers.iter().find(|name| !is_forwarding_header(name)) {
        let error =
            ApiError::invalid("trusted_headers", &format!("cannot have {name:.60}: each must start with X-Forwarded-"));
        return Err(error.hint("a visitor's address always comes from X-Forwarded-For"));
    }
    if new.trusted_headers.len() > HEADERS_MAX {
        return Err(ApiError::invalid("trusted_headers", &format!("may have at most {HEADERS_MAX} names")));
    }
    hosts::need_visitors(controller, "a live setting of trusted proxies")
}

/// With `None`, the hosts' settings apply again.
pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    new: Option<&TrustedProxies>,
    precondition: impl Fn() -> Result<(), ApiError>,
) -> Result<ProxiesStatus, ApiError> {
    new.map(|new| check(controller, new)).transpose()?;
    controller.writer.commit(caller, || {
        precondition()?;
        let after = new.map_or_else(|| of_hosts(controller), |new| Ok(new.clone()))?;
        let change = Change::new().compared(&get(controller)?.settings, &after).with(|txn| match new {
            Some(new) => PROXIES.put_in(txn, &[TIMEOUTS_ROW], new),
            None => txn.delete(&PROXIES.key(&[TIMEOUTS_ROW])),
        });
        Ok((change.tell(None, "trusted_proxies", TIMEOUTS_ROW, json(&after)), ()))
    })?;
    get(controller)
}

/// Take the setting of a backup, unless this cluster has its own.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    proxies: &TrustedProxies,
) -> Result<Restored, ApiError> {
    if get(controller)? == (ProxiesStatus { is_of_hosts: true, ..ProxiesStatus::default() }) {
        set(controller, caller, Some(proxies), || Ok(()))?;
    }
    Ok(Restored::default())
}
