//! The Postgres appliance on three hosts. Its faults, beside Patroni, are `cargo xtask testbed pg-faults`.

use std::process::{Command, Stdio};
use std::slice::from_ref;
use std::time::Duration;

use os::clock::WallTime;
use testbed::scenario::percentile;
use testbed::scenario::pg::{self, Bank, Database};
use testbed::{Cluster, Hosts, shell};
use types::datastore::View;

type Part = (&'static str, &'static str, fn(&[Cluster], &Database));

/// Each with the plan of its database.
const PARTS: [Part; 6] = [
    ("add", "single", add),
    ("switchover", "standard", switchover),
    ("overhead", "standard", overhead),
    ("pitr", "standard", pitr),
    ("change", "standard", change),
    ("restore", "single", restore),
];

pub(crate) fn run(asked: &[String]) {
    let mut hosts = Hosts::start(3);
    pg::prepare(&hosts.hosts);
    for (name, plan, part) in
        PARTS.into_iter().filter(|part| asked.is_empty() || asked.iter().any(|name| name == part.0))
    {
        let database = Database::add(&hosts.hosts[0], name, &["--plan", plan]);
        database.backed_up(&hosts.hosts[0], 1);
        part(&hosts.hosts, &database);
        database.remove(&hosts.hosts[0]);
    }
    hosts.purge();
}

fn spread(all: &[Duration]) -> String {
    format!(
        "median {:.2?}, longest {:.2?} of {}",
        percentile(all.to_vec(), 50),
        percentile(all.to_vec(), 100),
        all.len()
    )
}

fn now_ms() -> u64 {
    os::clock::wall().unix_millis()
}

/// The host of the primary, and its seat.
fn primary<'a>(hosts: &'a [Cluster], database: &Database) -> (&'a Cluster, u8) {
    let view = database.until(&hosts[0], View::is_settled);
    let seat = view.serving().unwrap().report.id.seat;
    (hosts.iter().find(|host| host.net.name == view.wanted.seats[&seat].host.as_str()).unwrap_or(&hosts[0]), seat)
}

fn add(hosts: &[Cluster], _: &Database) {
    for plan in ["single", "standard"] {
        let took = [1, 2, 3].map(|round| {
            let start = os::clock::now();
            let database = Database::add(&hosts[0], &format!("{plan}{round}"), &["--plan", plan]);
            let _ = database.sql(&hosts[0], "create table first ()").ok();
            let took = os::clock::now().since(start);
            database.remove(&hosts[0]);
            took
        });
        println!("resource add --plan {plan} to the first commit: {}", spread(&took));
    }
}

fn pgbench(host: &Cluster, way: &str, flags: &str) -> Command {
    let mut command = pg::beside(host, "pgbench");
    command.args(flags.split(' ')).arg(way).current_dir(host.path("home"));
    command
}

fn switchover(hosts: &[Cluster], database: &Database) {
    const SECONDS: u64 = 60;
    let host = &hosts[0];
    let pool = database.route(host, "-pool", 3000);
    let _ = shell::run(&mut pgbench(host, &pool, "-i -s 4")).ok();
    let load = pgbench(host, &pool, &format!("-n -c 4 -R 200 -T {SECONDS} -l")).stdout(Stdio::piped()).spawn().unwrap();
    let (end, log, mut begun) =
        (now_ms() + (SECONDS - 6) * 1_000, host.path(&format!("home/pgbench_log.{}", load.id())), Vec::new());
    while now_ms() < end {
        database.until(host, View::is_settled);
        os::clock::pause(Duration::from_secs(1));
        begun.push(now_ms());
        database.ask(host, &["switchover"]);
    }
    let ended = load.wait_with_output().unwrap();
    // The pause of each is the longest transaction that ended before the next began, without its wait for its turn.
    let mut pauses = vec![Duration::ZERO; begun.len()];
    for line in std::fs::read_to_string(log).unwrap().lines() {
        let [_, _, micros, _, seconds, fraction, lag] =
            Vec::from_iter(line.split(' ').map(|word| word.parse::<u64>().unwrap()))[..]
        else {
            continue;
        };
        if let Some(at) = begun.iter().rposition(|start| *start <= seconds * 1_000 + fraction / 1_000) {
            pauses[at] = pauses[at].max(Duration::from_micros(micros - lag));
        }
    }
    println!("pause of a switchover: {}; pgbench: {}", spread(&pauses), ended.status);
    String::from_utf8_lossy(&ended.stdout)
        .lines()
        .filter(|line| line.contains(" transactions"))
        .for_each(|line| println!("  {line}"));
    assert!(ended.status.success(), "{}", database.story(host));
}

