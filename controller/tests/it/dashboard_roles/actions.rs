//! The role of each action. They run in this order, since earlier ones create the objects of later ones.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Arc;

use api::controller as endpoints;
use serde_json::json;
use testkit::wait_until;
use types::access::Role::{self, AppAdmin, AppDeploy, AppRead, ClusterAdmin};
use types::app::DeploymentStatus;

use super::fixture::{BUILD, Fixture, GIT_URL, IMAGE, Tester, settle};
use super::{declared, matches};
use crate::world::LIMIT;
use crate::world::dashboard::{field, quoted};

/// The actions that need a person or another site, and that no token can do. `people.js` and `github.js` in `testbed/browser` do them.
const NEED_MORE: [&str; 8] = [
    "/account/provider/link",
    "/account/passkeys/start",
    "/account/passkeys/add",
    "/account/passkeys/:passkey/remove",
    "/device/approve",
    "/confirm/:confirmation/approve",
    "/github/create",
    "/github/remove",
];

/// The ends of the paths of actions that change nothing and read no variable.
const NOT_AUDITED: [&str; 3] = ["/preview", "/secret", "/template"];

type Fields<'a> = &'a [(&'a str, &'a str)];

struct Trial<'a> {
    fixture: &'a Fixture,
    /// The targets of the pages' forms, each with a role that is offered it.
    offered: Vec<(String, Role)>,
    /// The patterns of the actions that are not tried yet.
    left: BTreeSet<&'static str>,
    faults: Cell<u32>,
}

impl Trial<'_> {
    /// Try an action that must succeed for `needed`.
    fn works(&mut self, needed: Role, path: &str, fields: Fields<'_>) {
        self.attempt(needed, path, fields, None);
    }

    /// Try an action that is permitted to `needed`, and then fails with `message`.
    fn fails(&mut self, needed: Role, path: &str, fields: Fields<'_>, message: &str) {
        self.attempt(needed, path, fields, Some(message));
    }

    fn attempt(&mut self, needed: Role, path: &str, fields: Fields<'_>, failure: Option<&str>) {
        let Fixture { owners, others, .. } = self.fixture;
        settle(self.fixture.world(), "blog");
        let pattern = self.left.iter().copied().find(|pattern| matches(pattern, path));
        let pattern = pattern.unwrap_or_else(|| panic!("{path} is no action, or was tried before"));
        self.left.remove(pattern);
        for (form, role) in &self.offered {
            // Everybody may end their own session.
            let is_too_low = *role < needed && !form.starts_with("/sessions/");
            if is_too_low && matches(pattern, form) {
                self.fault(&format!("{form} is offered to {role}"));
            }
        }

        let (before, owner) = (self.last_entry(), self.fixture.owner(needed));
        let refused = Vec::from_iter(owners.iter().filter(|tester| tester.role < needed).chain(others));
        for tester in &refused {
            let outcome = tester.browser.post(path, fields);
            if ![403, 404].contains(&outcome.status) {
                self.fault(&format!("{path} as {}: {outcome:?}", tester.name));
            }
        }
        if fields.iter().any(|(name, _)| *name == "confirm") {
            let wrong = |&(name, value)| (name, if name == "confirm" { "other" } else { value });
            let outcome = owner.browser.post(path, &Vec::from_iter(fields.iter().map(wrong)));
            if outcome.status != 400 {
                self.fault(&format!("{path} without its name: {outcome:?}"));
            }
        }
        if self.has_changes(&refused, before) {
            self.fault(&format!("a refused {path} changed something"));
        }

        let error = owner.browser.post(path, fields).error;
        match (&error, failure) {
            (Some(error), Some(message)) if error.contains(message) => {}
            (None, None) if NOT_AUDITED.iter().any(|end| path.ends_with(end)) || self.has_changes(&[owner], before) => {
            }
            (None, None) => self.fault(&format!("{path} is not in the audit log")),
            _ => self.fault(&format!("{path} as {needed}: expected the error {failure:?}, got {error:?}")),
        }
        for tester in owners.iter().filter(|tester| tester.role > needed) {
            // The work is done, so it may conflict or find no object.
            let outcome = tester.browser.post(path, fields);
            if [401, 403, 500].contains(&outcome.status) {
                self.fault(&format!("{path} as {}: {outcome:?}", tester.name));
            }
        }
    }

    /// Note a fault and go on. It is printed at once, because it may make a later step panic.
    #[expect(clippy::print_stdout, reason = "a failed test shows all faults")]
    fn fault(&self, text: &str) {
        println!("{text}");
        self.faults.set(self.faults.get() + 1);
    }

    fn newest_entries(&self, count: &str) -> Vec<endpoints::AuditEntry> {
        self.fixture.world().client.call_query(&endpoints::AUDIT, &[], &[("count", count)], &()).unwrap()
    }

    fn last_entry(&self) -> u64 {
        self.newest_entries("1")[0].id
    }

    /// Whether the audit log has a change by one of `testers` after the entry `since`.
    fn has_changes(&self, testers: &[&Tester], since: u64) -> bool {
        let entries = self.newest_entries(&(self.last_entry() - since + 1).to_string());
        let mut changes = entries.iter().filter(|entry| entry.id > since && entry.refused.is_none());
        changes.any(|entry| testers.iter().any(|tester| entry.by.ends_with(&tester.name)))
    }

    /// The target of the form that removes the list item of `page` that has `text`.
    fn target(&self, page: &str, text: &str) -> String {
        let html = self.fixture.root.get(page).body;
        let items = html.split("<li id=").skip(1).map(|rest| rest.split("</li>").next().unwrap());
        let mut forms = items.filter(|item| item.contains(text)).flat_map(|item| quoted(item, " action=\""));
        forms.find(|form| form.ends_with("/remove")).unwrap_or_else(|| panic!("no {text} in:\n{html}")).to_owned()
    }
}

