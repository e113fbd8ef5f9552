//! The role `app-preview` on every route of the API: it changes nothing in production, and reads no secret of it.

use std::collections::{BTreeMap, BTreeSet};

use api::controller as endpoints;
use rpc::Client;
use serde_json::{Value, json};
use testkit::wait_until;
use types::Code;
use types::access::Role;
use types::app::{App, Release};
use types::preview::PreviewPhase;

use crate::backups::furnished;
use crate::grpc::{WEB, body, framed, post, status};
use crate::people::send;
use crate::permissions::{outside, token};
use crate::world::cli::has;
use crate::world::{LIMIT, World};

/// The value of the variable, the resource's password, the sink's template and the repository's token in [`furnished`].
const SECRET: &str = "s3cret";

pub(crate) fn client(world: &World, role: Role) -> Client {
    let name = format!("{role}-{:.8}", os::entropy::uuid());
    outside(world.dir.path(), &token(world, &name, role, &["blog"]))
}

pub(crate) fn open(world: &World, by: &Client, branch: &str) -> App {
    let name = by
        .clone()
        .timeout(None)
        .call(
            &endpoints::PREVIEW_CREATE,
            &["blog"],
            &endpoints::NewPreview { branch: branch.into(), ..Default::default() },
        )
        .unwrap()
        .name;
    wait_until("the preview", LIMIT, || {
        let app = world.client.call(&endpoints::APP, &[name.as_str()], &()).unwrap();
        (app.preview.as_ref()?.phase == PreviewPhase::Ready).then_some(app)
    })
}

/// The settings and objects of production, as root reads them.
fn production(world: &World) -> BTreeMap<String, String> {
    let of_app = "/release /releases /routes /resources /tasks /formations /links /deployments /connection /host-timeout /volumes /registries";
    let paths = ["blog", "shop"]
        .into_iter()
        .flat_map(|app| of_app.split(' ').chain([""]).map(move |path| format!("/apps/{app}{path}")));
    let read = |path: String| (format!("{:?}", send(&world.client, &format!("GET {path}"), &Value::Null)), path);
    paths
        .chain(["/sinks", "/network", "/providers", "/keep", "/alert-destinations"].map(str::to_owned))
        .map(read)
        .map(|(text, path)| (path, text))
        .collect()
}

/// Every route, with the objects of production in its path, and with `app` as its app.
fn requests(world: &World, app: &str, release: &Release) -> Vec<String> {
    let first = |path: &str| {
        let list: Value =
            serde_json::from_str(&send(&world.client, &format!("GET {path}"), &Value::Null).unwrap()).unwrap();
        list[0]["id"].as_str().unwrap().to_owned()
    };
    let known = BTreeMap::from([
        (":app", app.to_owned()),
        (":release", release.id.to_string()),
        (":artifact", release.artifacts[0].to_string()),
        (":deployment", first("/apps/blog/deployments")),
        (":job", first("/apps/blog/jobs")),
        (":route", first("/apps/blog/routes")),
        (":sink", first("/sinks")),
        (":key", first("/keys")),
    ]);
    let fixed = BTreeMap::from([
        (":provider", "pg"),
        (":resource", "r1"),
        (":task", "report"),
        (":type", "http"),
        (":name", "TOKEN"),
        (":variable", "TOKEN"),
        (":project", "blog"),
    ]);
    let fill = |part| {
        known.get(part).map(String::as_str).or(fixed.get(part).copied()).unwrap_or(str::trim_start_matches(part, ':'))
    };
    let routes =
        BTreeSet::from_iter(endpoints::TABLE.iter().map(|entry| (entry.method == "delete", entry.method, entry.path)));
    // The end of the preview comes last.
    let (ends, others): (Vec<_>, Vec<_>) =
        routes.into_iter().partition(|(is_deletion, _, path)| *is_deletion && *path == "/apps/:app");
    others
        .into_iter()
        .chain(ends)
        .map(|(_, method, path)| format!("{method} {}", Vec::from_iter(path.split('/').map(fill)).join("/")))
        .collect()
}

/// The requests whose response has the secret.
fn leaks(client: &Client, requests: &[String]) -> Vec<String> {
    let body = |request: &str| if request.starts_with("get") { Value::Null } else { json!({}) };
    requests
        .iter()
        .filter(|request| format!("{:?}", send(client, request, &body(request))).contains(SECRET))
        .cloned()
        .collect()
}

