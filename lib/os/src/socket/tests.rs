use std::net::TcpStream;

use super::*;

#[test]
fn listener_takes_both_families_and_names_clients_plainly() {
    let listener = listen_on_all(0).unwrap();
    let port = listener.local_addr().unwrap().port();
    let mut clients = vec![IpAddr::from(Ipv4Addr::LOCALHOST)];
    clients.extend(TcpListener::bind("[::1]:0").is_ok().then_some(IpAddr::from(Ipv6Addr::LOCALHOST)));
    for client in clients {
        let _stream = TcpStream::connect((client, port)).unwrap();
        assert_eq!(accept(&listener).unwrap().1.ip(), client);
    }
    assert_eq!(listen_on_all(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
}

#[test]
fn listener_serves_ipv4_when_ipv6_is_not_available() {
    // Without IPv6 on this machine, every port is such a port.
    let port = testkit::unused_port();
    let _other = TcpListener::bind(("::1", port)).ok();
    let listener = listen_on_all(port).unwrap();
    let _stream = TcpStream::connect((Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port())).unwrap();
    assert_eq!(accept(&listener).unwrap().1.ip(), Ipv4Addr::LOCALHOST);
}

#[test]
fn client_is_an_ipv4_address_or_an_ipv6_prefix() {
    let client = |text: &str| client_prefix(text.parse().unwrap()).to_string();
    assert_eq!(client("192.0.2.7"), "192.0.2.7");
    assert_eq!(client("::ffff:192.0.2.7"), "192.0.2.7");
    assert_eq!(client("2001:db8:1:2:a:b:c:d"), "2001:db8:1:2::");
    assert_ne!(client("2001:db8:1:3::1"), client("2001:db8:1:2::1"));
}
