//! Restores one object of a backup. It keeps its id, and one that exists is left unchanged.
//!
//! A file may have been edited, so objects are validated like new ones.

use std::collections::BTreeSet;

use api::cell::{LINKS, TASKS};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::controller::{
    BackupFormation, BackupObject, ConnectionRecord, ConnectionState, NewArtifact, NewTask, RegistryRecord, Repository,
    Restored,
};
use api::objects::{
    APP_NAMES, APP_NETWORKS, APPS, ARTIFACTS, DELETING, DEPLOYMENTS, FORMATIONS, KEEP_SETTING, LATEST, NETWORK,
    PROVIDERS, REGISTRIES, REPOSITORIES, RESOURCES, ROUTES, SETTINGS, SINKS, SSH_KEYS, TOKEN_NAMES, TOKENS,
    TokenRecord,
};
use controller_core::{retention, validate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::table::Table;
use types::app::{App, Artifact, Deployment, Release, SshKey};
use types::datastore::{Datastore, Source};
use types::network::{AppNetwork, NetworkPolicy};
use types::provider::{Provider, Resource};
use types::retention::ClusterRetention;
use types::route::{Route, RouteKind};
use types::secret::HIDDEN;
use types::sink::Sink;
use types::{ApiError, AppId, Code, Fault, TaskName};

use crate::changes::cluster::{
    alerts, entry, github, host_timeouts, log_retention, network, oidc, proxies, reservations, route_timeouts, sinks,
};
use crate::changes::credentials;
use crate::changes::credentials::{ssh_keys, tokens};
use crate::changes::images::{artifacts, registries};
use crate::changes::{self, datastores, formations, images};
use crate::changes::{links, tasks};
use crate::limits::{LINKS_MAX, RESOURCES_MAX, TASKS_MAX};
use crate::records::apps::{services, system};
use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::formations::Counts;
use crate::records::jobs::template;
use crate::records::lookup::{self, find_app_by_id, no_such_app};
use crate::records::state::Controller;
use crate::records::{self, deployments, flynn, resources, routes, secrets};

pub(crate) fn object(controller: &Controller, caller: &Caller, object: &BackupObject) -> Result<Restored, ApiError> {
    let target = Target { controller, caller };
    match object {
        BackupObject::Keep(kept) => target.keep(kept),
        BackupObject::App(app) => target.app(app),
        BackupObject::Artifact(artifact) => target.artifact(artifact),
        BackupObject::Release(release) => target.release(release),
        BackupObject::Deployment(deployment) => target.deployment(deployment),
        BackupObject::Links { app, to } => target.links(app, to),
        BackupObject::Network(policy) => target.network(policy),
        BackupObject::AppNetwork { app, network } => target.app_network(app, network),
        BackupObject::HostTimeouts { app, timeouts } => {
            let app = app.as_ref().map(|app| target.owner(app)).transpose()?;
            host_timeouts::restore(controller, caller, app.as_ref(), timeouts)
        }
        BackupObject::Reservation { host, tags } => reservations::restore(controller, caller, host, tags),
        BackupObject::Assignment(saved) => {
            formations::schedulers::restore(controller, caller, &target.owner(&saved.app)?, saved)
        }
        BackupObject::Route(route) => target.route(route),
        BackupObject::Certificate { domain, certificate } => target.certificate(domain, certificate),
        BackupObject::Provider(provider) => target.provider(provider),
        BackupObject::Resource(resource) => target.resource(resource),
        BackupObject::Datastore(wanted, release) => target.datastore(wanted, release.as_str(), None),
        BackupObject::ArchivedDatastore { datastore, release, at_ms } => {
            target.datastore(datastore, release.as_str(), Some(Source::Backup(*at_ms)))
        }
        BackupObject::Repository { app, repository } => target.repository(app, repository),
        BackupObject::Registries(record) => target.registries(record),
        BackupObject::NameServers { domains } => entry::restore(controller, caller, domains),
        BackupObject::RouteTimeouts(timeouts) => route_timeouts::restore(controller, caller, *timeouts),
        BackupObject::TrustedProxies(proxies) => proxies::restore(controller, caller, proxies),
        BackupObject::SignInHost(host) => target.sign_in_host(host),
        BackupObject::Traces { holder, traces } => target.traces(holder, traces),
        BackupObject::Connection(record, state) => target.connection(record, state),
        BackupObject::User(user) => restore_user(controller, caller, user),
        BackupObject::GithubApp(record) => github::restore(controller, caller, record),
        BackupObject::Oidc(record) => oidc::restore(controller, caller, record),
        BackupObject::LogRetention(retention) => log_retention::restore(controller, caller, *retention),
        BackupObject::StackUpdates(settings) => changes::stack::settings::restore(controller, caller, settings),
        BackupObject::Sink(sink) => target.sink(sink),
        BackupObject::AlertDestination(record) => alerts::restore(controller, caller, record),
        BackupObject::Key(key) => target.key(key),
        BackupObject::Token(record) => target.token(record),
        BackupObject::Formation(formation) => target.formation(formation),
        BackupObject::Task { app, name, task } => target.task(app, name, task),
        BackupObject::Revision { project, revision, file } => {
            changes::projects::restore(controller, caller, project, revision, file).map(|()| Restored::default())
        }
        BackupObject::Standby { app, volume, max_loss_s } => {
            changes::standbys::settings::restore(controller, caller, &target.owner(app)?, volume, *max_loss_s)
        }
    }
}

/// The change that restores an object, and the result to report.
type Step = Result<(Change, Restored), ApiError>;

fn whole(change: Change) -> Step {
    Ok((change, Restored::default()))
}

fn left_out(what: &str, why: &str) -> Step {
    Ok((Change::new(), Restored { warning: Some(format!("{what} was not restored: {why}")) }))
}

/// The cluster that is restored into.
struct Target<'a> {
    controller: &'a Controller,
    caller: &'a Caller,
}

