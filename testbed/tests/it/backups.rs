//! Scheduled backups, drills and restores, with restic and a real S3 server.

use std::process::Stdio;
use std::slice::from_ref;

use os::clock::WallTime;
use testbed::cluster::{Cluster, Journal, Options};
use testbed::minio::Minio;
use testbed::scenario::backups::disasters::{self, Size};
use testbed::scenario::pg::{self, Database, PATIENCE};
use testbed::{App, shell};

#[track_caller]
fn has(said: &str, part: &str) {
    assert!(said.contains(part), "{part:?} is not in:\n{said}");
}

/// Run a command in the app `shop`, which must succeed. Returns both of its outputs.
#[track_caller]
fn ok(host: &Cluster, args: &[&str]) -> String {
    let out = host.slipway(&[&["--app", "shop"], args].concat());
    if out.code != 0 {
        host.show_logs();
    }
    assert_eq!(out.code, 0, "{args:?}: {out}");
    out.stdout + &out.stderr
}

#[track_caller]
fn refused(host: &Cluster, args: &[&str]) -> String {
    host.slipway(&[&["--app", "shop"], args].concat()).failed()
}

fn host() -> Cluster {
    let host = Cluster::start(Options::default());
    pg::prepare(from_ref(&host));
    host
}

fn on_volume(host: &Cluster, script: &str) -> String {
    host.slipway(&["--app", "shop", "run", "--volume", "data:/data", "--", "sh", "-c", script]).ok()
}

fn rows(host: &Cluster, database: &Database) -> String {
    database.sql(host, "select count(*) from orders").ok()
}

/// Add rows, and wait until the archive has them.
fn order(host: &Cluster, database: &Database, count: u32) {
    let _ = database
        .sql(
            host,
            &format!(
                "create table if not exists orders (id int); insert into orders select generate_series(1, {count})"
            ),
        )
        .ok();
    let is_level =
        || database.ask(host, &["metrics"]).lines().any(|line| line.contains("archive") && line.ends_with(" 0"));
    testkit::wait_until("the archive", PATIENCE, || is_level().then_some(()));
}

fn until_doctor(host: &Cluster, what: &str, is_so: impl Fn(&str) -> bool) -> String {
    let status = || host.slipway(&["status"]).stdout;
    assert!(
        testkit::wait_for(PATIENCE, || is_so(&status()).then_some(())).is_some(),
        "{what}: {}",
        ok(host, &["backups"])
    );
    host.slipway(&["doctor"]).to_string()
}

/// An app with a page, a volume and a database.
fn shop(host: &Cluster) -> Database {
    let _ = App::from_files(host, "shop", &[("index.html", "first")]).push().ok();
    ok(host, &["volume", "create", "data"]);
    on_volume(host, "echo one >/data/file; mkdir /data/empty; ln -s /etc/shadow /data/link");
    ok(host, &["volume", "attach", "data", "web", "/data"]);
    ok(host, &["resource", "add", "postgres"]);
    let database = Database::of(host, "shop", "DATABASE_URL");
    order(host, &database, 200);
    database
}

/// The short form of the next test, without databases.
#[test]
fn cluster_is_lost_and_comes_back_from_a_directory_and_its_key() {
    let dir = testkit::TempDir::new("backups");
    let place = dir.path().to_str().unwrap();
    let lost = Cluster::start(Options::default());
    App::from_files(&lost, "shop", &[("index.html", "first")]).deploy(&[]);
    ok(&lost, &["env", "set", "MARK=sealed"]);
    ok(&lost, &["volume", "create", "data"]);
    ok(&lost, &["backups", "setup", place, "--drill-every", "0"]);
    on_volume(&lost, "echo kept >/data/file");
    ok(&lost, &["backups", "create"]);
    let key = ok(&lost, &["backups", "key"]).trim().to_owned();
    let mark = std::fs::read(lost.path("data/.slipway")).unwrap();
    Cluster::cut_power(from_ref(&lost), Journal::Lost);

    let host = disasters::blank_host(&mark);
    has(&shell::run(&mut disasters::restore_command(&host, place, "wrong")).failed(), "does not open the backups");
    let _ = shell::run(&mut disasters::restore_command(&host, place, &key)).ok();
    host.wait_answer("shop", PATIENCE);
    assert_eq!(host.get("shop").unwrap().body, "first");
    assert_eq!(on_volume(&host, "echo $MARK; cat /data/file"), "sealed\nkept\n");
}

