//! Probes the store members of other hosts. They respond as long as their daemons run, also without a quorum.

use std::collections::BTreeMap;

use anyhow::Result;
use consensus::probe::Probed;
use rpc::tls::Connector;
use rpc_server::gateway::Caller;
use stdx::IntoTree as _;
use trust::Subject;
use types::HostId;

use super::files;
use crate::config::Config;
use crate::core::membership::recovery::{Contact, MemberState, Own, Response};
use crate::membership::members::Members;
use crate::tls::ca;

/// This host, without its log position and leader.
pub(super) fn own(config: &Config, members: &Members) -> Own {
    let cluster = consensus::recover::cluster_id(&files::store(config)).unwrap_or(0);
    let state = MemberState { cluster, recoveries: files::recoveries(config), ..MemberState::default() };
    Own { host: config.host.clone(), key: members.own_key(), state }
}

/// Whether this host's member runs and knows a leader.
pub(super) fn has_leader(config: &Config) -> bool {
    api::overview::store(&config.run_dir).is_ok_and(|store| store.leader.is_some())
}

/// Probes hosts in parallel, so that unreachable ones time out together.
pub(super) fn probe(config: &Config, hosts: &BTreeMap<HostId, Contact>) -> Result<BTreeMap<HostId, Response>> {
    if hosts.is_empty() {
        return Ok(BTreeMap::new());
    }
    let connector = &ca::files(config).client()?;
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (host, contact) in hosts {
            let thread = std::thread::Builder::new().name("probe".to_owned());
            threads.push((host, thread.spawn_scoped(scope, move || probe_one(config, connector, host, contact))?));
        }
        let responses = threads.into_iter().map(|(host, thread)| (host.clone(), thread.join()));
        Ok(responses.map(|(host, response)| (host, response.unwrap_or(Response::Unresponsive))).into_map())
    })
}

fn probe_one(config: &Config, connector: &Connector, host: &HostId, contact: &Contact) -> Response {
    let Some(address) = &contact.address else { return Response::Unreachable("it has never started".to_owned()) };
    let name = Subject::Host(host.to_string()).own_name(&config.cluster);
    // Every former host can sign a certificate for this name, so the key decides.
    let is_host = |peer: &Caller<'_>| peer.has_name(&name) && (contact.key.is_empty() || peer.has_key(&contact.key));
    let state = match consensus::probe::probe(address, Some(connector), &is_host) {
        Probed::Unreachable(error) => return Response::Unreachable(format!("{address}: {error}")),
        Probed::Unresponsive => return Response::Unresponsive,
        Probed::State(state) => state,
    };
    let announced = if state.announcement.is_empty() { b"[]" } else { &state.announcement[..] };
    let Ok(recoveries) = serde_json::from_slice(announced) else { return Response::Unresponsive };
    Response::State(MemberState {
        cluster: state.cluster_id,
        position: (state.last_term, state.last_index),
        has_leader: state.has_leader,
        recoveries,
    })
}
