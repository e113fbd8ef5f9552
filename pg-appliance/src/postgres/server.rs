//! One postmaster on one data directory, and the programs of its version.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::controller::Rows;
use nix::sys::signal::Signal;
use os::file::Durability;

use super::rewind::{REWOUND, Requests};
use super::sql::Session;
use crate::error::{Result, refused};
use crate::program::{Program, end_all_in};
use crate::site::{self, Site};

/// Debian has a directory for each major version here.
const VERSIONS: &str = "/usr/lib/postgresql";

/// The newest major version that is installed.
pub(super) fn newest() -> u32 {
    let entries = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).max().unwrap_or(0)
}

/// The major version of the database in `dir`, or the newest one if it holds no database.
pub(super) fn version(dir: &Path) -> u32 {
    fs::read_to_string(dir.join("PG_VERSION")).ok().and_then(|text| text.trim().parse().ok()).unwrap_or_else(newest)
}

/// The directory with the programs of a major version.
pub(super) fn programs(version: u32) -> PathBuf {
    format!("{VERSIONS}/{version}/bin").into()
}

/// A command that runs one of the programs for the database in `dir`.
pub(super) fn command(site: &Site, dir: &Path, name: &str) -> Command {
    command_of(version(dir), site, dir, name)
}

/// A command that runs a program of this major version in `dir`.
pub(super) fn command_of(version: u32, site: &Site, dir: &Path, name: &str) -> Command {
    let mut command = Command::new(programs(version).join(name));
    command.current_dir(dir).env("PGDATA", dir).env("PGUSER", "postgres").env("LC_ALL", "C.UTF-8");
    command.env("PGPASSWORD", site.password(super::REPLICATOR));
    command
}

#[derive(Debug)]
pub(super) struct Server {
    site: Site,
    pub(super) dir: PathBuf,
    /// Where its socket and settings are.
    pub(super) run_dir: PathBuf,
    postmaster: Option<Program>,
    session: Option<Session>,
}

impl Server {
    /// Fail unless the member's copy is still that of this epoch.
    pub(super) fn check_epoch(&self, epoch: u64) -> Result<()> {
        crate::volume::check_epoch(&self.site.options.volume, epoch)
    }

    pub(super) fn new(site: &Site, dir: &Path) -> Server {
        let run_dir = site.options.memory.join(dir.parent().and_then(Path::file_name).unwrap_or_default());
        Server { site: site.clone(), dir: dir.to_owned(), run_dir, postmaster: None, session: None }
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.run_dir.join(".s.PGSQL.5432")
    }

    pub(super) fn is_started(&self) -> bool {
        self.postmaster.is_some()
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.postmaster.as_ref().map(Program::id)
    }

    /// Create a signal file, which selects the startup mode.
    pub(super) fn signal(&self, name: &str) -> Result<()> {
        let path = self.dir.join(name);
        if path.exists() { Ok(()) } else { Ok(os::file::replace(&path, &[], 0o600, Durability::Synced)?) }
    }

    /// Write the settings and access rules.
    pub(super) fn set(&mut self, settings: &str, access: &str) -> Result<()> {
        os::file::make_dir(&self.run_dir, 0o700)?;
        let places = format!("unix_socket_directories = '{0}'\nhba_file = '{0}/pg_hba.conf'\n", self.run_dir.display());
        let requests =
            if self.dir.join(REWOUND).exists() { Requests::new(&self.run_dir).setting() } else { String::new() };
        let own = "local all postgres trust\nlocal replication postgres trust\n";
        let is_new = site::write(&self.run_dir.join("pg_hba.conf"), &[own, access].concat())?
            | site::write(
                &self.run_dir.join("postgresql.conf"),
                &[include_str!("postgresql.conf"), &places, &requests, settings].concat(),
            )?;
        if let Some(postmaster) = self.postmaster.as_mut().filter(|_| is_new) {
            postmaster.signal(Signal::SIGHUP);
        }
        Ok(())
    }

    /// Start the server and wait until it accepts connections.
    pub(super) fn start(&mut self) -> Result<()> {
        let site = self.site.clone();
        let lock = self.dir.join("postmaster.pid");
        if self.postmaster.is_none() {
            let version = version(&self.dir);
            if !programs(version).exists() {
                let why = format!(
                    "the data is of version {version}, which is not installed; create the database with `--version {version}`"
                );
                return Err(refused("Postgres", why));
            }
            // After fencing, no process uses the directory, and the pid in an old lock file may have been reused.
            self.fence();
            [&lock, &self.run_dir.join(".s.PGSQL.5432.lock")]
                .into_iter()
                .try_for_each(|path| os::file::remove_if_exists(path))?;
            let settings = format!("--config-file={}/postgresql.conf", self.run_dir.display());
            self.postmaster = Some(Program::start(command(&self.site, &self.dir, "postgres").arg(settings))?);
        }
        let state = || fs::read_to_string(&lock).ok().and_then(|text| Some(text.lines().nth(7)?.trim().to_owned()));
        // Once it has written any state, a reload signal cannot kill it.
        let _ =
            os::clock::wait_for(crate::limits::WATCHDOG, || (state().is_some() || self.check().is_err()).then_some(()));
        let mut requests = Requests::new(&self.run_dir);
        site.wait_for("the recovery of its data", || {
            self.check()?;
            requests.check(os::clock::now())?;
            Ok(state().as_deref() == Some("ready"))
        })
    }

    /// Fail if it was started and has ended.
    pub(super) fn check(&mut self) -> Result<()> {
        self.postmaster.as_mut().map_or(Ok(()), Program::check)
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        self.session = None;
        let Some(mut postmaster) = self.postmaster.take() else { return Ok(()) };
        postmaster.signal(Signal::SIGINT);
        let ended = self.site.wait(|| postmaster.has_ended());
        self.fence();
        ended
    }

    pub(super) fn fence(&mut self) {
        end_all_in(&self.dir);
        (self.postmaster, self.session) = (None, None);
    }

    pub(super) fn connect(&self) -> Result<Session> {
        Session::admin(&self.socket(), "postgres", &[])
    }

    /// Query on a persistent session. It is a replication session, the only kind that can request the timeline, and
    /// uses no client connection slot. Its statements are hidden from tenants, because some have passwords.
    pub(super) fn query(&mut self, sql: &str) -> Result<Rows> {
        self.check()?;
        let parameters = [("replication", "database"), ("track_activities", "off")];
        let open = || Session::admin(&self.run_dir.join(".s.PGSQL.5432"), "postgres", &parameters);
        let mut session = self.session.take().map_or_else(open, Ok)?;
        session.query(sql).inspect(|_| self.session = Some(session))
    }

    /// The names of the databases that accept connections.
    pub(super) fn databases(&mut self) -> Result<Vec<String>> {
        Ok(self.query("select datname from pg_database where datallowconn and datconnlimit <> -2")?.rows.concat())
    }

    /// The first row, which must have `N` values.
    pub(super) fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let row = self.query(sql)?.rows.into_iter().next();
        row.and_then(|row| row.try_into().ok()).ok_or_else(|| refused("Postgres", format!("no result for {sql}")))
    }

    /// Return when a condition holds.
    pub(super) fn wait(&mut self, condition: &str) -> Result<()> {
        self.site.clone().wait(|| Ok(self.query(&format!("select {condition}"))?.first() == "t"))
    }
}
