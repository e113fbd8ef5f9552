//! PostgreSQL as managed services offer it: versions, extensions, limits, logins, drivers and dumps.

use std::io::{BufRead as _, BufReader};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Stdio;
use std::slice::from_ref;

use store_client::StoreClient;
use testbed::cluster::{Cluster, Options};
use testbed::scenario::pg::{self, Database, PATIENCE, psql};
use testbed::shell::{self, Output};
use types::datastore::{PostgresSpec, View};
use types::stack::META_LAYERS;

type Step = (&'static str, fn(&Cluster, &Database));

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

/// Run all steps, also after one has failed: a cluster is too slow to start for each.
fn run(flags: &[&str], steps: &[Step]) {
    let host = &Cluster::start(Options::default());
    pg::prepare(from_ref(host));
    host.load_layers(&["postgres", "postgis", "packages"]);
    let shop = &Database::add(host, "shop", flags);
    let failed = steps.iter().filter(|(_, step)| catch_unwind(AssertUnwindSafe(|| step(host, shop))).is_err());
    let failed = Vec::from_iter(failed.map(|(name, _)| *name));
    host.save_stack();
    assert!(failed.is_empty(), "{failed:?}");
}

fn client_file(name: &str) -> String {
    shell::root().join("testbed/tests/clients").join(name).display().to_string()
}

fn python(host: &Cluster, script: &str, args: &[&str]) -> String {
    let python = testkit::cached("python/bin/python");
    shell::run(pg::beside(host, python.to_str().unwrap()).arg(client_file(script)).args(args)).ok()
}

/// A URL with the primary's address, because the host itself does not resolve `.internal`.
fn direct(host: &Cluster, shop: &Database, url: &str) -> String {
    let view = shop.until(host, View::is_settled);
    let (login, rest) = url.trim().split_once('@').unwrap();
    format!("{login}@{}:{}", view.serving().unwrap().address, rest.split_once(':').unwrap().1)
}

fn url(host: &Cluster, shop: &Database, variable: &str) -> String {
    direct(host, shop, &host.slipway(&["--app", &shop.app, "env", "get", variable]).ok())
}

fn restore(host: &Cluster, shop: &Database, file: &str) -> Output {
    let line = r#""$0" --app "$1" pg restore <"$2""#;
    host.inside("sh", &["-c", line, shell::binary().to_str().unwrap(), &shop.app, file])
}

fn started(host: &Cluster, shop: &Database) -> String {
    shop.sql(host, "select pg_postmaster_start_time()").ok()
}

fn own_sessions(host: &Cluster, shop: &Database) {
    let way = url(host, shop, "DATABASE_URL");
    for end in ["pg_cancel_backend", "pg_terminate_backend"] {
        let mut sleeper = pg::beside(host, "psql");
        let mut sleeper =
            sleeper.args(["-Xq", &way, "-c", "select pg_sleep(600)"]).stderr(Stdio::null()).spawn().unwrap();
        let sql = format!(
            "select {end}(pid) from pg_stat_activity where query = 'select pg_sleep(600)' and state = 'active'"
        );
        testkit::wait_until("the session", PATIENCE, || (shop.sql(host, &sql).ok() == "t\n").then_some(()));
        assert!(!sleeper.wait().unwrap().success());
    }
    let others = "select count(*) from pg_stat_activity where usename = 'postgres' and query ~ 'password'";
    assert_eq!(shop.sql(host, others).ok(), "0\n");
    let end_member = "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'postgres'";
    has(&shop.sql(host, end_member).failed(), "permission denied");
}

fn drivers(host: &Cluster, shop: &Database) {
    let urls = ["DATABASE_URL", "DATABASE_POOL_URL"].map(|name| url(host, shop, name));
    python(host, "postgres_drivers.py", &[&urls[0], &urls[1]]);
    let mut node = pg::beside(host, "node");
    node.env("NODE_PATH", testkit::cached("node/node_modules"));
    let _ = shell::run(node.arg(client_file("postgres_drivers.js")).args(urls)).ok();
}

fn logins(host: &Cluster, shop: &Database) {
    let add = |args: &[&str]| direct(host, shop, &shop.ask(host, &[&["login", "add"], args].concat()));
    let writer = add(&["user"]);
    let reader = add(&["reports", "--read-only"]);
    let _ = psql(host, &writer, "create schema sales; create table sales.totals as select 7").ok();
    for way in [&reader, &reader.replace(":5432", ":6432"), &url(host, shop, "DATABASE_READ_URL")] {
        let read = || Some(psql(host, way, "table sales.totals")).filter(|read| read.code == 0);
        assert_eq!(testkit::wait_until("the login", PATIENCE, read).stdout, "7\n");
        has(&psql(host, way, "begin read write; delete from sales.totals").failed(), "permission denied");
    }
    has(&psql(host, &reader, "begin read write; select lo_create(0)").failed(), "permission denied");
    assert_eq!(psql(host, &writer, "select lo_unlink(lo_from_bytea(0, 'x'))").ok(), "1\n");
    has(&shop.pg(host, &["login", "add", "postgres"]).failed(), "is reserved");
    has(&shop.ask(host, &["login"]), "read-only");
    for name in ["user", "reports"] {
        shop.ask(host, &["login", "remove", name]);
    }
    has(&psql(host, &writer, "select").failed(), "connection to server");
    assert!(add(&["reports"]) != reader && psql(host, &reader, "select").code != 0);
    let _ = shop.sql(host, "drop schema sales cascade").ok();
    let admin = format!("Bearer {}", host.token("app-admin", None));
    let admin = rpc::Client::service(&host.path("run"), api::controller::OUTSIDE).header("Authorization", admin);
    let access = types::datastore::LoginAccess::Replication;
    let change = api::controller::DatastoreChange::AddLogin { name: "feed".to_owned(), access };
    let refused = admin.call(&api::controller::DATASTORE_CHANGE, &["postgres", &shop.id], &change).unwrap_err();
    assert_eq!(refused.code(), Some(types::Code::Forbidden));
}

fn proxy(host: &Cluster, shop: &Database) {
    let line = r#"exec 3< <(exec "$0" --app "$1" pg proxy --port 0); trap "kill $!" EXIT; read -r url <&3
        psql -XAt "$url" -c "select length(repeat('x', 3000000) || current_user), pg_is_in_recovery()"
        psql -XAt "$url" -c "select repeat('x', 3000000)" | wc -c"#;
    let output = host.inside("bash", &["-ec", line, shell::binary().to_str().unwrap(), &shop.app]);
    assert_eq!(output.ok(), "3000003|f\n3000001\n");
}

fn dumps_of_providers(host: &Cluster, shop: &Database) {
    let source = "create schema heroku_ext; create extension pg_stat_statements schema heroku_ext;
        create extension citext schema heroku_ext; create extension pg_trgm schema heroku_ext;
        create table people (mail heroku_ext.citext unique, name text);
        insert into people values ('First@Example.com', 'first'), ('second@example.com', 'Second');
        create schema \"Our ext\"; create extension hstore schema \"Our ext\"; create extension dblink;
        create schema _heroku;
        create function _heroku.note_ddl() returns event_trigger language plpgsql security definer as 'begin end';
        create event trigger note_ddl on ddl_command_end execute function _heroku.note_ddl();
        create table things (id serial primary key); insert into things default values; grant select on things to public";
    let file = host.path("provider.dump").display().to_string();
    let _ = shell::sh("bash", &[&client_file("postgres_dump.sh"), source, &file]).ok();
    for _ in 0..2 {
        let loaded = restore(host, shop, &file);
        assert_eq!(loaded.code, 0, "{loaded}");
        ["EVENT TRIGGER - note_ddl", "SCHEMA - _heroku", "EXTENSION - dblink", "grants"]
            .iter()
            .for_each(|part| has(&loaded.stderr, part));
    }
    let sql = "select name, similarity(name, name), 'a=>1'::hstore -> 'a', id from people, things where mail = 'first@example.com'";
    assert_eq!(shop.sql(host, sql).ok(), "first|1|1|1\n");
    let mut newer = std::fs::read(&file).unwrap();
    newer[6] = 99;
    std::fs::write(&file, newer).unwrap();
    has(&restore(host, shop, &file).failed(), "the dump is from PostgreSQL 1");
}

fn huge_queries(host: &Cluster, shop: &Database) {
    let before = started(host, shop);
    let huge = "select length(array_agg(repeat('x', 9000) || n)::text) from generate_series(1, 200000) n";
    has(&shop.sql(host, huge).failed(), "out of memory");
    let way = url(host, shop, "DATABASE_URL");
    for _ in 0..3 {
        std::thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| psql(host, &way, huge).failed());
            }
        });
    }
    assert_eq!(started(host, shop), before);
}

