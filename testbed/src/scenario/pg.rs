//! A datastore as its app sees it, and clients that record the writes it has acknowledged.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use store_client::StoreClient;
use types::datastore::View;

use crate::shell::{self, Output};
use crate::{Cluster, say};

pub mod faults;
mod patroni;
pub mod routine;

/// How long anything may take to come back.
pub const PATIENCE: Duration = Duration::from_secs(150);

/// The Postgres of an app.
#[derive(Clone, Debug)]
pub struct Database {
    /// The app.
    pub app: String,
    /// The resource.
    pub id: String,
    /// Its user and password, as libpq takes them.
    pub login: String,
}

/// Have the layers of datastores on these hosts, and keep them for later clusters.
pub fn prepare(hosts: &[Cluster]) {
    let layers = ["pgbouncer", "postgresql-18", "redis"];
    for host in hosts {
        host.load_layers(&["pgbouncer", "postgresql", "redis"]);
        for layer in layers {
            host.build_layer(layer);
        }
        host.save_stack();
    }
}

/// A program in a host's network that is not struck with the host.
#[must_use]
pub fn beside(host: &Cluster, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{}", host.net.name)).args(["--", program]);
    command
}

impl Database {
    /// Make an app with one, by these further arguments of `resource add`.
    #[must_use]
    pub fn add(host: &Cluster, app: &str, more: &[&str]) -> Database {
        let _ = host.slipway(&["create", app, "--no-remote"]).ok();
        let out = host.slipway(&[&["--app", app, "resource", "add", "postgres"], more].concat());
        assert!(out.code == 0, "{out}\n{}", host.slipway(&["--app", app, "pg", "logs", "--init"]));
        Database::of(host, app, "DATABASE_URL")
    }

    /// The one that has given an app this variable.
    #[must_use]
    pub fn of(host: &Cluster, app: &str, variable: &str) -> Database {
        let all = host.controller().call(&api::controller::RESOURCES, &[app], &()).unwrap();
        let found = all.into_iter().find(|one| one.env.contains_key(variable)).unwrap();
        let parts = Vec::from_iter(found.env[variable].split(['/', ':', '@']));
        Database {
            app: app.to_owned(),
            id: found.id.to_string(),
            login: format!("dbname=app user={} password={}", parts[3], parts[4]),
        }
    }

    /// `slipway pg`.
    pub fn pg(&self, host: &Cluster, args: &[&str]) -> Output {
        host.slipway(&[&["--app", &self.app, "pg", "--resource", &self.id], args].concat())
    }

    /// The same, which must succeed.
    pub fn ask(&self, host: &Cluster, args: &[&str]) -> String {
        let out = self.pg(host, args);
        assert!(out.code == 0, "{out}\n{}", self.story(host));
        out.stdout
    }

    /// What helps when something has failed.
    #[must_use]
    pub fn story(&self, host: &Cluster) -> String {
        let command = self.view(host).map_or("pg", |view| view.wanted.kind.engine().command);
        let run =
            |args: &[&str]| host.slipway(&[&["--app", &self.app, command, "--resource", &self.id], args].concat());
        format!("{}\n{}", run(&["logs", "--init", "--lines", "150"]), run(&["info"]))
    }

    /// What the store has of it.
    #[must_use]
    pub fn view(&self, host: &Cluster) -> Option<View> {
        api::datastore::view(&StoreClient::new(&api::paths::store_socket(&host.path("run"))), &self.id).ok()?
    }

    /// Wait for a view.
    pub fn until(&self, host: &Cluster, is_so: impl Fn(&View) -> bool) -> View {
        let found = testkit::wait_for(PATIENCE, || self.view(host).filter(&is_so));
        found.unwrap_or_else(|| panic!("it does not get there: {:?}\n{}", self.view(host), self.story(host)))
    }

    /// How each member is reached, the primary first, once all is as it is wanted.
    #[must_use]
    pub fn members(&self, host: &Cluster) -> Vec<String> {
        let view = self.until(host, View::is_settled);
        let others = view.members.values().filter(|one| Some(*one) != view.serving());
        view.serving().into_iter().chain(others).map(|one| format!("host={} {}", one.address, self.login)).collect()
    }

    /// Run statements on the primary.
    pub fn sql(&self, host: &Cluster, sql: &str) -> Output {
        let view = self.until(host, |view| view.serving().is_some());
        psql(host, &format!("host={} {}", view.serving().unwrap().address, self.login), sql)
    }

    /// Make a TCP route to the leader of its service whose name ends so; gives how it is reached on any host.
    #[must_use]
    pub fn route(&self, host: &Cluster, end: &str, port: u16) -> String {
        let name = self.until(host, View::is_settled).wanted.name.to_string();
        let _ = host
            .slipway(&[
                "--app",
                &name,
                "route",
                "add",
                &format!("tcp:{port}"),
                "--service",
                &format!("{name}{end}"),
                "--leader",
            ])
            .ok();
        let way = format!("host=127.0.0.1 port={port} {}", self.login);
        let answers =
            testkit::wait_for(Duration::from_secs(20), || (psql(host, &way, "select").code == 0).then_some(()));
        assert!(answers.is_some(), "{}\n{}", psql(host, &way, "select"), self.story(host));
        way
    }

