//! Routes, which map requests and connections to services, and their router policies.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::Map;
use crate::ranges::Ranges;
use crate::{ApiError, RouteId, ServiceName};

/// The path, before a host's id, at which a router answers as at its readiness path, unless that host is live too.
pub const READY_WITHOUT_PATH: &str = "/.well-known/slipway-ready/without/";

/// The domain of the catch-all route.
pub const ANY_HOST: &str = "*";

/// The prefix of the `parent_ref` of an app's route, before the app's id.
pub const APP_PARENT: &str = "controller/apps/";

/// Limits on the headers that a route sets in each direction, so that a message head still fits its size limit.
const HEADERS_MAX: usize = 12;
const HEADERS_BYTES_MAX: usize = 8 * 1024;

/// The total size of a route's error pages, which every router keeps in memory.
const PAGES_BYTES_MAX: usize = 64 * 1024;

/// The longest timeout that a route may set: one day.
const TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// The paths that a login can exempt. Each request is compared with all of them.
const EXEMPT_PATHS_MAX: usize = 20;

/// Backends that one request may try.
const ATTEMPTS_MAX: u8 = 10;

/// Headers that control framing, the target or the connection. Routes cannot set them.
const FIXED_HEADERS: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A mapping from HTTP requests or TCP connections to a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Route {
    /// The unique id.
    pub id: RouteId,
    /// The protocol.
    #[serde(rename = "type", default)]
    pub kind: RouteKind,
    /// The owning app, as `controller/apps/ID`.
    pub parent_ref: String,
    /// The target service.
    pub service: ServiceName,
    /// The host name: `*.NAME` matches all subdomains, and `*` matches hosts without another route. Empty for TCP.
    pub domain: String,
    /// The path prefix; `/` for all.
    #[serde(default = "root")]
    pub path: String,
    /// The port that routers listen on, for TCP routes.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub port: u16,
    /// Whether all traffic goes to the service's leader.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub leader: bool,
    /// Whether a cookie pins each client to the instance that first served it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub sticky: bool,
    /// Whether each request gets a new connection to its instance.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub disable_keep_alives: bool,
    /// Whether a stopping instance finishes its in-flight requests first. It does if any route to its service sets
    /// this.
    #[serde(default = "yes")]
    pub drain_backends: bool,
    /// The domain's certificate. Present only in responses, because certificates are stored separately from routes.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub certificate: Option<Certificate>,
    /// The domain of another route whose certificate is presented while this one has none. Only previews have it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub certificate_of: Option<String>,
    /// Whether no automatic certificate is ordered for it. Only previews have it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub skips_acme: bool,
    /// Whether a router admits nobody until it has the visitors of the route's app, which come through another watch. It is only
    /// in the stored row.
    #[serde(default, skip_serializing_if = "is_usual")]
    #[schemars(skip)]
    pub awaits_visitors: bool,
    /// Limits, timeouts, headers and error pages.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub policy: Policy,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

impl Route {
    /// An HTTP route for all paths of `domain`, with default settings and no owner.
    #[must_use]
    pub fn http(id: RouteId, service: ServiceName, domain: &str) -> Route {
        Route {
            id,
            kind: RouteKind::Http,
            parent_ref: String::new(),
            service,
            domain: domain.into(),
            path: root(),
            port: 0,
            leader: false,
            sticky: false,
            disable_keep_alives: false,
            drain_backends: true,
            certificate: None,
            certificate_of: None,
            skips_acme: false,
            awaits_visitors: false,
            policy: Policy::default(),
            created_at: None,
            updated_at: None,
        }
    }

    /// A TCP route for `port`, with default settings and no owner.
    #[must_use]
    pub fn tcp(id: RouteId, service: ServiceName, port: u16) -> Route {
        Route { kind: RouteKind::Tcp, port, ..Route::http(id, service, "") }
    }

    /// Whether it is the route for all paths of its domain, which owns the domain and its certificate.
    #[must_use]
    pub fn owns_domain(&self) -> bool {
        self.kind == RouteKind::Http && self.path == "/"
    }

    /// The app that `parent_ref` names.
    #[must_use]
    pub fn app(&self) -> Option<crate::AppId> {
        self.parent_ref.strip_prefix(APP_PARENT)?.parse().ok()
    }

    /// The URL of an HTTP route, given the routers' ports: HTTPS if it has a certificate or redirects.
    #[must_use]
    pub fn url(&self, http_port: u16, https_port: Option<u16>) -> String {
        let has_certificate = self.certificate.is_some() || self.certificate_of.is_some();
        let (scheme, port, default) = match https_port.filter(|_| has_certificate || self.policy.https_only) {
            Some(port) => ("https", port, 443),
            None => ("http", http_port, 80),
        };
        let port = if port == default { String::new() } else { alloc::format!(":{port}") };
        alloc::format!("{scheme}://{}{port}{}", self.domain, if self.path == "/" { "" } else { &self.path })
    }
}

/// The display name: `example.com/api/`, `tcp:3000`.
impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            RouteKind::Http => write!(f, "{}{}", self.domain, self.path),
            RouteKind::Tcp => write!(f, "tcp:{}", self.port),
        }
    }
}

