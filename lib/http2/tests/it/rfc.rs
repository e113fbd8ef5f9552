//! The requirements of RFC 9113, RFC 7541 and RFC 8441 for servers, clients and intermediaries, by section.

use http2::limits::STREAMS_MAX;
use http2::{Code, Connection, PREFACE};
use stdx::Instant;

use crate::peer::{GET, POST, Peer, SOCKET, begun, block, cancel, frame, setting, whole, window};

fn check(cases: &[(&str, &[Vec<u8>], &str)]) {
    for (rule, frames, expected) in cases {
        assert_eq!(Peer::new().send(&frames.concat()), *expected, "{rule}");
    }
}

#[test]
fn rfc9113_3_4_preface_and_settings_come_first() {
    for wrong in [b"GET / HTTP/1.1\r\n".to_vec(), [PREFACE, &whole(1, GET)].concat()] {
        assert_eq!(Connection::server().receive(Instant::START, &wrong).unwrap_err().code, Code::Protocol);
    }
}

#[test]
fn rfc9113_4_and_5_frames_and_states() {
    let unended = || frame(1, 1, 1, &block(GET));
    let crowd: Vec<_> = (0..).take(STREAMS_MAX + 1).map(|n| whole(2 * n + 1, GET)).collect();
    check(&[
        ("4.2 a large head", &[frame(1, 5, 1, &vec![0; 16_385])], "goaway size"),
        ("4.2 a short goodbye", &[frame(7, 0, 0, &[0; 7])], "goaway size"),
        ("4.2 no pad length", &[begun(1, POST), frame(0, 8, 1, &[])], "goaway size"),
        (
            "4.3 refused heads are decoded",
            &[frame(1, 5, 1, b"\x40\x01a\x01b"), frame(1, 5, 3, &[block(GET), vec![0xbe]].concat())],
            "reset protocol",
        ),
        ("4.1 unknown kinds", &[frame(99, 0, 0, b"x")], ""),
        ("4.1 unknown flags, the reserved bit", &[frame(6, 0x16, 1 << 31, &[0; 8])], "ping"),
        ("4.2 the largest frame", &[begun(1, POST), frame(0, 0, 1, &[0; 16_384])], ""),
        ("4.2 a larger one", &[begun(1, POST), frame(0, 0, 1, &[0; 16_385])], "goaway size"),
        ("4.3 unreadable fields", &[frame(1, 5, 1, &[0x40])], "goaway compression"),
        ("4.3 nothing within a head", &[unended(), frame(6, 0, 0, &[0; 8])], "goaway protocol"),
        ("4.3 nor of another stream", &[unended(), frame(9, 4, 3, &[])], "goaway protocol"),
        ("5.1 idle: content", &[frame(0, 0, 1, b"x")], "goaway protocol"),
        ("5.1 idle: reset", &[cancel(1)], "goaway protocol"),
        ("5.1 idle: window", &[window(1, 1)], "goaway protocol"),
        ("5.1 idle: priority", &[frame(2, 0, 9, &[0; 5]), whole(1, GET)], ""),
        ("5.1 half closed: content", &[whole(1, GET), frame(0, 0, 1, b"x")], "reset closed"),
        ("5.1 half closed: head", &[whole(1, GET), whole(1, GET)], "reset closed"),
        ("5.1 closed: content", &[begun(1, POST), cancel(1), frame(0, 0, 1, b"x")], "reset closed"),
        ("5.1 closed: head", &[begun(1, POST), cancel(1), whole(1, GET)], "goaway closed"),
        ("5.1 late frames", &[begun(1, "a b"), frame(0, 0, 1, b"x"), whole(1, "c d")], "reset protocol"),
        ("5.1.1 even ids", &[whole(2, GET)], "goaway protocol"),
        ("5.1.1 ids grow", &[whole(5, GET), whole(3, GET)], "goaway protocol"),
        ("5.1.2 too many streams", &crowd, "reset refused"),
        ("5.4.2 no reset for a reset", &[whole(1, GET), cancel(1), cancel(1)], ""),
        ("5.5 no extension within a head", &[unended(), frame(99, 0, 1, &[])], "goaway protocol"),
    ]);
}

