//! What RFC 9110 and RFC 9112 demand of a gateway, by section, through real sockets. `|` is the end of a line; an expectation is a
//! list of parts that must be there, or with `!` must not. The corners of the syntax are in `lib/http1/tests/it/rfc.rs`, and RFC 9113 in
//! `lib/http2/tests/it/rfc.rs`; what they demand of TLS is in `tls.rs`.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};

use crate::standalone::{Standalone, plan};
use crate::tcp::accept;
use crate::toy::{Client, Toy};

/// Everything that comes back, up to the end of the connection.
fn exchange(router: &Standalone, request: &str) -> String {
    let mut client = router.client();
    send(client.stream(), request);
    std::io::read_to_string(client.stream()).unwrap().replace("\r\n", "|")
}

fn check(rule: &str, got: &str, expected: &[&str]) {
    for part in expected {
        assert_eq!(got.contains(part.trim_start_matches('!')), !part.starts_with('!'), "{rule}: {part:?} in {got:?}");
    }
}

/// A rule, a request line, fields beside Host, and what the backend gets, which it says back.
#[rustfmt::skip]
const FORWARDED: &[(&str, &str, &str, &[&str])] = &[
    ("9110 5.1 unknown fields go on", "GET /head HTTP/1.1", "X-Odd: 1|", &["X-Odd: 1|"]),
    ("9110 5.3 in their order", "GET /head HTTP/1.1", "A: 2|A: 1|", &["A: 2|A: 1|"]),
    ("9110 5.5 without space around values", "GET /head HTTP/1.1", "A:  1 \t|", &["A: 1|"]),
    ("9110 5.6.1.2 empty items of lists", "GET /head HTTP/1.1", "Connection: ,,X-Hop,|X-Hop: 1|", &["!X-Hop"]),
    ("9110 5.6.1.2 also of expectations", "PUT /head HTTP/1.1", "Expect: ,100-continue|", &["200 OK"]),
    ("9110 7.4 https without TLS", "GET https://h/head HTTP/1.1", "", &["421 Misdirected", "!X-Toy"]),
    ("9110 7.6.1 options of the connection stay", "GET /head HTTP/1.1", "Keep-Alive: 5|TE: gzip|Proxy-Connection: a|", &["!Keep-Alive", "!TE:", "!Proxy-"]),
    ("9110 7.6.1 ours cannot be named away", "GET /head HTTP/1.1", "Connection: X-Forwarded-For, Host|", &["X-Forwarded-For: 127", "Host: h|"]),
    ("9110 7.6.2 hops are counted", "OPTIONS /head HTTP/1.1", "Max-Forwards: 2|", &["Max-Forwards: 1|"]),
    ("9110 7.6.2 the last one answers", "OPTIONS /head HTTP/1.1", "Max-Forwards: 0|", &["200 OK", "!X-Toy"]),
    ("9110 7.6.2 a huge count", "OPTIONS /head HTTP/1.1", "Max-Forwards: 99999999999999999999|", &["Max-Forwards: 18446744073709551614|"]),
    ("9110 7.6.3 Via", "GET /head HTTP/1.0", "Via: 1.1 first|", &["Via: 1.1 first|", "Via: 1.0 slipway|"]),
    ("9110 7.7 path and query as they are", "GET /head?%2f/../a+b HTTP/1.1", "", &["GET /head?%2f/../a+b HTTP"]),
    ("3986 2.1 raw bytes are escaped", "GET /head?Z\u{fc}rich HTTP/1.1", "", &["GET /head?Z%C3%BCrich HTTP"]),
    ("9110 7.8 no upgrade in HTTP/1.0", "GET /head HTTP/1.0", "Connection: upgrade|Upgrade: toy|", &["!Upgrade"]),
    ("9110 7.8 an upgrade is an option", "GET /head HTTP/1.1", "Connection: upgrade|Upgrade: toy|", &["Connection: Upgrade|Upgrade: toy|"]),
    ("9113 3.1 no upgrade to h2c", "GET /head HTTP/1.1", "Connection: upgrade|Upgrade: h2c|", &["!h2c"]),
    ("9110 9.1 unknown methods", "Brew /head HTTP/1.1", "", &["Brew /head"]),
    ("9110 9.3.2 HEAD has no content", "HEAD /head HTTP/1.1", "", &["Content-Length", "!HEAD"]),
    ("9110 9.3.2 nor has one that is refused", "HEAD /head HTTP/1.1", "Host: h|", &["400 Bad", "!||400"]),
    ("9110 9.3.7 no count is made up", "OPTIONS /head HTTP/1.1", "", &["!Max-Forwards"]),
    ("9110 10.1.1 expectations go on", "PUT /head HTTP/1.1", "Expect: 100-continue|", &["100 Continue||HTTP/1.1 200"]),
    ("9110 10.1.1 not from HTTP/1.0", "PUT /head HTTP/1.0", "Expect: 100-continue|", &["!ontinue"]),
    ("9110 11.6.2, 13.2.1 credentials and conditions", "GET /head HTTP/1.1", "Authorization: A b|If-Match: \"c\"|", &["Authorization: A b|If-Match: \"c\"|"]),
    ("7239 8.1 clients do not speak for proxies", "GET /head HTTP/1.1", "X-Forwarded-Ssl: forged|X_Forwarded_Prefix: forged|", &["X-Toy", "!forged"]),
    ("7239 8.1 nor for this one", "GET /head HTTP/1.1", "Forwarded: for=forged|X-Request-Start: forged|", &["X-Toy", "!forged"]),
    ("9110 17.10 0.CL: framing in another spelling", "POST /head HTTP/1.1", "Content_Length: 5|Transfer_Encoding: chunked|", &["X-Toy", "!_"]),
    ("9112 3.2.4 a URL without a path", "OPTIONS http://h HTTP/1.1", "", &["OPTIONS * HTTP/1.1|Host: h|"]),
    ("9112 2.2 octets", "GET /head HTTP/1.1", "A: a\u{2028}b|", &["A: a\u{2028}b|"]),
    ("9112 2.3 our own version", "GET /head HTTP/1.0", "", &["GET /head HTTP/1.1|", "!HTTP/1.0"]),
    ("9112 3.2.1, 3.2.2 a whole URL", "GET http://h/head HTTP/1.1", "", &["GET /head HTTP/1.1|Host: h|"]),
    ("9112 3.2.1 an empty path", "GET http://h HTTP/1.1", "", &["X-Toy"]),
    ("9112 3.2.4 the server itself", "OPTIONS * HTTP/1.1", "", &["X-Toy"]),
];

