//! Redis as an appliance.
//!
//! A single member's server listens on the apps' port itself. With several members, servers replicate on a port of their
//! own, and the `gate` in the primary's process lets it reply to apps only while the `followers` confirm its writes.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use api::controller::{Rows, Tool};
use nix::sys::signal::Signal;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::checks::Sample;
use pg_appliance_core::window::Window;
use pg_appliance_core::{Commits, Health};
use types::datastore::{Kind, Lsn, Position, View};

use crate::appliance::{Appliance, Scrubbed};
use crate::archive::Archive;
use crate::error::{Error, Result, Tried as _, refused};
use crate::limits::{FOLLOWER_SILENCE_MAX, PEER_TIMEOUT, UPSTREAM_SILENCE_MAX};
use crate::peers;
use crate::program::{Program, signal_all_in};
use crate::site::{self, Site};
use api::datastore::REDIS_REPLICATION_PORT as REPLICATION_PORT;

mod checks;
mod client;
mod followers;
mod gate;
mod import;
mod torn_tail;

use client::{ADMIN, Client, field, number};
use followers::Followers;
use gate::Gate;

const SOCKET: &str = "redis.sock";

/// Timeout for the sync to receive all data after an import.
const CONFIRMATION_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(5);

/// The upstream of a standby that has none. Nothing listens there, and the server stays a replica.
const NOWHERE: (&str, u16) = ("127.0.0.1", 1);

/// A file that exists once a server of several has created its log. Without that log, it would start empty.
const HAS_LOG: &str = "has-log";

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
    view: Option<Arc<View>>,
    /// The role of the running server.
    role: Role,
    /// Whether the running server was started for several members.
    replicates: bool,
    serves_peers: bool,
    /// The gate of the last server, if that was started for several members.
    gate: Option<Arc<Gate>>,
    /// On a replicated primary.
    followers: Option<Followers>,
    /// The last position that the server reported.
    position: Position,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    Primary(Commits),
    Standby(Option<String>),
}

/// The arguments of `REPLICAOF`.
fn source(upstream: Option<&str>) -> [String; 2] {
    let (address, port) = upstream.map_or(NOWHERE, |address| (address, REPLICATION_PORT));
    [address.to_owned(), port.to_string()]
}

/// Write a snapshot of the running server. It passes through the file `name`, because only there does `redis-cli` cut off the
/// mark that ends the transfer.
fn snapshot(site: &Site, name: &str, out: &mut dyn Write) -> Result<()> {
    let file = site.options.volume.join(name);
    Program::run(site, &mut save_command(site, &file))?;
    let copied = std::fs::File::open(&file).and_then(|mut file| std::io::copy(&mut file, out));
    os::file::remove_if_exists(&file)?;
    copied.map(drop).tried("write the backup")
}

/// The command that writes a snapshot of the running server into `file`.
fn save_command(site: &Site, file: &Path) -> Command {
    let client = Client::new(site, SOCKET);
    let mut command = Command::new("redis-cli");
    command.env("REDISCLI_AUTH", &client.password).args(["--user", ADMIN]).arg("-s").arg(&client.socket);
    command.arg("--rdb").arg(file);
    command
}

fn unpack(content: &mut dyn Read, dir: &Path) -> Result<()> {
    let file = std::fs::File::create(dir.join(FIRST_LOG));
    file.and_then(|mut file| std::io::copy(content, &mut file)).map(drop).tried("unpack the backup")
}

/// Empty the databases besides the one of the app's URL, and the slow log, which quotes commands. Returns the names of the former.
fn clear_traces(client: &Client) -> Result<Rows> {
    let mut connection = client.connect()?;
    let keyspace = connection.call("INFO keyspace")?;
    let mut rows = Vec::new();
    for (name, _) in client::fields(&keyspace).filter(|(name, _)| *name != "db0") {
        connection.call(&format!("SELECT {}", name.trim_start_matches("db")))?;
        connection.call("FLUSHDB ASYNC")?;
        rows.push(vec![name.to_owned()]);
    }
    connection.call("SLOWLOG RESET")?;
    Ok(Rows { columns: vec!["database".to_owned()], rows })
}

/// The memory for keys. The other half is for the child that rewrites the log.
fn maxmemory(site: &Site) -> u64 {
    site.options.memory_bytes / 2
}

