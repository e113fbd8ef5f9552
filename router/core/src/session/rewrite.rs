//! Rewrites message heads for forwarding: removes hop-by-hop fields, sets the framing, and adds the forwarding headers.

use alloc::format;
use alloc::string::String;
use core::net::IpAddr;

use http1::{BodyLength, Headers, Method, RequestHead, ResponseHead, Target, Version};
use stdx::{Instant, Rng};

use super::text::Text;
use super::wire::Coding;
use super::{Carrier, Peer, Proto};
use crate::Settings;
use crate::limits::REQUEST_ID_BYTES;
use crate::proxies::Forwarded;

/// Fields that only this router or a trusted proxy may set. Spellings with `_` are removed too, because some backends map `_` to
/// `-`.
const OURS: [&str; 12] = [
    // CGI turns it into HTTP_PROXY, which redirects an app's outgoing requests.
    "proxy",
    "x-forwarded-for",
    "x-forwarded-proto",
    "x-forwarded-port",
    "x-forwarded-host",
    "x-forwarded-server",
    "x-real-ip",
    "forwarded",
    "x-request-start",
    "x-request-id",
    "x-slipway-user",
    "x-slipway-role",
];

/// Fields that frame, and must not come back in another spelling.
const FRAMING: [&str; 2] = ["content-length", "transfer-encoding"];

/// The client's connection options, read before the head is rewritten.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Wants {
    pub(super) keep_alive: bool,
    pub(super) upgrade: Option<alloc::vec::Vec<u8>>,
    /// Whether the client used TLS, to this router or to a trusted proxy.
    pub(super) is_secure: bool,
    pub(super) is_proxied: bool,
    /// The client address reported by that proxy.
    pub(super) client: Option<IpAddr>,
    /// Whether that proxy has reported something that is no address.
    pub(super) is_client_unknown: bool,
    /// Connection names fields, which may be among them (RFC 9110 7.6.1).
    pub(super) drops_trailers: bool,
}

/// Add a field of our own.
pub(super) fn add(headers: &mut Headers, name: &str, value: impl AsRef<[u8]>) {
    headers.append(name, value).expect("a literal, a number, an address or a checked text");
}

/// Make the head one that is sent to a backend.
pub(super) fn request(
    head: &mut RequestHead,
    body: BodyLength,
    id: &str,
    peer: &Peer,
    settings: &Settings,
    now: Instant,
) -> Wants {
    let upgrade = http1::upgrade_requested(head).filter(|name| body == BodyLength::None && may_upgrade(name));
    let upgrade = upgrade.map(<[u8]>::to_vec);
    let keep_alive = http1::keep_alive(head.version, &head.headers);
    let is_proxied = settings.proxies.contains(peer.ends.client.ip());
    head.headers.retain(|name, _| !is_of_proxies(name) || (is_proxied && is_trusted(name, settings)));
    let forwarded_headers = if is_proxied { Forwarded::by(&head.headers) } else { Forwarded::default() };
    let is_secure = forwarded_headers.proto.map_or(peer.proto == Proto::Https, |proto| proto == "https");
    let via = match (peer.carrier, core::mem::replace(&mut head.version, Version::Http11)) {
        (Carrier::Stream, _) => "2 slipway",
        (Carrier::Connection, Version::Http11) => "1.1 slipway",
        (Carrier::Connection, Version::Http10) => {
            // It counts for nothing in that version, and would in ours (RFC 9110 10.1.1).
            head.headers.remove("expect");
            "1.0 slipway"
        }
    };
    let (headers, ip) = (&mut head.headers, Text::address(peer.ends.client.ip()));
    let drops_trailers = http1::strip_hop_by_hop(headers);
    let had_length = headers.remove("content-length") > 0;
    headers.retain(|name, _| is_clients(name));
    // The parser has checked that an existing Host is unique and matches the target.
    if !headers.contains("host") {
        let host =
            head.target.authority().map(|at| at.port.map_or(at.host.into(), |port| format!("{}:{port}", at.host)));
        add(headers, "Host", host.unwrap_or_default());
    }
    // A URL without a path asks about the server itself (RFC 9112 3.2.4).
    if head.method == Method::Options && head.target.path_and_query() == "/" && !head.target.as_str().ends_with('/') {
        head.target = Target::parse(&head.method, "*").expect("OPTIONS may have it");
    }
    match body {
        BodyLength::Length(bytes) => add(headers, "Content-Length", Text::new("").number(bytes)),
        BodyLength::Chunked => add(headers, "Transfer-Encoding", "chunked"),
        BodyLength::None if had_length => add(headers, "Content-Length", "0"),
        BodyLength::None | BodyLength::UntilClose => {}
    }
    match &forwarded_headers.client {
        Some(client) => add(headers, "X-Forwarded-For", format!("{client}, {}", ip.as_str())),
        None => add(headers, "X-Forwarded-For", ip),
    }
    add(headers, "X-Forwarded-Proto", if is_secure { "https" } else { "http" });
    add(
        headers,
        "X-Forwarded-Port",
        Text::new("").number(forwarded_headers.port.unwrap_or(peer.ends.server.port()).into()),
    );
    if let Some(host) = &forwarded_headers.host {
        add(headers, "X-Forwarded-Host", host);
    }
    add(headers, "X-Request-Id", id);
    add(headers, "X-Request-Start", Text::new("t=").number(settings.unix_millis_at_start + now.millis()));
    add(headers, "Via", via);
    if let Some(upgrade) = &upgrade {
        add(headers, "Connection", "Upgrade");
        add(headers, "Upgrade", upgrade);
    }
    let client = forwarded_headers.client.as_ref().and_then(|forwarded| settings.proxies.client(forwarded));
    let is_client_unknown = forwarded_headers.client.is_some() && client.is_none();
    Wants { keep_alive, upgrade, is_secure, is_proxied, client, is_client_unknown, drops_trailers }
}

