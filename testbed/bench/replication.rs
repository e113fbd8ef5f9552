//! Replicated Redis and MySQL, each beside the same programs with two replicas and nothing of ours around them.
//!
//! The plain servers run in jobs of an ordinary app, so both sides have the same disks, network and memory. The client
//! runs beside the host of both primaries.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use api::controller::{APP_RELEASE, JOBS, Job, NewRelease, RELEASE_CREATE};
use testbed::cluster::Held;
use testbed::scenario::failover::equipment;
use testbed::scenario::pg::{Database, beside};
use testbed::{App, Cluster, Hosts, shell};
use types::ProcessType;
use types::app::{ProcessVolume, Release};
use types::datastore::{MemberId, View};

use crate::quantile;

const PLAIN_PORT: u16 = 7000;
const PATIENCE: Duration = Duration::from_secs(30);

/// A server that the client can use.
struct Target {
    address: String,
    port: u16,
    user: String,
    password: String,
}

/// An idle job of an ordinary app that has the engine's Debian package.
struct PlainJob<'a> {
    host: &'a Cluster,
    id: String,
    address: String,
}

impl<'a> PlainJob<'a> {
    /// One on each host: first on that of the datastore's primary, then on those of its sync and its async.
    fn start_all(hosts: &'a Hosts, view: &View, package: &str) -> Vec<PlainJob<'a>> {
        let files = [("index.html", ""), ("Aptfile", package), ("Procfile", "idle: sleep infinity")];
        let app = App::from_files(&hosts.hosts[0], "plain", &files);
        app.deploy(&[]);
        // Its jobs reach each other only on a port that it declares.
        let settings = format!("process set idle memory=2G --port {PLAIN_PORT} --check exec:true");
        let _ = app.slipway_here(&Vec::from_iter(settings.split(' '))).ok();
        let _ = app.slipway_here(&["scale", "web=0"]).ok();
        add_volumes(&hosts.hosts[0]);
        let _ = app.slipway_here(&["scale", "idle=3", "--queue"]).ok();
        let jobs = testkit::wait_for(PATIENCE, || {
            let mut jobs = hosts.hosts[0].controller().call(&JOBS, &["plain"], &()).unwrap();
            jobs.retain(|job| job.state == "up" && job.process_type.as_str() == "idle");
            (BTreeSet::from_iter(jobs.iter().map(|job| &job.host_id)).len() == 3).then_some(jobs)
        });
        let jobs = jobs.unwrap_or_else(|| panic!("{}", app.slipway_here(&["ps"])));
        let state = view.state.as_ref().unwrap();
        let beside_member = |id: &MemberId| {
            let name = &view.wanted.seats[&id.seat].host;
            let is_there = |job: &&Job| job.host_id.as_ref() == Some(name);
            let (host, id) =
                (&hosts.hosts[hosts.place(name.as_str())], jobs.iter().find(is_there).unwrap().id.to_string());
            let address = host.slipway(&["--app", "plain", "exec", &id, "--", "hostname", "-i"]).ok().trim().to_owned();
            PlainJob { host, id, address }
        };
        [&state.primary].into_iter().chain(&state.sync).chain(&state.asyncs).map(beside_member).collect()
    }

    fn exec_words<'s>(&'s self, script: &'s str) -> [&'s str; 8] {
        ["--app", "plain", "exec", &self.id, "--", "sh", "-ec", script]
    }

    /// Run a script until the result is dropped.
    fn hold(&self, script: &str) -> Held {
        let binary = shell::binary().display().to_string();
        self.host.hold(&[&[binary.as_str()][..], &self.exec_words(script)].concat())
    }

    /// Repeat a script until it succeeds.
    fn until(&self, script: &str) {
        let run = || self.host.slipway(&self.exec_words(script));
        assert!(testkit::wait_for(PATIENCE, || (run().code == 0).then_some(())).is_some(), "{}", run());
    }
}

