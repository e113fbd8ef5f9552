//! Moves a route from one service to another in one step, so that it keeps its guards, its certificate and its visitors.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use types::compose::{ComposeProject, RouteSettings};
use types::route::RouteKind;

use super::items::{self, Item};
use super::owned::Owned;
use super::schedule::{Phase, Plan, Step};
use super::state::{Cluster, Member};

fn of_domain(item: &Item) -> Option<&RouteSettings> {
    match item {
        Item::Route(route) if route.kind == RouteKind::Http && !route.domain.is_empty() => Some(route),
        _ => None,
    }
}

/// Whether the file gives a service the route with this key.
fn is_named(project: &ComposeProject, service: &str, key: &str) -> bool {
    let mut routes = project.services.get(service).into_iter().flat_map(|spec| &spec.settings.routes);
    routes.any(|route| items::route(route).is_ok_and(|item| item.key() == key))
}

impl Plan {
    /// Replace each step that adds a route which another service gives up.
    pub(super) fn move_routes(&mut self, project: &ComposeProject, cluster: &Cluster) {
        let mut wanted = Vec::new();
        for (index, service) in self.services.iter().enumerate() {
            for (_, step) in &service.steps {
                if let Step::Set(item) = step
                    && of_domain(item).is_some()
                {
                    wanted.push((index, item.clone()));
                }
            }
        }
        for (to, item) in wanted {
            let key = item.key();
            let holder = self.services.iter().enumerate().find_map(|(index, service)| {
                let member = cluster.members.get(&service.change.service)?;
                Some((index, member, member.items.iter().find(|other| other.key() == key)?))
            });
            let Some((from, member, actual)) = holder else { continue };
            let change = &self.services[from].change;
            let is_dropped = change.is_dropped;
            if from == to || (is_dropped && !project.remove_orphans) || is_named(project, &change.service, &key) {
                continue;
            }
            // The paths go first, since a later plan finds them only by the route of their domain.
            let route = of_domain(&item).expect("only such routes are wanted");
            if is_dropped && route.path.is_empty() {
                self.move_paths(project, (from, to), member, &route.domain);
            }
            let item = self.services[to].keep_guards(item, actual, &Owned::of(Some(member)));
            self.move_route((from, to), member, item);
        }
    }

    /// Move the paths of a domain that commands have given a dropped service. They may be all that guards those pages.
    fn move_paths(&mut self, project: &ComposeProject, between: (usize, usize), member: &Member, domain: &str) {
        let owned = Owned::of(Some(member));
        for item in &member.items {
            let key = item.key();
            let is_of_commands = !owned.has(&key) || !super::guards::of_commands(item, &owned).is_empty();
            if let Some(path) = of_domain(item).filter(|route| route.domain == domain && !route.path.is_empty())
                && is_of_commands
                && project.services.keys().all(|service| !is_named(project, service, &key))
            {
                self.move_route(between, member, Item::Route(Box::new(path.clone())));
            }
        }
    }

    fn move_route(&mut self, (from, to): (usize, usize), member: &Member, item: Item) {
        let key = item.key();
        for index in [from, to] {
            let is_replaced = |step: &Step| matches!(step, Step::Set(other) | Step::Unset(other) if other.key() == key);
            self.services[index].steps.retain(|(_, step)| !is_replaced(step));
            self.services[index].change.drift.retain(|part| *part != *key);
        }
        let note = format!("takes over the {key} from {}", self.services[from].change.service);
        let service = &mut self.services[to];
        service.change.notes.push(note);
        service.steps.push((Phase::Finish, Step::MoveRoute(member.app.id.clone(), item)));
    }
}
