//! Prepares the network of an earlier version's daemon for its replacement.

use crate::core::firewall::{self, RESOLVER_CHAIN};
use crate::error::NetError;
use crate::nft::{self, Family, Reader};

/// Make the DNS queries of jobs wait while no resolver listens, as every [`Network`](crate::Network) does. Returns whether
/// the table exists and lacked these rules, which means that a daemon of an earlier version wrote it.
///
/// The rules go into that daemon's own table, so they are replaced or removed with it.
///
/// # Errors
/// If the kernel rejects the rules.
pub fn silence_resolver(bridge: &str, table: &str, dns_port: u16) -> Result<bool, NetError> {
    let mut reader = Reader::open()?;
    let found = reader.tables()?.into_iter().find(|found| found.family == Family::Inet && found.name == table);
    let Some(found) = found else { return Ok(false) };
    if reader.chains(&found)?.contains_key(RESOLVER_CHAIN) {
        return Ok(false);
    }
    nft::apply(table, &firewall::silence_resolver(bridge, dns_port)).map(|()| true)
}