/// The memory of each plan, and its connections as the manual states them.
fn connections_of_each_plan(host: &Cluster, shop: &Database) {
    shop.ask(host, &["restart"]);
    for (memory, connections) in [(None, "40"), (Some("memory=1GB"), "80"), (Some("memory=4GB"), "250")] {
        memory.map(|memory| shop.ask(host, &["set", memory]));
        let before = started(host, shop);
        has(&shop.ask(host, &["info"]), &format!(" of {connections}\n"));
        // The member's health check takes a connection for a moment.
        testkit::wait_until(&format!("exactly {connections} connections"), PATIENCE, || {
            (python(host, "postgres_load.py", &[&url(host, shop, "DATABASE_URL")]).trim() == connections).then_some(())
        });
        let after = || Some(shop.sql(host, "select pg_postmaster_start_time()")).filter(|after| after.code == 0);
        assert_eq!(testkit::wait_until("a free connection", PATIENCE, after).stdout, before);
    }
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_serves_owners_drivers_and_dumps_within_its_memory() {
    run(
        &[],
        &[
            ("sessions", own_sessions),
            ("drivers", drivers),
            ("logins", logins),
            ("proxy", proxy),
            ("dumps", dumps_of_providers),
            ("huge queries", huge_queries),
            ("connections", connections_of_each_plan),
        ],
    );
}

fn newer_dump(host: &Cluster, shop: &Database) {
    has(&host.slipway(&["--app", "shop", "resource", "add", "postgres", "--version", "14"]).failed(), "15 to 18");
    let source = Database::add(host, "source", &[]);
    let _ = source
        .sql(
            host,
            "create table notes (id serial primary key, body text not null); insert into notes (body) values ('one')",
        )
        .ok();
    let file = host.path("newer.dump").display().to_string();
    let dump = r#""$0" --app source pg dump >"$1""#;
    let _ = host.inside("sh", &["-c", dump, shell::binary().to_str().unwrap(), &file]).ok();
    let _ = restore(host, shop, &file).ok();
    assert_eq!(shop.sql(host, "select body, current_setting('server_version') like '15.%' from notes").ok(), "one|t\n");

    // Another database of the server is named, and can be dumped and restored. The rest of the script stays in its input.
    let script = r#"export SLIPWAY_APP=source; "$0" pg psql -- -qc 'create database app_queue' </dev/null
        "$0" pg psql -- -d app_queue -qc 'create table chores as select 7' </dev/null
        echo unread | { "$0" pg dump 2>&1 >/dev/null; cat; }
        "$0" pg dump -- -d app_queue >"$1"; "$0" pg psql -- --dbname=app_queue -qc 'delete from chores' </dev/null
        "$0" pg restore --yes -- -d app_queue <"$1"
        "$0" pg psql -- -d app_queue -Atc 'table chores'; "$0" pg psql -- -Atc "select to_regclass('chores') is null""#;
    let printed = host.inside("sh", &["-ec", script, shell::binary().to_str().unwrap(), &file]).ok();
    assert!(printed.contains("and not app_queue; add -- -d NAME to dump one of those\nunread\n"), "{printed}");
    assert!(printed.ends_with("7\nt\n"), "{printed}");
    source.remove(host);
}

fn standbys_follow_a_new_size(host: &Cluster, shop: &Database) {
    shop.ask(host, &["set", "members=2"]);
    has(&shop.pg(host, &["set", "max_connections=400"]).failed(), "at most 128");
    for count in ["100", "20"] {
        shop.ask(host, &["set", &format!("max_connections={count}")]);
        let sql = "select current_setting('max_connections'), pg_is_in_recovery(), pg_get_wal_replay_pause_state()";
        let standby = || psql(host, &url(host, shop, "DATABASE_READ_URL"), sql).stdout;
        testkit::wait_until("the standby", PATIENCE, || (standby() == format!("{count}|t|not paused\n")).then_some(()));
        assert_eq!(shop.sql(host, "show max_connections").ok().trim(), count);
    }
    testkit::wait_until("a switchover", PATIENCE, || (shop.pg(host, &["switchover"]).code == 0).then_some(()));
    proxy(host, shop);
}

fn logical_replication(host: &Cluster, shop: &Database) {
    let _ = shop.sql(host, "create table feed (word text); create publication feed for table feed").ok();
    let way = direct(host, shop, &shop.ask(host, &["login", "add", "feed", "--replication"]));
    let _ =
        psql(host, &format!("{way}?replication=database"), "CREATE_REPLICATION_SLOT feed LOGICAL test_decoding").ok();
    let _ = shop.sql(host, "insert into feed values ('news')").ok();
    // The members update their own slots meanwhile.
    shop.ask(host, &["login", "add", "other"]);
    has(&shop.ask(host, &["info"]), "feed, ");
    let mut reader = pg::beside(host, "pg_recvlogical");
    let mut reader = reader
        .args(["-d", &way, "--slot=feed", "--start", "--no-loop", "--file=-"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let is_received =
        BufReader::new(reader.stdout.take().unwrap()).lines().any(|line| line.unwrap().contains("'news'"));
    let _ = (reader.kill(), reader.wait());
    assert!(is_received);
    has(&psql(host, &format!("{way}?replication=true"), "IDENTIFY_SYSTEM").failed(), "no pg_hba.conf entry");
}

fn upgrade(host: &Cluster, shop: &Database) {
    let tables = "create extension vector; create table words (word text primary key, meaning vector(2));
        insert into words values ('b', '[1,0]'), ('ä', '[0,1]'), ('Z', '[5,5]'); create index on words using hnsw (meaning vector_l2_ops)";
    let _ = shop.sql(host, tables).ok();
    let read = "select string_agg(word, '' order by word), (select word from words order by meaning <-> '[0,2]' limit 1) from words";
    assert_eq!(shop.sql(host, read).ok(), "äbZ|ä\n");
    shop.ask(host, &["upgrade", "--version", "18"]);
    has(&shop.sql(host, "show server_version").ok(), "18.");
    assert_eq!(shop.sql(host, &format!("alter extension vector update; {read}")).ok(), "äbZ|ä\n");
    has(&shop.pg(host, &["upgrade", "--version", "16"]).failed(), "is older than 18");
}

fn postgis(host: &Cluster, shop: &Database) {
    has(&shop.sql(host, "create extension postgis").failed(), "pg set postgis=on");
    shop.ask(host, &["set", "postgis=on", "extensions=earthdistance"]);
    // The extension's script runs as the superuser, and must not see the app's objects.
    let sql = "create function st_area(text) returns int language sql as 'select 1'; create extension postgis";
    has(&shop.sql(host, sql).failed(), "already exists in schema \"slipway_postgis_target\"");
    let sql = "create extension postgis; create table places as select st_transform('SRID=4326;POINT(1 0)'::geometry, 3857) place";
    let _ = shop.sql(host, sql).ok();
    let again = r#""$0" --app shop pg dump >~/dump; "$0" --app shop pg restore <~/dump"#;
    let _ = host.inside("sh", &["-ec", again, shell::binary().to_str().unwrap()]).ok();
    assert_eq!(shop.sql(host, "select st_x(place)::int, earth() from places").ok(), "111319|6378168\n");
}

/// Turn a new datastore into one that an earlier version created on Debian's own PostgreSQL.
fn on_the_distribution(host: &Cluster, old: &Database) {
    let store = StoreClient::new(&api::paths::store_socket(&host.path("run")));
    let status = host.controller().call(&api::controller::DATASTORE, &["postgres", &old.id], &()).unwrap();
    let id = status.artifacts[0].as_str();
    let mut artifact = api::objects::ARTIFACTS.get(&store, &[id]).unwrap().unwrap().value;
    artifact.meta.insert(META_LAYERS.to_owned(), "run,postgres".to_owned());
    // Debian's server has no pgvector.
    artifact.meta.remove("pgvector");
    api::objects::ARTIFACTS.put(&store, &[id], &artifact, None).unwrap();
    let wanted = types::datastore::Datastore { postgres: PostgresSpec::default(), ..status.view.wanted };
    api::datastore::WANTED.put(&store, &[&old.id, api::datastore::WANTED_ID], &wanted, None).unwrap();
    old.ask(host, &["upgrade"]);
}

fn earlier_datastore(host: &Cluster, _: &Database) {
    let old = Database::add(host, "old", &["--version", "17"]);
    on_the_distribution(host, &old);
    has(&old.sql(host, "select version(), current_setting('max_connections')").ok(), "Debian");
    ["0 of 497", "does not fit the memory"].iter().for_each(|part| has(&old.ask(host, &["info"]), part));
    let _ = old
        .sql(
            host,
            "create table words (word text collate \"de-x-icu\" primary key); insert into words values ('b'), ('ä')",
        )
        .ok();
    let file = host.path("debian.dump").display().to_string();
    let dump = r#""$0" --app old pg dump >"$1""#;
    let _ = host.inside("sh", &["-c", dump, shell::binary().to_str().unwrap(), &file]).ok();
    has(&old.pg(host, &["set", "postgis=on"]).failed(), "upgrade --version 18");
    old.ask(host, &["upgrade", "--version", "18"]);
    assert_eq!(old.sql(host, "create extension vector; select min(word) from words").ok(), "ä\n");
    let _ = restore(host, &old, &file).ok();
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_postgres_changes_its_size_version_and_extensions_in_place() {
    run(
        &["--version", "15", "--locale", "de_DE"],
        &[
            ("newer dump", newer_dump),
            ("size", standbys_follow_a_new_size),
            ("logical replication", logical_replication),
            ("upgrade", upgrade),
            ("postgis", postgis),
            ("earlier datastore", earlier_datastore),
        ],
    );
}

/// As on arm64 behind a mirror that has only some of conda-forge.
#[test]
fn cluster_postgres_comes_from_debian_where_conda_forge_has_none() {
    let host = &Cluster::start(Options { env: &[("CONDA_MIRROR", "http://127.0.0.1:8700")], ..Options::default() });
    host.load_layers(&["pgbouncer", "postgres"]);
    let channel = host.path("channel");
    for platform in ["linux-64", "linux-aarch64", "noarch"] {
        std::fs::create_dir_all(channel.join(platform)).unwrap();
        std::fs::write(channel.join(platform).join("repodata.json"), r#"{"packages": {}, "packages.conda": {}}"#)
            .unwrap();
    }
    let _mirror =
        host.hold(&["python3", "-m", "http.server", "-b", "127.0.0.1", "-d", channel.to_str().unwrap(), "8700"]);
    testkit::wait_until("the mirror", PATIENCE, || {
        (host.inside("curl", &["-sf", "--noproxy", "*", "127.0.0.1:8700"]).code == 0).then_some(())
    });
    let _ = host.slipway(&["create", "shop", "--no-remote"]).ok();
    let add = |flags: &[&str]| host.slipway(&[&["--app", "shop", "resource", "add", "postgres"], flags].concat());

    has(&add(&["--version", "18"]).failed(), "Debian's server has version 17");
    let added = add(&[]);
    has(&added.stderr, "warning: conda-forge has no PostgreSQL 18");
    let _ = added.ok();
    let shop = Database::of(host, "shop", "DATABASE_URL");
    has(&shop.pg(host, &["psql", "--", "-c", "select version()"]).ok(), "PostgreSQL 17.");
    has(&shop.pg(host, &["upgrade", "--version", "18"]).failed(), "Debian's server has version 17");
    has(&shop.pg(host, &["set", "postgis=on"]).failed(), "postgis");
    let _ = shop.pg(host, &["backups", "create"]).ok();
}
