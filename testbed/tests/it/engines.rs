//! Redis and MariaDB, as their owners use them.

use std::path::Path;

use testbed::cluster::{AfterCut, Cluster, EXT4_BYTES_MIN, FEW_LAYERS, Options};
use testbed::scenario::pg::{Database, PATIENCE};
use testbed::shell::{self, Output};
use types::datastore::View;

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// A datastore of the app `shop`.
#[derive(Clone, Copy)]
struct Server<'a> {
    host: &'a Cluster,
    command: &'static str,
    /// The NAME of its `NAME_URL`.
    name: &'static str,
}

impl<'a> Server<'a> {
    /// Run a line of bash in a scratch directory. `db` is this datastore's command, and `slipway` is for its app.
    fn shell(self, line: &str) -> Output {
        let Server { host, command, name } = self;
        let functions = format!(
            "slipway() {{ '{}' --app shop \"$@\"; }}; db() {{ slipway {command} --resource {name} \"$@\"; }}",
            shell::binary().display()
        );
        let script = format!("set -eo pipefail; cd \"$HOME\"; {functions}\n{line}");
        shell::run(host.command(Path::new("bash")).args(["-c", &script]))
    }

    /// The same, which must succeed. Returns both streams.
    #[track_caller]
    fn ok(self, line: &str) -> String {
        let out = self.shell(line);
        assert!(out.code == 0, "{line}\n{out}\n{}", self.shell("db logs --init --lines 40; db info"));
        out.stdout + &out.stderr
    }

    /// Send statements or commands to its console.
    fn send(self, input: &str) -> Output {
        let console = if self.command == "mysql" { "console -- -N" } else { "cli" };
        self.shell(&format!("db {console} <<'END'\n{input}\nEND"))
    }

