//! Finds the changes that make an app less private, and the routes that lead around a guard.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use types::audience::{Admission, Audience, is_below};
use types::route::{Route, RouteKind};

/// An app's setting, with its routes.
#[derive(Clone, Debug, Default)]
pub struct Guards {
    /// The visitors that the app admits.
    pub visitors: Audience,
    /// All of its routes.
    pub routes: Vec<Route>,
}

/// A route as commands name it.
#[must_use]
pub fn name(route: &Route) -> String {
    route.to_string().trim_end_matches('/').into()
}

/// Whether two routes are for the same host name and path, or the same port.
#[must_use]
pub fn is_same_place(one: &Route, other: &Route) -> bool {
    (one.kind, one.port, &one.domain, &one.path) == (other.kind, other.port, &other.domain, &other.path)
}

/// The guards that `now` lacks, compared with the most open of the earlier admissions.
fn least_lost(earlier: impl Iterator<Item = Admission>, now: &Admission) -> Vec<String> {
    let mut least = Vec::new();
    for before in earlier.filter(|before| !before.is_closed) {
        let lost = before.lost_in(now);
        if lost.is_empty() {
            return lost;
        }
        if least.is_empty() || lost.len() < least.len() {
            least = lost;
        }
    }
    least
}

impl Guards {
    /// The same with a new or changed route.
    #[must_use]
    pub fn with(&self, route: Route) -> Guards {
        let mut after = self.without(&route);
        after.routes.push(route);
        after
    }

    /// The same without a route.
    #[must_use]
    pub fn without(&self, route: &Route) -> Guards {
        let mut after = self.clone();
        after.routes.retain(|other| !is_same_place(other, route));
        after
    }

    /// The route that gets the requests for the place of `wanted`, in the routers' order.
    fn serving(&self, wanted: &Route) -> Option<&Route> {
        let has_host = |route: &Route| {
            route.domain == wanted.domain
                || route.domain.strip_prefix('*').is_some_and(|zone| wanted.domain.ends_with(zone))
        };
        let matches =
            |route: &&Route| route.port == wanted.port && has_host(route) && is_below(&wanted.path, &route.path);
        self.routes
            .iter()
            .filter(matches)
            .max_by_key(|route| (route.domain == wanted.domain, route.domain.len(), route.path.len()))
    }

    /// The ways in which `after` admits visitors that were refused, each as a sentence.
    #[must_use]
    pub fn openings(&self, after: &Guards) -> Vec<String> {
        let of_app = self.visitors.lost_in(&after.visitors);
        let mut found = Vec::from_iter(of_app.iter().map(|lost| format!("it {lost}")));
        let is_same_setting = self.visitors == after.visitors;
        let changed = after.routes.iter().filter(|route| !is_same_setting || !self.routes.contains(route));
        let removed = self.routes.iter().filter(|route| after.routes.iter().all(|other| !is_same_place(route, other)));
        for place in changed.chain(removed) {
            let Some(now) = after.serving(place) else { continue };
            let admission = Admission::of(now, &after.visitors);
            let mut lost = match self.serving(place) {
                Some(before) if before.service == now.service => {
                    Admission::of(before, &self.visitors).lost_in(&admission)
                }
                _ => self.lost_by_new(now, &admission),
            };
            lost.retain(|one| !of_app.contains(one));
            if !lost.is_empty() {
                found.push(format!("{} {}", name(place), lost.join(" and ")));
            } else if !self.routes.contains(place) {
                found.extend(self.opened_paths(after, place));
            }
        }
        found
    }

