//! The counters that the router's host adds to its totals.

use std::path::Path;

use api::metrics::RouterCounters;
use os::file::Durability;
use types::route::Route;
use types::{ApiError, Code};

use crate::Engine;

/// The counters of a router that started at this time, in Unix milliseconds.
pub(crate) fn read(engine: &Engine, started_ms: u64) -> Result<RouterCounters, ApiError> {
    let mut survey = engine
        .complete_survey()
        .ok_or_else(|| ApiError::retryable(Code::Unavailable, "a worker of the router did not respond"))?;
    let routes = engine.map_routes(|route: &Route| {
        let (id, (_, tally)) = survey.routes.remove_entry(&route.id)?;
        Some((id, (route.parent_ref.rsplit_once('/')?.1.parse().ok()?, tally)))
    });
    Ok(RouterCounters { started_ms, routes: routes.into_iter().collect() })
}

/// Leave the final counters in a file. The host would otherwise miss the requests since its last sample.
pub(crate) fn save(engine: &Engine, started_ms: u64, path: &Path) {
    let Some(counters) = read(engine, started_ms).ok().filter(|counters| !counters.routes.is_empty()) else { return };
    let json = serde_json::to_vec(&counters).expect("counters are plain JSON");
    if let Err(error) = os::file::replace(path, &json, 0o600, Durability::Atomic) {
        log::warn!(error:% = os::text::chain(&error); "failed to save the final counters");
    }
}