    #[track_caller]
    fn read(self, input: &str) -> String {
        self.send(input).ok().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn wait_for(self, input: &str, part: &str) {
        testkit::wait_until(input, PATIENCE, || self.send(input).stdout.contains(part).then_some(()));
    }

    fn database(self) -> Database {
        Database::of(self.host, "shop", &format!("{}_URL", self.name))
    }

    fn fork(self, name: &'static str, more: &str) -> (Server<'a>, String) {
        (Server { name, ..self }, self.ok(&format!("db fork --as {name} {more}")))
    }

    fn remove(self) {
        self.database().remove(self.host);
    }
}

/// The arguments of the undo command in an output.
fn undo_in(output: &str) -> String {
    let words = output.lines().find_map(|line| line.strip_prefix("undo: slipway ")?.split_once(" --app "));
    let (_, words) =
        words.and_then(|(words, _)| words.split_once(' ')).unwrap_or_else(|| panic!("no undo in:\n{output}"));
    format!("db {words} --yes")
}

fn start(engine: &'static str) -> Cluster {
    // On a disk of its own, a power cut drops unsynced writes.
    let options = Options { disk_bytes: Some(2 * EXT4_BYTES_MIN), layers: Some(&FEW_LAYERS), ..Options::default() };
    let host = Cluster::start(options);
    host.load_layers(&[engine]);
    let _ = host.slipway(&["create", "shop", "--no-remote"]).ok();
    host
}

/// Cut the power, put a copy of the member's directory in its place, and start again.
fn crash_and_copy(host: &mut Cluster, database: &Database, then: &str) {
    let volume = database.volume(host, 1);
    let before = database.view(host).unwrap().members[&1].clone();
    host.power_cut(AfterCut::Remains);
    let script = format!("cd '{volume}'; cp -a current copy; rm -r current; mv copy current; {then}");
    let _ = host.inside("bash", &["-ec", &script]).ok();
    host.boot();
    database.until(host, |view| view.serving().is_some_and(|member| member.report.id == before.report.id));
}

fn redis_dumps_go_in_and_out(redis: Server<'_>) {
    redis.ok("db dump >one.rdb; head -c -12 one.rdb >cut.rdb; gzip <one.rdb >one.gz; echo hello >text");
    assert_eq!(redis.read("set k changed\nset extra 1"), "OK OK");
    for file in ["cut.rdb", "text", "/dev/null"] {
        has(&redis.shell(&format!("db restore --no-backup <{file}")).failed(), "not an RDB file");
    }
    assert_eq!(redis.read("get k"), "changed");
    let restored = redis.ok("db restore <one.gz");
    has(&restored, "Restored 2 keys");
    assert_eq!(redis.read("get k\nexists extra\nselect 3\nget other"), "v 0 OK three");
    redis.ok(&undo_in(&restored));
    assert_eq!(redis.read("get k\nexists extra"), "changed 1");

    // This string compresses, so only loading shows that it exceeds the smaller server's limit.
    assert_eq!(redis.read("setrange large 140000000 x"), "140000001");
    redis.ok("db dump >large.rdb; db cli -- del large; db set memory=256MB");
    has(&redis.shell("db restore --no-backup <large.rdb").failed(), "need more than 128 MB");
    assert_eq!(redis.read("get k"), "changed");
}

#[test]
fn cluster_redis_forks_the_present_and_exchanges_dumps() {
    let mut host = start("redis");
    let redis = Server { host: &host, command: "redis", name: "REDIS" };
    redis.ok("slipway resource add redis; db backups create");
    let before = os::clock::wall();
    assert_eq!(redis.read("set k v\nselect 3\nset other three"), "OK OK OK");
    let (present, _) = redis.fork("FORK", "");
    assert_eq!(present.read("get k"), "v");
    present.remove();
    let (past, output) = redis.fork("PAST", &format!("--at {before}"));
    has(&output, "using the backup of");
    assert_eq!(past.read("exists k"), "0");
    past.remove();

    has(&redis.shell("db set maxmemory_policy=sometimes").failed(), "allkeys-lru");
    redis.ok("db set maxmemory-policy=allkeys-lru notify_keyspace_events=Ex");
    has(&redis.read("config get maxmemory-policy"), "allkeys-lru");
    has(&redis.read("client list"), "user=u1");
    has(&redis.read("config set appendfsync no"), "NOPERM");
    redis_dumps_go_in_and_out(redis);

    assert_eq!(redis.read("set last write"), "OK");
    let database = redis.database();
    crash_and_copy(&mut host, &database, "head -c 5000 /dev/zero | tee -a current/database/*/*.incr.aof >/dev/null");
    let redis = Server { host: &host, command: "redis", name: "REDIS" };
    redis.wait_for("get last", "write");
    assert_eq!(redis.read("config get notify-keyspace-events"), "notify-keyspace-events xE");
    lost_directory_waits_for_a_rollback(&mut host, &database);
}

fn lost_directory_waits_for_a_rollback(host: &mut Cluster, database: &Database) {
    let volume = database.volume(host, 1);
    Server { host, command: "redis", name: "REDIS" }.ok("db backups create; db cli -- set last later");
    host.power_cut(AfterCut::Remains);
    let _ = host.inside("rm", &["-r", &volume]).ok();
    host.boot();
    let advice = testkit::wait_until("the blocked member", testbed::scenario::pg::PATIENCE, || {
        let status = host.slipway(&["status"]).stdout;
        status
            .split('`')
            .find(|quoted| quoted.starts_with("slipway redis restore --from-backup --no-backup --app"))
            .map(str::to_owned)
    });
    let _ = host.slipway(&Vec::from_iter(advice.split(' ').skip(1).chain(["--yes"]))).ok();
    let redis = Server { host, command: "redis", name: "REDIS" };
    redis.wait_for("get last", "write");
}

const SCHEMA: &str = "create table accounts (id int primary key, balance int, note text);
    insert into accounts values (1, 100, 'DEFINER=`a`@`b` ☃'), (2, 0, null);
    create view total as select sum(balance) from accounts;
    create function two() returns int return 2;
    create trigger same before insert on accounts for each row set new.id = new.id;";

/// The start of a dump of MySQL 8 with replication, made with `--databases`.
const FOREIGN_DUMP: &str = "-- MySQL dump 10.13
-- Server version\t8.4.2
SET @@SESSION.SQL_LOG_BIN= 0;
SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5,
4e11fa47-71ca-11e1-9e33-c80aa9429562:1-2';
CREATE DATABASE /*!32312 IF NOT EXISTS*/ `theirs`;
USE `theirs`;
CREATE TABLE moved (
  `place` point /*!80003 SRID 4326 */ DEFAULT NULL,
  a text
) COLLATE=utf8mb4_0900_ai_ci;
/*!50001 CREATE ALGORITHM=UNDEFINED */
/*!50013 DEFINER=`root`@`localhost` SQL SECURITY DEFINER */
/*!50001 VIEW `seen` AS select count(*) from moved */;
CREATE DEFINER=`root`@`localhost` PROCEDURE `noop`() do 1;";

fn mysql_user_is_no_administrator(mysql: Server<'_>) {
    let denied = [
        "set global innodb_flush_log_at_trx_commit = 0",
        "select * from mysql.global_priv",
        "select 1 into outfile '/data/tmp/x'",
        "create user x",
        "create database other",
    ];
    let errors = mysql.shell(&format!("db console -- --force <<'END'\n{};\nEND", denied.join(";\n"))).stderr;
    assert_eq!(errors.matches("denied").count(), denied.len(), "{errors}");
    let allowed = "create database test_app; drop database test_app; \
                   select convert_tz('2026-01-01 12:00', 'UTC', 'Europe/Berlin'), @@innodb_flush_log_at_trx_commit";
    assert_eq!(mysql.read(allowed), "2026-01-01 13:00:00 1");
    // A temporary table that would exceed the session's memory goes to disk.
    let huge = "set max_heap_table_size = 1000000000, tmp_table_size = 1000000000; \
                select count(*) from (select distinct concat(seq, repeat('x', 400)) from seq_1_to_100000) as t";
    assert_eq!(mysql.read(huge), "100000");
}

/// Back up while a client moves money, and check that the copy has each transfer in full or not at all.
fn mysql_fork_is_consistent(mysql: Server<'_>) {
    let transfers = "create table stop (a int); create table recent (a int);\ndelimiter //\n\
        create procedure move() for i in 1..10000000 do if exists (select * from stop) then signal sqlstate '45000'; end if; \
        start transaction; update accounts set balance = balance - 1 where id = 1; \
        update accounts set balance = balance + 1 where id = 2; commit; do sleep(0.002); end for //\n\
        delimiter ;\ncreate event mover on schedule at now() do call move();";
    mysql.read(transfers);
    mysql.wait_for("select if(balance > 0, 'moving', '') from accounts where id = 2", "moving");
    let (fork, _) = mysql.fork("FORK", "");
    mysql.read("insert into stop values (1)");
    assert_eq!(fork.read("insert into stop values (1); select * from total; select count(*) from recent"), "100 0");
    fork.remove();
    has(&mysql.ok("db backups verify"), "3 tables, 2 rows");
}

fn mysql_dumps_go_in_and_out(mysql: Server<'_>) {
    let body = "select length('\nUSE `other`;\nCREATE DATABASE x;\nDEFINER=`a`@`b`\n')";
    mysql.read(&format!("delimiter //\ncreate procedure lines_of_a_dump() {body}//"));
    mysql.ok("db dump >all.sql; head -n 40 all.sql >cut.sql");
    mysql.read("delete from accounts; drop function two");
    has(&mysql.shell("db restore --no-backup <cut.sql").failed(), "the dump is incomplete");
    let restored = mysql.ok("gzip <all.sql | db restore");
    assert_eq!(mysql.read("select two(), note from accounts where id = 1"), "2 DEFINER=`a`@`b` ☃");
    assert_eq!(mysql.read("call lines_of_a_dump()"), "49");
    mysql.ok(&undo_in(&restored));
    assert_eq!(mysql.read("select count(*) from accounts"), "0");
    let foreign = mysql.ok(&format!("db restore --no-backup <<'END'\n{FOREIGN_DUMP}\n-- Dump completed\nEND"));
    ["theirs is loaded as app", "DEFINER clauses", "replication state", "longitude first"]
        .iter()
        .for_each(|part| has(&foreign, part));
    assert_eq!(mysql.read("call noop(); select * from seen"), "0");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_mysql_is_a_whole_datastore() {
    let mut host = start("mysql");
    let mysql = Server { host: &host, command: "mysql", name: "MYSQL" };
    mysql.ok("slipway resource add mysql");
    has(&mysql.ok("slipway env get MYSQL_URL"), "mysql://u1:");
    mysql.read(SCHEMA);
    mysql_user_is_no_administrator(mysql);
    mysql_fork_is_consistent(mysql);

    // The view's definer is the revoked login.
    mysql.ok("slipway env get MYSQL_URL >old; slipway resource rotate mysql");
    assert_eq!(mysql.read("select current_user(); select * from total"), "u2@% 100");
    let old_login = "db console -- --user=u1 --password=$(cut -d: -f3 old | cut -d@ -f1) -e 'do 1'";
    has(&mysql.shell(old_login).stderr, "is locked");
    mysql_dumps_go_in_and_out(mysql);

    mysql.ok("db set max_connections=7 sql_mode=none require_tls=on");
    has(&mysql.read("select concat(@@global.max_user_connections, '[', @@sql_mode, ']')"), "7[]");
    has(&mysql.shell("db console -- --skip-ssl -e 'do 1'").failed(), "ERROR");
    mysql.read("create table legacy (a int) engine=myisam");
    let reports = mysql.ok("db info; db metrics; db top");
    ["MariaDB 1", " of 7", "such as app.legacy", "threads_connected"].iter().for_each(|part| has(&reports, part));

    // A user's provider takes the name, and both stay usable.
    let providers = mysql.ok("slipway provider add mysql http://own-web.internal/; slipway provider");
    ["slipway-mysql", "http://own-web.internal/"].iter().for_each(|part| has(&providers, part));
    mysql.read("create table kept (a text) data directory='/tmp'; insert into kept values ('last write')");
    let database = mysql.database();
    crash_and_copy(&mut host, &database, "test -f current/database/app/kept.ibd");
    database.until(&host, View::is_settled);
    Server { host: &host, command: "mysql", name: "MYSQL" }.wait_for("select * from kept", "last write");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_single_redis_outlasts_a_long_script() {
    let host = start("redis");
    let redis = Server { host: &host, command: "redis", name: "REDIS" };
    redis.ok("slipway resource add redis");
    let script = "local start = redis.call('time')[1]; redis.call('incr', 'runs'); \
                  while redis.call('time')[1] - start < 25 do end; return 'runs=' .. redis.call('get', 'runs')";
    has(&redis.ok(&format!("db cli -- eval \"{script}\" 0")), "runs=1");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_mysql_dump_with_a_large_blob_loads_after_the_advised_settings() {
    let host = start("mysql");
    let mysql = Server { host: &host, command: "mysql", name: "MYSQL" };
    mysql.ok("slipway resource add mysql");
    let size = "select length(content) from files;";
    assert_eq!(
        mysql.read(&format!("create table files as select repeat(x'ff', 20000000) content; {size}")),
        "20000000"
    );
    let refused = mysql.shell("db dump >large.sql; db restore --no-backup <large.sql").failed();
    assert_eq!(mysql.read(size), "20000000");
    mysql.ok(refused.split('`').nth(1).unwrap_or_else(|| panic!("no advice in:\n{refused}")));
    mysql.ok("db console -- -e 'drop table files'; db restore --no-backup <large.sql");
    assert_eq!(mysql.read(size), "20000000");
}
