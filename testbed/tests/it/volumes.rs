//! Volumes: their snapshots, their loss, and their moves between hosts.

mod moves;

use testbed::App;
use testbed::cluster::Cluster;
use testbed::shared::Shared;

use crate::ANSWER;

#[test]
fn shared_volume_outlives_its_jobs_and_goes_back_to_a_snapshot() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "keeper", &[("index.html", "x\n")]);
    assert_eq!(app.push().code, 0);
    let _ = app.slipway_here(&["volume", "create", "notes"]).ok();
    let run = |script: &str| app.slipway_here(&["run", "--volume", "notes:/notes", "--", "sh", "-c", script]).ok();
    let _ = run("echo one > /notes/file");
    let kept = app.slipway_here(&["volume", "snapshot", "notes"]).ok();
    assert!(kept.contains("Created snapshot notes@1"), "{kept}");
    assert_eq!(run("cat /notes/file; echo two > /notes/file"), "one\n");
    let restored = testkit::wait_for(ANSWER, || {
        // The last command's job may not be put away yet.
        (app.slipway_here(&["volume", "restore", "notes@1"]).code == 0).then_some(())
    });
    assert!(restored.is_some(), "{}", app.slipway_here(&["volume", "restore", "notes@1"]));
    assert_eq!(run("cat /notes/file"), "one\n");

    let out = app.slipway_here(&["volume", "attach", "notes", "web", "/notes"]);
    assert_eq!(out.code, 0, "{out}");
    let volumes = cluster.json(&["volume", "--app", "keeper"]);
    let notes =
        volumes["volumes"].as_array().unwrap().iter().find(|one| one["name"].as_str().unwrap().ends_with("notes"));
    assert!(!notes.unwrap()["jobs"].as_array().unwrap().is_empty(), "{volumes}");
    assert_eq!(volumes["snapshots"].as_array().unwrap().len(), 2, "its own, and the undo of the restore: {volumes}");
    let refused = app.slipway_here(&["volume", "delete", "notes"]).failed();
    assert!(refused.contains("volume_in_use"), "{refused}");
    let another = app.slipway_here(&["run", "--volume", "../x:/x", "--", "true"]).failed();
    assert!(another.contains("lower-case letters"), "{another}");
    let _ = app.slipway_here(&["volume", "delete", "notes@1"]).ok();
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

/// Wait until a command's output has all of `words`.
fn shows(cluster: &Cluster, args: &[&str], words: &[&str]) {
    let has_all = |text: String| words.iter().all(|word| text.contains(word)).then_some(());
    let found = testkit::wait_for(ANSWER * 2, || has_all(cluster.slipway(args).to_string()));
    assert!(found.is_some(), "no {words:?} in {}", cluster.slipway(args));
}

#[test]
fn shared_volume_without_its_directory_blocks_its_jobs_and_tasks() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "vanished", &[("index.html", "x\n")]);
    assert_eq!(app.push().code, 0);
    let ok = |args: &[&str]| app.slipway_here(args).ok();
    let shown = |args: &[&str], words: &[&str]| shows(&cluster, &[&["--app", "vanished"], args].concat(), words);
    ok(&["volume", "attach", "notes", "web", "/notes"]);
    let wrong = app.slipway_here(&["task", "set", "note", "--volume", "../x:/x", "--", "true"]).failed();
    assert!(wrong.contains("--volume "), "{wrong}");
    ok(&["task", "add", "note", "--volume", "notes:/kept", "--now", "--", "sh", "-c", "echo task >> /kept/file"]);
    shown(&["exec", "web", "--", "cat", "/notes/file"], &["task\n"]);
    let file = cluster.path("vanished.tar");
    ok(&["export", "-f", file.to_str().unwrap()]);
    let _ = cluster.slipway(&["import", "-f", file.to_str().unwrap(), "--name", "vanished-copy"]).ok();
    shows(&cluster, &["--app", "vanished-copy", "task", "show", "note"], &["notes at /kept"]);

    let volumes = cluster.json(&["volume", "--app", "vanished"]);
    let mut names = volumes["volumes"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap());
    let dir = cluster.data().join("volumes").join(names.find(|name| name.ends_with("-notes")).unwrap());
    let aside = cluster.data().join("unmounted");
    let vanish = || {
        ok(&["scale", "web=0"]);
        let _ = cluster.inside("mv", &[dir.to_str().unwrap(), aside.to_str().unwrap()]).ok();
        ok(&["scale", "--no-wait", "web=1"]);
        shown(&["ps"], &["blocked", "volume notes has lost its directory"]);
    };
    vanish();
    ok(&["task", "run", "note"]);
    let advice = ["slipway volume restore notes --from-backup", "slipway volume decommission notes"];
    for args in [&["why", "web"][..], &["log", "-i"], &["volume"]] {
        shown(args, &advice);
    }
    for command in ["status", "doctor"] {
        shows(&cluster, &[command], &["vanished/web", "vanished/task-note", "volume_missing", advice[0]]);
    }
    let refused = app.slipway_here(&["volume", "create", "notes"]).failed();
    assert!(refused.contains("volume_missing") && !dir.exists(), "{refused}");

    // The jobs start by themselves once the directory is back.
    let _ = cluster.inside("mv", &[aside.to_str().unwrap(), dir.to_str().unwrap()]).ok();
    shown(&["exec", "web", "--", "cat", "/notes/file"], &["task\ntask\n"]);

    vanish();
    ok(&["task", "run", "note"]);
    shown(&["why", "task-note"], &advice);
    ok(&["volume", "decommission", "notes"]);
    shown(&["exec", "web", "--", "sh", "-c", "echo lines=$(wc -l < /notes/file)"], &["lines=1\n"]);
    ok(&["volume", "delete", "notes"]);
    assert!(cluster.json(&["volume", "--app", "vanished"]).get("lost").is_none());
    let _ = cluster.inside("rm", &["-r", aside.to_str().unwrap()]).ok();
    for name in ["vanished", "vanished-copy"] {
        let _ = cluster.slipway(&["delete", "--app", name, "--yes", "--purge"]).ok();
    }
}
