//! Describes losses of data that both requests and the steps of a project can cause.

use types::ApiError;
use types::app::App;
use types::harm::HarmKind::Destroys;
use types::provider::Resource;
use types::retention::EffectiveRetention;

use crate::records::cluster::retention;
use crate::records::harms::Finding;
use crate::records::resources::{self};
use crate::records::state::Controller;

/// The limits that shrink, in words.
pub(crate) fn less_history(before: &EffectiveRetention, after: &EffectiveRetention) -> Option<String> {
    let limits = [
        ("releases", before.releases, after.releases),
        ("builds", before.builds, after.builds),
        ("events", before.events, after.events),
        ("days of events", before.event_days, after.event_days),
    ];
    let less = limits.into_iter().filter(|(_, old, new)| new < old);
    let words = Vec::from_iter(less.map(|(unit, old, new)| format!("{new} {unit} in place of {old}"))).join(", ");
    if words.is_empty() { None } else { Some(words) }
}

/// The finding for an app that keeps less of its history.
pub(crate) fn shorter_history(controller: &Controller, old: &App, new: &App) -> Result<Option<Finding>, ApiError> {
    let cluster = retention::of_cluster(&controller.store)?;
    let less = less_history(&types::retention::of_app(old, &cluster), &types::retention::of_app(new, &cluster));
    Ok(less.map(|less| {
        Finding::of_app(Destroys, old, format!("erase older history of {}: keep {less}", old.name)).strict_only()
    }))
}

/// A resource as people know it.
pub(crate) fn resource_name(controller: &Controller, resource: &Resource) -> Result<String, ApiError> {
    let provider = resources::find_provider(controller, resource.provider.as_str())?.name;
    Ok(format!("the {provider} resource {:.8}", resource.id.as_str()))
}
