//! The names that only the jobs of one app resolve.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use crate::core::dns::{Alias, Client, Outcome, Transport, answer_client};
use crate::watch::View;

type ByGroup = BTreeMap<String, BTreeMap<String, Alias>>;

/// The aliases of each group of clients. Clones share them.
#[derive(Clone)]
pub struct Aliases {
    group_of: Arc<dyn Fn(IpAddr) -> Option<String> + Send + Sync>,
    by_group: Arc<Mutex<ByGroup>>,
}

impl Aliases {
    /// Creates an empty table. `group_of` runs for every query, so it must be quick.
    pub fn new(group_of: impl Fn(IpAddr) -> Option<String> + Send + Sync + 'static) -> Aliases {
        Aliases { group_of: Arc::new(group_of), by_group: Arc::default() }
    }

    /// Replaces the aliases of all groups.
    pub fn replace(&self, by_group: ByGroup) {
        *self.by_group.lock().unwrap_or_else(PoisonError::into_inner) = by_group;
    }

    pub(super) fn answer(&self, view: &View, address: IpAddr, datagram: &[u8], transport: Transport) -> Outcome {
        let group = (self.group_of)(address);
        let by_group = self.by_group.lock().unwrap_or_else(PoisonError::into_inner);
        let client = group.and_then(|group| by_group.get(&group)).map(|aliases| Client { address, aliases });
        view.with(|registry| answer_client(registry, client, datagram, transport))
    }
}

impl fmt::Debug for Aliases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Aliases").field("by_group", &self.by_group).finish_non_exhaustive()
    }
}
