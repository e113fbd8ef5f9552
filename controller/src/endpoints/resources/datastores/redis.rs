//! The checks that only Redis has.

use api::controller::Tool;
use types::ApiError;
use types::app::Map;
use types::datastore::{Kind, View};
use types::units::format_size;

use crate::changes::datastores::tool::run;
use crate::records::state::Controller;

/// Refuse a memory limit that the keys do not fit, unless they can be evicted. The server would refuse every write.
pub(super) fn check_memory(controller: &Controller, view: &View, settings: &Map) -> Result<(), ApiError> {
    let (Kind::Redis, Some(text), Some(primary)) = (view.wanted.kind, settings.get("memory"), view.serving()) else {
        return Ok(());
    };
    let bytes = controller_core::datastore::memory(text)?;
    let policy = settings.get("maxmemory_policy").or(view.wanted.settings.get("maxmemory_policy"));
    // A server that has just started has not reported its memory yet.
    let is_lowered = primary.report.findings.activity.as_ref().is_none_or(|activity| bytes < activity.memory_bytes);
    if !is_lowered || policy.is_some_and(|policy| policy.starts_with("allkeys") || policy.starts_with("volatile")) {
        return Ok(());
    }
    let metrics = run(controller, view, primary, Tool::Metrics, Map::new())?.unwrap_or_default();
    match metrics.values("used_memory").next().and_then(|used| used.parse::<u64>().ok()) {
        Some(used) if used > bytes / 2 => {
            let why = format!("must be at least twice the {} that the keys take, or writes fail", format_size(used));
            Err(ApiError::invalid("memory", &why).hint("delete keys first, or also set maxmemory_policy=allkeys-lru"))
        }
        _ => Ok(()),
    }
}
