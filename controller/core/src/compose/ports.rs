//! The routes of a service's ports, and its health check.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use stdx::IntoTree as _;
use types::app::{App, Image, ImageHealthcheck, Port};
use types::compose::{ComposePort, ComposeProject, ComposeService};
use types::job::{CheckKind, HealthCheck};

/// The key of an app with the [`Address`]es that were published, separated by spaces.
pub(super) const META_PUBLISHED: &str = "compose.published";

/// Ports that usually speak another protocol than plain HTTP: mail, SSH, TLS, databases, queues and debuggers.
pub(super) const NOT_HTTP: &[u16] = &[
    21, 22, 23, 25, 53, 110, 143, 222, 389, 443, 445, 465, 514, 587, 636, 853, 993, 995, 1025, 1433, 1521, 1883, 1935,
    2181, 2222, 2345, 2525, 3306, 3389, 3478, 4190, 4222, 4317, 4443, 5005, 5044, 5222, 5269, 5432, 5671, 5672, 5678,
    5900, 6379, 6432, 6881, 7687, 8443, 8883, 9042, 9092, 9229, 9230, 9300, 9418, 9443, 11211, 22000, 25565, 26257,
    27017, 33060, 50051, 51413, 64738,
];

/// The port in service discovery of a service that declares none. Nothing connects to it.
const UNUSED_PORT: u16 = 8080;

/// The time that a service has to answer on its HTTP port or to pass its own check, which covers the migrations of a first start.
pub(super) const START_MS: u64 = 300_000;

/// The time for which a job that has no check gets no connections while its port is closed: a port of the file, a port of the image, which a
/// worker never opens, and no port at all.
pub(super) const DECLARED_PORT_WAIT_MS: u64 = 60_000;
const IMAGE_PORT_WAIT_MS: u64 = 15_000;
const NO_PORT_WAIT_MS: u64 = 1_000;

/// The same for a service that has dependencies and no port. It may be a setup task, which is recognized only if it exits before it is up.
const TASK_WAIT_MS: u64 = 10_000;

/// Docker's defaults for a health check.
const INTERVAL_MS: u64 = 30_000;
const RETRIES: u32 = 3;

/// A route that a service gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// The app's default URL.
    Url,
    /// A TCP route.
    Tcp {
        /// The service's port.
        target: u16,
        /// The preferred port of the routers, or 0.
        published: u16,
    },
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Url => f.write_str("url"),
            Address::Tcp { target, published } => write!(f, "{published}:{target}"),
        }
    }
}

impl Address {
    /// The addresses of a service's ports.
    #[must_use]
    pub fn of(service: &ComposeService) -> BTreeSet<Address> {
        addresses(service, "", &mut Vec::new())
    }

    /// The addresses that are recorded in an app.
    pub(super) fn published(app: &App) -> BTreeSet<Address> {
        app.meta.get(META_PUBLISHED).into_iter().flat_map(|text| text.split(' ')).filter_map(Address::parse).into_set()
    }

    /// The address that is displayed as `word`.
    pub(super) fn parse(word: &str) -> Option<Address> {
        match word.split_once(':') {
            Some((published, target)) => {
                Some(Address::Tcp { target: target.parse().ok()?, published: published.parse().ok()? })
            }
            None => (word == "url").then_some(Address::Url),
        }
    }

    /// Whether another route of `service` takes the place of this one: for the same port, or on the same public port. It does not if the port
    /// becomes private, or if another service needs the public port. `web_port` is the port behind the app's URL.
    pub(super) fn is_replaced(self, project: &ComposeProject, service: &str, web_port: Option<u16>) -> bool {
        let (target, public) = match self {
            Address::Url => (web_port, None),
            Address::Tcp { target, published } => (Some(target), Some(published).filter(|port| *port != 0)),
        };
        let has_public = |service: &ComposeService| {
            let is_same = |address| matches!(address, Address::Tcp { published, .. } if Some(published) == public);
            Address::of(service).into_iter().any(is_same)
        };
        let own = &project.services[service];
        let mut listed = own.ports.iter().filter(|port| Some(port.target) == target).peekable();
        let is_listed = listed.peek().is_some() || target.is_some_and(|port| own.expose.contains(&port));
        let has_successor = if is_listed { listed.any(|port| !port.is_private) } else { has_public(own) };
        has_successor && !project.services.iter().any(|(name, other)| name != service && has_public(other))
    }

    /// Whether a TCP route to a port of an app is one of its addresses.
    #[must_use]
    pub fn has_tcp(app: &App, port: u16) -> bool {
        Address::published(app).iter().any(|address| matches!(address, Address::Tcp { target, .. } if *target == port))
    }

    /// Record that the app has this route. The record must be written together with the route.
    pub fn add_to(self, app: &mut App) {
        Address::record(app, &(&Address::published(app) | &[self].into()));
    }

    /// Record that the app does not have this route.
    pub fn remove_from(self, app: &mut App) {
        Address::record(app, &(&Address::published(app) - &[self].into()));
    }

    fn record(app: &mut App, all: &BTreeSet<Address>) {
        app.meta.insert(META_PUBLISHED.into(), Vec::from_iter(all.iter().map(ToString::to_string)).join(" "));
    }
}