/// A rule, a request, and the status that refuses it.
#[rustfmt::skip]
const REFUSED: &[(&str, &str, &str)] = &[
    ("9110 4.2.1 an empty host", "GET http:/// HTTP/1.1|Host: h||", "400"),
    ("9110 4.2.2 also with TLS", "GET https:/// HTTP/1.1|Host: h||", "400"),
    ("9110 4.2.4 a user", "GET http://u@h/ HTTP/1.1|Host: h||", "400"),
    ("9110 5.5 NUL", "GET / HTTP/1.1|Host: h|A: \0||", "400"),
    ("9110 5.6.3 space before an extension: refused, not removed", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked||1 ;a|x|0||", "400"),
    ("9110 8.6 a length that overflows", "POST / HTTP/1.1|Host: h|Content-Length: 18446744073709551617||", "400"),
    ("9110 8.6 one that is no number", "POST / HTTP/1.1|Host: h|Content-Length: +0||", "400"),
    ("9110 9.3.6, 15.5.6 tunnels", "CONNECT h:22 HTTP/1.1|Host: h:22||", "|Allow: GET"),
    ("9110 9.3.6 no port", "CONNECT h: HTTP/1.1|Host: h||", "400"),
    ("9110 9.3.8 TRACE", "TRACE / HTTP/1.1|Host: h||", "405"),
    ("9110 10.1.1 other expectations", "PUT / HTTP/1.1|Host: h|Expect: y 100-continue||", "417"),
    ("9112 2.2 a bare CR", "GET / HTTP/1.1|Host: h|A: b\rC: d||", "400"),
    ("9112 2.2 a bare LF", "GET / HTTP/1.1|Host: h\nA: b||", "400"),
    ("9112 2.2 space before the first field", "GET / HTTP/1.1| Host: h||", "400"),
    ("9112 2.3 other versions", "GET / HTTP/3.0|Host: h||", "505"),
    ("9112 3 HTTP/0.9", "GET /|", "400"),
    ("9112 3.2 no host", "GET / HTTP/1.1||", "400"),
    ("9112 3.2 two hosts", "GET / HTTP/1.1|Host: h|Host: h||", "400"),
    ("9112 3.2 no host name", "GET / HTTP/1.1|Host: h/x||", "400"),
    ("9112 3.2.2 another host than in the URL: refused, not replaced", "GET http://a/ HTTP/1.1|Host: h||", "400"),
    ("9112 3.2.2 a query without a path: refused, not completed", "GET http://h?x HTTP/1.1|Host: h||", "400"),
    ("9112 5.1 space before a colon", "POST / HTTP/1.1|Host: h|Content-Length : 5||", "400"),
    ("9112 5.2 a fold", "POST / HTTP/1.1|Host: h|Transfer-Encoding:| chunked||0||", "400"),
    ("9112 6.1 an unknown coding", "POST / HTTP/1.1|Host: h|Transfer-Encoding: gzip, chunked||0||", "501"),
    ("9112 6.1 a coding in HTTP/1.0", "POST / HTTP/1.0|Host: h|Transfer-Encoding: chunked||0||", "400"),
    ("9112 6.1 chunked twice", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked, chunked||0||", "400"),
    ("9112 6.1 TE.TE", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked|Transfer-Encoding: x||0||", "400"),
    ("9112 6.3 CL.TE, TE.CL", "POST / HTTP/1.1|Host: h|Content-Length: 5|Transfer-Encoding: chunked||0||", "400"),
    ("9112 6.3 chunked is not last", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked, gzip||0||", "400"),
    ("9112 6.3 two lengths", "POST / HTTP/1.1|Host: h|Content-Length: 0|Content-Length: 1||", "400"),
    ("9112 7.1 a size that overflows", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked||10000000000000000||", "400"),
    ("9112 7.1.1 a line within an extension", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked||1;\nx|x|0||", "400"),
    ("9112 7.1.2, 9110 6.5.1 framing in trailers", "POST / HTTP/1.1|Host: h|Transfer-Encoding: chunked||0|Content-Length: 1||", "400"),
];

/// A rule, the client's version, what the backend answers before it closes, and what the client gets.
#[rustfmt::skip]
const ANSWERED: &[(&str, &str, &str, &[&str])] = &[
    ("9110 5.1, 5.3 fields in order", "1.1", "204 |A: 2|A: 1||", &["A: 2|A: 1|"]),
    ("9110 5.5 NUL", "1.1", "204 |A: \0||", &["502 Bad"]),
    ("9110 6.5.1, 9112 7.1.1 trailers stay trailers", "1.1", "200 OK|Transfer-Encoding: chunked||1;e=x|a|0|Sum: 1||", &["||1|a|0|Sum: 1||"]),
    ("9110 6.6.1 a date is added", "1.1", "204 ||", &[" GMT|"]),
    ("9110 6.6.1, 11.6.1 or left as it is", "1.1", "401 |Date: then|WWW-Authenticate: A||", &["Date: then|WWW-Authenticate: A|", "!GMT"]),
    ("9110 7.6.1 options of the connection stay", "1.1", "204 |Connection: X-Hop|X-Hop: 1||", &["!X-Hop"]),
    ("9110 7.6.1 also in trailers", "1.1", "200 OK|Connection: X-Hop|Transfer-Encoding: chunked||0|X-Hop: 1||", &["200 OK", "!X-Hop"]),
    ("9110 7.6.1, 6.6.1 ours cannot be named away", "1.1", "204 |Connection: Date||", &[" GMT|"]),
    ("9110 7.8, 15.5.22 a 426 names protocols", "1.1", "426 |Connection: upgrade|Upgrade: websocket||", &["Upgrade: websocket"]),
    ("9110 7.8 no upgrade unasked", "1.1", "101 |Connection: upgrade|Upgrade: x||", &["502"]),
    ("9110 8.6 no length in a 204", "1.1", "204 |Content-Length: 0||", &["204", "!Content-Length"]),
    ("9110 15 unknown statuses", "1.1", "299 Odd||", &["299 Odd"]),
    ("9110 15.2 interim responses go on", "1.1", "103 |Link: a||HTTP/1.1 204 ||", &["103 |Link: a||HTTP/1.1 204"]),
    ("9110 15.2 not to HTTP/1.0", "1.0", "103 |Link: a||HTTP/1.1 204 ||", &["204", "!Link"]),
    ("9110 8.6, 9112 6.1 they have no framing", "1.1", "103 |Content-Length: 1|Transfer-Encoding: chunked||HTTP/1.1 204 ||", &["103 ||"]),
    ("9112 2.2 a bare CR", "1.1", "204 |A: b\rc||", &["502 Bad"]),
    ("9112 4 a space after the status", "1.1", "204||", &["204 |"]),
    ("9112 5.1 space before a colon: refused, not removed", "1.1", "204 |A : b||", &["502 Bad"]),
    ("9112 5.2 a fold", "1.1", "204 |A: b| c||", &["502 Bad"]),
    ("9112 6.1 no coding to HTTP/1.0", "1.0", "200 OK|Transfer-Encoding: chunked||1|a|0||", &["||a", "!chunked"]),
    ("9112 6.1 nor in a 204", "1.1", "204 |Transfer-Encoding: chunked||", &["204", "!chunked"]),
    ("9112 6.3, 9110 8.6 a 304 has a length and no content", "1.1", "304 |Content-Length: 4||more", &["304", "Content-Length: 4|", "!more"]),
    ("9112 6.3 a length and a coding", "1.1", "200 OK|Content-Length: 5|Transfer-Encoding: chunked||1|a|0||", &["||1|a|0||", "!Content-Length"]),
    ("9110 8.6 one length twice", "1.1", "200 OK|Content-Length: 1|Content-Length: 1||a", &["GMT|Content-Length: 1|Connection: close||a"]),
    ("9112 2.2 LF line ends", "1.1", "200 OK\nA: b\nContent-Length: 1\n\na", &["200 OK|A: b|", "||a", "!\n"]),
    ("9112 7.1 blanks after a size", "1.1", "200 OK|Transfer-Encoding: chunked||1 |a|0||", &["||1|a|0||"]),
    ("9112 7.1 a bad size before a byte has left", "1.1", "200 OK|Transfer-Encoding: chunked||1|a|x|", &["502 Bad", "!200 OK"]),
    ("9110 15 a status beyond 599", "1.1", "999 Denied||", &["999 Denied"]),
    ("9112 6.3 a length that is none", "1.1", "200 OK|Content-Length: 1, 2||a", &["502 Bad"]),
    ("9112 6.3 content up to the end", "1.1", "200 OK||a", &["||1|a|0||"]),
    ("9112 6.3, 9.2 nothing after a response", "1.1", "204 ||HTTP/1.1 200 Extra||", &["!Extra"]),
    ("9112 6.3 less than announced", "1.1", "200 OK|Content-Length: 2||a", &["Content-Length: 2|", "||a"]),
    ("9112 8 what is cut off is not made whole", "1.1", "200 OK|Transfer-Encoding: chunked||1|a|", &["!|0||"]),
];

#[test]
fn rfc_requests_and_responses_are_passed_on_as_demanded() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(json!({ "disable_keep_alives": true }), &[toy.addr]));
    for (rule, line, fields, expected) in FORWARDED {
        check(rule, &exchange(&router, &format!("{line}|Host: h|{fields}Connection: close||")), expected);
    }
    for (rule, version, answer, expected) in ANSWERED {
        let answer = format!("HTTP/1.1 {answer}").replace('|', "\r\n");
        let request =
            format!("POST /say HTTP/{version}|Host: h|Connection: close|Content-Length: {}||{answer}", answer.len());
        check(rule, &exchange(&router, &request), expected);
    }
    let three = exchange(
        &router,
        "GET /slow HTTP/1.1|Host: h||GET /head?2 HTTP/1.1|Host: h|Connection: close||GET /head?3 HTTP/1.1|Host: h||",
    );
    check("9112 9.3.2 in order, 9.6 none after the last", &three, &["||toyHTTP/1.1 200", "?2", "!?3"]);
}

#[test]
fn rfc_what_is_refused_ends_its_connection_and_nothing_behind_it_is_served() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    let (target, field) = (
        format!("GET /{} HTTP/1.1|Host: h||", "a".repeat(17_000)),
        format!("GET / HTTP/1.1|A: {}||", "a".repeat(18_000)),
    );
    for (rule, request, status) in
        REFUSED.iter().copied().chain([("9112 3", target.as_str(), "414"), ("9110 5.4", &field, "431")])
    {
        let status = if status.len() == 3 { format!("HTTP/1.1 {status}") } else { status.to_owned() };
        check(
            rule,
            &exchange(&router, &format!("{request}GET / HTTP/1.1|Host: h||")),
            &[&status, "Connection: close", "Date: "],
        );
    }
    assert_eq!(exchange(&router, "NO PREFACE||"), "", "9113 3.4 what is no HTTP at all");
    assert_eq!(toy.served.load(Ordering::Relaxed), 0);
}

/// A router with that route, a client that has sent `request`, and the backend's end of it after the head.
fn by_hand(route: Value, request: &str) -> (impl Sized + use<>, Client, TcpStream) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (dir, router) = Standalone::with(&plan(route, &[server.local_addr().unwrap()]));
    let mut client = router.client();
    send(client.stream(), request);
    let mut served = accept(&server);
    head(&mut served);
    ((router, dir, server), client, served)
}

fn send(line: &mut TcpStream, text: &str) {
    line.write_all(text.replace('|', "\r\n").as_bytes()).unwrap();
}

fn head(line: &mut TcpStream) -> String {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        assert_eq!(line.take(1).read_to_string(&mut text).unwrap(), 1, "it ends after {text:?}");
    }
    text.replace("\r\n", "|")
}

#[test]
fn rfc9110_7_8_and_8_6_continue_comes_before_an_upgrade_which_has_no_length() {
    let upgrade = "Connection: upgrade|Upgrade: toy|";
    let (_router, mut client, mut served) =
        by_hand(Value::Null, &format!("GET / HTTP/1.1|Host: h|Expect: 100-continue|{upgrade}|"));
    send(&mut served, &format!("HTTP/1.1 100 ||HTTP/1.1 101 |{upgrade}Content-Length: 0||"));
    check("first", &head(client.stream()), &["100"]);
    check("second", &head(client.stream()), &["101", "!Content-Length"]);
}

#[test]
fn rfc9110_9_2_2_request_that_is_not_idempotent_is_never_sent_twice() {
    let (_router, mut client, mut served) = by_hand(Value::Null, "GET / HTTP/1.1|Host: h||POST / HTTP/1.1|Host: h||");
    send(&mut served, "HTTP/1.1 204 ||");
    check("on a pooled connection", &head(&mut served), &["POST"]);
    drop(served);
    check("it has failed", &[(); 2].map(|()| head(client.stream()))[1], &["502", "backend_closed"]);
}

#[test]
fn rfc9110_9_2_2_idempotent_request_goes_to_one_other_backend_when_its_own_fails() {
    // The route, the number of backends that close without a response, and the status.
    for (route, failing, status) in
        [(Value::Null, 1, "204"), (Value::Null, 2, "502"), (json!({"policy": {"attempts": 1}}), 1, "502")]
    {
        let servers = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        servers.iter().for_each(|server| server.set_nonblocking(true).unwrap());
        let (_dir, router) = Standalone::with(&plan(route, &servers.each_ref().map(|one| one.local_addr().unwrap())));
        let mut client = router.client();
        send(client.stream(), "GET / HTTP/1.1|Host: h||");
        let mut untried = Vec::from_iter(&servers);
        let mut next = || {
            let (at, (mut served, _)) = testkit::wait_until("a request", Duration::from_secs(60), || {
                untried.iter().enumerate().find_map(|(at, server)| Some((at, server.accept().ok()?)))
            });
            untried.remove(at);
            head(&mut served);
            served
        };
        (0..failing).for_each(|_| drop(next()));
        if status == "204" {
            send(&mut next(), "HTTP/1.1 204 ||");
        }
        check("the response", &head(client.stream()), &[status]);
        assert!(servers.iter().all(|server| server.accept().is_err()), "one attempt too many");
    }
}

#[test]
fn rfc9110_compression_keeps_heads_true() {
    let whole = "200 OK|Content-Type: text/plain|";
    for (rule, method, fields, answer, expected) in [
        ("9.3.2, 8.6 HEAD as GET", "HEAD", "", whole, ["gzip|", "W/", "!2000"]),
        (
            "15.4.5 a 304 as its 200",
            "GET",
            "If-None-Match: W/\"x\"|",
            "304 |Vary: Cookie|",
            ["Vary: Accept-Encoding", "W/", "!2000"],
        ),
        ("15.4.5 also if that was plain", "GET", "If-None-Match: \"x\"|", "304 |", ["!Vary", "!W/", "!gzip"]),
        ("7.7 no-transform", "GET", "", &format!("{whole}Cache-Control: no-transform|"), ["!gzip", "!W/", "2000"]),
    ] {
        let request = format!("{method} / HTTP/1.1|Host: h|Accept-Encoding: gzip|{fields}|");
        let (_router, mut client, mut served) = by_hand(json!({ "policy": { "compress": true } }), &request);
        send(&mut served, &format!("HTTP/1.1 {answer}ETag: \"x\"|Content-Length: 2000||"));
        check(rule, &head(client.stream()), &expected);
    }
}

#[test]
fn rfc9112_6_3_and_9_3_request_that_is_not_whole_ends_its_connections() {
    let request = "POST / HTTP/1.1|Host: h|Content-Length: 2||a";
    let (_router, client, served) = by_hand(Value::Null, request);
    drop(client);
    assert_eq!(std::io::read_to_string(served).unwrap(), "a");
    let (_router, mut client, mut served) = by_hand(Value::Null, request);
    send(&mut served, "HTTP/1.1 204 ||");
    check("answered early", &std::io::read_to_string(client.stream()).unwrap(), &["204", "Connection: close"]);
}

#[test]
fn rfc9112_8_content_without_framing_that_is_cut_off_does_not_pass_for_whole() {
    let (_router, mut client, mut served) = by_hand(Value::Null, "GET / HTTP/1.0|Host: h||");
    send(&mut served, "HTTP/1.1 200 OK|Transfer-Encoding: chunked||1|a|");
    drop(served);
    assert_eq!(std::io::read_to_string(client.stream()).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn rfc9110_4_2_2_no_redirect_is_made_without_a_host() {
    let (_dir, router) = Standalone::with(&plan(json!({ "policy": { "https_only": true } }), &[]));
    check("refused", &exchange(&router, "GET / HTTP/1.0||"), &["400 Bad", "!Location"]);
}
