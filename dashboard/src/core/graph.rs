//! Turns a history of metrics into the paths and labels of SVG graphs.

use std::fmt::Write as _;

use api::metrics::{MetricsHistory, MetricsPoint};
use serde::Serialize;
use types::units::format_size;

use super::format::thousandths;

/// The size of the coordinate system, which the page stretches.
const WIDTH: u64 = 1_000;
const HEIGHT: u64 = 100;

/// One graph.
#[derive(Debug, Serialize)]
pub(crate) struct Graph {
    title: &'static str,
    /// The latest and the highest value, with their unit.
    latest: String,
    peak: String,
    /// Whether any value is a reason to look closer.
    is_alarming: bool,
    line: String,
    area: String,
}

/// A release on the time axis.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Marker {
    /// The position, in percent of the width.
    percent: u64,
    /// Empty if it would overlap that of a later marker.
    label: String,
}

type Measure = (&'static str, fn(&MetricsPoint) -> Option<u64>, fn(u64) -> String);

const MEASURES: [Measure; 5] = [
    ("Requests", |point| per_minute(point.requests, point), |rate| format!("{}/min", thousandths(rate))),
    ("Errors (5xx)", |point| per_minute(point.errors, point), |rate| format!("{}/min", thousandths(rate))),
    ("Latency (p95)", |point| point.latency_p95_us, |micros| format!("{} ms", thousandths(micros))),
    ("CPU", |point| Some(point.cpu_milli), |milli| format!("{} cores", thousandths(milli))),
    ("Memory", |point| Some(point.memory_bytes), format_size),
];

/// A rate in thousandths.
fn per_minute(count: u64, point: &MetricsPoint) -> Option<u64> {
    count.saturating_mul(60_000_000).checked_div(point.recorded_ms)
}

/// `value` of `whole`, as a share of `size`.
fn scaled(value: u64, whole: u64, size: u64) -> u64 {
    u64::try_from(u128::from(value.min(whole)) * u128::from(size) / u128::from(whole.max(1))).unwrap_or(size)
}

fn position(history: &MetricsHistory, time_ms: u64, size: u64) -> u64 {
    scaled(time_ms.saturating_sub(history.from_ms), history.until_ms.saturating_sub(history.from_ms), size)
}

pub(crate) fn graphs(history: &MetricsHistory) -> Vec<Graph> {
    MEASURES.iter().map(|measure| graph(history, measure)).collect()
}

/// Each value is level for the length of its step. Steps without a value are gaps.
fn graph(history: &MetricsHistory, (title, read, show): &Measure) -> Graph {
    let step_ms = history.step_s * 1_000;
    let values = Vec::from_iter(history.points.iter().filter_map(|point| Some((point.time_ms, read(point)?))));
    let peak = values.iter().map(|(_, value)| *value).max();
    let mut line = String::new();
    let mut area = String::new();
    for run in values.chunk_by(|before, after| after.0 == before.0 + step_ms) {
        let start = position(history, run[0].0, WIDTH);
        let mut path = String::new();
        for (time_ms, value) in run {
            let y = HEIGHT - scaled(*value, peak.unwrap_or(0), HEIGHT - 4);
            let _ = write!(path, "V{y}H{}", position(history, time_ms + step_ms, WIDTH));
        }
        let _ = write!(line, "M{start} {}", &path[1..]);
        let _ = write!(area, "M{start} {HEIGHT}{path}V{HEIGHT}Z");
    }
    let is_recent = |time_ms: u64| time_ms + 2 * step_ms >= history.until_ms;
    let latest = values.last().filter(|(time_ms, _)| is_recent(*time_ms)).map(|(_, value)| *value);
    let [latest, peak_text] = [latest, peak].map(|value| value.map_or_else(String::new, show));
    Graph { title, latest, peak: peak_text, is_alarming: title.starts_with("Errors") && peak > Some(0), line, area }
}

/// The markers of those releases that lie in the history. `releases` has their times and versions, newest first.
pub(crate) fn markers(history: &MetricsHistory, releases: impl Iterator<Item = (u64, u64)>) -> Vec<Marker> {
    let mut labelled = u64::MAX;
    let marker = |(time_ms, version)| {
        let percent = position(history, time_ms, 100);
        let has_space = percent + 10 <= labelled;
        labelled = if has_space { percent } else { labelled };
        Marker { percent, label: if has_space { format!("v{version}") } else { String::new() } }
    };
    releases.filter(|(time_ms, _)| (history.from_ms..history.until_ms).contains(time_ms)).map(marker).collect()
}

/// The bars of a small traffic graph, 20 units high and 4 for each step: those of all requests, and of the errors among them.
pub(crate) fn bars(traffic: &[(u64, u64)]) -> [String; 2] {
    let peak = traffic.iter().map(|(requests, _)| *requests).max().unwrap_or(0);
    [|step: &(u64, u64)| step.0, |step: &(u64, u64)| step.1].map(|read| {
        let steps = traffic.iter().map(read).enumerate().filter(|(_, count)| *count > 0);
        steps.map(|(at, count)| format!("M{} 20v-{}h3V20Z", at * 4, scaled(count, peak, 20).max(2))).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(requests: &[(u64, u64)]) -> MetricsHistory {
        let point = |&(minute, requests): &(u64, u64)| MetricsPoint {
            time_ms: minute * 60_000,
            recorded_ms: 30_000,
            requests,
            ..MetricsPoint::default()
        };
        let points = requests.iter().map(point).collect();
        MetricsHistory { from_ms: 0, until_ms: 600_000, step_s: 60, points, missing: Vec::new() }
    }

    #[test]
    fn missing_steps_are_gaps_and_old_values_are_not_the_latest() {
        let graph = graphs(&history(&[(0, 0), (1, 10), (5, 5)])).remove(0);
        assert_eq!(graph.line, "M0 100H100V4H200M500 52H600");
        assert_eq!((graph.latest.as_str(), graph.peak.as_str()), ("", "20/min"));
        assert_eq!(graphs(&history(&[(9, u64::MAX)]))[0].line, "M900 4H1000");
        assert!(graphs(&history(&[])).iter().all(|graph| graph.line.is_empty() && graph.peak.is_empty()));
    }

    #[test]
    fn close_releases_share_one_label() {
        let markers = markers(&history(&[]), [(700_000, 4), (300_000, 3), (290_000, 2), (6_000, 1)].into_iter());
        let found = Vec::from_iter(markers.iter().map(|marker| (marker.percent, marker.label.as_str())));
        assert_eq!(found, [(50, "v3"), (48, ""), (1, "v1")]);
    }

    #[test]
    fn single_error_is_visible_beside_many_requests() {
        assert_eq!(bars(&[(0, 0), (1_000, 1)]), ["M4 20v-20h3V20Z", "M4 20v-2h3V20Z"]);
    }
}