/// The port that serves HTTP: the first that says so or may do so, with public ports first.
pub(super) fn http_port(service: &ComposeService) -> Option<&ComposePort> {
    let is_http = |port: &&ComposePort| match port.app_protocol.as_deref() {
        Some(protocol) => protocol.eq_ignore_ascii_case("http"),
        // 5678 is a debugger's port, unless it is the only one.
        None => !NOT_HTTP.contains(&port.target) || (port.target == 5678 && service.ports.len() == 1),
    };
    service.ports.iter().filter(is_http).min_by_key(|port| (port.is_private, port.app_protocol.is_none()))
}

/// The routes of a service. Adds a note for each port.
pub(super) fn addresses(service: &ComposeService, app: &str, notes: &mut Vec<String>) -> BTreeSet<Address> {
    let http = http_port(service).map(|port| port.target);
    let mut seen = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    let (private, public): (Vec<_>, Vec<_>) = service.ports.iter().partition(|port| port.is_private);
    for ComposePort { target, published, is_private, .. } in
        public.into_iter().chain(private).filter(|port| seen.insert(port.target))
    {
        let outcome = match (is_private, http == Some(*target), published) {
            (true, true, _) => format!(
                "is bound to a loopback address and gets no route; to add one: slipway route add DOMAIN --app {app}"
            ),
            (true, false, _) => "is bound to a loopback address and gets no route".into(),
            (false, true, _) if service.settings.url == Some(false) => "is taken to be HTTP".into(),
            (false, true, _) => "is taken to be HTTP and gets the app's URL".into(),
            (false, false, Some(port)) => {
                format!("gets a public TCP route, on port {port} if that is free and your role may choose it")
            }
            (false, false, None) => "gets a public TCP route on a free port".into(),
        };
        notes.push(format!("port {target} {outcome}"));
        let tcp = Address::Tcp { target: *target, published: published.unwrap_or(0) };
        addresses.extend((!is_private).then_some(if http == Some(*target) { Address::Url } else { tcp }));
    }
    match service.settings.url {
        Some(true) => addresses.insert(Address::Url),
        Some(false) => addresses.remove(&Address::Url),
        None => false,
    };
    addresses
}

/// The main port that the file gives a service.
pub(super) fn declared(service: &ComposeService) -> Option<u16> {
    http_port(service).or(service.ports.first()).map(|port| port.target).or(service.expose.first().copied())
}

/// The port of the service in discovery, with its check, and whether that check is optional.
pub(super) fn checked_port(service: &ComposeService, image: Option<&Image>) -> (Port, bool) {
    let http = http_port(service);
    let declared = declared(service);
    let of_image = image.and_then(|image| image.ports.first().copied());
    let tcp = |start_timeout_ms| HealthCheck { start_timeout_ms, ..HealthCheck::new(CheckKind::Tcp) };
    let (check, is_optional) = match command_check(&service.healthcheck, image) {
        Some(check) => (check, false),
        None if http.is_some_and(|port| !port.is_private) => (tcp(START_MS), false),
        None if declared.is_some() => (tcp(DECLARED_PORT_WAIT_MS), true),
        None if of_image.is_some() => (tcp(IMAGE_PORT_WAIT_MS), true),
        None => (tcp(if service.depends_on.is_empty() { NO_PORT_WAIT_MS } else { TASK_WAIT_MS }), true),
    };
    let port = declared.or(of_image).unwrap_or(UNUSED_PORT);
    (Port { port, proto: "tcp".into(), host_port: None, check: Some(check) }, is_optional)
}

/// The service's `healthcheck` over that of its image. The start timeout is the time after which Docker would call it unhealthy.
pub(super) fn command_check(own: &ImageHealthcheck, image: Option<&Image>) -> Option<HealthCheck> {
    let inherited = image.and_then(|image| image.healthcheck.clone()).unwrap_or_default();
    let test = if own.test.is_empty() { &inherited.test } else { &own.test };
    let args = match test.split_first()? {
        (form, args) if form == "CMD" => args.to_vec(),
        (form, line) if form == "CMD-SHELL" => {
            let shell = image.map(|image| image.shell.clone()).filter(|shell| !shell.is_empty());
            [shell.unwrap_or_else(|| ["/bin/sh", "-c"].map(String::from).into()), [line.join(" ")].into()].concat()
        }
        _ => return None,
    };
    let first = |values: [u64; 3]| values.into_iter().find(|value| *value > 0).unwrap_or(0);
    let interval_ms = first([own.interval_ms, inherited.interval_ms, INTERVAL_MS]);
    let threshold = [own.retries, inherited.retries].into_iter().find(|count| *count > 0).unwrap_or(RETRIES);
    let start_period_ms = first([own.start_period_ms, inherited.start_period_ms, 0]);
    let default = HealthCheck::new(CheckKind::Exec { args });
    let retries_ms = interval_ms.saturating_mul(threshold.into()).min(START_MS);
    Some(HealthCheck {
        interval_ms,
        timeout_ms: first([own.timeout_ms, inherited.timeout_ms, INTERVAL_MS]),
        threshold,
        start_timeout_ms: start_period_ms.saturating_add(retries_ms).max(default.start_timeout_ms),
        ..default
    })
}
