//! A standby's replication threads: starting them, watching them, and applying all that they have received.

use std::time::Duration;

use pg_appliance_core::Health;
use pg_appliance_core::backlog::Backlog;
use stdx::Instant;
use types::datastore::{Lsn, View};

use super::gtid::Gtid;
use super::keyless::{self, Progress as Indexed};
use super::link::{Progress, Uplink};
use super::{Server, logs};
use crate::error::{Result, Tried as _, refused};
use crate::peers::REPLICATOR;
use crate::site::Site;

/// Interval between restarts of a thread that has stopped with an error.
const RESTART_EVERY: Duration = Duration::from_secs(1);

/// Consecutive errors, while following the primary itself, after which the copy is replaced.
const ERRORS_MAX: u32 = 2;

/// The errors of an upstream whose log does not continue this copy.
const NOT_IN_LOG: [&str; 2] = ["1236", "1743"];

/// Threads that apply the transactions which the primary committed together.
const APPLIERS: u32 = 4;

/// The backlog at which a search of a table without a key is abandoned for an index.
const INDEX_AFTER: Duration = Duration::from_secs(1);

/// The starts of the applier within one [`drain`]. Each table without a key can take one.
const DRAIN_STARTS_MAX: u32 = 200;

/// The row of `SHOW SLAVE STATUS`.
struct Status(api::controller::Rows);

impl Status {
    fn read(server: &mut Server) -> Result<Status> {
        server.query("show slave status").map(Status)
    }

    fn get(&self, name: &str) -> &str {
        let at = self.0.columns.iter().position(|column| column == name);
        at.and_then(|at| self.0.rows.first()?.get(at)).map_or("", String::as_str)
    }

    fn applies(&self) -> bool {
        self.get("Slave_SQL_Running") == "Yes"
    }

    /// Whether it has stopped receiving until the applier has made room in the relay log.
    fn is_at_limit(&self) -> bool {
        self.get("Slave_IO_State").contains("relay log space")
    }

    /// The time since the primary began the statement that is being applied.
    fn age(&self) -> Duration {
        Duration::from_secs(self.get("Seconds_Behind_Master").parse().unwrap_or(0))
    }

    /// The last complete transaction in the relay log.
    fn received(&self) -> Gtid {
        Gtid::latest(self.get("Gtid_IO_Pos"))
    }
}

/// Wait until the applier has committed `last`. Returns false if it was stopped for a change of indexes, and has to begin again.
fn wait_until_applied(site: &Site, server: &mut Server, last: Gtid) -> Result<bool> {
    let began = os::clock::now();
    let mut has_applied = false;
    site.wait_for("the transactions that it has received to be applied", || {
        let status = Status::read(server)?;
        has_applied = server.position()? >= last;
        if has_applied {
            return Ok(true);
        }
        if !status.applies() {
            if keyless::drop_all(site, server)? {
                return Ok(true);
            }
            // The server's message may have a tenant's values, and is in its log.
            return Err(refused(
                "MariaDB",
                format!("a transaction failed with error {}", status.get("Last_SQL_Errno")),
            ));
        }
        if os::clock::now().since(began) < INDEX_AFTER {
            return Ok(false);
        }
        keyless::start(site, server)
    })?;
    Ok(has_applied)
}

/// Stop receiving, and start to apply what is left. Returns the last complete transaction, unless that is applied already.
fn apply_rest(site: &Site, server: &mut Server) -> Result<Option<Gtid>> {
    let status = Status::read(server)?;
    if status.applies() && status.get("Using_Gtid") == "Slave_Pos" {
        server.execute("stop slave io_thread")?;
        return Ok(Some(Status::read(server)?.received()));
    }
    server.execute("stop slave")?;
    let applied = server.position()?;
    let Some(backlog) = logs::backlog(&site.database(), applied).tried("read the relay log")? else { return Ok(None) };
    log::info!(from:% = applied, to:% = backlog.last; "applying transactions that were received before a stop");
    // The server crashes if it applies in parallel without having connected.
    server.execute("set global slave_parallel_threads = 0")?;
    server.execute(&format!(
        "change master to master_host = 'localhost', master_use_gtid = no, relay_log_file = '{}', relay_log_pos = {}",
        backlog.file, backlog.offset
    ))?;
    server.execute("start slave sql_thread")?;
    Ok(Some(backlog.last))
}

