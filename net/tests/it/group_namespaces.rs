//! The daemon's own namespaces, which are wired like a job's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpStream;

use host_types::network::HostPort;
use net::{Access, Grants, GroupNamespace};
use testkit::root::granted;

use crate::world::{Host, SOON, at, options};

#[test]
fn root_group_namespace_has_its_groups_access_and_outlives_only_its_own_daemons_reconcile() {
    if !granted("root_group_namespace_has_its_groups_access_and_outlives_only_its_own_daemons_reconcile") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let server = host.ns.listen("0.0.0.0:0");
    let to = at(network.gateway(), &server);
    let connects =
        |namespace: &GroupNamespace| namespace.within(|| TcpStream::connect_timeout(&to, SOON)).unwrap().is_ok();
    let veths = || host.ns.tool("ip -o link").matches(": sv").count();
    let [granted, other] = ["granted", "other"].map(|group| network.namespace(group).unwrap());
    assert!(!connects(&granted));
    let grants = Grants { host_ports: vec![HostPort::Tcp(to.port())], ..Grants::default() };
    network.restrict(Access { groups: BTreeMap::from([("granted".to_owned(), grants)]), ..Access::default() }).unwrap();
    assert!(network.reconcile(&BTreeSet::new()).unwrap().removed.is_empty());
    assert!(connects(&granted) && !connects(&other));
    drop(other);
    assert_eq!(veths(), 1);
    let restarted = host.open(options(&[])).unwrap();
    assert_eq!(restarted.reconcile(&BTreeSet::new()).unwrap().removed.len(), 1);
    assert_eq!(veths(), 0);
}
