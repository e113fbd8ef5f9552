//! App secrets are never on disk in plain text, and stay readable to their apps through host failures.

use std::path::Path;
use std::time::Duration;

use api::objects::RELEASES;
use testbed::cluster::{AfterCut, Cluster};
use testbed::shell::{binary, run_with_input, sh};
use testbed::{App, Hosts};

use crate::{ANSWER, single_host};

const SOON: Duration = Duration::from_secs(90);
const SECRET: &str = "plum-Vortex-8841-amber";

/// Answers with how long what it was told is, and never with that itself.
const SERVER: &str = r#"
import os, http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        held = os.environ.get("PASSWORD", "") + "".join(open(path).read() for path in ["/run/secrets/KEY"] if os.path.exists(path))
        body = ("%d %s\n" % (len(held), "KEY" in os.environ)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *args):
        pass
http.server.HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn vault<'a>(cluster: &'a Cluster) -> App<'a> {
    let files = [("server.py", SERVER), ("requirements.txt", ""), ("Procfile", "web: python3 server.py\n")];
    let app = App::from_files(cluster, "vault", &files);
    let pushed = app.push();
    assert_eq!(pushed.code, 0, "{pushed}");
    app
}

/// Run the command line with a value on its standard input.
fn set(cluster: &Cluster, args: &[&str], value: &str) {
    let args = [args, &["--app", "vault"]].concat();
    let _ = run_with_input(cluster.command(&binary()).args(args), value.as_bytes()).ok();
}

/// Files of a host that have a text, but for what jobs and the daemon's user have written themselves.
fn files_with(cluster: &Cluster, text: &str) -> Vec<String> {
    let places = [cluster.data(), cluster.path("run"), cluster.path("host.log")];
    let places: Vec<&str> = places.iter().filter(|place| place.exists()).filter_map(|place| place.to_str()).collect();
    let args = ["-rlaF", "--devices=skip", "--exclude-dir=log", text];
    sh("grep", &[&args[..], &places].concat()).stdout.lines().map(str::to_owned).collect()
}

fn wait_body(cluster: &Cluster, wanted: &str) {
    let mut last = String::new();
    let done = testkit::wait_for(SOON, || {
        last = cluster.get("vault").map_or_else(|error| error, |answer| answer.body);
        (last == wanted).then_some(())
    });
    assert!(done.is_some(), "{wanted:?} is not answered, but {last:?}");
}

fn ring(cluster: &Cluster) -> std::path::PathBuf {
    cluster.data().join("trust/ring")
}

