//! Lists hosts, and has the daemon invite and drain them.

use std::time::Duration;

use api::cell::{HOSTS, LEDGERS, PRESENCE};
use api::controller::{self as endpoints, HostSummary, Invitation};
use api::operator;
use rpc::Client;
use rpc::endpoint::Endpoint;
use rpc_server::Service;
use rpc_server::serve::Call;
use types::ApiError;
use types::host::HostState;

use crate::changes::stray_data;
use crate::records::audit;
use crate::records::state::Controller;

/// A drain starts by copying the blobs that too few other hosts have.
const DAEMON_TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::HOSTS, |c, _, ()| list(c))
        .on(&endpoints::HOST_DRAIN, |c, call, ()| change(c, call, &operator::DRAIN))
        .on(&endpoints::HOST_STRAY_DATA, |c, call, ()| stray_data::before_draining(c, call.param(0)))
        .on(&endpoints::HOST_UNDRAIN, |c, call, ()| change(c, call, &operator::UNDRAIN))
        .on(&endpoints::INVITATION_CREATE, |c, call, ()| invite(c, call))
}

fn daemon(controller: &Controller) -> Client {
    Client::socket(&api::paths::host_socket(&controller.run_dir)).timeout(Some(DAEMON_TIMEOUT))
}

fn list(controller: &Controller) -> Result<Vec<HostSummary>, ApiError> {
    let present = PRESENCE.list(&controller.store, &[])?.0;
    let ledgers = LEDGERS.list(&controller.store, &[])?.0;
    let summaries = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| {
        let presence = present.iter().find(|presence| presence.id == row.id);
        let held = ledgers.iter().find(|ledger| ledger.id == row.id).map(|ledger| ledger.value.held);
        let mut host = row.value;
        if presence.is_none() {
            host.state = HostState::Down;
        }
        HostSummary { host, held: held.unwrap_or_default(), unfit: presence.and_then(|row| row.value.unfit.clone()) }
    });
    Ok(summaries.collect())
}

fn find(controller: &Controller, name: &str) -> Result<HostSummary, ApiError> {
    let found = list(controller)?.into_iter().find(|summary| summary.host.id.as_str() == name);
    found.ok_or_else(|| ApiError::not_found("host", name).hint("`slipway status` lists the hosts"))
}

fn change(controller: &Controller, call: &Call, endpoint: &Endpoint<(), ()>) -> Result<HostSummary, ApiError> {
    let host = find(controller, call.param(0))?.host.id;
    daemon(controller).call(endpoint, &[host.as_str()], &())?;
    audit::note(controller, call, None, format!("host {host}"));
    find(controller, host.as_str())
}

fn invite(controller: &Controller, call: &Call) -> Result<Invitation, ApiError> {
    let invitation = daemon(controller).call(&operator::INVITE, &[], &())?;
    audit::note(controller, call, None, "invitation".to_owned());
    Ok(invitation)
}
