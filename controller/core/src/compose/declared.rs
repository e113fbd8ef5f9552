//! The tasks and job counts that `app.json` or an import declares for a single app.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::ApiError;
use types::compose::{ProcessSettings, ServiceSettings};

use super::items::{self, Item};
use super::owned::Owned;
use super::schedule::{Phase, ServicePlan, Step};
use super::state::{META_OWNED, Member, WEB};

/// Plan the changes of an app. Its tasks whose names start with one of `prefixes` are removed unless `settings` has them.
///
/// # Errors
/// If `settings` has anything else.
pub fn plan_declared(
    member: &Member,
    settings: &ServiceSettings,
    prefixes: &[String],
) -> Result<ServicePlan, ApiError> {
    let counts: BTreeMap<_, _> =
        settings.processes.iter().filter_map(|(kind, own)| Some((kind.clone(), own.count?))).into_map();
    let processes = counts
        .iter()
        .map(|(kind, count)| (kind.clone(), ProcessSettings { count: Some(*count), ..ProcessSettings::default() }));
    if *settings
        != (ServiceSettings {
            tasks: settings.tasks.clone(),
            processes: processes.into_map(),
            ..ServiceSettings::default()
        })
    {
        return Err(ApiError::invalid("settings", "may have only tasks, and the counts of processes"));
    }
    let mut before = Owned::default();
    let is_declared = |item: &&Item| matches!(item, Item::Task(name, _) if prefixes.iter().any(|start| name.as_str().starts_with(start)));
    member.items.iter().filter(is_declared).for_each(|item| before.insert(&item.key(), None));
    let mut member = member.clone();
    member.app.meta.insert(META_OWNED.into(), before.text());
    let mut plan = ServicePlan::new(member.app.name.as_str(), member.app.name.clone(), Some(&member));
    if counts.iter().any(|(kind, count)| member.counts.get(kind).unwrap_or(&0) != count) {
        plan.add(Phase::Start, Step::Scale(counts), "job counts");
    }
    let wanted: Vec<Item> = items::wanted(settings, &WEB.parse().expect("it is a process type"), false)?;
    plan.set_items(Some(&member), wanted, &mut Owned::default())?;
    Ok(plan)
}
