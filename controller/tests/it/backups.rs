//! Backups: their content, detection of damage, and restores.

use std::io::{Cursor, Read as _};

use api::backup::BackupIndex;
use api::controller::{self as endpoints, BackupLine, BackupObject, BackupStatus, ClusterBackup};
use http1::Method;
use rpc::CallError;
use rpc::client::{Body, Response};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512};
use testkit::wait_until;
use types::access::Role;
use types::app::Release;
use types::{Code, Fault};

use crate::images::Gallery;
use crate::people::{self, ORIGIN};
use crate::permissions::{KEY, outside, token};
use crate::world::cli::has;
use crate::world::{LIMIT, World, digest, refusal};

pub(crate) fn ask(world: &World, method: Method, path: &str, body: Value) -> Value {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    let answer = world.client.request(&method, path, &headers, Body::Bytes(body.to_string().as_bytes()));
    serde_json::from_reader(answer.unwrap()).unwrap()
}

fn get(world: &World, path: &str) -> Value {
    ask(world, Method::Get, path, Value::Null)
}

fn release(cluster: &Gallery, slug: &str, env: Value) -> Release {
    let artifact = json!({ "type": "slug", "layers": [digest('a'), cluster.store(slug)] });
    let artifact = ask(&cluster.world, Method::Post, "/artifacts", artifact);
    let new = json!({ "app_id": "blog", "artifacts": [artifact["id"]], "env": env, "processes": { "web": {} } });
    serde_json::from_value(ask(&cluster.world, Method::Post, "/releases", new)).unwrap()
}

/// A cluster with every kind of object, and the current release of its app `blog`.
pub(crate) fn furnished() -> (Gallery, Release) {
    let cluster = Gallery::new();
    let world = &cluster.world;
    world.app("blog");
    world.app("shop");
    let [_, current] = ["first slug", "second slug"].map(|slug| {
        let release = release(&cluster, slug, json!({ "TOKEN": "s3cret" }));
        world.ended(&world.deploy("blog", &release).unwrap());
        release
    });
    world.scale("blog", &current, &[("web", 2)]);
    world.wait_up("blog", &current, 2);
    cluster.create("idle:1", &[cluster.store("an image")], &[]).unwrap();
    ask(world, Method::Put, "/keep", json!({ "releases": 77 }));
    ask(world, Method::Put, "/host-timeout", json!({ "timeout_s": 20 }));
    ask(world, Method::Put, "/apps/blog/host-timeout", json!({ "timeout_s": 90, "process_type": "web" }));
    ask(world, Method::Put, "/apps/blog/links", json!(["shop"]));
    ask(world, Method::Put, "/network", json!({ "deny": ["private"], "allow": ["10.0.0.5"] }));
    ask(world, Method::Put, "/apps/blog/network", json!({ "host_ports": ["5432"] }));
    let (cert, key) = crate::routes::certificate("www.example.com", os::clock::wall());
    ask(
        world,
        Method::Post,
        "/apps/blog/routes",
        json!({ "domain": "www.example.com", "certificate": { "cert": cert, "key": key } }),
    );
    ask(world, Method::Post, "/apps/blog/routes", json!({ "type": "tcp", "port": 3007, "policy": { "rate": 5 } }));
    ask(
        world,
        Method::Put,
        "/apps/blog/tasks/report",
        json!({ "args": ["true"], "schedule": "0 3 1 1 *", "parts": 3 }),
    );
    ask(world, Method::Post, "/providers", json!({ "name": "pg", "url": "http://shop-web.internal/databases" }));
    let resource = json!({ "external_id": "db1", "env": { "PASSWORD": "s3cret" }, "apps": ["blog"] });
    ask(world, Method::Put, "/providers/pg/resources/r1", resource);
    ask(world, Method::Post, "/sinks", json!({ "config": { "url": "syslog://127.0.0.1:514", "template": "s3cret" } }));
    ask(world, Method::Post, "/keys", json!({ "key": KEY }));
    ask(
        world,
        Method::Put,
        "/apps/blog/connection",
        json!({ "url": "git@example.test:team/blog.git", "token": "s3cret" }),
    );
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({ "source": "shop", "inherit": ["TOKEN"] }));
    (cluster, current)
}

pub(crate) fn download(world: &World) -> Response {
    world.client.request(&Method::Get, "/backup", &[], Body::None).unwrap()
}

fn record(world: &World) -> ClusterBackup {
    serde_json::from_value(get(world, "/backup")).unwrap()
}

