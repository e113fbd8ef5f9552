//! The certificates of previews, their idle time, and the job that scrubs their data.

use api::controller::{self as endpoints, NewPreview, PreviewSettingsChange, PreviewSummary};
use http1::Method;
use serde_json::json;
use store_client::table::{RowChange, TableEvent};
use testkit::wait_until;
use types::Fault;
use types::app::{App, Deployment, Release};
use types::cell::OneOff;
use types::preview::PreviewPhase;
use types::route::Route;

use crate::backups::ask;
use crate::images::Gallery;
use crate::world::cli::has;
use crate::world::{LIMIT, World, digest, refusal};

fn route_of_preview(world: &World, branch: &str) -> Route {
    let new = NewPreview { branch: branch.to_owned(), ..NewPreview::default() };
    let app = world.client.call(&endpoints::PREVIEW_CREATE, &["blog"], &new).unwrap();
    world.client.call(&endpoints::ROUTES, &[app.id.as_str()], &()).unwrap().remove(0)
}

/// A new preview, once its preparation has succeeded or failed.
pub(crate) fn prepared(world: &World, parent: &str, branch: &str, pull_request: Option<u64>) -> App {
    let new = NewPreview { branch: branch.to_owned(), pull_request, ..NewPreview::default() };
    let id = world.client.call(&endpoints::PREVIEW_CREATE, &[parent], &new).unwrap().id;
    wait_until("the preview", LIMIT, || {
        let app = world.client.call(&endpoints::APP, &[id.as_str()], &()).unwrap();
        (app.preview.as_ref()?.phase != PreviewPhase::Preparing).then_some(app)
    })
}

/// The first job that `action` requests. Such a job ends at once and its request is deleted, so polling would miss it.
fn next_one_off(world: &World, action: impl FnOnce()) -> OneOff {
    let mut events = api::cell::ONEOFFS.watch(&world.store, &[], &world.shutdown);
    assert!(matches!(events.next(), Some(TableEvent::Reset { rows, .. }) if rows.is_empty()));
    action();
    let first_request = move || {
        events.find_map(|event| match event {
            TableEvent::Reset { rows, .. } => rows.into_values().next(),
            TableEvent::Changes { changes, .. } => changes.into_iter().find_map(|change| match change {
                RowChange::Put(row) => Some(row),
                RowChange::Deleted { .. } => None,
            }),
        })
    };
    let watcher = os::thread::spawn("watch", first_request).unwrap();
    wait_until("a one-off job", LIMIT, || watcher.is_finished().then_some(()));
    watcher.join().unwrap().unwrap().value
}

#[test]
fn preview_uses_the_wildcard_certificate_of_its_parent() {
    let world = &World::new();
    world.app("blog");
    let (cert, key) = crate::routes::certificate("*.try.example.com", os::clock::wall());
    let certificate = json!({ "cert": cert, "key": key });
    ask(world, Method::Post, "/apps/blog/routes", json!({ "domain": "*.try.example.com", "certificate": certificate }));
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({}));
    assert_eq!(route_of_preview(world, "outside").certificate_of, None);
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({ "domain": "try.example.com", "password": true }));
    let route = route_of_preview(world, "below");
    assert!(route.domain.starts_with("blog-below-") && route.domain.ends_with(".try.example.com"), "{route:?}");
    assert_eq!(
        (route.certificate_of.as_deref(), route.skips_acme, route.policy.https_only),
        (Some("*.try.example.com"), true, true)
    );
}

