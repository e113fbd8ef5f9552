//! A standby's replication threads: starting them, watching them, and applying all that they have received.

use std::time::Duration;

use pg_appliance_core::Health;
use stdx::Instant;
use types::datastore::View;

use super::gtid::Gtid;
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

    /// The last complete transaction in the relay log.
    fn received(&self) -> Gtid {
        Gtid::latest(self.get("Gtid_IO_Pos"))
    }
}

fn wait_until_applied(site: &Site, server: &mut Server, last: Gtid) -> Result<()> {
    site.wait(|| {
        let status = Status::read(server)?;
        match server.position()? >= last {
            false if !status.applies() => {
                // The server's message may have a tenant's values, and is in its log.
                Err(refused("MariaDB", format!("a transaction failed with error {}", status.get("Last_SQL_Errno"))))
            }
            has_applied => Ok(has_applied),
        }
    })
}

/// Stop receiving, apply every complete transaction in the relay logs, and remove those logs. The uplink must be closed.
pub(super) fn drain(site: &Site, server: &mut Server) -> Result<()> {
    let status = Status::read(server)?;
    if status.applies() && status.get("Using_Gtid") == "Slave_Pos" {
        server.execute("stop slave io_thread")?;
        let last = Status::read(server)?.received();
        wait_until_applied(site, server, last)?;
    } else {
        server.execute("stop slave")?;
        let applied = server.position()?;
        if let Some(backlog) = logs::backlog(&site.database(), applied).tried("read the relay log")? {
            log::info!(from:% = applied, to:% = backlog.last; "applying transactions that were received before a stop");
            // The server crashes if it applies in parallel without having connected.
            server.execute("set global slave_parallel_threads = 0")?;
            server.execute(&format!(
                "change master to master_host = 'localhost', master_use_gtid = no, relay_log_file = '{}', relay_log_pos = {}",
                backlog.file, backlog.offset
            ))?;
            server.execute("start slave sql_thread")?;
            wait_until_applied(site, server, backlog.last)?;
        }
    }
    server.execute("stop slave")?;
    server.execute("reset slave all")
}

/// The state of a member that follows an upstream, or waits for one.
#[derive(Debug, Default)]
pub(super) struct Standby {
    upstream: Option<(String, Uplink)>,
    restart_at: Option<Instant>,
    errors: u32,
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

    pub(super) fn health(&mut self, server: &mut Server, view: &View, generation: u32) -> Result<Health> {
        let replayed = server.position()?;
        let mut health = Health { position: Some(replayed.position()), ..Health::default() };
        let Some((address, uplink)) = &self.upstream else { return Ok(health) };
        let status = Status::read(server)?;
        if !status.applies() {
            // The shell restarts the server, which tries the transaction again.
            return Err(refused("MariaDB", format!("replication stopped with error {}", status.get("Last_SQL_Errno"))));
        }
        let now = os::clock::now();
        match status.get("Slave_IO_Running") {
            "Yes" => {
                uplink.report(Progress { flushed: status.received(), replayed })?;
                health.streams = uplink.is_streaming().then_some(generation);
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