pub(crate) struct Backup {
    bytes: Vec<u8>,
    pub(crate) index: BackupIndex,
    pub(crate) objects: Vec<BackupObject>,
}

impl Backup {
    pub(crate) fn read(mut answer: Response) -> Backup {
        let mut bytes = Vec::new();
        answer.read_to_end(&mut bytes).unwrap();
        let index = BackupIndex::verify(&mut bytes.as_slice(), &mut |_| {}).unwrap();
        let objects = index.objects.iter().map(|part| part.object(Cursor::new(&bytes)).unwrap()).collect();
        Backup { bytes, index, objects }
    }

    /// Begin or continue a restore with these objects; gives the warnings.
    fn send(&self, to: &Gallery, objects: &[BackupObject]) -> Result<Vec<String>, CallError> {
        to.world.client.call(&endpoints::RESTORE_BEGIN, &[], &self.index.head)?;
        for (digest, part) in &self.index.layers {
            to.blobs.put(digest, &mut part.open(Cursor::new(&self.bytes)).unwrap())?;
        }
        let send = |object| to.world.client.call(&endpoints::RESTORE_OBJECT, &[&self.index.head.id], object);
        objects.iter().filter_map(|object| send(object).map(|restored| restored.warning).transpose()).collect()
    }

    pub(crate) fn restore(&self, to: &Gallery) -> Vec<String> {
        let warnings = self.send(to, &self.objects).unwrap();
        to.world.client.call(&endpoints::RESTORE_END, &[&self.index.head.id], &()).unwrap();
        warnings
    }
}

#[test]
fn restore_that_is_interrupted_after_each_object_gives_the_same_cluster() {
    let ((old, current), new) = (furnished(), Gallery::new());
    let secret = token(&old.world, "reader", Role::AppRead, &["blog"]);
    let backup = Backup::read(download(&old.world));
    let told = record(&old.world);
    assert_eq!((told.status, told.size), (BackupStatus::Complete, Some(backup.bytes.len() as u64)));
    assert_eq!(told.sha512.unwrap(), data_encoding::HEXLOWER.encode(&Sha512::digest(&backup.bytes)));
    assert_eq!(get(&old.world, "/audit")[0]["request"], "GET /backup");
    assert_eq!(backup.index.layers.len(), 3);

    for count in 0..=backup.objects.len() {
        backup.send(&new, &backup.objects[..count]).unwrap();
    }
    assert!(backup.restore(&new).is_empty());
    new.world.wait_up("blog", &current, 2);
    let of_blog = [
        "release",
        "releases",
        "variables",
        "deployments",
        "links",
        "host-timeout",
        "network",
        "tasks",
        "connection",
        "previews",
    ]
    .map(|what| format!("/apps/blog/{what}"));
    let of_all = ["/apps", "/routes", "/providers", "/resources", "/sinks", "/keys", "/tokens", "/keep", "/network"];
    for path in of_blog.iter().map(String::as_str).chain(of_all) {
        assert_eq!(get(&new.world, path), get(&old.world, path), "{path}");
    }
    assert_eq!(get(&new.world, "/images")[0]["image"]["name"], "idle:1");
    assert_eq!(outside(new.world.dir.path(), &secret).call(&endpoints::APPS, &[], &()).unwrap().len(), 1);
    for row in ["objects/", "cell/"].into_iter().flat_map(|prefix| new.world.store.scan(prefix).map(Result::unwrap)) {
        assert!(!String::from_utf8_lossy(&row.value).contains("s3cret"), "{} is not sealed", row.key);
    }
    assert_eq!(release(&new, "third slug", json!({})).version, 3);
    // What is deleted from now on stays deleted.
    assert_eq!(refusal(backup.send(&new, &backup.objects)).code, Code::NotFound);
}

