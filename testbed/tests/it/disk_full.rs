//! A full disk: the push reports it, the old release keeps serving, and freeing space recovers. A tenant that fills the disk
//! stops only its own app.

use store_client::{StoreClient, StoreError};
use testbed::cluster::Options;
use testbed::{App, Cluster};

use crate::ANSWER;

#[test]
fn cluster_full_disk_is_told_and_passes() {
    let mut cluster = Cluster::start(Options { disk_bytes: Some(4_200 << 20), ..Options::default() });
    let app = App::from_files(&cluster, "small", &[("index.html", "one\n")]);
    let out = app.push();
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("small", ANSWER);
    let filler = cluster.path("data/filler");
    let fill = format!("cat /dev/zero > {} 2>/dev/null; true", filler.display());
    let _ = cluster.inside("sh", &["-c", &fill]).ok();
    app.change(&[("index.html", "two\n")]);
    let said = app.push().failed();
    assert!(said.contains("disk"), "{said}");
    let answer = cluster.get("small").unwrap();
    assert_eq!((answer.status, answer.body.as_str()), (200, "one\n"));
    let status = cluster.slipway(&["host", "status"]).ok();
    assert!(status.contains("Warning"), "the host's status warns:\n{status}");
    // No longer full, but less than a tenth is free.
    let _ = cluster.inside("truncate", &["--size=-200M", filler.to_str().unwrap()]).ok();
    testkit::wait_until("doctor to find the disk low", ANSWER, || {
        let found = cluster.slipway(&["doctor"]);
        format!("{}{}", found.stdout, found.stderr).contains("(disk_low)").then_some(())
    });
    let _ = cluster.inside("rm", &[filler.to_str().unwrap()]).ok();
    let pushed = testkit::wait_for(ANSWER, || {
        let out = app.push();
        (out.code == 0).then_some(())
    });
    assert!(pushed.is_some(), "with room again the same push works");
    assert_eq!(cluster.get("small").unwrap().body, "two\n");
    drop(app);
    cluster.purge();
}

/// Nothing is left of the disk, and of the store's own only its reserve: what apps have there must go.
#[test]
fn cluster_full_disk_is_freed_by_deleting_an_app() {
    let mut cluster = Cluster::start(Options { disk_bytes: Some(4_200 << 20), ..Options::default() });
    let large = App::from_files(&cluster, "large", &[("index.html", "x\n")]);
    let out = large.push();
    assert_eq!(out.code, 0, "{out}");
    let _ = large.slipway_here(&["volume", "create", "notes"]).ok();
    let write = ["run", "--volume", "notes:/data", "--", "sh", "-c", "head -c 400M /dev/zero > /data/much"];
    let _ = large.slipway_here(&write).ok();
    let _ = large.slipway_here(&["volume", "attach", "notes", "web", "/data"]).ok();
    let fill = format!("cat /dev/zero > {}/filler 2>/dev/null; true", cluster.path("data").display());
    let _ = cluster.inside("sh", &["-c", &fill]).ok();
    let store = StoreClient::new(&api::paths::store_socket(&cluster.path("run")));
    let refused = (0..100).find_map(|_| store.put("test/ballast", &[b'x'; 1 << 20], None).err());
    assert!(matches!(refused, Some(StoreError::Refused { code: 8, .. })), "{refused:?}");

    let said = large.slipway_here(&["env", "set", "A=b"]).failed();
    assert!(said.contains("store_disk_full"), "{said}");
    let out = large.slipway_here(&["delete", "--yes"]);
    assert_eq!(out.code, 0, "{out}");
    let free = || {
        let df = cluster.inside("df", &["--output=avail", "-B1M", cluster.path("data").to_str().unwrap()]).ok();
        df.lines().last().unwrap().trim().parse::<u64>().unwrap()
    };
    // The app goes to the trash, which the host purges for lack of space.
    let freed = testkit::wait_for(ANSWER * 5, || (free() >= 300).then_some(()));
    if freed.is_none() {
        cluster.show_logs();
        let state =
            [["host", "ps"], ["host", "status"], ["trash", "list"]].map(|args| cluster.slipway(&args).to_string());
        panic!("{} MB are free\n{}", free(), state.join("\n"));
    }
    let status = cluster.slipway(&["host", "status"]).ok();
    assert!(status.contains("the trash was purged early, most recently: app large"), "{status}");
    assert!(status.contains(&format!("({})", testkit::codes::record(types::Fault::TrashPurged))), "{status}");
    let create = ["create", "--no-remote", "next"];
    let again = testkit::wait_for(ANSWER, || (cluster.slipway(&create).code == 0).then_some(()));
    assert!(again.is_some(), "{}", cluster.slipway(&create));
    drop(large);
    cluster.purge();
}

/// Fills its volume once, and is content when it is started again.
const FILL: &str = "fill: test -e /data/begun || { touch /data/begun; \
    while :; do head -c 10M /dev/zero >> /data/full; sleep 0.1; done; }; exec sleep 100000\n";

#[test]
fn cluster_tenant_who_fills_the_disk_stops_only_himself() {
    let mut cluster = Cluster::start(Options { disk_bytes: Some(5_000 << 20), ..Options::default() });
    let greedy = App::from_files(&cluster, "greedy", &[("index.html", "x\n"), ("Procfile", FILL)]);
    let out = greedy.push();
    assert_eq!(out.code, 0, "{out}");
    let _ = greedy.slipway_here(&["volume", "create", "notes"]).ok();
    let _ = greedy.slipway_here(&["volume", "attach", "notes", "fill", "/data"]).ok();
    // Not the job's own: it would take long to write all that.
    let leave = r#"free=$(df --output=avail -B1M "$0" | tail -1); fallocate -l $((free - 1400))M "$0/filler""#;
    let _ = cluster.inside("sh", &["-c", leave, cluster.path("data").to_str().unwrap()]).ok();
    let out = greedy.slipway_here(&["scale", "fill=1", "--no-wait"]);
    assert_eq!(out.code, 0, "{out}");

    let told = testkit::wait_for(ANSWER, || {
        let ps = greedy.slipway_here(&["ps", "-A"]).ok();
        ps.contains("this app's volumes grew by").then_some(ps)
    });
    let told = told.unwrap_or_else(|| panic!("{}", greedy.slipway_here(&["ps", "-A"])));
    assert!(told.contains("the host's disk is nearly full") && told.contains("disk_full"), "{told}");
    let log = greedy.slipway_here(&["log", "-i"]).ok();
    assert!(log.contains("the job is ended: the host's disk is nearly full"), "{log}");

    let other = App::from_files(&cluster, "other", &[("index.html", "still here\n")]);
    let out = other.push();
    assert_eq!(out.code, 0, "another app can be deployed: {out}");
    let _ = cluster.wait_answer("other", ANSWER);
    assert_eq!(cluster.get("other").unwrap().body, "still here\n");

    let tidy = ["run", "--volume", "notes:/data", "--", "rm", "/data/full"];
    let out = greedy.slipway_here(&tidy);
    assert_eq!(out.code, 0, "who was stopped can make room: {out}");
    // The last wait after crashes is as long as an answer may take.
    let again = testkit::wait_for(ANSWER * 2, || {
        let jobs = cluster.json(&["ps", "--app", "greedy"]);
        jobs.as_array().unwrap().iter().any(|job| job["state"] == "up").then_some(())
    });
    assert!(again.is_some(), "with room again it goes on: {}", greedy.slipway_here(&["ps", "-A"]));
    drop((greedy, other));
    cluster.purge();
}
