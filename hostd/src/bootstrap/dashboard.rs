//! Installs the dashboard. The platform works without it, so nothing waits for it.

use anyhow::Result;
use api::cell::{HOSTS, PRESENCE};
use api::dashboard::{APP, APP_ID};
use api::objects::{APP_NAMES, LATEST, chosen_domain};
use store_client::StoreClient;

use crate::config::Config;

/// Creates or updates the dashboard. Returns false if that is to be tried again.
pub(super) fn install(config: &Config, store: &StoreClient) -> bool {
    try_install(config, store).unwrap_or_else(|error| {
        log::warn!(error:% = format!("{error:#}"); "failed to install the dashboard; trying again");
        false
    })
}

fn try_install(config: &Config, store: &StoreClient) -> Result<bool> {
    match APP_NAMES.get(store, &[APP])? {
        Some(row) if row.value.as_str() == APP_ID => {}
        None if config.no_dashboard => return Ok(true),
        // During an upgrade, it could be placed on a host whose binary does not have it, or outlast a rollback.
        None if has_other_versions(config, store)? || is_upgrading(store)? => return Ok(false),
        None => {}
        Some(_) => {
            log::warn!(app = APP; "the dashboard is not installed, because an app has its name");
            return Ok(true);
        }
    }
    controller::install_system_app(store, &super::desired(config, APP, &[])?)?;
    controller::install_dashboard_route(store, &chosen_domain(store)?.unwrap_or_else(|| config.domain.clone()))?;
    Ok(true)
}

fn is_upgrading(store: &StoreClient) -> Result<bool> {
    Ok(api::upgrade::UPGRADE.get(store, &[LATEST])?.is_some_and(|row| row.value.finished_ms.is_none()))
}

fn has_other_versions(config: &Config, store: &StoreClient) -> Result<bool> {
    let hosts = HOSTS.list(store, &[])?.0;
    let version = |id: &str| hosts.iter().find(|row| row.id == id).map(|row| &row.value.version);
    Ok(PRESENCE.list(store, &[])?.0.iter().any(|row| version(&row.id) != version(config.host.as_str())))
}