#[test]
fn contractor_changes_nothing_in_production_and_reads_no_secret() {
    let (cluster, release) = furnished();
    let world = &cluster.world;
    send(
        &world.client,
        "PUT /apps/blog/preview-settings",
        &json!({ "source": "blog", "inherit": [], "password": true }),
    )
    .unwrap();
    let contractor = client(world, Role::AppPreview);
    let preview = open(world, &contractor, "try");
    assert_eq!(preview.preview.as_ref().unwrap().settings.source, None, "data that is not scrubbed is withheld");
    let (own, before) = (preview.name.as_str(), production(world));

    send(&contractor, &format!("POST /apps/{own}/meta"), &json!({ "meta": { "a": "b" } })).unwrap();
    let reader = client(world, Role::AppRead);
    let on_parent = requests(world, "blog", &release);
    let is_refused = |client: &Client, request: &str| {
        send(client, request, &json!({})).is_err_and(|error| error.code == Code::Forbidden)
    };
    let further = on_parent.iter().filter(|request| {
        request.contains(" /apps/blog") && is_refused(&reader, request) && !is_refused(&contractor, request)
    });
    let expected =
        ["post /apps/blog/previews", "post /apps/blog/previews/preview/reset", "delete /apps/blog/previews/preview"];
    assert_eq!(Vec::from_iter(further), expected);

    let slug = release.artifacts[0].as_str();
    let host_port = json!({ "port": 8080, "proto": "tcp", "host_port": 3_100 });
    let into_production = [
        ("PUT /apps/blog/preview-settings".to_owned(), json!({ "scrub": "true", "inherit": ["TOKEN"] })),
        (format!("PUT /apps/{own}/preview-settings"), json!({ "source": "blog", "scrub": "true" })),
        ("POST /apps/blog/previews".to_owned(), json!({ "branch": "x", "pull_request": 1 })),
        ("POST /apps/blog/promotion".to_owned(), json!({ "from": own })),
        ("POST /releases".to_owned(), json!({ "app_id": "blog", "artifacts": [slug] })),
        ("POST /releases".to_owned(), json!({ "app_id": own, "processes": { "web": { "ports": [host_port] } } })),
        (format!("PUT /apps/{own}/release"), json!({ "id": release.id })),
        (format!("POST /apps/{own}/deploy"), json!({ "id": release.id })),
        (format!("POST /apps/{own}/jobs"), json!({ "release": release.id, "args": ["env"] })),
        (format!("PUT /apps/{own}/links"), json!(["blog"])),
        (format!("PUT /providers/pg/resources/r1/apps/{own}"), Value::Null),
        (format!("POST /apps/{own}/routes"), json!({ "domain": "www.example.com", "path": "/login" })),
        (format!("POST /apps/{own}/routes"), json!({ "domain": "new.example.com", "service": "blog-web" })),
        (format!("POST /apps/{own}/meta"), json!({ "meta": { types::compose::META_PROJECT: "shop" } })),
        (format!("POST /apps/{own}/rename"), json!({ "name": "blog2" })),
        ("POST /sinks".to_owned(), json!({ "app": "blog", "config": { "url": "syslog://127.0.0.1:514" } })),
        ("POST /tokens".to_owned(), json!({ "name": "more", "role": "app-deploy", "apps": ["blog"] })),
        ("POST /apps".to_owned(), json!({ "name": "another" })),
    ];
    let accepted = into_production.iter().filter(|(request, body)| send(&contractor, request, body).is_ok());
    assert_eq!(Vec::from_iter(accepted), [] as [&(String, Value); 0]);

    let route = contractor.call(&endpoints::ROUTES, &[own], &()).unwrap().remove(0).id;
    for (request, body) in [
        (format!("PUT /apps/{own}/routes/http/{route}"), json!({ "policy": {} })),
        ("POST /releases".to_owned(), json!({ "app_id": "blog" })),
    ] {
        assert_eq!(send(&contractor, &request, &body).unwrap_err().fault(), types::Fault::RoleTooSmall, "{request}");
    }
    let narrow = json!({ "name": "narrow", "role": "app-admin", "apps": [own] });
    let narrow: endpoints::MadeToken =
        serde_json::from_str(&send(&contractor, "POST /tokens", &narrow).unwrap()).unwrap();
    let lasting = json!({ "name": "lasting", "role": "app-admin", "apps": [own], "service": true });
    let error = send(&outside(world.dir.path(), &narrow.secret), "POST /tokens", &lasting).unwrap_err();
    assert_eq!(error.code, Code::Forbidden);

    assert_eq!(leaks(&contractor, &[on_parent.clone(), requests(world, own, &release)].concat()), [""; 0]);
    assert_eq!(production(world), before);

    // The same requests do find the secret, and do change production, with a higher role.
    let found = leaks(&client(world, Role::AppDeploy), &on_parent);
    assert!(found.len() >= 4, "{found:?}");
    assert_ne!(production(world), before);
}

