//! A copy of the store's last known state, used to turn a full listing into changes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use types::app::Share;
use types::route::Route;
use types::{RouteId, ServiceName};

use crate::{Change, Guard, Instance};

/// Routes and instances as last given to the workers.
#[derive(Debug, Default)]
pub struct Mirror {
    routes: BTreeMap<RouteId, Arc<Guard>>,
    instances: BTreeMap<(ServiceName, String), (Instance, u64)>,
    wanted: BTreeSet<ServiceName>,
    shares: BTreeMap<ServiceName, Share>,
}

impl Mirror {
    /// Creates an empty mirror.
    #[must_use]
    pub fn new() -> Mirror {
        Mirror::default()
    }

    /// Applies one change. Returns whether it altered the state.
    pub fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Route(guard) if self.routes.get(&guard.route.id) == Some(guard) => false,
            Change::Route(guard) => {
                self.routes.insert(guard.route.id.clone(), Arc::clone(guard));
                true
            }
            Change::RouteGone(id) => self.routes.remove(id).is_some(),
            Change::Instance(instance, revision) => {
                let key = (instance.service.clone(), instance.id.clone());
                let old = self.instances.insert(key, (instance.clone(), *revision));
                old.is_none_or(|(known, _)| known != *instance)
            }
            Change::InstanceGone(service, id) => self.instances.remove(&(service.clone(), id.clone())).is_some(),
            Change::DesiredServices(services) => {
                let old = core::mem::replace(&mut self.wanted, services.clone());
                old != self.wanted
            }
            Change::Shares(shares) => {
                let old = core::mem::replace(&mut self.shares, shares.clone());
                old != self.shares
            }
            Change::Seen(_)
            | Change::Leaders(_)
            | Change::Challenges(_)
            | Change::Blocked(_)
            | Change::Ready(_)
            | Change::LiveHosts(_)
            | Change::Withdrawn(_)
            | Change::Audience(_)
            | Change::Logins(_) => true,
        }
    }

    /// The changes that replace the routes with a full listing.
    pub fn list_routes(&mut self, routes: Vec<Route>) -> Vec<Change> {
        let new: BTreeMap<RouteId, Route> = routes.into_iter().map(|route| (route.id.clone(), route)).collect();
        let gone: Vec<RouteId> = self.routes.keys().filter(|id| !new.contains_key(*id)).cloned().collect();
        // Additions first, so that a host whose route was recreated always has one.
        let there = new.into_values().map(Change::route);
        self.keep_new(there.chain(gone.into_iter().map(Change::RouteGone)).collect())
    }

    /// The changes that replace the instances with a full listing, in which each instance has its revision.
    pub fn list_instances(&mut self, instances: Vec<(Instance, u64)>) -> Vec<Change> {
        let new: BTreeMap<(ServiceName, String), (Instance, u64)> = instances
            .into_iter()
            .map(|(instance, revision)| ((instance.service.clone(), instance.id.clone()), (instance, revision)))
            .collect();
        let gone: Vec<_> = self.instances.keys().filter(|key| !new.contains_key(*key)).cloned().collect();
        let gone = gone.into_iter().map(|(service, id)| Change::InstanceGone(service, id));
        let there = new.into_values().map(|(instance, revision)| Change::Instance(instance, revision));
        // The new ones first: between two changes there is always a backend.
        self.keep_new(there.chain(gone).collect())
    }

    /// Every route.
    pub fn routes(&self) -> impl Iterator<Item = &Route> {
        self.routes.values().map(|guard| &guard.route)
    }

    fn keep_new(&mut self, mut changes: Vec<Change>) -> Vec<Change> {
        changes.retain(|change| self.apply(change));
        changes
    }
}