/// The largest request to a server of several. While it passes, a standby holds it up to five times.
fn request_bytes_max(site: &Site) -> u64 {
    maxmemory(site) / 8 * 3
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

    /// Apps can read this password with `CONFIG GET`. Its user can only download the data, as they can, and it changes with their logins.
    fn replication_password(&self) -> String {
        self.site.password(&format!("replicas of {:?}", self.view.as_ref().map(|view| &view.wanted.logins)))
    }

    /// The name and the ACL rules of the user as which servers replicate.
    fn replication_user(&self) -> String {
        format!("{} on resetpass >{} +psync +replconf +ping", peers::REPLICATOR, self.replication_password())
    }

    fn wants_replication(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.wanted.replicates())
    }

    fn state(&self) -> (u32, u64) {
        let state = self.view.as_ref().and_then(|view| view.state.as_ref());
        state.map_or((0, 0), |state| (u32::try_from(state.generation).unwrap_or(u32::MAX), state.epoch))
    }

    fn command(&self) -> Command {
        let mut command = server_command(&self.site, &self.client);
        command.args("--appendonly yes --appendfsync always --repl-diskless-sync-delay 0".split(' '));
        command.args(["--protected-mode", "no"]);
        command.args(self.settings.iter().flat_map(|(name, value)| [format!("--{name}"), value.clone()]));
        if self.replicates {
            let [backlog, buffer] = [64, 4].map(|share| (self.site.options.memory_bytes / share).to_string());
            command.args([
                "--port",
                &REPLICATION_PORT.to_string(),
                "--masteruser",
                peers::REPLICATOR,
                "--masterauth",
                &self.replication_password(),
            ]);
            command.args([
                "--repl-ping-replica-period",
                "1",
                "--shutdown-timeout",
                "3",
                "--repl-backlog-size",
                &backlog,
            ]);
            // The buffer holds the largest request. A standby that overflows it needs a full copy.
            command.args(["--client-output-buffer-limit", "replica", &buffer, "0", "0"]);
            command.args(["--client-query-buffer-limit", &request_bytes_max(&self.site).to_string()]);
        }
        if let Role::Standby(upstream) = &self.role {
            command.arg("--replicaof").args(source(upstream.as_deref()));
        }
        command
    }

    /// Start the server in its role unless it runs, and wait until it has loaded its data.
    fn start(&mut self) -> Result<()> {
        let dir = self.site.database();
        if self.server.is_none() {
            self.replicates = self.wants_replication() || matches!(self.role, Role::Standby(_));
            if self.replicates
                && dir.join(HAS_LOG).exists()
                && !dir.join(LOG_DIR).join("appendonly.aof.manifest").exists()
            {
                return Err(refused("Redis", "its append-only files are missing, so it would start empty"));
            }
            torn_tail::trim(&dir.join(LOG_DIR)).tried("repair the append-only file")?;
            let mut command = self.command();
            self.gate = None;
            if self.replicates {
                let gate = Gate::new(Kind::Redis.engine().ports[0])?;
                gate.install(&mut command);
                self.gate = Some(Arc::new(gate));
            }
            self.server = Some(Program::start(command.current_dir(&dir))?);
        }
        let Redis { site, server, client, gate, .. } = self;
        site.wait_for("the loading of its data", || {
            if let Some(Err(error)) = server.as_mut().map(Program::check) {
                return Err(if let Some(gate) = gate { gate.explain(error) } else { error });
            }
            Ok(client.call("PING").map_or_else(|error| client::is_busy(&error), |_| true))
        })?;
        if let Some(gate) = &self.gate {
            gate.check()?;
        }
        if self.replicates && !dir.join(HAS_LOG).exists() {
            site::write(&dir.join(HAS_LOG), "")?;
        }
        if self.replicates && !self.serves_peers {
            peers::serve(&self.site, |site, out| snapshot(site, "copy.rdb", out), |_, _| Ok(()))?;
            self.serves_peers = true;
        }
        Ok(())
    }

    /// Run as primary, in the form that the number of members needs.
    fn lead(&mut self, commits: Commits) -> Result<()> {
        if self.replicates != self.wants_replication() {
            self.stop()?;
        }
        let was_standby = self.server.is_some() && matches!(self.role, Role::Standby(_));
        if self.server.is_none() {
            self.role = Role::Primary(commits);
        }
        self.start()?;
        if was_standby {
            self.client.call("REPLICAOF NO ONE")?;
        }
        self.role = Role::Primary(commits);
        let Some(gate) = &self.gate else { return Ok(()) };
        if self.followers.is_none() {
            gate.open(Window::new((was_standby || commits != Commits::Alone).then(os::clock::now)));
            self.followers = Some(Followers::default());
        }
        gate.change(|window| window.set(commits));
        Ok(())
    }

    /// Stop replying to apps, if the server is a replicated primary.
    fn close_gate(&mut self) {
        self.followers = None;
        if let Some(gate) = &self.gate {
            gate.close();
        }
    }

    /// Load the upload that waits, with the server stopped.
    fn load_upload(&mut self) -> Result<()> {
        let Role::Primary(commits) = self.role else {
            return import::report(&self.site, &Err(refused("Redis", "this member is not the primary")));
        };
        let loaded = self.stop().and_then(|()| import::replace_data(&self.site));
        let started = self.lead(commits);
        import::report(&self.site, &loaded).and(started)
    }

    /// Whether the primary runs a long script, during which it sends no heartbeat. Only one that has its lease is asked, so that a
    /// dead one does not delay the takeover.
    fn is_primary_busy(&self) -> bool {
        let Some(primary) = self.view.as_ref().and_then(|view| view.serving()) else { return false };
        let socket = peers::connect(&primary.address, REPLICATION_PORT);
        let reply = client::Connection::new(socket, &self.client.password, PEER_TIMEOUT)
            .and_then(|mut connection| connection.call("PING"));
        reply.is_err_and(|error| client::is_busy(&error))
    }

    fn standby_health(&mut self, info: &str) -> Health {
        let is_recent =
            |name| field(info, name).parse().is_ok_and(|seconds: u64| seconds <= UPSTREAM_SILENCE_MAX.as_secs());
        // Without a position it cannot take over, and is not copied again for lack of progress.
        let is_receiving = number(info, "master_sync_in_progress") == 1 && is_recent("master_sync_last_io_seconds_ago");
        if is_receiving || number(info, "loading") == 1 {
            return Health::default();
        }
        let streams = field(info, "master_link_status") == "up"
            && (is_recent("master_last_io_seconds_ago") || self.is_primary_busy());
        if streams {
            self.position =
                Position { epoch: 0, timeline: self.state().0, lsn: Lsn(number(info, "slave_repl_offset")) };
        }
        Health {
            position: Some(self.position),
            streams: streams.then_some(self.position.timeline),
            ..Health::default()
        }
    }

    /// `info` is `None` while the server is busy with a script.
    fn primary_health(&mut self, info: Option<&str>) -> Result<Health> {
        self.position.timeline = self.state().0;
        self.position.lsn = info.map_or(self.position.lsn, |info| Lsn(number(info, "master_repl_offset")));
        let mut health = Health { position: Some(self.position), ..Health::default() };
        if let (Some(gate), Some(followers), Some(view)) = (&self.gate, &mut self.followers, &self.view) {
            followers.follow(&self.site, view, gate)?;
            let found = gate.lock().as_ref().map(|window| window.followers(os::clock::now(), FOLLOWER_SILENCE_MAX));
            // The position of a busy server is out of date, so no member may become the sync by reaching it.
            let may_count = |id: &_| info.is_some() || self.role == Role::Primary(Commits::Confirmed(*id));
            health.followers = found.unwrap_or_default();
            health.followers.retain(|id, _| may_count(id));
        }
        Ok(health)
    }
}

