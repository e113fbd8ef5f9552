//! The datastores of previews: forks of each engine, and the loss of their host.

use testbed::cluster::{FEW_LAYERS, Options};
use testbed::hosts::Hosts;
use testbed::scenario::pg::Database;
use testbed::scenario::previews::{Inventory, LIMIT, get, push_branch};
use testbed::{App, Cluster, shell};
use testkit::wait_until;

/// An engine's console, with statements that store the word WORD and that read all stored words.
struct Console {
    command: &'static [&'static str],
    write: &'static str,
    read: &'static str,
}

const CREATE_AND_INSERT: &str = "create table if not exists words (word text); insert into words values ('WORD');";
const SELECT: &str = "select word from words order by word;";
const POSTGRES: Console = Console { command: &["pg", "psql", "--", "-Atq"], write: CREATE_AND_INSERT, read: SELECT };
const MYSQL: Console = Console { command: &["mysql", "console", "--", "-N"], write: CREATE_AND_INSERT, read: SELECT };
const REDIS: Console = Console { command: &["redis", "cli"], write: "rpush words WORD", read: "lrange words 0 -1" };

impl Console {
    #[track_caller]
    fn send(&self, cluster: &Cluster, app: &str, input: &str) -> String {
        let mut command = cluster.command(&cluster.binary());
        let output = shell::run_with_input(command.args(["--app", app]).args(self.command), input.as_bytes());
        Vec::from_iter(output.ok().split_whitespace()).join(" ")
    }

    #[track_caller]
    fn write(&self, cluster: &Cluster, app: &str, word: &str) {
        self.send(cluster, app, &self.write.replace("WORD", word));
    }