/// The public part of a route's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Certificate {
    /// An id derived from the chain.
    pub id: String,
    /// The routes that use the certificate.
    pub routes: Vec<RouteId>,
    /// The chain, in PEM.
    pub cert: String,
    /// Whether the platform ordered it and renews it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub automatic: bool,
    /// Whether an OCSP response is stapled to it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub stapled: bool,
    /// When it expires, in RFC 3339.
    pub expires_at: String,
    /// The time it was attached to the route (RFC 3339).
    pub created_at: String,
}

/// The protocol of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RouteKind {
    /// HTTP requests, matched by host and path.
    #[default]
    Http,
    /// TCP connections, matched by port.
    Tcp,
}

impl RouteKind {
    /// The name in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            RouteKind::Http => "http",
            RouteKind::Tcp => "tcp",
        }
    }
}

/// The router's settings for a route. Each router enforces limits separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Policy {
    /// Whether plain HTTP requests are redirected to HTTPS.
    #[serde(skip_serializing_if = "is_usual")]
    pub https_only: bool,
    /// The `max-age` of the `Strict-Transport-Security` header, in seconds.
    #[serde(skip_serializing_if = "is_usual")]
    pub hsts_s: Option<u64>,
    /// Whether to connect to instances with cleartext HTTP/2, as gRPC requires.
    #[serde(skip_serializing_if = "is_usual")]
    pub h2c: bool,
    /// The PROXY protocol version (1 or 2) that passes the client's address to instances.
    #[serde(skip_serializing_if = "is_usual")]
    pub proxy_protocol: Option<u8>,
    /// The port of the instances that a TCP route connects to. Default: the service's port.
    #[serde(skip_serializing_if = "is_usual")]
    pub target_port: Option<u16>,
    /// Other services that receive a share of the requests, in percent.
    #[serde(skip_serializing_if = "is_usual")]
    pub weights: BTreeMap<ServiceName, u8>,
    /// The maximum request body size, in bytes. Larger requests get a 413.
    #[serde(skip_serializing_if = "is_usual")]
    pub body_bytes: Option<u64>,
    /// The maximum requests or connections per second from one address. Excess requests get a 429.
    #[serde(skip_serializing_if = "is_usual")]
    pub rate: Option<u32>,
    /// The burst size of the rate limit. Default: the value of `rate`.
    #[serde(skip_serializing_if = "is_usual")]
    pub burst: Option<u32>,
    /// The maximum concurrent requests or connections from all clients. Excess requests get a 503.
    #[serde(skip_serializing_if = "is_usual")]
    pub concurrency: Option<u32>,
    /// The maximum number of instances to try when connections fail. Default: 4.
    #[serde(skip_serializing_if = "is_usual")]
    pub attempts: Option<u8>,
    /// The number of consecutive failures that opens the circuit breaker. While it is open, requests get a 503, except
    /// for one per second.
    #[serde(skip_serializing_if = "is_usual")]
    pub breaker: Option<u32>,
    /// Timeout for connecting to an instance, in milliseconds. Default: 2,000.
    #[serde(skip_serializing_if = "is_usual")]
    pub connect_timeout_ms: Option<u64>,
    /// Timeout from the end of a request to its response headers, in milliseconds. Default: 60,000.
    #[serde(skip_serializing_if = "is_usual")]
    pub response_timeout_ms: Option<u64>,
    /// Idle timeout for uploads, responses, WebSockets and TCP connections, in milliseconds.
    #[serde(skip_serializing_if = "is_usual")]
    pub idle_timeout_ms: Option<u64>,
    /// Idle timeout for a response that has begun, such as an event stream, in milliseconds. Default: `idle_timeout_ms`, or
    /// 300,000.
    #[serde(skip_serializing_if = "is_usual")]
    pub stream_timeout_ms: Option<u64>,
    /// Time for which a request waits for an instance to start, in milliseconds. Default: 30,000.
    #[serde(skip_serializing_if = "is_usual")]
    pub queue_timeout_ms: Option<u64>,
    /// Headers to set on requests, replacing existing ones. An empty value removes the header.
    #[serde(skip_serializing_if = "is_usual")]
    pub request_headers: Map,
    /// Headers to set on responses, replacing existing ones. An empty value removes the header.
    #[serde(skip_serializing_if = "is_usual")]
    pub response_headers: Map,
    /// Whether text is compressed for clients that accept gzip.
    #[serde(skip_serializing_if = "is_usual")]
    pub compress: bool,
    /// Whether the route is in maintenance mode, in which every request gets a 503.
    #[serde(skip_serializing_if = "is_usual")]
    pub maintenance: bool,
    /// The hexadecimal SHA-256 of a password that every request must have, by basic authentication with any user name. The digest is
    /// unsalted, so the password must be long and random. The app does not get the `Authorization` header.
    #[serde(skip_serializing_if = "is_usual")]
    pub password_sha256: Option<String>,
    /// Whether only users and tokens with a role for the app are admitted. The app gets their name in `X-Slipway-User`.
    #[serde(skip_serializing_if = "is_usual")]
    pub login: bool,
    /// The paths that need no login, each with the paths below it.
    #[serde(skip_serializing_if = "is_usual")]
    pub login_exempt: Vec<String>,
    /// The only addresses that are admitted, in place of those that the app allows.
    #[serde(skip_serializing_if = "is_usual")]
    pub allow: Ranges,
    /// The addresses that are refused, besides those that the app denies.
    #[serde(skip_serializing_if = "is_usual")]
    pub deny: Ranges,
    /// Whether the app's login, password and allowed addresses do not apply.
    #[serde(skip_serializing_if = "is_usual")]
    pub public: bool,
    /// Custom HTML error pages, by error code (`maintenance`) or status (`503`).
    #[serde(skip_serializing_if = "is_usual")]
    pub pages: Map,
    /// The percentage of requests to log. Default: 100. Failures are always logged.
    #[serde(skip_serializing_if = "is_usual")]
    pub log_percent: Option<u8>,
    /// Whether requests are logged as JSON instead of logfmt.
    #[serde(skip_serializing_if = "is_usual")]
    pub log_json: bool,
}

