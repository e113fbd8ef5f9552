//! Replicated Redis and MySQL, each beside the same programs with two replicas and nothing of ours around them.
//!
//! The plain servers run inside the members' jobs, on other ports, so both sides have the same disks, network and limits. The client
//! runs beside the host of both primaries.

use std::process::Command;

use testbed::cluster::Held;
use testbed::scenario::failover::equipment;
use testbed::scenario::pg::{Database, PATIENCE, beside};
use testbed::{Cluster, Hosts, shell};
use types::datastore::{Member, View};

use crate::quantile;

const PLAIN_PORT: u16 = 7000;

/// A server that the client can use.
struct Target {
    address: String,
    port: u16,
    user: String,
    password: String,
}

/// A replicated datastore and a single one of an engine.
struct Subject<'a> {
    hosts: &'a Hosts,
    view: View,
    replicated: Target,
    single: Target,
}

impl<'a> Subject<'a> {
    fn add(hosts: &'a Hosts, engine: &str) -> Subject<'a> {
        let host = &hosts.hosts[0];
        let add = |plan: &str| {
            let app = format!("{engine}-{plan}");
            let _ = host.slipway(&["create", &app, "--no-remote"]).ok();
            let _ = host.slipway(&["--app", &app, "resource", "add", engine, "--plan", plan]).ok();
            let _ = host.slipway(&["--app", &app, engine, "set", "memory=2G"]).ok();
            let database = Database::of(host, &app, &format!("{}_URL", engine.to_uppercase()));
            let view = database.until(host, View::is_settled);
            let login = Vec::from_iter(database.login.split([' ', '=']));
            let target = Target {
                address: view.serving().unwrap().address.clone(),
                port: view.wanted.kind.engine().ports[0],
                user: login[3].to_owned(),
                password: login[5].to_owned(),
            };
            (view, target)
        };
        let (view, replicated) = add("standard");
        Subject { hosts, view, replicated, single: add("single").1 }
    }

    /// The primary, the sync and the async.
    fn members(&self) -> Vec<&Member> {
        let state = self.view.state.as_ref().unwrap();
        let ids = [&state.primary].into_iter().chain(&state.sync).chain(&state.asyncs);
        ids.map(|id| &self.view.members[&id.seat]).collect()
    }

    fn host_of(&self, member: &Member) -> &'a Cluster {
        &self.hosts.hosts[self.hosts.place(self.view.wanted.seats[&member.report.id.seat].host.as_str())]
    }

    fn exec_words(&self, member: &Member, script: &str) -> Vec<String> {
        let words =
            ["--app", self.view.wanted.name.as_str(), "exec", "--yes", member.job.as_str(), "--", "sh", "-ec", script];
        words.map(str::to_owned).into()
    }

    /// Run a script in a member's job until the result is dropped.
    fn hold(&self, member: &Member, script: &str) -> Held {
        let binary = shell::binary().display().to_string();
        let words = self.exec_words(member, script);
        self.host_of(member).hold(&Vec::from_iter([&binary].into_iter().chain(&words).map(String::as_str)))
    }

    /// Repeat a script in a member's job until it succeeds.
    fn until(&self, member: &Member, script: &str) {
        let words = self.exec_words(member, script);
        let run = || self.host_of(member).slipway(&Vec::from_iter(words.iter().map(String::as_str)));
        assert!(testkit::wait_for(PATIENCE, || (run().code == 0).then_some(())).is_some(), "{}", run());
    }

    fn client(&self, program: &str) -> Command {
        beside(self.host_of(self.members()[0]), program)
    }

    fn plain(&self) -> Target {
        let address = self.members()[0].address.clone();
        Target { address, port: PLAIN_PORT, user: "plain".to_owned(), password: "plain".to_owned() }
    }

    /// Measure a rate on each server in turn, and print the medians of the rates and of each round's ratios.
    fn compare(&self, name: &str, rounds: usize, measure: &dyn Fn(&Target) -> f64) {
        let plain = self.plain();
        let targets = [&self.replicated, &plain, &self.single];
        let mut rates = vec![[0.0; 3]; rounds];
        for (round, rates) in rates.iter_mut().enumerate() {
            for at in if round % 2 == 0 { [0, 1, 2] } else { [2, 1, 0] } {
                rates[at] = measure(targets[at]);
            }
        }
        let column = |figure: &dyn Fn(&[f64; 3]) -> f64| Vec::from_iter(rates.iter().map(figure));
        let [ours, plain, single] = [0, 1, 2].map(|at| quantile(&column(&|round| round[at]), 0.5));
        let to_plain = column(&|round| round[0] / round[1]);
        let [low, median, high] = [0.25, 0.5, 0.75].map(|share| quantile(&to_plain, share));
        let to_single = quantile(&column(&|round| round[0] / round[2]), 0.5);
        println!(
            "{name:<22} {ours:>10.0} {plain:>8.0} {single:>8.0}   {median:.2} ({low:.2} to {high:.2})   {to_single:.2}"
        );
    }
}

