//! What a router tells of the requests that it carries.

use std::collections::BTreeMap;

use types::traffic::{Access, Tally};
use types::{AppId, RouteId};

use crate::endpoint::{Endpoint, Lines};

/// The name of the service, and of the folder with its sockets.
pub const SERVICE: &str = "router";

/// What each route has carried since the router began; those that have carried nothing are left out.
pub const TRAFFIC: Endpoint<(), BTreeMap<RouteId, Tally>> = Endpoint::get("/traffic");
/// The requests of one route as they end, whatever is logged of them. A reader that is too slow misses some.
pub const REQUESTS: Endpoint<(), Lines<Access>> = Endpoint::get("/routes/:id/requests");

/// What stands in a line of the access log after its time, and before the id of the app whose route it is of.
pub const ACCESS_MARK: &str = "level=info target=router::access msg=request app=";

/// What a line of a router's log says of a request, if that was for this app.
#[must_use]
pub fn request_of<'a>(app: &AppId, line: &'a [u8]) -> Option<&'a [u8]> {
    let after_time = line.strip_prefix(b"time=")?.splitn(2, |byte| *byte == b' ').nth(1)?;
    after_time.strip_prefix(ACCESS_MARK.as_bytes())?.strip_prefix(app.as_str().as_bytes())?.strip_prefix(b" ")
}