#[test]
fn restore_with_a_token_brings_back_users_logins_protection_and_the_github_app() {
    let ((old, _), new) = (furnished(), Gallery::new());
    [&old, &new].into_iter().for_each(|cluster| crate::sessions::install(&cluster.world));
    let [kim, lee] = ["kim", "lee"].map(|name| people::join(&old.world, name, Role::AppAdmin, &["blog"]));
    let secrets = [&kim, &lee].map(|person| {
        let new = json!({ "name": "script", "role": "app-admin", "apps": ["blog"] });
        let made = people::send(&person.browser, "POST /tokens", &new).unwrap();
        serde_json::from_str::<endpoints::MadeToken>(&made).unwrap().secret
    });
    let unused = people::invite(&old.world.client, "max", Role::AppRead, &[]).unwrap();
    ask(&old.world, Method::Delete, "/users/lee", Value::Null);
    ask(
        &old.world,
        Method::Post,
        "/apps/blog/routes",
        json!({ "domain": "tools.example.com", "policy": { "login": true } }),
    );
    ask(&old.world, Method::Put, "/apps/blog/protection", json!({ "protected": true }));
    let github = json!({
        "app": { "id": 7, "name": "ours", "server": "https://github.example.test", "install_url": "", "has_webhook": true, "created_by": "root" },
        "ca": "", "private_key": "s3cret key", "webhook_secret": "s3cret word",
    });
    let github: endpoints::GithubAppRecord = serde_json::from_value(github).unwrap();
    api::objects::GITHUB_APP.put(&old.world.store, &[api::objects::LATEST], &github, None).unwrap();
    let backup = Backup::read(download(&old.world));

    // The steps of the CLI. It repeats them after a lost connection, when the app is already protected.
    let admin = outside(new.world.dir.path(), &token(&new.world, "restorer", Role::ClusterAdmin, &[]));
    let id = [backup.index.head.id.as_str()];
    backup.send(&new, &[]).unwrap();
    for _ in 0..2 {
        admin.call(&endpoints::RESTORE_BEGIN, &[], &backup.index.head).unwrap();
        for (number, object) in backup.objects.iter().enumerate() {
            admin.call_query(&endpoints::RESTORE_OBJECT, &id, &[("stage", &number.to_string())], object).unwrap();
        }
        let staged = backup.objects.len().to_string();
        assert_eq!(
            admin.call_query(&endpoints::RESTORE_END, &id, &[("staged", &staged)], &()).unwrap().warnings,
            [""; 0]
        );
    }
    let user = backup.objects.iter().find(|object| matches!(object, BackupObject::User(_))).unwrap();
    let planted = admin.call_query(&endpoints::RESTORE_OBJECT, &id, &[("partial", "1")], user);
    assert_eq!(refusal(planted).fault(), Fault::ConfirmationRequired);

    let world = &new.world;
    for path in ["/users", "/apps/blog", "/apps/blog/routes"] {
        assert_eq!(get(world, path), get(&old.world, path), "{path}");
    }
    assert_eq!(secrets.map(|secret| crate::sessions::works(&outside(world.dir.path(), &secret))), [true, false]);
    assert!(people::sign_in(world, &lee.passkey.answer(world, ORIGIN)).is_err());
    let browser = people::sign_in(world, &kim.passkey.answer(world, ORIGIN)).unwrap();
    let login = endpoints::NewAppLogin { url: "https://tools.example.com/".into(), nonce_digest: "n".into() };
    browser.call(&endpoints::APP_LOGIN_CREATE, &[], &login).unwrap();
    let app_row = || api::dashboard::LOGINS.get(&world.store, &["apps", world.app_id("blog").as_str()]).unwrap();
    assert!(app_row().is_some(), "routers would admit nobody");
    assert!(people::accept(world, &unused).is_ok());
    assert_eq!(
        people::send(&admin, "DELETE /apps/blog", &Value::Null).unwrap_err().fault(),
        Fault::ConfirmationRequired
    );

    let sealed = api::objects::GITHUB_APP.get(&world.store, &[api::objects::LATEST]).unwrap().unwrap().value;
    assert!(!sealed.private_key.0.contains("s3cret") && !sealed.webhook_secret.0.contains("s3cret"));
    assert!(Backup::read(download(world)).objects.contains(&BackupObject::GithubApp(Box::new(github))));
}

#[test]
fn backup_has_neither_later_changes_nor_half_a_deployment() {
    let ((old, current), new) = (furnished(), Gallery::new());
    // More than a socket holds: the controller cannot get past these releases before the client reads.
    let large = "x".repeat(60_000);
    for _ in 0..6 {
        release(&old, "large", json!({ "A": large, "B": large }));
    }
    old.world.deploy("blog", &release(&old, "stuck", json!({ "BEHAVE": "never" }))).unwrap();
    wait_until("jobs of both releases", LIMIT, || (old.world.jobs("blog").len() > 2).then_some(()));
    let routes = get(&old.world, "/routes");
    // It is in no backup.
    ask(&old.world, Method::Post, "/apps/blog/previews", json!({ "branch": "fix" }));

    drop(download(&old.world));
    wait_until("the abandoned backup fails", LIMIT, || {
        (record(&old.world).status == BackupStatus::Error).then_some(())
    });
    let answer = download(&old.world);
    old.world.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap();
    token(&old.world, "late", Role::AppRead, &[]);
    assert_eq!(record(&old.world).status, BackupStatus::Running);
    Backup::read(answer).restore(&new);
    new.world.wait_up("blog", &current, 2);
    assert_eq!(get(&new.world, "/apps/blog/formations").as_array().unwrap().len(), 1);
    assert_eq!((get(&new.world, "/routes"), get(&new.world, "/tokens")), (routes, json!([])));
}