#[test]
fn rfc9113_6_kinds_of_frames() {
    let upload = |id| [begun(id, POST), frame(0, 0, id, &[0; 16_384]).repeat(4)].concat();
    let all: Vec<_> = (0..).take(STREAMS_MAX).map(|n| upload(2 * n + 1)).collect();
    let more: Vec<_> = (0..200).map(|n| [upload(2 * n + 1), cancel(2 * n + 1)].concat()).collect();
    check(&[
        ("6.9 late windows", &[whole(1, GET), window(1, 1), cancel(1), window(1, 1)], ""),
        ("6.10 a rest needs a stream", &[frame(9, 4, 0, &[])], "goaway protocol"),
        ("7 unknown codes", &[whole(1, GET), frame(3, 0, 1, &[0, 0, 0, 99])], ""),
        ("6.1 content needs a stream", &[frame(0, 0, 0, b"x")], "goaway protocol"),
        ("6.1 padding", &[begun(1, POST), frame(0, 8, 1, &[2, 0])], "goaway protocol"),
        ("6.2 heads need a stream", &[whole(0, GET)], "goaway protocol"),
        ("6.2 padding", &[frame(1, 13, 1, &[9, 0x82])], "goaway protocol"),
        ("6.3 priorities need a stream", &[frame(2, 0, 0, &[1; 5])], "goaway protocol"),
        ("6.3 size", &[frame(2, 0, 1, &[0; 4])], "goaway size"),
        ("6.4 resets need a stream", &[cancel(0)], "goaway protocol"),
        ("6.4 size", &[whole(1, GET), frame(3, 0, 1, &[0; 3])], "goaway size"),
        ("6.5 an acknowledgement is empty", &[frame(4, 1, 0, &[0; 6])], "goaway size"),
        ("6.5 settings have no stream", &[frame(4, 0, 1, &[])], "goaway protocol"),
        ("6.5 size", &[frame(4, 0, 0, &[0; 5])], "goaway size"),
        ("6.5.2 push", &[setting(2, 2)], "goaway protocol"),
        ("6.5.2 window", &[setting(4, 1 << 31)], "goaway flow"),
        ("6.5.2 small frames", &[setting(5, 16_383)], "goaway protocol"),
        ("6.5.2 large frames", &[setting(5, 1 << 24)], "goaway protocol"),
        ("6.5.2, 6.5.3 unknown ones", &[setting(99, 1)], "settings"),
        ("6.6, 8.4 clients push nothing", &[whole(1, GET), frame(5, 4, 1, &[0, 0, 0, 2])], "goaway protocol"),
        ("6.7 no answer to an answer", &[frame(6, 1, 0, &[0; 8])], ""),
        ("6.7 pings have no stream", &[frame(6, 0, 1, &[0; 8])], "goaway protocol"),
        ("6.7 size", &[frame(6, 0, 0, &[0; 7])], "goaway size"),
        ("6.8 goodbyes have no stream", &[frame(7, 0, 1, &[0; 8])], "goaway protocol"),
        ("6.9 nothing more for all", &[window(0, 0)], "goaway protocol"),
        ("6.9 nothing more for one", &[whole(1, GET), window(1, 0)], "reset protocol"),
        ("6.9 size", &[frame(8, 0, 0, &[1; 3])], "goaway size"),
        ("6.9.1 too much for all", &[window(0, 0x7fff_ffff)], "goaway flow"),
        ("6.9.1 too much for one", &[whole(1, GET), window(1, 0x7fff_ffff)], "reset flow"),
        ("6.9.1 beyond a stream's window", &[upload(1), frame(0, 0, 1, b"x")], "reset flow, window 0"),
        ("5.2 streams that nobody reads hold no other up", &all, ""),
        ("6.9.1 beyond all windows", &more, "goaway flow"),
        ("6.9.2 too much by a setting", &[whole(1, GET), window(1, 1), setting(4, 0x7fff_ffff)], "goaway flow"),
        ("6.10 no rest without a start", &[whole(1, GET), frame(9, 4, 1, &[])], "goaway protocol"),
    ]);
}

