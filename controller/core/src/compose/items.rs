//! The settings of an app that are not in its release, as items that are set and unset one by one.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{App, Autoscale, Strategy};
use types::audience::{Audience, AudienceSettings};
use types::compose::{ProjectPreviews, RouteSettings, ServiceSettings, TaskSettings};
use types::retention::{ClusterRetention, Retention};
use types::rollout::Rollout;
use types::route::{Policy, Route, RouteKind};
use types::{ApiError, AppName, ProcessType, TaskName};

use super::guards;
use super::owned::{Owned, fingerprint};
use super::schedule::{Phase, ServicePlan, Step};
use super::state::Member;
use super::target::rollout;
use crate::{retention, validate};

/// One setting, in its normal form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// The deployment strategy.
    Strategy(Strategy),
    /// The timeout of each step of a deployment.
    DeployTimeout(u32),
    /// The rollout settings.
    Rollout(Rollout),
    /// The retention settings.
    Keep(Retention),
    /// A link to an app outside the project.
    Link(AppName),
    /// A route.
    Route(Box<RouteSettings>),
    /// One guard of all routes: the login, the password, or a list of addresses.
    Audience(AudienceSettings),
    /// A task.
    Task(TaskName, Box<TaskSettings>),
    /// The autoscaling of a process type.
    Autoscale(ProcessType, Autoscale),
    /// The idle time of a process type.
    Idle(ProcessType, u32),
    /// The host timeout of a process type, or of the app.
    HostTimeout(Option<ProcessType>, u32),
    /// The standby of a volume, with the loss that it accepts.
    Standby(String, u32),
    /// The settings of previews.
    Previews(Box<ProjectPreviews>),
}

/// A single string is a shell command. The launcher of a slug does that by itself.
pub(super) fn words(command: &[String], is_image: bool) -> Vec<String> {
    match command {
        [line] if is_image && line.contains(char::is_whitespace) => ["/bin/sh", "-c", line].map(String::from).into(),
        _ => command.to_vec(),
    }
}

impl Item {
    /// The name of the setting. An app has one item for each.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Item::Strategy(_) => "strategy".into(),
            Item::DeployTimeout(_) => "deploy_timeout".into(),
            Item::Rollout(_) => "rollout".into(),
            Item::Keep(_) => "keep".into(),
            Item::Link(app) => format!("link to {app}"),
            Item::Route(route) if route.kind == RouteKind::Tcp => format!("route tcp:{}", route.port),
            Item::Route(route) if route.domain.is_empty() => format!("route URL{}", route.path),
            Item::Route(route) => format!("route {}{}", route.domain, route.path),
            Item::Audience(part) => guards::name(part).into(),
            Item::Task(name, _) => format!("task {name}"),
            Item::Autoscale(kind, _) => format!("autoscaling of {kind}"),
            Item::Idle(kind, _) => format!("idle time of {kind}"),
            Item::HostTimeout(None, _) => "host timeout".into(),
            Item::HostTimeout(Some(kind), _) => format!("host timeout of {kind}"),
            Item::Standby(volume, _) => format!("standby of {volume}"),
            Item::Previews(_) => "previews".into(),
        }
    }

    /// The items in an app's own record, except for its previews.
    pub fn of_app(app: &App) -> impl Iterator<Item = Item> {
        let own = [
            Item::Strategy(app.strategy),
            Item::DeployTimeout(app.deploy_timeout),
            Item::Rollout(app.rollout.clone()),
            Item::Keep(app.keep),
        ];
        let autoscale = app.autoscale.iter().map(|(kind, rule)| Item::Autoscale(kind.clone(), *rule));
        own.into_iter()
            .chain(guards::of_visitors(app.visitors.clone().into()))
            .chain(autoscale)
            .chain(app.wake.iter().map(|(kind, wake)| Item::Idle(kind.clone(), wake.idle_s)))
    }

    /// The item of a route. `own_domain` is that of the app's URL.
    #[must_use]
    pub fn of_route(app: &App, own_domain: &str, route: Route) -> Item {
        let process = route.service.as_str().strip_prefix(&format!("{}-", app.service_prefix()));
        Item::Route(Box::new(RouteSettings {
            kind: route.kind,
            domain: if route.domain == own_domain { String::new() } else { route.domain },
            path: if route.path == "/" { String::new() } else { route.path },
            port: route.port,
            process: process.filter(|kind| *kind != "web").and_then(|kind| kind.parse().ok()),
            https_only: (route.kind == RouteKind::Http).then_some(route.policy.https_only),
            sticky: route.sticky,
            leader: route.leader,
            disable_keep_alives: route.disable_keep_alives,
            drain_backends: (!route.drain_backends).then_some(false),
            policy: Policy { https_only: false, maintenance: false, weights: BTreeMap::new(), ..route.policy },
        }))
    }

    /// The item of a task.
    #[must_use]
    pub fn of_task(name: TaskName, task: TaskSettings) -> Item {
        let (parts, parallel) = (task.parts.filter(|parts| *parts != 1), task.parallel.filter(|jobs| *jobs != 10));
        Item::Task(name, Box::new(TaskSettings { parts, parallel, ..task }))
    }

    /// Whether an app that has `actual` needs no change.
    fn is_met_by(&self, actual: &Item) -> bool {
        match (self, actual) {
            (Item::Route(wanted), Item::Route(actual)) if wanted.https_only.is_none() => {
                **wanted == RouteSettings { https_only: None, ..(**actual).clone() }
            }
            _ => self == actual,
        }
    }

    /// The phases in which it is unset and set. The route of a path needs that of its domain.
    fn phases(&self) -> (Phase, Phase) {
        match self {
            // A guard comes before the new code, and goes after the guards that take its place.
            Item::Audience(_) if is_reset(self) => (Phase::Settle, Phase::Settle),
            Item::Audience(_) => (Phase::Settle, Phase::Prepare),
            // The app's URL must never be open without its password or login.
            Item::Route(route)
                if route.path.is_empty()
                    && route.domain.is_empty()
                    && Audience::of_policy(&route.policy).is_private() =>
            {
                (Phase::Withdraw, Phase::Prepare)
            }
            Item::Route(route) if route.path.is_empty() => (Phase::Withdraw, Phase::Publish),
            Item::Route(_) | Item::Standby(..) | Item::Previews(_) => (Phase::Finish, Phase::Settle),
            Item::Link(_) => (Phase::Finish, Phase::Prepare),
            Item::Task(..) | Item::Autoscale(..) | Item::Idle(..) | Item::HostTimeout(..) => {
                (Phase::Prepare, Phase::Settle)
            }
            _ => (Phase::Prepare, Phase::Prepare),
        }
    }
}