#[test]
fn scrub_of_another_apps_data_gets_nothing_from_the_parent() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    let [_, source] = ["blog", "live"].map(|app| {
        world.app(app);
        let artifact = ask(world, Method::Post, "/artifacts", json!({ "type": "slug", "layers": [digest('a'), cluster.store(app)] }));
        let env = json!({ "SLIPWAY_LOCALES": "pass", "NODE_OPTIONS": app });
        let new = json!({ "app_id": app, "artifacts": [artifact["id"]], "env": env, "files": { "SLIPWAY_LOCALES": "/app/manage.py" },
            "processes": { "web": {} } });
        let release: Release = serde_json::from_value(ask(world, Method::Post, "/releases", new)).unwrap();
        world.ended(&world.deploy(app, &release).unwrap());
        release
    });
    let settings = json!({ "source": "live", "scrub": "python manage.py anonymize", "inherit": ["NODE_OPTIONS"] });
    ask(world, Method::Put, "/apps/blog/preview-settings", settings);
    let spec = json!(next_one_off(world, || drop(route_of_preview(world, "fix"))).spec).to_string();
    let layers = world.client.call(&endpoints::ARTIFACT, &[source.artifacts[0].as_str()], &()).unwrap().layers;
    assert!(spec.contains("anonymize") && spec.contains(layers[1].as_str()), "{spec}");
    assert!(["NODE_OPTIONS", "SLIPWAY_LOCALES", "/app/manage.py"].iter().all(|word| !spec.contains(word)), "{spec}");
}

/// An end in the future stands for a deployment that has taken longer than the idle time.
#[test]
fn idle_time_counts_from_the_end_of_a_deployment_and_sleep_from_that_of_the_jobs() {
    let world = &World::new();
    world.app("blog");
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({ "idle_s": 30 }));
    let state = |app: &str| world.client.call(&endpoints::APP, &[app], &()).unwrap().preview.unwrap();
    let deploy = |branch: &str, behaviour: &str| {
        let app = prepared(world, "blog", branch, None).id.to_string();
        world.ended(&world.deploy(&app, &world.release(&app, &["web"], &[("BEHAVE", behaviour)])).unwrap())
    };
    let end_at = |deployment: &Deployment, time: &str| {
        let ended = Deployment { finished_at: Some(time.to_owned()), ..deployment.clone() };
        api::objects::DEPLOYMENTS.put(&world.store, &[ended.id.as_str()], &ended, None).unwrap();
    };
    let slow = deploy("slow", "linger");
    end_at(&slow, "2999-01-01T00:00:00Z");
    let quick = deploy("quick", "up");
    wait_until("the later preview's sleep", LIMIT, || {
        state(quick.app.as_str()).sleep.filter(|sleep| sleep.includes_datastores)
    });
    assert!(state(slow.app.as_str()).sleep.is_none());
    end_at(&slow, "2020-01-01T00:00:00Z");
    wait_until("the earlier preview's sleep", LIMIT, || state(slow.app.as_str()).sleep);

    let listed = world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews;
    let shown = |id| listed.iter().find(|one| one.id == id).unwrap().state.as_str();
    assert_eq!([shown(quick.app), shown(slow.app)], ["sleeping", "awake"]);
}

#[test]
fn previews_are_refused_while_a_host_is_too_old() {
    let world = &World::new();
    world.app("blog");
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({}));
    let old = serde_json::from_value(json!({ "host": "old", "run": 1 })).unwrap();
    api::cell::PRESENCE.put(&world.store, &["old"], &old, None).unwrap();
    let new = NewPreview { branch: "fix".to_owned(), ..NewPreview::default() };
    let errors = [
        refusal(world.client.call(&endpoints::PREVIEW_CREATE, &["blog"], &new)),
        refusal(world.client.call(&endpoints::PREVIEW_SETTINGS_SET, &["blog"], &PreviewSettingsChange::default())),
    ];
    assert!(errors.iter().all(|error| error.fault() == Fault::VersionsDiffer && error.message.contains("host old")));
    api::cell::PRESENCE.delete(&world.store, &["old"]).unwrap();
    route_of_preview(world, "fix");
}

