//! From a release's files to a static site's URL, on a machine without any stack layer.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use testkit::TempDir;

use super::{Container, Init, Server as _};
use crate::{Cluster, release, shell};

/// The origin of a new host's stack layers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layers {
    /// The release's file. No other machine can be reached.
    Shipped,
    /// The host builds them.
    Mirror,
}

/// The release as a server sees it.
pub const RELEASE: &str = "/srv/release-1";

const SITE: &str = "rm -rf /root/.ssh /srv/site /srv/slipway; mkdir /srv/site; cd /srv/site; echo hello >index.html; git init -q; git add -A
    git -c user.name=testbed -c user.email=testbed@localhost commit -qm first";

/// Rules that let a server reach only itself and its jobs.
const OFFLINE: &str = "nft 'add table inet offline
    add chain inet offline out { type filter hook output priority 0; }
    add rule inet offline out oifname != { lo, slipway0 } meta l4proto { tcp, udp } reject'";

/// A directory for `/srv` with a signed release that has the file of layers.
#[must_use]
pub fn stage() -> TempDir {
    let srv = TempDir::new("swt-srv");
    super::stage_revisions(&shell::binary(), srv.path(), &["1"]);
    let stack = TempDir::new("swt-stack");
    Cluster::copy_layers(&release::FIRST_LAYERS, stack.path());
    release::add_layers(&shell::binary(), stack.path(), &release::key(srv.path()), &srv.path().join("release-1"));
    srv
}

/// A new server in a systemd container on this machine's root file system, with a site's repository in `/srv/site`.
///
/// # Panics
/// If it does not boot.
#[must_use]
pub fn boot(srv: &TempDir, layers: Layers) -> Container {
    let server = Container::boot(Path::new("/"), srv.path(), Init::Systemd);
    let _ = server.sh(SITE).ok();
    if layers == Layers::Shipped {
        let _ = server.sh(OFFLINE).ok();
    }
    server
}

/// Run the README's commands; gives the time of each.
///
/// # Panics
/// If a command fails, or the URL does not serve the site afterwards.
#[must_use]
pub fn install(server: &Container, layers: Layers) -> [Duration; 3] {
    let flag = if layers == Layers::Shipped { format!("--layers {RELEASE}") } else { String::new() };
    // A container's data directory must be below `/srv`.
    let commands = [
        format!("apt install --yes {RELEASE}/slipway_*.deb"),
        format!("slipway init --start --data-dir /srv/slipway {flag}"),
        "slipway create site --push".to_owned(),
    ];
    let times = commands.map(|command| {
        let done = server.sh(&format!("cd /srv/site; {command}"));
        assert_eq!(done.code, 0, "{done}");
        done.took
    });
    assert_eq!(server.sh("curl -fsS --noproxy '*' http://site.slipway.localhost/").ok(), "hello\n");
    times
}

/// Time both ways in turn, and return a line for each installation.
#[must_use]
pub fn run(rounds: u32) -> String {
    let srv = stage();
    let mut report = "seconds   apt install   init --start   create --push   in all\n".to_owned();
    for _ in 0..rounds {
        for layers in [Layers::Shipped, Layers::Mirror] {
            let server = boot(&srv, layers);
            // The writes of the last round would otherwise count as this one's.
            nix::unistd::sync();
            let [apt, init, push] = install(&server, layers).map(|time| time.as_secs_f64());
            let name = format!("{layers:?}");
            let _ = writeln!(report, "{name:<9} {apt:>11.1} {init:>14.1} {push:>15.1} {:>8.1}", apt + init + push);
        }
    }
    report
}
