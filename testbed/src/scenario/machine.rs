//! The README's commands for a clone, on a test server: `script/up`, the same again, `script/down --purge`, and nothing left.

use std::fmt::Write as _;
use std::path::Path;

use testkit::TempDir;

use crate::server::{Container, Init, Server as _};
use crate::{say, shell};

/// The server has this machine's packages and Rust toolchain, but no downloaded crate. Its root is an overlay, which cannot hold
/// a data directory.
const PREPARE: &str =
    "rm -rf /root/.ssh /root/.cargo/registry; cp -a /var/lib /srv/lib; mount --bind /srv/lib /var/lib";

/// Lists everything that a host could leave behind.
const INVENTORY: &str = "ip -o link | cut -d : -f 2; nft list tables; pgrep -a slipway || true; cut -d ' ' -f 2 /proc/mounts
    find /sys/fs/cgroup /etc /run /usr/bin /var/lib /var/log /root -maxdepth 3 -name '*slipway*' -not -path '/var/lib/systemd/*'";

/// Run the scripts in a clean clone of the last commit. Returns the elapsed and the CPU time of each.
///
/// # Panics
/// If a script fails, or anything is left behind.
#[must_use]
pub fn run() -> String {
    let srv = TempDir::new("swt-srv");
    let clone = srv.path().join("clone");
    let _ = shell::sh("git", &["clone", "--quiet", shell::root().to_str().unwrap(), clone.to_str().unwrap()]).ok();
    let server = Container::boot(Path::new("/"), srv.path(), Init::Systemd);
    let _ = server.sh(PREPARE).ok();
    let before = server.sh(INVENTORY).ok();
    let mut report = String::new();
    for script in ["script/up", "script/up", "script/down --purge"] {
        let done = server
            .sh(&format!("cd /srv/clone; bash -c 'TIMEFORMAT=\"%0R s, %0U s user, %0S s system\"; time {script}'"));
        say(&done.to_string());
        let _ = writeln!(report, "{script}: {}", done.stderr.lines().last().unwrap_or_default());
        let _ = done.ok();
    }
    assert_eq!(server.sh(INVENTORY).ok(), before, "something was left behind");
    report
}
