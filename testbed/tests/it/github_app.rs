//! The GitHub App, against a mock that is checked against GitHub's published description of its API.

use std::time::Duration;

use serde_json::Value;
use testbed::cluster::{COMMON_LAYERS, HTTP_PORT, Options};
use testbed::{Cluster, browser, shell};
use testkit::wait_until;

const LIMIT: Duration = Duration::from_secs(120);

/// Commits a page, for the directory and its text.
const COMMIT: &str = r#"cd "$1"; git init -q --initial-branch=main work; echo "$2" > work/index.html; git -C work add .
git -C work -c user.name=a -c user.email=a@localhost commit -qm "$2"; git -C work update-server-info; ln -sfn work/.git app.git"#;

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_deploys_through_a_github_app_without_a_token_key_or_webhook() {
    let Some(python) = testkit::python("python") else { return };
    let cluster = Cluster::start(Options { is_open: true, ..Options::default() });
    cluster.load_layers(&COMMON_LAYERS);
    let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
    let (address, home) = (machine.net.address().to_string(), machine.path("home").display().to_string());
    let certify = format!(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{address} \
         -out {home}/cert.pem -keyout {home}/key.pem"
    );
    let _ = machine.inside("openssl", &Vec::from_iter(certify.split(' '))).ok();
    let commit = |text| machine.inside("sh", &["-ec", COMMIT, "sh", &home, text]).ok();
    commit("first");
    let paths = [
        python,
        shell::root().join("testbed/tests/it/github_mock.py"),
        testkit::cached("node/node_modules/@octokit/openapi/generated/api.github.com.json"),
    ];
    let [python, mock, description] = paths.each_ref().map(|path| path.to_str().unwrap());
    let _mock = machine.hold(&[python, mock, description, &address, &home, &cluster.address(HTTP_PORT).to_string()]);
    let ask = |path: &str, more: &[&str]| {
        machine.inside("curl", &[&["-fsSk", "--noproxy", "*", &format!("https://{address}:8443{path}")], more].concat())
    };
    wait_until("the mock", LIMIT, || (ask("/state", &[]).code == 0).then_some(()));
    let state = || serde_json::from_str::<Value>(&ask("/state", &[]).ok()).unwrap();

    let mut node = browser::script(&cluster, "github.js");
    // GitHub sends no webhook to localhost.
    let _ = cluster.slipway(&["domain", "set", "apps.test"]).ok();
    let browsed = shell::run(node.env("PEER", &address).env("CA_FILE", format!("{home}/cert.pem")));
    assert_eq!(browsed.code, 0, "{browsed}\n{:#}", state());
    let serves =
        |text: &str| cluster.get_host("site.apps.test").is_ok_and(|answer| answer.body.trim() == text).then_some(());
    assert!(
        testkit::wait_for(LIMIT, || serves("first")).is_some(),
        "{}\n{:#}",
        cluster.slipway(&["repo", "--app", "site"]),
        state()
    );

    // The next poll is ten minutes away, and the App's secrets outlast a new key for the cluster's.
    let _ = cluster.slipway(&["secrets", "rotate"]).ok();
    commit("second");
    assert_eq!(["wrong", "hook"].map(|secret| ask("/deliver", &["--data", secret]).ok()), ["403", "202"]);
    wait_until("the second commit", LIMIT, || serves("second"));
    wait_until("its status", LIMIT, || {
        (state()["statuses"].as_array()?.iter().filter(|one| *one == "success").count() == 2).then_some(())
    });

    let url = |name: &str| format!("https://{address}:8443/team/{name}.git");
    let _ = cluster.slipway(&["create", "mine", "--no-remote"]).ok();
    let limited = cluster.login(&["limited", "--role", "app-admin", "--for", "mine"]);
    let as_limited = |args: &[&str]| {
        shell::run(cluster.command(&shell::client_binary()).args(args).envs(limited.clone()).env("SLIPWAY_APP", "mine"))
    };
    for args in [&["repo", "github"][..], &["repo", "connect", &url("app"), "--github-app"]] {
        assert!(as_limited(args).failed().contains("app-admin for all apps"));
    }
    assert!(as_limited(&["repo", "connect", &url("app")]).failed().contains("the first poll failed"));
    let _ = cluster.slipway(&["repo", "connect", &url("app"), "--app", "mine"]).ok();
    let missing = cluster.slipway(&["repo", "connect", &url("private"), "--github-app", "--app", "mine"]).failed();
    assert!(
        missing.contains("is not installed on team/private") && missing.contains("/installations/new"),
        "{missing}"
    );
    assert_eq!(cluster.slipway(&["repo", "github"]).ok().lines().count(), 61);

    let _ = cluster.slipway(&["repo", "github", "--remove"]).ok();
    assert!(cluster.slipway(&["repo", "sync", "--app", "site"]).failed().contains("has no GitHub App"));
    assert_eq!(state()["mismatches"], serde_json::json!([]));
}
