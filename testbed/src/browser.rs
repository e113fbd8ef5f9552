//! Runs the scripts of `testbed/browser/`, which drive Debian's Chromium on a cluster's host.

use std::path::Path;
use std::process::Command;

use crate::{Cluster, shell};

/// The command that runs a script, once the dashboard responds.
///
/// # Panics
/// If it does not.
#[must_use]
pub fn script(cluster: &Cluster, name: &str) -> Command {
    testkit::wait_until("the dashboard", std::time::Duration::from_secs(60), || {
        cluster.get("dashboard").ok().filter(|response| response.status == 303)
    });
    let mut node = cluster.command(Path::new("node"));
    node.arg(shell::root().join("testbed/browser").join(name))
        .env("NODE_PATH", testkit::cached("node/node_modules"))
        .env("SLIPWAY_BIN", cluster.binary());
    node
}
