//! Sends a service's first request to a job, follows its redirects, and classifies the last response.

mod redirect;

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use host_types::readiness::{Answer, FirstRequest, Visit};
use http1::{HeadParser, Limits, Method, Parsed, RequestHead, ResponseHead, encode_request};

use self::redirect::Trail;
use crate::limits::{FIRST_REQUEST_TIMEOUT, FIRST_RESPONSE_BYTES_MAX, PORT_PROBE_WAIT};

/// Parts of the pages with which Apache, HAProxy, Envoy and Traefik report by 503 that they have no backend, in lower case.
const PROXY_PAGES: [&str; 5] = [
    "maintenance downtime or capacity",
    "no server is available to handle",
    "no healthy upstream",
    "upstream connect error",
    "no available server",
];

/// Send the request and follow its redirects, for at most `timeout` in all.
pub(crate) fn visit(address: SocketAddr, request: &FirstRequest, timeout: Duration) -> Visit {
    let deadline = os::clock::now().after(timeout);
    let mut trail = Trail::new(request);
    loop {
        let (answer, head) = send(address, &trail, deadline.since(os::clock::now()));
        if !head.is_some_and(|head| trail.follow(&head)) {
            return trail.end(answer);
        }
    }
}

/// Send the request alone, to a job that is up. Its page may be slow.
pub(crate) fn answer(address: SocketAddr, request: &FirstRequest) -> Answer {
    send(address, &Trail::new(request), FIRST_REQUEST_TIMEOUT * 2).0
}

/// Send the trail's next request, and wait at most `timeout` for the response.
fn send(address: SocketAddr, trail: &Trail<'_>, timeout: Duration) -> (Answer, Option<ResponseHead>) {
    let deadline = os::clock::now().after(timeout);
    let Ok(mut stream) = TcpStream::connect_timeout(&address, timeout) else { return (Answer::Nothing, None) };
    // A server that greets first may have closed the connection already.
    let _ = stream.write_all(&encode(trail).unwrap_or_default());
    let (mut response, mut bytes) = (Vec::new(), [0; 4096]);
    loop {
        let (answer, head) = classify(&response);
        // Only the body of a 503 can change the answer.
        let left = match answer {
            Answer::Nothing => deadline.since(os::clock::now()),
            Answer::Status(503) => deadline.since(os::clock::now()).min(PORT_PROBE_WAIT),
            _ => return (answer, head),
        };
        match stream.set_read_timeout(Some(left)).and_then(|()| stream.read(&mut bytes)) {
            Ok(length @ 1..) if response.len() < FIRST_RESPONSE_BYTES_MAX => response.extend(&bytes[..length]),
            _ => return (answer, head),
        }
    }
}

fn encode(trail: &Trail<'_>) -> Result<Vec<u8>, http1::Error> {
    let request = &trail.url;
    let mut head = RequestHead::new(Method::Get, &request.target)?;
    let fields = [
        ("host", request.host.as_str()),
        ("user-agent", "slipway-health"),
        ("accept", "text/html,*/*"),
        ("x-forwarded-proto", if request.https { "https" } else { "http" }),
        ("x-forwarded-port", if request.https { "443" } else { "80" }),
        ("x-forwarded-for", "127.0.0.1"),
        ("connection", "close"),
    ];
    fields.into_iter().try_for_each(|(name, value)| head.headers.append(name, value))?;
    if let Some(cookies) = trail.cookies() {
        head.headers.append("cookie", cookies.as_str())?;
    }
    let mut bytes = Vec::new();
    encode_request(&head, &mut bytes);
    Ok(bytes)
}

/// The answer that the beginning of a response amounts to, and its head once that is whole.
fn classify(mut response: &[u8]) -> (Answer, Option<ResponseHead>) {
    loop {
        if !response.starts_with(&b"HTTP/"[..response.len().min(5)]) {
            return (Answer::NotHttp, None);
        }
        let (head, body) = match HeadParser::new().response(response, &Limits::TOLERANT) {
            Ok(Parsed::Complete { head, consumed }) => (head, &response[consumed..]),
            Ok(Parsed::Incomplete) => return (Answer::Nothing, None),
            Err(_) => return (Answer::NotHttp, None),
        };
        let page = String::from_utf8_lossy(body).to_lowercase();
        let answer = match head.status {
            100 | 102..200 => {
                response = body;
                continue;
            }
            502 | 504 => Answer::Gateway(head.status),
            503 if PROXY_PAGES.iter().any(|words| page.contains(words)) => Answer::Gateway(503),
            503 if page.contains("maintenance") => Answer::Maintenance,
            status => Answer::Status(status),
        };
        return (answer, Some(head));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified_by_status_and_page() {
        for (response, answer) in [
            ("", Answer::Nothing),
            ("HTT", Answer::Nothing),
            ("HTTP/1.1 200 OK\r\nServer: x", Answer::Nothing),
            ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 500 Oops\r\n\r\n", Answer::Status(500)),
            ("HTTP/1.0 404 Not Found\n\n", Answer::Status(404)),
            ("HTTP/1.1 502 Bad Gateway\r\n\r\n", Answer::Gateway(502)),
            ("HTTP/1.1 503 No\r\n\r\nStarting", Answer::Status(503)),
            ("HTTP/1.1 503 No\r\n\r\n<h1>Down for Maintenance</h1>", Answer::Maintenance),
            ("HTTP/1.1 503 No\r\n\r\ndue to maintenance downtime or capacity\nproblems", Answer::Gateway(503)),
            ("SSH-2.0-x\r\n", Answer::NotHttp),
            ("\x15\x03\x01", Answer::NotHttp),
        ] {
            assert_eq!(classify(response.as_bytes()).0, answer, "{response:?}");
        }
    }
}
