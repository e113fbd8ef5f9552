//! The ways back: the order in which services stop, and their return to the state before a failed deployment.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::ProcessType;
use types::compose::{ComposeProject, HOME, META_EXTERNAL, META_HOSTS, META_SERVICE};
use types::project::{Baseline, RemovedSettings, Stage};

use super::items::Item;
use super::ports::Address;
use super::schedule::{Phase, Plan, ServicePlan, Step};
use super::sharing::written_volumes;
use super::state::{Cluster, META_APP, META_COPY, META_DEPENDS_ON, META_MANAGED, Member, Settings, dependencies};

/// The metadata that the steps of the switch change.
const SWITCHED: [&str; 5] = [META_HOSTS, META_DEPENDS_ON, META_EXTERNAL, META_MANAGED, META_COPY];

/// The metadata that a rename changes.
const NAMES: [&str; 2] = [META_SERVICE, META_APP];

/// The services in groups that stop one after another: each service before those that it depends on. Many files leave out
/// `depends_on`, so services with data wait for all others where no dependency says otherwise.
#[must_use]
pub fn stop_order(cluster: &Cluster) -> Vec<Vec<&str>> {
    let mut left = Vec::from_iter(cluster.members.iter().map(|(service, member)| (service.as_str(), member)));
    let mut groups = Vec::new();
    while !left.is_empty() {
        let needed = BTreeSet::from_iter(left.iter().flat_map(|(_, member)| dependencies(&member.app)));
        // Runs that failed halfway may have recorded a cycle, whose services then have the same rank.
        let rank =
            |(service, member): &(&str, &Member)| (*service == HOME, needed.contains(service), member.holds_data());
        let first = left.iter().map(rank).min();
        groups.push(left.iter().filter(|one| Some(rank(one)) == first).map(|(service, _)| *service).collect());
        left.retain(|one| Some(rank(one)) != first);
    }
    groups
}

/// The state to return to if the switch of `plan` fails. It is empty if nothing runs, or if the file opts out. A service that the plan
/// stops for a successor always comes back.
#[must_use]
pub fn baseline(project: &ComposeProject, plan: &Plan, cluster: &Cluster) -> Vec<Baseline> {
    let member = |service: &ServicePlan| cluster.members.get(&service.change.service);
    let gives_way = |service: &ServicePlan| {
        service.hands_over || (service.change.managed && member(service).is_some_and(|member| member.is_on()))
    };
    let is_running = cluster.services().any(|(_, member)| member.is_on());
    if !is_running || (project.keeps_partial && !plan.services.iter().any(gives_way)) {
        return Vec::new();
    }
    let services = plan.services.iter().filter(|service| service.change.service != HOME);
    let mut all = Vec::from_iter(services.filter_map(member).map(of_member));
    note_steps(&mut all, plan, cluster);
    all
}

/// Add to a baseline what the switch of `plan` is about to change. Returns whether anything was new, which must be stored first.
pub fn note_steps(baseline: &mut [Baseline], plan: &Plan, cluster: &Cluster) -> bool {
    let mut has_grown = false;
    for service in &plan.services {
        let Some(app) = cluster.members.get(&service.change.service).map(|member| &member.app) else { continue };
        let Some(before) = baseline.iter_mut().find(|before| before.app == app.id) else { continue };
        let known = before.clone();
        for (_, step) in service.steps.iter().filter(|(phase, _)| phase.stage() == Stage::Switching) {
            let removed = &mut before.removed;
            match step {
                Step::Unset(Item::Task(name, task)) => drop(removed.tasks.insert(name.clone(), (**task).clone())),
                Step::Unset(Item::Autoscale(kind, rule)) => _ = removed.autoscale.insert(kind.clone(), *rule),
                Step::Unset(Item::HostTimeout(kind, seconds)) => {
                    removed.host_timeouts_s.insert((kind.clone(), *seconds));
                }
                Step::Unset(Item::Idle(kind, idle_s)) => {
                    removed.idle_s.insert(kind.clone(), *idle_s);
                    // No request wakes it until it has that setting again.
                    before.counts.extend(app.wake.get(kind).map(|wake| (kind.clone(), wake.count)));
                    before.is_touched = true;
                }
                Step::Adopt(_)
                | Step::Configure(_)
                | Step::Set(_)
                | Step::Unset(_)
                | Step::Publish(_)
                | Step::Unpublish(_) => {}
                _ => before.is_touched = true,
            }
        }
        has_grown |= *before != known;
    }
    has_grown
}