/// Point the cluster at a catalog with the template `notes`.
pub(super) fn serve_catalog(fixture: &Fixture) {
    // The image is pinned, so no registry is asked for its digest.
    let image = format!("example.test/box@sha256:{}", "a".repeat(64));
    let file = format!("services: {{web: {{image: '{image}', environment: [SERVICE_URL_WEB_8080]}}}}");
    let compose = data_encoding::BASE64.encode(file.as_bytes());
    let catalog = json!({ "notes": { "slogan": "Keeps notes", "compose": compose } });
    let service =
        Arc::new(rpc_server::Service::new(Arc::new(catalog)).otherwise(|catalog, _, out| out.json(200, catalog)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, end) = (listener.local_addr().unwrap(), fixture.world().shutdown.clone());
    let serve = move || listener.incoming().flatten().for_each(|stream| service.serve_connection(stream, &end));
    os::thread::spawn("catalog", serve).unwrap();
    fixture.world().cli().ok(&format!("registry catalog http://{address}/catalog.json"));
}

pub(super) fn try_all(fixture: &Fixture, offered: Vec<(String, Role)>) {
    let left = BTreeSet::from_iter(declared(include_str!("../../../../dashboard/src/actions.rs"), "action"));
    let shown = left.iter().filter(|pattern| offered.iter().any(|(form, _)| matches(pattern, form))).count();
    assert!(shown > left.len() / 2, "the pages have forms for only {shown} actions");
    let mut trial = Trial { fixture, offered, left, faults: Cell::new(0) };
    steer_a_deployment(fixture);
    for part in [new_apps, jobs_and_variables, domains, data, sources, cluster, access] {
        part(&mut trial);
    }
    trial.works(AppAdmin, "/apps/blog/protection/on", &[]);
    fixture.world().cli().ok("apps unprotect blog");
    trial.works(AppAdmin, "/apps/blog/delete", &[("confirm", "blog")]);

    assert_eq!(trial.faults.get(), 0, "the faults are listed above");
    assert_eq!(trial.left, NEED_MORE.into(), "these actions are not tested");
    for pattern in NEED_MORE {
        for tester in &fixture.owners {
            let outcome = tester.browser.post(&pattern.replace(':', ""), &[("code", "ABCD-EFGH-2345")]);
            assert!(outcome.error.is_some(), "{pattern} as {}", tester.name);
        }
    }
}

/// The actions on a deployment in progress, which has ended by its turn in the table.
fn steer_a_deployment(fixture: &Fixture) {
    let (world, tester) = (fixture.world(), fixture.owner(AppDeploy));
    world.cli().app("blog").sh("slipway restart; slipway rollback --settle 10m --no-wait").ok();
    let newest = || world.client.call(&endpoints::DEPLOYMENTS, &["blog"], &()).unwrap().remove(0);
    let path = format!("/apps/blog/deployments/{}", newest().id);
    tester.browser.act(&format!("{path}/pause"), &[]);
    assert!(json!(newest())["progress"]["paused_by"].as_str().unwrap().contains(&tester.name));
    tester.browser.act(&format!("{path}/resume"), &[]);
    assert_eq!(json!(newest())["progress"]["paused_by"].as_str().unwrap_or_default(), "");
    tester.browser.act(&format!("{path}/abort"), &[]);
    assert_eq!(world.ended(&newest()).status, DeploymentStatus::Failed);
}

fn new_apps(trial: &mut Trial<'_>) {
    trial.works(ClusterAdmin, "/new/empty", &[("name", "empty")]);
    trial.fails(ClusterAdmin, "/new/git", &[("name", "blog"), ("url", GIT_URL)], "is taken");
    trial.fails(ClusterAdmin, "/new/repository", &[("name", "blog"), ("url", GIT_URL)], "is taken");
    trial.works(ClusterAdmin, "/new/template", &[("name", "mine"), ("template", "notes")]);
    trial.fails(ClusterAdmin, "/new/image", &[("name", "blog"), ("image", IMAGE)], "is taken");
    trial.works(ClusterAdmin, "/new/compose", &[("name", "composed"), ("file", "services: {web: {image: 'box:1'}}")]);
    trial.fails(AppDeploy, "/apps/blog/project/apply", &[], "project");
    trial.fails(AppDeploy, "/apps/blog/revisions/1/rollback", &[], "project");
    let (cli, root) = (trial.fixture.world().cli(), &trial.fixture.root);
    cli.write("compose.yaml", "services: {web: {image: 'box:1', environment: {COLOUR: blue}}}");
    cli.ok("project up -p composed");
    cli.ok("env set COLOUR=green --app composed-web");
    assert!(root.get("/apps/composed-web/project").body.contains("Apply and deploy"));
    root.act("/apps/composed-web/project/apply", &[]);
    assert_eq!(cli.ok("env get COLOUR --app composed-web").trim(), "blue");
    root.act("/apps/composed-web/revisions/1/rollback", &[]);
    let page = root.get("/apps/composed-web/project").body;
    assert!(page.contains("Rollback to revision 1") && !page.contains("Apply and deploy"), "{page}");
}

fn jobs_and_variables(trial: &mut Trial<'_>) {
    let world = trial.fixture.world();
    trial.works(AppDeploy, "/apps/blog/scale/web", &[("count", "2")]);
    trial.works(AppDeploy, "/apps/blog/processes/web", &[("memory", "200M")]);
    trial.works(AppDeploy, "/apps/blog/restart", &[]);
    let deployment = world.client.call(&endpoints::DEPLOYMENTS, &["blog"], &()).unwrap().remove(0).id;
    trial.fails(AppDeploy, &format!("/apps/blog/deployments/{deployment}/pause"), &[], "ended");
    let job = world.jobs("blog").into_iter().find(|job| job.state == "up").unwrap().uuid;
    trial.works(AppDeploy, &format!("/apps/blog/jobs/{job:.8}/stop"), &[]);

    let variable = [("name", "ROLE"), ("value", "1")];
    trial.works(AppDeploy, "/apps/blog/config/preview", &variable);
    let form = trial.fixture.root.act("/apps/blog/config/preview", &variable);
    trial.works(AppDeploy, "/apps/blog/config/apply", &[variable[0], variable[1], ("base", field(&form, "base"))]);
    trial.works(AppDeploy, "/apps/blog/config/reveal", &variable);
    trial.works(AppDeploy, "/apps/blog/config/unset", &[variable[0], ("confirm", "ROLE")]);
    trial.works(AppDeploy, "/apps/blog/tasks/report/run", &[]);
    trial.works(AppDeploy, "/apps/blog/run", &[("command", "true")]);
}

fn domains(trial: &mut Trial<'_>) {
    trial.works(AppAdmin, "/apps/blog/domains/add", &[("domain", "role.example.test")]);
    let remove = trial.target("/apps/blog/domains", "role.example.test");
    trial.works(AppAdmin, &remove.replace("/remove", "/login"), &[("login", "on"), ("exempt", "/up")]);
    trial.works(AppAdmin, &remove, &[("confirm", "role.example.test")]);
    trial.works(
        AppAdmin,
        "/apps/blog/domains/visitors",
        &[("deny", "192.0.2.1"), ("login", "off"), ("old_login", "off")],
    );
    trial.works(AppAdmin, "/apps/blog/maintenance/on", &[]);
}

fn data(trial: &mut Trial<'_>) {
    let Fixture { root, database, .. } = trial.fixture;
    let path = |action: &str| format!("/apps/blog/databases/{database}/{action}");
    trial.fails(AppAdmin, "/apps/blog/databases/add", &[("provider", "postgres"), ("plan", "none")], "plan");
    trial.fails(AppAdmin, &path("report/slow"), &[], "primary");
    trial.fails(AppDeploy, &path("backup"), &[], "primary");
    trial.fails(AppAdmin, &path("restore"), &[("confirm", database), ("time", "2999-01-01T00:00:00Z")], "future");
    assert!(root.act("/apps/blog/releases/v1/rollback", &[]).contains("no working DATABASE"));
    trial.works(AppDeploy, "/apps/blog/releases/v1/rollback", &[("anyway", "1")]);
    trial.works(AppAdmin, &path("remove"), &[("confirm", database)]);
    wait_until("the removal", LIMIT, || {
        trial.fixture.world().client.call(&endpoints::RESOURCES, &["blog"], &()).unwrap().is_empty().then_some(())
    });
    trial.works(AppDeploy, "/apps/blog/volumes/files/snapshot", &[]);
    trial.works(AppAdmin, "/apps/blog/volumes/files/delete", &[("confirm", "files")]);
}

fn sources(trial: &mut Trial<'_>) {
    let Fixture { root, preview, .. } = trial.fixture;
    trial.works(AppDeploy, "/apps/blog/deploy/git", &[("url", GIT_URL)]);
    trial.works(AppDeploy, &format!("/apps/blog/builds/{BUILD}/cancel"), &[]);
    trial.works(AppDeploy, "/apps/blog/rebuild", &[]);
    trial.works(AppAdmin, "/apps/blog/previews/on", &[("max", "3"), ("idle", "5m"), ("password", "on")]);
    trial.works(AppDeploy, &format!("/apps/blog/previews/{preview}/end"), &[("confirm", preview)]);
    trial.works(AppAdmin, "/apps/blog/previews/off", &[("confirm", "blog")]);

    trial.works(AppAdmin, "/apps/blog/repository/connect", &[("url", GIT_URL), ("branch", "missing")]);
    trial.works(AppAdmin, "/apps/blog/repository/secret", &[]);
    trial.fails(AppAdmin, "/apps/blog/repository/webhook", &[], "needs its kind and a token");
    trial.works(AppDeploy, "/apps/blog/repository/sync", &[]);
    trial.works(AppDeploy, "/apps/blog/repository/pause", &[]);
    trial.works(AppDeploy, "/apps/blog/repository/resume", &[]);
    trial.fails(
        AppDeploy,
        "/apps/blog/repository/approve",
        &[("number", "1"), ("commit", &"0".repeat(40))],
        "not found",
    );
    trial.works(AppAdmin, "/apps/blog/repository/disconnect", &[("confirm", "blog")]);

    // These tokens cannot read another app, so the operator makes the promotion.
    trial.fixture.world().serving_app("source", &[]);
    trial.fails(AppDeploy, "/apps/blog/promote/compare", &[("from", "source")], "not found");
    let form = root.act("/apps/blog/promote/compare", &[("from", "source")]);
    let fields = [("from", "source"), ("release", field(&form, "release"))];
    root.act("/apps/blog/promote/apply", &fields);
    trial.fails(AppDeploy, "/apps/blog/promote/apply", &fields, "not found");
    trial.works(AppDeploy, "/apps/blog/deploy/image", &[("image", IMAGE)]);
}

fn cluster(trial: &mut Trial<'_>) {
    trial.works(ClusterAdmin, "/hosts/invite", &[]);
    trial.works(ClusterAdmin, "/hosts/h1/drain", &[("confirm", "h1")]);
    trial.works(ClusterAdmin, "/hosts/h1/undrain", &[]);
    trial.works(ClusterAdmin, "/updates/settings", &[("window", "Sun 03:00"), ("downtime", "off")]);
    // An update waits for an upgrade, and so is still running when it is cancelled.
    let store = &trial.fixture.world().store;
    api::upgrade::LOCK.put(store, &[api::objects::LATEST], &crate::host::HOST.parse().unwrap(), None).unwrap();
    crate::stack_updates::pushed_app(trial.fixture.world(), "outdated");
    crate::stack_updates::plant_fix(trial.fixture.world(), "good");
    trial.works(ClusterAdmin, "/updates/start", &[]);
    trial.works(ClusterAdmin, "/updates/cancel", &[]);
    trial.fails(ClusterAdmin, "/backups/create", &[], "backups setup");
    trial.works(
        AppAdmin,
        "/alerts/add",
        &[("kind", "slack"), ("url", "https://role.example.test/in"), ("app", "blog")],
    );
    let remove = trial.target("/alerts", "role.example.test");
    trial.works(AppAdmin, &remove.replace("/remove", "/test"), &[]);
    trial.works(AppAdmin, &remove, &[("confirm", remove.split('/').nth(2).unwrap())]);
}

fn access(trial: &mut Trial<'_>) {
    let world = trial.fixture.world();
    trial.works(ClusterAdmin, "/people/invite", &[("name", "lee"), ("role", "app-read"), ("apps", "shop-web")]);
    trial.works(AppAdmin, "/people/lee/grant", &[("role", "app-deploy"), ("apps", "blog")]);
    trial.works(AppAdmin, "/people/lee/revoke", &[("apps", "blog")]);
    crate::people::join(world, "lee", AppRead, &["blog"]);
    let passkey = world.client.call(&api::controller::USER, &["lee"], &()).unwrap().user.passkeys.remove(0).id;
    trial.works(ClusterAdmin, &format!("/people/lee/sign-ins/{passkey}/remove"), &[]);
    trial.works(ClusterAdmin, "/people/lee/remove", &[("confirm", "lee")]);
    trial.works(AppRead, "/access/tokens/add", &[("name", "role-token"), ("role", "app-read"), ("apps", "blog")]);
    trial.works(AppRead, &trial.target("/access", "role-token"), &[("confirm", "role-token")]);
    let key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA{:042} role-key", 1);
    trial.works(AppRead, "/access/keys/add", &[("key", &key), ("role", "app-read"), ("apps", "blog")]);
    trial.works(AppRead, &trial.target("/access", "role-key"), &[("confirm", "role-key")]);

    trial.fixture.dashboard.sign_in(&crate::permissions::token(world, "visitor", ClusterAdmin, &[]));
    let sessions = world.client.call(&endpoints::SESSIONS, &[], &()).unwrap();
    let session = sessions.iter().find(|session| session.name.ends_with("visitor")).unwrap();
    trial.works(ClusterAdmin, &format!("/sessions/{}/revoke", session.id), &[]);
}