#[test]
fn rfc9113_6_8_goodbye_loses_no_request_that_crosses_it() {
    let mut peer = Peer::new();
    peer.server.go_away();
    assert_eq!(peer.send(&whole(1, GET)), "goaway ok, ping");
    assert_eq!(peer.send(&[frame(6, 1, 0, b"goodbye."), whole(3, GET)].concat()), "goaway ok, reset refused");
    assert_eq!((peer.answer("HTTP/1.1 204 ||").as_str(), peer.server.is_over()), ("204 end", false));
    peer.server.close(peer.opened[0]);
    assert!(peer.server.is_over());
}

#[test]
fn rfc9113_6_9_windows_are_kept_to_and_the_end_needs_none() {
    let mut peer = Peer::new();
    peer.send(&[setting(4, 1), whole(1, GET)].concat());
    assert_eq!(peer.answer("HTTP/1.1 200 |transfer-encoding: chunked||2|ab"), "200, 1 bytes");
    peer.send(&[setting(4, 0), window(1, 1)].concat());
    assert_eq!(peer.answer("b"), "", "6.9.2: the window was less than nothing");
    peer.send(&window(1, 1));
    assert_eq!(peer.answer("b|0|grpc-status: 0||"), "1 bytes, fields end");
}

#[test]
fn rfc9113_8_malformed_requests_reach_nobody() {
    let with = |more: &str| format!("{GET}|{more}");
    let heads = [
        ("8.1.1 a length without content", with("content-length 1")),
        ("8.1.1 two lengths", with("content-length 0|content-length 0")),
        ("8.2.1 capitals", with("Accept x")),
        ("8.2.1 a colon in a name", with("a:b x")),
        ("8.2.1 a line in a name", with("a\r\nb x")),
        ("8.2.1 a line in a value", with("a x\r\nb:y")),
        ("8.2.1 a line in a cookie", with("cookie x\nb:y")),
        ("8.2.1 NUL", with("a x\0")),
        ("8.2.1 space around a value", with("a x ")),
        ("8.2.1 a line in the path", GET.replace('/', "/ HTTP/1.1\r\nx:")),
        ("8.2.1 a target in the method", GET.replace("GET", "GET /admin")),
        ("8.2.1 space around a crumb", with("cookie a=1 |cookie b=2")),
        ("8.2.1 a name beyond ASCII", with("\u{e9} x")),
        ("8.2.2 keep-alive", with("keep-alive 1")),
        ("8.2.2 proxy-connection", with("proxy-connection a")),
        ("8.2.2 connection", with("connection close")),
        ("8.2.2 a transfer coding", with("transfer-encoding chunked")),
        ("8.2.2 upgrade", with("upgrade h2c")),
        ("8.2.2 te", with("te gzip")),
        ("8.3 unknown", with(":x y")),
        ("8.3 of a response", with(":status 200")),
        ("8.3 late", format!("a b|{GET}")),
        ("8.3 twice", with(":path /")),
        ("8.3.1 no method", GET.replace(":method GET|", "")),
        ("8.3.1 no scheme", GET.replace(":scheme https|", "")),
        ("8.3.1 no path", GET.replace(":path /|", "")),
        ("8.3.1 an empty path", GET.replace('/', "")),
        ("8.3.1 a URL as the path", GET.replace('/', "http://a/")),
        ("8.3.1 * for GET", GET.replace('/', "*")),
        ("8.3.1 no host", GET.replace("|:authority a", "")),
        ("8.3.1 two hosts", with("host b")),
        ("8.3.1 a user", format!("{GET}@b")),
        ("8.5 a path for a tunnel", GET.replace("GET", "CONNECT")),
        ("RFC 8441 4 a protocol for no tunnel", with(":protocol websocket")),
    ];
    let sized = || begun(1, &format!("{POST}|content-length 2"));
    let others = [
        ("8.5 no head in a tunnel", [begun(1, SOCKET), whole(1, "a b")].concat()),
        ("8.1 a second head", [begun(1, POST), begun(1, "a b")].concat()),
        ("8.1 a path in trailers", [begun(1, POST), whole(1, ":path /")].concat()),
        ("8.1.1 more than announced", [sized(), frame(0, 0, 1, b"abc")].concat()),
        ("8.1.1 less than announced", [sized(), frame(0, 1, 1, b"a")].concat()),
    ];
    for (rule, bytes) in heads.into_iter().map(|(rule, fields)| (rule, whole(1, &fields))).chain(others) {
        let mut peer = Peer::new();
        assert_eq!((peer.send(&bytes).as_str(), peer.opened.len()), ("reset protocol", 0), "{rule}");
    }
}