impl Policy {
    /// Validate the policy for a route of type `kind`.
    ///
    /// # Errors
    /// Names the first invalid field.
    pub fn check(&self, kind: RouteKind) -> Result<(), ApiError> {
        self.check_as("policy", kind)
    }

    /// Whether it has a setting that routers from before [`crate::host::VISITORS_FORMAT`] ignore.
    #[must_use]
    pub fn needs_visitors_format(&self) -> bool {
        !self.allow.is_empty() || !self.deny.is_empty() || self.public
    }

    pub(crate) fn check_as(&self, name: &str, kind: RouteKind) -> Result<(), ApiError> {
        let invalid = |field: &str, rule: &str| Err(ApiError::invalid(&format!("{name}.{field}"), rule));
        let ranges = [
            ("proxy_protocol", self.proxy_protocol.map(u64::from), 1..=2),
            ("weights", Some(self.weights.values().copied().map(u64::from).sum()), 0..=100),
            ("target_port", self.target_port.map(u64::from), 1..=65_535),
            ("rate", self.rate.map(u64::from), 1..=1_000_000),
            ("burst", self.burst.map(u64::from), 1..=1_000_000),
            ("concurrency", self.concurrency.map(u64::from), 1..=1_000_000),
            ("attempts", self.attempts.map(u64::from), 1..=ATTEMPTS_MAX.into()),
            ("breaker", self.breaker.map(u64::from), 1..=1_000_000),
            ("connect_timeout_ms", self.connect_timeout_ms, 1..=TIMEOUT_MS_MAX),
            ("response_timeout_ms", self.response_timeout_ms, 1..=TIMEOUT_MS_MAX),
            ("idle_timeout_ms", self.idle_timeout_ms, 1..=TIMEOUT_MS_MAX),
            ("stream_timeout_ms", self.stream_timeout_ms, 1..=TIMEOUT_MS_MAX),
            ("queue_timeout_ms", self.queue_timeout_ms, 1..=TIMEOUT_MS_MAX),
            ("log_percent", self.log_percent.map(u64::from), 0..=100),
        ];
        if let Some((field, _, range)) =
            ranges.iter().find(|(_, value, range)| value.is_some_and(|value| !range.contains(&value)))
        {
            return invalid(field, &format!("must be from {} to {}", range.start(), range.end()));
        }
        let of_http = [
            ("https_only", self.https_only),
            ("hsts_s", self.hsts_s.is_some()),
            ("h2c", self.h2c),
            ("body_bytes", self.body_bytes.is_some()),
            ("response_timeout_ms", self.response_timeout_ms.is_some()),
            ("stream_timeout_ms", self.stream_timeout_ms.is_some()),
            ("request_headers", !self.request_headers.is_empty()),
            ("response_headers", !self.response_headers.is_empty()),
            ("compress", self.compress),
            ("pages", !self.pages.is_empty()),
            ("password_sha256", self.password_sha256.is_some()),
            ("login", self.login),
        ];
        if let Some((field, _)) = of_http.iter().find(|(_, is_set)| *is_set && kind == RouteKind::Tcp) {
            return invalid(field, "applies only to HTTP routes");
        }
        if self.weights.values().any(|percent| *percent == 0) {
            return invalid("weights", "must give each service at least 1 percent");
        }
        if self.target_port.is_some() && kind != RouteKind::Tcp {
            return invalid("target_port", "applies only to TCP routes");
        }
        if let Some(error) = self.password_sha256.as_deref().and_then(|digest| crate::Digest::parse(digest).err()) {
            return invalid("password_sha256", &format!("is not a digest: {}", error.rule));
        }
        if let Some(rule) = self.broken_login_rule() {
            return invalid("login_exempt", &rule);
        }
        if self.burst.is_some() && self.rate.is_none() {
            return invalid("burst", "needs a rate");
        }
        if self.h2c && self.proxy_protocol.is_some() {
            return invalid(
                "proxy_protocol",
                "cannot be combined with h2c: the client's address is in X-Forwarded-For",
            );
        }
        if bytes(&self.pages) > PAGES_BYTES_MAX {
            return invalid("pages", &format!("may have at most {PAGES_BYTES_MAX} bytes in total"));
        }
        let headers = [("request_headers", &self.request_headers), ("response_headers", &self.response_headers)];
        headers
            .into_iter()
            .try_for_each(|(field, headers)| broken_rule(headers).map_or(Ok(()), |rule| invalid(field, &rule)))
    }

