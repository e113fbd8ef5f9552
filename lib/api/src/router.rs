//! The router's API for traffic statistics and request streams.

use std::collections::BTreeMap;

pub use host_api::services::{ACCESS_MARK, request_in};
use rpc::endpoint::{Endpoint, Lines};
use store_client::table::Table;
use store_client::{StoreClient, StoreError};
use types::outcomes::ReleaseCounts;
use types::route::ClientTimeouts;
use types::traffic::{Access, Tally};
use types::{ReleaseId, RouteId};

/// The name of the service and of its socket directory.
pub const SERVICE: &str = host_api::services::ROUTER;

/// Get each route's cumulative traffic since the router started. Routes without traffic are omitted.
pub const TRAFFIC: Endpoint<(), BTreeMap<RouteId, Tally>> = Endpoint::get("/traffic");
/// Get how these releases have answered since the router started. Releases without requests are omitted.
pub const OUTCOMES: Endpoint<Vec<ReleaseId>, BTreeMap<ReleaseId, ReleaseCounts>> = Endpoint::post("/outcomes");
/// Set whether the readiness path fails because the host is cut off. The host's daemon calls it, since the store cannot tell.
pub const WITHDRAWAL: Endpoint<bool, ()> = Endpoint::put("/withdrawal");
/// Stream one route's requests as they complete, regardless of its log settings. A slow reader misses some.
pub const REQUESTS: Endpoint<(), Lines<Access>> = Endpoint::get("/routes/:id/requests");

/// The timeouts of client connections, in the row [`TIMEOUTS_ROW`]. Daemons of all versions let routers read this prefix.
pub const TIMEOUTS: Table<ClientTimeouts> = Table::new("discovery/timeouts/");
/// The visitors of the apps that have ever restricted them, by the app's id. A row is written with its app's record. Its deletion
/// opens no route, because the deletions of the app's routes may reach a router later.
pub const VISITORS: Table<types::audience::Audience> = Table::new("discovery/visitors/");

/// The cluster's trusted proxies, in the row [`TIMEOUTS_ROW`]. Without it, routers use those of their flags.
pub const PROXIES: Table<types::route::TrustedProxies> = Table::new("discovery/proxies/");

/// The only row of [`TIMEOUTS`].
pub const TIMEOUTS_ROW: &str = "clients";

/// The cluster's timeouts of client connections, if they were ever changed.
///
/// # Errors
/// When the store does not respond.
pub fn stored_timeouts(store: &StoreClient) -> Result<Option<ClientTimeouts>, StoreError> {
    Ok(TIMEOUTS.get(store, &[TIMEOUTS_ROW])?.map(|row| row.value))
}