pub(super) fn route(wanted: &RouteSettings) -> Result<Item, ApiError> {
    let mut route = wanted.clone();
    if route.policy.maintenance || !route.policy.weights.is_empty() {
        let error = ApiError::invalid("routes", "cannot set `maintenance` or `weights`");
        return Err(error.hint("`slipway maintenance` and `slipway route` set them, and the file leaves them alone"));
    }
    route.policy.check(route.kind)?;
    route.https_only = route.https_only.or(core::mem::take(&mut route.policy.https_only).then_some(true));
    route.policy.https_only = false;
    route.drain_backends = route.drain_backends.filter(|drains| !drains);
    route.process = route
        .process
        .filter(|kind| kind.as_str() != "web")
        .map(|kind| kind.as_str().to_ascii_lowercase().parse().unwrap_or(kind));
    match route.kind {
        RouteKind::Tcp
            if route.port == 0 || !route.domain.is_empty() || !route.path.is_empty() || route.https_only.is_some() =>
        {
            return Err(ApiError::invalid(
                "routes",
                "has a TCP route, which needs a `port` and has no domain, path or https_only",
            ));
        }
        RouteKind::Tcp => {}
        RouteKind::Http if route.port != 0 => {
            return Err(ApiError::invalid("routes", "has a `port`, which needs `type: tcp`"));
        }
        RouteKind::Http => {
            if !route.domain.is_empty() {
                route.domain = validate::domain(&route.domain)?;
            }
            route.path = Some(validate::path(&route.path)?).filter(|path| path != "/").unwrap_or_default();
        }
    }
    Ok(Item::Route(Box::new(route)))
}