impl Appliance for Redis {
    fn new(site: Site) -> Redis {
        Redis {
            client: Client::new(&site, SOCKET),
            site,
            server: None,
            settings: Vec::new(),
            view: None,
            role: Role::Standby(None),
            replicates: false,
            serves_peers: false,
            gate: None,
            followers: None,
            position: Position::default(),
        }
    }

    fn observe(&mut self, view: &Arc<View>) {
        self.view = Some(Arc::clone(view));
    }

    fn provision(&mut self, _: &Path) -> Result<()> {
        Ok(())
    }

    fn configure(&mut self, view: &View) -> Result<()> {
        let mut users = format!(
            "user {ADMIN} on >{} ~* &* +@all\nuser default {}\nuser {}\n",
            self.client.password,
            self.default_user(view),
            self.replication_user()
        );
        let logins = self.site.logins(view);
        users.extend(logins.iter().map(|(user, password)| format!("user {user} on >{password} {APP_RULES}\n")));
        site::write(&self.site.options.memory.join("users.acl"), &users)?;
        let chosen = |(name, default): (&str, &str)| {
            (name.replace('_', "-"), view.wanted.settings.get(name).map_or(default, String::as_str).to_owned())
        };
        self.settings = SETTINGS.map(chosen).into();
        if let Role::Primary(commits) = self.role
            && self.server.is_some()
            && self.replicates != self.wants_replication()
        {
            log::info!(members = view.wanted.members; "restarting the server for another number of members");
            self.lead(commits)?;
        }
        if self.server.is_some() {
            let pairs: String = self.settings.iter().map(|(name, value)| format!(" {name} \"{value}\"")).collect();
            self.client.call(&format!("CONFIG SET{pairs}"))?;
        }
        if self.server.is_some() && self.replicates {
            // Established links stay. A new one is retried until both of its members have the same view.
            self.client.call(&format!("ACL SETUSER {}", self.replication_user()))?;
            self.client.call(&format!("CONFIG SET masterauth {}", self.replication_password()))?;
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
                if self.replicates {
                    self.client.call(&format!("CLIENT KILL USER {}", peers::REPLICATOR))?;
                }
            }
        }
        Ok(())
    }

    fn promote(&mut self, commits: Commits) -> Result<()> {
        if self.server.is_none() {
            crate::volume::clear(&import::work_dir(&self.site))?;
        }
        self.lead(commits)
    }

    fn replicate(&mut self, upstream: Option<&str>) -> Result<()> {
        if matches!(self.role, Role::Primary(_)) {
            self.fence();
        }
        self.role = Role::Standby(upstream.map(str::to_owned));
        self.start()?;
        self.client.call(&format!("REPLICAOF {}", source(upstream).join(" "))).map(drop)
    }

    fn copy(&mut self, from: &str, dir: &Path) -> Result<()> {
        peers::fetch_copy(&self.site, from, self.state().1, |content| unpack(content, dir))
    }

    fn copy_running(&mut self, dir: &Path) -> Result<()> {
        crate::forks::run(&self.site, &mut save_command(&self.site, &dir.join(FIRST_LOG)), dir)
    }

    fn close(&mut self) -> Result<()> {
        self.close_gate();
        self.client.call(&format!("CLIENT PAUSE {} WRITE", u32::MAX)).map(drop)
    }

    fn stop(&mut self) -> Result<()> {
        self.close_gate();
        let Some(mut server) = self.server.take() else { return Ok(()) };
        server.signal(Signal::SIGTERM);
        self.site.wait(|| server.has_ended())
    }

    fn fence(&mut self) {
        self.close_gate();
        signal_all_in(&self.site.database(), Self::FENCE_SIGNAL);
        self.server = None;
    }

    fn health(&mut self) -> Result<Health> {
        self.server.as_mut().map_or(Ok(()), Program::check)?;
        // This is the most frequent call on the one instance that may stop the server.
        if self.server.is_some() && import::take_request(&self.site) {
            self.load_upload()?;
        }
        let info = match self.client.call(if self.replicates { "INFO replication persistence" } else { "PING" }) {
            Ok(info) => Some(info),
            // One that is busy with a script, or has all the clients that it takes, is alive.
            Err(Error::Refused { .. }) => None,
            Err(error) => return Err(error),
        };
        match self.role {
            Role::Primary(_) => self.primary_health(info.as_deref()),
            Role::Standby(_) => Ok(self.standby_health(&info.unwrap_or_default())),
        }
    }

    fn backup(&mut self, out: &mut dyn Write) -> Result<u64> {
        snapshot(&self.site, "backup.rdb", out).map(|()| 0)
    }

    /// Its log has no checksums, so it is written again from the memory.
    fn scrub(&mut self, _: &mut dyn Write) -> Result<Scrubbed> {
        self.client.call("BGREWRITEAOF").map(|_| Scrubbed::Intact)
    }

    fn restore(&mut self, archive: &Archive, backup: &Backup, _: Option<u64>, dir: &Path) -> Result<()> {
        archive.read(backup, |content| unpack(content, dir))
    }

    fn verify(&mut self, dir: &Path) -> Result<String> {
        Program::run(&self.site, Command::new("redis-check-rdb").arg(dir.join(FIRST_LOG)))
            .map(|()| "all keys".to_owned())
    }

    fn import(&mut self, content: &mut dyn Read, bytes: u64) -> Result<String> {
        let keys = import::receive(&self.site, content, bytes)?;
        // The gate replies once the sync has the new data too.
        let stream = peers::connect("127.0.0.1", Kind::Redis.engine().ports[0]);
        match client::Connection::new(stream, &self.client.password, CONFIRMATION_TIMEOUT) {
            Ok(_) => Ok(format!("{keys} keys")),
            Err(_) => {
                Err(refused("Redis", "the file was loaded, but no standby has confirmed it, so a failover may undo it"))
            }
        }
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
            Tool::ClearTraces => return clear_traces(&self.client),
            _ => return Err(Error::Unsupported("provide that report")),
        };
        let all = self.client.call("INFO")?;
        let pairs = client::fields(&all).filter(|(name, _)| wanted.contains(name));
        let mut rows = Vec::from_iter(pairs.map(|(name, value)| (name, value.to_owned())));
        let refused = number(&all, "client_query_buffer_limit_disconnections");
        if tool == Tool::Summary && refused > 0 && number(&all, "tcp_port") == u64::from(REPLICATION_PORT) {
            let limit = types::units::format_size(request_bytes_max(&self.site));
            let text = format!(
                "{refused} connections were closed for a request of over {limit}; more `memory` raises that limit"
            );
            rows.push(("notice", text));
        }
        Ok(Rows::named(rows))
    }

    fn sample(&mut self) -> Result<Sample> {
        checks::measure(&self.client)
    }
}
