//! Hosts, and the capacity that their claims reserve.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use host_types::host::{Capacity, Host, HostState};
use host_types::reservation::{RESERVED_FOR, Reservations};
use host_types::{AppId, HostId};
use stdx::Instant;

use super::claims::{ClaimEntry, ClaimIx};
use super::index::Index;
use crate::limits::{LOST_AFTER, LOST_AFTER_BOOT};

/// A host's number in this cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostIx(pub(crate) u32);

/// Whether a host's lease is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The lease is alive.
    Here,
    /// The lease is alive, and the host reports that it cannot start jobs.
    Unfit,
    /// The lease expired or was revoked.
    Gone,
}

/// A host's availability for jobs at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// It accepts jobs.
    Open,
    /// It keeps its jobs until they have moved.
    Draining,
    /// The host's presence record is missing, but not yet for long enough to replace its jobs.
    Doubtful {
        /// When it counts as lost.
        until: Instant,
    },
    /// The host and its jobs are lost.
    Lost,
}

/// One host.
#[derive(Debug)]
pub struct HostEntry {
    /// The host's id.
    pub id: HostId,
    /// The host's record, if it has one.
    pub record: Option<Host>,
    /// The revision that guards commits on it.
    pub ledger_revision: u64,
    /// The total capacity that its claims reserve.
    pub held: Capacity,
    /// Its claims.
    pub members: BTreeSet<ClaimIx>,
    ports: BTreeMap<u16, Vec<AppId>>,
    presence: Presence,
    /// When it last appeared or disappeared.
    since: Instant,
    /// When it last became fit after being unfit.
    recovered: Option<Instant>,
    seen: bool,
    removed: bool,
}

impl HostEntry {
    /// Its zone, or an empty string if it has none.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.record.as_ref().map_or("", |record| record.zone.as_str())
    }

    /// Its total capacity.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        self.record.as_ref().map(|record| record.capacity).unwrap_or_default()
    }

    /// Whether it has all of `tags`.
    #[must_use]
    pub fn has_tags(&self, tags: &BTreeMap<String, String>) -> bool {
        tags.iter().all(|(name, value)| self.record.as_ref().is_some_and(|record| record.tags.get(name) == Some(value)))
    }

    /// Whether an app other than `app` listens on `port` of this host.
    #[must_use]
    pub fn port_taken(&self, port: u16, app: &AppId) -> bool {
        self.ports.get(&port).is_some_and(|apps| apps.iter().any(|holder| holder != app))
    }

    /// Whether it is present and reports that it cannot start jobs.
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        self.presence == Presence::Unfit
    }

    /// Whether its lease is alive.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.presence != Presence::Gone
    }

    /// When it last became fit after being unfit.
    #[must_use]
    pub fn recovered(&self) -> Option<Instant> {
        self.recovered
    }

    /// Its availability at `now`, with the default host timeout.
    #[must_use]
    pub fn availability(&self, now: Instant) -> Availability {
        self.availability_after(now, LOST_AFTER)
    }

    /// Its availability for a job that is lost `grace` after the lease has expired.
    #[must_use]
    pub fn availability_after(&self, now: Instant, grace: Duration) -> Availability {
        if self.removed {
            return Availability::Lost;
        }
        if self.presence == Presence::Gone {
            let until = self.since.after(if self.seen { grace } else { grace.max(LOST_AFTER_BOOT) });
            return if now >= until { Availability::Lost } else { Availability::Doubtful { until } };
        }
        match self.record.as_ref().map(|record| record.state) {
            Some(HostState::Up) => Availability::Open,
            Some(HostState::Draining) => Availability::Draining,
            // The presence contradicts the record, which the host will correct.
            Some(HostState::Down) | None => Availability::Doubtful { until: now.after(LOST_AFTER_BOOT) },
        }
    }

    /// When it last appeared or disappeared.
    #[must_use]
    pub fn since(&self) -> Instant {
        self.since
    }
}

#[derive(Debug, Default)]
pub(super) struct Hosts {
    entries: Vec<HostEntry>,
    index: Index,
    zones: BTreeMap<String, Vec<HostIx>>,
    /// The hosts that have ever had the tag for reservations.
    reserved: BTreeSet<HostIx>,
}

impl Hosts {
    pub(super) fn all(&self) -> &[HostEntry] {
        &self.entries
    }

    pub(super) fn get(&self, ix: HostIx) -> &HostEntry {
        &self.entries[ix.0 as usize]
    }

    pub(super) fn index(&self, host: &HostId) -> Option<HostIx> {
        self.index.find(host.as_str(), |ix| self.entries[ix as usize].id == *host).map(HostIx)
    }

