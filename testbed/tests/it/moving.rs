//! Exporting, deleting and importing an app; and decommissioning volumes.

use std::os::unix::fs::MetadataExt as _;

use testbed::cluster::Options;
use testbed::shared::Shared;
use testbed::{App, Cluster, shell};

use crate::ANSWER;

#[test]
fn shared_exported_app_comes_back_with_all_that_it_was() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "mover", &[("index.html", "moved\n")]);
    assert_eq!(app.push().code, 0);
    let setup: [&[&str]; 6] = [
        &["env", "set", "TOKEN=s3cret"],
        &["scale", "web=2"],
        &["route", "add", "www.mover.example"],
        &["task", "set", "nightly", "--at", "0 3 * * *", "--", "true"],
        &["deployments", "set", "strategy=one-by-one"],
        &["meta", "set", "team=red", "other=x"],
    ];
    for args in setup {
        let out = app.slipway_here(args);
        assert_eq!(out.code, 0, "{out}");
    }
    assert_eq!(app.slipway_here(&["meta", "unset", "other"]).ok(), "team=red\n");
    let (whole, without) = (cluster.path("mover.tar"), cluster.path("mover-open.tar"));
    let out = app.slipway_here(&["export", "--with-secrets", "-f", whole.to_str().unwrap()]);
    assert_eq!(out.code, 0, "{out}");
    let out = app.slipway_here(&["export", "-f", without.to_str().unwrap()]);
    assert!(out.code == 0 && out.stderr.contains("without the values of TOKEN"), "{out}");
    let has_secret = |file| String::from_utf8_lossy(&std::fs::read(file).unwrap()).contains("s3cret");
    assert!(has_secret(&whole) && !has_secret(&without));
    let taken = cluster.slipway(&["import", "-f", whole.to_str().unwrap()]).failed();
    assert!(taken.contains("name_taken"), "{taken}");

    let _ = app.slipway_here(&["delete", "--yes"]).ok();
    let out = cluster.slipway(&["import", "-f", whole.to_str().unwrap()]);
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("mover", ANSWER);
    assert_eq!(cluster.get("mover").unwrap().body, "moved\n");
    assert_eq!(cluster.get_host("www.mover.example").unwrap().body, "moved\n");
    assert_eq!(app.slipway_here(&["env", "get", "TOKEN"]).ok(), "s3cret\n");
    assert_eq!(app.slipway_here(&["scale"]).ok(), "web=2\n");
    assert_eq!(app.slipway_here(&["meta"]).ok(), "team=red\n");
    assert!(app.slipway_here(&["task"]).ok().contains("nightly"));
    assert!(app.slipway_here(&["releases", "show"]).ok().contains("import mover v"));
    // The next push goes on from there.
    app.change(&[("index.html", "pushed\n")]);
    assert_eq!(app.push().code, 0);
    assert_eq!(cluster.get("mover").unwrap().body, "pushed\n");

    let from_elsewhere = r#"mkdir "$0.d"; cd "$0.d"; tar -xf "$0"; first=$(tar -tf "$0" | head -n 1)
        jq '.artifacts[].meta.architecture = "riscv64"' $first >new; mv new $first; tar -cf "$0.other" $(tar -tf "$0")"#;
    let _ = shell::sh("sh", &["-ec", from_elsewhere, without.to_str().unwrap()]).ok();
    let out = cluster.slipway(&["import", "-f", &format!("{}.other", without.display()), "--name", "foreign"]);
    assert!(out.code == 0 && out.stderr.contains("the build of foreign is for riscv64"), "{out}");
    let _ = cluster.slipway(&["delete", "--app", "foreign", "--yes", "--purge"]).ok();

    // Beside the first, under another name, with a value that the file does not have.
    let file = without.to_str().unwrap();
    let out = cluster.slipway(&["import", "-f", file, "--name", "silent"]);
    assert!(out.code == 0 && out.stderr.contains("nothing runs yet"), "{out}");
    let out = cluster.slipway(&["import", "-f", file, "--name", "second", "--env", "TOKEN=other"]);
    assert!(out.code == 0 && out.stderr.contains("www.mover.example/ was not imported"), "{out}");
    let _ = cluster.wait_answer("second", ANSWER);
    assert_eq!(cluster.get("second").unwrap().body, "moved\n");
    for name in ["mover", "silent", "second"] {
        let _ = cluster.slipway(&["delete", "--yes", name]).ok();
    }
}

