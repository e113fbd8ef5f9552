//! The time from the package file to a static site's URL, on a machine without any stack layer.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use testkit::TempDir;

use super::{Container, Init, Server as _};
use crate::shell;

/// The README's commands. A container's data directory must be below `/srv`.
const COMMANDS: [&str; 3] = [
    "apt install --yes /srv/release-1/slipway_*.deb",
    "slipway init --start --data-dir /srv/slipway",
    "slipway create site --push",
];

/// Run them in a systemd container on this machine's root file system; gives the seconds of each and in all.
///
/// # Panics
/// If a command fails, or the URL does not serve the site afterwards.
#[must_use]
pub fn run() -> String {
    let srv = TempDir::new("swt-srv");
    super::stage_releases(&shell::binary(), srv.path());
    let server = Container::boot(Path::new("/"), srv.path(), Init::Systemd);
    let site = "rm -rf /root/.ssh; mkdir /srv/site; cd /srv/site; echo hello >index.html; git init -q; git add -A
        git -c user.name=testbed -c user.email=testbed@localhost commit -qm first";
    let _ = server.sh(site).ok();
    let mut report = String::new();
    let mut total = Duration::ZERO;
    for command in COMMANDS {
        let done = server.sh(&format!("cd /srv/site; {command}"));
        let _ = writeln!(report, "{:>6.1} s  {command}", done.took.as_secs_f64());
        total += done.took;
        let _ = done.ok();
    }
    assert_eq!(server.sh("curl -fsS --noproxy '*' http://site.slipway.localhost/").ok(), "hello\n");
    report + &format!("{:>6.1} s  in all\n", total.as_secs_f64())
}
