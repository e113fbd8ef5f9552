//! Keeps snapshots of `pg_stat_statements` on the primary's volume, and lists the slow statements of a recent period.
//!
//! A snapshot is a file named `ORIGIN-TIME`, both in Unix seconds. The origin identifies the counters, which a crash or a
//! restore resets, and a failover replaces. Each line has a query ID and three counters, and no text.

use std::fmt::Write as _;
use std::path::PathBuf;

use api::controller::Rows;
use os::clock::WallTime;
use os::file::Durability;
use pg_appliance_core::statements::{self, Counters, SNAPSHOT_INTERVAL_S, Snapshot};

use super::server::Server;
use crate::error::{Result, Tried as _};
use crate::figures::{columns, number};
use crate::site::Site;

/// Maximum statements in the list, as in that of all time.
const STATEMENTS_MAX: usize = 20;

const OF_APP: &str = "join pg_database on oid = dbid where datname = 'app' and queryid is not null";

fn dir(site: &Site) -> PathBuf {
    site.options.volume.join("statements")
}

fn now_s() -> u64 {
    os::clock::wall().unix_millis() / 1_000
}

/// The time from which this server has counted as the primary, in Unix seconds.
fn counted_since_s(server: &mut Server) -> Result<u64> {
    let [reset_s] =
        server.row("select extract(epoch from stats_reset)::bigint from slipway.pg_stat_statements_info")?;
    Ok(number::<u64>(&reset_s)?.max(super::health::promoted_s(server)?))
}

fn current(server: &mut Server) -> Result<Snapshot> {
    let sql = format!(
        "select queryid, sum(calls), (sum(total_exec_time) * 1000)::bigint, sum(rows) \
         from slipway.pg_stat_statements(false) {OF_APP} group by 1"
    );
    parse(server.query(&sql)?.rows)
}

fn parse(rows: Vec<Vec<String>>) -> Result<Snapshot> {
    let mut snapshot = Snapshot::new();
    for row in rows {
        let [id, calls, micros, rows] = columns(row)?;
        snapshot
            .insert(number(&id)?, Counters { calls: number(&calls)?, micros: number(&micros)?, rows: number(&rows)? });
    }
    Ok(snapshot)
}

/// The counters' origin and the time of each stored snapshot, in ascending order.
fn stored(site: &Site) -> Vec<(u64, u64)> {
    let parse_name = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (origin_s, time_s) = name.split_once('-')?;
        Some((origin_s.parse().ok()?, time_s.parse().ok()?))
    };
    let mut all = Vec::from_iter(std::fs::read_dir(dir(site)).into_iter().flatten().flatten().filter_map(parse_name));
    all.sort_unstable();
    all
}

fn times_of(stored: &[(u64, u64)], origin_s: u64) -> Vec<u64> {
    Vec::from_iter(stored.iter().filter(|(origin, _)| *origin == origin_s).map(|(_, time_s)| *time_s))
}

fn file(site: &Site, origin_s: u64, time_s: u64) -> PathBuf {
    dir(site).join(format!("{origin_s}-{time_s}"))
}

/// Store a snapshot if one is due, and remove those that no period needs.
pub(super) fn record(site: &Site, server: &mut Server) -> Result<()> {
    let origin_s = counted_since_s(server)?;
    let stored = stored(site);
    let times_s = times_of(&stored, origin_s);
    let now_s = now_s();
    if times_s.iter().any(|time_s| now_s.abs_diff(*time_s) < SNAPSHOT_INTERVAL_S) {
        return Ok(());
    }
    let expired = statements::expired(&times_s, now_s);
    for (origin, time_s) in stored {
        if origin != origin_s || time_s > now_s || expired.contains(&time_s) {
            os::file::remove_if_exists(&file(site, origin, time_s))?;
        }
    }
    let mut text = String::new();
    for (id, Counters { calls, micros, rows }) in current(server)? {
        let _ = writeln!(text, "{id} {calls} {micros} {rows}");
    }
    os::file::make_dir(&dir(site), 0o700)?;
    Ok(os::file::replace(&file(site, origin_s, now_s), text.as_bytes(), 0o600, Durability::Atomic)?)
}

/// The statements with the most time in the last `period_s` seconds. The column `since` has the start that they really cover.
pub(super) fn slow(site: &Site, server: &mut Server, period_s: u64) -> Result<Rows> {
    let origin_s = counted_since_s(server)?;
    let start_s = now_s().saturating_sub(period_s);
    let mut since_s = origin_s;
    let mut earlier = Snapshot::new();
    if let Some(time_s) = statements::baseline(&times_of(&stored(site), origin_s), start_s) {
        let text = std::fs::read_to_string(file(site, origin_s, time_s)).tried("read a snapshot of the statements")?;
        earlier = parse(Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split(' ').map(str::to_owned)))))?;
        since_s = time_s;
    }
    let mut slowest = statements::between(&earlier, &current(server)?);
    slowest.truncate(STATEMENTS_MAX);
    let ids = Vec::from_iter(slowest.iter().map(|(id, _)| id.to_string())).join(",");
    let texts = server.query(&format!(
        "select queryid, left(regexp_replace(min(query), '\\s+', ' ', 'g'), 200) from slipway.pg_stat_statements \
         {OF_APP} and queryid = any ('{{{ids}}}') group by 1"
    ))?;
    let since = WallTime::from_unix_millis(since_s * 1_000).to_string();
    let row = |(id, Counters { calls, micros, rows }): (i64, Counters)| {
        let query = texts.values(&id.to_string()).next().unwrap_or_default().to_owned();
        let mean_micros = micros / calls;
        let mean_ms = format!("{}.{:02}", mean_micros / 1_000, mean_micros % 1_000 / 10);
        vec![(micros / 1_000).to_string(), calls.to_string(), mean_ms, rows.to_string(), query, since.clone()]
    };
    Ok(Rows {
        columns: ["total_ms", "calls", "mean_ms", "rows", "query", "since"].map(str::to_owned).into(),
        rows: slowest.into_iter().map(row).collect(),
    })
}
