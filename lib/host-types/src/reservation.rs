//! Hosts that their tags keep for builds, datastores or named apps.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use crate::host::Host;
use crate::job::{Isolation, JobSpec, Lifecycle, PlatformAccess};
use crate::{ApiError, AppId, Fault, HostId, VolumeName};

/// The tag that lists a host's purposes, separated by commas: [`BUILDS`], [`DATASTORES`], and app ids after [`APP_PREFIX`].
pub const RESERVED_FOR: &str = "reserved-for";
/// The tag that lets builds and datastores use other hosts while no reserved one is up, if it is `true`.
pub const FALLBACK: &str = "reserved-fallback";

/// The purpose of running builds.
pub const BUILDS: &str = "builds";
/// The purpose of running the members of datastores.
pub const DATASTORES: &str = "datastores";
/// The start of a purpose that names an app.
pub const APP_PREFIX: &str = "app:";

/// The kind of a job or volume, as far as reservations tell them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work<'a> {
    /// A system job. It can run on every host.
    Platform,
    /// A build, or a step of one.
    Build,
    /// A member of a datastore, or the drill of its backup.
    Datastore,
    /// Any other job of an app.
    App(&'a AppId),
}

impl<'a> Work<'a> {
    /// The kind of a job.
    #[must_use]
    pub fn of(spec: &'a JobSpec) -> Work<'a> {
        if spec.isolation == Isolation::Platform {
            Work::Platform
        } else if spec.platform == PlatformAccess::MemberApi {
            Work::Datastore
        } else if spec.lifecycle == Lifecycle::Batch && spec.release.is_none() && spec.process_type.as_str() == "build"
        {
            Work::Build
        } else {
            Work::App(&spec.app)
        }
    }
}

/// The purposes of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    /// Whether it runs builds.
    pub builds: bool,
    /// Whether it runs datastores.
    pub datastores: bool,
    /// The apps that may use it.
    pub apps: BTreeSet<AppId>,
    /// See [`FALLBACK`].
    pub falls_back: bool,
}

impl Reservation {
    /// The reservation in a host's tags. Unknown words reserve nothing, because the tag could have any value in earlier versions.
    #[must_use]
    pub fn of(tags: &BTreeMap<String, String>) -> Option<Reservation> {
        let mut found = Reservation::default();
        for word in tags.get(RESERVED_FOR)?.split(',') {
            found.builds |= word == BUILDS;
            found.datastores |= word == DATASTORES;
            found.apps.extend(word.strip_prefix(APP_PREFIX).and_then(|id| AppId::parse(id).ok()));
        }
        if found == Reservation::default() {
            return None;
        }
        found.falls_back = tags.get(FALLBACK).is_some_and(|value| value == "true");
        Some(found)
    }

    /// Whether `work` is one of its purposes.
    #[must_use]
    pub fn is_for(&self, work: Work<'_>) -> bool {
        match work {
            Work::Platform => false,
            Work::Build => self.builds,
            Work::Datastore => self.datastores,
            Work::App(app) => self.apps.contains(app),
        }
    }
}

/// The reason why reservations keep work off a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// The host is reserved for other work.
    Reserved,
    /// The work must go to the hosts that are reserved for it.
    Elsewhere,
}

/// The reserved hosts of a cluster, each with whether it takes jobs now.
#[derive(Clone, Debug, Default)]
pub struct Reservations(BTreeMap<HostId, (Reservation, bool)>);