#[test]
fn cluster_is_destroyed_and_comes_back_from_its_bucket_and_key() {
    let report = disasters::run(Size { hosts: 2, apps: 1, megabytes: 100, is_bare: false });
    assert_eq!((report.commands, report.files), (2, 100));
    // Every backup has a whole copy of MariaDB and some WAL, which are several percent of so little data.
    assert!(report.bytes[1] * 5 <= report.bytes[0], "{report}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_backups_outlast_failures_and_restore_single_things() {
    let mut minio = Minio::start(true);
    let mut host = host();
    minio.introduce(&host);
    let database = shop(&host);
    let ca = minio.certificate.clone().unwrap();
    has(&refused(&host, &["backups", "create"]), "scheduled backups are off");
    has(&refused(&host, &["backups", "setup", &minio.url("locked/prod")]), "not trusted");
    has(&refused(&host, &["backups", "setup", &minio.session_url("locked/prod", "read"), "--ca", &ca]), "cannot write");
    has(&refused(&host, &["backups", "setup", host.path("data/stack").to_str().unwrap()]), "would be lost with it");
    has(&ok(&host, &["backups"]), "off:");
    let said = ok(&host, &["backups", "setup", &minio.session_url("locked/prod", "write"), "--ca", &ca]);
    has(&said, &format!("Recovery key: {}", ok(&host, &["backups", "key"])));
    has(&said, "keeps old versions of deleted objects");
    assert!(!ok(&host, &["backups", "--json"]).contains("token="));
    let before = os::clock::wall();

    on_volume(&host, "echo two >/data/file");
    ok(&host, &["env", "set", "LATER=1"]);
    outage_is_reported_and_made_up_for(&host, &mut minio, &database);
    on_volume(&host, "head -c 64M /dev/urandom >/data/large");
    survives_a_kill(&mut host, &["backups", "create"], "Backing up the volumes");
    on_volume(&host, "echo three >/data/file");
    survives_a_kill(&mut host, &["volume", "restore", "data", "--from-backup"], "Restoring volume");
    restore_waits_for_a_one_off_job_without_holding_the_volume(&host);
    assert_eq!(
        on_volume(&host, "cat /data/file; readlink /data/link; ls /data"),
        "two\n/etc/shadow\nempty\nfile\nlarge\nlink\n"
    );
    has(&ok(&host, &["volume"]), "before-restore-");
    single_things_come_back(&host, &database, before);

    let outside = rpc::Client::service(&host.path("run"), api::controller::OUTSIDE);
    let admin = outside.header("Authorization", format!("Bearer {}", host.token("app-admin", Some("shop"))));
    assert_eq!(admin.call(&api::controller::BACKUP_KEY, &[], &()).unwrap_err().code(), Some(types::Code::Forbidden));
    let restore = admin.call(&api::controller::VOLUME_RESTORE, &["shop", "data"], &Default::default()).unwrap();
    admin.call(&api::controller::BACKUP_OPERATION_CANCEL, &[&restore.id], &()).unwrap();
    host.wait_answer("shop", PATIENCE);
}

fn outage_is_reported_and_made_up_for(host: &Cluster, minio: &mut Minio, database: &Database) {
    minio.stop();
    let _ = database.sql(host, "insert into orders values (0)").ok();
    has(&refused(host, &["backups", "create"]), "backup_failed");
    let generation = || database.view(host).unwrap().state.unwrap().generation;
    let before = generation();
    has(&refused(host, &["pg", "pitr", &os::clock::wall().to_string(), "--yes"]), "connect to");
    assert_eq!(generation(), before);
    let doctor = until_doctor(host, "the outage", |status| {
        status.contains("fail: ") && status.contains("is not being backed up")
    });
    has(&doctor, "connect to");
    minio.resume();
    let doctor = until_doctor(host, "the recovery", |status| !status.contains("Backups"));
    assert!(!doctor.contains("backup_failed"), "{doctor}");
}

/// Kill the daemon, and the command with it, once the operation has reached a step. It must then finish by itself.
fn survives_a_kill(host: &mut Cluster, args: &[&str], step: &str) {
    let mut command = host.command(&shell::binary());
    let since_ms = os::clock::wall().unix_millis();
    let mut client = command.args(["--app", "shop"]).args(args).stderr(Stdio::null()).spawn().unwrap();
    let store = store_client::StoreClient::new(&api::paths::store_socket(&host.path("run")));
    let id = testkit::wait_until(step, PATIENCE, || {
        let all =
            api::backup_tables::OPERATIONS.list(&store, &[]).unwrap().0.into_iter().map(|row| row.value.operation);
        all.filter(|one| one.created_ms >= since_ms)
            .find(|one| one.steps.iter().any(|line| line.starts_with(step)))
            .map(|one| one.id)
    });
    host.kill_daemon();
    host.boot();
    let _ = host.slipway(&["host", "start", "--wait"]).ok();
    ok(host, &["backups", "wait", &id]);
    let _ = client.wait();
}

fn restore_waits_for_a_one_off_job_without_holding_the_volume(host: &Cluster) {
    const JOBS: usize = 2;
    for _ in 0..JOBS {
        ok(host, &["run", "--detach", "--volume", "data:/data", "--", "sleep", "600"]);
    }
    testkit::wait_until("the jobs", PATIENCE, || {
        let is_up = |line: &&str| line.starts_with("run.") && line.contains(" up ");
        (ok(host, &["ps"]).lines().filter(is_up).count() == JOBS).then_some(())
    });
    let mut command = host.command(&shell::binary());
    command.args(["--app", "shop", "volume", "restore", "data", "--from-backup"]);
    let mut client = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(client.stderr.take().unwrap())).map(Result::unwrap);
    let named = |line: String| Some(line.split_once("`slipway kill ")?.1.split(' ').next()?.to_owned());
    let mut killed = Vec::new();
    for _ in 0..JOBS {
        let job = lines.by_ref().filter_map(named).find(|job| !killed.contains(job)).expect("each job is named");
        if killed.is_empty() {
            // A held volume would block this job too.
            on_volume(host, "true");
        }
        ok(host, &["kill", &job]);
        killed.push(job);
    }
    let rest = String::from_iter(lines);
    assert!(client.wait().unwrap().success(), "{rest}");
}

