//! MariaDB as an appliance, for MySQL clients. It is restored to the time of a backup.
//!
//! A single member has no binary log. Several use semisynchronous replication by GTID, over the connections of `link`:
//! the primary makes a commit visible and acknowledges it once the sync has it in its relay log.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::controller::{Rows, Tool};
use pg_appliance_core::archive::Backup;
use pg_appliance_core::checks::Sample;
use pg_appliance_core::{Commits, Health};
use types::datastore::{IntegerKey, Position, View};

use crate::appliance::{Appliance, Scrubbed};
use crate::archive::Archive;
use crate::error::{Error, Result, Tried as _};
use crate::peers;
use crate::site::{self, Site};

mod accounts;
mod batch;
mod checks;
mod conf;
mod copies;
mod events;
mod gtid;
mod keyless;
mod link;
mod logs;
mod memory_tables;
mod primary;
mod server;
mod session;
mod standby;
mod stream;
mod traces;

use link::Downlinks;
use primary::Primary;
use server::{Server, Start};
use standby::Standby;

/// The administrator's account. It is named after the member's Unix user, and logs in only on the Unix socket.
const ADMIN: &str = "app";

/// A member's MariaDB.
#[derive(Debug)]
pub struct Mysql {
    site: Site,
    server: Server,
    /// The settings and the certificate that the running server has.
    applied: String,
    view: Option<Arc<View>>,
    role: Role,
    /// The last order to a primary.
    commits: Commits,
    /// Set once other members are served.
    links: Option<Arc<Downlinks>>,
    /// Whether a primary refuses writes until it has a follower, so that a member can be copied.
    is_quiet: bool,
}

#[derive(Debug)]
enum Role {
    /// The server is stopped, or between two roles.
    None,
    Single,
    Primary(Primary),
    Standby(Standby),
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
    fn wants_replication(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.wanted.replicates())
    }

    fn state(&self) -> (u32, u64) {
        let state = self.view.as_ref().and_then(|view| view.state.as_ref());
        state.map_or((1, 0), |state| (u32::try_from(state.generation).unwrap_or(u32::MAX), state.epoch))
    }

    fn links(&mut self) -> Result<Arc<Downlinks>> {
        if let Some(links) = &self.links {
            return Ok(Arc::clone(links));
        }
        let links = Arc::<Downlinks>::default();
        let (served, socket) = (Arc::clone(&links), socket(&self.site));
        peers::serve(&self.site, copies::back_up, move |member, remote| {
            served.serve(member, remote, UnixStream::connect(&socket)?)
        })?;
        Ok(Arc::clone(self.links.insert(links)))
    }

    /// Bring the running server's variables in line with the settings and its role.
    fn apply_settings(&mut self) -> Result<()> {
        let Some(view) = self.view.as_ref().filter(|_| self.server.is_running()) else { return Ok(()) };
        let mut variables = conf::variables(self.site.options.memory_bytes, &view.wanted.settings);
        let leads = matches!(self.role, Role::Single | Role::Primary(_));
        let is_writable = leads && !self.is_quiet;
        variables.retain(|(name, _)| is_writable || *name != "event_scheduler");
        // A session can override this default, in order to delete rows.
        variables.push(("transaction_read_only", u8::from(leads && self.site.is_full()).to_string()));
        variables.extend(is_writable.then(|| ("read_only", "0".to_owned())));
        let statement = conf::statement(&variables);
        let zone = view.wanted.settings.get("time_zone");
        let desired = format!("{statement} {zone:?} {:?}", rpc::tls::written(&self.site.certificate()));
        if self.applied != desired {
            self.server.query(&conf::time_zone(&view.wanted.settings))?;
            self.server.query(&statement)?;
            self.server.query("flush local ssl")?;
            self.applied = desired;
        }
        Ok(())
    }

    /// Run as primary, in the form that the number of members needs.
    fn lead(&mut self) -> Result<()> {
        let generation = self.state().0;
        let start = if self.wants_replication() { Start::Primary(generation) } else { Start::Single };
        if matches!(self.role, Role::Single) && start != Start::Single {
            self.stop()?;
        }
        if matches!(self.role, Role::None | Role::Standby(_)) {
            self.role = Role::None;
            self.applied.clear();
            self.server.start(start)?;
            self.role = match self.server.replicates {
                true => Role::Primary(Primary::start(&self.site, &mut self.server, generation)?),
                false => Role::Single,
            };
        }
        if self.server.replicates {
            let links = self.links()?;
            if let Role::Primary(primary) = &mut self.role {
                primary.set(
                    &mut self.server,
                    &links,
                    if start == Start::Single { Commits::Alone } else { self.commits },
                )?;
            }
            if start == Start::Single {
                self.is_quiet = false;
                self.stop().and_then(|()| self.server.forget_logs())?;
                return self.lead();
            }
        }
        self.is_quiet &= self.commits != Commits::Alone;
        self.apply_settings()
    }

    fn primary_health(&mut self, view: &View) -> Result<Health> {
        let links = self.links()?;
        let Role::Primary(primary) = &mut self.role else { return Ok(Health::default()) };
        let health = primary.health(&self.site, &mut self.server, &links, view)?;
        if primary.blocks_copy() {
            log::warn!("waiting commits prevent the copy of their new standby; restarting read-only until it follows");
            self.fence();
            self.is_quiet = true;
            self.lead()?;
        } else if self.is_quiet && !health.followers.is_empty() {
            self.is_quiet = false;
            self.apply_settings()?;
        }
        Ok(health)
    }
}

