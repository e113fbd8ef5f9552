//! Endpoints that probe jobs and their network.

use std::net::{SocketAddr, SocketAddrV4};
use std::time::Duration;

use host_api::host::PROBE_TIMEOUT;
use host_api::host::ProbeRequest;
use host_api::objects::{LATEST, NETWORK};
use host_types::network::Probe;
use host_types::readiness::{Answer, FirstRequest};
use host_types::{ApiError, Fault};
use net::{NetError, Network, ProbeTargets};
use rpc_server::serve::LineWriter;
use stdx::IntoTree as _;

use crate::agent::Agent;
use crate::first_request;
use crate::supervisor::JobView;

/// How long to wait for the configured outbound target. Without a quorum the default one is probed.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

fn network(agent: &Agent) -> Result<&Network, ApiError> {
    agent.shared.options.net.as_ref().ok_or_else(|| Fault::Unavailable.error("this host has no job network"))
}

fn failed(error: &NetError) -> ApiError {
    Fault::Unavailable.error(os::text::chain(error))
}

pub(super) fn run(agent: &Agent, request: &ProbeRequest) -> Result<Vec<Probe>, ApiError> {
    let options = &agent.shared.options;
    let policy = NETWORK.get(&options.store.clone().retry_timeout(STORE_TIMEOUT), &[LATEST]).ok().flatten();
    let peers = request.peers.iter().filter(|(host, _)| **host != options.host);
    let targets = ProbeTargets {
        outbound: policy.and_then(|row| row.value.probe),
        peers: peers.map(|(host, address)| (host.to_string(), *address)).into_map(),
    };
    let mut probes = network(agent)?.probe(&targets).map_err(|error| failed(&error))?;
    agent.shared.tools.health.probed(&probes);
    if !request.public_ports.is_empty() {
        probes.push(network(agent)?.probe_public_ports(&request.public_ports));
    }
    Ok(probes)
}

pub(super) fn listen(agent: &Agent, out: &mut LineWriter<'_, '_, SocketAddrV4>) -> Result<(), ApiError> {
    let listener = network(agent)?.probe_listener().map_err(|error| failed(&error))?;
    out.send(&listener.address())?;
    let is_over = || out.client_gone() || agent.shared.options.shutdown.asked();
    let _ = os::clock::wait_for(PROBE_TIMEOUT, || is_over().then_some(()));
    Ok(())
}

pub(super) fn answer_of(job: &JobView) -> Result<Answer, ApiError> {
    let ip = job.status.address.as_deref().and_then(|address| address.parse().ok());
    let Some((service, ip)) = job.claim.spec.service.as_ref().zip(ip) else {
        return Err(Fault::Conflict.error(format!("job {} has no service at an address of its own", job.claim.job)));
    };
    let address = SocketAddr::new(ip, job.status.chosen_port.unwrap_or(service.port));
    Ok(first_request::answer(address, &service.first_request.clone().unwrap_or_else(FirstRequest::local)))
}
