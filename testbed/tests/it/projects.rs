//! The keys `x-slipway`: builds, promotions, previews, the copy of a database, and ready-made apps.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use testbed::scenario::previews::{Inventory, get, list, push_branch};
use testbed::{App, Cluster, images};

use crate::laptop::{Laptop, has};
use crate::single_host;

const SHOP: &str = r#"
name: shop
x-slipway:
  environments: [staging, production]
  variables:
    API_URL: {url: api}
    API_MODE: {service: api, variable: MODE}
services:
  web:
    build: {context: web, args: {API_URL: "${API_URL}"}}
    environment: {API_MODE: "${API_MODE}"}
    ports: [8080]
    depends_on: [api]
    stop_grace_period: 0s
    x-slipway: {builder: dockerfile}
  api:
    image: box:1
    command: httpd -f -p 80 -h /www
    environment: {MODE: live}
    ports: [80]
    stop_grace_period: 0s
"#;

const WEB: &str = "FROM box:1\nARG API_URL\nRUN echo one $API_URL > /www/index.html\nCMD httpd -f -p $PORT -h /www\n";

fn variable(laptop: &Laptop<'_>, app: &str, name: &str) -> String {
    laptop.inside(app, &format!("echo -n ${name}")).ok()
}

#[test]
fn cluster_project_builds_with_its_references_and_is_promoted_between_environments() {
    let host = &single_host();
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let laptop = &Laptop::new(host, "shop", "app-admin");
    laptop.write("compose.yaml", SHOP);
    laptop.write("web/Dockerfile", WEB);
    laptop.said("compose up");
    has(&get(host, "shop-web", "/").body, &["one http://shop-api.slipway.localhost"]);
    laptop.said("compose up --dry-run --exit-code");

    laptop.write("compose.staging.yaml", "services: {api: {environment: {MODE: test}}}");
    laptop.write("web/Dockerfile", WEB.replace("one $API_URL", "two"));
    laptop.said("compose up --environment staging");
    has(&get(laptop.host, "shop-web", "/").body, &["one"]);
    laptop.write("web/Dockerfile", "FROM box:1\nRUN false\n");
    has(&laptop.said("compose promote --environment staging --yes"), &["gets the code of shop-staging-web"]);
    assert_eq!(
        (get(laptop.host, "shop-web", "/").body.as_str(), variable(laptop, "shop-web", "API_MODE").as_str()),
        ("two\n", "live")
    );
}

#[test]
fn cluster_pushed_compose_file_is_a_project_whose_branches_get_previews() {
    let host = &single_host();
    let file = "x-slipway: {previews: true}\nservices:\n  \
        page: {build: page, ports: [8080], x-slipway: {builder: buildpacks}}\n  \
        other: {build: other, x-slipway: {builder: buildpacks}}\n";
    let app = App::from_files(
        host,
        "stack",
        &[("compose.yaml", file), ("page/index.html", "one"), ("other/index.html", "other")],
    );
    has(&app.push().failed(), &["this needs the role app-admin", "slipway key add --role"]);
    let _ = host
        .slipway(&["key", "add", host.path("home/.ssh/id_ed25519.pub").to_str().unwrap(), "--role", "app-admin"])
        .ok();
    has(&app.deploy(&[]), &["as the Compose project stack", "page: http://stack-page."]);
    assert_eq!(get(host, "stack-page", "/").body, "one");
    let inventory = Inventory::of(host);
    let (pushed, _) = push_branch(host, &app, "try", &[("page/index.html", "two")]);
    assert_eq!(pushed.stderr.matches("=====> Building").count(), 1, "{pushed}");
    let url = &list(host, "stack")[0].urls["page"];
    assert_eq!(host.get_host(url.split(['/', ':']).nth(3).unwrap()).unwrap().body, "two");
    let ids = inventory.newer_apps(host);
    let _ = app.git(&["push", "slipway", "--delete", "try"]).ok();
    inventory.wait_until_restored(host, &ids);

    let _ = app.slipway_here(&["deploy", ".", "--preview", "upload"]).ok();
    let url = &list(host, "stack")[0].urls["page"];
    assert_eq!(host.get_host(url.split(['/', ':']).nth(3).unwrap()).unwrap().body, "two");

    let _ = app.git(&["checkout", "--quiet", "main"]).ok();
    app.change(&[("compose.yaml", &file.replace("other: {build: other", "other: {build: missing"))]);
    has(&app.push().failed(), &["services.other.build"]);
    app.change(&[("compose.yaml", file.split("  other").next().unwrap())]);
    has(&app.deploy(&[]), &["update stack-page: network", "moved app stack-other to the trash"]);
}