    #[track_caller]
    fn read(&self, cluster: &Cluster, app: &str) -> String {
        self.send(cluster, app, self.read)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Disk {
    Xfs,
    Ext4,
    /// It has less free space than a copy must leave.
    FullExt4,
}

fn every_engine_is_forked(disk: Disk) {
    let has_reflinks = disk == Disk::Xfs;
    let options = Options { disk_bytes: Some(8 << 30), has_reflinks, layers: Some(&FEW_LAYERS), ..Options::default() };
    let cluster = &Cluster::start(options);
    cluster.load_layers(&["postgresql-18", "mysql", "redis"]);
    let app = App::from_files(cluster, "shop", &[("index.html", "main")]);
    let engines = [("postgres", POSTGRES), ("mysql", MYSQL), ("redis", REDIS)];
    for (engine, console) in &engines {
        let _ = app.slipway_here(&["resource", "add", engine]).ok();
        console.write(cluster, "shop", "before");
    }
    app.deploy(&[]);
    let _ = app.slipway_here(&["previews", "on", "--fork"]).ok();
    if disk == Disk::FullExt4 {
        let fill = "cd \"$0\"; fallocate -l $(($(df -m --output=avail . | tail -n 1) - 2000))M ballast";
        let _ = cluster.inside("sh", &["-ec", fill, cluster.path("data").to_str().unwrap()]).ok();
    }
    let inventory = Inventory::of(cluster);
    let checkpoint = || POSTGRES.send(cluster, "shop", "select redo_lsn from pg_control_checkpoint();");
    let earlier = checkpoint();
    let (_, preview) = push_branch(cluster, &app, "try", &[]);
    assert!(!has_reflinks || checkpoint() != earlier, "the source wrote no checkpoint");
    for (engine, console) in &engines {
        console.write(cluster, "shop", "parent");
        console.write(cluster, &preview, "preview");
        let words = ["shop", &preview].map(|app| console.read(cluster, app));
        assert_eq!(words, ["before parent", "before preview"], "{engine}");
        let url = format!("{}_URL", engine.to_uppercase().replace("POSTGRES", "DATABASE"));
        let datastore = Database::of(cluster, &preview, &url).view(cluster).unwrap().wanted;
        assert_eq!(datastore.source == types::datastore::Source::Copy, disk != Disk::FullExt4, "{engine}");
    }
    let ids = inventory.newer_apps(cluster);
    let _ = app.git(&["push", "slipway", "--delete", "try"]).ok();
    inventory.wait_until_restored(cluster, &ids);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_forks_every_engine_with_reflinks() {
    every_engine_is_forked(Disk::Xfs);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_forks_every_engine_by_a_copy() {
    every_engine_is_forked(Disk::Ext4);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_forks_every_engine_from_backups() {
    every_engine_is_forked(Disk::FullExt4);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_says_when_its_datastore_has_no_memory() {
    let cluster = &Cluster::start(Options::default());
    cluster.load_layers(&["redis"]);
    let [app, ballast] = ["shop", "ballast"].map(|name| App::from_files(cluster, name, &[("index.html", "main")]));
    let _ = app.slipway_here(&["resource", "add", "redis"]).ok();
    REDIS.write(cluster, "shop", "before");
    app.deploy(&[]);
    ballast.deploy(&[]);
    let _ = ballast.slipway_here(&["scale", "web=0"]).ok();
    let _ = app.slipway_here(&["previews", "on", "--fork", "--idle", "30s"]).ok();
    let inventory = Inventory::of(cluster);
    let (_, preview) = push_branch(cluster, &app, "first", &[]);
    inventory.wait_until_asleep(cluster);

    let host = cluster.controller().call(&api::controller::HOSTS, &[], &()).unwrap().remove(0);
    let free_mb = (host.host.capacity.memory_bytes - host.held.memory_bytes) >> 20;
    let _ = ballast.slipway_here(&["limit", "set", "web", &format!("memory={}M", free_mb - 16)]).ok();
    let _ = ballast.slipway_here(&["scale", "web=1"]).ok();
    let refused = app.git(&["push", "slipway", "main:refs/heads/second"]).failed();
    assert!(refused.contains("the hosts have no capacity"), "{refused}");
    let refused = cluster.slipway(&["--app", &preview, "redis", "cli", "--", "ping"]).failed();
    assert!(refused.contains("MB of memory free") && refused.contains("slipway previews end"), "{refused}");

    let _ = ballast.slipway_here(&["scale", "web=0"]).ok();
    assert_eq!(REDIS.read(cluster, &preview), "before");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_scrubbed_preview_has_no_original_value() {
    let cluster = &Cluster::start(Options::default());
    cluster.load_layers(&["postgresql-18", "mysql", "redis"]);
    let app = App::from_files(cluster, "shop", &[("index.html", "main")]);
    for engine in ["postgres", "mysql", "redis"] {
        let _ = app.slipway_here(&["resource", "add", engine]).ok();
    }
    let _ = app.slipway_here(&["env", "set", "SLIPWAY_PACKAGES=postgresql-client"]).ok();
    app.deploy(&[]);
    let data = "create table cards as select 'original' || n as number, n % 3 as kind from generate_series(1, 500) n;
        create statistics both_columns (mcv) on number, kind from cards;
        create materialized view first as select number from cards; create view between_them as table first;
        create materialized view second as table between_them; analyze; create database archive;
        \\c archive
        create table cards as select 'original' as number;";
    POSTGRES.send(cluster, "shop", data);
    let data = "create database app_old; create table app_old.cards (number varchar(20) primary key);
        insert into app_old.cards values ('original');
        create table cards (number varchar(20) references app_old.cards (number)) with system versioning;
        insert into cards values ('original'); update cards set number = null;";
    MYSQL.send(cluster, "shop", data);
    REDIS.send(cluster, "shop", "set own kept\nselect 3\nset card original");
    let _ = app.slipway_here(&["redis", "fork"]).ok();
    // It takes longer than the controller waits in one attempt.
    let scrub = "psql $DATABASE_URL -c 'truncate cards' -c 'select pg_sleep(12)'";
    let _ = app.slipway_here(&["previews", "on", "--fork", "--scrub", scrub]).ok();
    let (pushed, preview) = push_branch(cluster, &app, "try", &[]);
    let is_untouched =
        |engine: &str| pushed.to_string().contains(&format!("the scrub command changed nothing in {engine}-"));
    assert!(is_untouched("mysql") && !is_untouched("postgres"), "{pushed}");
    let read =
        "select histogram_bounds from pg_stats where attname = 'number'; select most_common_vals from pg_stats_ext;
        table second;
        \\c archive
        select 'original' from pg_tables where tablename = 'cards';";
    assert!(POSTGRES.send(cluster, "shop", read).matches("original").count() > 600);
    assert_eq!(POSTGRES.send(cluster, &preview, read), "");
    let read = "select number from cards for system_time all where number is not null; show tables from app_old;";
    assert_eq!(["shop", &preview].map(|app| MYSQL.send(cluster, app, read)), ["original cards", ""]);
    for (command, in_preview) in
        [(&["redis", "--resource", "REDIS", "cli"][..], "kept OK"), (&["redis", "--resource", "FORK", "cli"][..], "OK")]
    {
        let read = |app| Console { command, ..REDIS }.send(cluster, app, "get own\nselect 3\nget card");
        assert_eq!(["shop", &preview].map(read), ["kept OK original", in_preview]);
    }
    let mut load = cluster.command(&cluster.binary());
    let loaded = shell::run_with_input(load.args(["--app", &preview, "mysql", "restore", "--yes"]), b"select 1;");
    assert!(loaded.code == 0 && !loaded.stderr.contains("undo:"), "{loaded}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_is_replaced_while_its_host_is_down() {
    let mut hosts = Hosts::start(3);
    hosts.hosts.iter().for_each(|host| host.load_layers(&["redis"]));
    let first = &hosts.hosts[0];
    let app = App::from_files(first, "shop", &[("index.html", "main")]);
    let _ = app.slipway_here(&["resource", "add", "redis"]).ok();
    app.deploy(&[]);
    let _ = app.slipway_here(&["previews", "on"]).ok();
    // The first host has the repository, so it stays.
    let (branch, preview, lost) = (0..10)
        .find_map(|number| {
            let branch = format!("b{number}");
            let (_, preview) = push_branch(first, &app, &branch, &[("index.html", "old")]);
            let slots = Database::of(first, &preview, "REDIS_URL").view(first).unwrap().wanted.seats;
            Some((branch, preview, hosts.place(slots[&1].host.as_str()))).filter(|(_, _, place)| *place != 0)
        })
        .unwrap();
    REDIS.write(first, &preview, "old");
    let datastore = Database::of(first, &preview, "REDIS_URL").view(first).unwrap().wanted.app;

    hosts.power_off(lost);
    let first = &hosts.hosts[0];
    let app = App::again(first, "shop");
    wait_until("the loss", LIMIT, || first.slipway(&["host", "list"]).stdout.contains("down").then_some(()));
    let _ = first.slipway(&["host", "start", "--wait"]).ok();
    app.change(&[("index.html", "new")]);
    let refused = app.git(&["push", "slipway", &branch]).failed();
    assert!(refused.contains("which is down") && refused.contains("slipway previews end"), "{refused}");
    let _ = app.slipway_here(&["previews", "end", &branch]).ok();
    let _ = app.git(&["push", "slipway", &branch]).ok();
    assert_eq!((get(first, &preview, "/").body.as_str(), REDIS.read(first, &preview).as_str()), ("new", ""));

    hosts.hosts[lost].boot();
    let volumes = rpc::Client::socket(&api::paths::host_socket(&hosts.hosts[lost].path("run")));
    wait_until("the old volume to go", LIMIT, || {
        let all = volumes.call(&api::host::VOLUMES, &[], &()).ok()?;
        all.iter().all(|volume| !volume.name.as_str().contains(datastore.as_str())).then_some(())
    });
}
