use super::*;

const KEY: PublicKey = [8; 32];
const NOW_S: u64 = 1_000;

fn subnet() -> Subnet {
    "100.100.8.0/24".parse().unwrap()
}

fn advertised() -> SocketAddrV4 {
    "203.0.113.8:7401".parse().unwrap()
}

fn tunnel() -> Tunnel {
    let peers = [(subnet(), TunnelPeer { public_key: KEY, port: 7401 })].into();
    Tunnel { generation: 1, private_key: PrivateKey::new([255; 32]), port: 7401, peers }
}

fn changes(found: &[(PublicKey, KernelPeer)]) -> Vec<PeerChange> {
    let neighbour = Neighbour { subnet: subnet(), addresses: vec![*advertised().ip()] };
    plan(&tunnel(), &[neighbour], &found.iter().cloned().collect(), NOW_S)
}

fn peer(endpoint: &str, handshake_s: u64) -> KernelPeer {
    let allowed = vec![Some(subnet())];
    KernelPeer { endpoint: endpoint.parse().ok(), allowed, keepalive_s: KEEPALIVE_SECONDS, handshake_s }
}

fn set(endpoint: Option<SocketAddrV4>) -> PeerChange {
    PeerChange::Set { public_key: KEY, subnet: subnet(), endpoint }
}

#[test]
fn peer_is_added_once_and_replaced_when_its_key_changes() {
    assert_eq!(changes(&[]), [set(Some(advertised()))]);
    assert_eq!(changes(&[(KEY, peer("203.0.113.8:7401", 0))]), []);
    let old = ([9; 32], peer("203.0.113.8:7401", NOW_S));
    assert_eq!(changes(&[old]), [PeerChange::Remove([9; 32]), set(Some(advertised()))]);
}

#[test]
fn learned_endpoint_stays_while_its_session_lasts() {
    assert_eq!(changes(&[(KEY, peer("203.0.113.8:41234", NOW_S - 179))]), []);
    assert_eq!(changes(&[(KEY, peer("203.0.113.8:41234", NOW_S - 180))]), [set(Some(advertised()))]);
    let widened = KernelPeer { allowed: vec![Some(subnet()), None], ..peer("203.0.113.8:41234", NOW_S) };
    assert_eq!(changes(&[(KEY, widened)]), [set(None)]);
}

#[test]
fn host_that_left_the_cluster_is_no_peer_although_its_key_is_known() {
    let found = [(KEY, peer("203.0.113.8:7401", NOW_S))].into();
    assert_eq!(plan(&tunnel(), &[], &found, NOW_S), [PeerChange::Remove(KEY)]);
}

#[test]
fn private_key_is_clamped_and_never_printed() {
    let bytes = tunnel().private_key.bytes();
    assert_eq!((bytes[0], bytes[31]), (248, 127));
    assert!(!format!("{:?}", tunnel()).contains("255"));
}
