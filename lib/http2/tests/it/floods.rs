//! The attacks that have taken other servers down: each ends its connection after a bounded amount of work.

use std::time::Duration;

use http2::limits::{BUDGET_MAX, OUTPUT_BYTES_MAX};

use crate::peer::{GET, POST, Peer, begun, block, cancel, frame, setting, whole, window};

#[test]
fn flood_is_sent_away() {
    type Flood = (&'static str, Vec<u8>, fn(u32) -> Vec<u8>);
    let unended = || frame(1, 0, 1, &block(GET));
    let floods: [Flood; 11] = [
        ("rapid reset, CVE-2023-44487", vec![], |id| [whole(id, GET), cancel(id)].concat()),
        ("made you reset, CVE-2025-8671", vec![], |id| [whole(id, GET), window(id, 0)].concat()),
        ("malformed requests, CVE-2019-9514", vec![], |id| whole(id, "a b")),
        ("streams beyond the limit", vec![], |id| whole(id, GET)),
        ("a head without an end, CVE-2024-27316", unended(), |_| frame(9, 0, 1, &[0x90; 1000])),
        ("empty pieces of a head", unended(), |_| frame(9, 0, 1, &[])),
        ("pings, CVE-2019-9512", vec![], |_| frame(6, 0, 0, &[0; 8])),
        ("priorities, CVE-2019-9513", vec![], |id| frame(2, 0, id, &[0; 5])),
        ("settings, CVE-2019-9515", vec![], |id| setting(4, id)),
        ("empty content, CVE-2019-9518", begun(1, POST), |_| frame(0, 0, 1, &[])),
        ("windows", vec![], |_| window(0, 1)),
    ];
    for (name, first, each) in floods {
        let mut peer = Peer::new();
        peer.send(&first);
        let is_ended = (1..=BUDGET_MAX).any(|n| {
            assert!(peer.server.held_bytes() <= 256 * 1024, "{name}");
            peer.send(&each(2 * n + 1)).ends_with("goaway calm")
        });
        assert!(is_ended && peer.server.is_over() && peer.server.streams() == 0, "{name}");
    }
}

#[test]
fn client_that_cancels_now_and_then_is_served_for_ever() {
    let mut peer = Peer::new();
    for n in 0..5_000 {
        peer.now = peer.now.after(Duration::from_millis(50));
        assert_eq!(peer.send(&[whole(2 * n + 1, GET), cancel(2 * n + 1)].concat()), "");
    }
}

#[test]
fn client_whose_calls_all_run_into_their_deadlines_is_served_for_ever() {
    let mut peer = Peer::new();
    for round in 0..50 {
        let ids = (0..100).map(|n| 200 * round + 2 * n + 1);
        peer.send(&ids.clone().flat_map(|id| whole(id, GET)).collect::<Vec<u8>>());
        peer.now = peer.now.after(Duration::from_millis(200));
        assert_eq!(peer.send(&ids.flat_map(cancel).collect::<Vec<u8>>()), "");
    }
}

#[test]
fn bomb_of_fields_is_answered_and_not_unpacked() {
    let mut peer = Peer::new();
    let large = [b"\x40\x01a\x7f\x80\x1e".as_slice(), &[b'x'; 3967]].concat();
    assert_eq!(peer.send(&frame(1, 5, 1, &[block(GET), large, vec![0xbe; 10]].concat())), "431 end");
    assert_eq!((peer.send(&whole(3, GET)).as_str(), peer.opened.len()), ("", 1));
    assert_eq!(peer.send(&frame(1, 5, 5, &[0xbe; 12_000])), "goaway compression");
}

#[test]
fn client_that_reads_nothing_is_given_no_more_than_fits() {
    let mut peer = Peer::new();
    peer.send(&[setting(4, 1 << 30), window(0, 1 << 30), whole(1, GET)].concat());
    let response = [b"HTTP/1.1 200 \r\n\r\n".as_slice(), &vec![0; 1 << 20]].concat();
    assert!(peer.server.write(peer.opened[0], &response).unwrap() <= OUTPUT_BYTES_MAX);
}