/// Microseconds that a host's router and pool have run, and the whole machine.
fn spent(host: &Cluster) -> [f64; 3] {
    let line = r#"for name in 'slipway router$' ^pgbouncer; do
            for pid in $(pgrep -f "$name"); do cat /proc/$pid/task/*/schedstat; done | awk '{ns += $1} END {printf "%f\n", ns / 1e3}'
        done
        awk '/^cpu / {printf "%f\n", ($2 + $3 + $4 + $7 + $8) * 1e4}' /proc/stat"#;
    let said = host.inside("sh", &["-c", line]).ok();
    Vec::from_iter(said.lines().map(|line| line.parse().unwrap())).try_into().unwrap()
}

fn overhead(hosts: &[Cluster], database: &Database) {
    const ROUNDS: usize = 7;
    let host = primary(hosts, database).0;
    let direct = database.members(host).remove(0);
    let ways = [
        ("direct", direct.clone()),
        ("pool", format!("{direct} port=6432")),
        ("route", database.route(host, "", 3001)),
        ("route and pool", database.route(host, "-pool", 3002)),
    ];
    let _ = shell::run(&mut pgbench(host, &direct, "-i -s 10")).ok();
    // By number and not by time, which a hundred logins can use up.
    for (clients, each, more) in [(8, 250, ""), (100, 15, ""), (8, 10, " -C")] {
        let flags = format!("-c {clients} -t {each}{more}");
        let measure = |way: &str| {
            let (before, said, after) =
                (spent(host), shell::run(&mut pgbench(host, way, &format!("-n {flags}"))).ok(), spent(host));
            let rate: f64 = said.split("tps = ").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok()).unwrap();
            let [router, pool, all] = [0, 1, 2].map(|at| (after[at] - before[at]) / f64::from(clients * each));
            [rate, router, pool, all]
        };
        let rounds = [(); ROUNDS].map(|()| ways.each_ref().map(|(_, way)| measure(way)));
        println!("pgbench {flags:<14} tps  x direct; us for each in the router, the pool, the machine");
        for (at, (name, _)) in ways.iter().enumerate() {
            let median = |figure: &dyn Fn(&[[f64; 4]; 4]) -> f64| {
                let mut all = rounds.each_ref().map(figure);
                all.sort_by(f64::total_cmp);
                all[ROUNDS / 2]
            };
            let [rate, router, pool, all] = [0, 1, 2, 3].map(|which| median(&|round| round[at][which]));
            let ratio = median(&|round| round[at][0] / round[0][0]);
            println!("  {name:<18} {rate:>5.0} {ratio:>5.2} {router:>8.0} {pool:>8.0} {all:>8.0}");
        }
    }
    os::clock::pause(Duration::from_secs(7));
    let look = "m=$(pgrep -of 'slipway member$'); for p in $m $(ps -o ppid= $m) $(ps -o ppid= $(ps -o ppid= $m)) $(pgrep -x pgbouncer); do echo $(grep -E '^(Rss|Pss):' /proc/$p/smaps_rollup); done";
    print!("idle again: member, init, shim and pool of the primary\n{}", host.inside("sh", &["-c", look]).ok());
}

/// Each row is a transaction, and has when it began. So it ended between its own time and that of the next.
fn pitr(hosts: &[Cluster], database: &Database) {
    let (host, mut rng, mut right) = (&hosts[0], stdx::Rng::new(os::entropy::seed()), 0);
    let pool = database.route(host, "-pool", 3003);
    let _ = database.sql(host, "create table ticks (at timestamptz default now())").ok();
    std::fs::write(host.path("home/tick.sql"), "insert into ticks default values").unwrap();
    let first = now_ms() / 1_000 + 1;
    let mut load = pgbench(host, &pool, "-n -f tick.sql -R 100 -T 24").stdout(Stdio::null()).spawn().unwrap();
    for args in [&["switchover"][..], &["backups", "create"], &["switchover"]] {
        os::clock::pause(Duration::from_secs(5));
        database.ask(host, args);
    }
    assert!(load.wait().unwrap().success());
    for _ in 0..10 {
        let moment = WallTime::from_unix_millis((first + rng.below(23)) * 1_000).to_string();
        database.ask(host, &["fork", "--at", &moment]);
        let fork = Database::of(host, &database.app, "FORK_URL");
        let begun = database.sql(host, &format!("select at from ticks where at <= '{moment}' order by at")).ok();
        let restored = fork.sql(host, "select at from ticks order by at").ok();
        let missing = begun.strip_prefix(&restored).map(|rest| rest.lines().count());
        println!("  {moment}: {} begun before, {} restored", begun.lines().count(), restored.lines().count());
        right += u32::from(missing.is_some_and(|under_way| under_way <= 1));
        fork.remove(host);
    }
    println!("restores with all that had ended before their second, and nothing begun after it: {right} of 10");
    assert_eq!(right, 10);
}

/// An image with the Postgres of the next Debian.
const NEXT: &str = r#"[ -e "$0" ] || { rm -rf "$0.new"; mmdebstrap --quiet --variant=extract --include=postgresql,libc-bin trixie "$0.new"
    tar -C "$0.new" --exclude='libLLVM*' --exclude='libz3*' --exclude=locale/*/LC_MESSAGES -cf "$0.tar" usr/lib usr/lib64 usr/share/postgresql; rm -r "$0.new"
    umoci init --layout "$0.new"; umoci new --image "$0.new:1"; umoci raw add-layer --image "$0.new:1" "$0.tar"; rm "$0.tar"; mv "$0.new" "$0"; }"#;