/// The directory with the programs of Debian's PostgreSQL.
pub(crate) fn postgres_programs() -> PathBuf {
    std::fs::read_dir("/usr/lib/postgresql").unwrap().map(|entry| entry.unwrap().path().join("bin")).max().unwrap()
}

/// Imports Debian's PostgreSQL as an image that is started and configured as the usual one.
fn import_postgres(host: &Cluster) {
    let bin = postgres_programs();
    let names = ["postgres", "initdb", "psql", "pg_dump", "pg_isready", "../lib/plpgsql.so", "../lib/dict_snowball.so"]
        .map(|name| bin.join(name));
    let shared = Path::new("/usr/share/postgresql").join(bin.parent().unwrap().file_name().unwrap());
    let own = [bin.parent().unwrap(), &shared, Path::new("/usr/share/zoneinfo")].map(|path| path.to_str().unwrap());
    let tar = host.path("postgres.tar");
    let _ = testbed::shell::sh(
        "tar",
        &[
            &[
                "--dereference",
                "--hard-dereference",
                "--exclude=bitcode",
                "--exclude=localtime",
                "-cf",
                tar.to_str().unwrap(),
            ],
            &own[..],
        ]
        .concat(),
    )
    .ok();
    let start = format!(
        "#!/bin/sh\nexport PATH={}:$PATH\n[ -d /data/db ] || initdb -A trust -U $POSTGRES_USER /data/db\nexec postgres -D /data/db -h 0.0.0.0 -k /tmp",
        bin.display()
    );
    let files = [images::file("bin/start", start), images::directory("data").owner(1000, 1000)];
    let layers = [images::busybox(), images::programs(&names.each_ref().map(PathBuf::as_path)), files.into()];
    let mut tars = Vec::from_iter(layers.iter().map(|layer| images::tar(layer)));
    tars.push(std::fs::read(tar).unwrap());
    images::write_layout_of_tars(&host.path("postgres"), &tars, &json!({ "Cmd": ["start"], "User": "app" }));
    let _ = host.slipway(&["image", "import", host.path("postgres").to_str().unwrap(), "--name", "postgres:18"]).ok();
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_managed_postgres_gets_the_data_of_the_service_that_it_replaces() {
    let host = &single_host();
    host.load_layers(&["postgresql-18"]);
    import_postgres(host);
    let laptop = &Laptop::new(host, "notes", "app-admin");
    let file = "services:\n  db: {image: 'postgres:18', environment: {POSTGRES_USER: ann, POSTGRES_PASSWORD: old, POSTGRES_DB: postgres}, \
        expose: [5432], volumes: ['data:/data']}\nvolumes: {data: {}}";
    laptop.write("compose.yaml", file);
    laptop.said("compose up");
    let sql =
        |text: &str| laptop.inside("notes-db", &format!("psql -h 127.0.0.1 -U ann postgres -Atc \"{text}\"")).ok();
    sql(
        "create table notes as select n, md5(n::text) from generate_series(1, 5000) n; create language unusable handler plpgsql_call_handler",
    );
    let said = laptop.sh("slipway compose up --managed db --yes").failed();
    has(&said, &["--managed was undone"]);
    has(&laptop.said("log --app notes-db"), &["ERROR"]);
    let sum = "select md5(string_agg(md5, null order by n)) from notes";
    let before = sql(&format!("drop language unusable; {sum}"));
    has(&laptop.said("compose up --managed db --yes"), &["gets a copy"]);
    assert_eq!(
        laptop.sh(&format!("slipway pg psql --app notes-db -- -Atc '{sum}'")).ok().trim(),
        before.lines().last().unwrap()
    );
    laptop.said("compose up --dry-run --exit-code");
}

/// The image has Debian's Redis. The keys are of every type, and more than one page of a scan.
#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_managed_redis_gets_the_keys_of_a_server_with_a_password() {
    let host = &single_host();
    host.load_layers(&["redis"]);
    let programs = images::programs(&["/usr/bin/redis-check-rdb", "/usr/bin/redis-cli"].map(Path::new));
    let start =
        "#!/bin/sh\nln -s /usr/bin/redis-check-rdb /tmp/redis-server\nexec /tmp/redis-server --dir /data \"$@\"";
    let files = [images::file("bin/start", start), images::directory("data").owner(1000, 1000)];
    let config = json!({ "Entrypoint": ["start"], "User": "app" });
    images::write_layout(&host.path("redis"), &[images::busybox(), programs, files.into()], &config);
    let _ = host.slipway(&["image", "import", host.path("redis").to_str().unwrap(), "--name", "redis:7"]).ok();
    let laptop = &Laptop::new(host, "notes", "app-admin");
    let file = "services:\n  cache: {image: 'redis:7', command: --requirepass old --appendonly yes, expose: [6379], \
        volumes: ['data:/data']}\nvolumes: {data: {}}";
    laptop.write("compose.yaml", file);
    laptop.said("compose up");
    let fill = r#"eval "for n = 1, 3000 do redis.call('set', n, n) redis.call('rpush', 'list', n) end" 0
        set "\x00\r\n" "\xff" ex 9999
        select 3
        zadd scores 0.5 a -inf b
        hset hash a b
        sadd set a
        xadd stream 1-1 a b
        xadd stream 2-1 c d
        xgroup create stream group 0
        xreadgroup group group ann count 1 streams stream >"#;
    let read = r#"dbsize
        lrange list 0 -1
        get "\x00\r\n"
        expire "\x00\r\n" 9999 xx
        select 3
        zrange scores 0 -1 withscores
        hgetall hash
        smembers set
        xrange stream - +
        xpending stream group"#;
    laptop.write("fill", fill);
    laptop.write("read", read);
    let job = &laptop.jobs("notes-cache")[0];
    let old = format!("slipway exec --app notes-cache {job} -- redis-cli --no-auth-warning -a old --no-raw");
    let _ = laptop.sh(&format!("{old} < fill")).ok();
    let before = laptop.sh(&format!("{old} < read")).ok();
    has(&before, &["(integer) 3002", r#""\xff""#, "ann"]);
    has(&laptop.said("compose up --managed cache --yes"), &["gets a copy"]);
    assert_eq!(laptop.sh("slipway redis cli --app notes-cache -- --no-raw < read").ok(), before);
    assert!(!laptop.said("compose up --dry-run").contains("has no effect"));
    laptop.write("compose.yaml", file.replace("redis:7", "redis:6"));
    has(&laptop.said("compose up --dry-run"), &["the image redis:6 has no effect"]);
}

#[test]
fn cluster_ready_made_app_is_pinned_and_closed_to_strangers() {
    let host = &single_host();
    let registry = images::Registry::start(host);
    images::write_layout(
        &host.path("notes"),
        &[images::busybox()],
        &json!({ "Cmd": ["httpd", "-f", "-p", "3000", "-h", "/www"] }),
    );
    let _ = registry.push(host, &host.path("notes"), "example/notes:latest");
    let _ = host.slipway(&["registry", "mirror", &format!("http://localhost:{}", registry.port)]).ok();
    let laptop = &Laptop::new(host, "notes", "app-admin");
    laptop.write("template", "services: {web: {image: example/notes, environment: [SERVICE_URL_WEB_3000, KEY=$SERVICE_PASSWORD_KEY], volumes: ['data:/data']}}");
    let _ = laptop
        .sh(r#"printf '{"notes": {"slogan": "Keeps notes", "compose": "%s"}}' "$(base64 -w0 template)" > all.json"#)
        .ok();
    has(&laptop.said("compose new --catalog all.json --search keeps"), &["notes", "not tested here"]);
    has(&laptop.sh("slipway compose new --catalog all.json#sha256=00").failed(), &["is pinned to"]);
    let written: Value =
        serde_json::from_str(&laptop.sh("slipway compose new notes --catalog all.json --json").ok()).unwrap();
    has(&laptop.sh("cat compose.yaml").ok(), &["example/notes@sha256:"]);
    has(&laptop.sh("slipway compose new notes --catalog all.json").failed(), &["exists already"]);
    // No job reaches a mirror on the loopback address.
    let _ = host.slipway(&["image", "pull", "example/notes", "--via", "client"]).ok();
    has(&laptop.said("compose up"), &["web: applied password\nweb: deploying v1"]);
    assert_eq!(get(host, "notes-web", "/").status, 401);
    let login = format!(
        "curl -sf --noproxy '*' -u a:{} notes-web.slipway.localhost:{}",
        written["password"],
        testbed::cluster::HTTP_PORT
    );
    assert_eq!(laptop.sh(&login).ok(), "hello\n");
    assert_eq!(variable(laptop, "notes-web", "KEY").len(), 32);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_managed_database_stays_in_use_through_a_rename_an_undelete_and_a_rollback() {
    let host = &single_host();
    host.load_layers(&["postgresql-18"]);
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let laptop = &Laptop::new(host, "shop", "app-admin");
    let write = |name: &str, version: u32, more: &str| {
        let file = format!(
            "name: shop\nservices:\n  api: {{image: 'box:1', command: httpd -f -p 80 -h /www, ports: [80], stop_grace_period: 0s, \
             depends_on: [{name}], environment: {{DATABASE_URL: 'postgres://postgres:x@{name}/shop'}}}}\n  \
             {name}: {{image: 'postgres:{version}', environment: {{POSTGRES_PASSWORD: x, POSTGRES_DB: shop}}, x-slipway: {{managed: true{more}}}}}"
        );
        laptop.write("compose.yaml", file);
    };
    let refusal = || laptop.sh("slipway project up --remove-orphans").failed();
    let has_table = || laptop.sh("slipway pg psql --app shop-api -- -c 'select from t'").code == 0;
    write("db", 18, "");
    laptop.said("project up");
    let _ = laptop.sh("slipway pg psql --app shop-db -- -c 'create table t ()'").ok();
    laptop.said("resource rotate postgres --app shop-db");
    laptop.said("project up --dry-run --exit-code");
    laptop.write("compose.override.yaml", "services: {api: {environment: {NEW: x}}}");
    laptop.said("project up");
    laptop.said("project rollback");
    laptop.said("resource rotate postgres --app shop-db");
    has(&laptop.said("project up"), &["held shop-api"]);
    laptop.write("compose.override.yaml", "services: {}");
    write("db", 17, "");
    has(&refusal(), &["runs PostgreSQL 18, and the file has 17"]);

    write("db", 18, "");
    laptop.said("delete shop-db --yes");
    has(&refusal(), &["slipway undelete shop-db"]);
    laptop.said("undelete shop-db");
    laptop.said("project up --dry-run --exit-code");

    write("postgres", 18, "");
    has(&refusal(), &["would use the empty database of postgres", "x-slipway: {app: shop-db}"]);
    write("postgres", 18, ", app: shop-db");
    laptop.said("project up --remove-orphans");
    assert!(has_table());

    write("third", 18, "");
    laptop.said("project up --remove-orphans --start-empty");
    has(&laptop.said("project up --remove-orphans --dry-run"), &["dropped shop-db"]);
    assert!(!has_table());
    laptop.said("project rollback --yes");
    assert!(has_table());
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_ends_although_its_services_share_volumes() {
    let host = &single_host();
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let service = |name: &str| {
        format!(
            "  {name}: {{image: 'box:1', command: sh -c 'echo from {name}; httpd -f -p 80', ports: [80], stop_grace_period: 0s, volumes: ['in:/in', 'out:/out']}}\n"
        )
    };
    let services = ["api", "mailer", "thumbs", "worker"].map(service).concat();
    let file =
        format!("x-slipway: {{previews: {{fork: true}}}}\nvolumes: {{in: {{}}, out: {{}}}}\nservices:\n{services}");
    let app = App::from_files(host, "stack", &[("compose.yaml", &file)]);
    let key = host.path("home/.ssh/id_ed25519.pub");
    let _ = host.slipway(&["key", "add", key.to_str().unwrap(), "--role", "app-admin"]).ok();
    has(&app.deploy(&[]), &["revision 1 runs"]);
    has(&host.slipway(&["log", "--app", "stack"]).ok(), &["api/", "from api", "from worker"]);
    let inventory = Inventory::of(host);
    for branch in ["one", "two", "three"] {
        push_branch(host, &app, branch, &[("NOTES.md", branch)]);
        let ids = inventory.newer_apps(host);
        let _ = app.git(&["push", "slipway", "--delete", branch]).ok();
        inventory.wait_until_restored(host, &ids);
    }

    let database = |name: &str, more: &str| {
        format!(
            "{file}  {name}: {{image: 'box:1', command: httpd -f -p 80 -h /data, ports: [80], stop_grace_period: 0s, volumes: [/data]{more}}}\n"
        )
    };
    let tool =
        database("tool", ", x-slipway: {url: false, routes: [{domain: tool.example, policy: {allow: [203.0.113.7]}}]}");
    push_branch(host, &app, "tool", &[("compose.yaml", &tool)]);
    let urls = list(host, "stack").remove(0).urls;
    let status = |service: &str| get(host, urls[service].split(['/', ':', '.']).nth(3).unwrap(), "/").status;
    assert_eq!((status("tool"), status("api")), (403, 404));
    let _ = app.git(&["push", "slipway", "--delete", "tool"]).ok();

    let _ = app.git(&["checkout", "--quiet", "main"]).ok();
    app.change(&[("compose.yaml", &database("db", ""))]);
    app.deploy(&[]);
    let _ = host.slipway(&["exec", "--app", "stack-db", "web", "--", "sh", "-c", "echo kept > /data/index.html"]).ok();
    let renamed = database("store", ", x-slipway: {app: stack-db}");
    let data_in = |branch: &str, file: &str, service: &str| {
        let (_, preview) = push_branch(host, &app, branch, &[("compose.yaml", file)]);
        let services = host.controller().call(&api::controller::COMPOSE, &[&preview], &()).unwrap();
        let own = services.iter().find(|one| one.service == service).unwrap().app.as_str();
        host.slipway(&["exec", "--app", own, "web", "--", "cat", "/data/index.html"]).ok()
    };
    assert_eq!(data_in("waiting", &format!("{}# Unchanged.\n", database("db", "")), "db").trim(), "kept");
    assert_eq!(data_in("renamed", &renamed, "store").trim(), "kept");
    let _ = app.git(&["checkout", "--quiet", "main"]).ok();
    app.change(&[("compose.yaml", &renamed)]);
    app.deploy(&[]);
    assert_eq!(data_in("waiting", &format!("{renamed}# Merged.\n"), "store").trim(), "kept");
    assert_eq!(data_in("older", &database("db", ""), "db").trim(), "kept");
}

const SCRUBBED: &str = r#"
x-slipway:
  variables: {KEY: {generate: hex}}
  previews: {fork: true, idle_s: 30, service: web, scrub: 'env > /uploads/env; rm -f $$UPLOAD_DIR/*.pdf'}
services:
  api: {image: 'box:1', command: sh -c 'sleep 4; exec httpd -f -p 80 -h /www', ports: [80], stop_grace_period: 0s}
  web:
    image: box:1
    command: httpd -f -p 80 -h /uploads
    environment: {UPLOAD_DIR: /uploads, KEY: "${KEY}", LIVE: "${LIVE:-none}"}
    ports: [80]
    depends_on: [api]
    volumes: [uploads:/uploads]
    stop_grace_period: 0s
volumes: {uploads: {}}
"#;

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_is_scrubbed_with_its_variables_and_wakes_in_the_order_of_its_dependencies() {
    let host = &single_host();
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let app = App::from_files(host, "stack", &[("compose.yaml", SCRUBBED)]);
    let key = host.path("home/.ssh/id_ed25519.pub");
    let _ = host.slipway(&["key", "add", key.to_str().unwrap(), "--role", "app-admin"]).ok();
    let _ = host.slipway(&["env", "set", "LIVE=live-secret", "--app", "stack"]).ok();
    app.deploy(&[]);
    let inside = |app: &str, line: &str| host.slipway(&["exec", "--app", app, "web", "--", "sh", "-c", line]).ok();
    inside("stack-web", "echo private > /uploads/passport.pdf");
    push_branch(host, &app, "try", &[("NOTES.md", "x")]);
    let url = list(host, "stack")[0].urls["web"].clone();
    let name = url.split(['/', ':', '.']).nth(3).unwrap();
    assert_eq!(get(host, name, "/passport.pdf").status, 404);
    let env = get(host, name, "/env").body;
    has(&env, &["LIVE=none", &format!("KEY={}", inside(name, "echo -n $KEY"))]);
    assert!(!env.contains("live-secret") && !env.contains(&inside("stack-web", "echo -n $KEY")), "{env}");

    testkit::wait_until("the preview sleeps", std::time::Duration::from_secs(120), || {
        (list(host, "stack")[0].state == "sleeping").then_some(())
    });
    assert_eq!(get(host, name, "/env").status, 200);
    has(&inside(name, "wget -qO- http://api/"), &["hello"]);
}
