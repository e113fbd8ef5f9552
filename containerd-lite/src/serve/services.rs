//! Proxies connections to services, for platform components that have no network of their own.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use host_api::cell::HOSTS;
use host_api::discovery::{INSTANCES, InstanceState};
use host_api::host::BYTES;
use host_types::{ApiError, Code, ServiceName};
use net::Subnet;
use rpc_server::pump::{OnEnd, pump};
use rpc_server::serve::{Call, Exchange};

use super::streams::{ATTACHED, Stream};
use crate::agent::Agent;
use crate::limits::{SERVICE_CONNECT_TIMEOUT, SERVICE_SILENCE_MAX};

/// A client can only name a service: it cannot reach this host's own ports or the host's network.
pub(super) fn connect(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let service = ServiceName::parse(call.param(0)).map_err(|error| ApiError::invalid("service", error.rule))?;
    let (job, _stream) = reach(agent, &service, call.number("port")?, call.query("job"))?;
    let idle_timeout = call.query("job").is_none().then_some(SERVICE_SILENCE_MAX);
    let (client, early) = exchange.upgrade(BYTES)?;
    if let Err(error) = carry(client, &early, job, idle_timeout) {
        log::debug!(service:% = service, error:% = error; "connection to a service broken");
    }
    Ok(())
}

/// A connection to a job of the service, and the slot that it takes from the service's app.
fn reach(
    agent: &Agent,
    service: &ServiceName,
    port: Option<u64>,
    job: Option<&str>,
) -> Result<(TcpStream, Stream), ApiError> {
    let options = &agent.shared.options;
    let own = options.net.as_ref().map(net::Network::subnet);
    let others = HOSTS.list(&options.store, &[])?.0;
    let subnets: Vec<Subnet> =
        own.into_iter().chain(others.iter().filter_map(|row| row.value.subnet.parse().ok())).collect();
    let mut instances = INSTANCES.list(&options.store, &[service.as_str()])?.0;
    instances.retain(|row| job.is_none_or(|job| row.id.rsplit('/').next() == Some(job)));
    let slot = ATTACHED.open(instances.first().and_then(|row| row.value.app.as_ref()))?;
    let up =
        instances.into_iter().map(|row| row.value).filter(|one| one.state == InstanceState::Up && one.app.is_some());
    let addresses: Vec<SocketAddr> =
        up.filter_map(|one| one.address.parse().ok()).filter(|address| is_of_a_job(&subnets, *address)).collect();
    let missing =
        |why: String| ApiError::retryable(Code::Unavailable, why).hint("`slipway ps` shows whether its job is up");
    let Some(first) = addresses.first() else {
        return Err(missing(format!("service {service} has no job that is up")));
    };
    let mut last = missing(format!("service {service} listens on port {}, and on no other", first.port()));
    for address in addresses.iter().filter(|address| port.is_none_or(|port| port == u64::from(address.port()))) {
        match TcpStream::connect_timeout(address, SERVICE_CONNECT_TIMEOUT) {
            Ok(stream) => return Ok((stream, slot)),
            Err(error) => {
                last = missing(format!("service {service} does not accept connections at {address}: {error}"))
            }
        }
    }
    Err(last)
}

/// Whether a job can have that address. The first two of each subnet are its host's.
pub(crate) fn is_of_a_job(subnets: &[Subnet], address: SocketAddr) -> bool {
    let IpAddr::V4(ip) = address.ip() else { return false };
    subnets.iter().any(|subnet| subnet.contains(ip) && ![subnet.base(), subnet.gateway(), subnet.last()].contains(&ip))
}

/// Relay bytes both ways until either end closes or the idle timeout expires.
fn carry(client: UnixStream, early: &[u8], job: TcpStream, idle_timeout: Option<Duration>) -> io::Result<()> {
    job.set_nodelay(true)?;
    job.set_read_timeout(idle_timeout)?;
    job.set_write_timeout(Some(SERVICE_SILENCE_MAX))?;
    io::Write::write_all(&mut &job, early)?;
    pump(&client, &job, OnEnd::CloseBoth)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_jobs_are_reached() {
        let subnets: Vec<Subnet> =
            ["100.100.7.0/24", "100.100.8.0/24"].iter().map(|text| text.parse().unwrap()).collect();
        let reached = |text: &str| is_of_a_job(&subnets, text.parse().unwrap());
        assert!(reached("100.100.7.5:5432") && reached("100.100.8.2:80"));
        for other in [
            "100.100.7.0:7400",
            "100.100.7.1:53",
            "100.100.7.255:80",
            "100.100.9.5:80",
            "127.0.0.1:80",
            "169.254.169.254:80",
            "[::1]:80",
        ] {
            assert!(!reached(other), "{other}");
        }
    }
}