    pub(super) fn zones(&self) -> &BTreeMap<String, Vec<HostIx>> {
        &self.zones
    }

    pub(super) fn reservations(&self, now: Instant) -> Reservations {
        let is_up = |host: &Host| {
            let entry = self.index(&host.id).map(|ix| self.get(ix));
            entry.is_some_and(|entry| !entry.is_unfit() && entry.availability(now) == Availability::Open)
        };
        Reservations::new(self.reserved.iter().filter_map(|ix| self.get(*ix).record.as_ref()), &is_up)
    }

    pub(super) fn intern(&mut self, now: Instant, host: &HostId) -> HostIx {
        if let Some(ix) = self.index(host) {
            return ix;
        }
        let ix = HostIx(u32::try_from(self.entries.len()).expect("fewer than 2^32 hosts"));
        self.entries.push(HostEntry {
            id: host.clone(),
            record: None,
            ledger_revision: 0,
            held: Capacity::default(),
            members: BTreeSet::new(),
            ports: BTreeMap::new(),
            presence: Presence::Gone,
            since: now,
            recovered: None,
            seen: false,
            removed: false,
        });
        self.index.insert(host.as_str(), ix.0);
        ix
    }

    pub(super) fn put(&mut self, now: Instant, host: Host) {
        let ix = self.intern(now, &host.id);
        let zone = host.zone.clone();
        if host.tags.contains_key(RESERVED_FOR) {
            self.reserved.insert(ix);
        }
        let entry = &mut self.entries[ix.0 as usize];
        let moved = entry.record.as_ref().is_none_or(|old| old.zone != zone);
        entry.record = Some(host);
        entry.removed = false;
        if moved {
            self.leave_zone(ix);
            self.zones.entry(zone).or_default().push(ix);
        }
    }

    pub(super) fn drop_record(&mut self, host: &HostId) {
        if let Some(ix) = self.index(host) {
            let entry = &mut self.entries[ix.0 as usize];
            entry.record = None;
            entry.removed = true;
            self.leave_zone(ix);
        }
    }

    fn leave_zone(&mut self, ix: HostIx) {
        self.zones.retain(|_, members| {
            members.retain(|member| *member != ix);
            !members.is_empty()
        });
    }

    pub(super) fn set_presence(&mut self, now: Instant, host: &HostId, presence: Presence) {
        let ix = self.intern(now, host);
        let entry = &mut self.entries[ix.0 as usize];
        if entry.is_present() != (presence != Presence::Gone) {
            entry.since = now;
        }
        if entry.is_unfit() && presence == Presence::Here {
            entry.recovered = Some(now);
        }
        entry.presence = presence;
        entry.seen |= entry.is_present();
    }

    pub(super) fn set_ledger(&mut self, now: Instant, host: &HostId, revision: u64) {
        let ix = self.intern(now, host);
        self.entries[ix.0 as usize].ledger_revision = revision;
    }

    pub(super) fn hold(&mut self, host: HostIx, ix: ClaimIx, claim: &ClaimEntry, app: &AppId) {
        let entry = &mut self.entries[host.0 as usize];
        entry.members.insert(ix);
        entry.held = add(entry.held, claim.held);
        for port in claim.ports() {
            entry.ports.entry(*port).or_default().push(app.clone());
        }
    }

    pub(super) fn release(&mut self, host: HostIx, ix: ClaimIx, claim: &ClaimEntry, app: &AppId) {
        let entry = &mut self.entries[host.0 as usize];
        entry.members.remove(&ix);
        entry.held = subtract(entry.held, claim.held);
        for port in claim.ports() {
            if let Some(apps) = entry.ports.get_mut(port) {
                if let Some(at) = apps.iter().position(|holder| holder == app) {
                    apps.swap_remove(at);
                }
                if apps.is_empty() {
                    entry.ports.remove(port);
                }
            }
        }
    }
}

pub(crate) fn add(a: Capacity, b: Capacity) -> Capacity {
    Capacity {
        memory_bytes: a.memory_bytes.saturating_add(b.memory_bytes),
        cpu_milli: a.cpu_milli.saturating_add(b.cpu_milli),
        jobs: a.jobs.saturating_add(b.jobs),
    }
}

pub(crate) fn subtract(a: Capacity, b: Capacity) -> Capacity {
    Capacity {
        memory_bytes: a.memory_bytes.saturating_sub(b.memory_bytes),
        cpu_milli: a.cpu_milli.saturating_sub(b.cpu_milli),
        jobs: a.jobs.saturating_sub(b.jobs),
    }
}
