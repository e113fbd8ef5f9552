//! Redis, the minimal appliance. It is always a singleton, because its replication cannot hold back a commit.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;

use api::controller::{Rows, Tool};
use nix::sys::signal::Signal;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::{Commits, Health};
use types::datastore::{Position, View};

use crate::appliance::Appliance;
use crate::archive::Archive;
use crate::error::{Error, Result, Tried as _};
use crate::program::{Program, end_all_in};
use crate::site::{self, Site};

mod client;
mod import;
mod torn_tail;

use client::{ADMIN, Client};

/// Redis takes a snapshot of this name for the beginning of its log.
const FIRST_LOG: &str = "appendonly.aof";

/// The subdirectory in which Redis keeps its log.
const LOG_DIR: &str = "appendonlydir";

/// The ACL rules of apps. The exceptions to `-@admin` are those that job queues and dashboards call, and the commands
/// that download a snapshot. None of them changes the server.
const APP_RULES: &str = "~* &* +@all -@admin +client|list +client|unblock +config|get +slowlog|get +slowlog|len \
                         +role +lastsave +sync +psync +replconf";

/// The settings that the engine's descriptor declares, with their defaults.
const SETTINGS: [(&str, &str); 3] =
    [("maxmemory_policy", "noeviction"), ("notify_keyspace_events", ""), ("timeout", "0")];

/// A member's Redis.
#[derive(Debug)]
pub struct Redis {
    site: Site,
    client: Client,
    server: Option<Program>,
    /// The desired settings, under their names in Redis.
    settings: Vec<(String, String)>,
}

/// The memory for keys. The other half is for the child that rewrites the log.
fn maxmemory(site: &Site) -> u64 {
    site.options.memory_bytes / 2
}

/// The command for a server that `client` can reach.
fn server_command(site: &Site, client: &Client) -> Command {
    let mut command = Command::new("redis-server");
    command.args(["--save", "", "--maxmemory", &maxmemory(site).to_string()]);
    command.arg("--aclfile").arg(site.options.memory.join("users.acl")).arg("--unixsocket").arg(&client.socket);
    command
}

impl Redis {
    /// The ACL rules of the default user. Clients older than Redis 6 send only the URL's password, and get the same
    /// permissions as its user.
    fn default_user(&self, view: &View) -> String {
        let passwords: String = self.site.logins(view).iter().map(|(_, password)| format!(" >{password}")).collect();
        format!("on resetpass{passwords} {APP_RULES}")
    }

    /// Start the server unless it runs, and wait until it has loaded its data.
    fn start(&mut self) -> Result<()> {
        let mut server = match self.server.take() {
            Some(server) => server,
            None => {
                torn_tail::trim(&self.site.database().join(LOG_DIR)).tried("repair the append-only file")?;
                let mut command = server_command(&self.site, &self.client);
                command.args("--appendonly yes --appendfsync always --repl-diskless-sync-delay 0".split(' '));
                command.args(["--protected-mode", "no"]);
                command.args(self.settings.iter().flat_map(|(name, value)| [format!("--{name}"), value.clone()]));
                Program::start(command.current_dir(self.site.database()))?
            }
        };
        self.site.wait(|| server.check().map(|()| self.client.call("PING").is_ok()))?;
        self.server = Some(server);
        Ok(())
    }

    /// Load the upload that waits, with the server stopped.
    fn load_upload(&mut self) -> Result<()> {
        let loaded = self.stop().and_then(|()| import::replace_data(&self.site));
        let started = self.start();
        import::report(&self.site, &loaded).and(started)
    }
}

impl Appliance for Redis {
    fn new(site: Site) -> Redis {
        Redis { client: Client::new(&site, "redis.sock"), site, server: None, settings: Vec::new() }
    }

    fn provision(&mut self, _: &Path) -> Result<()> {
        Ok(())
    }

    fn configure(&mut self, view: &View) -> Result<()> {
        let mut users = format!(
            "user {ADMIN} on >{} ~* &* +@all\nuser default {}\n",
            self.client.password,
            self.default_user(view)
        );
        let logins = self.site.logins(view);
        users.extend(logins.iter().map(|(user, password)| format!("user {user} on >{password} {APP_RULES}\n")));
        site::write(&self.site.options.memory.join("users.acl"), &users)?;
        let chosen = |(name, default): (&str, &str)| {
            (name.replace('_', "-"), view.wanted.settings.get(name).map_or(default, String::as_str).to_owned())
        };
        self.settings = SETTINGS.map(chosen).into();
        if self.server.is_some() {
            let pairs: String = self.settings.iter().map(|(name, value)| format!(" {name} \"{value}\"")).collect();
            self.client.call(&format!("CONFIG SET{pairs}"))?;
        }
        Ok(())
    }

