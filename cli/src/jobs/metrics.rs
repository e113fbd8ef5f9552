//! `metrics`: graphs of the past CPU, memory, requests, errors and latency of an app, a host or the cluster.

use std::time::Duration;

use anyhow::Result;
use api::controller as endpoints;
use api::metrics::{MetricsHistory, MetricsPoint, RETENTION_S};
use clap::Args;
use os::clock::WallTime;
use types::units::{self, format_size};

use crate::support::context::Context;
use crate::support::term::{self, Format};

/// The width of a graph, which leaves space for the figures in a terminal of 120 columns.
const COLUMNS: u64 = 60;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Debug, Args)]
pub(crate) struct Metrics {
    /// Time to look back, up to 7 days, such as 30m, 6h or 7d
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = span)]
    since: u64,
    /// Time per point, rounded up to the stored resolution; default: fits the graph
    #[arg(long, value_name = "DURATION", value_parser = span)]
    step: Option<u64>,
    /// Show this host instead of an app
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Show the sum of all hosts; the default if no app is selected
    #[arg(short = 'A', long, conflicts_with = "host")]
    all: bool,
}

/// One line of the output.
struct Graph {
    name: &'static str,
    value: fn(&MetricsPoint) -> Option<u64>,
    format: fn(u64) -> String,
}

const GRAPHS: [Graph; 6] = [
    Graph {
        name: "CPU",
        value: |point| Some(point.cpu_milli),
        format: |milli| format!("{} cores", thousandths(milli)),
    },
    Graph { name: "Memory", value: |point| Some(point.memory_bytes), format: format_size },
    Graph { name: "Requests", value: |point| rate(point.requests, point), format: per_second },
    Graph { name: "Errors", value: |point| rate(point.errors, point), format: per_second },
    Graph { name: "Latency p50", value: |point| point.latency_p50_us, format: latency },
    Graph { name: "Latency p99", value: |point| point.latency_p99_us, format: latency },
];

fn span(text: &str) -> Result<u64, String> {
    let seconds = u64::from(units::seconds(text).map_err(|error| error.to_string())?);
    if (1..=RETENTION_S).contains(&seconds) { Ok(seconds) } else { Err("must be from 1s to 7d".to_owned()) }
}

pub(crate) fn metrics(context: &Context, args: &Metrics) -> Result<()> {
    let controller = context.controller()?;
    let range = args.since.to_string();
    let fitting = (context.format != Format::Json).then(|| args.since.div_ceil(COLUMNS));
    let step = args.step.or(fitting).map(|seconds| seconds.to_string());
    let mut query = vec![("range", range.as_str())];
    query.extend(step.as_deref().map(|step| ("step", step)));
    query.extend(args.host.as_deref().map(|host| ("host", host)));
    let (subject, history) = if args.all || args.host.is_some() || context.app_name().is_err() {
        let subject = args.host.as_ref().map_or_else(|| "All hosts".to_owned(), |host| format!("Host {host}"));
        (subject, controller.call_query(&endpoints::CLUSTER_METRICS, &[], &query, &())?)
    } else {
        let app = context.app(&controller)?;
        (format!("App {}", app.name), controller.call_query(&endpoints::APP_METRICS, &[app.id.as_str()], &query, &())?)
    };
    if context.format == Format::Json {
        return term::json(&history);
    }
    for host in &history.missing {
        term::note(&format!("{host} did not respond: its part is missing here"));
    }
    if history.points.is_empty() {
        term::note("nothing was recorded in this time; hosts take a sample every 10 seconds");
        return Ok(());
    }
    let from = WallTime::from_unix_millis(history.from_ms).to_string().replace('T', " ");
    let step = term::duration(Duration::from_secs(history.step_s));
    term::out(&format!("{subject} since {from:.16} UTC, {step} per column"));
    let rows: Vec<Vec<String>> = GRAPHS.iter().map(|graph| row(graph, &history)).collect();
    term::table(&["METRIC", "HISTORY", "LAST", "MAX"], &rows);
    let mut sum = MetricsPoint::default();
    history.points.iter().for_each(|point| sum.add(point));
    term::out(&format!("Requests: {}, with a 5xx status: {}", sum.requests, sum.errors));
    Ok(())
}

/// The name, the bars, the latest value and the highest. A step without a value is a dot, and only zero gets the lowest bar.
fn row(graph: &Graph, history: &MetricsHistory) -> Vec<String> {
    let step_ms = usize::try_from(history.step_s.saturating_mul(1_000)).unwrap_or(usize::MAX).max(1);
    let at = |time_ms: u64| history.points.iter().find(|point| point.time_ms == time_ms).and_then(graph.value);
    let values: Vec<Option<u64>> = (history.from_ms..history.until_ms).step_by(step_ms).map(at).collect();
    let highest = values.iter().flatten().max().copied();
    let bar = |value: &Option<u64>| {
        let level = (u128::from((*value)?) * 7).div_ceil(u128::from(highest?.max(1)));
        BARS.get(usize::try_from(level).ok()?).copied()
    };
    let figure = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), graph.format);
    let bars = values.iter().map(|value| bar(value).unwrap_or('·')).collect();
    vec![graph.name.to_owned(), bars, figure(values.iter().flatten().last().copied()), figure(highest)]
}

/// Thousandths per second, rounded up so that a single error shows.
fn rate(count: u64, point: &MetricsPoint) -> Option<u64> {
    (point.recorded_ms > 0).then(|| count.saturating_mul(1_000_000).div_ceil(point.recorded_ms))
}

/// A number of thousandths, with about three digits.
fn thousandths(milli: u64) -> String {
    match milli {
        0 => "0".to_owned(),
        1..1_000 => format!("0.{milli:03}"),
        1_000..100_000 => format!("{}.{}", milli / 1_000, milli % 1_000 / 100),
        _ => (milli / 1_000).to_string(),
    }
}

fn per_second(milli: u64) -> String {
    format!("{}/s", thousandths(milli))
}

pub(crate) fn latency(micros: u64) -> String {
    match micros {
        0..1_000_000 => format!("{} ms", thousandths(micros)),
        _ => format!("{} s", thousandths(micros / 1_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn graphs_show_gaps_zeros_and_rates_of_partly_recorded_steps() {
        let point = |minute: u64, recorded_ms, requests, latency_p99_us| MetricsPoint {
            time_ms: minute * 60_000,
            recorded_ms,
            requests,
            latency_p99_us,
            ..MetricsPoint::default()
        };
        let points = vec![
            point(1, 60_000, 0, None),
            point(2, 60_000, 1, Some(2_500_000)),
            point(4, 60_000, 8_400, Some(900)),
            point(5, 10_000, 700, Some(12_345)),
        ];
        let history = MetricsHistory { from_ms: 60_000, until_ms: 420_000, step_s: 60, points, missing: Vec::new() };
        let rows = GRAPHS.map(|graph| row(&graph, &history).join("|"));
        assert_eq!(rows[0], "CPU|▁▁·▁▁·|0 cores|0 cores");
        assert_eq!(rows[2], "Requests|▁▂·█▅·|70.0/s|140/s");
        assert_eq!(rows[4], "Latency p50|······|-|-");
        assert_eq!(rows[5], "Latency p99|·█·▂▂·|12.3 ms|2.5 s");
    }

    #[test]
    fn spans_are_within_the_retention() {
        assert_eq!((span("90s"), span("7d")), (Ok(90), Ok(604_800)));
        assert!(["0", "8d", "soon", "-1h"].iter().all(|text| span(text).is_err()));
    }
}