#[test]
fn previews_get_twenty_automatic_certificates_a_week() {
    let world = &World::new();
    world.app("blog");
    ask(world, Method::Put, "/acme", json!({ "directory": "https://localhost:1/dir", "agree_terms": true }));
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({ "max": 30 }));
    let skips = Vec::from_iter((0..22).map(|number| route_of_preview(world, &format!("b{number}")).skips_acme));
    assert_eq!(skips, [[false; 20].as_slice(), &[true; 2]].concat());
    let all = world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews;
    let is_noted = |one: &&PreviewSummary| one.preview.notes.iter().any(|note| note.contains("20 automatic ones"));
    assert_eq!(all.iter().filter(is_noted).count(), 2);
}

#[test]
fn promotion_names_the_values_of_the_build_that_differ() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    let deploy = |app: &str, artifact: &serde_json::Value, stage: &str| {
        let url = |name: &str| format!("https://{name}.{stage}.example.com");
        let env = json!({ "VITE_API_URL": url("api"), "CDN": url("cdn"), "MAIL": url("mail"), "VITE_SAME": "1" });
        let new = json!({ "app_id": app, "artifacts": [artifact["id"]], "env": env, "meta": { "git.commit": "a".repeat(40) },
            "processes": { "web": {} } });
        let release: Release = serde_json::from_value(ask(world, Method::Post, "/releases", new)).unwrap();
        world.ended(&world.deploy(app, &release).unwrap());
    };
    let [slug, _] = ["staging", "live"].map(|app| {
        world.app(app);
        let layer = cluster.store(&format!("const CDN = 'https://cdn.{app}.example.com';"));
        let artifact =
            ask(world, Method::Post, "/artifacts", json!({ "type": "slug", "layers": [digest('a'), layer] }));
        deploy(app, &artifact, app);
        artifact
    });
    // The same config afterwards does not change the code.
    deploy("staging", &slug, "live");
    let plan = world.client.call_query(&endpoints::PROMOTION, &["live"], &[("from", "staging")], &()).unwrap();
    assert_eq!(plan.embedded, ["CDN", "VITE_API_URL"]);
    assert!(plan.commit.is_some() && !json!(plan).to_string().contains("example.com"));
}

#[test]
fn failed_scrub_of_a_project_without_a_datastore_says_which_databases_it_reaches() {
    let world = &World::new();
    let project = crate::compose::committed(&crate::compose::image(world), "red");
    crate::compose::up(&world.client, "shop", &project).unwrap();
    world.cli().ok("env set BEHAVE=crash --app shop");
    let settings = json!({ "source": "shop", "service": "web", "scrub": "anonymize", "inherit": ["BEHAVE"] });
    ask(world, Method::Put, "/apps/shop/preview-settings", settings);
    let preview = prepared(world, "shop", "fix", None).preview.unwrap();
    assert_eq!(preview.phase, PreviewPhase::Failed, "{preview:?}");
    has(preview.notes.last().unwrap(), &["the scrub command failed", "are managed ones"]);
}

/// The world has no builder, so the reset fails.
#[test]
fn failed_reset_has_the_repository_of_a_pull_request_polled() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    world.app("blog");
    ask(world, Method::Put, "/apps/blog/connection", json!({ "url": "git@example.test:team/blog.git" }));
    ask(world, Method::Put, "/apps/blog/preview-settings", json!({}));
    let app = prepared(world, "blog", "fix", Some(7)).id.to_string();
    let artifact = json!({ "type": "slug", "layers": [digest('a'), cluster.store("code")] });
    let artifact = ask(world, Method::Post, "/artifacts", artifact);
    let new = json!({ "app_id": app, "artifacts": [artifact["id"]], "meta": { "git.commit": "a".repeat(40) },
        "processes": { "web": {} } });
    let release: Release = serde_json::from_value(ask(world, Method::Post, "/releases", new)).unwrap();
    world.ended(&world.deploy(&app, &release).unwrap());
    let is_polled = || ask(world, Method::Get, "/audit", json!(null)).to_string().contains("connection/sync");
    assert!(!is_polled());
    has(&world.cli().fails("previews reset fix --app blog --yes"), &["deleted the data of"]);
    assert!(is_polled());
}