/// The items of a service's settings. `main` is its main process type.
pub(super) fn wanted(settings: &ServiceSettings, main: &ProcessType, is_image: bool) -> Result<Vec<Item>, ApiError> {
    let rollout = settings.rollout.as_ref().map(|change| change.over(&rollout()));
    rollout.iter().try_for_each(|rollout| validate::rollout(rollout, settings.strategy.unwrap_or_default()))?;
    settings.deploy_timeout.map(validate::deploy_timeout).transpose()?;
    settings
        .keep
        .map(|apps| retention::check(&ClusterRetention { apps, ..ClusterRetention::default() }))
        .transpose()?;
    let mut items = Vec::from_iter(settings.strategy.map(Item::Strategy));
    items.extend(settings.deploy_timeout.map(Item::DeployTimeout));
    items.extend(rollout.map(Item::Rollout));
    items.extend(settings.keep.map(|keep| Item::Keep(keep.over(&Retention::default()))));
    items.extend(settings.links.iter().cloned().map(Item::Link));
    items.extend(settings.routes.iter().map(route).collect::<Result<Vec<_>, _>>()?);
    settings.visitors.over(&Audience::default()).check()?;
    items.extend(guards::of_visitors(settings.visitors.clone()));
    items.extend(settings.tasks.iter().map(|(name, task)| {
        Item::of_task(name.clone(), TaskSettings { command: words(&task.command, is_image), ..task.clone() })
    }));
    let others = settings.processes.iter().map(|(kind, own)| (kind, own.autoscale, own.idle_s));
    for (kind, autoscale, idle_s) in [(main, settings.autoscale, settings.idle_s)].into_iter().chain(others) {
        autoscale.as_ref().map(validate::autoscale).transpose()?;
        idle_s.map(|idle_s| validate::idle("idle_s", idle_s)).transpose()?;
        items.extend(autoscale.map(|rule| Item::Autoscale(kind.clone(), rule)));
        items.extend(idle_s.map(|idle_s| Item::Idle(kind.clone(), idle_s)));
    }
    let timeouts = settings.processes.iter().map(|(kind, own)| (Some(kind.clone()), own.host_timeout_s));
    let timeouts = [(None, settings.host_timeout_s)].into_iter().chain(timeouts);
    items.extend(timeouts.filter_map(|(kind, seconds)| Some(Item::HostTimeout(kind, seconds?))));
    items.extend(settings.standbys.iter().map(|(volume, standby)| Item::Standby(volume.clone(), standby.max_loss_s)));
    Ok(items)
}

/// Whether an item is a guarded route for requests that reach the same jobs without a guard now. It must precede the code that it guards.
fn closes_requests(item: &Item, member: &Member) -> bool {
    let Item::Route(wanted) = item else { return false };
    let routes = member.items.iter().filter_map(|item| if let Item::Route(route) = item { Some(route) } else { None });
    let same =
        routes.filter(|route| (route.kind, &route.domain, route.port) == (wanted.kind, &wanted.domain, wanted.port));
    let serving = same.filter(|route| wanted.path.starts_with(&route.path)).max_by_key(|route| route.path.len());
    let is_private = |route: &RouteSettings| Audience::of_policy(&route.policy).is_private();
    is_private(wanted)
        && serving
            .is_some_and(|route| route.process == wanted.process && (route.path != wanted.path || !is_private(route)))
}

impl ServicePlan {
    /// Add the steps that give the app these items, and take away those that the file has stopped naming. `owned` gets their keys.
    pub(super) fn set_items(
        &mut self,
        member: Option<&Member>,
        wanted: Vec<Item>,
        owned: &mut Owned,
    ) -> Result<(), ApiError> {
        let before = Owned::of(member);
        let mut actual = member.iter().flat_map(|member| &member.items).map(|item| (item.key(), item)).into_map();
        let mut seen = BTreeMap::new();
        for item in wanted {
            let key = item.key();
            match seen.insert(key.clone(), item.clone()) {
                Some(other) if other != item => {
                    return Err(ApiError::invalid("x-slipway", &format!("sets the {key} twice")));
                }
                Some(_) => continue,
                None => {}
            }
            let value = Some(fingerprint(&item));
            owned.insert(&key, value);
            guards::record(&item, owned);
            let current = actual.remove(&key);
            let item = match current {
                Some(current) => self.keep_guards(item, current, &before),
                None => item,
            };
            if current.is_none_or(|current| !item.is_met_by(current)) {
                let is_stopped =
                    matches!(item, Item::Idle(..) | Item::Task(..)) && member.is_some_and(|member| !member.is_on());
                self.change.drift.extend((before.value(&key) == value && !is_stopped).then(|| key.to_string()));
                let is_guard = member.is_some_and(|member| closes_requests(&item, member));
                self.add(if is_guard { Phase::Prepare } else { item.phases().1 }, Step::Set(item), &key);
            }
        }
        for (key, item) in actual.into_iter().filter(|(key, item)| before.has(key) && !is_reset(item)) {
            // A reverted commit must not publish an app. The setup password of a ready-made app does end with its line.
            if let Item::Audience(part) = item
                && part.password_sha256.is_none()
            {
                let guard = guards::name(part);
                self.change.remind(format!(
                    "warning: keeps its {guard}, which the file no longer names; `false`, `[]` or `app-read` in `visitors` removes a guard"
                ));
                continue;
            }
            if let Item::Route(route) = item
                && !guards::of_commands(item, &before).is_empty()
            {
                // The app's own URL stays, and so does a path whose requests would fall to its domain's route.
                let domain = Item::Route(Box::new(RouteSettings { path: String::new(), ..(**route).clone() }));
                if domain.default_value().is_some() || seen.contains_key(&domain.key()) || !before.has(&domain.key()) {
                    let RouteSettings { domain, path, .. } = (**route).clone();
                    let bare = self.keep_guards(
                        Item::Route(Box::new(RouteSettings { domain, path, ..RouteSettings::default() })),
                        item,
                        &before,
                    );
                    if !bare.is_met_by(item) {
                        self.add(item.phases().0, Step::Set(bare), &key);
                    }
                    continue;
                }
            }
            self.add(item.phases().0, Step::Unset(item.clone()), &format!("no {key}"));
        }
        Ok(())
    }