fn removed_items(removed: &RemovedSettings) -> Vec<Item> {
    let mut items = Vec::new();
    items.extend(removed.tasks.iter().map(|(name, task)| Item::Task(name.clone(), Box::new(task.clone()))));
    items.extend(removed.autoscale.iter().map(|(kind, rule)| Item::Autoscale(kind.clone(), *rule)));
    items.extend(removed.idle_s.iter().map(|(kind, idle_s)| Item::Idle(kind.clone(), *idle_s)));
    items.extend(removed.host_timeouts_s.iter().map(|(kind, seconds)| Item::HostTimeout(kind.clone(), *seconds)));
    items
}

fn of_member(member: &Member) -> Baseline {
    let mut meta = member.app.meta.clone();
    meta.retain(|key, _| SWITCHED.contains(&key.as_str()) || NAMES.contains(&key.as_str()));
    Baseline {
        app: member.app.id.clone(),
        release: member.code().map(|release| (release.id.clone(), release.original_version())),
        counts: member.counts.clone(),
        was_on: member.is_on(),
        was_managed: member.database().is_some(),
        volumes: written_volumes(member),
        links: member.links.clone(),
        meta,
        addresses: Address::published(&member.app).iter().map(ToString::to_string).collect(),
        is_touched: false,
        removed: RemovedSettings::default(),
    }
}

/// Plan the return of the services to `baseline`. A service goes back before those that it depends on, which its new code may need.
#[must_use]
pub fn undo(baseline: &[Baseline], cluster: &Cluster) -> Plan {
    let find = |before: &Baseline| cluster.services().find(|(_, member)| member.app.id == before.app);
    let known = Vec::from_iter(baseline.iter().filter_map(|before| Some((before, find(before)?))));
    let is_replaced = |before: &Baseline, member: &Member| {
        !before.was_managed && before.release.is_some() && member.database().is_some()
    };
    let mut services = Vec::new();
    for (before, (service, member)) in &known {
        let mut own = ServicePlan::new(service, member.app.name.clone(), Some(member));
        for (_, (_, owner)) in known.iter().filter(|(before, (_, member))| is_replaced(before, member)) {
            own.remove_replacement(member, owner);
        }
        // A job that is still starting may be converting its data.
        if !member.is_late && !before.was_managed {
            let taken = &written_volumes(member) - &before.volumes;
            let has_taken_over = baseline.iter().any(|other| other.was_on && !other.volumes.is_disjoint(&taken));
            own.go_back(cluster, before, member, has_taken_over);
        }
        let mut names = Settings::default();
        for key in NAMES {
            names.set(&member.app, key, before.meta.get(key).cloned().unwrap_or_default());
        }
        own.configure(Phase::Settle, names, "");
        own.is_late = false;
        services.push(own);
    }
    let is_starting = |before: &Baseline, member: &Member| before.is_touched && before.was_on && !member.is_on();
    for (index, (before, (_, member))) in known.iter().enumerate() {
        // The order of the list rules out a cycle: stopped services start in that order, and the others follow in reverse.
        for (position, (other, (name, of_other))) in known.iter().enumerate() {
            let waits = match (is_starting(before, member), is_starting(other, of_other)) {
                (true, true) => position < index && depends_on(before, name),
                (false, true) => depends_on(before, name),
                (false, false) => {
                    position > index && lists(of_other.app.meta.get(META_DEPENDS_ON), &services[index].change.service)
                }
                (true, false) => false,
            };
            if waits {
                services[index].after.insert((*name).clone(), false);
            }
        }
    }
    Plan { services }
}