impl Target<'_> {
    /// Commit a step, unless the table has that row.
    fn if_absent<T: Serialize + DeserializeOwned>(
        &self,
        table: &Table<T>,
        id: &[&str],
        step: impl Fn() -> Step,
    ) -> Result<Restored, ApiError> {
        let build = || if table.get(&self.controller.store, id)?.is_some() { whole(Change::new()) } else { step() };
        Ok(self.controller.writer.commit(self.caller, build)?.0)
    }

    /// The app that an object belongs to: never one of the platform.
    fn owner(&self, id: &AppId) -> Result<App, ApiError> {
        let app = find_app_by_id(&self.controller.store, id)?.map(|row| row.value);
        app.filter(|app| !app.is_system()).ok_or_else(|| no_such_app(id.as_str()))
    }

    fn keep(&self, kept: &ClusterRetention) -> Result<Restored, ApiError> {
        if SETTINGS.get(&self.controller.store, &[KEEP_SETTING])?.is_none() {
            changes::cluster::retention::set(self.controller, self.caller, kept)?;
        }
        Ok(Restored::default())
    }

    fn traces(&self, holder: &str, traces: &[api::users::Trace]) -> Result<Restored, ApiError> {
        types::UserId::parse(holder).map_err(|error| ApiError::invalid("holder", error.rule))?;
        let txn =
            traces.iter().fold(store_client::Txn::new(), |txn, trace| records::change::author::put(txn, holder, trace));
        self.controller.store.txn(txn, store_client::Repeat::Harmless)?;
        Ok(Restored::default())
    }

    fn app(&self, app: &App) -> Result<Restored, ApiError> {
        let (store, id) = (&self.controller.store, app.id.as_str());
        if system::is_system_id(&app.id) {
            return Err(ApiError::invalid("id", "belongs to a system app"));
        }
        validate::meta("meta", &app.meta)?;
        let mut free = app.meta.clone();
        free.remove(types::datastore::META_DATASTORE);
        changes::apps::settings::check_meta(Some(&free), None)?;
        validate::rollout(&app.rollout, app.strategy)?;
        validate::deploy_timeout(app.deploy_timeout)?;
        retention::check(&ClusterRetention { apps: app.keep, ..ClusterRetention::default() })?;
        app.autoscale.values().try_for_each(validate::autoscale)?;
        app.wake.values().try_for_each(|wake| validate::idle("wake", wake.idle_s))?;
        app.previews.as_deref().map(controller_core::preview::check).transpose()?;
        records::audience::check(self.controller, &app.visitors)?;
        let app = App { release: None, preview: None, ..app.clone() };
        if app.name.as_str() == api::dashboard::HOST {
            self.take_from_dashboard(&format!("{}.{}", app.name, self.controller.domain()?))?;
        }
        self.if_absent(&APPS, &[id], || {
            records::trash::check_absent(store, id)?;
            if DELETING.get(store, &[id])?.is_some() {
                let error = ApiError::retryable(Code::Conflict, format!("app {} is still being deleted", app.name));
                return Err(error.hint("wait a minute"));
            }
            if APP_NAMES.get(store, &[app.name.as_str()])?.is_some() {
                let error = Fault::NameTaken.error(format!("another app is called {}", app.name));
                return Err(error.hint("a restore overwrites nothing: delete that app first"));
            }
            whole(services::claim(store, records::apps::add(&app), &app, template::service_name(&app, "web"))?)
        })
    }

    /// It counts as made now: an old artifact would be garbage until its release has come.
    fn artifact(&self, artifact: &Artifact) -> Result<Restored, ApiError> {
        if ARTIFACTS.get(&self.controller.store, &[artifact.id.as_str()])?.is_none() {
            let Artifact { id, kind, layers, size, image, meta, apps, created_at: _ } = artifact.clone();
            let new = NewArtifact { id: id.to_string(), kind, layers, size, meta, image, app: String::new() };
            artifacts::create_for(self.controller, self.caller, &new, apps)?;
        }
        Ok(Restored::default())
    }

    fn release(&self, release: &Release) -> Result<Restored, ApiError> {
        let controller = self.controller;
        validate::release(release)?;
        if lookup::version(&format!("v{}", release.version)).is_none() {
            return Err(ApiError::invalid("version", "is too large"));
        }
        self.if_absent(&api::releases::RELEASE_ROWS, &[release.id.as_str()], || {
            let app = self.owner(&release.app_id)?;
            if lookup::by_version(&controller.store, &app, release.version)?.is_some() {
                let text = format!("app {} got another v{} during the restore", app.name, release.version);
                return Err(ApiError::new(Code::Conflict, text)
                    .hint("delete the app with --purge to restore it from the backup"));
            }
            images::check_release(release, &controller.artifacts(release)?)?;
            changes::releases::check_services(&app, release)?;
            let previous = lookup::before_version(&controller.store, &app, release.version)?;
            let sealed = secrets::seal_restored(controller, release.clone(), previous.as_ref())?;
            changes::releases::check_size(controller, &app, &sealed)?;
            let change = records::releases::add(&controller.store, Change::new(), &sealed)?;
            whole(services::claim(&controller.store, change, &app, services::of_release(&app, release))?)
        })
    }

    fn deployment(&self, deployment: &Deployment) -> Result<Restored, ApiError> {
        if !deployment.status.is_final() {
            return Err(ApiError::invalid("status", "must be complete or failed"));
        }
        self.if_absent(&DEPLOYMENTS, &[deployment.id.as_str()], || {
            self.owner(&deployment.app)?;
            whole(deployments::tell(Change::new(), deployment))
        })
    }

    fn links(&self, app: &AppId, to: &BTreeSet<AppId>) -> Result<Restored, ApiError> {
        // Each resource may have added a link to its provider.
        if to.len() > LINKS_MAX + RESOURCES_MAX {
            return Err(ApiError::invalid("to", "names too many apps"));
        }
        self.if_absent(&LINKS, &[app.as_str()], || whole(links::put(&self.owner(app)?, to)))
    }

    fn network(&self, policy: &NetworkPolicy) -> Result<Restored, ApiError> {
        let allow = validate::restorable_exceptions(&policy.allow);
        let policy = validate::network_policy(&NetworkPolicy { allow, ..policy.clone() })?;
        let step = || match NETWORK.get(&self.controller.store, &[LATEST])? {
            None => whole(network::put_policy(&policy)),
            Some(row) if row.value == policy => whole(Change::new()),
            Some(_) => left_out("the network policy", "this cluster has its own"),
        };
        Ok(self.controller.writer.commit(self.caller, step)?.0)
    }

    /// Hosts never open the cluster's own ports, so those need no check here.
    fn app_network(&self, app: &AppId, access: &AppNetwork) -> Result<Restored, ApiError> {
        let allow = validate::restorable_exceptions(&access.allow);
        let access = validate::app_network(&AppNetwork { allow, ..access.clone() }, &[])?;
        self.if_absent(&APP_NETWORKS, &[app.as_str()], || whole(network::put_of_app(&self.owner(app)?, &access)))
    }

    fn sign_in_host(&self, host: &str) -> Result<Restored, ApiError> {
        let host = validate::domain(host)?;
        self.if_absent(&SETTINGS, &[api::objects::SIGN_IN_SETTING], || {
            match records::dashboard::choose(&self.controller.store, &host)? {
                Some(change) => whole(change),
                None => left_out(
                    &format!("the page at {host}, where people signed in,"),
                    "there is no dashboard, or another app has that name",
                ),
            }
        })
    }

    /// An app that is older than the dashboard keeps its address.
    fn take_from_dashboard(&self, name: &str) -> Result<(), ApiError> {
        self.controller
            .writer
            .commit(self.caller, || Ok((records::dashboard::vacate(self.controller, name)?, ())))
            .map(drop)
    }

    fn route(&self, route: &Route) -> Result<Restored, ApiError> {
        self.take_from_dashboard(&route.domain)?;
        self.if_absent(&ROUTES, &[route.id.as_str()], || {
            let app = routes::owner(self.controller, route);
            let app = app.filter(|app| !app.is_system() && routes::parent_of(app) == route.parent_ref);
            let app = app.ok_or_else(|| no_such_app(&route.parent_ref))?;
            // The app that had the domain itself was deleted.
            let is_path = route.kind == RouteKind::Http && !route.owns_domain();
            if is_path && routes::of_domain(&self.controller.store, &route.domain)?.is_empty() {
                return left_out(&format!("route {route}"), "its domain has no route");
            }
            // An app gets its release after its routes, so this one was there before the restore.
            if app.release.is_some() {
                let guards = records::audience::guards(&self.controller.store, &app)?;
                if let Some(opening) = guards.openings(&guards.with(route.clone())).first() {
                    return left_out(
                        &format!("route {route}"),
                        &format!("it would make {} less private: {opening}", app.name),
                    );
                }
                if app.datastore().is_some() {
                    return left_out(
                        &format!("route {route}"),
                        &format!("it would make the database {} less private", app.name),
                    );
                }
            }
            match changes::routes::establish(self.controller, self.caller, &app, route.clone(), &route.into()) {
                Err(error) if error.fault() == Fault::RouteTaken => left_out(&format!("route {route}"), &error.message),
                established => whole(established?.0),
            }
        })
    }

    /// It may have expired since the backup was made.
    fn certificate(&self, domain: &str, kept: &CertificateRecord) -> Result<Restored, ApiError> {
        let what = format!("the certificate of {domain}");
        self.if_absent(&CERTIFICATES, &[domain], || {
            if routes::of_domain(&self.controller.store, domain)?.is_empty() {
                return left_out(&what, "it has no route");
            }
            if kept.key.0 == HIDDEN {
                return left_out(&what, "the key that sealed it was lost");
            }
            let mut record = match CertificateRecord::check(domain, &kept.chain, &kept.key.0, os::clock::wall()) {
                Ok(checked) => CertificateRecord {
                    created_ms: kept.created_ms.min(checked.created_ms),
                    directory: kept.directory.clone(),
                    ..checked
                },
                Err(error) => return left_out(&what, &format!("it {error}")),
            };
            secrets::seal_texts(self.controller, api::keyring::ROUTERS, std::iter::once(&mut record.key.0))?;
            whole(Change::new().with(|txn| CERTIFICATES.put_in(txn, &[domain], &record)))
        })
    }

    fn provider(&self, provider: &Provider) -> Result<Restored, ApiError> {
        validate::provider_name(&provider.name)?;
        validate::provider_url(&provider.url)?;
        self.if_absent(&PROVIDERS, &[provider.id.as_str()], || {
            whole(resources::add_provider(self.controller, provider)?)
        })
    }

    /// Its provider is not asked.
    fn resource(&self, resource: &Resource) -> Result<Restored, ApiError> {
        validate::env("env", &resource.env)?;
        self.if_absent(&RESOURCES, &[resource.id.as_str()], || {
            records::trash::check_absent(&self.controller.store, resource.id.as_str())?;
            resources::find_provider(self.controller, resource.provider.as_str())?;
            let mut sealed = Resource { unwanted: false, ..resource.clone() };
            secrets::seal_resource(self.controller, &mut sealed)?;
            whole(resources::put(Change::new(), &sealed, "resource"))
        })
    }

    fn repository(&self, app: &AppId, repository: &Repository) -> Result<Restored, ApiError> {
        self.if_absent(&REPOSITORIES, &[app.as_str()], || {
            self.owner(app)?;
            whole(Change::new().with(|txn| REPOSITORIES.put_in(txn, &[app.as_str()], repository)))
        })
    }

    fn datastore(&self, wanted: &Datastore, release: &str, archived: Option<Source>) -> Result<Restored, ApiError> {
        self.if_absent(&api::datastore::WANTED, &[wanted.app.as_str(), api::datastore::WANTED_ID], || {
            let app = self.owner(&wanted.app)?;
            let release = self.controller.release_of(&app, release)?.value;
            let (change, warning) = datastores::restore(self.controller, app, &release, wanted, archived)?;
            Ok((change, Restored { warning }))
        })
    }

    fn registries(&self, record: &RegistryRecord) -> Result<Restored, ApiError> {
        self.if_absent(&REGISTRIES, &[RegistryRecord::id_of(record.app.as_ref())], || {
            record.app.as_ref().map(|app| self.owner(app)).transpose()?;
            whole(registries::restored(self.controller, record)?)
        })
    }

    fn connection(&self, record: &ConnectionRecord, state: &ConnectionState) -> Result<Restored, ApiError> {
        let id = [record.app.as_str()];
        self.if_absent(&api::objects::CONNECTIONS, &id, || {
            self.owner(&record.app)?;
            forge::check(record)?;
            let change = records::connections::put(self.controller, record.clone())?;
            whole(change.with(|txn| api::objects::CONNECTION_STATES.put_in(txn, &id, state)))
        })
    }

    fn sink(&self, sink: &Sink) -> Result<Restored, ApiError> {
        let what = format!("log sink {}", sink.id);
        self.if_absent(&SINKS, &[sink.id.as_str()], || {
            if sink.config.url == HIDDEN {
                return left_out(&what, "the key that sealed its address was lost");
            }
            sinks::check_stored(sink)?;
            if records::cluster::sinks::is_full(self.controller, sink.app.as_ref())? {
                return left_out(&what, "there are too many");
            }
            whole(records::cluster::sinks::add(self.controller, sink)?)
        })
    }

    fn key(&self, key: &SshKey) -> Result<Restored, ApiError> {
        // sshd is given this line.
        let parsed = ssh_keys::parse(&format!("{} {}", key.public, key.comment), key.grant.clone())?;
        let key = SshKey {
            id: parsed.id,
            fingerprint: parsed.fingerprint,
            public: parsed.public,
            comment: parsed.comment,
            ..key.clone()
        };
        self.if_absent(&SSH_KEYS, &[key.id.as_str()], || whole(credentials::put_key(Change::new(), &key)))
    }

    fn token(&self, record: &TokenRecord) -> Result<Restored, ApiError> {
        let (store, token) = (&self.controller.store, &record.token);
        tokens::check_name(&token.name)?;
        let what = format!("token {}", token.name);
        self.if_absent(&TOKENS, &[token.id.as_str()], || {
            if TOKEN_NAMES.get(store, &[&credentials::name_key(&token.ownership, &token.name)])?.is_some() {
                return left_out(&what, "this cluster has another of that name");
            }
            if tokens::full_limit(store, token)?.is_some() {
                return left_out(&what, "there are too many");
            }
            whole(tokens::add(record))
        })
    }

    /// Start jobs without a deployment: the release's command has run before.
    fn formation(&self, formation: &BackupFormation) -> Result<Restored, ApiError> {
        let controller = self.controller;
        self.if_absent(&FORMATIONS, &[formation.app.as_str(), formation.release.as_str()], || {
            let mut app = self.owner(&formation.app)?;
            let mut change = Change::new();
            if formation.current && app.release.is_some() {
                return whole(change);
            }
            let release = controller.release_of(&app, formation.release.as_str())?.value;
            formations::check(controller, &app, &release, &Counts::new(), &formation.processes)?;
            if formation.current {
                app.release = Some(release.id.clone());
                let told = json(&flynn::app_release(&release, None));
                change = change.with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app));
                change = change.tell(Some(&app.id), "app_release", release.id.as_str(), told);
            }
            if let Some(why) = self.lost(&release)? {
                return Ok((change, Restored { warning: Some(format!("{} was not started: {why}", app.name)) }));
            }
            if formation.processes.is_empty() {
                return whole(change);
            }
            let artifacts = controller.artifacts(&release)?;
            let warning =
                artifacts.iter().find_map(|one| one.rebuild_warning(app.name.as_str(), types::artifact::ARCHITECTURE));
            let change =
                records::formations::put(&controller.store, change, &app, &release, &artifacts, &formation.processes)?;
            Ok((change, Restored { warning }))
        })
    }

    /// A description of the values of a release that were already lost when the backup was made.
    fn lost(&self, release: &Release) -> Result<Option<String>, ApiError> {
        match secrets::check(self.controller, release) {
            Err(error) if error.code == Code::SecretKeyMissing => Ok(Some(error.message)),
            checked => checked.map(|()| None),
        }
    }

    fn task(&self, app: &AppId, name: &TaskName, new: &NewTask) -> Result<Restored, ApiError> {
        tasks::check(new)?;
        self.if_absent(&TASKS, &[app.as_str(), name.as_str()], || {
            let app = self.owner(app)?;
            let release = self.controller.release_of(&app, api::controller::CURRENT)?.value;
            let what = format!("task {name} of {}", app.name);
            if let Some(why) = self.lost(&release)? {
                return left_out(&what, &why);
            }
            if TASKS.list(&self.controller.store, &[app.id.as_str()])?.0.len() >= TASKS_MAX {
                return left_out(&what, "there are too many");
            }
            let mut task = tasks::build(self.controller, &app, &release, name, new, None)?;
            task.paused = api::objects::is_paused(&self.controller.store)?;
            whole(records::jobs::tasks::put(Change::new(), &task, "task"))
        })
    }
}

/// Take a user of a backup, unless this cluster has one of that name.
fn restore_user(controller: &Controller, caller: &Caller, user: &api::users::UserRecord) -> Result<Restored, ApiError> {
    let store = &controller.store;
    if api::users::check_name(&user.name).is_err() {
        return Err(ApiError::invalid("name", "cannot name a user"));
    }
    let (warning, _) = controller.writer.commit(caller, || {
        Ok(match records::users::named(store, &user.name)? {
            Some(own) if own.id == user.id => (Change::new(), None),
            Some(_) => {
                (Change::new(), Some(format!("user {} was left out: this cluster has another of that name", user.name)))
            }
            None => (records::users::put(Change::new(), None, user), None),
        })
    })?;
    Ok(Restored { warning })
}