/// Stop receiving, apply every complete transaction in the relay logs, and remove those logs. The uplink must be closed.
pub(super) fn drain(site: &Site, server: &mut Server) -> Result<()> {
    // Dropping the indexes after a failure can lead to building them again, and to the same failure.
    for _ in 0..DRAIN_STARTS_MAX {
        site.wait_for("an index of a table without a key", || Ok(server.indexing.poll()? != Indexed::Running))?;
        let is_drained = match apply_rest(site, server)? {
            Some(last) => wait_until_applied(site, server, last)?,
            None => true,
        };
        if is_drained {
            server.execute("stop slave")?;
            return server.execute("reset slave all").map(drop);
        }
    }
    Err(refused("MariaDB", "the transactions that it has received keep failing"))
}

/// The state of a member that follows an upstream, or waits for one.
#[derive(Debug, Default)]
pub(super) struct Standby {
    upstream: Option<(String, Uplink)>,
    restart_at: Option<Instant>,
    errors: u32,
    backlog: Backlog,
}

impl Standby {
    pub(super) fn start(site: &Site, server: &mut Server, upstream: Option<&str>, epoch: u64) -> Result<Standby> {
        drain(site, server)?;
        let Some(address) = upstream else { return Ok(Standby::default()) };
        let uplink = Uplink::open(site, address, epoch)?;
        server.execute(&format!("set global slave_parallel_threads = {APPLIERS}"))?;
        server.execute(&format!(
            "change master to master_host = '127.0.0.1', master_port = {}, master_user = '{REPLICATOR}', \
             master_password = '{}', master_ssl = 0, master_use_gtid = slave_pos, master_connect_retry = 1, \
             master_heartbeat_period = 1",
            uplink.port,
            site.password(REPLICATOR)
        ))?;
        server.execute("start slave")?;
        Ok(Standby { upstream: Some((address.to_owned(), uplink)), ..Standby::default() })
    }

    pub(super) fn health(&mut self, site: &Site, server: &mut Server, view: &View, generation: u32) -> Result<Health> {
        let replayed = server.position()?;
        let mut health = Health { position: Some(replayed.position()), ..Health::default() };
        let Some((address, uplink)) = &self.upstream else { return Ok(health) };
        let indexed = server.indexing.poll()?;
        let status = Status::read(server)?;
        let now = os::clock::now();
        health.backlog =
            self.backlog.observe(now, Lsn(status.received().sequence), Lsn(replayed.sequence), status.age());
        if server.indexing.searches_after == Some(replayed) && health.backlog >= INDEX_AFTER {
            health.backlog = Duration::MAX;
        }
        // A start of either thread while both are stopped would discard the relay log.
        let receives = status.get("Slave_IO_Running") != "No";
        if indexed == Indexed::Running {
            if !receives {
                return Ok(health);
            }
        } else if status.applies() {
            if receives && health.backlog >= INDEX_AFTER {
                keyless::start(site, server)?;
            }
        } else if (indexed == Indexed::Ended || keyless::drop_all(site, server)?)
            && Status::read(server)?.get("Slave_IO_Running") != "No"
        {
            server.query("start slave sql_thread")?;
        } else {
            // The shell restarts the server, which tries the transaction again.
            return Err(refused("MariaDB", format!("replication stopped with error {}", status.get("Last_SQL_Errno"))));
        }
        match status.get("Slave_IO_Running") {
            "Yes" => {
                uplink.report(Progress { flushed: status.received(), replayed })?;
                health.streams = (uplink.is_streaming() || status.is_at_limit()).then_some(generation);
            }
            "No" if self.restart_at.is_none_or(|at| now >= at) => {
                // Another standby may only be behind, and so may a member that is still becoming primary.
                let is_final = view.primary().is_some_and(|primary| primary.address == *address);
                self.errors =
                    if is_final && NOT_IN_LOG.contains(&status.get("Last_IO_Errno")) { self.errors + 1 } else { 0 };
                self.restart_at = Some(now.after(RESTART_EVERY));
                server.query("start slave io_thread")?;
            }
            _ => {}
        }
        health.needs_copy = self.errors >= ERRORS_MAX;
        Ok(health)
    }
}
