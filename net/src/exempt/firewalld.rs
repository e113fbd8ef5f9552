//! Exemptions in firewalld, through `firewall-cmd`: since version 2.2 no other program can edit its table.

use crate::core::firewalld::{Wanted, plan};
use crate::error::NetError;
use crate::tool;

/// firewalld's table, family inet.
pub(crate) const TABLE: &str = "firewalld";

const PROGRAM: &str = "firewall-cmd";

/// The exit code of `firewall-cmd` when firewalld is not running.
const NOT_RUNNING: i32 = 252;

pub(super) fn ensure(owner: &str, own: &[String], wanted: &Wanted) -> Result<(), NetError> {
    let listing = tool::run(PROGRAM, &["--list-all-zones"])?;
    // Before version 2 the listing does not say which zone is the default.
    let default_zone = match listing.lines().find(|line| line.contains(" (default")) {
        Some(line) => line.split(' ').next().unwrap_or_default().to_owned(),
        None if wanted.peers.is_empty() => String::new(),
        None => tool::run(PROGRAM, &["--get-default-zone"])?,
    };
    for call in plan(&listing, default_zone.trim(), owner, own, wanted) {
        tool::run(PROGRAM, &call)?;
        log::info!(firewalld:% = os::text::printable(&call.join(" "), 200); "updated firewall exemptions");
    }
    Ok(())
}

pub(super) fn remove(owner: &str, own: &[String]) -> Result<(), NetError> {
    match ensure(owner, own, &Wanted::default()) {
        // The runtime configuration has ended with firewalld, or we never changed it.
        Err(NetError::Tool { code, .. }) if code == Some(NOT_RUNNING) || tool::find(PROGRAM).is_none() => Ok(()),
        result => result,
    }
}