    fn broken_login_rule(&self) -> Option<String> {
        let is_valid = |path: &&String| crate::login::is_plain_path(path) && *path != "/" && !path.contains('*');
        if !self.login && !self.login_exempt.is_empty() {
            Some("needs a login".into())
        } else if self.login_exempt.len() > EXEMPT_PATHS_MAX {
            Some(format!("may have at most {EXEMPT_PATHS_MAX} paths"))
        } else {
            let path = self.login_exempt.iter().find(|path| !is_valid(path))?;
            Some(format!("cannot have {path:?}: write a path like /webhooks, without wildcards or escapes"))
        }
    }
}

/// The timeouts of client connections. They apply to all routes, because a request's route is known only after its head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClientTimeouts {
    /// Timeout for a TLS handshake, and for the request line and headers, in milliseconds. Default: 15,000.
    pub header_timeout_ms: u64,
    /// Idle timeout of a connection between requests, in milliseconds. Default: 60,000.
    pub keepalive_timeout_ms: u64,
}

impl Default for ClientTimeouts {
    fn default() -> ClientTimeouts {
        ClientTimeouts::STANDARD
    }
}

impl ClientTimeouts {
    /// The defaults.
    pub const STANDARD: ClientTimeouts = ClientTimeouts { header_timeout_ms: 15_000, keepalive_timeout_ms: 60_000 };

    /// Validate the timeouts.
    ///
    /// # Errors
    /// Names the first invalid field.
    pub fn check(&self) -> Result<(), ApiError> {
        let fields =
            [("header_timeout_ms", self.header_timeout_ms), ("keepalive_timeout_ms", self.keepalive_timeout_ms)];
        match fields.iter().find(|(_, ms)| !(CLIENT_TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(ms)) {
            Some((field, _)) => {
                Err(ApiError::invalid(field, &format!("must be from {CLIENT_TIMEOUT_MS_MIN} to {TIMEOUT_MS_MAX}")))
            }
            None => Ok(()),
        }
    }
}

/// The proxies and load balancers in front of the routers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrustedProxies {
    /// The peers whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub trusted_proxies: Ranges,
    /// The further `X-Forwarded-*` headers that those peers set.
    pub trusted_headers: Vec<String>,
    /// The peers that begin each connection with a PROXY protocol header.
    pub proxy_protocol_from: Ranges,
}

