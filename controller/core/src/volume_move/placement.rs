//! The volumes that move together, and the hosts that can run their jobs.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use types::cell::DesiredProcess;
use types::host::{Capacity, Host, HostState};
use types::job::JobSpec;
use types::{ApiError, Fault, VolumeName};

/// Whether a job mounts one of `volumes`.
#[must_use]
pub fn mounts(spec: &JobSpec, volumes: &[VolumeName]) -> bool {
    spec.volumes.iter().any(|mount| volumes.contains(&mount.volume))
}

/// A volume, followed by all that a chain of jobs ties to it: a job needs all of its volumes on one host.
#[must_use]
pub fn group(volume: &VolumeName, specs: &[&JobSpec]) -> Vec<VolumeName> {
    let mut group = alloc::vec![volume.clone()];
    loop {
        let mut tied = specs.iter().filter(|spec| mounts(spec, &group)).flat_map(|spec| &spec.volumes);
        let Some(more) = tied.find(|mount| !mount.each_host && !group.contains(&mount.volume)) else { return group };
        group.push(more.volume.clone());
    }
}

/// A possible target.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The host's record.
    pub host: Host,
    /// Whether the host is reachable.
    pub is_present: bool,
    /// The capacity that its jobs reserve.
    pub held: Capacity,
    /// The host ports that jobs of other apps publish there.
    pub ports: BTreeSet<u16>,
}

impl Candidate {
    /// Check that the host can run the jobs of `processes`.
    ///
    /// # Errors
    /// The first reason why it cannot.
    pub fn check(&self, processes: &[DesiredProcess]) -> Result<(), ApiError> {
        let id = &self.host.id;
        if !self.is_present {
            return Err(Fault::HostAbsent.error(format!("host {id} is unreachable")));
        }
        if self.host.state != HostState::Up {
            return Err(Fault::HostDraining.error(format!("host {id} is draining")));
        }
        let mut held = self.held;
        for DesiredProcess { count, template, .. } in processes {
            let kind = &template.spec.process_type;
            if let Some((name, value)) =
                template.tags.iter().find(|(name, value)| self.host.tags.get(*name) != Some(value))
            {
                return Err(
                    Fault::NoHostFitsTags.error(format!("host {id} lacks the tag {name}={value}, which {kind} needs"))
                );
            }
            if let Some(port) = template.spec.published.iter().find(|port| self.ports.contains(&port.host)) {
                return Err(Fault::PortInUse
                    .error(format!("another app has port {} of host {id}, which {kind} needs", port.host)));
            }
            let resources = &template.spec.resources;
            let count = u64::from(*count);
            held.memory_bytes =
                held.memory_bytes.saturating_add(resources.memory_bytes.unwrap_or(0).saturating_mul(count));
            held.cpu_milli += u64::from(resources.cpu_milli.unwrap_or(0)) * count;
            held.jobs += count;
            let capacity = self.host.capacity;
            let limits = [
                (held.memory_bytes > capacity.memory_bytes, Fault::NoMemoryLeft, "memory"),
                (held.cpu_milli > capacity.cpu_milli, Fault::NoCpuLeft, "CPU"),
                (held.jobs > capacity.jobs, Fault::NoCapacity, "capacity"),
            ];
            if let Some((_, fault, resource)) = limits.into_iter().find(|(is_over, ..)| *is_over) {
                return Err(fault.error(format!("host {id} has too little free {resource} for the jobs of {kind}")));
            }
        }
        Ok(())
    }
}