/// Run the benchmark of `redis` or `mysql`.
pub(crate) fn run(engine: &str, rounds: usize) {
    let options = testbed::cluster::Options { disk_bytes: None, ..equipment(0, false) };
    let mut hosts = Hosts::start_with(&vec![options; 3]);
    for host in &hosts.hosts {
        host.load_layers(&[engine]);
        host.build_layer(engine);
        host.save_stack();
    }
    let subject = Subject::add(&hosts, engine);
    println!("per second             replicated    plain   single   / plain (quartiles)   / single");
    if engine == "redis" {
        redis(&subject, rounds)
    } else {
        mysql(&subject, rounds)
    }
    hosts.purge();
}

fn redis(subject: &Subject<'_>, rounds: usize) {
    let members = subject.members();
    let server = format!(
        "mkdir /data/plain; cd /data/plain; exec redis-server --port {PLAIN_PORT} --protected-mode no --save '' \
         --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --user plain on '>plain' '~*' +@all"
    );
    let mut servers = vec![subject.hold(members[0], &server)];
    for member in &members[1..] {
        servers.push(subject.hold(member, &format!("{server} --replicaof {} {PLAIN_PORT}", members[0].address)));
        subject.until(member, &format!("redis-cli -p {PLAIN_PORT} info replication | grep -q master_link_status:up"));
    }
    for (command, pipeline, requests) in
        [("set", 1, 30_000), ("set", 16, 160_000), ("get", 1, 60_000), ("get", 16, 600_000)]
    {
        let measure = |target: &Target| {
            let mut client = subject.client("redis-benchmark");
            client.args(["-h", &target.address, "--user", &target.user, "-a", &target.password]);
            let options =
                format!("-p {} -t {command} -P {pipeline} -n {requests} -c 50 -r 100000 -d 100 --csv", target.port);
            let table = shell::run(client.args(options.split(' '))).ok();
            table.lines().last().unwrap().split('"').nth(3).unwrap().parse().unwrap()
        };
        subject.compare(&format!("{}, pipeline of {pipeline}", command.to_uppercase()), rounds, &measure);
    }
}

/// The plain replicas confirm a commit when it is on their disks, as our sync does, and only one of them has to.
fn mysql(subject: &Subject<'_>, rounds: usize) {
    let members = subject.members();
    let console = "mariadb --no-defaults --skip-ssl --socket /dev/shm/plain.sock --user plain --password=plain";
    let mut servers = Vec::new();
    for (at, member) in members.iter().enumerate() {
        let role = match at {
            0 => "--rpl-semi-sync-master-enabled --rpl-semi-sync-master-wait-point=AFTER_SYNC",
            1 => "--rpl-semi-sync-slave-enabled --sync-relay-log=1",
            _ => "",
        };
        let script = format!(
            "options='--no-defaults --datadir=/data/plain --skip-name-resolve --innodb-use-native-aio=0 --innodb-buffer-pool-size=512M \
                 --innodb-log-file-size=256M'
             mariadb-install-db $options --force --skip-test-db
             echo \"set sql_log_bin = 0; create database app; grant all on *.* to plain identified by 'plain';\" >/dev/shm/plain.sql
             exec mariadbd $options --port={PLAIN_PORT} --socket=/dev/shm/plain.sock --init-file=/dev/shm/plain.sql --server-id={} \
                 --log-bin=binlog --relay-log=relay --sync-binlog=1 --binlog-format=row --log-slave-updates \
                 --slave-parallel-threads=4 {role}",
            at + 1
        );
        servers.push(subject.hold(member, &script));
        subject.until(member, &format!("{console} -e 'select 1'"));
    }
    for member in &members[1..] {
        let source = format!("master_host='{}', master_port={PLAIN_PORT}", members[0].address);
        let login = "master_user='plain', master_password='plain', master_ssl=0";
        subject.until(member, &format!("{console} -e \"change master to {source}, {login}; start slave\""));
        subject.until(member, &format!("{console} -e 'show slave status\\G' | grep -q 'Slave_IO_Running: Yes'"));
    }
    let sysbench = |target: &Target, arguments: &str| {
        let Target { address, port, user, password } = target;
        let server =
            format!("--mysql-host={address} --mysql-port={port} --mysql-user={user} --mysql-password={password}");
        let line = format!("{server} --mysql-db=app --table-size=100000 {arguments}");
        shell::run(subject.client("sysbench").args(line.split(' '))).ok()
    };
    for target in [&subject.replicated, &subject.plain(), &subject.single] {
        sysbench(target, "oltp_point_select prepare");
    }
    for (name, test) in [("read", "oltp_point_select"), ("write", "oltp_update_non_index")] {
        for clients in [1, 16] {
            let measure = |target: &Target| {
                let report = sysbench(target, &format!("--threads={clients} --time=1 {test} run"));
                let line = report.lines().find(|line| line.contains("transactions:")).unwrap();
                line.split(['(', ' ']).rev().nth(2).unwrap().parse().unwrap()
            };
            subject.compare(&format!("{name}, {clients} at once"), rounds, &measure);
        }
    }
    let status = format!("{console} -e \"show status like 'Rpl_semi_sync_master_no_tx'\" | grep -qw 0");
    subject.until(members[0], &status);
}
