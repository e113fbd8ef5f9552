//! Assesses the requests that can make something less private.

use api::controller::{NewRelease, NewRoute, PreviewSettingsChange};
use api::objects::ROUTES;
use api::router::VISITORS;
use controller_core::exposure::Guards;
use rpc_server::serve::Call;
use types::access::Role;
use types::app::{App, Release};
use types::audience::{Admission, AudienceSettings};
use types::harm::HarmKind;
use types::preview::PreviewSettings;
use types::route::{Route, TrustedProxies};
use types::{ApiError, AppName};

use super::{Findings, Request};
use crate::changes;
use crate::changes::cluster::proxies;
use crate::endpoints::apps::links;
use crate::endpoints::{previews, routes};
use crate::records::change::Caller;
use crate::records::change::json;
use crate::records::harms::Finding;
use crate::records::routes::ports::{check_role, host_ports};
use crate::records::state::Controller;
use crate::records::{audience, credentials, flynn, permissions, protection};

/// The host ports that a release adds to a private app.
pub(super) fn new_host_ports(controller: &Controller, app: &App, release: &Release) -> Result<Vec<String>, ApiError> {
    if host_ports(release).next().is_none() || !audience::is_private(&controller.store, app)? {
        return Ok(Vec::new());
    }
    let current = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
    let known = Vec::from_iter(current.iter().flat_map(|row| host_ports(&row.value)));
    let added = host_ports(release).filter(|port| !known.contains(port));
    Ok(added.map(|port| format!("host port {port} admits everybody")).collect())
}

/// The ways in which new settings make an app's previews, or the data in them, less private.
pub(super) fn of_previews(controller: &Controller, app: &App, new: &PreviewSettings) -> Result<Vec<String>, ApiError> {
    let after = previews::admitted(controller, app, new)?;
    let mut found = Vec::new();
    if let Some(old) = app.previews.as_deref() {
        for (before, after) in previews::admitted(controller, app, old)?.values().zip(after.values()) {
            found.extend(before.lost_in(after).iter().map(|lost| format!("each preview {lost}")));
        }
        if old.source.is_some() && new.source.is_some() && !old.scrub.is_empty() && new.scrub.is_empty() {
            found.push("the data of new previews is not scrubbed".to_owned());
        }
    }
    if !protection::protected(&controller.store, std::slice::from_ref(app))?.is_empty() {
        let old = app.previews.as_deref().cloned().unwrap_or_default();
        if new.source.is_some() && !new.scrub.is_empty() && new.scrub != old.scrub {
            found.push(format!("the role app-preview gets the data that this command leaves: {}", new.scrub));
        }
        found.extend(new.inherit.difference(&old.inherit).map(|name| format!("previews get the variable {name}")));
    }
    found.dedup();
    Ok(found)
}

