//! Reads the cluster's state as a user would, and compares it with the model's.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use api::controller::{self as endpoints, BackupWork, BuildStatus, User};
use api::objects;
use os::clock::WallTime;
use rpc::Client;
use store_client::StoreClient;
use types::trash::{TrashKind, TrashState};

use super::guard::Guard;
use super::setting::{CLUSTER_SETTINGS, ClusterSetting, SETTINGS};
use super::state::{Marks, State};
use super::step::{Engine, PORT, SECRET};
use super::visit::Member;
use super::{Rule, Violation};
use crate::Cluster;

/// The Compose project and its own app.
pub(super) const PROJECT: &str = "project";

/// The app of its service.
pub(super) const WRITER: &str = "project-writer";

/// An app's response at `/state`.
#[derive(Debug, PartialEq, Eq, serde::Deserialize)]
struct Served {
    code: u32,
    mark: u32,
    files: Option<Marks>,
    keys: Option<Marks>,
}

#[derive(Debug, PartialEq, Eq)]
struct Access {
    links: BTreeSet<String>,
    has_port: bool,
    has_token: bool,
    has_tcp: bool,
    is_protected: bool,
    guards: BTreeSet<Guard>,
    users: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
struct AppView {
    /// Like `rows`, it is not read while a host is away.
    served: Option<Served>,
    rows: Option<Marks>,
    /// The number of members of each datastore, by the command of its engine.
    members: BTreeMap<String, usize>,
    has_volume: bool,
    settings: Vec<&'static str>,
    access: Access,
    domains: Vec<String>,
    previews: usize,
}

/// The part of the state that users can see.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct View {
    apps: BTreeMap<String, AppView>,
    trash: BTreeSet<String>,
    settings: Vec<&'static str>,
    hosts: usize,
    is_project_running: bool,
}

pub(super) fn store(host: &Cluster) -> StoreClient {
    StoreClient::new(&api::paths::store_socket(&host.path("run")))
}

/// The apps that users have created, except for those of the Compose project.
pub(super) fn apps(controller: &Client) -> Result<Vec<types::app::App>> {
    let mut all = controller.call(&endpoints::APPS, &[], &())?;
    all.retain(|app| {
        !app.is_system()
            && app.datastore().is_none()
            && app.preview.is_none()
            && !app.name.as_str().starts_with(PROJECT)
    });
    Ok(all)
}

/// The users who are not removed. 103bc085 has none.
pub(super) fn users(controller: &Client) -> Result<Vec<User>> {
    let all: Vec<User> = serde_json::from_str(text(controller, "/users")?.as_deref().unwrap_or("[]"))?;
    Ok(all.into_iter().filter(|user| user.state != "removed").collect())
}

/// The records that a refused command must leave alone, by their paths. They also show a change that was taken back.
pub(super) fn records(host: &Cluster, state: &State) -> Result<BTreeMap<String, Option<String>>> {
    const PARTS: [&str; 6] = ["", "/releases", "/formations", "/routes", "/resources", "/tasks"];
    let controller = host.controller();
    let paths = state.apps.keys().flat_map(|app| PARTS.map(|part| format!("/apps/{app}{part}")));
    paths.chain(["/users".to_owned()]).map(|path| text(&controller, &path).map(|body| (path, body))).collect()
}

/// The marks in an app's SQL database, if it has one.
fn rows(host: &Cluster, app: &str) -> Result<Option<Marks>> {
    let resources = host.controller().call(&endpoints::RESOURCES, &[app], &())?;
    let is_sql = |url: &&String| url.starts_with("postgresql://") || url.starts_with("mysql://");
    let Some(url) = resources.iter().flat_map(|resource| resource.env.values()).find(is_sql) else { return Ok(None) };
    let words =
        if url.starts_with("postgres") { Engine::Postgres } else { Engine::Mysql }.query(app, "select mark from marks");
    let output = host.slipway(&Vec::from_iter(words.iter().map(String::as_str)));
    ensure!(output.code == 0, "{output}");
    Ok(Some(output.stdout.lines().map(str::parse).collect::<Result<_, _>>()?))
}

fn datastores(host: &Cluster, app: &str) -> Result<Vec<types::datastore::View>> {
    let mut views = Vec::new();
    for resource in host.controller().call(&endpoints::RESOURCES, &[app], &())? {
        views.extend(api::datastore::view(&store(host), resource.id.as_str())?);
    }
    Ok(views)
}

fn members(host: &Cluster, app: &str) -> Result<BTreeMap<String, usize>> {
    let wanted = datastores(host, app)?.into_iter().map(|view| view.wanted);
    Ok(wanted.map(|wanted| (wanted.kind.engine().command.to_owned(), wanted.seats.len())).collect())
}

