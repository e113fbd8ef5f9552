//! Messages that real programs send although the grammar forbids them.

use http1::{BodyReader, Error, Limits, Method, Parsed};

/// The content of a response, and whether its connection must be given up.
fn read(text: &str, limits: &Limits) -> Result<(String, bool), Error> {
    let Parsed::Complete { mut head, consumed } = http1::parse_response(text.as_bytes(), limits)? else {
        panic!("{text:?} is incomplete")
    };
    let length = match limits.is_tolerant {
        true => http1::tolerant_response_body(&mut head, &Method::Get)?,
        false => http1::response_body(&head, &Method::Get)?,
    };
    let mut reader = BodyReader::new(length, limits);
    let mut rest = &text[consumed..];
    let mut content = String::new();
    while !reader.is_done() {
        let step = reader.read(rest.as_bytes())?;
        assert!(step.consumed > 0, "{text:?} is incomplete");
        content += &rest[step.content];
        rest = &rest[step.consumed..];
    }
    assert_eq!(rest, "");
    Ok((content, head.is_irregular || reader.is_irregular()))
}

fn chunked(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{body}")
}

#[test]
fn response_with_one_meaning_is_accepted_and_marked() {
    let heads = [
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\ncontent-length: 2\r\n\r\nhi",
        "HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\n\r\nhi",
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\nContent-Length: 2\n\nhi",
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\nhi",
        "\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi",
    ];
    let bodies = ["2 \r\nhi\r\n0\r\n\r\n", "2\t ;a \r\nhi\r\n0 \r\n\r\n", "2\nhi\n0\n\n", "2;a\nhi\r\n0\r\nT: 1\n\n"];
    for text in heads.map(String::from).into_iter().chain(bodies.map(chunked)) {
        assert_eq!(read(&text, &Limits::TOLERANT), Ok(("hi".into(), true)), "{text:?}");
        assert!(read(&text, &Limits::STANDARD).is_err(), "{text:?}");
    }
}

#[test]
fn response_with_sound_framing_keeps_its_connection() {
    let many = |count| format!("HTTP/1.1 200 OK\r\n{}Content-Length: 2\r\n\r\nhi", "Set-Cookie: a=b\r\n".repeat(count));
    let spaces = "HTTP/1.1  999  Denied\r\nContent-Length: 2\r\n\r\nhi".to_owned();
    for text in [many(101), many(1500), spaces, chunked("2\r\nhi\r\n0\r\nContent-Type: a/b\r\n\r\n")] {
        assert_eq!(read(&text, &Limits::TOLERANT), Ok(("hi".into(), false)), "{text:?}");
    }
    assert_eq!(read(&many(2000), &Limits::TOLERANT), Err(Error::HeadTooLarge));
}

#[test]
fn response_with_two_meanings_or_none_is_refused() {
    let head = |fields: &str| format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n");
    for (text, error) in [
        (head("Content-Length: 2\r\nContent-Length: 3"), Error::ContentLengthConflict),
        (head("Content-Length: 2, 3"), Error::ContentLengthConflict),
        (head("A: b\r\n Content-Length: 2"), Error::HeaderName),
        (head("Content-Length : 2"), Error::HeaderName),
        (head("Content-Length: x\r\nContent-Length: x"), Error::ContentLength),
        (head("Content-Length:"), Error::ContentLength),
        (head("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked"), Error::Coding),
        (head("Content-Length: 2\r\nTransfer-Encoding: identity"), Error::Coding),
        (head(" Content-Length: 2"), Error::HeaderName),
        (head("A b: c"), Error::HeaderName),
        (head("A: b\rContent-Length: 2"), Error::BareCr),
        ("HTTP/1.1 2000 OK\n\n".into(), Error::StatusLine),
        ("SSH-2.0-server\n\n".into(), Error::StatusLine),
        (chunked("2 2\r\nhi\r\n"), Error::ChunkSize),
        (chunked("\nhi\r\n"), Error::ChunkSize),
        (chunked("2\r\nhit\r\n"), Error::ChunkEnd),
        (chunked(&format!("2{}", " ".repeat(600))), Error::ChunkLineTooLong),
    ] {
        assert_eq!(read(&text, &Limits::TOLERANT), Err(error), "{text:?}");
    }
}

#[test]
fn request_is_never_tolerated() {
    assert_eq!(http1::parse_request(b"GET / HTTP/1.1\nHost: h\n\n", &Limits::TOLERANT), Err(Error::BareLf));
}

#[test]
fn raw_bytes_of_a_target_are_escaped_and_a_port_may_be_empty() {
    for (target, escaped) in [("/ü?city=Zürich".as_bytes(), "/%C3%BC?city=Z%C3%BCrich"), (b"/caf\xe9%20", "/caf%E9%20")]
    {
        let text = [b"GET ", target, b" HTTP/1.1\r\nHost: name:\r\nA: \xe9\r\n\r\n"].concat();
        let Ok(Parsed::Complete { head, consumed }) = http1::parse_request(&text, &Limits::STANDARD) else {
            panic!("{escaped} was refused")
        };
        assert_eq!((head.target.as_str(), consumed), (escaped, text.len()));
        assert_eq!(head.headers.get("a"), Some(b"\xe9".as_slice()));
        assert_eq!(head.authority(), Ok(Some(http1::HostAndPort { host: "name", port: None })));
    }
}

#[test]
fn destination_of_a_refused_request_is_guessed() {
    for (text, host, path) in [
        ("GET /a?secret HTTP/1.1\nA : b\nHOST:  a.example:80\n\n", Some("a.example"), Some("/a")),
        ("GET /a\x1b HTTP/1.1\r\nHost: a\"b\r\n\r\nHost: body\r\n", None, None),
        ("", None, None),
    ] {
        assert_eq!(http1::guess_destination(text.as_bytes()), (host, path), "{text:?}");
    }
}
