//! Compares the kernel's state with the desired state, and reverts other programs' changes.

use std::collections::BTreeSet;

use stdx::IntoTree as _;

use super::{Owner, ports, read};
use crate::core::name::{End, mac};
use crate::error::NetError;
use crate::events::{Changes, Tables};
use crate::exempt::Exemptions;
use crate::limits::{CHECK_GAP, FULL_CHECK_INTERVAL, RETRY_INTERVAL};
use crate::sysctl::{self, Forwarding};
use crate::{bridge, forwarding, overlay};

/// Descriptions of the restored state.
type Restored = Vec<String>;

impl Owner {
    /// Handle the kernel's notifications, and check everything if that is due.
    pub(super) fn tick(&mut self) {
        let own = [self.bridge, self.overlay.unwrap_or(self.bridge)];
        self.events.drain(&own, &mut self.changes);
        if let Some(tables) = self.events.drain_ruleset(&self.options.table) {
            self.foreign_changes += u64::from(tables == Tables::Any);
            self.exemptions.iter().for_each(Exemptions::wake);
        }
        // A new failure is tried again and reported by the full check.
        let has_failed = self.table.repair().is_err() && self.errors.is_empty();
        if has_failed || os::clock::now() >= self.check_due() {
            self.check();
        }
    }

    pub(super) fn check_due(&self) -> stdx::Instant {
        self.checked_at.after(match (self.errors.is_empty(), self.changes.any) {
            (_, true) => CHECK_GAP,
            (false, _) => RETRY_INTERVAL,
            _ => FULL_CHECK_INTERVAL,
        })
    }

    /// Check everything. A step that fails does not keep the others from running.
    pub(super) fn check(&mut self) {
        let mut changes = std::mem::take(&mut self.changes);
        let mut restored = Restored::new();
        let outcomes = [
            self.table.repair(),
            self.check_uplink(),
            self.check_links(&mut changes, &mut restored),
            self.check_wires(&changes, &mut restored).inspect_err(|_| self.changes.all_links = true),
            self.check_tunnels(&mut restored),
            self.check_routes(&mut restored),
            self.check_forwarding(&mut restored),
            self.check_exemptions(),
            self.check_virtual_addresses(),
        ];
        self.foreign_changes += restored.len() as u64;
        for what in restored {
            log::warn!(what = what.as_str(); "restored network state");
        }
        let errors: Vec<String> =
            outcomes.into_iter().filter_map(Result::err).map(|error| os::text::chain(&error)).collect();
        for error in errors.iter().filter(|error| !self.errors.contains(error)) {
            log::warn!(error = error.as_str(); "cannot restore network state");
        }
        self.errors = errors;
        self.checked_at = os::clock::now();
    }

    /// A machine may get its address, or another uplink, long after we started.
    fn check_uplink(&mut self) -> Result<(), NetError> {
        let found = bridge::find_uplink(&self.netlink, &self.options)?;
        if found != self.uplink {
            log::info!(uplink = found.as_ref().map_or("none", |uplink| uplink.name.as_str()); "uplink changed");
            self.uplink = found;
            self.foreign_changes += 1;
        }
        Ok(())
    }

    pub(super) fn check_links(&mut self, changes: &mut Changes, restored: &mut Restored) -> Result<(), NetError> {
        let mtu = bridge::mtu(&self.options, self.uplink.as_ref(), Some(self.mtu));
        self.mtu = mtu;
        let index = bridge::ensure(&self.netlink, &self.options, mtu, restored)?;
        changes.all_links |= index != self.bridge;
        self.bridge = index;
        self.overlay = overlay::ensure(&self.netlink, &self.options, mtu, restored)?;
        Ok(())
    }

    /// Only links that changed are read: the list of all is long.
    fn check_wires(&mut self, changes: &Changes, restored: &mut Restored) -> Result<(), NetError> {
        let mut changed = Vec::new();
        if changes.all_links {
            changed = ports(&self.netlink, &self.options.bridge)?;
        } else {
            for index in &changes.links {
                changed.extend(self.netlink.link_at(*index)?);
            }
        }
        let is_broken =
            |link: &&crate::netlink::Link| link.controller != Some(self.bridge) || !link.is_up || !link.is_sealed;
        let broken: BTreeSet<_> =
            changed.iter().filter(is_broken).filter_map(|link| Some(read(&self.options.bridge, link)?.0)).into_set();
        let neighbours = self.netlink.neighbours(self.bridge)?;
        let entries = self.netlink.forwarding_entries()?;
        for (job, known) in &self.jobs {
            let Some(address) = self.ipam.address(job) else { continue };
            let job_mac = mac(End::Job, address);
            if !broken.contains(job) && neighbours.get(&address) == Some(&job_mac) && entries.contains_key(&job_mac) {
                continue;
            }
            let place = self.place(job, address);
            // The veth pair disappears with the job's namespace, before the job's end is reported.
            let Some(link) = self.netlink.link(&place.veth)? else { continue };
            let repaired =
                self.netlink.set_controller(&link, self.bridge).and_then(|()| self.describe(job, known, &place));
            if self.netlink.link(&place.veth)?.is_some() {
                repaired?;
                restored.push(format!("the bridge port of job {job}"));
            }
        }
        Ok(())
    }

    fn check_routes(&mut self, restored: &mut Restored) -> Result<(), NetError> {
        let near = overlay::near(&self.netlink, &self.options, self.uplink.as_ref())?;
        if near != self.ways.near {
            return self.lead();
        }
        restored.extend(overlay::lead(&self.netlink, &self.options, &self.ways)?);
        Ok(())
    }

    /// The record and the rules come before the switches, so that nothing passes unfiltered.
    pub(super) fn check_forwarding(&mut self, restored: &mut Restored) -> Result<(), NetError> {
        let name = self.options.bridge.clone();
        let survey = forwarding::survey(&self.netlink, &name, self.uplink.as_ref(), &self.switched)?;
        let before = std::mem::replace(&mut self.switched, survey.switched);
        if let Some(bridge) = self.netlink.link(&name)?.filter(|bridge| forwarding::recorded(bridge) != self.switched) {
            self.netlink.set_alias(bridge.index, &name, &forwarding::alias(&self.switched))?;
        }
        self.interfaces = survey.interfaces;
        self.replace_rules()?;
        let own = [Some(name.clone()), self.overlay.map(|_| crate::core::overlay::link(&name))];
        for link in own.into_iter().flatten().filter(|link| sysctl::forwarding(link) == Forwarding::Off) {
            sysctl::set_forwarding(&link, Forwarding::On)?;
            restored.push(format!("net.ipv4.conf.{link}.forwarding"));
        }
        for link in survey.off {
            sysctl::set_forwarding(&link, Forwarding::On)?;
            if before.contains(&link) {
                restored.push(format!("net.ipv4.conf.{link}.forwarding"));
            } else {
                log::info!(interface = link.as_str(); "switched forwarding on for replies to jobs");
            }
        }
        if survey.left_out.is_empty() { Ok(()) } else { Err(NetError::TooManyInterfaces { names: survey.left_out }) }
    }

    /// A teardown that failed has stopped the thread.
    fn check_exemptions(&mut self) -> Result<(), NetError> {
        if self.exemptions.is_none() {
            self.exemptions = Some(Exemptions::start(&self.options)?);
        }
        Ok(())
    }
}
