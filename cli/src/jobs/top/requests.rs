//! `top --by`: an app's requests by path or by client, ranked by their total time.

use std::time::Duration;

use anyhow::Result;
use api::breakdown::{Grouping, RequestBreakdown, RequestGroup};
use api::controller as endpoints;
use clap::Args;
use os::clock::WallTime;
use types::{ApiError, Code, units};

use crate::jobs::metrics::latency;
use crate::support::context::Context;
use crate::support::term::{self, Format};

const SINCE_DEFAULT_S: u32 = 3_600;

#[derive(Debug, Args)]
#[group(id = "requests", conflicts_with = "all")]
pub(super) struct Options {
    /// Show the app's requests by path or by client instead, ranked by their total time
    #[arg(long, value_name = "KEY", value_parser = ["path", "client"])]
    by: Option<String>,
    /// Period of those requests, such as 15m, 6h or 7d; default: 1h
    #[arg(long, value_name = "DURATION", value_parser = period)]
    since: Option<u32>,
    /// Number of paths or clients, at most 500; default: 20
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: Option<u16>,
}

impl Options {
    pub(super) fn is_given(&self) -> bool {
        self.by.is_some() || self.since.is_some() || self.limit.is_some()
    }
}

fn period(text: &str) -> Result<u32, String> {
    match units::seconds(text) {
        Ok(0) => Err("must be at least 1s".to_owned()),
        Ok(seconds) => Ok(seconds),
        Err(error) => Err(error.to_string()),
    }
}

pub(super) fn show(context: &Context, options: &Options) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let range_s = options.since.unwrap_or(SINCE_DEFAULT_S);
    let range = range_s.to_string();
    let limit = options.limit.map(|limit| limit.to_string());
    let mut query = vec![("range", range.as_str())];
    query.extend(options.by.as_deref().map(|by| ("by", by)));
    query.extend(limit.as_deref().map(|limit| ("limit", limit)));
    let breakdown = controller.call_query(&endpoints::REQUEST_BREAKDOWN, &[app.id.as_str()], &query, &())?;
    if context.format == Format::Json {
        return term::json(&breakdown);
    }
    if let Some(first_ms) = breakdown.first_ms {
        let first = WallTime::from_unix_millis(first_ms).to_string().replace('T', " ");
        term::out(&format!("Requests to {} since {first:.19} UTC", app.name));
        let key = if breakdown.by == Grouping::Path { "PATH" } else { "CLIENT" };
        term::table(&[key, "REQUESTS", "4XX", "5XX", "P50", "P95", "MAX", "TIME", "SHARE"], &rows(&breakdown));
    } else if !breakdown.missing.is_empty() {
        let hosts = Vec::from_iter(breakdown.missing.iter().map(ToString::to_string)).join(", ");
        let error = ApiError::retryable(Code::Unavailable, format!("the request logs of {hosts} could not be read"));
        return Err(error
            .hint("try a shorter period with --since; `slipway status` shows whether the hosts are up")
            .into());
    } else {
        let period = term::duration(Duration::from_secs(range_s.into()));
        term::note(&format!(
            "no request to {} was logged in the last {period}; one that hangs is logged when it ends, and --since looks further back",
            app.name
        ));
    }
    for note in notes(&breakdown) {
        term::note(&note);
    }
    Ok(())
}

fn rows(breakdown: &RequestBreakdown) -> Vec<Vec<String>> {
    let mut rows = Vec::from_iter(breakdown.groups.iter().map(|group| row(&group.name, group)));
    rows.extend(breakdown.other.iter().map(|other| row("(other)", other)));
    rows.push(row("(all)", &breakdown.total));
    rows
}

fn row(name: &str, group: &RequestGroup) -> Vec<String> {
    let duration = |micros: Option<u64>| micros.map_or_else(|| "-".to_owned(), latency);
    vec![
        name.to_owned(),
        group.requests.to_string(),
        group.client_errors.to_string(),
        group.errors.to_string(),
        duration(group.latency_p50_us),
        duration(group.latency_p95_us),
        duration(group.latency_max_us),
        latency(group.time_us),
        format!("{}.{}%", group.time_permille / 10, group.time_permille % 10),
    ]
}

/// The reasons why the figures are not exact.
fn notes(breakdown: &RequestBreakdown) -> Vec<String> {
    let mut notes = Vec::new();
    if breakdown.sampled {
        notes.push("only a sample of some requests was logged, so these figures are estimates".to_owned());
    }
    for route in &breakdown.unlogged_routes {
        notes.push(format!("{route} logs only failed requests; `slipway route update {route} log=10%` logs a sample"));
    }
    for host in &breakdown.missing {
        notes.push(format!("{host} did not respond: its part is missing here"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use api::breakdown::{LoggedRequest, Table};

    use super::*;

    #[test]
    fn rows_end_with_the_other_groups_and_the_sum() {
        let mut table = Table::default();
        for (path, status, duration_us) in [("/a", 500, Some(1_500_000)), ("/b", 404, Some(500_000)), ("/c", 101, None)]
        {
            table.count(path.to_owned(), &LoggedRequest { time_ms: 1, status, duration_us, weight_milli: 2_000 });
        }
        let breakdown = table.rank(2);
        let expected = [
            "/a|2|0|2|1.4 s|1.4 s|1.5 s|3.0 s|75.0%",
            "/b|2|2|0|499 ms|499 ms|500 ms|1.0 s|25.0%",
            "(other)|2|0|0|-|-|-|0 ms|0.0%",
            "(all)|6|2|2|499 ms|1.4 s|1.5 s|4.0 s|100.0%",
        ];
        assert_eq!(Vec::from_iter(rows(&breakdown).iter().map(|row| row.join("|"))), expected);
        assert!(notes(&breakdown)[0].contains("estimates"));
    }
}