/// Whether a header can be declared as set by trusted proxies.
#[must_use]
pub fn is_forwarding_header(name: &str) -> bool {
    let rest = name.get(..12).filter(|start| start.eq_ignore_ascii_case("x-forwarded-")).map(|_| &name[12..]);
    // The router removes that one in any case.
    rest.is_some_and(|rest| {
        !rest.is_empty()
            && rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !rest.eq_ignore_ascii_case("server")
    })
}

/// The shortest timeout of a client connection. A shorter one would lock distant clients out of every app.
const CLIENT_TIMEOUT_MS_MIN: u64 = 1_000;

fn broken_rule(headers: &Map) -> Option<String> {
    if headers.len() > HEADERS_MAX || bytes(headers) > HEADERS_BYTES_MAX {
        return Some(format!("may have at most {HEADERS_MAX} headers and {HEADERS_BYTES_MAX} bytes in total"));
    }
    headers.iter().find_map(|(name, value)| {
        let why = if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            "a name may contain only letters, digits and dashes"
        } else if FIXED_HEADERS.iter().any(|fixed| fixed.eq_ignore_ascii_case(name)) {
            "the router sets it"
        } else if value.chars().any(char::is_control) || value.trim() != value {
            "a value must be one line, without surrounding whitespace"
        } else {
            return None;
        };
        Some(format!("cannot have {name:?}: {why}"))
    })
}

fn bytes(map: &Map) -> usize {
    map.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn is_usual<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn yes() -> bool {
    true
}

fn root() -> String {
    String::from("/")
}

/// The URL of a host name where routers have that port.
#[must_use]
pub fn http_url(http_port: u16, domain: &str) -> String {
    if http_port == 80 { alloc::format!("http://{domain}") } else { alloc::format!("http://{domain}:{http_port}") }
}

/// Whether a host name, with or without a port, always means the browser's own machine.
#[must_use]
pub fn is_localhost(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    matches!(name, "localhost" | "127.0.0.1" | "[::1]") || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_a_whole_label() {
        for host in ["localhost", "localhost:3000", "dashboard.slipway.localhost:8080", "127.0.0.1:1", "[::1]"] {
            assert!(is_localhost(host), "{host}");
        }
        for host in ["", "notlocalhost", "localhost.example.com", "127.0.0.1.example.com", "localhost:x@example.com"] {
            assert!(!is_localhost(host), "{host}");
        }
    }

    #[test]
    fn policy_is_refused_with_the_field_that_is_wrong() {
        let check = |kind, text: &str| serde_json::from_str::<Policy>(text).unwrap().check(kind);
        check(RouteKind::Http, r#"{"rate": 5, "burst": 9, "response_headers": {"Server": ""}, "weights": {"a": 100}}"#)
            .unwrap();
        for (kind, text, field) in [
            (RouteKind::Http, r#"{"rate": 0}"#, "rate"),
            (RouteKind::Http, r#"{"burst": 1}"#, "burst"),
            (RouteKind::Http, r#"{"weights": {"a": 60, "b": 50}}"#, "weights"),
            (RouteKind::Http, r#"{"request_headers": {"Content-Length": "0"}}"#, "request_headers"),
            (RouteKind::Http, r#"{"response_headers": {"a": "b\r\nc: d"}}"#, "response_headers"),
            (RouteKind::Tcp, r#"{"proxy_protocol": 3}"#, "proxy_protocol"),
            (RouteKind::Tcp, r#"{"compress": true}"#, "compress"),
            (RouteKind::Tcp, r#"{"login": true}"#, "login"),
            (RouteKind::Http, r#"{"login_exempt": ["/up"]}"#, "login_exempt"),
            (RouteKind::Http, r#"{"login": true, "login_exempt": ["/api/*"]}"#, "login_exempt"),
            (RouteKind::Http, r#"{"login": true, "login_exempt": [""]}"#, "login_exempt"),
        ] {
            assert!(check(kind, text).unwrap_err().message.contains(&format!("policy.{field}")), "{text}");
        }
    }
}