fn single_things_come_back(host: &Cluster, database: &Database, before: WallTime) {
    has(&refused(host, &["backups", "restore"]), "needs a time");
    has(
        &refused(host, &["volume", "restore", "data", "--from-backup", "--at", "2020-01-01T00:00:00Z"]),
        "no backup of this volume",
    );
    // Without a terminal, the question after the moments is not answered.
    let unchanged = on_volume(host, "cat /data/file");
    let asked = refused(host, &["backups", "restore", "--at", &before.to_string()]);
    for part in ["The release of shop would return to 2", "Volume data would return to 2", "--yes"] {
        has(&asked, part);
    }
    has(&asked, &format!("would return to {before}\n"));
    let restore = format!("{} volume restore data --from-backup --app shop", testbed::shell::binary().display());
    let mut terminal = host.command("script".as_ref());
    terminal.args(["--quiet", "--return", "--command", &restore, "/dev/null"]);
    let asked = testbed::shell::run_with_input(&mut terminal, b"no\n");
    assert!(asked.code != 0 && asked.stdout.contains("Volume shop/data would return to 2"), "{asked}");
    assert_eq!(on_volume(host, "cat /data/file"), unchanged);

    ok(host, &["resource", "rotate", &database.id]);
    let database = &Database::of(host, "shop", "DATABASE_URL");
    let url = ok(host, &["env", "get", "DATABASE_URL"]);
    let address = "shop.slipway.localhost";
    ok(host, &["route", "remove", address]);
    let restored = ok(host, &["backups", "restore", "--at", &before.to_string(), "--yes"]);
    has(&restored, &format!("keeps its present access: the route {address}"));
    assert!(!ok(host, &["route"]).contains(address));
    ok(host, &["route", "add", address]);
    has(&restored, "this does not stop shop");
    has(&restored, "To undo that: slipway pg restore --at 2");
    assert!(!restored.contains("Starting the jobs of shop"), "{restored}");
    assert_eq!(ok(host, &["env", "get", "DATABASE_URL"]), url);
    assert_eq!((on_volume(host, "cat /data/file"), rows(host, database)), ("one\n".to_owned(), "200\n".to_owned()));
    assert!(!ok(host, &["env"]).contains("LATER"));

    database.backed_up(host, 2);
    order(host, database, 5);
    ok(host, &["network", "open", "9555"]);
    ok(host, &["backups", "create"]);
    ok(host, &["delete", "--yes"]);
    has(&refused(host, &["backups", "restore"]), "is in the trash");
    ok(host, &["trash", "purge", "shop", "--yes"]);
    let is_gone = || host.json(&["trash"]).as_array().unwrap().is_empty() && database.view(host).is_none();
    testkit::wait_until("the purge", PATIENCE, || is_gone().then_some(()));
    has(&ok(host, &["backups", "restore"]), "even if it was withdrawn later: the open host port 9555/tcp");
    host.wait_answer("shop", PATIENCE);
    assert_eq!((on_volume(host, "cat /data/file"), rows(host, database)), ("one\n".to_owned(), "205\n".to_owned()));
}

