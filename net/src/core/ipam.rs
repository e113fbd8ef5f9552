//! IP address allocation for jobs.

use core::net::Ipv4Addr;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use host_types::JobId;
use stdx::Instant;
use stdx::IntoTree as _;

use super::subnet::Subnet;

/// Allocates the addresses of one subnet round-robin.
///
/// A released address is quarantined before reuse, so that a peer with a stale DNS answer cannot reach an unrelated
/// job. If only quarantined addresses are left, the oldest is used.
#[derive(Clone, Debug)]
pub struct Ipam {
    subnet: Subnet,
    rest: Duration,
    /// Where the search for a free address goes on.
    next: u32,
    by_job: BTreeMap<JobId, Ipv4Addr>,
    held: BTreeSet<Ipv4Addr>,
    /// Quarantined addresses, in order of release.
    resting: VecDeque<(Instant, Ipv4Addr)>,
}

/// Every address of the subnet is allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("every address of {subnet} is in use")]
pub struct Exhausted {
    /// The subnet.
    pub subnet: Subnet,
}

impl Ipam {
    /// An allocator with all addresses of `subnet` free, except the network, gateway and broadcast addresses.
    #[must_use]
    pub fn new(subnet: Subnet, rest: Duration) -> Ipam {
        let next = subnet.gateway().to_bits();
        Ipam { subnet, rest, next, by_job: BTreeMap::new(), held: BTreeSet::new(), resting: VecDeque::new() }
    }

    /// Allocate an address for `job`, or return its existing one.
    ///
    /// # Errors
    /// When every address is allocated.
    pub fn allocate(&mut self, now: Instant, job: &JobId) -> Result<Ipv4Addr, Exhausted> {
        if let Some(address) = self.by_job.get(job) {
            return Ok(*address);
        }
        self.wake(now);
        let address = match self.unused() {
            Some(address) => address,
            None => self.resting.pop_front().map(|(_, address)| address).ok_or(Exhausted { subnet: self.subnet })?,
        };
        self.next = address.to_bits();
        self.held.insert(address);
        self.by_job.insert(job.clone(), address);
        Ok(address)
    }

    /// Record an address that a live job already has. Returns false if it is not allocatable or belongs to another job.
    #[must_use]
    pub fn adopt(&mut self, job: &JobId, address: Ipv4Addr) -> bool {
        if self.by_job.get(job) == Some(&address) {
            return true;
        }
        if self.by_job.contains_key(job) || self.held.contains(&address) || !self.gives(address) {
            return false;
        }
        self.resting.retain(|(_, resting)| *resting != address);
        self.held.insert(address);
        self.by_job.insert(job.clone(), address);
        // The quarantine list is lost in a restart, so continue above the addresses in use.
        self.next = self.next.max(address.to_bits());
        true
    }

    /// Release the job's address into quarantine.
    pub fn release(&mut self, now: Instant, job: &JobId) {
        if let Some(address) = self.by_job.remove(job) {
            self.held.remove(&address);
            self.resting.push_back((now, address));
        }
    }

    /// The job's address.
    #[must_use]
    pub fn address(&self, job: &JobId) -> Option<Ipv4Addr> {
        self.by_job.get(job).copied()
    }

    /// The current allocations.
    pub fn held(&self) -> impl Iterator<Item = (&JobId, Ipv4Addr)> {
        self.by_job.iter().map(|(job, address)| (job, *address))
    }

    fn gives(&self, address: Ipv4Addr) -> bool {
        let last = self.subnet.last();
        self.subnet.contains(address) && address > self.subnet.gateway() && address < last
    }

    fn wake(&mut self, now: Instant) {
        while self.resting.front().is_some_and(|(since, _)| since.after(self.rest) <= now) {
            self.resting.pop_front();
        }
    }

    /// The next address in the circle that is neither held nor resting.
    fn unused(&self) -> Option<Ipv4Addr> {
        let first = self.subnet.gateway().to_bits().saturating_add(1);
        let end = self.subnet.last().to_bits();
        let resting: BTreeSet<Ipv4Addr> = self.resting.iter().map(|(_, address)| *address).into_set();
        let after = (self.next.saturating_add(1)..end).chain(first..=self.next.min(end.saturating_sub(1)));
        after
            .map(Ipv4Addr::from_bits)
            .find(|address| self.gives(*address) && !self.held.contains(address) && !resting.contains(address))
    }
}

#[cfg(test)]
mod tests;
