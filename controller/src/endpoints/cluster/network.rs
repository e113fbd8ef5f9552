//! Network policy: the destinations denied to jobs, exceptions, and host ports opened to apps; and the encryption between hosts.
//! Hosts enforce both.

use std::collections::BTreeMap;

use api::cell::HOSTS;
use api::encryption::{self, EncryptionChange};
use api::objects::{APP_NETWORKS, LATEST, NETWORK};
use api::probes::{self, HostProbes};
use controller_core::validate;
use rpc_server::serve::Call;
use store_client::StoreClient;
use types::encryption::{Encryption, EncryptionStatus};
use types::network::{AppNetwork, NetworkPolicy};
use types::{ApiError, Fault};

use crate::changes::cluster::network::{put_of_app, put_policy};
use crate::endpoints::etag;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

/// `GET /network`
pub(crate) fn policy(store: &StoreClient) -> Result<NetworkPolicy, ApiError> {
    Ok(NETWORK.get(store, &[LATEST])?.map(|row| row.value).unwrap_or_default())
}

/// `PUT /network`
pub(crate) fn set_policy(controller: &Controller, call: &Call, new: &NetworkPolicy) -> Result<NetworkPolicy, ApiError> {
    let policy = validate::network_policy(new)?;
    controller.writer.commit(call, || {
        etag::check(call, || self::policy(&controller.store))?;
        Ok((put_policy(&policy).compared(&self::policy(&controller.store)?, &policy), ()))
    })?;
    Ok(policy)
}

/// `GET /network/apps`
pub(crate) fn of_apps(controller: &Controller) -> Result<BTreeMap<String, AppNetwork>, ApiError> {
    let mut all = BTreeMap::new();
    for row in APP_NETWORKS.scan(&controller.store) {
        let row = row?;
        // The app may have been deleted since the list was read.
        if let Some(app) = api::objects::APPS.get(&controller.store, &[&row.id])? {
            all.insert(app.value.name.to_string(), row.value);
        }
    }
    Ok(all)
}

/// `GET /apps/:app/network`
pub(crate) fn of_app(controller: &Controller, call: &Call) -> Result<AppNetwork, ApiError> {
    let app = controller.app(call.param(0))?.value;
    Ok(APP_NETWORKS.get(&controller.store, &[app.id.as_str()])?.map(|row| row.value).unwrap_or_default())
}

/// `PUT /apps/:app/network`
pub(crate) fn set_of_app(controller: &Controller, call: &Call, new: &AppNetwork) -> Result<AppNetwork, ApiError> {
    let ports = HOSTS.list(&controller.store, &[])?.0.into_iter().filter_map(|row| row.value.port);
    let reserved: Vec<u16> = ports.flat_map(|port| [port, port.saturating_add(1)]).collect();
    let network = validate::app_network(new, &reserved)?;
    controller.writer.commit(call, || {
        etag::check(call, || of_app(controller, call))?;
        let app = controller.app(call.param(0))?.value;
        if app.is_system() {
            return Err(Fault::PartOfPlatform.error(format!("network policy does not apply to {}", app.name)));
        }
        Ok((put_of_app(&app, &network).compared(&of_app(controller, call)?, &network), ()))
    })?;
    Ok(network)
}

/// `POST /network/probe`
pub(crate) fn probe(controller: &Controller) -> Result<Vec<HostProbes>, ApiError> {
    let hosts: Vec<_> = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.id).collect();
    let ports = Vec::from_iter(
        [Some(controller.http_port), controller.https_port, Some(controller.ssh_port)].into_iter().flatten(),
    );
    Ok(probes::run(&controller.run_dir, &hosts, &ports))
}

/// `GET /network/encryption`
pub(crate) fn encryption(store: &StoreClient) -> Result<EncryptionStatus, ApiError> {
    Ok(encryption::read(store)?.0.status())
}

/// `POST /network/encryption`
pub(crate) fn change_encryption(
    controller: &Controller,
    call: &Call,
    change: EncryptionChange,
) -> Result<EncryptionStatus, ApiError> {
    let build = || {
        let (cluster, revision) = encryption::read(&controller.store)?;
        let state = cluster.request(change.action, os::clock::wall().unix_millis())?;
        let mut write = Change::new();
        if state != cluster.state {
            write = write.with(|txn| encryption::replace_in(txn, revision, &state));
            write = write.tell(None, "encryption", "encryption", json(&change));
        }
        Ok((write, Encryption { state, ..cluster }.status()))
    };
    Ok(controller.writer.commit(call, build)?.0)
}

/// `PUT /network/host-ports`
pub(crate) fn set_host_port_rule(
    controller: &Controller,
    call: &Call,
    rule: api::controller::HostPortRule,
) -> Result<api::controller::HostPortRule, ApiError> {
    let change =
        crate::records::routes::ports::set_rule(Change::new(), &rule).tell(None, "host_port_rule", LATEST, json(&rule));
    controller.writer.commit(call, || {
        Ok((change.clone().compared(&crate::records::routes::ports::rule(&controller.store)?, &rule), ()))
    })?;
    Ok(rule)
}