/// Fails unless the datastores of all apps have their members ready, each on a host of its own.
pub(super) fn check_spread(host: &Cluster) -> Result<()> {
    for app in apps(&host.controller())? {
        for view in datastores(host, app.id.as_str())? {
            let seats = &view.wanted.seats;
            let hosts = std::collections::BTreeSet::from_iter(seats.values().map(|seat| &seat.host));
            ensure!(view.is_settled() && hosts.len() == seats.len(), "{} is not spread: {seats:?}", view.wanted.name);
        }
    }
    Ok(())
}

/// The cluster's settings that are on.
pub(super) fn cluster_settings(controller: &Client) -> Result<Vec<&'static ClusterSetting>> {
    let mut found = Vec::new();
    for setting in &CLUSTER_SETTINGS {
        if text(controller, setting.path)?.is_some_and(|body| body.contains(setting.mark)) {
            found.push(setting);
        }
    }
    Ok(found)
}

/// The JSON at a path, if it exists and the client may read it. A request without such a verdict is an error.
fn text(client: &Client, path: &str) -> Result<Option<String>> {
    match client.request(&http1::Method::Get, path, &[("Accept", "application/json")], rpc::client::Body::None) {
        Ok(response) => Ok(Some(std::io::read_to_string(response)?)),
        Err(rpc::CallError::Refused(error)) if error.code.status() < 500 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

impl View {
    pub(super) fn expected(state: &State) -> View {
        let name_of = |id: &u32| state.apps.iter().find(|(_, app)| app.id == *id).map(|(name, _)| (*name).to_owned());
        let apps = state.apps.iter().map(|(name, app)| {
            let served = Served { code: app.code, mark: app.mark, files: app.files.clone(), keys: app.keys.clone() };
            let count = |is_single| if is_single { 1 } else { 3 };
            let mut members = BTreeMap::new();
            if app.keys.is_some() {
                members.insert("redis".to_owned(), count(app.is_redis_single));
            }
            if let Some((engine, _)) = &app.rows {
                members.insert(engine.command().to_owned(), count(app.is_sql_single));
            }
            let view = AppView {
                members,
                has_volume: app.files.is_some() || app.detached.is_some(),
                served: (!state.is_host_away).then_some(served),
                rows: app.rows.clone().filter(|_| !state.is_host_away).map(|(_, marks)| marks),
                settings: app.settings.iter().map(|index| SETTINGS[*index].on).collect(),
                access: Access {
                    links: app.links.iter().filter_map(name_of).collect(),
                    has_port: app.has_port,
                    has_token: app.has_token,
                    has_tcp: app.has_tcp,
                    is_protected: app.is_protected,
                    guards: app.guards.clone(),
                    users: Vec::from_iter(app.user.map(|mark| format!("u{mark}"))),
                },
                domains: Vec::from_iter(app.has_domain.then(|| app.domain())),
                previews: app.has_preview.into(),
            };
            ((*name).to_owned(), view)
        });
        View {
            apps: apps.collect(),
            trash: state.trash.keys().map(|name| (*name).to_owned()).collect(),
            settings: state.settings.iter().map(|index| CLUSTER_SETTINGS[*index].on).collect(),
            hosts: 3,
            is_project_running: state.project == Some(true),
        }
    }

    pub(super) fn read(member: Member<'_>, is_host_away: bool) -> Result<View> {
        let host = member.host;
        let (controller, store) = (host.controller(), store(host));
        let all = apps(&controller)?;
        let mut tokens = controller.call(&endpoints::TOKENS, &[], &())?;
        tokens.retain(|token| token.name.starts_with("for-"));
        let users = users(&controller)?;
        let volumes = api::cell::VOLUMES.select(&store, |row| (!row.value.unwanted).then_some(row))?;
        let mut apps = BTreeMap::new();
        for app in &all {
            let id = [app.id.as_str()];
            let served = (!is_host_away).then(|| {
                let answer = member.get(app.name.as_str(), "/state")?;
                ensure!(answer.status == 200, "{} answers {}: {}", app.name, answer.status, answer.body);
                Ok(serde_json::from_str(&answer.body)?)
            });
            let links = api::cell::LINKS.get(&store, &id)?.map(|row| row.value).unwrap_or_default();
            let network = objects::APP_NETWORKS.get(&store, &id)?.map(|row| row.value);
            let routes = controller.call(&endpoints::ROUTES, &id, &())?;
            let domains = routes.iter().map(|route| route.domain.clone());
            let has_role =
                |user: &&User| user.roles.iter().any(|role| role.scope.as_deref() == Some(app.name.as_str()));
            let mut settings = Vec::new();
            for setting in &SETTINGS {
                let body = text(&controller, &format!("/apps/{}{}", app.id, setting.path))?;
                if body.is_some_and(|body| body.contains(setting.mark)) {
                    settings.push(setting.on);
                }
            }
            let has_volume = match volumes.iter().find(|row| row.id.starts_with(id[0]) && row.id.ends_with("data")) {
                // A deleted volume leaves a blank record, and that of an undeleted one is blank until its host has noticed.
                Some(row) if row.value.blank && !is_host_away => {
                    let listed = controller.call(&endpoints::STORAGE, &id, &())?.volumes;
                    listed.iter().any(|volume| volume.name.as_str() == row.id)
                }
                row => row.is_some_and(|row| !row.value.blank),
            };
            let view = AppView {
                served: served.transpose()?,
                rows: if is_host_away { None } else { rows(host, app.name.as_str())? },
                members: members(host, id[0])?,
                has_volume,
                settings,
                access: Access {
                    links: all
                        .iter()
                        .filter(|other| links.contains(&other.id))
                        .map(|other| other.name.to_string())
                        .collect(),
                    has_port: serde_json::json!(network).to_string().contains(PORT),
                    has_token: tokens.iter().any(|token| serde_json::json!(token).to_string().contains(id[0])),
                    has_tcp: routes.iter().any(|route| route.kind == types::route::RouteKind::Tcp),
                    is_protected: app.protected,
                    guards: Guard::ALL.into_iter().filter(|guard| guard.is_in(&app.visitors)).collect(),
                    users: users.iter().filter(has_role).map(|user| user.name.clone()).collect(),
                },
                domains: domains.filter(|domain| domain.ends_with(".example.test")).collect(),
                previews: controller.call(&endpoints::PREVIEWS, &id, &())?.previews.len(),
            };
            apps.insert(app.name.to_string(), view);
        }
        let trash = controller.call(&endpoints::TRASH, &[], &())?.into_iter();
        let trash = trash
            .filter(|entry| entry.kind == TrashKind::App && !entry.name.starts_with(PROJECT))
            .map(|entry| entry.name)
            .collect();
        let is_project_running =
            controller.call(&endpoints::COMPOSE, &[PROJECT], &())?.iter().any(|one| one.desired > 0);
        let settings = cluster_settings(&controller)?.iter().map(|setting| setting.on).collect();
        let hosts = api::cell::HOSTS.list(&store, &[])?.0.len();
        Ok(View { apps, trash, settings, hosts, is_project_running })
    }

    /// The violation by which this view differs from the expected one. `rule` is for a difference in one of the `named` apps.
    pub(super) fn violation(&self, expected: &View, named: &[&str], rule: Rule) -> Violation {
        let names = BTreeSet::from_iter(self.apps.keys().chain(expected.apps.keys()));
        let pairs = names.into_iter().map(|name| (name, expected.apps.get(name), self.apps.get(name)));
        let different = Vec::from_iter(pairs.filter(|(_, expected, found)| expected != found));
        let rule = if different.iter().any(|(name, ..)| !named.contains(&name.as_str())) {
            Rule::OnlyTheNamed
        } else if different
            .iter()
            .any(|(_, one, other)| one.zip(*other).is_some_and(|(one, other)| one.access != other.access))
        {
            Rule::Access
        } else {
            rule
        };
        let apps = different
            .iter()
            .map(|(name, expected, found)| format!("{name}\n  expected {expected:?}\n  found    {found:?}"));
        let trash = (self.trash != expected.trash)
            .then(|| format!("trash: expected {:?}, found {:?}", expected.trash, self.trash));
        let project = (self.is_project_running != expected.is_project_running)
            .then(|| format!("the project runs: expected {}", expected.is_project_running));
        let mut lines = Vec::from_iter(apps.chain(trash).chain(project));
        if (&self.settings, self.hosts) != (&expected.settings, expected.hosts) {
            lines.push(format!(
                "the cluster: expected {} hosts and {:?}, found {} and {:?}",
                expected.hosts, expected.settings, self.hosts, self.settings
            ));
        }
        Violation { rule, evidence: lines.join("\n") }
    }
}

/// Work in progress that a listing shows: deployments, builds and operations. Scheduled backups change nothing, and do not count.
pub(super) fn pending(host: &Cluster) -> Result<Vec<String>> {
    let store = &store(host);
    let mut found = Vec::new();
    for prefix in [
        objects::ACTIVE_DEPLOYMENTS.prefix(),
        objects::QUEUED_DEPLOYMENTS.prefix(),
        objects::DATASTORE_RESTORES.prefix(),
    ] {
        found.extend(store.select(prefix, |record| Ok(Some(record)))?.0.into_iter().map(|record| record.key));
    }
    let mut add = |kind: &str, is_open: bool| found.extend(is_open.then(|| kind.to_owned()));
    add("a build", objects::BUILDS.select(store, Some)?.iter().any(|row| row.value.status == BuildStatus::Running));
    add(
        "a resource",
        objects::RESOURCE_OPERATIONS.select(store, Some)?.iter().any(|row| !row.value.operation.phase.is_final()),
    );
    add("Compose", objects::COMPOSE_RUNS.select(store, Some)?.iter().any(|row| row.value.ended_ms.is_none()));
    add("an input", !objects::INPUTS.select(store, Some)?.is_empty());
    add("a move", objects::VOLUME_MOVES.select(store, Some)?.iter().any(|row| !row.value.phase.is_final()));
    add("the trash", objects::TRASH.select(store, Some)?.iter().any(|row| row.value.state != TrashState::Kept));
    let mut backups = api::backup_tables::OPERATIONS.list(store, &[])?.0.into_iter().map(|row| row.value.operation);
    let is_restore =
        |work: &BackupWork| matches!(work, BackupWork::RestoreApp { .. } | BackupWork::RestoreVolume { .. });
    add("a restore", backups.any(|one| one.ended_ms.is_none() && is_restore(&one.work)));
    Ok(found)
}

/// Whether two jobs have had the volume of the Compose project. It fails until exactly one job is there, and answers.
pub(super) fn has_had_two_writers(member: Member<'_>) -> Result<bool> {
    let jobs = member.host.controller().call_query(&endpoints::JOBS, &[WRITER], &[("ended", "no")], &())?;
    ensure!(matches!(jobs.as_slice(), [only] if only.state == "up"), "the project has the jobs {jobs:?}");
    let answer = member.get(WRITER, "/overlap")?;
    ensure!(matches!(answer.status, 200 | 404), "the project answers {}", answer.status);
    Ok(answer.status == 200)
}

/// A path at which a client finds the planted secret. Paths that it may not read have none.
pub(super) fn leak(client: &Client, apps: impl Iterator<Item = &'static str>) -> Result<Option<String>> {
    const PARTS: [&str; 9] =
        ["", "/release", "/releases", "/deployments", "/builds", "/jobs", "/resources", "/connection", "/operations"];
    let of_app =
        |app| PARTS.map(|part| format!("/apps/{app}{part}")).into_iter().chain([format!("/events?app_id={app}")]);
    for path in apps.flat_map(of_app) {
        if text(client, &path)?.is_some_and(|body| body.contains(SECRET)) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// The message of a broken assertion in a daemon or a system app, since a time.
pub(super) fn panic_since(hosts: &[Cluster], since: WallTime) -> Option<String> {
    const MARK: &str = "panicked at";
    let mut logs = Vec::from_iter(hosts.iter().filter_map(|host| std::fs::read_to_string(host.path("host.log")).ok()));
    // The message is on the next line.
    let pattern = format!("{MARK}|^assertion|invariant");
    for app in ["controller", "scheduler", "router", "gitd", "blobs"] {
        logs.push(hosts[0].slipway(&["log", "--app", app, "--since", &since.to_string(), "--grep", &pattern]).stdout);
    }
    logs.iter().find_map(|log| Some(Vec::from_iter(log[log.find(MARK)?..].lines().take(3)).join("\n")))
}

/// Check the invariants that span several rows. The tables are read one after the other, so a change may cause a passing error.
pub(super) fn check_rows(host: &Cluster) -> Result<()> {
    let store = &store(host);
    let apps = objects::APPS.select(store, |row| Some((row.value.name.to_string(), row.value.id)))?;
    let mut names = objects::APP_NAMES.select(store, |row| Some((row.id, row.value)))?;
    // A datastore keeps its name in the trash.
    let deleted = objects::TRASH.select(store, |row| Some(row.value.app?.app))?;
    names.retain(|(_, id)| !deleted.iter().any(|app| app.id == *id && app.datastore().is_some()));
    let (apps, names) = (BTreeMap::from_iter(apps), BTreeMap::from_iter(names));
    ensure!(apps == names, "the apps are {apps:?}, and their names lead to {names:?}");
    for route in objects::ROUTES.select(store, |row| Some(row.value))? {
        let has_app = route.app().is_none_or(|id| apps.values().any(|app| app.as_str() == id.as_str()));
        ensure!(has_app, "the route {route} has no app");
    }
    let homes = BTreeMap::from_iter(api::cell::VOLUMES.select(store, |row| Some((row.id, row.value.host)))?);
    for claim in api::cell::CLAIMS.select(store, |row| Some(row.value))?.iter().filter(|claim| claim.stop.is_none()) {
        for mount in &claim.spec.volumes {
            let home = homes.get(mount.volume.as_str());
            ensure!(
                home == Some(&claim.host),
                "job {} is on {}, and {} on {home:?}",
                claim.job,
                claim.host,
                mount.volume
            );
        }
    }
    Ok(())
}