#[test]
fn restore_refuses_an_app_that_is_in_the_trash_until_it_is_purged() {
    let (old, _) = furnished();
    let client = &old.world.client;
    let backup = Backup::read(download(&old.world));
    let id = old.world.app_id("blog");
    let apps = client.call_query(&endpoints::APPS, &[], &[("system", "none")], &()).unwrap();
    let deleted = apps.iter().map(|app| client.call(&endpoints::APP_DELETE, &[app.id.as_str()], &()).unwrap().id);
    let deleted = Vec::from_iter(deleted);
    let refused = refusal(backup.send(&old, &backup.objects));
    assert!(refused.message.contains("is in the trash") && refused.advice().contains("trash purge"), "{refused:?}");
    let is_stopped = || api::cell::CLAIMS.select(&old.world.store, Some).unwrap().is_empty().then_some(());
    wait_until("the jobs stop", LIMIT, is_stopped);
    deleted.iter().for_each(|id| drop(client.call(&endpoints::TRASH_PURGE, &[id], &()).unwrap()));
    backup.send(&old, &backup.objects).unwrap();
    assert_eq!(old.world.app_id("blog"), id);
}

#[test]
fn restore_refuses_what_is_somebody_elses_and_what_the_api_refuses() {
    let ((old, _), new) = (furnished(), Gallery::new());
    let backup = Backup::read(download(&old.world));
    assert_eq!(refusal(backup.send(&old, &[])).fault, Some(Fault::ClusterNotEmpty));
    let brief = json!({ "name": "brief", "role": "cluster-admin", "expires_in_s": 600 });
    let brief = ask(&new.world, Method::Post, "/tokens", brief);
    let brief = outside(new.world.dir.path(), brief["secret"].as_str().unwrap());
    assert_eq!(refusal(brief.call(&endpoints::RESTORE_BEGIN, &[], &backup.index.head)).code, Code::Forbidden);

    backup.send(&new, &[]).unwrap();
    let other = new.world.app("shop");
    assert_eq!(refusal(backup.send(&new, &backup.objects)).fault, Some(Fault::NameTaken));
    assert_eq!(new.world.app_id("shop"), other.id);
    new.world.client.call(&endpoints::APP_DELETE, &["shop"], &()).unwrap();

    let edits = [
        ("/app/meta", json!({ "slipway-system-app": "true" })),
        ("/release/processes/web/host_network", json!(true)),
        ("/release/env/TOKEN", json!("\0sealed.elsewhere")),
        ("/release/version", json!(u64::MAX)),
        ("/deployment/status", json!("running")),
        ("/route/service", json!("controller")),
        ("/provider/url", json!("http://127.0.0.1/")),
        ("/key/public", json!(format!("command=\"sh\" {KEY}"))),
        ("/formation/processes/web", json!(1_000_000)),
        ("/task/task/parts", json!(0)),
    ];
    for (field, value) in edits {
        let at = backup.objects.iter().rposition(|object| json!(object).pointer(field).is_some()).unwrap();
        backup.send(&new, &backup.objects[..at]).unwrap();
        let mut edited = json!(backup.objects[at]);
        *edited.pointer_mut(field).unwrap() = value;
        let error = refusal(backup.send(&new, &[serde_json::from_value(edited).unwrap()]));
        assert_eq!(error.code, Code::Validation, "{field}: {error}");
    }
}

#[test]
fn routes_are_added_once_below_a_domain_that_lies_below_the_old_one() {
    let (old, new) = (World::new(), Gallery::new());
    old.app("blog");
    ask(&new.world, Method::Put, "/domain", json!({ "domain": "new.example.org" }));
    Backup::read(download(&old)).restore(&new);
    let domains = || {
        let routes = new.world.client.call(&endpoints::ALL_ROUTES, &[], &()).unwrap();
        routes.into_iter().map(|route| route.domain).collect::<Vec<_>>()
    };
    assert_eq!(domains(), ["blog.example.org", "blog.new.example.org"]);
    ask(&new.world, Method::Put, "/domain", json!({ "domain": "new.example.org" }));
    assert_eq!(domains(), ["blog.example.org", "blog.new.example.org"]);
}