    /// The paths that had a guard under every name, and that `after` serves without it under the name of `place`.
    fn opened_paths(&self, after: &Guards, place: &Route) -> Vec<String> {
        let mut found = Vec::new();
        for guarded in self.routes.iter().filter(|route| route.path.len() > 1 && route.path != place.path) {
            if Audience::of_policy(&guarded.policy).is_default() {
                continue;
            }
            // A path under the same name is compared as a route of its own.
            if guarded.domain == place.domain || !is_below(&guarded.path, &place.path) {
                continue;
            }
            let admission = |guards: &Guards, host: &Route| {
                let route = guards.serving(&Route { path: guarded.path.clone(), ..host.clone() })?;
                let is_same =
                    route.service == guarded.service && route.policy.target_port == guarded.policy.target_port;
                is_same.then(|| Admission::of(route, &after.visitors))
            };
            let Some(now) = admission(after, place) else { continue };
            let hosts = self
                .routes
                .iter()
                .filter(|host| host.service == guarded.service && is_below(&guarded.path, &host.path));
            let lost = least_lost(hosts.filter_map(|host| admission(self, host)), &now);
            let text = format!("{} at {} {}", guarded.path.trim_end_matches('/'), name(place), lost.join(" and "));
            if !lost.is_empty() && !found.contains(&text) {
                found.push(text);
            }
        }
        found
    }

    /// The guards that a further way to a service lacks: those of the app, or those of all earlier ways.
    fn lost_by_new(&self, route: &Route, admission: &Admission) -> Vec<String> {
        if admission.is_closed {
            return Vec::new();
        }
        let of_app = self.visitors.lost_in(&admission.visitors);
        if !of_app.is_empty() {
            return of_app;
        }
        let of_service = self.routes.iter().filter(|other| other.service == route.service);
        let is_new_root = route.path == "/" && of_service.clone().all(|other| other.path != "/");
        let earlier = of_service.filter(|other| {
            let same_path = Route { path: route.path.clone(), ..(*other).clone() };
            is_new_root || self.serving(&same_path).is_some_and(|serving| is_same_place(serving, other))
        });
        least_lost(earlier.map(|other| Admission::of(other, &self.visitors)), admission)
    }

    /// Warnings of the routes that admit strangers to what another route guards. One that is `public` is meant to. `app` is
    /// absent for a preview, whose visitors cannot be set.
    #[must_use]
    pub fn ways_around(&self, app: Option<&str>) -> Vec<String> {
        let is_private = |route: &Route| Admission::of(route, &self.visitors).is_private();
        let guarded =
            Vec::from_iter(self.routes.iter().filter(|route| Audience::of_policy(&route.policy).is_private()));
        let mut found = Vec::new();
        for open in self.routes.iter().filter(|route| !route.policy.public && !is_private(route)) {
            let is_passed = |other: &&&Route| {
                let same_path = Route { path: other.path.clone(), ..open.clone() };
                let is_reached = other.path == "/" || self.serving(&same_path).is_some_and(|route| route.id == open.id);
                other.service == open.service && other.policy.target_port == open.policy.target_port && is_reached
            };
            let Some(other) = guarded.iter().find(is_passed) else { continue };
            let (guard, setting) = match Audience::of_policy(&other.policy) {
                Audience { login: true, .. } => ("a login", "login=on"),
                Audience { password_sha256: Some(_), .. } => ("a password", "password=on"),
                Audience { .. } => ("a list of addresses", "allow=RANGES"),
            };
            let is_whole = other.path == "/" || open.kind == RouteKind::Tcp;
            let remedy = if is_whole && let Some(app) = app {
                format!("`slipway route visitors {setting} --app {app}` covers all routes")
            } else if is_whole {
                "give it a guard too with `slipway route update`".into()
            } else {
                format!("give {}{} a route with the same guard", open.domain, other.path.trim_end_matches('/'))
            };
            found.push(format!(
                "{} leads to {} without {guard}, which {} has; {remedy}, and `public=on` marks a route that is meant to be open",
                name(open),
                open.service,
                name(other)
            ));
        }
        found
    }

    /// Warnings of the routes that admit nobody.
    #[must_use]
    pub fn closed(&self, app: &str) -> Vec<String> {
        let closed = self.routes.iter().filter(|route| Admission::of(route, &self.visitors).is_closed);
        let warn = |route: &Route| {
            format!(
                "{route} admits nobody, because TCP has no login or password; `slipway route update {route} allow=RANGES --app {app}` or `public=on` opens it"
            )
        };
        closed.map(warn).collect()
    }
}

#[cfg(test)]
mod tests;
