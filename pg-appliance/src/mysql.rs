//! MariaDB as an appliance, for MySQL clients. It is always a singleton, and is restored to the time of a backup.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::controller::{Rows, Tool};
use nix::sys::signal::Signal;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::{Commits, Health};
use types::datastore::{Position, View};

use crate::appliance::Appliance;
use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::program::{Program, end_all_in};
use crate::site::{self, Site};

mod accounts;
mod batch;
mod conf;
mod copies;
mod session;

use session::Session;

/// The administrator's account. It is named after the member's Unix user, and logs in only on the Unix socket.
const ADMIN: &str = "app";

/// A member's MariaDB.
#[derive(Debug)]
pub struct Mysql {
    site: Site,
    server: Option<Program>,
    /// Stays open, so that clients cannot take the connection that health checks need.
    session: Option<Session>,
    /// The settings and the certificate that the running server has.
    applied: String,
}

fn socket(site: &Site) -> PathBuf {
    site.options.memory.join("mysql.sock")
}

/// Create the directory for temporary files. It is on the volume, because sorts and table rebuilds can be large.
fn temp_dir(site: &Site) -> Result<PathBuf> {
    let dir = site.options.volume.join("tmp");
    os::file::make_dir(&dir, 0o700)?;
    Ok(dir)
}

impl Mysql {
    fn conf_file(&self) -> PathBuf {
        self.site.options.memory.join("my.cnf")
    }

    /// Run a statement. After any error, the next one gets a new connection.
    fn query(&mut self, sql: &str) -> Result<Rows> {
        let mut session = self.session.take().map_or_else(|| Session::open(&socket(&self.site)), Ok)?;
        let rows = session.query(sql)?;
        self.session = Some(session);
        Ok(rows)
    }
}

impl Appliance for Mysql {
    const VITAL: &'static str = "mysql";

    fn new(site: Site) -> Mysql {
        Mysql { site, server: None, session: None, applied: String::new() }
    }

    fn provision(&mut self, dir: &Path) -> Result<()> {
        copies::provision(&self.site, dir)
    }

    fn configure(&mut self, view: &View) -> Result<()> {
        let variables = conf::variables(self.site.options.memory_bytes, &view.wanted.settings);
        site::write(&self.conf_file(), &conf::file(&self.site, &temp_dir(&self.site)?, &variables))?;
        let statement = conf::statement(&variables);
        // A session can override this default, in order to delete rows.
        let statement = format!("{statement}, transaction_read_only = {}", u8::from(self.site.is_full()));
        let desired = format!("{statement} {:?}", rpc::tls::written(&self.site.certificate()));
        if self.server.is_some() && self.applied != desired {
            self.query(&statement)?;
            self.query("flush ssl")?;
            self.applied = desired;
        }
        Ok(())
    }

    fn credentials(&mut self, view: &View) -> Result<()> {
        let logins = self.site.logins(view);
        accounts::apply(&logins, &mut |sql| self.query(sql))
    }

    fn promote(&mut self, _: Commits) -> Result<()> {
        let mut command = Command::new("mariadbd");
        command.arg(format!("--defaults-file={}", self.conf_file().display())).current_dir(self.site.database());
        let mut server = self.server.take().map_or_else(|| Program::start(&mut command), Ok)?;
        self.session = Some(Session::wait_for(&self.site, &mut server, &socket(&self.site))?);
        self.server = Some(server);
        self.applied.clear();
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        self.session = None;
        let Some(mut server) = self.server.take() else { return Ok(()) };
        server.signal(Signal::SIGTERM);
        self.site.wait(|| server.has_ended())
    }

    fn fence(&mut self) {
        end_all_in(&self.site.database());
        self.server = None;
        self.session = None;
    }

    fn health(&mut self) -> Result<Health> {
        self.server.as_mut().map_or(Ok(()), Program::check)?;
        match self.query("select 1") {
            // A server that refuses another connection is alive.
            Ok(_) | Err(Error::Refused { .. }) => {
                Ok(Health { position: Some(Position::default()), ..Health::default() })
            }
            Err(error) => Err(error),
        }
    }

    fn backup(&mut self, out: &mut dyn Write) -> Result<u64> {
        copies::back_up(&self.site, out).map(|()| 0)
    }

    fn restore(&mut self, archive: &Archive, backup: &Backup, _: Option<u64>, dir: &Path) -> Result<()> {
        archive.read(backup, |content| copies::unpack(&self.site, content, dir))
    }

    fn verify(&mut self, dir: &Path) -> Result<String> {
        copies::verify(&self.site, dir)
    }

    fn inspect(&mut self, tool: Tool) -> Result<Rows> {
        self.query(match tool {
            Tool::Summary => include_str!("mysql/summary.sql"),
            Tool::Metrics => include_str!("mysql/metrics.sql"),
            Tool::Sessions => include_str!("mysql/sessions.sql"),
            _ => return Err(Error::Unsupported("provide that report")),
        })
    }
}
