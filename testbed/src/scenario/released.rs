//! A data directory, a backup and an export of an earlier release: how they were written, and the checks that they still open.

use std::fs;
use std::path::Path;
use std::slice::from_ref;

use serde_json::Value;
use testkit::TempDir;

use super::pg::{self, Database, PATIENCE};
use crate::cluster::{AfterCut, COMMON_LAYERS, Options};
use crate::{App, Cluster, shell};

const APP: &str = "shop";
const DOMAIN: &str = "shop.example.org";

/// Runs a command in the app, which must succeed.
#[track_caller]
fn slipway(host: &Cluster, args: &[&str]) -> String {
    host.slipway(&[&["--app", APP], args].concat()).ok()
}

fn sh(script: &str, paths: &[&Path]) {
    let _ = shell::run(std::process::Command::new("sh").args(["-ec", script]).args(paths)).ok();
}

fn fill(binary: &Path) -> Cluster {
    let host =
        Cluster::start(Options { earlier_release: Some(binary.to_owned()), layers: Some(&[]), ..Options::default() });
    let app = App::from_files(&host, APP, &[("index.html", "first")]);
    app.deploy(&[]);
    app.change(&[("index.html", "second")]);
    app.deploy(&[]);
    slipway(&host, &["env", "set", "GREETING=kept"]);
    slipway(&host, &["route", "add", DOMAIN]);
    slipway(&host, &["meta", "set", "owner=sales"]);
    slipway(&host, &["task", "set", "nightly", "--at", "0 3 * * *", "--", "true"]);
    slipway(&host, &["token", "create", "deployer", "--role", "app-deploy"]);
    slipway(&host, &["volume", "create", "data"]);
    slipway(&host, &["run", "--volume", "data:/data", "--", "sh", "-c", "echo kept >/data/file"]);
    slipway(&host, &["resource", "add", "redis"]);
    slipway(&host, &["redis", "cli", "--", "set", "key", "kept"]);
    drop(app);
    host
}

