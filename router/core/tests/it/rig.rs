//! A session with both its peers played by a script.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use router_core::session::{Carrier, Proto};
use router_core::{
    BackendState, Balance, BufferPool, Change, Choice, Connection, Due, Effect, Ends, Event, Instance, Peer,
    RoutingState, Session, Settings, Side, Unroutable,
};
use stdx::{Instant, Machine, Rng};
use types::route::{Policy, Route};
use types::{RouteId, ServiceName};

pub(crate) fn backends(count: u16) -> Vec<Choice> {
    let (mut balance, addr) = (Balance::new(), SocketAddr::from(([127, 0, 0, 1], 1)));
    for number in 1..=count {
        balance.put(&Instance::up(ServiceName::parse("web").unwrap(), format!("i{number}"), addr), BackendState::Up);
    }
    balance.iter().map(|(backend, _)| Choice { backend, addr, mark: 0 }).collect()
}

/// One with a route for every host.
pub(crate) fn routing() -> RoutingState {
    hub_with(Policy::default())
}

fn hub_with(policy: Policy) -> RoutingState {
    let mut routing = RoutingState::new(Rng::new(0), Duration::ZERO);
    let route = Route::http(RouteId::parse("all").unwrap(), ServiceName::parse("web").unwrap(), "*");
    routing.apply(Change::route(Route { policy, ..route }), &mut Due::default());
    routing
}

pub(crate) fn session(seed: u64) -> Session {
    session_behind(seed, "10.0.0.0/8")
}

fn session_behind(seed: u64, proxies: &str) -> Session {
    let mut settings = Settings { unix_millis_at_start: 1_700_000_000_000, ..Settings::STANDARD };
    assert!(settings.proxies.add(proxies));
    settings.trusted_headers.push("X-Forwarded-Prefix".to_owned());
    let ends = Ends { client: "192.0.2.7:1".parse().unwrap(), server: "192.0.2.1:80".parse().unwrap() };
    let peer = Peer { ends, port: 80, proto: Proto::Http, carrier: Carrier::Connection };
    Session::new(Arc::new(settings), peer, Rng::new(seed), Instant::START)
}

pub(crate) struct Rig {
    pub(crate) session: Session,
    pub(crate) now: Instant,
    pool: BufferPool,
    routing: RoutingState,
    ids: Vec<Choice>,
    next: usize,
    trace: String,
    client_stalls: bool,
}

impl Rig {
    pub(crate) fn new(seed: u64) -> Rig {
        Rig {
            session: session(seed),
            now: Instant::START,
            pool: BufferPool::new(4),
            routing: routing(),
            ids: backends(8),
            next: 0,
            trace: String::new(),
            client_stalls: false,
        }
    }

    pub(crate) fn take_trace(&mut self) -> String {
        std::mem::take(&mut self.trace)
    }

    pub(crate) fn command(&mut self, line: &str) {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        match (verb, rest) {
            ("client", "is a proxy") => self.session = session_behind(0, "192.0.2.7"),
            ("client", "eof") => self.event(Event::Eof(Side::Down)),
            ("client", "reset") => self.event(Event::Failed(Side::Down)),
            ("client", "stalls") => self.client_stalls = true,
            ("client", "reads") => {
                self.client_stalls = false;
                self.flush();
            }
            ("client", "takes a byte") => self.event(Event::Wrote { side: Side::Down, n: 1 }),
            ("client", text) => self.send(Side::Down, &unescape(text)),
            ("backend", "eof") => self.event(Event::Eof(Side::Up)),
            ("backend", "reset") => self.event(Event::Failed(Side::Up)),
            ("backend", "unwritable") => self.event(Event::Unwritable(Side::Up)),
            ("backend", text) => self.send(Side::Up, &unescape(text)),
            ("open", kind) => {
                let connection = if kind == "reused" { Connection::Reused } else { Connection::Fresh };
                self.choose();
                self.event(Event::Opened(connection));
            }
            ("refuse", _) => {
                self.choose();
                self.event(Event::Refused);
            }
            ("choose", _) => self.choose(),
            ("routes", "none") => self.routing = RoutingState::new(Rng::new(0), Duration::ZERO),
            ("routes", "all") => self.routing = routing(),
            ("routes", "hasty") => {
                self.routing = hub_with(Policy {
                    attempts: Some(2),
                    connect_timeout_ms: Some(1_000),
                    idle_timeout_ms: Some(3_000),
                    ..Policy::default()
                })
            }
            ("no-backend", _) => self.event(Event::Unroutable(Unroutable::NoBackend)),
            ("app-starting", _) => self.event(Event::Unroutable(Unroutable::Starting)),
            ("queued", _) => self.event(Event::Queued),
            ("not-queued", "crowded") => self.event(Event::NotQueued(Unroutable::Crowded)),
            ("not-queued", "starting") => self.event(Event::NotQueued(Unroutable::Starting)),
            ("not-queued", _) => self.event(Event::NotQueued(Unroutable::NoBackend)),
            ("retry", _) => self.event(Event::Retry),
            ("leave", seconds) => self.event(Event::Leave { by: self.in_seconds(seconds) }),
            ("shutdown", seconds) => self.event(Event::Shutdown { by: self.in_seconds(seconds) }),
            ("turn-away", _) => self.event(Event::TurnAway),
            ("shed", _) => self.event(Event::Shed),
            ("wait", seconds) => {
                self.now = self.now.after(Duration::from_secs(seconds.parse().unwrap()));
                self.event(Event::Tick);
            }
            _ => panic!("no such command: {line}"),
        }
    }

