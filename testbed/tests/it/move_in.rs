//! Moving a database in: from a server that can be followed, from one that cannot, from a dump, and through faults.
//!
//! `SLIPWAY_TEST_MEGABYTES` sets the size of the source, and `SLIPWAY_TEST_RATE` the requests a second. The times are printed, not asserted.

pub(crate) mod bed;

use std::slice::from_ref;
use std::time::Duration;

use testbed::cluster::Options;
use testbed::scenario::pg::{self, Database, PATIENCE};
use testbed::{Cluster, Hosts, say, shell};
use types::move_in::Stage;
use types::resource_operation::OperationPhase;

use self::bed::{LAYERS, Load, PASSWORD, Source, blog, deploy_app, until};

const CHANGES: &str = include_str!("move_in/changes.sql");

#[track_caller]
fn has(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "{part:?} is not in:\n{said}");
    }
}

fn setting<T: std::str::FromStr<Err: std::fmt::Debug>>(name: &str, default: T) -> T {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn host() -> Cluster {
    let host = Cluster::start(Options { layers: Some(LAYERS), ..Options::default() });
    pg::prepare(from_ref(&host));
    host
}

/// Run the block of commands under a heading of the guide. Returns all that they print.
#[track_caller]
fn follow_guide(host: &Cluster, heading: &str, source: &Source) -> String {
    let guide = std::fs::read_to_string(shell::root().join("docs/migrating.md")).unwrap();
    let section = guide.split_once(&format!("# {heading}\n")).unwrap().1;
    let block = section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0;
    let script = format!(
        "cd; slipway() {{ {} \"$@\"; }}; OLD_DATABASE_URL={}\n{block}",
        shell::binary().display(),
        source.url()
    );
    let out = host.inside("bash", &["-ec", &script]);
    say(&format!("{block}{}{}", out.stderr, out.stdout));
    assert_eq!(out.code, 0, "{out}\n{}", host.slipway(&["--app", "blog", "log", "--lines", "40"]));
    out.stderr + &out.stdout
}

fn uses_source(host: &Cluster, source: &Source) -> bool {
    host.slipway(&["--app", "blog", "env", "get", "DATABASE_URL"]).ok().trim() == source.url()
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_is_followed_and_switched_under_load_by_the_guide() {
    let (host, source) = (&host(), &Source::start(setting("SLIPWAY_TEST_MEGABYTES", 20)));
    deploy_app(host, source);
    let _ = blog(host, "scale web=2 worker=1").ok();
    let _ = blog(host, &format!("env set --type worker QUEUE_URL={}", source.url())).ok();
    let upload = "mkdir uploads && for n in 1 2 3; do echo $n >uploads/$n.png; done";
    let (pool, follower) = (source.url().replace(":5432", ":5433"), source.url().replace('@', "@follower."));
    let _ = blog(host, &format!("env set DATABASE_CONNECTION_POOL_URL={pool} FOLLOWER_URL={follower}")).ok();
    let _ = host.slipway(&["--app", "blog", "exec", "worker", "--", "sh", "-c", upload]).ok();
    let (load, start) = (Load::start(host, setting("SLIPWAY_TEST_RATE", 40)), os::clock::now());
    let said = follow_guide(host, "Start the move", source);
    has(
        &said,
        &["tables without a key", "public.keyless", "unlogged tables", "time zone, Europe/Berlin", "The copy follows"],
    );
    has(&said, &["row security will not restrict the app, as their owner, in public.secrets", "ROSE_URL leads to"]);
    has(&said, &["POOL_URL leads to the source too", "FOLLOWER_URL has the password", "worker has written uploads"]);
    has(&said, &["QUEUE_URL of worker leads to the source too"]);
    assert!(uses_source(host, source));
    source.sql(CHANGES);
    let said = follow_guide(host, "Finish the move", source);
    has(&said, &["all are equal", "after a pause of", "volume attach"]);
    assert!(!said.contains("differed") && !said.contains("started over"), "a change was applied wrongly:\n{said}");
    let (visits, took) = (load.stop(), os::clock::now().since(start));
    let (size, count) = (source.sql("select pg_database_size('shop')"), visits.acknowledged.len());
    say(&format!("{} bytes, {count} writes in {took:.0?}, the longest wait {:.1?}", size.trim(), visits.longest_wait));
    assert_eq!(visits.failures, [""; 0]);
    visits.assert_kept(host, source);
    source.assert_clean();

    let database = Database::of(host, "blog", "DATABASE_URL");
    let checks = "show timezone; show statement_timeout; select relrowsecurity from pg_class where relname = 'secrets'; \
                  insert into pets default values returning id; select to_regnamespace('slipway_move_in') is null";
    assert_eq!(database.sql(host, checks).ok(), "Europe/Berlin\n5min\nt\n6\nt\n");
    has(&database.sql(host, "insert into pets values (9, 'nobody')").failed(), &["foreign key"]);
    let value = |name: &str| host.slipway(&["--app", "blog", "env", "get", name]).ok();
    assert_eq!(value("DATABASE_CONNECTION_POOL_URL"), value("DATABASE_URL"));
    assert_eq!(blog(host, "exec worker -- printenv QUEUE_URL").ok(), value("DATABASE_URL"));
    let _ = blog(host, &format!("env set OLD_URL={}", source.url())).ok();
    let _ = blog(host, "rollback v2").ok();
    let owned = host.controller().call(&api::controller::RESOURCES, &["blog"], &()).unwrap().remove(0).env;
    for name in ["DATABASE_URL", "ROSE_URL"] {
        assert_eq!(value(name).trim(), owned["DATABASE_URL"]);
    }
    let _ = blog(host, &format!("env set DATABASE_URL={}", source.url())).ok();
    let _ = blog(host, "rollback v2").ok();
    assert!(uses_source(host, source), "a rollback undid the return to the old database");
    assert!(!blog(host, "pg info").ok().contains("synchronous_commit"));

    let _ = host.inside("sh", &["-c", "cd; mkdir uploads; echo kept >uploads/a"]).ok();
    follow_guide(host, "Move files", source);
    assert_eq!(
        host.slipway(&["--app", "blog", "exec", "web", "--", "sh", "-c", "touch uploads/a uploads/b; cat uploads/a"])
            .ok(),
        "kept\n"
    );
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_move_that_cannot_finish_leaves_the_app_and_its_source_working() {
    let (host, source) = (&host(), &Source::start(1));
    deploy_app(host, source);
    let wrong = format!("resource add postgres --from {}", source.url() + "s");
    has(&blog(host, &wrong).failed(), &["leads to another database", "--as NAME"]);
    let wrong = format!("{wrong} --as OTHER");
    has(&blog(host, &wrong).failed(), &["move_in_failed", "does not exist", "stays on its old database"]);
    has(&blog(host, "resource add mysql --from DATABASE_URL").failed(), &["resource add postgres"]);
    has(&blog(host, "resource add postgres --finish").failed(), &["--from SOURCE"]);
    source.sql("create policy for_them on secrets to shop using (true)");
    has(
        &blog(host, "resource add postgres --from DATABASE_URL").failed(),
        &["does not exist", "in CREATE POLICY for_them"],
    );
    source.sql("drop policy for_them on secrets");
    let _ = blog(host, &format!("env set REPORT_URL={}", source.url().replace("//shop:", "//reader:"))).ok();
    has(&blog(host, "resource add postgres --from DATABASE_URL").failed(), &["as another user with REPORT_URL"]);
    let _ = blog(host, "env unset REPORT_URL").ok();
    let address = api::move_in::DatabaseUrl::parse(&source.url()).unwrap().host;
    let _ = host.slipway(&["create", "crm", "--no-remote"]).ok();
    let _ = host.slipway(&["--app", "crm", "env", "set", &format!("DB_HOST={address}")]).ok();
    let by_host = host.slipway(&["--app", "crm", "resource", "add", "postgres", "--from", &source.url()]);
    has(&by_host.failed(), &["finds the source by DB_HOST", "read DATABASE_URL"]);
    let _ = blog(host, "env set REJECTS_NEW=1").ok();
    let _ = blog(host, "task set tick --at @daily -- true").ok();
    let _ = blog(host, &format!("resource add postgres --from {}", source.url())).ok();
    assert_ne!(source.sql("select slot_name from pg_replication_slots"), "");
    let store = store_client::StoreClient::new(&api::paths::store_socket(&host.path("run")));
    let records =
        api::objects::RESOURCE_OPERATIONS.select(&store, |row| serde_json::to_string(&row.value).ok()).unwrap();
    assert!(records.concat().contains("\"source\":\"\\u0000") && !records.concat().contains(PASSWORD), "{records:?}");
    for refused in ["delete --yes", "resource remove postgres --yes", "resource add postgres --from DATABASE_URL"] {
        has(&blog(host, refused).failed(), &["slipway cancel"]);
    }

    // With a publication, the source would refuse this update.
    source.sql("alter table emptied drop constraint emptied_pkey; update emptied set n = 5; alter table emptied add note text; insert into emptied values (6, 'new')");
    until(host, "a new copy", |_, now| now.stage == Stage::Ready && now.notes.concat().contains("schema has changed"));
    source.sql(CHANGES);

    let load = Load::start(host, 20);
    let other = format!("while psql -d {} -qc 'update secrets set n = n'; do :; done", source.url());
    let other = host.hold(&["timeout", "300", "sh", "-c", &other]);
    has(
        &blog(host, "resource add postgres --finish").failed(),
        &["another client wrote to public.secrets", "the move continues"],
    );
    source.sql("revoke update on secrets from shop");
    drop(other);
    has(&blog(host, "resource add postgres --finish").failed(), &["was not deployed", "the move continues"]);
    assert!(uses_source(host, source));
    let visits = load.stop();
    assert!(visits.failures.is_empty() && !visits.acknowledged.is_empty(), "{:?}", visits.failures);
    has(&blog(host, "resource").stderr, &["is being moved in from", "finishing has failed"]);
    assert!(host.json(&["--app", "blog", "task"])[0]["next_at"].is_string());

    let id = until(host, "the copy", |_, now| now.stage == Stage::Ready).id;
    let _ = blog(host, &format!("kill {id:.8}")).ok();
    until(host, "the end", |operation, _| operation.phase == OperationPhase::Failed);
    source.assert_clean();
    assert_eq!(host.controller().call(&api::controller::ALL_RESOURCES, &[], &()).unwrap(), []);
    assert_eq!(host.get("blog").unwrap().status, 200);

    // A migration ends a move that nobody watches.
    let _ = blog(host, "resource add postgres --from DATABASE_URL").ok();
    source.sql("create policy for_them on secrets to shop using (true)");
    until(host, "the end", |operation, _| operation.phase == OperationPhase::Failed);
    has(&blog(host, "resource").stderr, &["has ended", "in CREATE POLICY for_them"]);
    let is_reported = || host.slipway(&["doctor"]).stdout.contains("(move_in_failed)").then_some(());
    testkit::wait_until("the condition", PATIENCE, is_reported);
    source.assert_clean();
    source.sql("drop policy for_them on secrets");

    // The app's user is not the owner, so row security binds it.
    let _ = source.admin(&format!("create role clerk login password '{PASSWORD}'")).ok();
    source.sql("grant all on all tables in schema public to clerk");
    let clerk = source.url().replace("//shop:", "//clerk:");
    assert_eq!(pg::psql(host, &clerk, "select count(*) from secrets").ok(), "1\n");
    let _ = blog(host, &format!("env set DATABASE_URL={clerk} REJECTS_NEW=")).ok();
    has(
        &blog(host, "resource add postgres --from ROSE_URL").stderr,
        &["row security restricts the app in public.secrets"],
    );
    let _ = blog(host, &format!("env set DB_HOST={address}")).ok();
    let moved = blog(host, "resource add postgres --finish");
    has(&moved.stderr, &["code that reads", "DB_HOST"]);
    let _ = moved.ok();
    assert_eq!(Database::of(host, "blog", "DATABASE_URL").sql(host, "select count(*) from secrets").ok(), "1\n");
    assert!(!host.slipway(&["doctor"]).stdout.contains("(move_in_failed)"));
}

/// Print the estimate of the app's newest move beside its outcome.
fn report_estimate(host: &Cluster, subject: &str, seen: Duration) {
    let progress = until(host, "the end", |operation, _| operation.phase.is_final()).move_in.unwrap();
    let estimate_ms = progress.rehearsal_ms.unwrap() + progress.restart_ms;
    say(&format!(
        "{subject}: estimated {estimate_ms} ms, reported {} ms, a request waited {seen:.1?}",
        progress.pause_ms.unwrap()
    ));
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_without_replication_is_rehearsed_or_loaded_from_a_dump() {
    let (host, source) = (&host(), &Source::start(setting("SLIPWAY_TEST_MEGABYTES", 20)));
    let _ = source.admin("alter role shop noreplication").ok();
    source.sql(CHANGES);
    deploy_app(host, source);
    source.sql(
        "create function total() returns bigint language plpgsql as 'begin return (select count(*) from visits); end'; \
         create materialized view counted as select total()",
    );
    has(&blog(host, "resource add postgres --from DATABASE_URL").failed(), &["view public.counted", "SET search_path"]);
    source.sql("drop function total cascade");
    source.sql_as_admin("select lo_create(70001)");
    has(&blog(host, "resource add postgres --from DATABASE_URL").failed(), &["cannot read all large objects"]);
    source.sql_as_admin("select lo_unlink(70001)");
    source.sql(
        "create schema app; create function app.settle() returns int language sql security definer as 'select 1'; \
         revoke execute on function app.settle from public; create policy own on accounts using (current_user <> 'shop')",
    );
    let _ = blog(host, "env set REJECTS_NEW=1").ok();
    let load = Load::start(host, 20);
    let started = follow_guide(host, "Start the move", source);
    has(&started, &["it cannot be followed", "Expect blog to be down for"]);
    has(&started, &["from PUBLIC again: app.settle", "test the user in: public.accounts"]);
    has(&blog(host, "resource add postgres --finish").failed(), &["was not deployed"]);
    let _ = load.stop();
    let _ = blog(host, "env unset REJECTS_NEW").ok();
    let load = Load::start(host, 20);
    let during = os::clock::wall();
    has(&follow_guide(host, "Finish the move", source), &["all are equal"]);
    let visits = load.stop();
    visits.assert_kept(host, source);
    report_estimate(host, "postgres", visits.longest_wait);
    let schema = host.slipway(&["--app", "blog", "pg", "psql", "--", "-Atc", "select current_schema()"]).ok();
    assert_eq!(schema, "public\n");
    source.sql("drop schema app cascade");
    for command in ["restore --yes", "fork"] {
        has(&blog(host, &format!("pg {command} --at {during}")).failed(), &["was still being moved in"]);
    }

    let back = |host: &Cluster| {
        let _ = blog(host, "scale web=0").ok();
        let _ = blog(host, "resource remove postgres --yes --purge").ok();
        let _ = host.slipway(&["--app", "blog", "env", "set", &format!("DATABASE_URL={}", source.url())]).ok();
        let _ = blog(host, "scale web=1").ok();
    };
    back(host);
    has(&follow_guide(host, "Load a dump", source), &["Restored the dump", "blog uses postgres-"]);
    source.assert_equals(host, "visits,audit,accounts");
    assert_eq!(host.get("blog").unwrap().status, 200);

    back(host);
    let file = host.path("home/blog.sql").display().to_string();
    let _ = host
        .inside("sh", &["-c", &format!("pg_dump --quote-all-identifiers {} | head -c 500000 >{file}", source.url())])
        .ok();
    has(
        &blog(host, &format!("resource add postgres --from {file}")).failed(),
        &["the dump is incomplete", "was deleted"],
    );
    assert!(uses_source(host, source));
    // The source's pg_dump does not quote a word that only later versions reserve.
    if source.sql("select count(*) from pg_get_keywords() where word = 'system_user'").trim() == "0" {
        let _ = host.inside("pg_dump", &["--format=custom", "--file", &file, &source.url()]).ok();
        has(&blog(host, &format!("resource add postgres --from {file}")).failed(), &["syntax error", "system_user"]);
    }
    let _ = host.inside("pg_dump", &["--quote-all-identifiers", "--file", &file, &source.url()]).ok();
    let _ = blog(host, &format!("resource add postgres --from {file}")).ok();
    source.assert_equals(host, "visits,audit,accounts");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_mysql_and_redis_are_rehearsed_and_switched() {
    let host =
        &Cluster::start(Options { layers: Some(&["run", "git", "static", "mysql", "redis"]), ..Options::default() });
    testbed::App::from_files(host, "blog", &[("index.html", "1")]).deploy(&[]);
    let _ = host.slipway(&["create", "old", "--no-remote"]).ok();
    let rows: u64 = setting("SLIPWAY_TEST_MEGABYTES", 20) * 1_000;
    let tables = format!(
        "create table `a b` (id int auto_increment primary key, text varchar(999), bytes blob, share double, at timestamp default now()); \
         insert into `a b` (text, bytes, share) select repeat(md5(seq), 30), x'00ff', seq / 7e0 from seq_1_to_{rows}; \
         create table `c.d` (place float, flags bit(9), kind enum('a'), hidden float invisible default 16777216); \
         insert into `c.d` values (52.520008, 257, 'a'); create trigger zero before insert on `c.d` for each row set new.place = 0; \
         create table prices (name text charset utf8mb3) with system versioning; \
         create view few as select id, place + 0e0 as exact, hidden + 0e0 as large from `a b`, `c.d` order by id limit 3"
    );
    let keys = format!(
        "for n = 1, {rows} do redis.call('set', 'k' .. n, string.rep(n, 40)) end redis.call('set', '\\255 \\n', '\\0', 'ex', 9999) \
         redis.call('select', 3) redis.call('zadd', 'z', 0.1, 'a', 'inf', 'b') redis.call('xadd', 's', '*', 'a', 1) \
         redis.call('xgroup', 'create', 's', 'g', '$') for n = 1, 1500 do redis.call('hset', 'h', n, n) end \
         redis.call('hexpire', 'h', 9999, 'fields', 2, 1, 1500)"
    );
    let cases: [(&str, &str, &[&str], &[&str]); 2] = [
        (
            "mysql",
            "MYSQL_URL",
            &["console", "--", "-e", &tables],
            &[
                "console",
                "--",
                "-Ne",
                "checksum table `a b`, `c.d`; select * from few; select collation(max(name)), from_unixtime(1593561600) from prices",
            ],
        ),
        (
            "redis",
            "REDIS_URL",
            &["cli", "--", "eval", &keys, "0"],
            &["cli", "--", "-n", "3", "zrange", "z", "0", "-1", "withscores"],
        ),
    ];
    for (engine, variable, fill, read) in cases {
        let on = |app: &str, words: &[&str]| host.slipway(&[&["--app", app, engine], words].concat()).ok();
        let _ = host.slipway(&["--app", "old", "resource", "add", engine]).ok();
        if engine == "mysql" {
            let unknown = host.slipway(&["--app", "old", "mysql", "set", "time_zone=Europe/Bonn"]);
            has(&unknown.failed(), &["must be a time zone"]);
            on("old", &["set", "default_collation_for_utf8mb4=utf8mb4_0900_ai_ci", "time_zone=us/eastern"]);
            on("old", &["restart"]);
            has(&on("old", &[]), &["time zone          US/Eastern"]);
        }
        on("old", fill);
        let old = host.controller().call(&api::controller::RESOURCES, &["old"], &()).unwrap().remove(0);
        let _ = blog(host, &format!("link add {engine}-{:.8}", old.id.as_str())).ok();
        let _ = host.slipway(&["--app", "blog", "env", "set", &format!("{variable}={}", old.env[variable])]).ok();
        let rehearsed = blog(host, &format!("resource add {engine} --from {variable}"));
        if engine == "mysql" {
            has(&rehearsed.stderr, &["the history of the system-versioned tables prices", "zone US/Eastern"]);
            assert!(!rehearsed.stderr.contains("cannot see") && !rehearsed.stderr.contains("another collation"));
        }
        has(&rehearsed.ok(), &["Expect blog to be down for"]);
        if engine == "redis" {
            let binary = shell::binary().display().to_string();
            let writes = ["--app", "old", "redis", "cli", "--", "-r", "2000", "-i", "0.3", "incr", "other"];
            let writer = host.hold(&[&[binary.as_str()], &writes[..]].concat());
            let other = || on("old", &["cli", "--", "get", "other"]).trim().parse::<u32>().ok();
            testkit::wait_until("the writer", PATIENCE, other);
            has(&blog(host, "resource add redis --finish").failed(), &["1 key differed", "another client"]);
            // The writer's job may outlast its command, and cannot increment a word.
            on("old", &["cli", "--", "set", "other", "ended"]);
            drop(writer);
        }
        let load = Load::start(host, 20);
        let out = blog(host, &format!("resource add {engine} --finish"));
        let visits = load.stop();
        assert!(out.code == 0 && out.stderr.contains("all are equal"), "{out}");
        has(&out.stderr, &["backed up the new database"]);
        assert!(on("old", read).lines().count() >= 4 && on("blog", read) == on("old", read));
        assert_ne!(host.slipway(&["--app", "blog", "env", "get", variable]).ok().trim(), old.env[variable]);
        report_estimate(host, engine, visits.longest_wait);
        if engine == "redis" {
            let left = on("blog", &["cli", "--", "-n", "3", "httl", "h", "fields", "3", "1", "2", "1500"]);
            assert_eq!(Vec::from_iter(left.lines().map(|seconds| seconds != "-1")), [true, false, true], "{left}");
        }

        let file = host.path("home/dump").display().to_string();
        if engine == "mysql" {
            assert_eq!(
                on("blog", &["console", "--", "-Ne", "select collation(convert(1 using utf8mb4))"]),
                "utf8mb4_0900_ai_ci\n"
            );
            has(&host.slipway(&["--app", "old", "mysql", "dump", "--", "--no-data"]).stderr, &["six digits", "c.d"]);
            on("old", &["console", "--", "-e", "alter table `c.d` modify place double, modify hidden double"]);
            // A dump has no settings.
            on("old", &["set", "time_zone="]);
        }
        let _ =
            host.inside("sh", &["-c", &format!("{} --app old {engine} dump >{file}", shell::binary().display())]).ok();
        let _ = blog(host, &format!("resource add {engine} --as COPY_{} --from {file}", engine.to_uppercase())).ok();
        let copy = format!("COPY_{}", engine.to_uppercase());
        assert_eq!(on("blog", &[&["--resource", &copy], read].concat()), on("old", read));
    }
}

fn drain_host_of_job(host: &Cluster) {
    let job = until(host, "the copy", |_, now| now.stage == Stage::Ready && now.job.is_some()).move_in.unwrap().job;
    let drained = job.unwrap().host().unwrap();
    let _ = host.slipway(&["host", "drain", drained.as_str()]).ok();
    until(host, "a job elsewhere", |_, now| now.job.as_ref().is_some_and(|job| job.host().unwrap() != drained));
    let _ = host.slipway(&["host", "undrain", drained.as_str()]).ok();
}

/// One fault. The first host, through which the visitors come, keeps its power.
fn strike(hosts: &mut Hosts, source: &Source, number: usize) {
    match number % 4 {
        0 => {
            for host in &hosts.hosts {
                let _ = host.inside("sh", &["-c", "kill -9 $(pgrep -f 'slipway controller$') || true"]).ok();
            }
        }
        1 => drop(
            source
                .admin("select pg_terminate_backend(pid) from pg_stat_activity where application_name like 'slipway%'")
                .ok(),
        ),
        2 => {
            let victim = 1 + number / 4 % 2;
            hosts.power_off(victim);
            hosts.hosts[victim].boot();
            hosts.wait_ready();
        }
        _ => {
            for host in &hosts.hosts {
                let _ = host.inside("sh", &["-c", "kill -9 $(pgrep -f 'slipway move-in-job$') || true"]).ok();
            }
        }
    }
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_move_loses_no_write_through_twenty_faults() {
    let mut hosts = Hosts::start_with(&vec![Options { layers: Some(LAYERS), ..Options::default() }; 3]);
    pg::prepare(&hosts.hosts);
    let source = &Source::start(setting("SLIPWAY_TEST_MEGABYTES", 100));
    deploy_app(&hosts.hosts[0], source);
    let load = Load::start(&hosts.hosts[0], setting("SLIPWAY_TEST_RATE", 20));
    let binary = shell::binary().display().to_string();
    let client =
        hosts.hosts[0].hold(&[&binary, "--app", "blog", "resource", "add", "postgres", "--from", "DATABASE_URL"]);
    let id = until(&hosts.hosts[0], "the copy", |_, now| now.stage == Stage::Copying).id;
    drop(client);
    let finish = |host: &Cluster| {
        let request = || host.controller().call(&api::controller::RESOURCE_OPERATION_FINISH, &["blog", &id], &()).ok();
        testkit::wait_until("the request to finish", PATIENCE, request)
    };
    for number in 0..20 {
        // The first half strikes the copy and the following, and the second the attempts to finish.
        let since_ms = os::clock::wall().unix_millis();
        let stages: &[Stage] = match number {
            ..8 => &[Stage::Copying, Stage::Ready],
            8..12 => &[Stage::Ready],
            _ => &[Stage::Stopping, Stage::Finishing, Stage::Deploying, Stage::Cleaning],
        };
        if number == 8 {
            source.sql(CHANGES);
            drain_host_of_job(&hosts.hosts[0]);
        }
        let operation = until(&hosts.hosts[0], "the next moment for a fault", |operation, now| {
            if number >= 12 && !now.finish && now.stage == Stage::Ready {
                finish(&hosts.hosts[0]);
            }
            let is_working = now.job.is_some() && now.error.is_none() && (number >= 12 || now.working_ms > since_ms);
            operation.phase.is_final() || (stages.contains(&now.stage) && is_working)
        });
        say(&format!(
            "fault {number} in {:?}, {:?}",
            operation.phase,
            operation.move_in.map(|now| (now.stage, now.activity))
        ));
        if (12..19).contains(&number) && number % 4 != 3 {
            // The loss of the job undoes the attempt, so that another follows.
            strike(&mut hosts, source, 3);
        }
        strike(&mut hosts, source, number);
    }
    let ended = until(&hosts.hosts[0], "the end", |operation, now| {
        if operation.phase == OperationPhase::Moving && !now.finish && now.stage == Stage::Ready {
            finish(&hosts.hosts[0]);
        }
        operation.phase.is_final()
    });
    assert_eq!(ended.phase, OperationPhase::Complete, "{ended:#?}");
    let visits = load.stop();
    let pause_ms = ended.move_in.and_then(|now| now.pause_ms);
    say(&format!(
        "{} writes, {} failed requests, the last pause {pause_ms:?} ms",
        visits.acknowledged.len(),
        visits.failures.len()
    ));
    visits.assert_kept(&hosts.hosts[0], source);
    source.assert_clean();
}
