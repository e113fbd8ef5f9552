//! Creates the one-time tokens with which hosts join.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::trust::{AUTHORITY, AUTHORITY_ID, TOKENS, TokenRecord};
use store_client::StoreClient;
use trust::Token;

use crate::config::{Config, PORT};

/// Timeout for the first start with a cluster port to create the CA.
const AUTHORITY_WAIT: Duration = Duration::from_secs(20);

/// The time for which a host is told that its invitation has expired, instead of that it is unknown.
const EXPIRED_KEPT_MS: u64 = 7 * 24 * 3_600_000;

/// Stores a new invitation. Returns it as `TOKEN@ADDRESS`, with its expiry in Unix milliseconds.
pub fn add(config: &Config, store: &StoreClient, minutes: u64) -> Result<(String, u64)> {
    let port = config.port.unwrap_or(PORT);
    let authority = os::clock::wait_for(AUTHORITY_WAIT, || AUTHORITY.get(store, &[AUTHORITY_ID]).transpose());
    let authority = authority.context("the cluster has no CA yet: its first host is still starting")??;
    let token = Token::new(&trust::digest_of(&trust::der_of(&authority.value.certificate)?));
    let now_ms = os::clock::wall().unix_millis();
    for id in TOKENS.select(store, |row| (row.value.expires_ms + EXPIRED_KEPT_MS < now_ms).then_some(row.id))? {
        TOKENS.delete(store, &[&id])?;
    }
    let expires_ms = now_ms + minutes * 60_000;
    TOKENS.put(store, &[&token.name()], &TokenRecord { proof: token.proof(), expires_ms }, None)?;
    Ok((format!("{token}@{}", SocketAddr::new(config.reached_at()?, port)), expires_ms))
}