/// Whether a client may set a field with this name.
pub(super) fn is_clients(name: &str) -> bool {
    let same = |ours: &&str| equal_folded(name, ours);
    let misspelt = name.contains('_') && (FRAMING.iter().any(same) || http1::HOP_BY_HOP.iter().any(same));
    !OURS.iter().any(same) && !misspelt
}

/// Frameworks trust many more of these than the router sets: `-Ssl`, `-Scheme`, `-Prefix`.
pub(super) fn is_of_proxies(name: &str) -> bool {
    const PREFIX: &str = "x-forwarded-";
    name.get(..PREFIX.len()).is_some_and(|start| equal_folded(start, PREFIX))
}

/// Whether a trusted proxy sets this header. Proxies pass those that they do not set on from their visitors.
fn is_trusted(name: &str, settings: &Settings) -> bool {
    let listed = settings.trusted_headers.iter().map(String::as_str);
    listed.chain(["x-forwarded-for", "x-forwarded-proto"]).any(|trusted| name.eq_ignore_ascii_case(trusted))
}

/// Removes the backend's hop-by-hop fields, before the router adds its own. Returns whether trailers may be hop-by-hop too.
pub(super) fn strip(head: &mut ResponseHead) -> bool {
    let demanded = if head.status == 426 { head.headers.get("upgrade").map(<[u8]>::to_vec) } else { None };
    let names_more = http1::strip_hop_by_hop(&mut head.headers);
    if let Some(protocols) = demanded {
        add(&mut head.headers, "Connection", "Upgrade");
        add(&mut head.headers, "Upgrade", protocols);
    }
    names_more
}

/// Adds a `Date` header if there is none (RFC 9110 6.6.1).
pub(super) fn date(headers: &mut Headers, settings: &Settings, now: Instant) {
    if !headers.contains("date") {
        add(headers, "Date", Text::date(settings.unix_millis_at_start + now.millis()));
    }
}

/// Protocols that would let a client speak HTTP past this router's parser are not passed on.
fn may_upgrade(protocol: &[u8]) -> bool {
    let starts = |with: &[u8]| protocol.len() >= with.len() && protocol[..with.len()].eq_ignore_ascii_case(with);
    !(starts(b"h2") || starts(b"http") || starts(b"tls"))
}

pub(super) fn equal_folded(name: &str, wanted: &str) -> bool {
    let fold = |b: u8| if b == b'_' { b'-' } else { b.to_ascii_lowercase() };
    name.len() == wanted.len() && name.bytes().map(fold).eq(wanted.bytes().map(fold))
}

/// The client's own, if it is fit for logs, or a new one.
pub(super) fn request_id(head: Option<&RequestHead>, ids: &mut Rng) -> String {
    let safe = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'+' | b'/' | b'=' | b'.' | b':');
    match head.and_then(|head| head.headers.get_str("x-request-id")) {
        Some(id) if REQUEST_ID_BYTES.contains(&id.len()) && id.bytes().all(safe) => id.into(),
        _ => Text::id(ids).as_str().into(),
    }
}

/// How a response is sent on.
pub(super) struct Sending {
    pub(super) coding: Coding,
    pub(super) keeps: bool,
}

/// Prepares a stripped head for the client. `keeps` is whether the connection would otherwise stay open.
pub(super) fn response(head: &mut ResponseHead, body: BodyLength, client: Version, keeps: bool) -> Sending {
    let announced = head.headers.get_str("content-length").filter(|_| body == BodyLength::None).map(String::from);
    head.headers.remove("content-length");
    head.version = Version::Http11;
    let mut add = |name, value: &str| add(&mut head.headers, name, value);
    let mut coding = Coding::Plain;
    let mut framed = true;
    match body {
        BodyLength::Length(bytes) => add("Content-Length", Text::new("").number(bytes).as_str()),
        BodyLength::Chunked | BodyLength::UntilClose if client == Version::Http11 => {
            add("Transfer-Encoding", "chunked");
            coding = Coding::Chunked;
        }
        BodyLength::Chunked | BodyLength::UntilClose => framed = false,
        BodyLength::None => match announced {
            // Of a HEAD or a 304 it is the length that a GET would have had; elsewhere it is zero.
            Some(length) if !matches!(head.status, 100..=199 | 204) => {
                add("Content-Length", &length);
            }
            _ => {}
        },
    }
    let keeps = keeps && framed;
    match (keeps, client) {
        (false, _) => add("Connection", "close"),
        (true, Version::Http10) => add("Connection", "keep-alive"),
        (true, Version::Http11) => {}
    }
    Sending { coding, keeps }
}
