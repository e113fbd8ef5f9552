//! Renews this host's lease on the volumes that have a standby. The thread touches no disk.

use std::collections::BTreeSet;
use std::time::Duration;

use host_api::cell::VOLUMES;
use host_api::standbys::{LEASE_TTL, VOLUME_LEASES};
use host_types::cell::VolumeHome;
use host_types::{ApiError, VolumeName};
use store_client::{LeaseId, StoreClient};
use volumes::standby::lease;

use super::lock;
use crate::agent::Agent;

const RENEW_EVERY: Duration = Duration::from_secs(1);

struct Keeper<'a> {
    agent: &'a Agent,
    store: StoreClient,
    lease: Option<LeaseId>,
    /// The volumes that were seen to be this host's while it held the lease. Until that ends, none of them is promoted.
    confirmed: BTreeSet<VolumeName>,
}

/// Run for as long as a volume needs the lease. It is left to expire, because another daemon may follow.
pub(super) fn run(agent: &Agent) {
    let options = &agent.shared.options;
    let mut keeper = Keeper {
        agent,
        store: options.store.clone().retry_timeout(RENEW_EVERY),
        lease: None,
        confirmed: BTreeSet::new(),
    };
    let mut has_failed = false;
    loop {
        let volumes = lock(&agent.shared.standbys.leased).clone();
        let outcome = keeper.renew(&volumes);
        if let Some(error) = outcome.as_ref().err().filter(|_| !has_failed) {
            log::warn!(error:% = error; "the lease on volumes with a standby was not renewed; their jobs are killed when it ends");
        }
        has_failed = outcome.is_err();
        if volumes.is_empty() || options.shutdown.wait_for(if has_failed { RENEW_EVERY / 5 } else { RENEW_EVERY }) {
            return;
        }
    }
}

impl Keeper<'_> {
    fn renew(&mut self, volumes: &BTreeSet<VolumeName>) -> Result<(), ApiError> {
        let host = &self.agent.shared.options.host;
        let requested_at = lease::now();
        if !self.lease.map_or(Ok(false), |lease| self.store.lease_keepalive(lease))? {
            self.confirmed.clear();
            let lease = self.store.lease_grant(LEASE_TTL)?;
            VOLUME_LEASES.put(&self.store, &[host.as_str()], &(), Some(lease))?;
            self.lease = Some(lease);
        }
        self.confirmed.retain(|volume| volumes.contains(volume));
        for volume in volumes {
            let is_promoted =
                |home: &VolumeHome| home.held.as_ref().is_some_and(|reason| reason.contains(VolumeHome::PROMOTION));
            let is_own = |home: VolumeHome| home.host == *host && !is_promoted(&home);
            if self.confirmed.contains(volume)
                || VOLUMES.get(&self.store, &[volume.as_str()])?.is_some_and(|row| is_own(row.value))
            {
                self.confirmed.insert(volume.clone());
                // Under the lock, so that this does not follow the volume's release.
                let leased = lock(&self.agent.shared.standbys.leased);
                if leased.contains(volume) {
                    self.agent.shared.tools.leases.renew(volume, requested_at)?;
                }
            }
        }
        Ok(())
    }
}
