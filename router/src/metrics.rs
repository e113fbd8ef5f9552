//! Per-worker counters, and their aggregation into Prometheus metrics.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use metrics::{Labels, Writer};
use router_core::{BackendState, RoutingState};
use serde::Serialize;
use stdx::Instant;
use types::traffic::{BUCKETS_US, Tally};
use types::{RouteId, ServiceName};

/// Counters that belong to no route or backend.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// Every request, also those that have found no route.
    pub(crate) all: Tally,
    /// Downstream connections accepted, and open now.
    pub(crate) accepted: u64,
    pub(crate) open: usize,
    /// Connections closed or rejected for lack of capacity.
    pub(crate) shed: u64,
    /// HTTP/2 connections closed for a protocol violation or a flood.
    pub(crate) h2_refused: u64,
    /// Connections made to backends.
    pub(crate) connects: u64,
    /// Requests sent on a connection that had carried others.
    pub(crate) reused: u64,
    /// Backends that refused a connection or took too long.
    pub(crate) refusals: u64,
    /// Access log lines dropped because the log queue was full.
    pub(crate) log_lost: u64,
}

/// A backend as one or all workers see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackendView {
    /// The instance's service.
    pub service: ServiceName,
    /// The instance's id.
    pub instance: String,
    /// The instance's address.
    pub address: SocketAddr,
    /// `up`, `draining` or `gone`.
    pub state: &'static str,
    /// Whether a worker has ejected the backend for refused connections or repeated failures.
    pub ejected: bool,
    /// Requests in flight.
    pub in_flight: u64,
    /// Total requests assigned.
    pub requests: u64,
    /// The number of refused connections since the last successful one.
    pub refusals: u32,
    /// Statistics of completed requests.
    pub tally: Tally,
}

/// All that one worker has counted, or several.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub(crate) all: Tally,
    numbers: BTreeMap<&'static str, u64>,
    /// Those that have carried something, with their names.
    pub(crate) routes: BTreeMap<RouteId, (String, Tally)>,
    pub(crate) backends: BTreeMap<(ServiceName, String, SocketAddr), BackendView>,
}

impl Survey {
    pub(crate) fn of(now: Instant, routing: &RoutingState, counts: &Counts) -> Survey {
        let numbers = [
            ("connections_accepted_total", counts.accepted),
            ("connections_open", counts.open as u64),
            ("connections_shed_total", counts.shed),
            ("connections_h2_refused_total", counts.h2_refused),
            ("upstream_connects_total", counts.connects),
            ("upstream_reused_total", counts.reused),
            ("upstream_refusals_total", counts.refusals),
            ("log_lines_lost_total", counts.log_lost),
        ];
        let used = routing.routes().filter(|entry| entry.tally.borrow().requests() > 0);
        let routes =
            used.map(|entry| (entry.route().id.clone(), (entry.route().to_string(), entry.tally.borrow().clone())));
        let views = routing.backends().map(|(_, backend)| BackendView {
            service: backend.service.clone(),
            instance: backend.instance.clone(),
            address: backend.addr,
            state: match backend.state {
                BackendState::Up => "up",
                BackendState::Draining(_) => "draining",
                BackendState::Gone => "gone",
            },
            ejected: !backend.is_healthy(now),
            in_flight: backend.in_flight,
            requests: backend.requests,
            refusals: backend.refusals,
            tally: backend.tally.clone(),
        });
        let backends = views.map(|view| ((view.service.clone(), view.instance.clone(), view.address), view));
        Survey {
            all: counts.all.clone(),
            numbers: numbers.into(),
            routes: routes.collect(),
            backends: backends.collect(),
        }
    }

    pub(crate) fn with(mut self, other: Survey) -> Survey {
        self.all.add(&other.all);
        other.numbers.into_iter().for_each(|(name, number)| *self.numbers.entry(name).or_default() += number);
        for (id, route) in other.routes {
            self.routes.entry(id).and_modify(|(_, tally)| tally.add(&route.1)).or_insert(route);
        }
        for (key, view) in other.backends {
            let add = |known: &mut BackendView| {
                known.ejected |= view.ejected;
                known.in_flight += view.in_flight;
                known.requests += view.requests;
                known.refusals = known.refusals.max(view.refusals);
                known.tally.add(&view.tally);
            };
            self.backends.entry(key).and_modify(add).or_insert(view);
        }
        self
    }

    /// As Prometheus reads it, for a router with so many routes.
    pub(crate) fn render(&self, routes: usize) -> String {
        let mut out = Writer::new("slipway_router");
        let sizes = [("routes", routes as u64), ("backends", self.backends.len() as u64)];
        for (name, number) in self.numbers.clone().into_iter().chain(sizes) {
            out.family(name, [(Labels::NONE, number)]);
        }
        tallies(&mut out, "", &[(Labels::NONE, &self.all)]);
        let routes = self.routes.values().map(|(name, tally)| (Labels::NONE.with("route", name), tally));
        tallies(&mut out, "route_", &routes.collect::<Vec<_>>());
        let labels = |view: &BackendView| Labels::NONE.with("service", &view.service).with("backend", &view.instance);
        let backends = || self.backends.values().filter(|view| view.state != "gone");
        tallies(&mut out, "backend_", &backends().map(|view| (labels(view), &view.tally)).collect::<Vec<_>>());
        out.family("backend_in_flight", backends().map(|view| (labels(view), view.in_flight)));
        out.family("backend_ejected", backends().map(|view| (labels(view), view.ejected.into())));
        out.finish()
    }
}

fn tallies(out: &mut Writer, of: &str, all: &[(Labels, &Tally)]) {
    let statuses = all.iter().flat_map(|(labels, tally)| {
        let labels = |status: &u16| labels.with("class", format_args!("{}xx", status / 100)).with("status", status);
        tally.statuses.iter().map(move |(status, count)| (labels(status), *count))
    });
    out.family(&format!("{of}requests_total"), statuses);
    let each = |value: fn(&Tally) -> u64| all.iter().map(move |(labels, tally)| (labels.clone(), value(tally)));
    out.family(&format!("{of}sent_bytes_total"), each(|tally| tally.bytes_out));
    out.family(&format!("{of}received_bytes_total"), each(|tally| tally.bytes_in));
    let series = all.iter().map(|(labels, tally)| (labels, &tally.durations[..], tally.total_us));
    out.histogram(&format!("{of}request_seconds"), &BUCKETS_US, series);
}