/// Fills a cluster of the release `binary`, and writes `host.tar.xz`, `backup.tar.xz` and `export.tar.xz` to `out`.
///
/// # Panics
/// If a step fails.
pub fn write(binary: &Path, out: &Path) {
    // Job records name the binary's path.
    let dir = TempDir::new("swt-released");
    let copy = dir.path().join("slipway");
    fs::copy(binary, &copy).unwrap();
    let mut host = fill(&copy);
    host.power_cut(AfterCut::NothingButDisk);
    fs::create_dir_all(out).unwrap();
    // Stack layers and the root file systems of jobs have other projects' files, so only the layers' manifests are kept.
    let script = r#"cd "$0"; mv data/stack stack; mkdir data/stack
        (cd stack; cp --parents */manifest.json ../data/stack)
        tar --numeric-owner --xattrs --exclude 'data/jobs/*/files' --exclude 'data/jobs/*/scratch' \
            -c host.json data | xz -9 >"$1""#;
    sh(script, &[&host.path(""), &out.join("host.tar.xz")]);

    let host = fill(&copy);
    // Only here, because PostgreSQL's files are too large for a repository. `testbed upgrade` covers them.
    slipway(&host, &["resource", "add", "postgres"]);
    for (name, command) in [("backup", &["backup"][..]), ("export", &["export", "--with-secrets"])] {
        let file = host.path(name);
        slipway(&host, &[command, &["-f", file.to_str().unwrap()]].concat());
        sh(r#"xz -9 <"$0" >"$1""#, &[&file, &out.join(format!("{name}.tar.xz"))]);
    }
}

/// Fills the stack layers of `host`, which have only their manifests, with the files of today's layers of the same names.
///
/// Releases and jobs name layers by digest, and a later build gives another one as soon as Debian changes a package.
fn fill_layers(host: &Cluster) {
    let source = Cluster::start(Options::default());
    source.load_layers(&["redis"]);
    for entry in fs::read_dir(host.path("data/stack")).unwrap() {
        let dir = entry.unwrap().path();
        let Ok(manifest) = fs::read(dir.join("manifest.json")) else { continue };
        let manifest: Value = serde_json::from_slice(&manifest).unwrap();
        let name = manifest["name"].as_str().unwrap();
        source.build_layer(name);
        let script = format!(
            r#"cp -al "$(dirname "$(grep -l '"debian-13"' "$0"/{name}-*/manifest.json | head -1)")/fs" "$1/fs""#
        );
        sh(&script, &[&source.path("data/stack"), &dir]);
    }
    source.save_stack();
}

/// Starts the binary under test on the data directory in `dir`, which was left by a power cut.
///
/// # Panics
/// If anything is missing.
pub fn open_data_directory(dir: &Path) {
    let mut host = Cluster::make(Options { is_blank: true, layers: Some(&[]), ..Options::default() });
    sh(r#"tar -C "$0" --numeric-owner --xattrs -xpJf "$1""#, &[&host.path(""), &dir.join("host.tar.xz")]);
    let mut config: Value = serde_json::from_slice(&fs::read(host.path("host.json")).unwrap()).unwrap();
    config["instance"] = host.net.name.clone().into();
    config["data_dir"] = host.path("data").to_str().into();
    config["run_dir"] = host.path("run").to_str().into();
    fs::write(host.path("host.json"), config.to_string()).unwrap();
    fill_layers(&host);
    host.load_layers(&[&COMMON_LAYERS[..], &["redis"]].concat());
    // A cached layer of the host's distribution can have the digest of a filled one, with other files.
    let remove = r#"for m in "$0"/*/manifest.json; do if grep -q '"distribution": *"host"' "$m"; then rm -r "${m%/*}"; fi; done"#;
    sh(remove, &[&host.path("data/stack")]);
    host.boot();
    let _ = host.slipway(&["host", "start", "--wait"]).ok();
    check_app(&host);
    check_cluster(&host);
    assert_eq!(redis(&host, &["get", "key"]), "kept\n");
    assert_eq!(slipway(&host, &["run", "--volume", "data:/data", "--", "cat", "/data/file"]), "kept\n");
    assert!(slipway(&host, &["log"]).contains("[build."), "the logs of ended jobs are readable");

    host.make_key();
    let clone = r#"git clone -q "$0" "$HOME/clone"; cd "$HOME/clone"; git fsck --strict; git show HEAD~:index.html"#;
    let _ = host
        .inside(
            "sh",
            &[
                "-ec",
                r#"git init -q "$HOME/empty"; cd "$HOME/empty"; "$0" remote shop"#,
                host.binary().to_str().unwrap(),
            ],
        )
        .ok();
    let url =
        host.inside("git", &["-C", host.path("home/empty").to_str().unwrap(), "remote", "get-url", "slipway"]).ok();
    assert_eq!(host.inside("sh", &["-ec", clone, url.trim()]).ok(), "first");
    slipway(&host, &["rollback", "v1"]);
    assert_eq!(host.get(APP).unwrap().body, "first");
}

/// Restores the backup in `dir` into a new cluster, and imports the export.
///
/// # Panics
/// If anything is missing.
pub fn open_backup_and_export(dir: &Path) {
    let host = Cluster::start(Options::default());
    pg::prepare(from_ref(&host));
    for (name, command) in [("backup", "restore"), ("export", "import")] {
        let file = host.path(name);
        sh(r#"xz -d <"$0" >"$1""#, &[&dir.join(format!("{name}.tar.xz")), &file]);
        let _ = host.slipway(&[command, "-f", file.to_str().unwrap()]).ok();
        check_app(&host);
        if name == "backup" {
            check_cluster(&host);
            // The format has no volume data, so datastores start empty.
            assert_eq!(redis(&host, &["ping"]), "PONG\n");
            let database = Database::of(&host, APP, "DATABASE_URL");
            testkit::wait_until("PostgreSQL", PATIENCE, || (database.sql(&host, "select 1").code == 0).then_some(()));
        }
        slipway(&host, &["delete", "--yes", "--purge"]);
    }
    host.save_stack();
}

#[track_caller]
fn check_app(host: &Cluster) {
    host.wait_answer(APP, PATIENCE);
    assert_eq!(host.get_host(DOMAIN).unwrap().body, "second");
    assert_eq!(slipway(host, &["run", "--", "printenv", "GREETING"]), "kept\n");
    assert!(slipway(host, &["meta"]).contains("sales"));
    assert!(slipway(host, &["task"]).contains("0 3 * * *"));
}

/// The response of the app's Redis, once it is up.
fn redis(host: &Cluster, command: &[&str]) -> String {
    let args = [&["--app", APP, "redis", "cli", "--"], command].concat();
    testkit::wait_until("Redis", PATIENCE, || Some(host.slipway(&args)).filter(|output| output.code == 0)).stdout
}

#[track_caller]
fn check_cluster(host: &Cluster) {
    assert!(host.slipway(&["token"]).ok().contains("deployer"));
    assert!(host.slipway(&["key"]).ok().contains("testbed"));
}
