//! Seeded mutation: nothing panics, cuts do not matter, and no stream is read as more than one request.

use http1::{BodyReader, Limits, Parsed};
use http2::{Connection, Read};
use stdx::{Instant, Rng};

use crate::peer::{GET, POST, Peer, SOCKET, begun, block, cancel, frame, setting, whole, window};

const HIDDEN: &[u8] = b"GET /admin HTTP/1.1\r\nhost: a\r\n\r\n";

fn mutant(mut frames: Vec<Vec<u8>>, rng: &mut Rng) -> Vec<u8> {
    for _ in 0..=rng.index(3) {
        let (one, other) = (rng.index(frames.len()), rng.index(frames.len()));
        let at = rng.index(frames[one].len());
        match rng.index(6) {
            0 => frames.swap(one, other),
            1 => frames.insert(other, frames[one].clone()),
            2 => frames[one][at] ^= 1 << rng.index(8),
            3 => frames[one][at] = b"\r\n\0 :019"[rng.index(8)],
            4 => frames[one][4] ^= 1 << rng.index(6),
            _ => frames[one][at] = rng.next_u64().to_le_bytes()[0],
        }
    }
    frames.concat()
}

fn is_one_request_at_most(text: &[u8]) -> bool {
    let Ok(Parsed::Complete { head, consumed }) = http1::parse_request(text, &Limits::STANDARD) else {
        return text.is_empty();
    };
    let (mut reader, mut rest) =
        (BodyReader::new(http1::request_body(&head).unwrap(), &Limits::STANDARD), &text[consumed..]);
    while !rest.is_empty() && !reader.is_done() {
        // Trailers that HTTP/1.1 forbids are refused by whoever reads them.
        let Ok(step) = reader.read(rest) else { return true };
        rest = &rest[step.consumed..];
    }
    rest.is_empty()
}

#[test]
fn fuzz_http2_server() {
    assert!(is_one_request_at_most(HIDDEN) && !is_one_request_at_most(&HIDDEN.repeat(2)), "the check bites");
    let corpus = vec![
        begun(1, &format!("{POST}|content-length {}", HIDDEN.len())),
        frame(0, 1, 1, HIDDEN),
        frame(1, 0, 3, &block(POST)),
        frame(9, 4, 3, &block("cookie a=b|te trailers")),
        frame(0, 8, 3, b"\x020\r\n\r\n\0\0"),
        whole(3, "sum 1"),
        frame(1, 5, 5, b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"),
        frame(1, 5, 7, b"\x3f\x20\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf"),
        begun(9, SOCKET),
        frame(0, 0, 9, HIDDEN),
        setting(4, 10),
        window(3, 10),
        whole(11, GET),
        cancel(11),
    ];
    for seed in 0..testkit::seed_count() * 100 {
        let mut rng = Rng::new(seed);
        let bytes = mutant(corpus.clone(), &mut rng);
        let (mut at_once, mut in_pieces) = (Peer::new(), Peer::new());
        bytes.chunks(1 + rng.index(30)).for_each(|piece| in_pieces.server.receive(Instant::START, piece).unwrap_or(()));
        assert_eq!(at_once.send(&bytes), in_pieces.send(&[]), "seed {seed}");
        for stream in 0..at_once.opened.len() {
            let text = at_once.read(stream);
            assert!(
                text == in_pieces.read(stream) && is_one_request_at_most(&text),
                "seed {seed}: {}",
                text.escape_ascii()
            );
        }
    }
}

#[test]
fn fuzz_http2_client() {
    let corpus = vec![
        setting(3, 10),
        begun(1, ":status 103"),
        begun(1, ":status 200|a b"),
        frame(0, 0, 1, b"abc"),
        whole(1, "sum 1"),
        cancel(1),
    ];
    for seed in 0..testkit::seed_count() * 100 {
        let (mut client, mut space) = (Connection::client(), [0; 1024]);
        let id = client.open().unwrap();
        client.write(id, HIDDEN).unwrap();
        let _ = client.receive(Instant::START, &mutant(corpus.clone(), &mut Rng::new(seed)));
        if let Ok(Read::Bytes(n)) = client.read(id, &mut space) {
            assert!(
                matches!(http1::parse_response(&space[..n], &Limits::STANDARD), Ok(Parsed::Complete { .. })),
                "seed {seed}"
            );
        }
        client.close(id);
    }
}
