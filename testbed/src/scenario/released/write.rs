//! Writes the files of a release, for the tests of later ones. They hold nothing that another project made.

use std::fs;
use std::path::Path;

use api::controller::HeadStatus;
use serde_json::json;
use testkit::TempDir;

use super::{APP, BACKUPS, CONNECTED, DOMAIN, Facts, LAYERS, PROJECT, mount_backups, postgres, sh, slipway};
use crate::cluster::{AfterCut, Options};
use crate::scenario::pg::PATIENCE;
use crate::scenario::previews::forge::{self, Forge};
use crate::{App, Cluster, images, shell};

/// The only file of the Compose service's image: a program without a C library that calls `pause` for ever.
const IDLE: &str = r#"void _start(void) { for (;;) __asm__ volatile("mov $34, %eax; syscall"); }"#;

const COMPOSE: &str = r#"
services:
  idle:
    image: "idle:1"
    stop_grace_period: 1s
    environment: {GREETING: kept}
    volumes: ["state:/state"]
volumes: {state: {}}
"#;

/// Expires each datastore's first backup, which was taken before it had data, and PostgreSQL's log from before that. They are
/// encrypted, so they do not compress, and would be more than half of the files' size.
const EXPIRE: &str = r#"for archive in "$0"/backups/datastores/*; do
    first=$(ls "$archive/backups" | head -n 1 | cut -d - -f 1,2)
    [ "$(ls "$archive/backups" | wc -l)" -gt 1 ] || continue
    rm -rf "$archive/backups/$first"-* "$archive/parts/$first" "$archive"/log/*/000000010000000000000001-*
done"#;

/// Fills a cluster of the release `binary`, and writes its files to `out`.
///
/// # Panics
/// If a step fails.
pub fn write(binary: &Path, out: &Path) {
    // Job records name the binary's path.
    let dir = TempDir::new("swt-released");
    let copy = dir.path().join("slipway");
    fs::copy(binary, &copy).unwrap();
    let mut host = Cluster::start(Options { earlier_release: Some(copy), layers: Some(&LAYERS), ..Options::default() });
    // First, so that the datastores have no second archive in the blob store.
    mount_backups(&host, None);
    let setup = host.json(&["backups", "setup", BACKUPS, "--drill-every", "0"]);
    add_app(&host);
    add_project(&host);
    let forge = Forge::start(&host, &[("index.html", "merged")]);
    let facts = Facts {
        recovery_key: setup["key"].as_str().unwrap().to_owned(),
        mark: fs::read_to_string(host.path("data/.slipway")).unwrap(),
        repository_url: format!("{}/owner/site", forge.url),
        commit: forge.git(&["rev-parse", "HEAD"]),
        webhook_secret: connect(&host, &forge),
    };
    let _ = host.slipway(&["backups", "create"]).ok();
    let _ = host.slipway(&["backups", "drill"]).ok();

    fs::create_dir_all(out).unwrap();
    fs::write(out.join("facts.json"), serde_json::to_string_pretty(&facts).unwrap() + "\n").unwrap();
    for (name, command) in [("backup", &["backup"][..]), ("export", &["export", "--with-secrets"])] {
        let file = host.path(name);
        slipway(&host, &[command, &["-f", file.to_str().unwrap()]].concat());
        sh(r#"xz -9 <"$0" >"$1""#, &[&file, &out.join(format!("{name}.tar.xz"))]);
    }
    host.power_cut(AfterCut::NothingButDisk);
    sh(EXPIRE, &[&host.path("mnt")]);
    // Stack layers and the root file systems of jobs have other projects' files, so only the layers' manifests are kept.
    let script = r#"cd "$0"; mv data/stack stack; mkdir data/stack
        (cd stack; cp --parents */manifest.json ../data/stack)
        tar --numeric-owner --xattrs --sparse --exclude 'data/jobs/*/files' --exclude 'data/jobs/*/scratch' \
            -c host.json data | xz -9 >"$1/host.tar.xz"
        tar -C mnt -c backups | xz -9 >"$1/scheduled.tar.xz""#;
    sh(script, &[&host.path(""), out]);
}

fn add_app(host: &Cluster) {
    let app = App::from_files(host, APP, &[("index.html", "first")]);
    app.deploy(&[]);
    app.change(&[("index.html", "second")]);
    app.deploy(&[]);
    slipway(host, &["env", "set", "GREETING=kept"]);
    slipway(host, &["route", "add", DOMAIN]);
    slipway(host, &["meta", "set", "owner=sales"]);
    slipway(host, &["task", "set", "nightly", "--at", "0 3 * * *", "--", "true"]);
    slipway(host, &["token", "create", "deployer", "--role", "app-deploy"]);
    slipway(host, &["volume", "create", "data"]);
    slipway(host, &["run", "--volume", "data:/data", "--", "sh", "-c", "echo kept >/data/file"]);
    for engine in ["postgres", "redis", "mysql"] {
        slipway(host, &["resource", "add", engine]);
    }
    slipway(host, &["redis", "cli", "--", "set", "key", "kept"]);
    slipway(host, &["mysql", "console", "--", "-e", "create table notes as select 'kept' note"]);
    postgres(host, "create table notes as select 'kept' note");
}

fn add_project(host: &Cluster) {
    let dir = host.path(PROJECT);
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("idle.c"), IDLE).unwrap();
    fs::write(dir.join("compose.yaml"), COMPOSE).unwrap();
    sh(r#"cd "$0"; gcc -Os -s -static -nostdlib -o idle idle.c"#, &[&dir]);
    let layout = host.path("layout");
    let program = images::file("idle", fs::read(dir.join("idle")).unwrap());
    images::write_layout(&layout, &[vec![program]], &json!({ "Cmd": ["/idle"] }));
    let _ = host.slipway(&["image", "import", layout.to_str().unwrap(), "--name", "idle:1"]).ok();
    let _ = shell::run(host.command(&host.binary()).args(["compose", "up"]).current_dir(dir)).ok();
}

/// Connect an app to the forge's repository, and wait until its branch is deployed. Returns the webhook's secret.
fn connect(host: &Cluster, forge: &Forge) -> String {
    let _ = host.slipway(&["create", CONNECTED, "--no-remote"]).ok();
    let url = format!("{}/owner/site.git", forge.url);
    let _ = forge.repo(host, CONNECTED, &["connect", &url, "--forge", "gitea", "--token"]).ok();
    let connection = testkit::wait_until("the branch to be deployed", PATIENCE, || {
        let connection = forge::connection(host, CONNECTED);
        connection.state.branch.as_ref().is_some_and(|head| head.status == HeadStatus::Deployed).then_some(connection)
    });
    connection.webhook_secret.unwrap().0
}
