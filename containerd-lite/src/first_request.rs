//! Sends a service's first request to a job, and classifies the response.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use host_types::readiness::{Answer, FirstRequest};
use http1::{HeadParser, Limits, Method, Parsed, RequestHead, encode_request};

use crate::limits::{FIRST_RESPONSE_BYTES_MAX, PORT_PROBE_WAIT};

/// Parts of the pages with which Apache, HAProxy, Envoy and Traefik report by 503 that they have no backend, in lower case.
const PROXY_PAGES: [&str; 5] = [
    "maintenance downtime or capacity",
    "no server is available to handle",
    "no healthy upstream",
    "upstream connect error",
    "no available server",
];

/// Send the request, and wait at most `timeout` for the response.
pub(crate) fn send(address: SocketAddr, request: &FirstRequest, timeout: Duration) -> Answer {
    let deadline = os::clock::now().after(timeout);
    let Ok(mut stream) = TcpStream::connect_timeout(&address, timeout) else { return Answer::Nothing };
    // A server that greets first may have closed the connection already.
    let _ = stream.write_all(&encode(request).unwrap_or_default());
    let (mut response, mut bytes) = (Vec::new(), [0; 4096]);
    loop {
        let answer = classify(&response);
        // Only the body of a 503 can change the answer.
        let left = match answer {
            Answer::Nothing => deadline.since(os::clock::now()),
            Answer::Status(503) => deadline.since(os::clock::now()).min(PORT_PROBE_WAIT),
            _ => return answer,
        };
        match stream.set_read_timeout(Some(left)).and_then(|()| stream.read(&mut bytes)) {
            Ok(length @ 1..) if response.len() < FIRST_RESPONSE_BYTES_MAX => response.extend(&bytes[..length]),
            _ => return answer,
        }
    }
}

fn encode(request: &FirstRequest) -> Result<Vec<u8>, http1::Error> {
    let mut head = RequestHead::new(Method::Get, &request.path)?;
    let fields = [
        ("host", request.host.as_str()),
        ("user-agent", "slipway-health"),
        ("accept", "text/html,*/*"),
        ("x-forwarded-proto", if request.https { "https" } else { "http" }),
        ("x-forwarded-for", "127.0.0.1"),
        ("connection", "close"),
    ];
    fields.into_iter().try_for_each(|(name, value)| head.headers.append(name, value))?;
    let mut bytes = Vec::new();
    encode_request(&head, &mut bytes);
    Ok(bytes)
}

/// The answer that the beginning of a response amounts to.
fn classify(mut response: &[u8]) -> Answer {
    loop {
        if !response.starts_with(&b"HTTP/"[..response.len().min(5)]) {
            return Answer::NotHttp;
        }
        let (head, body) = match HeadParser::new().response(response, &Limits::TOLERANT) {
            Ok(Parsed::Complete { head, consumed }) => (head, &response[consumed..]),
            Ok(Parsed::Incomplete) => return Answer::Nothing,
            Err(_) => return Answer::NotHttp,
        };
        let page = String::from_utf8_lossy(body).to_lowercase();
        return match head.status {
            100 | 102..200 => {
                response = body;
                continue;
            }
            502 | 504 => Answer::Gateway(head.status),
            503 if PROXY_PAGES.iter().any(|words| page.contains(words)) => Answer::Gateway(503),
            503 if page.contains("maintenance") => Answer::Maintenance,
            status => Answer::Status(status),
        };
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
            assert_eq!(classify(response.as_bytes()), answer, "{response:?}");
        }
    }
}