#[test]
fn rfc9113_8_requests_are_read_as_http1() {
    let mut peer = Peer::new();
    peer.send(
        &[begun(1, &format!("{POST}|cookie a=1|cookie b=2")), frame(0, 8, 1, b"\x01hi\0"), whole(1, "sum 3")].concat(),
    );
    assert_eq!(peer.text(0), "POST / HTTP/1.1|cookie: a=1; b=2|host: a|transfer-encoding: chunked||2|hi|0|sum: 3||");
    assert_eq!(peer.answer("HTTP/1.1 103 ||HTTP/1.1 200 |Connection: close||abc"), "103, 200, 3 bytes");
    peer.server.end(peer.opened[0]);
    assert_eq!(peer.send(&[]), "0 bytes end");
}

#[test]
fn rfc9113_8_1_response_that_is_early_counts_and_one_that_is_cut_does_not() {
    for (answer, last) in [("HTTP/1.1 204 ||", "reset ok"), ("HTTP/1.1 200 |content-length: 2||a", "reset internal")] {
        let mut peer = Peer::new();
        peer.send(&begun(1, POST));
        peer.answer(answer);
        peer.server.close(peer.opened[0]);
        assert_eq!(peer.send(&[]), last);
    }
}

#[test]
fn upload_that_ends_after_its_response_is_followed_by_a_frame() {
    for head in [POST.to_owned(), format!("{POST}|content-length 9")] {
        let mut peer = Peer::new();
        peer.send(&begun(1, &head));
        assert_eq!(peer.answer("HTTP/1.1 413 |content-length: 0||"), "413 end");
        assert_eq!(peer.send(&frame(0, 1, 1, b"")), "reset ok", "{head}");
    }
}

#[test]
fn rfc8441_tunnel_carries_nothing_before_it_is_agreed_to() {
    for (answer, sent, read) in [("HTTP/1.1 101 ||x", "200, 1 bytes", "early"), ("HTTP/1.1 200 ||", "502", "")] {
        let mut peer = Peer::new();
        peer.send(&[begun(1, SOCKET), frame(0, 0, 1, b"early")].concat());
        let head = peer.text(0);
        assert!(
            head.starts_with("GET / HTTP/1.1|host: a|connection: upgrade|upgrade: websocket|") && head.ends_with("||")
        );
        assert_eq!((peer.answer(answer).as_str(), peer.text(0).as_str()), (sent, read));
    }
}

#[test]
fn rfc7541_c_4_examples_are_read() {
    let blocks: [&[u8]; 3] = [
        b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff",
        b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf",
        b"\x82\x87\x85\xbf\x40\x88\x25\xa8\x49\xe9\x5b\xa9\x7d\x7f\x89\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf",
    ];
    let mut peer = Peer::new();
    for (id, block) in [1, 3, 5].into_iter().zip(blocks) {
        peer.send(&frame(1, 5, id, block));
    }
    assert_eq!(peer.text(1), "GET / HTTP/1.1|cache-control: no-cache|host: www.example.com||");
    assert_eq!(peer.text(2), "GET /index.html HTTP/1.1|custom-key: custom-value|host: www.example.com||");
}

#[test]
fn rfc7541_malformed_blocks_end_the_connection() {
    let blocks: [(&str, &[u8]); 9] = [
        ("2.3.3 beyond the table", b"\xbe"),
        ("4.2 a size after a field", b"\x82\x20"),
        ("4.4 a field that did not fit", b"\x20\x41\x01a\xbe"),
        ("5.1 a number without an end", b"\xff\xff\xff\xff\xff\xff\x01"),
        ("5.2 a byte of padding", b"\x01\x82\x1f\xff"),
        ("5.2 zeros as padding", b"\x01\x81\x18"),
        ("5.2 the end in a string", b"\x01\x84\xff\xff\xff\xff"),
        ("6.1 index zero", b"\x80"),
        ("6.3 a larger table than allowed", b"\x3f\xe2\x1f"),
    ];
    for (rule, block) in blocks {
        assert_eq!(Peer::new().send(&frame(1, 5, 1, block)), "goaway compression", "{rule}");
    }
}