fn lists(services: Option<&String>, service: &str) -> bool {
    services.is_some_and(|text| text.split(' ').any(|name| name == service))
}

fn depends_on(before: &Baseline, service: &str) -> bool {
    lists(before.meta.get(META_DEPENDS_ON), service)
}

impl ServicePlan {
    /// Give up the managed resource that has replaced the service of `owner`.
    fn remove_replacement(&mut self, member: &Member, owner: &Member) {
        let Some((_, resource)) = owner.database() else { return };
        if owner.app.id == member.app.id {
            self.add(Phase::Provision, Step::Deprovision(resource.id.clone()), "");
        } else if resource.apps.contains(&member.app.id) {
            self.add(Phase::Create, Step::Detach(resource.id.clone()), "");
        }
    }

    fn go_back(&mut self, cluster: &Cluster, before: &Baseline, member: &Member, has_taken_over: bool) {
        let addresses = before.addresses.iter().filter_map(|word| Address::parse(word)).into_set();
        let published = Address::published(&member.app);
        // The old jobs may have something else on that port.
        for address in published.difference(&addresses) {
            self.add(Phase::Prepare, Step::Unpublish(*address), "");
        }
        let is_switched = is_switched(before, member);
        let must_exit = (before.is_touched && !before.was_on) || (is_switched && has_taken_over);
        if must_exit && (member.is_on() || member.has_jobs) {
            self.hands_over = true;
            self.stop(Phase::Handover, member);
        }
        let Some((release, _)) = &before.release else { return };
        let mut settings = Settings::default();
        for key in SWITCHED.into_iter().filter(|key| *key != META_HOSTS && *key != META_DEPENDS_ON) {
            settings.set(&member.app, key, before.meta.get(key).cloned().unwrap_or_default());
        }
        // The new jobs keep the names that only they know until they are gone.
        let mut hosts = types::compose::hosts(&member.app.meta).into_map();
        hosts.extend(types::compose::hosts(&before.meta));
        settings.set(
            &member.app,
            META_HOSTS,
            Vec::from_iter(hosts.iter().map(|(host, to)| alloc::format!("{host}={to}"))).join(" "),
        );
        // A link to a datastore belongs to its attachment, which stays.
        let mut unlink = &member.links - &before.links;
        unlink.retain(|id| cluster.members.values().any(|other| other.app.id == *id));
        let mut last = Settings { unlink, ..Settings::default() };
        for key in [META_HOSTS, META_DEPENDS_ON] {
            last.set(&member.app, key, before.meta.get(key).cloned().unwrap_or_default());
        }
        self.configure(Phase::Prepare, settings, "");
        self.configure(Phase::Finish, last, "");
        if is_switched {
            self.add(Phase::Start, Step::Restore(release.clone(), before.counts.clone()), "");
        } else if let Some(counts) = counts_to_restore(before, member) {
            self.add(Phase::Start, Step::Scale(counts), "");
        }
        for address in addresses.difference(&published) {
            self.add(Phase::Publish, Step::Publish(*address), "");
        }
        for item in removed_items(&before.removed) {
            if member.items.iter().all(|other| other.key() != item.key()) {
                self.add(Phase::Settle, Step::Set(item), "");
            }
        }
    }
}

/// Whether the deployment has given a service another release than it had.
#[must_use]
pub fn is_switched(before: &Baseline, member: &Member) -> bool {
    let now = member.code().map(types::app::Release::original_version);
    before.is_touched && now != before.release.as_ref().map(|(_, version)| *version)
}

/// The counts that the deployment has changed. Those that follow the load stay, unless the service was stopped.
fn counts_to_restore(before: &Baseline, member: &Member) -> Option<BTreeMap<ProcessType, u32>> {
    let mut counts = before.counts.clone();
    counts.retain(|kind, count| {
        let follows_load = member.app.autoscale.contains_key(kind) || member.app.wake.contains_key(kind);
        member.counts.get(kind).unwrap_or(&0) != count && !(follows_load && member.is_on())
    });
    if counts.is_empty() || !before.is_touched || member.exit_status().is_some() { None } else { Some(counts) }
}
