//! The ways back: the order in which services stop, and the removal of managed resources that have replaced services.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use types::ProcessType;
use types::compose::HOME;

use super::schedule::{Phase, Plan, ServicePlan, Step};
use super::state::{Cluster, META_DEPENDS_ON, Member};

/// The services in groups that stop one after another: each service before those that it depends on. Many files leave out
/// `depends_on`, so services with data wait for all others where no dependency says otherwise.
#[must_use]
pub fn stop_order(cluster: &Cluster) -> Vec<Vec<&str>> {
    let mut left = Vec::from_iter(cluster.members.iter().map(|(service, member)| (service.as_str(), member)));
    let mut groups = Vec::new();
    while !left.is_empty() {
        let needed = left.iter().flat_map(|(_, member)| member.app.meta.get(META_DEPENDS_ON));
        let needed = BTreeSet::from_iter(needed.flat_map(|text| text.split(' ')));
        // Runs that failed halfway may have recorded a cycle, whose services then have the same rank.
        let rank =
            |(service, member): &(&str, &Member)| (*service == HOME, needed.contains(service), member.holds_data());
        let first = left.iter().map(rank).min();
        groups.push(left.iter().filter(|one| Some(rank(one)) == first).map(|(service, _)| *service).collect());
        left.retain(|one| Some(rank(one)) != first);
    }
    groups
}

/// Plan to detach the managed resources of `services` from all other services, and to move them to the trash.
#[must_use]
pub fn remove_resources<'a>(cluster: &Cluster, services: impl Iterator<Item = &'a String>) -> Plan {
    let resources = services.filter_map(|service| Some(cluster.members.get(service)?.database()?.1));
    let resources = Vec::from_iter(resources);
    let plan = |(service, member): (&String, &Member)| {
        let mut own =
            ServicePlan { is_late: false, ..ServicePlan::new(service, member.app.name.clone(), Some(member)) };
        for resource in resources.iter().filter(|resource| resource.apps.contains(&member.app.id)) {
            own.steps.push(match resource.apps.first() == Some(&member.app.id) {
                true => (Phase::Start, Step::Deprovision(resource.id.clone())),
                false => (Phase::Prepare, Step::Detach(resource.id.clone())),
            });
        }
        // The replaced services must not wait for others, which may be stuck.
        ServicePlan { is_busy: own.is_busy && !own.steps.is_empty(), ..own }
    };
    Plan { services: cluster.members.iter().map(plan).collect() }
}

/// Change a plan so that the services of `counts` run their current release again, whatever the files say of them now.
pub fn restart(plan: &mut Plan, cluster: &Cluster, counts: &BTreeMap<String, BTreeMap<ProcessType, u32>>) {
    for own in &mut plan.services {
        let service = &own.change.service;
        let Some((counts, member)) = counts.get(service).zip(cluster.members.get(service)) else { continue };
        own.after.clear();
        own.steps.retain(|(_, step)| !matches!(step, Step::Image | Step::Fill(_) | Step::Deploy(_) | Step::Scale(_)));
        let was_running = counts.values().any(|count| *count > 0);
        own.steps
            .splice(0..0, (member.jobs() == 0 && was_running).then(|| (Phase::Start, Step::Scale(counts.clone()))));
    }
}