#[test]
fn rfc9113_6_8_last_stream_never_grows() {
    let mut peer = Peer::new();
    peer.send(&whole(1, GET));
    (0..2).for_each(|_| peer.server.go_away());
    peer.send(&whole(3, GET));
    peer.server.receive(peer.now, &frame(0, 0, 0, b"x")).unwrap_err();
    assert_eq!(peer.server.pending()[3..13], [7, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
}

/// A client that has been greeted, and a stream on which nothing was sent.
fn client() -> (Connection, http2::StreamId) {
    let mut client = Connection::client();
    client.receive(Instant::START, &frame(4, 0, 0, &[])).unwrap();
    client.wrote(client.pending().len());
    let id = client.open().unwrap();
    (client, id)
}

#[test]
fn rfc9113_client_takes_only_well_formed_responses() {
    let cases = [
        ("8.1 an answer", whole(1, ":status 204"), true),
        ("8.1 is kept after a reset", [whole(1, ":status 204"), frame(3, 0, 1, &[0; 4])].concat(), true),
        ("6.5.2 no push is offered", setting(2, 1), false),
        ("6.6 nor promised", frame(5, 4, 1, &[0, 0, 0, 2]), false),
        ("6.8 a stream that was not served", frame(7, 0, 0, &[0; 8]), false),
        ("8.1 an interim response ends nothing", whole(1, ":status 103"), false),
        ("8.1.1 a length without content", whole(1, ":status 200|content-length 1"), false),
        ("8.2.1 a line in a value", whole(1, ":status 204|a b\r\nc:d"), false),
        ("8.2.2 an option of a connection", whole(1, ":status 204|connection close"), false),
        ("8.3 a field of requests", whole(1, ":status 204|:path /"), false),
        ("8.6 no upgrade", begun(1, ":status 101"), false),
        ("8.3.2 no status", whole(1, "a b"), false),
        ("8.3.2 two", whole(1, ":status 200|:status 200"), false),
    ];
    for (rule, bytes, is_taken) in cases {
        let (mut client, id) = client();
        client.write(id, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
        let _ = client.receive(Instant::START, &bytes);
        assert_eq!(client.read(id, &mut [0; 256]).is_ok(), is_taken, "{rule}");
    }
}

#[test]
fn rfc9113_6_4_client_resets_no_idle_stream() {
    let (mut client, id) = client();
    assert!(client.write(id, b"\0\r\n\r\n").is_err() && client.pending().is_empty());
}

#[test]
fn longest_line_that_a_proxy_accepts_is_sent_on() {
    let (mut client, id) = client();
    let value = "x".repeat(http1::Limits::STANDARD.header_line_bytes_max);
    client.write(id, format!("GET / HTTP/1.1\r\nHost: a\r\nA: {value}\r\n\r\n").as_bytes()).unwrap();
}

#[test]
fn rfc9113_what_is_sent_keeps_the_rules() {
    let (mut client, id) = client();
    client.receive(Instant::START, &[frame(6, 0, 0, b"8 octets"), setting(1, 0), setting(3, 1)].concat()).unwrap();
    assert!(client.pending().starts_with(&frame(6, 1, 0, b"8 octets")), "6.7 a ping's own payload");
    assert!(!client.can_open(), "5.1.2 no more streams than the peer allows");
    client.wrote(client.pending().len());
    let long = "x".repeat(20_000);
    client
        .write(
            id,
            format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nKeep-Alive: 1\r\nX-Long: {long}\r\n\r\n")
                .as_bytes(),
        )
        .unwrap();
    let sent = client.pending();
    assert_eq!(sent[9], 0x20, "4.3.1 a smaller table is confirmed first");
    assert_eq!(
        (&sent[..5], &sent[9 + 16_384 + 3..][..2]),
        (&[0, 0x40, 0, 1, 1][..], &[9, 4][..]),
        "4.2, 6.10 a long head in pieces"
    );
    assert!(sent.windows(3).any(|three| three == b"\x01\x01a"), "8.3.1 the host as :authority");
    let mut peer = Peer::new();
    assert_eq!(peer.send(sent), "", "8.2 no capitals, 8.2.2 no options of a connection: either would be refused");
    assert!(peer.text(0).contains(&format!("|x-long: {long}|")));
}
