//! A platform whose store is a cluster of etcd.

use testbed::cluster::{AfterCut, Cluster, Options};
use testbed::etcd::Etcd;
use testbed::{App, shell};

use crate::ANSWER;

/// `TESTBED_STORE=etcd cargo test --package testbed` runs all the others on one, too.
#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_on_etcd_deploys_and_survives_the_loss_of_a_member() {
    let mut cluster = Cluster::start(Options { on_etcd: true, ..Options::default() });
    let app = App::from_files(&cluster, "hello", &[("index.html", "hello\n")]);
    assert_eq!(app.push().code, 0);
    drop(app);
    let status = cluster.slipway(&["store", "status"]).ok();
    assert!(status.contains("e0") && status.contains("leader"), "{status}");
    let leader = (0..3).find(|at| {
        let line = status.lines().find(|line| line.starts_with(&format!("e{at}")));
        line.is_some_and(|line| line.contains("leader"))
    });
    cluster.etcd.as_mut().unwrap().kill(leader.unwrap());
    let out = cluster.slipway(&["scale", "--app", "hello", "web=2"]);
    assert_eq!(out.code, 0, "{out}");
    cluster.power_cut(AfterCut::Remains);
    cluster.boot();
    let _ = cluster.wait_answer("hello", ANSWER);
    let mut keys = Etcd::control(&cluster.net);
    keys.args(["--user", "root:let me in", "get", "--prefix", "", "--keys-only", "--limit=1"]);
    let keys = shell::run(&mut keys);
    assert!(!keys.stdout.trim().is_empty(), "{keys}");
    cluster.purge();
}
