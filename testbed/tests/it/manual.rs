//! Runs the commands of the README and the quickstart: the server's under systemd, and the laptop's as a user with the client.

use std::path::Path;

use testbed::server::{self, Container, Init, Laptop, SERVER_V4, Server as _};
use testbed::{Cluster, shell};
use testkit::TempDir;

/// Nobody answers apt's question, and a container's data directory must be below `/srv`. It gets the layers that other tests have made.
const SERVER: &str = r#"
apt() { command apt --yes "$@"; }
slipway() {
    if [ -d /srv/stack ]; then command slipway init --data-dir /srv/slipway; mv /srv/stack /srv/slipway/stack; fi
    command slipway "$@"
}
cd /srv/site
"#;

/// The `sh` blocks of a page, with a line for each command so that every failure ends the script.
fn blocks(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(shell::root().join(page)).unwrap();
    let blocks = text.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    blocks.map(|block| block.replace(" && ", "\n").replace("203.0.113.5", SERVER_V4)).collect()
}

#[test]
fn cluster_runs_the_readme_and_the_quickstart() {
    let srv = TempDir::new("swt-srv");
    server::stage_releases(&shell::binary(), srv.path());
    let layers = ["run", "git", "static", "nodejs", "installer", "pgbouncer", "postgresql-18"];
    Cluster::copy_layers(&layers, &srv.path().join("stack"));
    let server = Container::boot(Path::new("/"), srv.path(), Init::Systemd);
    let laptop = Laptop::default();
    laptop.plug_into(&server.net);
    let laptop = laptop.for_user_with_client();
    let site = "rm -rf /root/.ssh; mkdir /srv/site; cd /srv/site; echo hello >index.html; git init -q; git add -A
        git -c user.name=testbed -c user.email=testbed@localhost commit -qm first; ln /srv/release-1/*.deb .";
    let _ = server.sh(site).ok();

    for block in blocks("README.md") {
        let _ = server.sh(&format!("{SERVER}{block}")).ok();
    }
    assert_eq!(server.sh("curl -fsS --noproxy '*' http://hello.slipway.localhost/").ok(), "hello\n");

    let mut login = String::new();
    let mut transcript = String::new();
    for block in blocks("docs/quickstart.md") {
        if block.starts_with("# On the server") {
            let output = server.sh(&format!("{SERVER}{block}"));
            if let Some((_, rest)) = output.stderr.split_once("--pin ") {
                let secret = output.stdout.lines().last().unwrap();
                login = format!("--pin {} <<END\n{secret}\nEND", rest.lines().next().unwrap());
            }
            let _ = output.ok();
        } else {
            let script = block.replace("--pin PIN", &login);
            transcript += &laptop.sh(&format!("[ ! -d greeter ] || cd greeter\n{script}")).ok();
        }
    }
    for expected in [
        "role app-admin for all apps",
        "\nHello\n",
        "CREATE TABLE",
        "server.js",
        "Renamed greeter to farewell",
        "Logged out",
    ] {
        assert!(transcript.contains(expected), "{expected:?} is not in:\n{transcript}");
    }
    assert!(laptop.sh("cd greeter; git remote get-url slipway").ok().ends_with("/farewell.git\n"));
    assert!(laptop.sh("slipway apps").failed().contains("not logged in"));
    let _ = server.sh("slipway host stop --purge --yes").ok();
}
