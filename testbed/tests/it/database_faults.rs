//! Each fault that is planted in a database is named by a condition, and the command in that condition ends it.

use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Child, Command, Stdio};
use std::slice::from_ref;

use os::clock::WallTime;
use serde_json::Value;
use testbed::cluster::{Cluster, Options};
use testbed::scenario::pg::{self, Database, PATIENCE, psql};
use testbed::shell::{self, Output};
use types::Fault;
use types::datastore::View;

/// A value in statements, which no condition may repeat.
const SECRET: &str = "hunter2";

type Step = (&'static str, fn(&Shop));

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// A database client that has got its input, and stays connected until it is dropped.
struct Client(Child);

impl Client {
    fn start(command: &mut Command, input: &str) -> Client {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        writeln!(child.stdin.as_ref().unwrap(), "{input}").unwrap();
        assert!(child.try_wait().unwrap().is_none());
        Client(child)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        if testkit::wait_for(crate::ANSWER, || self.0.try_wait().unwrap()).is_none() {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

/// The app `shop` with one datastore.
struct Shop {
    host: Cluster,
    database: Database,
}

impl Shop {
    fn start(provider: &str, variable: &str) -> Shop {
        let host = Cluster::start(Options::default());
        match provider {
            "postgres" => pg::prepare(from_ref(&host)),
            layer => host.load_layers(&[layer]),
        }
        let _ = host.slipway(&["create", "shop", "--no-remote"]).ok();
        let added = host.slipway(&["--app", "shop", "resource", "add", provider]);
        assert!(added.code == 0 && !added.stderr.contains("offline"), "{added}");
        host.save_stack();
        let database = Database::of(&host, "shop", variable);
        Shop { host, database }
    }

    /// Run all steps, also after one has failed: a cluster is too slow to start for each.
    fn run(&self, steps: &[Step]) {
        let failed = steps.iter().filter(|(_, step)| catch_unwind(AssertUnwindSafe(|| step(self))).is_err());
        let failed = Vec::from_iter(failed.map(|(name, _)| *name));
        assert!(failed.is_empty(), "{failed:?}\n{}", self.database.story(&self.host));
    }

    fn shell(&self, line: &str) -> Output {
        let script = format!("slipway() {{ '{}' \"$@\"; }}; cd \"$HOME\"\n{line}", shell::binary().display());
        self.host.inside("bash", &["-eo", "pipefail", "-c", &script])
    }

    fn condition(&self, code: Fault) -> Option<Value> {
        let all = self.host.controller().call(&api::controller::APP_CONDITIONS, &["shop"], &()).unwrap();
        all.into_iter().find(|condition| condition.code == code).map(|condition| serde_json::json!(condition))
    }

    /// Wait for the condition of a fault that has just been planted, and return the command in its next step.
    fn named(&self, code: Fault, severity: &str, evidence: &str) -> String {
        let planted = os::clock::now();
        let condition = testkit::wait_until(&format!("{code} with {evidence:?}"), PATIENCE, || {
            // MariaDB rounds a wait up and an idle time down, so a holder may count as idle one sample later.
            let is_complete = |condition: &Value| condition["evidence"].as_str().unwrap().contains(evidence);
            self.condition(code).filter(|condition| condition["severity"] == severity && is_complete(condition))
        });
        let seconds = os::clock::now().since(planted).as_secs();
        let next = condition["next"].as_str().unwrap();
        testbed::say(&format!("{code} was named after {seconds} s: {}; next: {next}", condition["evidence"]));
        assert!(!condition.to_string().contains(SECRET), "{condition}");
        has(&self.shell("slipway info --app shop").ok(), next);
        next.split('`').nth(1).unwrap().to_owned()
    }

    /// Run a remedy, and wait for the end of its condition.
    fn remedy(&self, code: Fault, command: &str) {
        let _ = self.shell(command).ok();
        let is_over = || self.condition(code).is_none().then_some(());
        testkit::wait_until(&format!("the end of {code}"), PATIENCE, is_over);
    }

    #[track_caller]
    fn sql(&self, sql: &str) -> String {
        self.database.sql(&self.host, sql).ok()
    }

    fn await_sql(&self, condition: &str) {
        let holds = || (self.database.sql(&self.host, &format!("select {condition}")).stdout == "t\n").then_some(());
        testkit::wait_until(condition, PATIENCE, holds);
    }

    fn psql(&self, input: &str) -> Client {
        let primary = &self.database.members(&self.host)[0];
        Client::start(pg::beside(&self.host, "psql").args(["-Xq", primary]), input)
    }

    #[track_caller]
    fn mysql(&self, sql: &str) -> String {
        self.host.slipway(&["--app", "shop", "mysql", "console", "--", "-N", "-e", sql]).ok()
    }

    fn await_mysql(&self, sql: &str, expected: &str) {
        testkit::wait_until(sql, PATIENCE, || (self.mysql(sql).trim() == expected).then_some(()));
    }

    /// A session that has begun the last of these statements.
    fn mysql_session(&self, done: &str, last: &str) -> Client {
        let lock = os::entropy::uuid();
        let mut command = self.host.command(&shell::binary());
        command.args(["--app", "shop", "mysql", "console"]);
        let client = Client::start(&mut command, &format!("{done} do get_lock('{lock}', 0);\n{last}"));
        self.await_mysql(&format!("select is_free_lock('{lock}')"), "0");
        client
    }

    /// Create a table, back it up, and change a byte of it on the primary's disk. Returns the primary's slot.
    fn damage(&self, table: &str) -> u8 {
        self.sql(&format!("create table {table} as select generate_series(1, 1000) n"));
        self.sql(&format!("vacuum (freeze, analyze) {table}"));
        self.database.ask(&self.host, &["backups", "create"]);
        let slot = self.database.until(&self.host, View::is_settled).serving().unwrap().report.id.seat;
        let file = self.sql(&format!("select pg_relation_filepath('{table}')"));
        let file = format!("{}/current/database/{}", self.database.volume(&self.host, slot), file.trim());
        let _ = self.shell(&format!("printf X | dd of='{file}' bs=1 seek=8000 conv=notrunc,nocreat")).ok();
        slot
    }
}

fn postgres_blocked(shop: &Shop) {
    shop.sql("create table stock as select 0 as count, '' as note");
    let _holder = shop.psql(&format!("begin; update stock set count = 100, note = '{SECRET}';"));
    shop.await_sql(
        "count(*) = 1 from pg_stat_activity where state = 'idle in transaction' and backend_xid is not null",
    );
    let _waiter = shop.psql(&format!("update stock set count = count + 1, note = '{SECRET}';"));
    shop.await_sql("count(*) = 1 from pg_stat_activity where wait_event_type = 'Lock'");
    // No client can connect any more.
    let _crowd = Vec::from_iter((0..45).map(|_| shop.psql("select;")));
    let command = shop.named(Fault::DatastoreBlocked, "warning", "behind the idle session");
    has(&shop.shell("slipway pg psql --app shop -- -c 'select 1'").failed(), "connection slots");
    has(&shop.database.ask(&shop.host, &["top"]), " connections from ");
    has(&shop.database.pg(&shop.host, &["top", "--kill", "1"]).failed(), "none of the app's sessions");
    has(&shop.database.ask(&shop.host, &["info"]), "(datastore_blocked)");
    shop.remedy(Fault::DatastoreBlocked, &command);
    shop.await_sql("count = 1 from stock");
}

fn postgres_orphan(shop: &Shop) {
    shop.sql("create table renamed (old int)");
    let _reader = shop.psql("begin; table renamed;");
    shop.await_sql("count(*) = 1 from pg_locks where relation = 'renamed'::regclass");
    let mut command = shop.host.command(&shell::binary());
    let migration =
        Client::start(command.args(["--app", "shop", "pg", "psql"]), "alter table renamed rename old to new;");
    shop.await_sql("count(*) = 1 from pg_stat_activity where wait_event_type = 'Lock'");
    let jobs = shop.host.controller().call(&api::controller::JOBS, &["shop"], &()).unwrap();
    let job = jobs.iter().find(|job| job.state == "up").unwrap();
    let _ = shop.host.slipway(&["--app", "shop", "kill", &job.id.to_string()]).ok();
    shop.await_sql("count(*) = 0 from pg_stat_activity where wait_event_type = 'Lock'");
    drop(migration);
}

fn postgres_pool(shop: &Shop) {
    let is_calm = || shop.condition(Fault::DatastoreConnectionsLow).is_none().then_some(());
    testkit::wait_until("the end of an earlier shortage", PATIENCE, is_calm);
    shop.database.ask(&shop.host, &["set", "pool_size=1"]);
    let url = shop.shell("slipway env get DATABASE_POOL_URL --app shop").ok();
    let client = |_| {
        let mut command = shop.host.command(&shell::binary());
        command.args(["--app", "shop", "pg", "psql"]);
        Client::start(&mut command, &format!("\\c {}\nbegin; select 1;", url.trim()))
    };
    let _clients = [1, 2].map(client);
    let command = shop.named(Fault::DatastoreConnectionsLow, "warning", "clients of the pool's URL");
    shop.remedy(Fault::DatastoreConnectionsLow, &command);
}

fn postgres_old_transaction(shop: &Shop) {
    let _forgotten = shop.psql(&format!("begin isolation level repeatable read; select '{SECRET}';"));
    let command = shop.named(Fault::DatastoreOldTransaction, "info", "has been idle in a transaction");
    shop.remedy(Fault::DatastoreOldTransaction, &command);
}

fn postgres_key(shop: &Shop) {
    shop.sql(
        r#"create table "Orders" (id serial primary key); create table items (order_id int references "Orders");
        select setval('"Orders_id_seq"', 2100000000)"#,
    );
    let command = shop.named(Fault::DatastoreKeyLow, "critical", "the column public.Orders.id");
    shop.remedy(Fault::DatastoreKeyLow, &command);
    shop.sql(
        r#"select setval('"Orders_id_seq"', 3000000000); insert into "Orders" default values;
        insert into items select id from "Orders""#,
    );
}

/// A billion transactions would take hours, so the catalog is given the age that they would leave.
fn postgres_wraparound(shop: &Shop) {
    shop.sql("create database reports");
    let _ = shop.shell("slipway pg psql --app shop -- -c '\\c reports' -c 'create table unfrozen ()'").ok();
    let as_superuser = |statements: &str| {
        let socket = "/proc/$(pgrep -of '^[^ ]*/postgres --config-file')/root/dev/shm/current";
        let _ = shop
            .shell(&format!("psql -X -v ON_ERROR_STOP=1 -h {socket} -U postgres reports <<'END'\n{statements}\nEND"))
            .ok();
    };
    as_superuser("alter system set autovacuum = off; select pg_reload_conf();");
    shop.await_sql("count(*) = 0 from pg_stat_activity where backend_type ~ 'autovacuum'");
    let old = "((pg_current_xact_id()::text::bigint + 4294967296 - 1200000000) % 4294967296)::text::xid";
    as_superuser(&format!(
        "update pg_class set relfrozenxid = {old} where relname = 'unfrozen';
        update pg_database set datfrozenxid = {old} where datname = 'reports';"
    ));
    let command = shop.named(Fault::DatastoreWraparound, "warning", "has used at least 55 % of its transaction IDs");
    shop.remedy(Fault::DatastoreWraparound, &command);
    as_superuser("alter system reset autovacuum; select pg_reload_conf();");
}

fn postgres_connections(shop: &Shop) {
    let before = Vec::from_iter((0..40).map(|_| shop.psql("select;")));
    let command = shop.named(Fault::DatastoreConnectionsLow, "warning", "of the 40 connections");
    shop.remedy(Fault::DatastoreConnectionsLow, &command);
    drop(before);
    let _after = Vec::from_iter((0..45).map(|_| shop.psql("select;")));
    shop.await_sql("count(*) > 45 from pg_stat_activity where usename = 'u1'");
}

fn postgres_checksum(shop: &Shop) {
    shop.damage("ledger");
    shop.sql("create table later as select 7 as n");
    // The restart empties the buffers.
    shop.database.ask(&shop.host, &["restart"]);
    has(&shop.database.sql(&shop.host, "select sum(n) from ledger").failed(), "invalid page");
    let command = shop.named(Fault::DatastoreChecksumFailed, "critical", "m1 of datastore");
    shop.remedy(Fault::DatastoreChecksumFailed, &format!("{command} --yes"));
    assert_eq!(shop.sql("select sum(n), (table later) from ledger"), "500500|7\n");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_faults_are_named_and_their_remedies_work() {
    Shop::start("postgres", "DATABASE_URL").run(&[
        ("blocked", postgres_blocked),
        ("orphan", postgres_orphan),
        ("pool", postgres_pool),
        ("old transaction", postgres_old_transaction),
        ("key", postgres_key),
        ("wraparound", postgres_wraparound),
        ("connections", postgres_connections),
        ("checksum", postgres_checksum),
    ]);
}

fn plain_dump(shop: &Shop) {
    let dump = "-- PostgreSQL database dump\nCREATE TABLE public.notes (body text);\nALTER TABLE public.notes OWNER TO shop;\n\
        COPY public.notes (body) FROM stdin;\nGRANT ALL ON a TO b;\n\\.\nINSERT INTO public.notes VALUES ('it''s\nCOMMIT;\n');\n\
        GRANT SELECT ON TABLE public.notes TO reports;\n-- PostgreSQL database dump complete\n";
    std::fs::write(shop.host.path("home/plain.sql"), dump).unwrap();
    has(&shop.shell("head -n -1 plain.sql | slipway pg restore --app shop").failed(), "the dump is incomplete");
    assert_eq!(shop.sql("select to_regclass('notes')"), "\n");
    for load in ["cat plain.sql", "slipway pg dump --app shop", "slipway pg dump --app shop -- -Fp --clean --if-exists"]
    {
        let loaded = shop.shell(&format!("{load} >dump; slipway pg restore --app shop <dump"));
        assert!(loaded.code == 0 && loaded.stderr.lines().last().unwrap().starts_with("Restored the dump"), "{loaded}");
        assert_eq!(shop.sql("table notes"), "GRANT ALL ON a TO b;\nit's\nCOMMIT;\n\n");
    }
}

fn slow_statements(shop: &Shop) {
    let top = |flags: &[&str]| shop.database.ask(&shop.host, &[&["top", "--slow"], flags].concat());
    shop.sql("select pg_sleep(0.5) as earlier");
    testkit::wait_until("a snapshot", PATIENCE, || (!top(&["--since", "1s"]).contains("earlier")).then_some(()));
    shop.sql(&format!("select pg_sleep(0.1), '{SECRET}' as later"));
    let recent = top(&["--since", "1s"]);
    assert!(recent.contains("later") && !recent.contains("earlier") && !recent.contains(SECRET), "{recent}");
    has(&top(&["--since", "1h"]), "earlier");
    has(&top(&[]), "earlier");
    has(&shop.database.pg(&shop.host, &["top", "--slow", "--since", "2d"]).failed(), "from 1s to 24h");
}

fn bloat_and_indexes(shop: &Shop) {
    shop.database.ask(&shop.host, &["set", "members=3"]);
    shop.sql(
        "create table events as select n, -n as m, repeat('x', 200) as body from generate_series(1, 100000) n;
        create table dense as table events; create unique index unique_n on dense (n);
        create index for_readers on dense (m);
        create index for_nobody on dense ((n + 1)); delete from events where n % 10 > 0; analyze",
    );
    let info = || shop.database.ask(&shop.host, &["info"]);
    let listed =
        testkit::wait_until("both indexes", PATIENCE, || Some(info()).filter(|text| text.contains("for_readers")));
    for part in ["public.events: about 2", "public.for_nobody, 2", "wait a week"] {
        has(&listed, part);
    }
    assert!(!listed.contains("unique_n") && !listed.contains("public.dense"), "{listed}");

    let standby = &shop.database.members(&shop.host)[2];
    assert_eq!(psql(&shop.host, standby, "select n from dense where m = -5").ok(), "5\n");
    shop.sql("vacuum full events");
    let listed = testkit::wait_until("the standby's scan", PATIENCE, || {
        Some(info()).filter(|text| text.contains("for_nobody") && !text.contains("for_readers"))
    });
    assert!(!listed.contains("public.events"), "{listed}");
}

fn checksum_with_standbys(shop: &Shop) {
    let slot = shop.damage("ledger");
    has(&shop.database.pg(&shop.host, &["backups", "create"]).failed(), "checksum");
    let command = shop.named(Fault::DatastoreChecksumFailed, "critical", &format!("m{slot} of datastore"));
    shop.remedy(Fault::DatastoreChecksumFailed, &command);
    for member in shop.database.members(&shop.host) {
        assert_eq!(psql(&shop.host, &member, "select sum(n) from ledger").ok(), "500500\n");
    }
}

fn counts_after_a_switchover(shop: &Shop) {
    let before = os::clock::wall().unix_millis() / 1_000 * 1_000;
    let switch = || (shop.database.pg(&shop.host, &["switchover"]).code == 0).then_some(());
    testkit::wait_until("a switchover", PATIENCE, switch);
    let slow = testkit::wait_until("a statement of the new primary", PATIENCE, || {
        shop.sql("select 1 as anew");
        let slow = shop.host.json(&["--app", "shop", "pg", "top", "--slow", "--since", "1h"]);
        slow["rows"].get(0).cloned()
    });
    let since_ms = |text: &str| WallTime::parse(text).unwrap().unix_millis();
    assert!(since_ms(slow[5].as_str().unwrap()) >= before, "{slow}");
    let since = testkit::wait_until("the unused index", PATIENCE, || {
        let info = shop.database.ask(&shop.host, &["info"]);
        Some(info.split_once("those indexes since ")?.1.split_once(';')?.0.to_owned())
    });
    assert!(since_ms(&since) >= before, "{since}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_loads_sql_and_reports_slow_statements_waste_and_damage() {
    Shop::start("postgres", "DATABASE_URL").run(&[
        ("plain dump", plain_dump),
        ("slow statements", slow_statements),
        ("bloat and indexes", bloat_and_indexes),
        ("checksum with standbys", checksum_with_standbys),
        ("counts after a switchover", counts_after_a_switchover),
    ]);
}

fn mysql_blocked(shop: &Shop) {
    shop.mysql("create table stock (id int primary key, amount int, note text); insert into stock values (1, 0, '')");
    let change =
        format!("set innodb_lock_wait_timeout = 600; update stock set amount = amount + 1, note = '{SECRET}';");
    let cases = [
        ("begin; update stock set amount = 100;", change.as_str(), ", behind the idle session"),
        ("begin; select * from stock;", "alter table stock add extra int;", "probably behind the idle session"),
        ("lock tables stock write;", change.as_str(), "has waited for a lock"),
    ];
    for (hold, statement, evidence) in cases {
        let _holder = shop.mysql_session(hold, "");
        // A migration that blocks nobody is only a note.
        let _waiters = [statement, &change].map(|statement| shop.mysql_session("", statement));
        let command = shop.named(Fault::DatastoreBlocked, "warning", evidence);
        shop.remedy(Fault::DatastoreBlocked, &command);
        assert_eq!(shop.mysql("set lock_wait_timeout = 10; select amount < 100 from stock for update"), "1\n");
    }
}

fn mysql_restore(shop: &Shop) {
    shop.mysql("create table loaded (id int)");
    let mut command = shop.host.command(&shell::binary());
    command.args(["--app", "shop", "mysql", "restore", "--yes"]);
    let mut load =
        Client::start(&mut command, &format!("lock tables loaded write;\n{}", "do sleep(0.5);\n".repeat(600)));
    drop(load.0.stdin.take());
    shop.await_mysql("select count(*) from information_schema.processlist where info like 'do sleep%'", "1");
    let _waiter = shop.mysql_session("", "select * from loaded;");
    let command = shop.named(Fault::DatastoreBlocked, "info", "during a dump");
    shop.remedy(Fault::DatastoreBlocked, &command);
}

fn mysql_old_transaction(shop: &Shop) {
    let _forgotten = shop.mysql_session("start transaction with consistent snapshot;", "");
    let command = shop.named(Fault::DatastoreOldTransaction, "info", "has been idle in a transaction");
    let _idle = shop.mysql_session("", "");
    let top = shop.shell("slipway mysql top --app shop").ok();
    assert!(top.contains("idle in a transaction for") && top.contains("1 connection from"), "{top}");
    shop.remedy(Fault::DatastoreOldTransaction, &command);
}

fn mysql_key(shop: &Shop) {
    shop.mysql(
        "create table `order` (`key` int unsigned auto_increment primary key); insert into `order` values (3500000000)",
    );
    let command = shop.named(Fault::DatastoreKeyLow, "warning", "the column app.order.key");
    shop.remedy(Fault::DatastoreKeyLow, &command);
    let sql = "insert into `order` values (5000000000); insert into `order` values (); select last_insert_id()";
    assert_eq!(shop.mysql(sql), "5000000001\n");
}

fn mysql_connections(shop: &Shop) {
    let _ = shop.shell("slipway mysql set --app shop max_connections=3").ok();
    let _first = [(); 2].map(|()| shop.mysql_session("", ""));
    let _last = Client::start(shop.host.command(&shell::binary()).args(["--app", "shop", "mysql", "console"]), "do 1;");
    let command = shop.named(Fault::DatastoreConnectionsLow, "warning", "of the 3 connections");
    shop.remedy(Fault::DatastoreConnectionsLow, &command);
    assert_eq!(shop.mysql("select count(*) from information_schema.processlist"), "4\n");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_mysql_faults_are_named_and_their_remedies_work() {
    Shop::start("mysql", "MYSQL_URL").run(&[
        ("blocked", mysql_blocked),
        ("restore", mysql_restore),
        ("old transaction", mysql_old_transaction),
        ("key", mysql_key),
        ("connections", mysql_connections),
    ]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_redis_that_is_nearly_full_is_named_and_its_remedy_works() {
    let shop = Shop::start("redis", "REDIS_URL");
    let fill = |keys: &str| {
        let replies =
            shop.shell(&format!("seq -f 'setrange k%g 1000000 x' {keys} | slipway redis cli --app shop")).ok();
        assert!(!replies.contains("OOM"), "{replies}");
    };
    let _ = shop.shell("slipway redis set maxmemory_policy=volatile-lru --app shop").ok();
    let _ = shop.shell("seq -f 'set session%g 1 ex 9999' 1000 | slipway redis cli --app shop").ok();
    fill("1 225");
    let command = shop.named(Fault::DatastoreMemoryLow, "warning", "of its memory for keys");
    shop.remedy(Fault::DatastoreMemoryLow, &command);
    fill("226 300");
    assert_eq!(shop.shell("slipway redis cli --app shop -- dbsize").ok().trim(), "1300");
    let lowered = shop.shell("slipway redis set maxmemory_policy=noeviction memory=512M --app shop").failed();
    has(&lowered, "at least twice");
}
