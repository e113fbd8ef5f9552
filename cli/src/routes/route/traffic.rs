//! `route top` and `route watch`: live traffic of routes.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::Result;
use api::controller as endpoints;
use rpc::Client;
use types::Fault;
use types::app::App;
use types::route::Route;
use types::traffic::{Access, Tally};
use types::units::format_size;

use crate::jobs::metrics::latency;
use crate::jobs::top::{CLEAR, LOOK};
use crate::support::context::Context;
use crate::support::term::{self, Format};

pub(super) fn top(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let (id, is_live) = ([app.id.as_str()], std::io::stdout().is_terminal());
    let look = || controller.call(&endpoints::TRAFFIC, &id, &()).map(|traffic| (os::clock::now(), traffic));
    let mut last = look()?;
    if context.format == Format::Json {
        return term::json(&last.1);
    }
    loop {
        os::clock::pause(LOOK);
        let ((then, before), (now, traffic)) = (std::mem::replace(&mut last, look()?), &last);
        anyhow::ensure!(traffic.routers > 0, Fault::Unavailable.error("no router answers"));
        // All that one more router has ever carried would count as of this moment.
        if traffic.routers != before.routers {
            continue;
        }
        let since = |route: Route| {
            let [mut tally, earlier] =
                [traffic, &before].map(|one| one.routes.get(&route.id).cloned().unwrap_or_default());
            let all = tally.requests();
            tally.subtract(&earlier);
            (std::cmp::Reverse(tally.requests()), row(&route, &tally, all, now.since(then)))
        };
        let mut rows: Vec<_> = controller.call(&endpoints::ROUTES, &id, &())?.into_iter().map(since).collect();
        rows.sort();
        if is_live {
            term::out_bytes(CLEAR.as_bytes());
        }
        let head = ["ROUTE", "REQ/S", "4XX/S", "5XX/S", "P50", "P99", "IN/S", "OUT/S", "REQUESTS"];
        term::table(&head, &rows.into_iter().map(|(_, row)| row).collect::<Vec<_>>());
        if !is_live {
            return Ok(());
        }
    }
}

fn row(route: &Route, tally: &Tally, all: u64, span: Duration) -> Vec<String> {
    let each_second = |count: u64| count * 1000 / u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
    let rate = |statuses: std::ops::Range<u16>| {
        let tenths = each_second(10 * tally.statuses.range(statuses).map(|(_, count)| count).sum::<u64>());
        format!("{}.{}", tenths / 10, tenths % 10)
    };
    let [p50, p99] = [50, 99].map(|percent| match tally.percentile_us(percent) {
        // Scripts split the row at spaces.
        Some(micros) => latency(micros).replace(' ', ""),
        None => "-".to_owned(),
    });
    let [bytes_in, bytes_out] = [tally.bytes_in, tally.bytes_out].map(|bytes| format_size(each_second(bytes)));
    vec![
        route.to_string(),
        rate(0..1000),
        rate(400..500),
        rate(500..600),
        p50,
        p99,
        bytes_in,
        bytes_out,
        all.to_string(),
    ]
}

pub(super) fn watch(
    context: &Context,
    controller: Client,
    app: &App,
    route: &Route,
    count: Option<usize>,
) -> Result<()> {
    let (controller, mut left) = (controller.timeout(None), count.unwrap_or(usize::MAX));
    term::note(&format!("requests of {route}, as they end; Ctrl-C stops"));
    // A stream ends when a router is replaced.
    while left > 0 {
        let id = [app.id.as_str(), route.kind.as_str(), route.id.as_str()];
        for access in controller.lines(&endpoints::ROUTE_REQUESTS, &id, &[], &())?.take(left) {
            match context.format {
                Format::Json => term::out_verbatim(&serde_json::to_string(&access?)?),
                Format::Table => term::out(&line(access?)),
            }
            left -= 1;
        }
    }
    Ok(())
}

fn line(
    Access { time, client, method, host, path, status, service_ms, bytes, request_id, code, .. }: Access,
) -> String {
    let code = code.map_or(String::new(), |code| format!(" {code}"));
    format!(
        "{time} {client} {method} {host}{path} {status}{code} {service_ms:.1}ms {} {request_id}",
        format_size(bytes)
    )
}