#[test]
fn cluster_has_no_secret_in_plain_on_any_disk() {
    let cluster = single_host();
    let app = vault(&cluster);
    set(&cluster, &["secrets", "set", "PASSWORD"], SECRET);
    set(&cluster, &["secrets", "set", "KEY=-", "--as-file"], &format!("{SECRET}-2"));
    wait_body(&cluster, &format!("{} False\n", 2 * SECRET.len() + 2));
    let said =
        app.slipway_here(&["run", "--no-tty", "--", "sh", "-c", "echo ${#PASSWORD} $(wc -c < /run/secrets/KEY)"]).ok();
    assert_eq!(said.trim(), format!("{} {}", SECRET.len(), SECRET.len() + 2));
    let _ = app.slipway_here(&["task", "set", "check", "--now", "--", "sh", "-c", "test -n \"$PASSWORD\""]).ok();
    testkit::wait_until("the task has run", ANSWER, || {
        let task = cluster.json(&["task", "--app", "vault", "show", "check"]);
        (task["ended"][0]["outcome"] == "done").then_some(())
    });
    // One that tells what it knows before it fails: its log has that, and nothing that the platform says of it.
    app.change(&[("Procfile", "web: echo \"cannot log in with $PASSWORD\"; exit 3\n")]);
    let failed = app.push().failed();
    assert!(failed.contains("cannot log in with [PASSWORD]") && !failed.contains(SECRET), "{failed}");
    let events = cluster.slipway(&["deployments", "--app", "vault", "--json"]).ok();
    assert!(events.contains("[PASSWORD]") && !events.contains(SECRET), "{events}");
    for args in [
        &["host", "ps", "-A", "--json"][..],
        &["ps", "-A", "--app", "vault", "--json"],
        &["releases", "--app", "vault", "--json"],
    ] {
        assert!(!cluster.slipway(args).ok().contains(SECRET), "{args:?}");
    }
    assert_eq!(files_with(&cluster, SECRET), [] as [&str; 0]);
    assert!(!files_with(&cluster, "PASSWORD").is_empty(), "the search finds what is there");
    assert_eq!(app.slipway_here(&["env", "get", "PASSWORD"]).ok().trim(), SECRET);

    let listed = app.slipway_here(&["secrets"]).ok();
    assert!(listed.contains("/run/secrets/KEY") && !listed.contains(SECRET), "{listed}");
    let planned = app.slipway_here(&["env", "set", "PASSWORD=other", "--dry-run"]).ok();
    assert!(planned.contains("~ env.PASSWORD\n") && planned.contains("web=1"), "{planned}");
    let diff = app.slipway_here(&["releases", "diff", "v1", "v2"]).ok();
    assert!(diff.contains("+ env.PASSWORD\n"), "{diff}");
    assert!(app.slipway_here(&["releases", "diff", "v1", "v2", "--show"]).ok().contains(SECRET));

    // What an older version has left in plain is sealed, too.
    let store = store_client::StoreClient::new(&cluster.path("run/store.sock"));
    let releases = || {
        let ids = api::releases::RELEASE_ROWS.select(&store, |row| Some(row.id)).unwrap();
        Vec::from_iter(ids.iter().filter_map(|id| RELEASES.get(&store, &[id]).unwrap()))
    };
    let with_password = releases().into_iter().filter(|row| row.value.env.contains_key("PASSWORD"));
    let mut old = with_password.min_by_key(|row| row.value.version).unwrap();
    old.value.env.insert("PASSWORD".to_owned(), "an-older-password".to_owned());
    RELEASES.put(&store, &[&old.id], &old.value).unwrap();

    let [chain, key] = cluster.certificate(&["vault.example.org"]);
    let _ = app.slipway_here(&["route", "add", "vault.example.org", "-c", &chain, "-k", &key]).ok();

    let before = std::fs::read_to_string(ring(&cluster)).unwrap();
    let jobs = cluster.json(&["ps", "--app", "vault"]);
    let rotated = cluster.slipway(&["secrets", "rotate"]).ok();
    assert!(rotated.contains("Everything is sealed with the key"), "{rotated}");
    let first = before.lines().nth(1).unwrap().split(' ').next().unwrap();
    testkit::wait_until("the host forgets the old key", SOON, || {
        (!std::fs::read_to_string(ring(&cluster)).unwrap().contains(first)).then_some(())
    });
    assert_eq!(cluster.json(&["ps", "--app", "vault"])[0]["id"], jobs[0]["id"], "no job is restarted for that");
    assert_eq!(app.slipway_here(&["env", "get", "PASSWORD"]).ok().trim(), SECRET);
    let keys = cluster.json(&["secrets", "keys"]);
    assert_eq!((keys["keys"].as_array().unwrap().len(), &keys["plain"]), (1, &0.into()), "{keys}");
    let sealed = releases().into_iter().find(|row| row.id == old.id).unwrap();
    assert!(types::secret::is_sealed(&sealed.value.env["PASSWORD"]), "{:?}", sealed.value.env);
    let certificate = api::certificates::CERTIFICATES.get(&store, &["vault.example.org"]).unwrap().unwrap();
    assert_eq!(types::secret::key_of(&certificate.value.key.0), keys["keys"][0]["id"].as_str());
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

/// The ids of the keys that a host has.
fn keys(cluster: &Cluster) -> Vec<String> {
    let text = std::fs::read_to_string(ring(cluster)).unwrap_or_default();
    text.lines().skip(1).filter_map(|line| Some(line.split(' ').next()?.to_owned())).collect()
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_hosts_keep_their_keys_together() {
    if !testkit::root::granted("cluster_hosts_keep_their_keys_together") {
        return;
    }
    let mut hosts = Hosts::start(3);
    let app = vault(&hosts.hosts[0]);
    let _ = app.slipway_here(&["scale", "web=3"]).ok();
    set(&hosts.hosts[1], &["secrets", "set", "PASSWORD"], SECRET);
    drop(app);
    let answer = format!("{} False\n", SECRET.len());
    hosts.hosts.iter().for_each(|host| wait_body(host, &answer));
    let first = keys(&hosts.hosts[0]);
    assert!(first.len() == 1 && hosts.hosts.iter().all(|host| keys(host) == first));
    // One is off while the others get another key, and forget the first.
    hosts.hosts[2].power_cut(AfterCut::NothingButDisk);
    let _ = hosts.hosts[1].slipway(&["secrets", "rotate"]).ok();
    let second = testkit::wait_until("the others have one new key", SOON, || {
        let now = keys(&hosts.hosts[0]);
        (now.len() == 1 && now != first && keys(&hosts.hosts[1]) == now).then_some(now)
    });
    assert_eq!(keys(&hosts.hosts[2]), first);
    hosts.hosts[2].boot();
    testkit::wait_until("the one that was off has the new key alone", SOON, || {
        (keys(&hosts.hosts[2]) == second).then_some(())
    });
    wait_body(&hosts.hosts[2], &answer);
    // One loses its file, and gets another from the others.
    hosts.hosts[1].kill_daemon();
    std::fs::remove_file(ring(&hosts.hosts[1])).unwrap();
    hosts.hosts[1].boot();
    testkit::wait_until("the keys are back", SOON, || (keys(&hosts.hosts[1]) == second).then_some(()));
    // A key that nobody has: what was sealed with it does not start, and says what to do. What runs goes on.
    let kept: Vec<String> = hosts.hosts.iter().map(|host| std::fs::read_to_string(ring(host)).unwrap()).collect();
    // A host with a damaged file fetches nothing, so none gets the key back from one that still has it.
    for text in ["damaged\n", "slipway key ring 1\n"] {
        hosts.hosts.iter().for_each(|host| std::fs::write(ring(host), text).unwrap());
    }
    let host = &hosts.hosts[0];
    let failed = host.slipway(&["run", "--app", "vault", "--no-tty", "--", "true"]).failed();
    assert!(failed.contains("secret_key_missing") && failed.contains("trust/ring"), "{failed}");
    wait_body(host, &answer);
    testkit::wait_until("the host tells of it", SOON, || {
        host.json(&["host", "status"])["warnings"].to_string().contains(&second[0]).then_some(())
    });
    let hidden = host.slipway(&["env", "get", "--app", "vault", "PASSWORD"]).failed();
    assert!(hidden.contains("is not shown"), "{hidden}");
    // One copy is enough for all.
    std::fs::write(ring(host), &kept[0]).unwrap();
    testkit::wait_until("all have the key again", SOON, || {
        hosts.hosts.iter().all(|host| keys(host) == second).then_some(())
    });
    assert_eq!(host.slipway(&["env", "get", "--app", "vault", "PASSWORD"]).ok().trim(), SECRET);
    assert!(Path::new(&ring(host)).exists());
}