fn change(hosts: &[Cluster], database: &Database) {
    let (host, image) = (&hosts[0], shell::root().join("target/postgres-next").display().to_string());
    let _ = shell::sh("sh", &["-ec", NEXT, &image]).ok();
    let _ = host.slipway(&["image", "import", &image, "--name", "next:1"]).ok();
    let way = database.route(host, "", 3004);
    let mut bank = Bank::open(host, &way);
    bank.start(hosts, from_ref(&way));
    for line in
        ["set members=2", "set members=1", "set members=3", "upgrade --image next:1", "upgrade --major", "switchover"]
    {
        let start = now_ms();
        database.ask(host, &Vec::from_iter(line.split(' ')));
        let (count, version) = (database.members(host).len(), database.sql(host, "show server_version_num").ok());
        assert!(bank.goes_on());
        println!(
            "pg {line}: {count} of version {} after {} ms; no writes for {:.2?}",
            version.trim(),
            now_ms() - start,
            bank.outage(start)
        );
    }
    let audit = bank.audit(host, &database.members(host));
    println!("{audit:?}");
    assert!(audit.is_clean());
    database.backed_up(host, 2);
    print!("{}", database.ask(host, &["backups", "verify"]));
}

fn restore(hosts: &[Cluster], database: &Database) {
    let (host, seat) = primary(hosts, database);
    // Half of each row compresses.
    let rows =
        "insert into large select n, repeat(random, 2) from generate_series(1, 330000) n join noise on id = n % 4096";
    let _ = database.sql(host, "create extension pgcrypto; create table large (n int, content text); \
        create table noise as select id, encode(gen_random_bytes(712), 'base64') random from generate_series(0, 4095) id").ok();
    (0..8).for_each(|_| drop(database.sql(host, rows).ok()));
    print!("{}", database.ask(host, &["backups", "create"]));
    let (from, to) = (database.volume(host, seat) + "/current/database/base", host.path("copy").display().to_string());
    let forget = || {
        for each in hosts {
            let line = r#"sync; find "$0" -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \;"#;
            let _ = shell::sh("sh", &["-c", line, each.path("data/volumes").to_str().unwrap()]);
        }
    };
    forget();
    let plain = shell::sh("sh", &["-ec", r#"cp -r --reflink=never "$0" "$1"; sync -f "$1""#, &from, &to]);
    std::fs::remove_dir_all(&to).unwrap();
    forget();
    let ours = database.pg(host, &["fork"]);
    println!(
        "restore until it serves {:.1?}, cp and sync {:.1?}: {:.2} x its speed",
        ours.took,
        plain.took,
        plain.took.div_duration_f64(ours.took)
    );
    let _ = (plain.ok(), ours.ok());
    assert_eq!(Database::of(host, &database.app, "FORK_URL").sql(host, "select count(*) from large").ok(), "2640000\n");
}