    fn in_seconds(&self, text: &str) -> Instant {
        self.now.after(Duration::from_secs(text.parse().unwrap()))
    }

    fn choose(&mut self) {
        self.next += 1;
        self.event(Event::Chosen(self.ids[self.next - 1]));
    }

    fn send(&mut self, side: Side, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let space = self.session.space(side, &mut self.pool);
            if space.is_empty() {
                writeln!(self.trace, "{side:?} not read: {} bytes", bytes.len()).unwrap();
                return;
            }
            let n = space.len().min(bytes.len());
            space[..n].copy_from_slice(&bytes[..n]);
            bytes = &bytes[n..];
            self.event(Event::Filled { side, n });
        }
    }

    fn event(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.session.handle(self.now, event, &mut effects);
        self.flush_up();
        for effect in effects {
            self.flush_down();
            self.note(&effect);
        }
        self.flush();
    }

    fn flush(&mut self) {
        while self.flush_up() || self.flush_down() {}
    }

    fn flush_up(&mut self) -> bool {
        self.flush_side(Side::Up, "> ")
    }

    fn flush_down(&mut self) -> bool {
        !self.client_stalls && self.flush_side(Side::Down, "< ")
    }

    fn flush_side(&mut self, side: Side, mark: &str) -> bool {
        let bytes = self.session.pending(side).concat();
        if bytes.is_empty() {
            return false;
        }
        let text = bytes.escape_ascii().to_string();
        // Long runs tell nothing more by being printed.
        let text = if text.len() > 1200 { format!("{}... {} bytes", &text[..60], bytes.len()) } else { text };
        for line in text.split_inclusive("\\r\\n") {
            writeln!(self.trace, "{mark}{line}").unwrap();
        }
        let mut effects = Vec::new();
        self.session.handle(self.now, Event::Wrote { side, n: bytes.len() }, &mut effects);
        effects.iter().for_each(|effect| self.note(effect));
        true
    }

    fn note(&mut self, effect: &Effect) {
        let text = match effect {
            Effect::Route => return self.event(Event::Routed(self.routing.find(self.session.route_query().unwrap()))),
            Effect::Record(record) => format!(
                "record {} {} {} {} in {} out {} {}{}",
                record.method.as_ref().map_or("-", http1::Method::as_str),
                record.path,
                if record.host.is_empty() { "-" } else { &record.host },
                record.status,
                record.bytes_in,
                record.bytes_out,
                record.code.unwrap_or("-"),
                record.cause.as_ref().map_or(String::new(), |cause| format!(" ({cause})"))
            ),
            other => format!("{other:?}").to_lowercase(),
        };
        writeln!(self.trace, "{text}").unwrap();
    }
}

fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, if c == '\\' { chars.next() } else { None }) {
            ('\\', Some('r')) => bytes.push(b'\r'),
            ('\\', Some('n')) => bytes.push(b'\n'),
            ('\\', Some('x')) => {
                let digits: String = chars.by_ref().take(2).collect();
                bytes.push(u8::from_str_radix(&digits, 16).unwrap());
            }
            // `\*N;` is N times the letter x.
            ('\\', Some('*')) => {
                let count: String = chars.by_ref().take_while(|c| *c != ';').collect();
                bytes.resize(bytes.len() + count.parse::<usize>().unwrap(), b'x');
            }
            (c, _) => bytes.extend(c.to_string().bytes()),
        }
    }
    bytes
}
