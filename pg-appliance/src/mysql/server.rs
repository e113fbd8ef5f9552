//! The server process, and the state of its data directory that decides how it starts.

use std::path::PathBuf;
use std::process::Command;

use api::controller::Rows;
use nix::sys::signal::Signal;
use os::file::Durability;

use super::gtid::Gtid;
use super::keyless::Indexing;
use super::session::Session;
use super::{conf, events, logs, socket};
use crate::error::{Error, Result, Tried as _};
use crate::peers::REPLICATOR;
use crate::program::{Program, signal_all_in};
use crate::site::Site;

/// A file in the data directory with its last role. It exists for as long as the binary log is needed for a recovery.
const ROLE_FILE: &str = "replication";

/// The content of that file in a new copy, before its position.
pub(super) const COPIED: &str = "copied ";

/// The way in which a server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Without a binary log, unless it had one when it stopped.
    Single,
    /// As the primary of this generation.
    Primary(u32),
    Standby,
    /// Without clients and events, for the last backup before a restore.
    Closed,
}

pub(super) fn write_role(dir: &std::path::Path, role: &str) -> Result<()> {
    Ok(os::file::replace(&dir.join(ROLE_FILE), role.as_bytes(), 0o600, Durability::Synced)?)
}

#[derive(Debug)]
pub(super) struct Server {
    site: Site,
    program: Option<Program>,
    /// Stays open, so that clients cannot take the connection that health checks need.
    session: Option<Session>,
    /// Whether the running server has a binary log.
    pub(super) replicates: bool,
    pub(super) indexing: Indexing,
}

impl Server {
    pub(super) fn new(site: &Site) -> Server {
        Server { site: site.clone(), program: None, session: None, replicates: false, indexing: Indexing::default() }
    }

    pub(super) fn conf_file(&self) -> PathBuf {
        self.site.options.memory.join("my.cnf")
    }

    pub(super) fn is_running(&self) -> bool {
        self.program.is_some()
    }

    pub(super) fn check(&mut self) -> Result<()> {
        self.program.as_mut().map_or(Ok(()), Program::check)
    }

    /// Run a statement. After any error, the next one gets a new connection.
    pub(super) fn query(&mut self, sql: &str) -> Result<Rows> {
        self.with_session(|session, _| session.query(sql))
    }

    /// The same without a timeout, for a statement that waits for replicated work.
    pub(super) fn execute(&mut self, sql: &str) -> Result<Rows> {
        self.with_session(|session, site| session.query_without_timeout(site, sql))
    }

    fn with_session(&mut self, work: impl FnOnce(&mut Session, &Site) -> Result<Rows>) -> Result<Rows> {
        let mut session = self.session.take().map_or_else(|| Session::open(&socket(&self.site)), Ok)?;
        let rows = work(&mut session, &self.site)?;
        self.session = Some(session);
        Ok(rows)
    }

    /// The last transaction that it has committed, as primary or as standby.
    pub(super) fn position(&mut self) -> Result<Gtid> {
        Ok(Gtid::latest(self.query("select concat(@@gtid_binlog_pos, ',', @@gtid_slave_pos)")?.first()))
    }

    /// Start it unless it runs. With a binary log it is read-only at first, and runs no events.
    pub(super) fn start(&mut self, start: Start) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        let dir = self.site.database();
        let role =
            os::file::read_if_exists(&dir.join(ROLE_FILE))?.map(|text| String::from_utf8_lossy(&text).into_owned());
        self.replicates = !matches!(start, Start::Single | Start::Closed) || role.is_some();
        // The position of a directory whose logs are not its own, or are none.
        let first = role.as_deref().map_or(Some(""), |role| role.strip_prefix(COPIED)).map(Gtid::latest);
        first.map_or_else(|| logs::reset_notes(&dir), |_| logs::remove(&dir)).tried("prepare the logs")?;
        let mut command = Command::new("mariadbd");
        command.arg(format!("--defaults-file={}", self.conf_file().display())).current_dir(&dir);
        if self.replicates {
            let id = if let Start::Primary(generation) = start { generation } else { conf::standby_id(&self.site) };
            command.args(conf::REPLICATION.map(|option| format!("--{option}"))).arg(format!("--server-id={id}"));
        }
        if start == Start::Closed {
            command.args(["--skip-networking", "--event-scheduler=OFF"]);
        }
        let is_deposed = start == Start::Standby && role.as_deref() == Some("primary");
        if is_deposed {
            // The recovery rolls back the commits that still waited for the sync, which spares a new copy. The server refuses to start
            // if it cannot, so this is tried once.
            write_role(&dir, "standby")?;
            command.arg("--init-rpl-role=SLAVE");
        }
        let mut program = Program::start(&mut command)?;
        self.indexing = Indexing::default();
        let session = Session::wait_for(&self.site, &mut program, &socket(&self.site));
        if is_deposed && matches!(session, Err(Error::Superseded)) {
            // It has not refused, so the next start tries again.
            write_role(&dir, "primary")?;
        }
        self.session = Some(session?);
        if self.replicates {
            self.prepare(first)?;
        }
        self.program = Some(program);
        Ok(())
    }

    /// Give a started server its position, and the objects that replication needs.
    fn prepare(&mut self, first: Option<Gtid>) -> Result<()> {
        let position = first.map_or_else(|| self.position(), Ok)?;
        if first.is_some() {
            self.query(&format!("set global gtid_binlog_state = '{position}'"))?;
        }
        let password = self.site.password(REPLICATOR);
        for sql in [
            format!("set global gtid_slave_pos = '{position}'"),
            format!("create or replace user {REPLICATOR}@localhost identified by '{password}'"),
            format!("grant replication slave on *.* to {REPLICATOR}@localhost"),
            events::CREATE_TABLE.to_owned(),
        ] {
            self.query(&sql)?;
        }
        first.map_or(Ok(()), |_| write_role(&self.site.database(), "standby"))
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        self.session = None;
        let Some(mut program) = self.program.take() else { return Ok(()) };
        program.signal(Signal::SIGTERM);
        self.site.wait(|| program.has_ended())
    }

    /// Have the next start do without logs. The server must have stopped cleanly, and have no backlog.
    pub(super) fn forget_logs(&self) -> Result<()> {
        os::file::remove_if_exists(&self.site.database().join(ROLE_FILE))?;
        Ok(os::file::sync_dir(&self.site.database())?)
    }

    /// Any other signal begins a shutdown, which acknowledges the commits that wait for the sync.
    pub(super) fn kill(&mut self) {
        signal_all_in(&self.site.database(), Signal::SIGKILL);
        self.program = None;
        self.session = None;
    }
}