impl Request<'_> {
    /// Long lists are summarised, so a confirmation is bound to `detail`.
    fn openings(self, app: &App, detail: &str, after: impl FnOnce(&Guards) -> Guards) -> Findings {
        let before = audience::guards(&self.controller.store, app)?;
        let found = Finding::exposures(&self.controller.store, app, before.openings(&after(&before)))?;
        Ok(found.into_iter().map(|finding| finding.bound_to(detail)).collect())
    }

    pub(super) fn visitors(self, settings: &AudienceSettings) -> Findings {
        let app = self.app()?;
        let visitors = changes::audience::draft(self.controller, &app, settings)?;
        self.openings(&app, &json(&(&visitors.allow, &visitors.deny)), |before| Guards { visitors, ..before.clone() })
    }

    fn written_route(self, app: &App, route: Route) -> Findings {
        self.openings(app, &json(&route.policy), |before| before.with(route))
    }

    pub(super) fn new_route(self, new: &NewRoute) -> Findings {
        let app = self.app()?;
        let route = changes::routes::draft_new(self.controller, &Caller::of(self.call), self.call.param(0), new)?.1;
        if app.datastore().is_none() {
            return self.written_route(&app, route);
        }
        let opening = format!("{route} takes connections to the database ({})", Admission::of(&route, &app.visitors));
        Finding::exposures(&self.controller.store, &app, vec![opening])
    }

    pub(super) fn route_change(self, new: &NewRoute) -> Findings {
        routes::check_client(self.controller, self.call, new)?;
        self.written_route(&self.app()?, routes::draft_update(self.controller, self.call, new)?)
    }

    pub(super) fn route_removal(self) -> Findings {
        let (app, route) = routes::find(self.controller, self.call)?;
        let mut found = self.openings(&app, "", |before| before.without(&route))?;
        let left = audience::guards(&self.controller.store, &app)?.without(&route).routes;
        let is_last = left.iter().all(|other| other.service != route.service);
        if is_last
            && !app.visitors.is_private()
            && app.preview.is_none()
            && Admission::of(&route, &app.visitors).is_private()
        {
            let opening =
                format!("the guard of {} goes with its last route, so a later one admits everybody", route.service);
            found.extend(Finding::exposures(&self.controller.store, &app, vec![opening])?);
        }
        if app.id.as_str() == api::dashboard::APP_ID && route.owns_domain() {
            found.extend(self.loss_of_page(&route.domain)?);
        }
        Ok(found)
    }

    pub(super) fn links(self, mut names: Vec<AppName>) -> Findings {
        let app = self.app()?;
        let known = links::list(self.controller, self.call)?;
        names.retain(|name| !known.contains(name) && *name != app.name);
        self.new_links(app.name.as_str(), &names)
    }

    pub(super) fn new_links(self, from: &str, targets: &[AppName]) -> Findings {
        let store = &self.controller.store;
        let mut found = Vec::new();
        for name in targets.iter().take(crate::limits::LINKS_MAX) {
            let target = match self.controller.app(name.as_str()) {
                Err(error) if error.code == types::Code::NotFound => continue,
                target => target?.value,
            };
            if self.call.by().grant.allows(Role::AppAdmin, &target) && audience::is_private(store, &target)? {
                found.extend(Finding::exposures(
                    store,
                    &target,
                    vec![format!("the jobs of {from} reach it without its guard")],
                )?);
            }
        }
        Ok(found)
    }

    /// `call` has the provider, the resource and the app as its parameters. The services of one environment share their data.
    pub(super) fn attach(self, call: &Call) -> Findings {
        let store = &self.controller.store;
        let resource = changes::resources::find(self.controller, call)?.1.value;
        changes::resources::check_all(self.controller, call.by(), &resource)?;
        let target = self.controller.app(call.param(2))?.value;
        permissions::check(call.by(), Role::AppAdmin, &target, call.param(2))?;
        if resource.apps.contains(&target.id) {
            return Ok(Vec::new());
        }
        let environment = protection::environment(store, &target)?;
        let opening =
            format!("{} gets {}", target.name, crate::records::harms::data::resource_name(self.controller, &resource)?);
        let mut found = Vec::new();
        for user in protection::find(store, &resource.apps)? {
            let is_sibling = environment.iter().any(|app| app.id == user.id);
            if !is_sibling && (protection::is_protected(store, &user)? || audience::is_private(store, &user)?) {
                found.extend(Finding::exposures(store, &user, vec![opening.clone()])?);
            }
        }
        Ok(found)
    }

    pub(super) fn proxies(self, new: &TrustedProxies) -> Findings {
        let store = &self.controller.store;
        let peers = |settings: &TrustedProxies| settings.trusted_proxies.with(&settings.proxy_protocol_from);
        let (before, after) = (peers(&proxies::get(self.controller)?.settings), peers(new));
        let mut lists = VISITORS.select(store, |row| Some((row.value.allow, row.value.deny)))?;
        lists.extend(ROUTES.select(store, |row| Some((row.value.policy.allow, row.value.policy.deny)))?);
        lists.retain(|(allow, deny)| !allow.is_empty() || !deny.is_empty());
        let (added, removed) = (after.beyond(&before), before.beyond(&after));
        let mut openings = Vec::new();
        if !added.is_empty() && !lists.is_empty() {
            openings.push(format!("{added} can state any visitor's address"));
        }
        if !removed.is_empty() && lists.iter().any(|(allow, _)| allow.is_empty() || removed.beyond(allow) != removed) {
            openings.push(format!("visitors who come through {removed} count as that proxy"));
        }
        let finding = |opening| {
            let action = format!("make the apps with lists of addresses less private: {opening}");
            Finding::of_cluster(HarmKind::Exposes, action).remarked("less private").bound_to(&json(new))
        };
        Ok(openings.into_iter().map(finding).collect())
    }

    pub(super) fn preview_settings(self, change: &PreviewSettingsChange) -> Findings {
        let app = self.app()?;
        let new = changes::previews::settings::draft(self.controller, &Caller::of(self.call), &app, change, "")?;
        let mut found = Finding::exposures(&self.controller.store, &app, of_previews(self.controller, &app, &new)?)?;
        let has_other_service = app.previews.as_ref().is_some_and(|old| old.service != new.service);
        if let Some(source) = &new.source
            && (change.source.is_some() || has_other_service)
        {
            let forks = self.new_fork((app.name.as_str(), Some(&app)), source.as_str(), &new.service)?;
            found.extend(forks.into_iter().map(|finding| finding.bound_to(&json(&new))));
        }
        Ok(found)
    }

    /// The previews of another app get its guards, but their login admits the people of that app. Any new fork of a protected
    /// app counts, or turning previews off and on would drop their guard and their scrub command. So does another `service` for that
    /// command, since it decides which data is copied.
    pub(super) fn new_fork(self, (name, parent): (&str, Option<&App>), source: &str, service: &str) -> Findings {
        let store = &self.controller.store;
        let source = self.controller.app(source)?.value;
        let earlier = parent.and_then(|parent| parent.previews.as_deref());
        let is_own = source.name.as_str() == name;
        if earlier.is_some_and(|old| old.source.as_ref() == Some(&source.id) && old.service == service) {
            return Ok(Vec::new());
        }
        let originals = match types::compose::home_of(&source) {
            Some(project) => crate::records::apps::of_project(store, project)?,
            None => vec![source],
        };
        let mut found = Vec::new();
        for app in &originals {
            if !is_own && audience::is_private(store, app)? {
                found.extend(Finding::exposures(
                    store,
                    app,
                    vec![format!("the previews of {name}, which has its own users, get a copy of its data")],
                )?);
            }
        }
        if found.is_empty()
            && let Some(app) = protection::protected(store, &originals)?.first()
        {
            found = Finding::exposures(store, app, vec![format!("the previews of {name} get a copy of its data")])?;
        }
        Ok(found)
    }

    /// The handler reads the body in the same way, and reports one that cannot be read.
    pub(super) fn release(self, mut body: serde_json::Value) -> Findings {
        let Request { controller, call } = self;
        flynn::accept_release(&mut body)?;
        let Ok(new) = serde_json::from_slice::<NewRelease>(body.to_string().as_bytes()) else { return Ok(Vec::new()) };
        if new.app_id.is_empty() {
            return Ok(Vec::new());
        }
        let app = controller.app(&new.app_id)?.value;
        credentials::check(&controller.store, call.by(), Role::AppDeploy, &app, &new.app_id)?;
        let mut found = Vec::from_iter(super::of_platform(&app, "create a release"));
        if audience::is_private(&controller.store, &app)?
            && new.deploy
            && !changes::releases::new::is_repeated(controller, &new)?
        {
            let release = changes::releases::new::draft(
                controller,
                &Caller::of(call),
                &new,
                &"planned".parse().expect("a word is an id"),
            )?
            .release;
            found.extend(Finding::exposures(&controller.store, &app, new_host_ports(controller, &app, &release)?)?);
        }
        Ok(found)
    }

    /// A release that is deployed or scaled.
    pub(super) fn release_choice(self, id: &str) -> Findings {
        let app = self.app()?;
        let store = &self.controller.store;
        let release = match self.controller.release_of(&app, id) {
            // The handler reports that.
            Err(error) if error.code.status() < 500 => return Ok(Vec::new()),
            release => release?.value,
        };
        if host_ports(&release).next().is_some() && protection::is_strict(store)? {
            let current = app.release.as_ref().map(|id| self.controller.release(id.as_str())).transpose()?;
            check_role(store, self.call.by(), &app, &release, current.map(|row| row.value).as_ref())?;
        }
        Finding::exposures(&self.controller.store, &app, new_host_ports(self.controller, &app, &release)?)
    }
}
