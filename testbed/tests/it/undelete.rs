//! Deleted apps, databases and volumes come back with their data, until a disk runs low.

use testbed::cluster::Options;
use testbed::scenario::pg::Database;
use testbed::{App, Cluster};

use crate::ANSWER;

/// Run a command of the app `shop`, and return all that it prints.
fn slipway(cluster: &Cluster, line: &str) -> String {
    let args = Vec::from_iter(["--app", "shop"].into_iter().chain(line.split(' ')));
    let out = cluster.slipway(&args);
    assert_eq!(out.code, 0, "{line}: {out}");
    format!("{}{}", out.stdout, out.stderr)
}

fn in_volume(cluster: &Cluster, volume: &str, script: &str) -> String {
    cluster.slipway(&["--app", "shop", "run", "--volume", &format!("{volume}:/v"), "--", "sh", "-c", script]).ok()
}

/// Delete a volume, and return the notes.
fn delete_volume(cluster: &Cluster, volume: &str) -> String {
    let output = cluster.slipway(&["--app", "shop", "volume", "delete", volume]);
    assert_eq!(output.code, 0, "{output}");
    output.stderr
}

fn assert_row(cluster: &Cluster, variable: &str) {
    let database = Database::of(cluster, "shop", variable);
    let read = database.sql(cluster, "select note from notes");
    assert_eq!(read.stdout, "kept\n", "{read}\n{}", cluster.slipway(&["ps", "--all-apps", "-A"]));
}

#[test]
fn cluster_deleted_data_returns_until_the_disk_runs_low() {
    let mut cluster = Cluster::start(Options { disk_bytes: Some(6_000 << 20), ..Options::default() });
    let app = App::from_files(&cluster, "shop", &[("index.html", "one\n")]);
    let _ = app.push().ok();
    slipway(&cluster, "resource add postgres");
    let _ =
        Database::of(&cluster, "shop", "DATABASE_URL").sql(&cluster, "create table notes as select 'kept' note").ok();
    slipway(&cluster, "volume create files");
    in_volume(&cluster, "files", "echo kept > /v/note; head -c 300M /dev/zero > /v/large");
    slipway(&cluster, "route add shop.example.com");

    whole_app_returns(&cluster, &app);
    database_and_volume_return(&cluster);
    full_disk_takes_the_trash(&cluster);
    drop(app);
    cluster.purge();
}

/// The app returns with its data and its repository, also across a rotation of the key that seals its variables.
fn whole_app_returns(cluster: &Cluster, app: &App<'_>) {
    let env = slipway(cluster, "env");
    let said = slipway(cluster, "delete --yes");
    assert!(said.contains("to undo: slipway undelete shop"), "{said}");
    assert_eq!(cluster.get("shop").unwrap().status, 404);
    let again = cluster.slipway(&["delete", "--yes", "--purge", "shop"]).failed();
    assert!(again.contains("slipway trash purge shop"), "{again}");
    slipway(cluster, "secrets rotate");
    let listed = slipway(cluster, "trash");
    assert!(listed.contains("postgres-") && listed.contains("6d 23h"), "{listed}");

    slipway(cluster, "undelete shop");
    let _ = cluster.wait_answer("shop", ANSWER);
    assert_eq!(slipway(cluster, "env"), env);
    assert!(slipway(cluster, "route").contains("shop.example.com"));
    assert_row(cluster, "DATABASE_URL");
    assert_eq!(in_volume(cluster, "files", "cat /v/note"), "kept\n");
    let refs = app.git(&["ls-remote", "slipway"]).ok();
    assert!(refs.contains(app.git(&["rev-parse", "HEAD"]).ok().trim()), "{refs}");
}

fn database_and_volume_return(cluster: &Cluster) {
    let said = slipway(cluster, "resource remove --yes postgres");
    let name = said.split("to undo: slipway undelete ").nth(1).unwrap_or_else(|| panic!("{said}")).trim();
    assert_eq!(slipway(cluster, "env").matches("postgres://").count(), 0);
    slipway(cluster, &format!("undelete {name} --as OLD"));
    assert_row(cluster, "OLD_URL");

    let said = delete_volume(cluster, "files");
    assert!(said.contains("to undo: slipway undelete shop/files"), "{said}");
    assert_eq!(in_volume(cluster, "files", "ls /v"), "", "the name is free");
    let taken = cluster.slipway(&["undelete", "shop/files"]).failed();
    assert!(taken.contains("--as NAME"), "{taken}");
    slipway(cluster, "undelete shop/files --as old");
    assert_eq!(in_volume(cluster, "old", "cat /v/note"), "kept\n");
}

/// Only as many entries go as the disk needs, oldest first.
fn full_disk_takes_the_trash(cluster: &Cluster) {
    delete_volume(cluster, "old");
    delete_volume(cluster, "files");
    // The trash is needed below 1,450 MB on this disk, and apps are stopped below 1,200 MB.
    let leave = r#"free=$(df --output=avail -B1M "$0" | tail -1); fallocate -l $((free - 1350))M "$0/filler""#;
    let _ = cluster.inside("sh", &["-c", leave, cluster.path("data").to_str().unwrap()]).ok();
    let status = || format!("{}", cluster.slipway(&["status"]));
    let warned = testkit::wait_for(ANSWER, || status().contains("volume shop/old").then_some(()));
    assert!(warned.is_some(), "{}", status());
    testkit::wait_until("the event", ANSWER, || {
        let json = cluster.controller().header("Accept", "application/json".into());
        let events = json.call(&api::controller::EVENT_LIST, &[], &()).unwrap();
        events.iter().any(|event| event.object_type == "trash_eviction").then_some(())
    });
    let doctor = format!("{}", cluster.slipway(&["doctor"]));
    assert!(doctor.contains("the trash was purged early"), "{doctor}");
    let listed = slipway(cluster, "trash");
    assert!(listed.contains("shop/files") && !listed.contains("shop/old"), "{listed}");
    assert_eq!(cluster.get("shop").unwrap().body, "one\n");
    slipway(cluster, "trash purge --yes shop/files");
    assert!(slipway(cluster, "trash").contains("the trash is empty"));
}