/// The code blocks of a language in the page about reading backups.
fn blocks(language: &str) -> String {
    let page = std::fs::read_to_string(shell::root().join("docs/backup-format.md")).unwrap();
    // The sections from there on change the backups.
    let (page, _) = page.split_once("### Repair damaged backups").unwrap();
    page.split(&format!("```{language}\n")).skip(1).map(|rest| rest.split_once("```").unwrap().0).collect()
}

/// Start a plain PostgreSQL on the data directory in a tar file. It runs beside a member, which has programs of the right version.
fn rows_in_plain_postgres(host: &Cluster, database: &Database, tar: &[u8]) -> String {
    let status = host.controller().call(&api::controller::DATASTORE, &["postgres", &database.id], &()).unwrap();
    let script = "rm -rf /tmp/pgdata; mkdir -m 700 /tmp/pgdata && tar -x -C /tmp/pgdata && export PATH=$(echo /usr/lib/postgresql/*/bin):$PATH && \
        { pg_ctl -D /tmp/pgdata -o '-k /tmp -c listen_addresses=' -l /tmp/log start >/dev/null || cat /tmp/log; } && \
        for try in $(seq 600); do psql -h /tmp -U postgres app -Atc 'select count(*) from orders' 2>/dev/null && exec pg_ctl -s -D /tmp/pgdata stop; sleep 0.1; done; cat /tmp/log";
    let name = status.view.wanted.name.to_string();
    let mut command = host.command(&shell::binary());
    command.args(["--app", &name, "exec", "m1", "--", "bash", "-c", script]);
    shell::run_with_input(&mut command, tar).ok()
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_backups_in_a_directory_are_read_without_slipway_and_keep_their_histories_apart() {
    let host = &host();
    let database = shop(host);
    let dir = testkit::TempDir::new("backups");
    let place = dir.path().join("backups").display().to_string();
    has(&refused(host, &["backups", "setup", &place]), "No such file");
    std::fs::create_dir(&place).unwrap();
    has(&ok(host, &["backups", "setup", &place]), "same file system");
    let key = ok(host, &["backups", "key"]).trim().to_owned();
    order(host, &database, 50);
    has(&ok(host, &["backups", "drill"]), "of 1 tables");

    std::fs::write(dir.path().join("unpack.py"), blocks("python")).unwrap();
    let export = format!("{} --app shop pg backups export > export.tar", shell::binary().display());
    let script = format!("cd {}\n{}\ntar -cf manual.tar -C pgdata .\n{export}", dir.path().display(), blocks("sh"));
    let mut command = host.command("bash".as_ref());
    command
        .args(["-euo", "pipefail", "-c", &script])
        .env("PATH", "/usr/bin:/bin")
        .env("BACKUPS", &place)
        .env("RECOVERY_KEY", &key);
    let _ = shell::run(&mut command).ok();
    let read = |line: &str| shell::sh("sh", &["-c", &format!("cd {} && {line}", dir.path().display())]).ok();
    assert_eq!(read("cat data/*/file; git -C shop.git show main:index.html"), "one\nfirst");
    for name in ["manual.tar", "export.tar"] {
        assert_eq!(
            rows_in_plain_postgres(host, &database, &std::fs::read(dir.path().join(name)).unwrap()),
            "250\n",
            "{name}"
        );
    }

    rehearsal_leaves_production_alone(host, &database, &place, &key);
    gap_is_reported_and_repaired(host, &database);

    std::fs::rename(format!("{place}/slipway-backups"), dir.path().join("mark")).unwrap();
    has(&refused(host, &["backups", "create"]), "not mounted");
    std::fs::rename(dir.path().join("mark"), format!("{place}/slipway-backups")).unwrap();
    read(
        "for part in backups/datastores/*/parts/*/0; do printf x | dd of=$part bs=1 seek=99 conv=notrunc status=none; done",
    );
    has(&refused(host, &["backups", "drill"]), "damaged");
    has(&host.slipway(&["doctor"]).to_string(), "the last restore drill failed");
}

/// Write a few segments of log, and remove the last complete one from the archive.
fn lose_a_later_segment(host: &Cluster, database: &Database, place: &str) {
    let _ = database.sql(host, "create table filler as select repeat('x', 1000) from generate_series(1, 40000)").ok();
    order(host, database, 0);
    let remove = r#"rm "$(ls "$0"/datastores/*/log/*/*-0-16777216 | tail -n 1)""#;
    let _ = shell::sh("sh", &["-c", remove, place]).ok();
}

fn gap_is_reported_and_repaired(host: &Cluster, database: &Database) {
    has(&refused(host, &["backups", "drill"]), "lacks segment");
    has(&database.pg(host, &["backups", "export"]).failed(), "lacks segment");
    // A primary compares the archive with its own log when it starts, as it does every hour.
    database.ask(host, &["restart"]);
    testkit::wait_until("the repair", PATIENCE, || (database.pg(host, &["backups", "verify"]).code == 0).then_some(()));
}

fn rehearsal_leaves_production_alone(host: &Cluster, database: &Database, place: &str, key: &str) {
    let mark = std::fs::read(host.path("data/.slipway")).unwrap();
    let second = disasters::blank_host(&mark);
    has(&shell::run(&mut disasters::restore_command(&second, place, "wrong")).failed(), "does not open the backups");
    let copy = format!("{place}-partial");
    let _ = shell::sh("cp", &["-a", place, &copy]).ok();
    std::fs::remove_dir_all(format!("{copy}/datastores")).unwrap();
    has(&shell::run(&mut disasters::restore_command(&second, &copy, key)).failed(), "has no data of datastore");
    let _ = shell::run(&mut disasters::restore_command(&second, place, key)).ok();
    second.wait_answer("shop", PATIENCE);
    order(&second, database, 1_000);
    ok(&second, &["backups", "create"]);
    has(
        &refused(host, &["restore", "--from", place, "--history", "none", "--key-file", "/dev/null"]),
        "key is missing",
    );
    drop(second);

    order(host, database, 50);
    lose_a_later_segment(host, database, place);
    let third = disasters::blank_host(&mark);
    let question = shell::run(&mut disasters::restore_command(&third, place, key)).failed();
    let own = host.json(&["backups"])["history"].as_str().unwrap().to_owned();
    ["history_ambiguous", &format!("restored from {own}")].iter().for_each(|part| has(&question, part));
    let files = || shell::sh("find", &[place, "-path", "*/histories/*", "-o", "-path", "*/snapshots/*"]).ok();
    let before = files();
    let restored = shell::run(disasters::restore_command(&third, place, key).args(["--history", &own, "--read-only"]));
    has(&restored.to_string(), "no commit after that is restored");
    let _ = restored.ok();
    assert_eq!(rows(&third, database), "300\n");
    database.backed_up(&third, 2);
    assert!(files().lines().filter(|line| line.contains("/histories/")).all(|line| before.contains(line)));
    has(&refused(&third, &["backups", "create"]), "read-only");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_rehearsal_contacts_nothing_until_it_is_resumed() {
    let place = testkit::TempDir::new("rehearsal");
    let place = place.path().to_str().unwrap();
    let production = &Cluster::start(Options::default());
    App::from_files(production, "shop", &[("index.html", "first")]).deploy(&[]);
    // Nothing listens there, but every attempt is recorded.
    let _ = production.slipway(&["alert", "add", "heartbeat", "http://127.0.0.1:9/alive"]);
    let _ = production.slipway(&["sink", "add", "syslog://127.0.0.1:9"]).ok();
    let _ = production.slipway(&["repo", "connect", "http://127.0.0.1:9/team/shop.git", "--app", "shop"]);
    ok(production, &["task", "set", "invoices", "--at", "* * * * *", "--", "true"]);
    let key = production.json(&["backups", "setup", place, "--drill-every", "0"])["key"].as_str().unwrap().to_owned();

    let copy = &disasters::blank_host(&std::fs::read(production.path("data/.slipway")).unwrap());
    let restored = shell::run(disasters::restore_command(copy, place, &key).arg("--read-only")).to_string();
    for part in
        ["heartbeats to http://127.0.0.1:9", "log sink", "connection of shop", "task invoices", "backups resume"]
    {
        has(&restored, part);
    }
    copy.wait_answer("shop", PATIENCE);
    let store = store_client::StoreClient::new(&api::paths::store_socket(&copy.path("run")));
    let activity = || {
        let outboxes = store.select(api::alerts::STATES.prefix(), |record| Ok(Some(record))).unwrap().0;
        let sinks = store.select(api::objects::SINK_STATES.prefix(), |record| Ok(Some(record))).unwrap().0;
        let has_failed = |rows: Vec<store_client::Record>| {
            rows.iter().any(|row| String::from_utf8_lossy(&row.value).contains("refused"))
        };
        let polls = copy.controller().call(&api::controller::CONNECTION_RECORDS, &[], &()).unwrap();
        let task = &copy.json(&["task", "--app", "shop"])[0];
        [has_failed(outboxes), has_failed(sinks), !polls.is_empty(), !task["next_at"].is_null()]
    };
    assert_eq!(activity(), [false; 4]);
    ok(copy, &["backups", "resume"]);
    let is_resumed = testkit::wait_for(PATIENCE, || (activity() == [true; 4]).then_some(())).is_some();
    assert!(is_resumed, "{:?}", activity());
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_drill_from_a_file_does_not_poison_the_bucket_of_a_database() {
    let minio = Minio::start(false);
    let production = &host();
    let shop = Database::add(production, "shop", &[]);
    let read_only = format!("backup_url={}", minio.session_url("backups/db", "read"));
    has(&shop.pg(production, &["set", &read_only]).failed(), "cannot write");
    shop.ask(production, &["set", &format!("backup_url={}", minio.url("backups/db"))]);
    order(production, &shop, 200);
    shop.backed_up(production, 1);
    let saved = production.json(&["--app", "shop", "pg", "backups", "key"]);
    let file = production.path("cluster.tar").display().to_string();
    ok(production, &["backup", "-f", &file]);

    let drill = &host();
    ok(drill, &["restore", "-f", &file]);
    order(drill, &shop, 1_000);
    shop.backed_up(drill, 2);
    ok(drill, &["delete", "--yes", "--purge"]);
    testkit::wait_until("the purge", PATIENCE, || shop.view(drill).is_none().then_some(()));

    // The copy has written last, so the file alone does not say which data is meant.
    let again = testkit::wait_for(PATIENCE, || {
        Some(drill.slipway(&["restore", "-f", &file]))
            .filter(|out| !out.stderr.contains("cluster_not_empty") && !out.stderr.contains("being deleted"))
    });
    let again = again.unwrap();
    let histories = production.json(&["--app", "shop", "pg", "backups", "histories"]);
    let original = histories["rows"][0][0].as_str().unwrap();
    if again.code != 0 {
        has(&again.failed(), "pg set history=ID");
        shop.ask(drill, &["set", &format!("history={original}")]);
    }
    assert_eq!(rows(drill, &shop), "200\n");

    order(production, &shop, 100);
    shop.ask(production, &["fork"]);
    assert_eq!(rows(production, &Database::of(production, "shop", "FORK_URL")), "300\n");
    let undo = os::clock::wall().to_string();
    order(production, &shop, 1);
    shop.ask(production, &["pitr", &undo, "--yes"]);
    assert_eq!(rows(production, &shop), "300\n");
    shop.backed_up(production, 2);

    let mut settings =
        serde_json::json!({ "fork_url": saved["rows"][0][1], "fork_key": saved["rows"][1][1], "version": "18" });
    ok(drill, &["create", "new", "--no-remote"]);
    let add = |settings: &serde_json::Value| {
        drill.slipway(&["--app", "new", "resource", "add", "postgres", "--settings", &settings.to_string()])
    };
    has(&add(&settings).failed(), "several histories");
    settings["fork_history"] = original.parse::<u64>().unwrap().into();
    let _ = add(&settings).ok();
    assert_eq!(rows(drill, &Database::of(drill, "new", "DATABASE_URL")), "300\n");
}
