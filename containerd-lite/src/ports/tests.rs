use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use super::{holder, listening, must_hold};

#[test]
fn own_listener_is_found() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let found = listening(i32::try_from(std::process::id()).unwrap());
    assert!(found.contains(&listener.local_addr().unwrap()), "{found:?}");
}

#[test]
fn a_port_is_held_by_who_listens_and_nobody_else() {
    let listener = TcpListener::bind(testkit::unused_address()).unwrap();
    let port = listener.local_addr().unwrap().port();
    let own = i32::try_from(std::process::id()).unwrap();
    let socket = must_hold(port, &[1, own]).unwrap();
    assert!(socket.is_open());
    let refused = must_hold(port, &[]).unwrap_err();
    assert!(
        refused.contains(&format!("port {port} is taken by ")) && refused.contains(&format!("(pid {own})")),
        "{refused}"
    );
    assert_eq!(holder(port).unwrap().pid, Some(own));
    drop(listener);
    assert!(!socket.is_open());
    // A child that another test has just forked holds the socket until it starts its program.
    testkit::wait_until("the port is free", Duration::from_secs(30), || holder(port).is_none().then_some(()));
}

#[test]
fn first_bytes_of_a_response_tell_its_protocol() {
    use crate::core::job::Protocol::{Http, Other};
    for (response, wanted) in [
        (&b"HTTP/1.1 404 Not Found\r\n"[..], Some(Http)),
        (b"HTTP/1.1 400 Bad Request\r\n\r\nno Host header", Some(Http)),
        (b"HTT", Some(Http)),
        (b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.", Some(Other)),
        (b"SSH-2.0-OpenSSH\r\n", Some(Other)),
        (b"\x15\x03\x01\x00\x02\x02\x46", Some(Other)),
        (b"", None),
    ] {
        assert_eq!(super::protocol_of(response), wanted, "{response:?}");
    }
}