/// A backup of the cluster that was added as `there`.
fn back_up(cluster: &Cluster) -> Vec<u8> {
    let file = cluster.path("cluster.tar");
    let out = cluster.slipway(&["--cluster", "there", "backup", "-f", file.to_str().unwrap()]);
    assert!(out.code == 0 && out.stderr.contains("no volume data") && out.stderr.contains("secrets"), "{out}");
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    assert!(cluster.slipway(&["restore", "-f", file.to_str().unwrap()]).failed().contains("cluster_not_empty"));
    std::fs::read(file).unwrap()
}

/// Out of one cluster and into another one, by somebody who is on no host of either: all apps by a backup, one by an export.
#[test]
fn cluster_app_is_moved_to_another_cluster_over_the_network() {
    if !testkit::root::granted("cluster_app_is_moved_to_another_cluster_over_the_network") {
        return;
    }
    let afar = |cluster: &Cluster, args: &[&str]| {
        let made = cluster.json(&["token", "create", "mover", "--role", "cluster-admin"]);
        let [secret, address, pin] =
            [&made["token"]["secret"], &made["address"], &made["pin"]].map(|value| value.as_str().unwrap());
        let add = format!("echo {secret} | {} cluster add there {address} --pin {pin}", shell::binary().display());
        let _ = cluster.inside("sh", &["-c", &add]).ok();
        cluster.slipway(&[&["--cluster", "there"], args].concat())
    };
    let mut old = Cluster::start(Options::default());
    let app = App::from_files(&old, "nomad", &[("index.html", "here\n")]);
    assert_eq!(app.push().code, 0);
    let _ = app.slipway_here(&["env", "set", "TOKEN=first"]).ok();
    let _ = app.slipway_here(&["env", "set", "TOKEN=s3cret"]).ok();
    drop(app);
    let file = old.path("nomad.tar");
    let out = afar(&old, &["export", "--app", "nomad", "--with-secrets", "-f", file.to_str().unwrap()]);
    assert_eq!(out.code, 0, "{out}");
    let kept = std::fs::read(&file).unwrap();
    let [chain, key] = old.certificate(&["nomad.example"]);
    let _ = old.slipway(&["route", "add", "nomad.example", "--app", "nomad", "-c", &chain, "-k", &key]).ok();
    let backup = back_up(&old);
    old.purge();
    drop(old);

    let mut new = Cluster::start(Options::default());
    let file = new.path("nomad.tar");
    std::fs::write(&file, kept).unwrap();
    let tar = new.path("cluster.tar");
    let restore = ["restore", "-f", tar.to_str().unwrap()];
    std::fs::write(&tar, &backup[..backup.len() / 2]).unwrap();
    assert!(new.slipway(&restore).failed().contains("backup_damaged"));
    std::fs::write(&tar, backup).unwrap();
    let out = afar(&new, &restore);
    assert!(out.code == 0 && out.stderr.contains("token mover was not restored"), "{out}");
    assert!(new.json(&["route", "--app", "nomad"]).to_string().contains("BEGIN CERTIFICATE"), "{out}");
    assert!(new.slipway(&restore).stderr.contains("nothing was changed"));
    let out = new.slipway(&["--cluster", "there", "import", "-f", file.to_str().unwrap(), "--name", "settler"]);
    assert_eq!(out.code, 0, "{out}");
    for name in ["nomad", "settler"] {
        let _ = new.wait_answer(name, ANSWER);
        assert_eq!(new.get(name).unwrap().body, "here\n");
    }
    assert_eq!(new.slipway(&["run", "--app", "nomad", "--", "printenv", "TOKEN"]).ok(), "s3cret\n");
    let _ = new.slipway(&["rollback", "--app", "nomad"]).ok();
    assert_eq!(new.slipway(&["env", "get", "TOKEN", "--app", "nomad"]).ok(), "first\n");
    new.purge();
}

#[test]
fn shared_decommissioned_volume_is_kept_and_the_next_job_has_a_new_one() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "hoarder", &[("index.html", "x\n")]);
    assert_eq!(app.push().code, 0);
    let out = app.slipway_here(&["volume", "attach", "notes", "web", "/notes"]);
    assert_eq!(out.code, 0, "{out}");
    let inside = |script: &str| app.slipway_here(&["exec", "web", "--", "sh", "-c", script]);
    let _ = inside("echo one > /notes/file").ok();
    assert!(app.slipway_here(&["volume", "decommission", "notes"]).ok().contains("get notes_2"));
    assert_eq!(inside("cat /notes/file").ok(), "one\n", "the job that runs keeps it");
    let out = app.slipway_here(&["restart"]);
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("hoarder", ANSWER);
    assert_eq!(inside("ls /notes").ok(), "", "the next one begins anew");
    let kept = app.slipway_here(&["run", "--volume", "notes:/old", "--", "cat", "/old/file"]);
    assert_eq!(kept.ok(), "one\n", "nothing is lost");
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}
