//! In-memory copy of the services and instances in the store.

use std::collections::{BTreeMap, BTreeSet};

use host_api::discovery::{Instance, InstanceState};
use host_types::{JobId, ServiceName};

/// An instance with the revision at which it was registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The registered instance.
    pub instance: Instance,
    /// The revision at which it was first registered: smaller is older.
    pub since: u64,
}

/// A change to the set of instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Replaces all instances with a full snapshot.
    Reset(Vec<Entry>),
    /// An instance was registered, or its state or address changed.
    Put(Entry),
    /// An instance was deregistered, or its host's lease expired.
    Gone {
        /// The instance's service.
        service: ServiceName,
        /// The instance's job.
        job: JobId,
    },
}

/// Every service that has an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registry {
    services: BTreeMap<ServiceName, BTreeMap<JobId, Entry>>,
    /// Explicitly chosen leaders.
    chosen: BTreeMap<ServiceName, JobId>,
    /// The services that formations offer, with or without instances.
    declared: BTreeSet<ServiceName>,
}

impl Registry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Registry {
        Registry::default()
    }

    /// Applies one event.
    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Reset(entries) => {
                self.services.clear();
                entries.into_iter().for_each(|entry| self.put(entry));
            }
            Event::Put(entry) => self.put(entry),
            Event::Gone { service, job } => {
                if let Some(instances) = self.services.get_mut(&service) {
                    instances.remove(&job);
                    if instances.is_empty() {
                        self.services.remove(&service);
                    }
                }
            }
        }
    }

    /// Sets the service's leader. `None` restores the default, the oldest instance.
    pub fn choose(&mut self, service: ServiceName, leader: Option<JobId>) {
        match leader {
            Some(leader) => drop(self.chosen.insert(service, leader)),
            None => drop(self.chosen.remove(&service)),
        }
    }

    /// Replace the set of services that formations offer.
    pub fn declare(&mut self, services: BTreeSet<ServiceName>) {
        self.declared = services;
    }

    /// Whether the name belongs to a service of this cluster, even one without an instance at the moment.
    #[must_use]
    pub fn owns(&self, service: &ServiceName) -> bool {
        self.knows(service) || self.declared.contains(service) || self.chosen.contains_key(service)
    }

    fn put(&mut self, entry: Entry) {
        let Instance { service, job, .. } = &entry.instance;
        self.services.entry(service.clone()).or_default().insert(job.clone(), entry);
    }

    /// The names of all services.
    pub fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.services.keys()
    }

    /// Whether any instance of the service is registered, up or draining.
    #[must_use]
    pub fn knows(&self, service: &ServiceName) -> bool {
        self.services.contains_key(service)
    }

    /// Every instance of the service, by job.
    pub fn instances(&self, service: &ServiceName) -> impl Iterator<Item = &Entry> {
        self.services.get(service).into_iter().flat_map(BTreeMap::values)
    }

    /// One instance.
    #[must_use]
    pub fn instance(&self, service: &ServiceName, job: &JobId) -> Option<&Entry> {
        self.services.get(service)?.get(job)
    }

    /// The instances that take new requests.
    pub fn up(&self, service: &ServiceName) -> impl Iterator<Item = &Entry> {
        self.instances(service).filter(|entry| entry.instance.state == InstanceState::Up)
    }

    /// Returns the service's leader. A chosen leader is returned only while it is up, and no other instance replaces it.
    /// Otherwise the oldest instance that is up leads; instances registered in one transaction are ordered by job.
    #[must_use]
    pub fn leader(&self, service: &ServiceName) -> Option<&Entry> {
        if let Some(chosen) = self.chosen.get(service) {
            return self.instance(service, chosen).filter(|entry| entry.instance.state == InstanceState::Up);
        }
        self.up(service).min_by(|a, b| (a.since, &a.instance.job).cmp(&(b.since, &b.instance.job)))
    }
}

#[cfg(test)]
mod tests;