    fn credentials(&mut self, view: &View) -> Result<()> {
        // Loading the file again would end every connection.
        for (user, password) in self.site.logins(view) {
            self.client.call(&format!("ACL SETUSER {user} on >{password} {APP_RULES}"))?;
        }
        self.client.call(&format!("ACL SETUSER default {}", self.default_user(view)))?;
        for old in 1..view.wanted.logins.first().copied().unwrap_or(1) {
            // It is unknown which password a default user's connection sent, so all must authenticate again.
            if self.client.call(&format!("ACL DELUSER u{old}"))?.trim_start_matches(':').trim() == "1" {
                self.client.call("CLIENT KILL USER default")?;
            }
        }
        Ok(())
    }

    fn promote(&mut self, _: Commits) -> Result<()> {
        if self.server.is_none() {
            crate::volume::clear(&import::work_dir(&self.site))?;
        }
        self.start()
    }

    fn stop(&mut self) -> Result<()> {
        let Some(mut server) = self.server.take() else { return Ok(()) };
        server.signal(Signal::SIGTERM);
        self.site.wait(|| server.has_ended())
    }

    fn fence(&mut self) {
        end_all_in(&self.site.database());
        self.server = None;
    }

    fn health(&mut self) -> Result<Health> {
        self.server.as_mut().map_or(Ok(()), Program::check)?;
        // This is the most frequent call on the one instance that may stop the server.
        if self.server.is_some() && import::take_request(&self.site) {
            self.load_upload()?;
        }
        match self.client.call("PING") {
            // One that is busy with a script, or has all the clients that it takes, is alive.
            Ok(_) | Err(Error::Refused { .. }) => {
                Ok(Health { position: Some(Position::default()), ..Health::default() })
            }
            Err(error) => Err(error),
        }
    }

    fn backup(&mut self, out: &mut dyn Write) -> Result<u64> {
        // Only in a file does it cut off the mark that ends the transfer.
        let file = self.site.options.volume.join("backup.rdb");
        let mut command = Command::new("redis-cli");
        command.env("REDISCLI_AUTH", &self.client.password).args(["--user", ADMIN]).arg("-s").arg(&self.client.socket);
        Program::run(&self.site, command.arg("--rdb").arg(&file))?;
        std::fs::File::open(&file).and_then(|mut file| std::io::copy(&mut file, out)).tried("write the backup")?;
        Ok(os::file::remove_if_exists(&file).map(|()| 0)?)
    }

    fn restore(&mut self, archive: &Archive, backup: &Backup, _: Option<u64>, dir: &Path) -> Result<()> {
        let mut file = std::fs::File::create(dir.join(FIRST_LOG)).tried("unpack the backup")?;
        archive.read(backup, |content| std::io::copy(content, &mut file).map(drop).tried("unpack the backup"))
    }

    fn verify(&mut self, dir: &Path) -> Result<String> {
        Program::run(&self.site, Command::new("redis-check-rdb").arg(dir.join(FIRST_LOG)))
            .map(|()| "all keys".to_owned())
    }

    fn import(&mut self, content: &mut dyn Read, bytes: u64) -> Result<String> {
        import::receive(&self.site, content, bytes).map(|keys| format!("{keys} keys"))
    }

    fn inspect(&mut self, tool: Tool) -> Result<Rows> {
        let wanted: &[&str] = match tool {
            Tool::Summary => &["redis_version", "used_memory_human", "maxmemory_human", "connected_clients"],
            Tool::Metrics => &[
                "used_memory",
                "connected_clients",
                "total_commands_processed",
                "keyspace_hits",
                "keyspace_misses",
                "evicted_keys",
            ],
            _ => return Err(Error::Unsupported("provide that report")),
        };
        let all = self.client.call("INFO")?;
        let pairs = client::fields(&all).filter(|(name, _)| wanted.contains(name));
        Ok(Rows::named(pairs.map(|(name, value)| (name, value.to_owned()))))
    }
}
