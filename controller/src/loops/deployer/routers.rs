//! Tracks the jobs that routers send requests to.

use api::discovery::{INSTANCES, Instance, InstanceState, OBSERVERS, Observer};
use store_client::{Change, Record, WatchEvent};
use types::host::Claim;

use super::mirror::{Rows, read, remove};

/// Where instances and observers are in the store.
pub(super) const PREFIX: &str = "discovery/";

/// The instances there are, and how far those who route to them have come.
#[derive(Debug, Default)]
pub(super) struct Routers {
    instances: Rows<Instance>,
    observers: Rows<Observer>,
    ready: bool,
}

impl Routers {
    /// Apply a watch event.
    pub(super) fn apply(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Reset { records, .. } => {
                *self = Routers { ready: true, ..Routers::default() };
                records.iter().for_each(|record| self.put(record));
            }
            WatchEvent::Changes { changes, .. } => {
                for change in changes {
                    match change {
                        Change::Put(record) => self.put(&record),
                        Change::Deleted { key, .. } => {
                            remove(&INSTANCES, &mut self.instances, &key);
                            remove(&OBSERVERS, &mut self.observers, &key);
                        }
                    }
                }
            }
        }
    }

    fn put(&mut self, record: &Record) {
        self.instances.extend(read(&INSTANCES, record).map(|row| (row.id.clone(), row)));
        self.observers.extend(read(&OBSERVERS, record).map(|row| (row.id.clone(), row)));
    }

    pub(super) fn ready(&self) -> bool {
        self.ready
    }

    /// Whether some router may still send requests to a job. One whose instance is gone has ended, or no router has a
    /// request for it any more: the host sees to that before it takes the instance out.
    pub(super) fn reach(&self, claim: &Claim) -> bool {
        let Some(service) = &claim.spec.service else { return false };
        let Some(row) = self.instances.get(&format!("{}/{}", service.name, claim.job)) else { return false };
        let acts = |observer: &Observer| match row.value.state {
            InstanceState::Up => true,
            InstanceState::Draining => observer.seen < row.revision,
        };
        self.observers.values().any(|observer| acts(&observer.value))
    }
}