    /// Leave a dropped service its guarded paths wherever it keeps their domain, as it does in the trash. It would return without them.
    pub(super) fn keep_guarded_paths(&mut self, member: &Member, is_kept: bool) {
        let unset = |(_, step): &(Phase, Step)| if let Step::Unset(item) = step { Some(item.key()) } else { None };
        let removed = self.steps.iter().filter_map(unset).into_set();
        self.steps.retain(|(_, step)| {
            let Step::Unset(Item::Route(route)) = step else { return true };
            let domain = Item::Route(Box::new(RouteSettings { path: String::new(), ..(**route).clone() })).key();
            let stays = member.items.iter().any(|item| item.key() == domain) && !(is_kept && removed.contains(&domain));
            route.path.is_empty() || !stays || !Audience::of_policy(&route.policy).is_private()
        });
    }

    pub(super) fn keep_guards(&mut self, wanted: Item, actual: &Item, before: &Owned) -> Item {
        let (item, kept) = guards::keep(wanted, actual, before);
        if !kept.is_empty() {
            self.change.notes.push(format!(
                "keeps `{}` of its {}, which a command has set",
                kept.join("`, `"),
                item.key()
            ));
        }
        item
    }
}

/// Whether an item that an app always has is at its default.
pub(super) fn is_reset(item: &Item) -> bool {
    match item {
        Item::Route(route) => **route == RouteSettings { https_only: route.https_only, ..RouteSettings::default() },
        _ => item.default_value().as_ref() == Some(item),
    }
}

impl Item {
    /// The timeout of each step of a deployment in a new app. It covers the download of a large image by a host.
    pub const DEPLOY_TIMEOUT_S: u32 = 600;

    /// The value that takes the place of an item that an app always has.
    #[must_use]
    pub fn default_value(&self) -> Option<Item> {
        Some(match self {
            Item::Strategy(_) => Item::Strategy(Strategy::default()),
            Item::DeployTimeout(_) => Item::DeployTimeout(Item::DEPLOY_TIMEOUT_S),
            Item::Rollout(_) => Item::Rollout(rollout()),
            Item::Keep(_) => Item::Keep(Retention::default()),
            Item::Audience(_) => {
                guards::of_visitors(Audience::default().into()).into_iter().find(|item| item.key() == self.key())?
            }
            Item::Route(route) if route.kind == RouteKind::Http && route.domain.is_empty() && route.path.is_empty() => {
                Item::Route(Box::default())
            }
            _ => return None,
        })
    }
}

/// Warnings of the routes that the file does not name, and that have an earlier password of the app's own URL, or defeat `url: false`.
/// `domain set` and `rename` leave such routes behind.
pub(super) fn ways_around(member: &Member, wanted: &[Item], has_url: Option<bool>) -> Vec<String> {
    let is_whole_domain = |route: &RouteSettings| route.kind == RouteKind::Http && route.path.is_empty();
    let own = wanted.iter().find_map(|item| match item {
        Item::Route(route) if route.domain.is_empty() && is_whole_domain(route) => Some(&route.policy),
        _ => None,
    });
    let mut notes = Vec::new();
    for item in member.items.iter().filter(|item| wanted.iter().all(|named| named.key() != item.key())) {
        let Item::Route(route) = item else { continue };
        // The plan removes a route that an earlier file has set.
        if route.domain.is_empty() || !is_whole_domain(route) || Owned::of(Some(member)).has(&item.key()) {
            continue;
        }
        let lack = match own {
            Some(own) if own.login && !route.policy.login && route.policy.password_sha256.is_some() => {
                "without the login"
            }
            Some(own)
                if own.password_sha256.is_some()
                    && route.policy.password_sha256.is_some()
                    && own.password_sha256 != route.policy.password_sha256 =>
            {
                "without this password"
            }
            None if has_url == Some(false) => "although `url` is false",
            _ => continue,
        };
        let (domain, app) = (&route.domain, &member.app.name);
        notes.push(format!(
            "warning: {domain} still leads to it {lack}; `slipway route remove {domain} --app {app}` ends that"
        ));
    }
    notes
}
