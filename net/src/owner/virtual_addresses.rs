//! Keeps the virtual addresses in the namespaces of jobs up to date.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use host_types::JobId;
use nix::unistd::Pid;

use super::Owner;
use crate::core::firewall;
use crate::core::name::{End, JOB_LINK, mac};
use crate::core::virtual_address::{self, Backends, DOCKER_RESOLVER};
use crate::error::NetError;
use crate::netns::Netns;
use crate::nft;

/// The desired virtual addresses by group, and those that each job has.
#[derive(Default)]
pub(super) struct VirtualAddresses {
    pub(super) desired: BTreeMap<String, Backends>,
    pub(super) applied: BTreeMap<JobId, Backends>,
}

impl Owner {
    /// A job that fails does not keep the others from being updated. The next check tries it again.
    pub(super) fn check_virtual_addresses(&mut self) -> Result<(), NetError> {
        let jobs: Vec<JobId> = self.jobs.keys().cloned().collect();
        let outcomes: Vec<_> = jobs.iter().map(|job| self.translate(job)).collect();
        outcomes.into_iter().collect()
    }

    pub(super) fn translate(&mut self, job: &JobId) -> Result<(), NetError> {
        let (Some(known), Some(address)) = (self.jobs.get(job), self.ipam.address(job)) else { return Ok(()) };
        let desired = self.virtual_addresses.desired.get(&known.group);
        if desired == self.virtual_addresses.applied.get(job) {
            return Ok(());
        }
        // The job may have ended, and its pid may belong to another process.
        let Some(netns) = known.pid.and_then(|pid| Netns::foreign(Pid::from_raw(pid)).ok()) else { return Ok(()) };
        let inside = netns.within(|| self.netlink.beside())??;
        if inside.link(JOB_LINK)?.is_none_or(|link| link.mac != mac(End::Job, address)) {
            return Ok(());
        }
        // A packet from a loopback address could not leave the namespace after its translation.
        inside.set_local_source(DOCKER_RESOLVER, address)?;
        let resolver = SocketAddrV4::new(self.options.gateway(), self.options.dns_port);
        let ops = desired.map_or_else(firewall::remove, |backends| virtual_address::replace(backends, resolver));
        netns.within(|| nft::apply(&self.options.table, &ops))??;
        match desired.cloned() {
            Some(backends) => self.virtual_addresses.applied.insert(job.clone(), backends),
            None => self.virtual_addresses.applied.remove(job),
        };
        Ok(())
    }
}
