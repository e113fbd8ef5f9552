//! Interface names and MAC addresses, derived deterministically so that nothing has to be stored.

use core::net::Ipv4Addr;

use host_types::JobId;

/// The longest interface name Linux takes.
pub const LINK_NAME_BYTES_MAX: usize = 15;

/// The name prefix of our veth interfaces.
pub const VETH_PREFIX: &str = "sv";

/// The name of a job's interface inside its own namespace.
pub const JOB_LINK: &str = "eth0";

/// A hardware address.
pub type Mac = [u8; 6];

/// The kind of interface that a MAC address is for. The value is part of the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The bridge itself.
    Bridge = 0x10,
    /// The host's end of a job's veth.
    Host = 0x11,
    /// The job's end.
    Job = 0x12,
    /// A host's end of the overlay.
    Overlay = 0x13,
}

/// The name of the host's end of a job's veth pair, 14 bytes. It holds a 60-bit hash of bridge and job, so that
/// clusters on one machine do not collide.
#[must_use]
pub fn veth(bridge: &str, job: &JobId) -> String {
    let mut name = String::from(VETH_PREFIX);
    let mut bits = stdx::hash(bridge.bytes().chain([0]).chain(job.as_str().bytes()));
    for _ in 0..12 {
        let digit = b"abcdefghijklmnopqrstuvwxyz234567"[usize::try_from(bits & 31).unwrap_or(0)];
        name.push(char::from(digit));
        bits >>= 5;
    }
    debug_assert!(name.len() <= LINK_NAME_BYTES_MAX, "{name} is too long for a link");
    name
}

/// The locally administered MAC address of one end of the link to `address`. It encodes the IP address.
#[must_use]
pub fn mac(end: End, address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    [0x02, end as u8, a, b, c, d]
}

/// The inverse of [`mac`]: the IP address in a MAC address, if that was generated for this end.
#[must_use]
pub fn address_of(end: End, mac: &[u8]) -> Option<Ipv4Addr> {
    match *mac {
        [0x02, kind, a, b, c, d] if kind == end as u8 => Some(Ipv4Addr::new(a, b, c, d)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
