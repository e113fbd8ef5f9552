//! The router's API for traffic statistics and request streams.

use std::collections::BTreeMap;

use rpc::endpoint::{Endpoint, Lines};
use store_client::table::Table;
use store_client::{StoreClient, StoreError};
use types::RouteId;
use types::route::ClientTimeouts;
use types::traffic::{Access, Tally};

/// The name of the service and of its socket directory.
pub const SERVICE: &str = "router";

/// Get each route's cumulative traffic since the router started. Routes without traffic are omitted.
pub const TRAFFIC: Endpoint<(), BTreeMap<RouteId, Tally>> = Endpoint::get("/traffic");
/// Stream one route's requests as they complete, regardless of its log settings. A slow reader misses some.
pub const REQUESTS: Endpoint<(), Lines<Access>> = Endpoint::get("/routes/:id/requests");

/// The timeouts of client connections, in the row [`TIMEOUTS_ROW`]. Daemons of all versions let routers read this prefix.
pub const TIMEOUTS: Table<ClientTimeouts> = Table::new("discovery/timeouts/");
/// The only row of [`TIMEOUTS`].
pub const TIMEOUTS_ROW: &str = "clients";

/// The cluster's timeouts of client connections, if they were ever changed.
///
/// # Errors
/// When the store does not respond.
pub fn stored_timeouts(store: &StoreClient) -> Result<Option<ClientTimeouts>, StoreError> {
    Ok(TIMEOUTS.get(store, &[TIMEOUTS_ROW])?.map(|row| row.value))
}

/// The text between the timestamp and the app id in an access log line.
pub const ACCESS_MARK: &str = "level=info target=router::access msg=request app=";

/// Split a router's log line into the app id and the request's fields (logfmt or a JSON object).
#[must_use]
pub fn request_in(line: &[u8]) -> Option<(&[u8], &[u8])> {
    if let Some(rest) = line.strip_prefix(br#"{"app":""#) {
        return Some((rest.split(|byte| *byte == b'"').next()?, line));
    }
    let after_time = line.strip_prefix(b"time=")?.splitn(2, |byte| *byte == b' ').nth(1)?;
    let mut parts = after_time.strip_prefix(ACCESS_MARK.as_bytes())?.splitn(2, |byte| *byte == b' ');
    parts.next().zip(parts.next())
}