impl Reservations {
    /// The reservations of `hosts`. `is_up` tells whether a host is present, fit and not draining.
    pub fn new<'a>(hosts: impl IntoIterator<Item = &'a Host>, is_up: &dyn Fn(&Host) -> bool) -> Reservations {
        let mut all = BTreeMap::new();
        for host in hosts {
            if let Some(reservation) = Reservation::of(&host.tags) {
                all.insert(host.id.clone(), (reservation, is_up(host)));
            }
        }
        Reservations(all)
    }

    /// Whether a host is reserved for `work`.
    #[must_use]
    pub fn is_for(&self, host: &HostId, work: Work<'_>) -> bool {
        self.0.get(host).is_some_and(|(reservation, _)| reservation.is_for(work))
    }

    /// Whether a host is reserved, and takes jobs now.
    #[must_use]
    pub fn is_up(&self, host: &HostId) -> bool {
        self.0.get(host).is_some_and(|(_, is_up)| *is_up)
    }

    /// The hosts that builds or datastores must use. It is empty if they can use any unreserved host, as apps always can.
    #[must_use]
    pub fn confined_to(&self, work: Work<'_>) -> Vec<&HostId> {
        if !matches!(work, Work::Build | Work::Datastore) {
            return Vec::new();
        }
        let own = || self.0.iter().filter(|(_, (reservation, _))| reservation.is_for(work));
        if own().all(|(_, (reservation, is_up))| reservation.falls_back && !is_up) {
            return Vec::new();
        }
        own().map(|(host, _)| host).collect()
    }

    /// The reason why `work` cannot go to a host, if there is one.
    #[must_use]
    pub fn barrier(&self, host: &HostId, work: Work<'_>) -> Option<Barrier> {
        if self.0.is_empty() || work == Work::Platform || self.is_for(host, work) {
            None
        } else if self.0.contains_key(host) {
            Some(Barrier::Reserved)
        } else if self.confined_to(work).is_empty() {
            None
        } else {
            Some(Barrier::Elsewhere)
        }
    }

    /// Whether `work` can go to a host.
    #[must_use]
    pub fn admits(&self, host: &HostId, work: Work<'_>) -> bool {
        self.barrier(host, work).is_none()
    }

    /// Whether the app that owns a volume can use a host. The app need not exist yet.
    #[must_use]
    pub fn admits_volume(&self, host: &HostId, volume: &VolumeName) -> bool {
        self.0.get(host).is_none_or(|(reservation, _)| reservation.apps.iter().any(|app| volume.is_of(app)))
    }

    /// Check that `work` can go to a host.
    ///
    /// # Errors
    /// If `work` cannot go to the host.
    pub fn check(&self, host: &HostId, work: Work<'_>) -> Result<(), ApiError> {
        let text = match self.barrier(host, work) {
            None => return Ok(()),
            Some(Barrier::Reserved) => format!("host {host} is reserved for other work"),
            Some(Barrier::Elsewhere) => {
                let purpose = if work == Work::Build { BUILDS } else { DATASTORES };
                let hosts = Vec::from_iter(self.confined_to(work).iter().map(|host| host.to_string()));
                format!("{purpose} run on {}, and not on {host}", hosts.join(", "))
            }
        };
        Err(Fault::HostReserved.error(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reservations(hosts: &[(&str, &str, bool, bool)]) -> Reservations {
        let mut all = BTreeMap::new();
        for (id, purposes, falls_back, is_up) in hosts {
            let tags = [(RESERVED_FOR.into(), (*purposes).into()), (FALLBACK.into(), falls_back.to_string())].into();
            all.extend(Reservation::of(&tags).map(|found| (id.parse().unwrap(), (found, *is_up))));
        }
        Reservations(all)
    }

    fn takers(reservations: &Reservations, work: Work<'_>) -> String {
        ["a", "b", "c"].into_iter().filter(|id| reservations.admits(&id.parse().unwrap(), work)).collect()
    }

    #[test]
    fn reserved_host_takes_only_its_purposes_and_the_platform() {
        let (shop, blog) = ("shop".parse().unwrap(), "blog".parse().unwrap());
        let all =
            reservations(&[("a", "builds", false, true), ("b", "app:shop", false, true), ("c", "me", false, true)]);
        assert_eq!(takers(&all, Work::Platform), "abc");
        assert_eq!(takers(&all, Work::Build), "a");
        assert_eq!(takers(&all, Work::Datastore), "c");
        assert_eq!(takers(&all, Work::App(&shop)), "bc");
        assert_eq!(takers(&all, Work::App(&blog)), "c");
    }

    #[test]
    fn work_falls_back_only_if_every_reserved_host_is_down_and_allows_it() {
        let builders = |a: (bool, bool), b: (bool, bool)| {
            takers(&reservations(&[("a", "builds", a.0, a.1), ("b", "builds", b.0, b.1)]), Work::Build)
        };
        assert_eq!(builders((true, false), (true, false)), "abc");
        assert_eq!(builders((true, false), (true, true)), "ab");
        assert_eq!(builders((true, false), (false, false)), "ab");
    }
}
