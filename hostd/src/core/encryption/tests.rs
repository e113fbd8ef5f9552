use types::Fault;
use types::encryption::EncryptionAction::{Off, On, Rotate};
use types::encryption::{Encryption, KEY_AGE_MS_MAX};

use super::*;

fn id(name: &str) -> HostId {
    HostId::parse(name).unwrap()
}

/// Two hosts that have applied `state`.
fn cluster(state: EncryptionState) -> Encryption {
    let key =
        |generation| (generation, TunnelKey { public_key: String::new(), port: wireguard_port(7400, generation) });
    let report = TunnelReport {
        has_wireguard: true,
        step: state.step,
        refuses_plain: state.accepted().all(|transport| transport != Transport::Plain),
        keys: state.accepted().filter_map(Transport::generation).map(key).collect(),
        ..TunnelReport::default()
    };
    let hosts = [id("one"), id("two")];
    Encryption { state, reports: hosts.clone().map(|host| (host, Some(report.clone()))).into(), present: hosts.into() }
}

fn report_of<'a>(cluster: &'a mut Encryption, host: &str) -> &'a mut TunnelReport {
    cluster.reports.get_mut(&id(host)).unwrap().as_mut().unwrap()
}

#[test]
fn switching_on_needs_wireguard_and_this_version_on_every_host() {
    let mut plain = cluster(EncryptionState::default());
    assert!(plain.status().summary().ends_with("NOT encrypted; `slipway network encryption on` encrypts it"));
    assert_eq!(plain.request(Rotate, 1).unwrap_err().fault(), Fault::Conflict);
    assert_eq!(plain.request(Off, 1).unwrap(), plain.state);
    report_of(&mut plain, "two").has_wireguard = false;
    let error = plain.request(On, 1).unwrap_err();
    assert_eq!(testkit::codes::record(error.fault()), Fault::WireguardMissing);
    assert!(error.message.ends_with("on two"), "{error}");
    assert!(plain.status().summary().ends_with("NOT encrypted; the kernel has no WireGuard on two"));
    plain.reports.insert(id("two"), None);
    assert_eq!(plain.request(On, 1).unwrap_err().fault(), Fault::VersionsDiffer);
    assert_eq!(plain.status().changing, None);
}

#[test]
fn closed_port_holds_up_the_switch_and_is_named() {
    let requested = cluster(EncryptionState::default()).request(On, 1).unwrap();
    let mut preparing = cluster(cluster(requested).advance(1).unwrap());
    report_of(&mut preparing, "one").unreached.insert(id("two"));
    assert_eq!(preparing.advance(1), None);
    let status = preparing.status();
    assert_eq!((status.encrypted, status.changing), (false, Some(On)));
    assert_eq!(status.waiting, ["one does not reach two on UDP port 7401"]);
    // Removing the host ends the wait.
    preparing.reports.remove(&id("two"));
    assert_eq!(preparing.advance(1).unwrap().active, Transport::Wireguard(1));
}

#[test]
fn old_keys_are_rotated_once_every_host_is_present() {
    let mut encrypted = cluster(EncryptionState::encrypted(5));
    assert_eq!(encrypted.advance(KEY_AGE_MS_MAX + 4), None);
    assert_eq!(encrypted.advance(KEY_AGE_MS_MAX + 5).unwrap().target, Transport::Wireguard(2));
    encrypted.present.remove(&id("two"));
    assert_eq!(encrypted.advance(KEY_AGE_MS_MAX + 5), None);
    assert_eq!(cluster(EncryptionState::default()).advance(u64::MAX), None);
}

#[test]
fn host_with_a_key_and_no_file_refuses_plain_traffic() {
    let keys = Keys::from([(3, PrivateKey::new([1; 32]))]);
    let view = View::without_file(&keys);
    assert_eq!(view.keys(&keys, || unreachable!()), keys);
    assert!(!view.transports(&keys, 7400).accepts_plain);
    assert_eq!(View::without_file(&Keys::new()).transports(&Keys::new(), 7400), Transports::default());
}

#[test]
fn broken_tunnel_does_not_keep_encryption_on() {
    let state =
        EncryptionState { target: Transport::Plain, standby: Some(Transport::Plain), ..EncryptionState::encrypted(0) };
    let peer = Peer { subnet: "10.213.1.0/24".to_owned(), keys: BTreeMap::new() };
    let view = View { state, peers: [(id("two"), peer)].into() };
    let subnets = BTreeSet::from_iter(view.probes());
    let working = Tunnels::from([(1, Ok(TunnelStatus { connected: subnets.clone(), ..TunnelStatus::default() }))]);
    assert_eq!(view.report(&working, &BTreeSet::new(), 7400).unreached, [id("two")].into());
    assert!(view.report(&working, &subnets, 7400).unreached.is_empty());
    let broken = Tunnels::from([(1, Err("the kernel has no WireGuard".to_owned()))]);
    assert!(view.report(&broken, &BTreeSet::new(), 7400).unreached.is_empty());
}

#[test]
fn running_host_without_a_report_is_named_and_not_called_encrypted() {
    let mut encrypted = cluster(EncryptionState::encrypted(5));
    encrypted.reports.insert(id("two"), None);
    let status = encrypted.status();
    assert!(!status.encrypted);
    assert_eq!(status.waiting, ["two is starting, or runs a version without encryption"]);
    encrypted.present.remove(&id("two"));
    assert!(encrypted.status().encrypted);
}

#[test]
fn host_that_cannot_apply_a_change_gives_the_reason() {
    let mut plain = cluster(EncryptionState::default());
    plain.state = plain.request(On, 1).unwrap();
    report_of(&mut plain, "two").error = Some("No space left on device".to_owned());
    assert_eq!(plain.status().waiting, ["one has not applied the change yet", "two: No space left on device"]);
}
