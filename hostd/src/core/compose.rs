//! The network of Compose projects: the names, virtual addresses and open ports of their services.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::collections::{BTreeMap, BTreeSet};

use discovery::core::dns::Alias;
use discovery::core::registry::{Entry, Registry};
use net::core::virtual_address::{self, Backends};
use net::{ANY_PORT, Reach};
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::app::{App, Map};
use types::compose::META_PROJECT;
use types::{AppId, ServiceName};

/// The app of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    project: String,
    /// See [`types::compose::META_HOSTS`].
    hosts: Map,
}

/// The apps of all projects, by id.
pub(crate) type Members = BTreeMap<String, Member>;

impl Member {
    pub(crate) fn of(app: &App) -> Option<Member> {
        let hosts = types::compose::hosts(&app.meta).map(|(name, to)| (name.to_owned(), to.to_owned())).into_map();
        Some(Member { project: app.meta.get(META_PROJECT)?.clone(), hosts })
    }

    pub(crate) fn aliases(&self) -> BTreeMap<String, Alias> {
        let alias = |to: &str| match to.strip_prefix("leader.") {
            Some(service) => ServiceName::parse(service).ok().map(Alias::Leader),
            None if to.is_empty() => Some(Alias::Client),
            None => Some(Alias::Address(virtual_address::of(to).into())),
        };
        self.hosts.iter().filter_map(|(name, to)| Some((name.clone(), alias(to)?))).into_map()
    }

    /// Only jobs that the firewall has opened, as listed in `open`, get connections.
    pub(crate) fn backends(&self, registry: &Registry, open: &BTreeSet<SocketAddrV4>) -> Backends {
        let is_open = |job| open.contains(&SocketAddrV4::new(job, ANY_PORT));
        let services = self.hosts.values().filter_map(|to| ServiceName::parse(to).ok());
        services
            .map(|service| (virtual_address::of(service.as_str()), backends(registry, &service, is_open)))
            .into_map()
    }
}

fn address(entry: &Entry) -> Option<Ipv4Addr> {
    entry.instance.address.parse().ok().map(|address: SocketAddrV4| *address.ip())
}

/// The jobs that get new connections. Once the newest release has as many as the others, it gets them all: hosts are not waited for as
/// routers are, so the old jobs must be out of use before they are stopped.
fn backends(registry: &Registry, service: &ServiceName, is_open: impl Fn(Ipv4Addr) -> bool) -> Vec<Ipv4Addr> {
    let mut up: Vec<&Entry> = registry.up(service).filter(|entry| address(entry).is_some_and(&is_open)).collect();
    let newest = up.iter().max_by_key(|entry| entry.since).map(|entry| entry.instance.release.clone());
    let is_newest = |entry: &&Entry| Some(&entry.instance.release) == newest.as_ref();
    if up.iter().copied().filter(is_newest).count() * 2 >= up.len() {
        up.retain(is_newest);
    }
    up.into_iter().filter_map(address).collect()
}

/// Open all ports of a service to its own jobs, and to those of its project that are linked to it. Metadata alone opens nothing, since any
/// app can claim a project's name.
pub(crate) fn open_ports<'a>(
    reach: &mut Reach,
    members: &Members,
    links: impl Fn(&str) -> Option<&'a BTreeSet<AppId>>,
    registry: &Registry,
) {
    let mut jobs: BTreeMap<&str, Vec<SocketAddrV4>> = BTreeMap::new();
    for entry in registry.services().flat_map(|service| registry.instances(service)) {
        if let Some(app) = entry.instance.app.as_ref().filter(|app| members.contains_key(app.as_str())) {
            jobs.entry(app.as_str()).or_default().extend(address(entry).map(|job| SocketAddrV4::new(job, ANY_PORT)));
        }
    }
    for (app, member) in members {
        let peers = links(app).into_iter().flatten().map(AppId::as_str).chain([app.as_str()]);
        let peers = peers.filter(|peer| members.get(*peer).is_some_and(|peer| peer.project == member.project));
        reach.entry(app.clone()).or_default().extend(peers.filter_map(|peer| jobs.get(peer)).flatten());
    }
}

#[cfg(test)]
mod tests {
    use api::discovery::Instance;
    use discovery::core::registry::Event;

    use super::*;

    /// Instances as app, release and the last byte of the address, oldest first.
    fn registry(instances: &[(&str, &str, u8)]) -> Registry {
        let entry = |(since, (app, release, last)): (u64, &(&str, &str, u8))| {
            let up =
                Instance::up(app.parse().unwrap(), format!("h-{last}").parse().unwrap(), format!("10.0.0.{last}:80"));
            Entry { instance: Instance { app: app.parse().ok(), release: release.parse().ok(), ..up }, since }
        };
        let mut registry = Registry::new();
        registry.apply(Event::Reset((1..).zip(instances).map(entry).collect()));
        registry
    }

    #[test]
    fn new_release_takes_over_once_it_has_as_many_jobs() {
        let all = [("db", "r1", 1), ("db", "r1", 2), ("db", "r2", 3), ("db", "r2", 4)];
        let chosen = |count| {
            Vec::from_iter(
                backends(&registry(&all[..count]), &"db".parse().unwrap(), |_| true).iter().map(|job| job.octets()[3]),
            )
        };
        assert_eq!([0, 2, 3, 4].map(chosen), [vec![], vec![1, 2], vec![1, 2, 3], vec![3, 4]]);
    }

    #[test]
    fn ports_open_only_with_a_link_within_one_project() {
        let member =
            |(app, project): (&str, &str)| (app.to_owned(), Member { project: project.to_owned(), hosts: Map::new() });
        let members = [("web", "shop"), ("db", "shop"), ("impostor", "shop"), ("other", "blog")].map(member).into();
        let linked = ["db", "plain"].map(|app| app.parse().unwrap()).into();
        let mut reach = Reach::new();
        let links = |app: &str| ["web", "other"].contains(&app).then_some(&linked);
        open_ports(&mut reach, &members, links, &registry(&[("db", "r1", 1), ("plain", "r1", 2)]));
        reach.retain(|_, open| !open.is_empty());
        let open = BTreeSet::from(["10.0.0.1:0".parse().unwrap()]);
        assert_eq!(reach, Reach::from([("db".to_owned(), open.clone()), ("web".to_owned(), open)]));
    }
}
