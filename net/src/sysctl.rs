//! Per-interface sysctls, and one that covers all interfaces. They apply to the network namespace of the calling thread.

use std::fs;
use std::io;
use std::path::PathBuf;

use crate::error::NetError;

/// Whether an interface takes packets that are not for this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    On,
    Off,
}

fn path(family: &str, link: &str, setting: &str) -> PathBuf {
    PathBuf::from(format!("/proc/sys/net/{family}/conf/{link}/{setting}"))
}

/// A setting that has the value is not written: some writes have side effects even then.
fn write(path: PathBuf, value: &str) -> Result<(), NetError> {
    if fs::read_to_string(&path).is_ok_and(|text| text.trim() == value) {
        return Ok(());
    }
    fs::write(&path, value).map_err(|source| NetError::Sysctl { path, value: value.to_owned(), source })
}

/// The interface's current setting; off if it does not exist.
pub(crate) fn forwarding(link: &str) -> Forwarding {
    match fs::read_to_string(path("ipv4", link, "forwarding")) {
        Ok(text) if text.trim() != "0" => Forwarding::On,
        _ => Forwarding::Off,
    }
}

/// The global switch stays as it is: this one decides for packets that come in here.
pub(crate) fn set_forwarding(link: &str, forwarding: Forwarding) -> Result<(), NetError> {
    let value = match forwarding {
        Forwarding::On => "1",
        Forwarding::Off => "0",
    };
    write(path("ipv4", link, "forwarding"), value)
}

/// Migrate unaccepted connections to another listener on the same port when a listener closes, instead of resetting
/// them, so that a router can be replaced. Needs Linux 5.14.
pub(crate) fn keep_connections() {
    let path = PathBuf::from("/proc/sys/net/ipv4/tcp_migrate_req");
    if let Err(error) = write(path, "1") {
        log::info!(error:% = os::text::chain(&error); "connections may be lost when a router is replaced");
    }
}

/// Whether the interface refuses packets to which an answer would leave by another one (RFC 3704).
pub(crate) fn is_strict(link: &str) -> bool {
    // The kernel takes the greater of the two.
    let filter = |link| fs::read_to_string(path("ipv4", link, "rp_filter")).unwrap_or_default();
    ["all", link].into_iter().filter_map(|link| filter(link).trim().parse::<u8>().ok()).max() == Some(1)
}

/// Accept packets whose replies leave by another interface, as they do while hosts change their transport one by one. The
/// loose mode overrides a strict one that is set for all interfaces.
pub(crate) fn allow_asymmetric_routes(link: &str) -> Result<(), NetError> {
    write(path("ipv4", link, "rp_filter"), "2")
}

/// Disable ICMP redirects: traffic between jobs goes through the gateway on purpose.
pub(crate) fn refuse_shortcuts(link: &str) -> Result<(), NetError> {
    write(path("ipv4", link, "send_redirects"), "0")
}

/// Without an IPv6 address on the bridge, a service of the host that listens on `[::]` is out of reach.
pub(crate) fn disable_ipv6(link: &str) -> Result<(), NetError> {
    match write(path("ipv6", link, "disable_ipv6"), "1") {
        // A kernel without IPv6 has nothing to disable.
        Err(NetError::Sysctl { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