#[test]
fn lost_key_is_told_at_the_restore_and_lost_layer_fails_the_backup() {
    let ((old, _), new) = (furnished(), Gallery::new());
    std::fs::write(old.world.dir.path().join("ring"), crate::keyring::ring(new.world.dir.path()).text()).unwrap();
    let warnings = Backup::read(download(&old.world)).restore(&new);
    assert!(warnings.len() == 4 && warnings[2].contains("blog was not started"), "{warnings:?}");
    assert!(warnings[0].contains("certificate") && warnings[0].contains("was lost"), "{warnings:?}");
    assert_eq!(get(&new.world, "/apps/blog/formations"), json!([]));

    old.blobs.delete(&old.store("first slug"), None).unwrap();
    let mut bytes = Vec::new();
    assert!(download(&old.world).read_to_end(&mut bytes).is_err());
    assert!(BackupIndex::verify(&mut bytes.as_slice(), &mut |_| {}).is_err());
    let told = record(&old.world);
    assert!(told.status == BackupStatus::Error && told.error.unwrap().contains("of blog v1"));
}

#[test]
fn fuzz_backup() {
    let cluster = Gallery::new();
    cluster.world.app("blog");
    release(&cluster, "the slug", json!({ "TOKEN": "s3cret" }));
    let whole = Backup::read(download(&cluster.world)).bytes;
    let verify = |mut bytes: &[u8]| BackupIndex::verify(&mut bytes, &mut |_| {}).map_err(|error| error.fault);
    // Only zeros follow the checksum.
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
    for length in (0..end).step_by(64).chain([end]) {
        assert_eq!(verify(&whole[..length]), Err(Some(Fault::BackupDamaged)), "cut off after {length}");
    }
    for at in (0..end).step_by(512) {
        assert!(verify(&[&whole[..at], &whole[at + 1024..]].concat()).is_err(), "without two blocks at {at}");
    }
    let mut rng = stdx::Rng::new(7);
    for at in (0..=end).filter(|at| whole[*at] != 0) {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << rng.below(4);
        assert!(verify(&bytes).is_err(), "byte {at} changed");
    }
}

/// The digests of a backup's histories, and the apps of the releases that it has sent.
fn histories(world: &World, known: &[String]) -> (Vec<String>, Vec<String>) {
    let mut digests = Vec::new();
    let mut senders = Vec::new();
    for line in world.client.lines(&endpoints::BACKUP_LINES, &[], &[], &known.to_vec()).unwrap() {
        match line.unwrap() {
            BackupLine::History(digest) => digests.push(digest),
            BackupLine::Object(object) => {
                if let BackupObject::Release(release) = *object {
                    senders.push(release.app_id.to_string());
                }
            }
        }
    }
    (digests, senders)
}

#[test]
fn history_is_sent_again_only_for_an_app_whose_releases_or_deployments_have_changed() {
    let world = World::new();
    let [blog, shop] = ["blog", "shop"].map(|name| world.app(name).id.to_string());
    world.release("shop", &["web"], &[]);
    let unused = world.release("blog", &["web"], &[("KEY", "leaked")]);
    let (mut known, sent) = histories(&world, &[]);
    assert_eq!(sent, [blog.clone(), shop]);
    assert_eq!(histories(&world, &known), (known.clone(), Vec::new()));
    let mut assert_only_blog_is_sent = |releases: usize| {
        let (digests, sent) = histories(&world, &known);
        assert_eq!(sent, vec![blog.clone(); releases]);
        known = digests;
    };
    let next = world.release("blog", &["web"], &[]);
    assert_only_blog_is_sent(2);
    world.ended(&world.deploy("blog", &next).unwrap());
    assert_only_blog_is_sent(2);
    world.client.call(&endpoints::RELEASE_DELETE, &["blog", unused.id.as_str()], &()).unwrap();
    assert_only_blog_is_sent(1);
}

#[test]
fn restore_of_an_app_to_a_time_warns_that_it_keeps_running() {
    let world = World::new();
    world.app("blog");
    // Backups are off, so each restore is refused after its warnings.
    let restore =
        |app: &str| world.cli().fails(&format!("backups restore --at 2020-01-01T00:00:00Z --yes --app {app}"));
    has(&restore("blog"), &["warning: this does not stop blog", "slipway scale --app blog"]);
    assert!(!restore("deleted").contains("does not stop"));
}