#[test]
fn contractor_has_no_more_over_grpc() {
    let (cluster, release) = furnished();
    let world = &cluster.world;
    let field = |bytes: &[u8]| [&[0x0a, u8::try_from(bytes.len()).unwrap()], bytes].concat();
    let (app, of_release) =
        (format!("apps/{}", release.app_id), format!("apps/{}/releases/{}", release.app_id, release.id));
    let changes = [
        ("UpdateApp", field(&field(app.as_bytes()))),
        ("CreateRelease", field(app.as_bytes())),
        ("CreateScale", field(of_release.as_bytes())),
        ("CreateDeployment", field(of_release.as_bytes())),
    ];
    let outcome = |role| {
        let client = client(world, role).timeout(None);
        let by_name = [&[0x1a], &field(of_release.as_bytes())[1..]].concat();
        let releases = body(post(&client, "StreamReleases", &[WEB], &framed(&by_name)));
        let is_denied =
            changes.each_ref().map(|(method, message)| status(post(&client, method, &[WEB], &framed(message))) == 7);
        (String::from_utf8_lossy(&releases).contains(SECRET), is_denied)
    };
    assert_eq!([outcome(Role::AppPreview), outcome(Role::AppAdmin)], [(false, [true; 4]), (true, [false; 4])]);
}

#[test]
fn preview_of_a_deployer_is_closed_to_a_contractor() {
    let (cluster, _) = furnished();
    let world = &cluster.world;
    let (contractor, admin) = (client(world, Role::AppPreview), client(world, Role::AppAdmin));
    let theirs = open(world, &client(world, Role::AppDeploy), "theirs");
    let name = theirs.name.as_str();
    for (request, body) in [
        ("POST /apps/blog/previews".to_owned(), json!({ "branch": "theirs" })),
        (format!("POST /apps/{name}/jobs"), json!({ "args": ["env"] })),
        (format!("POST /apps/blog/previews/{}/reset", theirs.id), Value::Null),
        (format!("DELETE /apps/blog/previews/{}", theirs.id), Value::Null),
    ] {
        assert_eq!(send(&contractor, &request, &body).unwrap_err().code, Code::Forbidden, "{request}");
    }
    // A role for the parent applies to the preview's events, and can be passed on.
    assert!(
        send(&admin, &format!("GET /events?app_id={}", theirs.id), &Value::Null).unwrap().contains(theirs.id.as_str())
    );
    send(&admin, "POST /tokens", &json!({ "name": "qa", "role": "app-read", "apps": [name] })).unwrap();
}

#[test]
fn contractor_opens_no_way_around_the_login_of_a_preview() {
    let (cluster, _) = furnished();
    let world = &cluster.world;
    let closed =
        |exempt: &[&str]| json!({ "domain": "tools.example.com", "policy": { "login": true, "login_exempt": exempt } });
    send(&world.client, "POST /apps/blog/routes", &closed(&["/up"])).unwrap();
    let outcome = |role, branch| {
        let by = client(world, role).timeout(None);
        let own = open(world, &by, branch).name;
        let route = by.call(&endpoints::ROUTES, &[own.as_str()], &()).unwrap().remove(0);
        let exempt = |path: &str| {
            let policy = types::route::Policy { login_exempt: vec![path.to_owned()], ..route.policy.clone() };
            (format!("PUT /apps/{own}/routes/http/{}", route.id), json!({ "policy": policy }))
        };
        let admin = if role == Role::AppPreview { by } else { client(world, Role::AppAdmin).timeout(None) };
        [exempt("/up"), exempt("/admin"), (format!("POST /apps/{own}/routes"), json!({ "type": "tcp" }))]
            .map(|(request, body)| send(&admin, &request, &body).err().map(|error| error.fault()))
    };
    let refused = Some(types::Fault::RoleTooSmall);
    assert_eq!(outcome(Role::AppPreview, "theirs"), [None, refused, refused]);
    assert_eq!(outcome(Role::AppDeploy, "ours"), [None; 3]);
}

#[test]
fn contractor_takes_no_domain_and_few_jobs_in_a_strict_cluster() {
    let world = &World::new();
    world.blog(1);
    send(&world.client, "PUT /apps/blog/preview-settings", &json!({})).unwrap();
    let own = open(world, &client(world, Role::AppPreview), "try").name.to_string();
    world.ended(&world.deploy(&own, &world.release(&own, &["web"], &[])).unwrap());
    let contractor = world.cli_as(Role::AppPreview, &["blog"]).app(&own);
    let commands = [
        ("route add www.example.com", "cannot take the domain"),
        ("user", "a preview does not count"),
        ("scale web=9 --no-wait", "can have 8"),
        ("autoscale set web --min 1 --max 20 --requests 100", "can have 8"),
    ];
    world.cli().ok("user strict on");
    for (command, cause) in commands {
        has(&contractor.fails(command), &[cause]);
    }
    world.cli().ok("user strict off");
    for (command, _) in commands {
        contractor.ok(command);
    }
}

#[test]
fn previews_on_lists_all_data_that_a_contractor_gets() {
    let world = &World::new();
    world.blog(1);
    controller::install_providers(&world.store).unwrap();
    let new = endpoints::NewResource { apps: vec!["blog".into()], ..Default::default() };
    let redis = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap().id;
    let cli = world.cli().app("blog");
    cli.ok("volume attach uploads web /uploads");
    has(&cli.ok("previews on --fork --scrub true"), &["app-preview gets all of this", &redis.as_str()[..8], "uploads"]);
}
