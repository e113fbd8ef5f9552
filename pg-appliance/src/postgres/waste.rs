//! The rows of a summary about bloated tables and unused indexes.

use api::controller::Rows;
use os::clock::WallTime;
use types::datastore::{LoginAccess, View};

use super::server::{Server, command};
use super::sql::Session;
use super::{APP, health, roles};
use crate::error::{Result, refused};
use crate::figures::number;
use crate::program::Program;
use crate::site::Site;

const UNSCANNED: &str = include_str!("sql/unscanned_indexes.sql");

/// Maximum indexes in a summary.
const INDEXES_MAX: usize = 5;

/// The time without a scan from which an index is likely to be unused, in seconds. It includes weekly jobs.
const UNUSED_S_MIN: u64 = 7 * 24 * 3_600;

/// The indexes that a server has not scanned.
struct Unscanned {
    /// The time from which it has counted, in Unix seconds.
    since_s: u64,
    /// The OID and the description of each, the largest first.
    indexes: Vec<Vec<String>>,
}

impl Unscanned {
    fn parse(mut rows: Rows) -> Result<Unscanned> {
        let since_s = number(rows.values("0").next().unwrap_or_default())?;
        rows.rows.retain(|row| row.len() == 2 && row[0] != "0");
        Ok(Unscanned { since_s, indexes: rows.rows })
    }
}

pub(super) fn rows(site: &Site, server: &mut Server, view: &View) -> Result<Rows> {
    if !server.databases()?.iter().any(|name| name == APP) {
        return Ok(Rows::default());
    }
    let mut session = Session::admin(&server.socket(), APP, &[])?;
    let mut rows = session.query(include_str!("sql/bloat.sql"))?;
    let mut unused = Unscanned::parse(session.query(UNSCANNED)?)?;
    // The former primary's counts may be gone.
    unused.since_s = unused.since_s.max(health::promoted_s(server)?);
    for seat in view.wanted.seats.keys().filter(|seat| **seat != site.options.seat) {
        if unused.indexes.is_empty() {
            break;
        }
        let Ok(standby) = on_standby(site, server, view, *seat) else {
            let text = format!("unused indexes are not listed, because the scans of m{seat} cannot be read");
            rows.rows.extend(Rows::named([("notice", text)]).rows);
            return Ok(rows);
        };
        unused.since_s = unused.since_s.max(standby.since_s);
        unused.indexes.retain(|index| standby.indexes.iter().any(|other| other[0] == index[0]));
    }
    rows.rows.extend(describe(&unused).rows);
    Ok(rows)
}

/// Each server counts its own scans, and readers may use an index only on a standby.
fn on_standby(site: &Site, server: &Server, view: &View, seat: u8) -> Result<Unscanned> {
    let member = view.members.get(&seat).ok_or_else(|| refused("the standby", "it is not running"))?;
    let reader = roles::logins(site, view).into_iter().find(|(_, _, access)| *access == LoginAccess::ReadOnly);
    let (user, password, _) = reader.ok_or_else(|| refused("the standby", "it has no read-only login"))?;
    let connection = format!("host={} user={user} dbname={APP} sslmode=require connect_timeout=2", member.address);
    let mut psql = command(site, &server.dir, "psql");
    psql.args(["-XAt", "--field-separator=\t", "--dbname", &connection, "--command", UNSCANNED]);
    psql.env("PGPASSWORD", password).env("PGOPTIONS", "-c search_path=pg_catalog -c statement_timeout=2s");
    let mut output = Vec::new();
    Program::read(site, &mut psql, &mut output)?;
    let output = String::from_utf8_lossy(&output);
    let rows = output.lines().map(|line| Vec::from_iter(line.splitn(2, '\t').map(str::to_owned))).collect();
    Unscanned::parse(Rows { columns: Vec::new(), rows })
}

fn describe(unused: &Unscanned) -> Rows {
    if unused.indexes.is_empty() {
        return Rows::default();
    }
    let mut rows = Vec::from_iter(unused.indexes.iter().take(INDEXES_MAX).map(|row| ("unused index", row[1].clone())));
    if unused.indexes.len() > INDEXES_MAX {
        rows.push(("unused index", format!("{} smaller ones", unused.indexes.len() - INDEXES_MAX)));
    }
    let since = WallTime::from_unix_millis(unused.since_s * 1_000);
    let advice = if os::clock::wall().since(since).as_secs() >= UNUSED_S_MIN {
        "DROP INDEX CONCURRENTLY removes one"
    } else {
        "wait a week before you drop one, because a failover, a crash or a new member restarts the count"
    };
    rows.push(("notice", format!("no member has scanned those indexes since {since}; {advice}")));
    Rows::named(rows)
}