impl Appliance for Mysql {
    const VITAL: &'static str = "mysql";

    fn new(site: Site) -> Mysql {
        let server = Server::new(&site);
        Mysql {
            site,
            server,
            applied: String::new(),
            view: None,
            role: Role::None,
            commits: Commits::Held,
            links: None,
            is_quiet: false,
        }
    }

    fn observe(&mut self, view: &Arc<View>) {
        self.view = Some(Arc::clone(view));
    }

    fn provision(&mut self, dir: &Path) -> Result<()> {
        copies::provision(&self.site, dir)
    }

    fn configure(&mut self, view: &View) -> Result<()> {
        let variables = conf::variables(self.site.options.memory_bytes, &view.wanted.settings);
        site::write(&conf::init_file(&self.site), &format!("{};\n", conf::time_zone(&view.wanted.settings)))?;
        site::write(&self.server.conf_file(), &conf::file(&self.site, &temp_dir(&self.site)?, &variables))?;
        if matches!(self.role, Role::Single | Role::Primary(_)) && self.server.replicates != self.wants_replication() {
            log::info!(members = view.wanted.members; "restarting the server for another number of members");
            self.lead()?;
        }
        self.apply_settings()?;
        match &mut self.role {
            // Accounts are not replicated, because a primary creates them while its commits are held.
            Role::Standby(_) => self.credentials(view),
            Role::Primary(primary) if !self.is_quiet => primary.tend(&self.site, &mut self.server, view),
            _ => Ok(()),
        }
    }

    fn credentials(&mut self, view: &View) -> Result<()> {
        let logins = self.site.logins(view);
        let first = view.wanted.logins.first().copied().unwrap_or(1);
        accounts::apply(&logins, first, &mut |sql| self.server.query(sql))
    }

    fn promote(&mut self, commits: Commits) -> Result<()> {
        self.commits = commits;
        self.lead()
    }

    fn replicate(&mut self, upstream: Option<&str>) -> Result<()> {
        if matches!(self.role, Role::Single | Role::Primary(_)) {
            self.fence();
        }
        self.role = Role::None;
        self.applied.clear();
        self.links()?.set_sync(None);
        self.server.start(Start::Standby)?;
        let epoch = self.state().1;
        self.role = Role::Standby(Standby::start(&self.site, &mut self.server, upstream, epoch)?);
        Ok(())
    }