    /// Wait until there are so many backups.
    pub fn backed_up(&self, host: &Cluster, count: usize) {
        let made =
            testkit::wait_for(PATIENCE, || (self.pg(host, &["backups"]).stdout.lines().count() > count).then_some(()));
        assert!(made.is_some(), "there is no backup\n{}", self.story(host));
    }

    /// The volume of a seat, as its host sees it.
    #[must_use]
    pub fn volume(&self, host: &Cluster, seat: u8) -> String {
        let name =
            types::VolumeName::of_process(&self.id.parse().unwrap(), &format!("m{seat}").parse().unwrap(), 0).unwrap();
        host.path("data/volumes").join(name.as_str()).display().to_string()
    }

    /// Remove it from its app.
    pub fn remove(self, host: &Cluster) {
        let _ = host.slipway(&["--app", &self.app, "resource", "remove", "--yes", "--purge", &self.id]).ok();
    }
}

/// Run statements.
pub fn psql(host: &Cluster, way: &str, sql: &str) -> Output {
    shell::run(beside(host, "psql").args(["-XAtq", "-d", way, "-c", sql]).env("PGCONNECT_TIMEOUT", "10"))
}

/// Clients that make transfers, and the file in which they note each one that was acknowledged.
#[derive(Debug)]
pub struct Bank {
    history: PathBuf,
    clients: Vec<Child>,
}

/// What a check has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub struct Audit {
    /// Transfers that clients were told are committed.
    pub acknowledged: u64,
    /// Of those, the ones that the primary lacks.
    pub lost: u64,
    /// Transfers that it has twice.
    pub duplicated: u64,
    /// Accounts that do not fit the transfers, transfers from after the moment of a restore, and members that differ from the primary.
    pub divergent: u64,
}

impl Audit {
    fn of(script: &mut Command) -> Audit {
        let out = shell::run(script);
        out.stderr.lines().for_each(say);
        serde_json::from_str(&out.ok()).unwrap()
    }

    /// Whether there was something to check, and all is well.
    #[must_use]
    pub fn is_clean(self) -> bool {
        self.acknowledged > 0 && self.lost + self.duplicated + self.divergent == 0
    }
}

impl Bank {
    /// Make its tables.
    #[must_use]
    pub fn open(host: &Cluster, primary: &str) -> Bank {
        let tables = "create table transfers (id bigint, payer int, payee int, amount int, at timestamptz default clock_timestamp()); \
            create table accounts (id int primary key, balance bigint); insert into accounts select generate_series(1, 500), 0";
        let _ = psql(host, primary, tables).ok();
        let history = host.path(&os::entropy::uuid());
        File::create(&history).unwrap();
        Bank { history, clients: Vec::new() }
    }

    fn script(&self, host: &Cluster, verb: &str, ways: &[String]) -> Command {
        let mut command = beside(host, "/usr/bin/python3");
        // As text, because a virtual machine has no source tree.
        command.args(["-c", include_str!("pg/bank.py"), verb]).arg(&self.history).args(ways);
        command
    }

    /// Have a client beside each host try these ways.
    pub fn start(&mut self, hosts: &[Cluster], ways: &[String]) {
        self.clients =
            hosts.iter().map(|host| self.script(host, "write", ways).stdin(Stdio::piped()).spawn().unwrap()).collect();
        assert!(self.goes_on(), "nothing is acknowledged");
    }

    fn size(&self) -> u64 {
        self.history.metadata().unwrap().len()
    }

    /// Wait until some dozen more are acknowledged: more than can have been on their way.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        let before = self.size();
        testkit::wait_for(PATIENCE, || (self.size() > before + 1_500).then_some(())).is_some()
    }

    /// The longest time without an acknowledgement that has ended after this one, in milliseconds since 1970.
    #[must_use]
    pub fn outage(&self, since_ms: u64) -> Duration {
        let history = std::fs::read_to_string(&self.history).unwrap();
        let times: Vec<u64> = history.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok()).collect();
        Duration::from_millis(
            times
                .windows(2)
                .filter(|pair| pair[1] > since_ms)
                .map(|pair| pair[1].saturating_sub(pair[0]))
                .max()
                .unwrap_or(0),
        )
    }

    fn stop(&mut self) {
        self.clients.iter_mut().for_each(|client| drop(client.stdin.take()));
        self.clients.drain(..).for_each(|mut client| drop(client.wait()));
    }

    /// End the clients, and compare their history with these members, of which the first is the primary.
    pub fn audit(&mut self, host: &Cluster, members: &[String]) -> Audit {
        self.stop();
        Audit::of(&mut self.script(host, "audit", members))
    }

    /// Fork the database as it was at a moment, and compare that with the history up to then.
    #[must_use]
    pub fn audit_at(&self, host: &Cluster, database: &Database, moment_ms: u64) -> Audit {
        database.ask(host, &["fork", "--at", &os::clock::WallTime::from_unix_millis(moment_ms).to_string()]);
        let fork = Database::of(host, &database.app, "FORK_URL");
        let audit = Audit::of(self.script(host, "audit", &fork.members(host)).env("UNTIL_MS", moment_ms.to_string()));
        fork.remove(host);
        audit
    }
}