/// Give the plain job of each host a volume. On a job's other files, `fsync` does nothing.
fn add_volumes(host: &Cluster) {
    let controller = host.controller();
    let Release { artifacts, mut processes, env, .. } = controller.call(&APP_RELEASE, &["plain"], &()).unwrap();
    let volume = ProcessVolume { path: "/data".to_owned(), name: None, each_host: true };
    processes.get_mut(&"idle".parse::<ProcessType>().unwrap()).unwrap().volumes = vec![volume];
    let artifacts = artifacts.iter().map(ToString::to_string).collect();
    let new = NewRelease { app_id: "plain".into(), artifacts, processes, env, deploy: true, ..NewRelease::default() };
    controller.call(&RELEASE_CREATE, &[], &new).unwrap();
}

/// A replicated datastore and a single one of an engine.
struct Subject<'a> {
    plain_jobs: Vec<PlainJob<'a>>,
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
            let database = Database::of(host, &app, &format!("{}_URL", engine.to_uppercase()));
            let _ = database.until(host, View::is_settled);
            let _ = host.slipway(&["--app", &app, engine, "set", "memory=2G"]).ok();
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
        let package = if engine == "redis" { "redis-server" } else { "mariadb-server" };
        Subject { plain_jobs: PlainJob::start_all(hosts, &view, package), replicated, single: add("single").1 }
    }

    fn client(&self, program: &str) -> Command {
        beside(self.plain_jobs[0].host, program)
    }

    fn plain(&self) -> Target {
        let address = self.plain_jobs[0].address.clone();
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
    let jobs = &subject.plain_jobs;
    let server = format!(
        "mkdir /data/plain; cd /data/plain; exec redis-server --port {PLAIN_PORT} --protected-mode no --save '' \
         --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --user plain on '>plain' '~*' +@all"
    );
    let mut servers = vec![jobs[0].hold(&server)];
    for job in &jobs[1..] {
        servers.push(job.hold(&format!("{server} --replicaof {} {PLAIN_PORT}", jobs[0].address)));
        job.until(&format!("redis-cli -p {PLAIN_PORT} info replication | grep -q master_link_status:up"));
    }
    // Redis rewrites its log after about 400,000 writes. A shorter run is slow or fast by whether it meets a rewrite.
    for (command, pipeline, requests) in
        [("set", 1, 30_000), ("set", 16, 640_000), ("get", 1, 60_000), ("get", 16, 600_000)]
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
    let jobs = &subject.plain_jobs;
    let console = "mariadb --no-defaults --skip-ssl --socket /dev/shm/plain.sock --user plain --password=plain";
    let mut servers = Vec::new();
    for (at, job) in jobs.iter().enumerate() {
        let role = match at {
            0 => "--rpl-semi-sync-master-enabled --rpl-semi-sync-master-wait-point=AFTER_SYNC",
            1 => "--rpl-semi-sync-slave-enabled --sync-relay-log=1",
            _ => "",
        };
        let script = format!(
            "options='--no-defaults --datadir=/data/plain --skip-name-resolve --innodb-use-native-aio=0 --innodb-buffer-pool-size=512M \
                 --innodb-log-file-size=256M'
             mariadb-install-db $options --force --skip-test-db
             printf '%s;\\n' 'set sql_log_bin = 0' 'create database app' \"grant all on *.* to plain identified by 'plain'\" >/dev/shm/plain.sql
             exec /usr/sbin/mariadbd $options --port={PLAIN_PORT} --socket=/dev/shm/plain.sock --init-file=/dev/shm/plain.sql --server-id={} \
                 --log-bin=binlog --relay-log=relay --sync-binlog=1 --binlog-format=row --log-slave-updates \
                 --slave-parallel-threads=4 {role}",
            at + 1
        );
        servers.push(job.hold(&script));
        job.until(&format!("{console} -e 'select 1'"));
    }
    for job in &jobs[1..] {
        let source = format!("master_host='{}', master_port={PLAIN_PORT}", jobs[0].address);
        let login = "master_user='plain', master_password='plain', master_ssl=0";
        job.until(&format!("{console} -e \"change master to {source}, {login}; start slave\""));
        job.until(&format!("{console} -e 'show slave status\\G' | grep -q 'Slave_IO_Running: Yes'"));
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
    jobs[0].until(&status);
}