    fn copy(&mut self, from: &str, dir: &Path) -> Result<()> {
        peers::fetch_copy(&self.site, from, self.state().1, |content| copies::unpack(&self.site, content, dir))?;
        // The columns are a file of the binary log, an offset and a GTID.
        let info = std::fs::read_to_string(dir.join("mariadb_backup_binlog_info")).tried("read the copy's position")?;
        server::write_role(dir, &format!("{}{}", server::COPIED, info.split_whitespace().nth(2).unwrap_or_default()))
    }

    fn copy_running(&mut self, dir: &Path) -> Result<()> {
        copies::copy_running(&self.site, dir)
    }

    /// A restart, because a backup would wait for the commits that wait for a sync, and for the locks of sessions.
    fn close(&mut self) -> Result<()> {
        self.stop()?;
        self.server.start(Start::Closed)
    }

    fn stop(&mut self) -> Result<()> {
        // A shutdown acknowledges the commits that wait for the sync. This statement waits for them, and admits no more.
        let waits = matches!(std::mem::replace(&mut self.role, Role::None), Role::Primary(primary) if primary.waits());
        if waits && self.server.query("set global read_only = 1").is_err() {
            self.fence();
        }
        self.server.stop()
    }

    fn fence(&mut self) {
        self.server.kill();
        self.role = Role::None;
    }

    fn health(&mut self) -> Result<Health> {
        self.server.check()?;
        let generation = self.state().0;
        match (&mut self.role, self.view.clone()) {
            (Role::Primary(_), Some(view)) => self.primary_health(&view),
            (Role::Standby(standby), Some(view)) => standby.health(&self.site, &mut self.server, &view, generation),
            _ => match self.server.query("select 1") {
                // A server that refuses another connection is alive.
                Ok(_) | Err(Error::Refused { .. }) => {
                    Ok(Health { position: Some(Position::default()), ..Health::default() })
                }
                Err(error) => Err(error),
            },
        }
    }

    fn backup(&mut self, out: &mut dyn Write) -> Result<u64> {
        copies::back_up(&self.site, out).map(|()| 0)
    }

    fn scrub(&mut self, pace: &mut dyn Write) -> Result<Scrubbed> {
        let words = ["corrupt", "checksum mismatch", "failed to validate"];
        match Scrubbed::of_program(copies::read_all(&self.site, pace), &words)? {
            // A table that is created meanwhile has a blank first page too, but only until the next read's checkpoint.
            Scrubbed::Damaged(why) if why.contains("consists of zero bytes") => {
                Scrubbed::of_program(copies::read_all(&self.site, pace), &words)
            }
            scrubbed => Ok(scrubbed),
        }
    }

    fn restore(&mut self, archive: &Archive, backup: &Backup, _: Option<u64>, dir: &Path) -> Result<()> {
        archive.read(backup, |content| copies::unpack(&self.site, content, dir))?;
        // The standbys are copied next, which the commits that wait for them would prevent.
        self.is_quiet = true;
        Ok(())
    }

    fn verify(&mut self, dir: &Path) -> Result<String> {
        copies::verify(&self.site, dir)
    }

    fn inspect(&mut self, tool: Tool) -> Result<Rows> {
        if tool == Tool::ClearTraces {
            return traces::clear(&mut self.server);
        }
        self.server.query(match tool {
            Tool::Summary => include_str!("mysql/summary.sql"),
            Tool::Metrics => include_str!("mysql/metrics.sql"),
            Tool::Sessions => include_str!("mysql/sessions.sql"),
            Tool::Writes => include_str!("mysql/writes.sql"),
            _ => return Err(Error::Unsupported("provide that report")),
        })
    }

    fn end_session(&mut self, id: u32) -> Result<Rows> {
        checks::end_session(&mut self.server, id)
    }

    fn sample(&mut self) -> Result<Sample> {
        checks::sample(&mut self.server)
    }

    fn integer_keys(&mut self) -> Result<Vec<IntegerKey>> {
        checks::fullest_key(&mut self.server).map(Vec::from_iter)
    }
}
