//! Stores the network policy of the cluster, and the network access of an app.

use api::objects::{APP_NETWORKS, LATEST, NETWORK};
use types::app::App;
use types::network::{AppNetwork, NetworkPolicy};

use crate::records::change::{Change, json};

pub(crate) fn put_policy(policy: &NetworkPolicy) -> Change {
    let change = Change::new().with(|txn| match *policy == NetworkPolicy::default() {
        true => txn.delete(&NETWORK.key(&[LATEST])),
        false => NETWORK.put_in(txn, &[LATEST], policy),
    });
    change.tell(None, "network", "network", json(policy))
}

pub(crate) fn put_of_app(app: &App, network: &AppNetwork) -> Change {
    let id = [app.id.as_str()];
    let change = Change::new().with(|txn| match *network == AppNetwork::default() {
        true => txn.delete(&APP_NETWORKS.key(&id)),
        false => APP_NETWORKS.put_in(txn, &id, network),
    });
    change.tell(Some(&app.id), "app_network", app.id.as_str(), json(network))
}
