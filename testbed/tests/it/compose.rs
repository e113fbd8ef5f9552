//! Compose projects, deployed by the client-only binary with a token.

use std::fs;

use serde_json::{Value, json};
use testbed::load::Load;
use testbed::{Hosts, images};

use crate::ANSWER;
use crate::laptop::{Laptop, has};

/// `web` resolves `api` once, as nginx does, and answers with the page of `api`.
const SHOP: &str = r#"
name: shop
x-base: &base {image: "box:1", stop_grace_period: 1s}
services:
  web:
    <<: *base
    command: [/srv/start]
    environment: {PORT: "81", app.mode: "${MODE:-test}"}
    ports: ["8080:80", "3222:22", "127.0.0.1:9000:9000"]
    volumes: ["./web:/srv:ro", "shared:/shared:ro"]
    user: app
    working_dir: /tmp
    networks: [front]
    depends_on: {api: {condition: service_healthy}}
  api:
    <<: *base
    command: [sh, -c, "sleep 1; echo $$VERSION > /www/index.html; exec httpd -f -p 5000 -h /www"]
    environment: {VERSION: "${VERSION}"}
    healthcheck: {test: "wget -qO- http://api:5000", interval: 1s}
    deploy: {replicas: "${REPLICAS:-2}", resources: {limits: {memory: 64M}}}
    networks: {front: {}, back: {aliases: [backend.local]}}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    <<: *base
    command: [sh, -c, "wget -qO- http://db:7000 >> /shared/migrated"]
    volumes: ["shared:/shared"]
    networks: [back]
    depends_on: [db]
  db:
    <<: *base
    hostname: store
    command: [sh, -c, "echo start >> /data/starts; cp /run/secrets/password /www/index.html; exec httpd -f -p 7000 -h /www"]
    expose: [7000]
    volumes: ["./data:/data"]
    secrets: [password]
    configs: [{source: motd, target: /etc/motd}]
    tmpfs: [/scratch]
    networks: [back]
networks: {front: {}, back: {}}
volumes: {shared: {}}
secrets: {password: {file: ./password}}
configs: {motd: {content: welcome}}
"#;

const START: &str = r#"#!/bin/sh
nslookup -type=a api. | sed -n 's/^Address: \(2[0-9.]*\)$/\1/p' > api
httpd -p 22 -h /www
exec httpd -f -p 80 -h /srv
"#;

const PROXY: &str = r#"#!/bin/sh
page=$(wget -qO- "http://$(cat /tmp/api):5000") || printf 'Status: 502 Bad Gateway\r\n'
printf 'Content-Length: %s\r\n\r\n%s' "${#page}" "$page"
"#;

#[test]
fn cluster_compose_project_runs_across_hosts_and_changes_one_service_at_a_time() {
    let mut hosts = Hosts::start(2);
    let host = &hosts.hosts[0];
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(host, "shop", "app-admin");
    let files = [("compose.yaml", SHOP), (".env", "VERSION=one"), ("password", "s3same"), ("web/start", START)];
    files.into_iter().for_each(|(name, text)| laptop.write(name, text));
    laptop.write("web/cgi-bin/index.cgi", PROXY);
    laptop.write("web/logo", b"\xff\0\x01");

    laptop.write("bad.yaml", "services: {x: {image: 'localhost/none:dev'}}");
    has(&laptop.sh("slipway compose -f compose.yaml -f bad.yaml up").failed(), &["service x has no image"]);
    assert_eq!(host.json(&["apps"]), json!([]), "a failed pull changes nothing");
    laptop.said("compose up");
    assert_eq!(host.get("shop-web").unwrap().body, "one");
    services(&laptop);
    isolation(&laptop);
    change_under_load(&laptop);
    restart(&laptop);
    drop(laptop);
    hosts.purge();
}

fn services(laptop: &Laptop<'_>) {
    let script = "id -u; pwd; echo $HOME $PORT; od -An -tx1 /srv/logo; \
        cat /shared/migrated; touch /srv/x /shared/x 2>&1 | grep -c Read-only";
    assert_eq!(laptop.inside("shop-web", script).ok(), "1000\n/tmp\n/home/app 81\n ff 00 01\ns3same2\n");
    // A shell drops a variable with such a name.
    let variables = laptop.sh(&format!("slipway exec -a shop-web {} -- busybox env", laptop.jobs("shop-web")[0]));
    has(&variables.ok(), &["app.mode=test\n"]);
    let script = "hostname; cat /etc/motd; echo $PORT; stat -fc %T /scratch; wget -qO- http://backend.local:5000";
    assert_eq!(laptop.inside("shop-db", script).ok(), "store\nwelcome\ntmpfs\none\n");
    has(&laptop.inside("shop-web", "nslookup -type=a api. 127.0.0.11").ok(), &["Address: 24"]);
    let _ = laptop.inside("shop-web", "nc -w 5 127.0.0.11 53 -e true").ok();
    assert_eq!(laptop.host.inside("curl", &["-s", "http://127.0.0.1:3222/"]).ok(), "hello\n");
}

fn isolation(laptop: &Laptop<'_>) {
    let _ = laptop.inside("shop-web", "! wget -qO- http://db:7000 && ! wget -qO- http://shop-db-web:7000").ok();
    let other = "name: other\nservices:\n  db: {image: 'box:1', command: 'httpd -f -p 7000 -h /www', stop_grace_period: 0s}\n  \
        probe:\n    image: box:1\n    depends_on: [db]\n    \
        command: [sh, -c, 'wget -qO- http://db:7000 | grep hello && ! wget -qO- http://shop-db-web:7000']";
    laptop.write("other.yaml", other);
    has(&laptop.said("compose up -f other.yaml"), &["probe: v1 exits with status 0", "probe: v2 has completed"]);
    assert_eq!(laptop.said("compose up -f other.yaml").matches(" unchanged ").count(), 2);
    laptop.write(
        "other.yaml",
        "name: other\nservices: {x: {image: 'box:1', command: sleep 99, volumes: ['./pw:/etc/passwd']}}",
    );
    has(
        &laptop.sh("slipway compose up -f other.yaml").failed(),
        &["a file in the image, and the local file ./pw is missing"],
    );
    has(&laptop.said("compose down -p other -vy"), &["Deleted other-db", "Deleted other-probe"]);
}

fn change_under_load(laptop: &Laptop<'_>) {
    let ci = Laptop::new(laptop.host, "shop", "app-deploy");
    let load = Load::start(&laptop.host.net, 80, "shop-web.slipway.localhost", 2, 20);
    laptop.write(".env", "VERSION=two");
    ci.said("compose up");
    assert_eq!(laptop.host.get("shop-web").unwrap().body, "two");
    laptop.write("web/logo", "new");
    ci.said("compose up");
    laptop.write(".env", "VERSION=two\nREPLICAS=3");
    ci.said("compose up");
    let seen = load.stop();
    assert!(seen.requests > 0 && seen.failed() == 0, "{seen:?}");
}

/// A volume keeps its files while the project is down.
fn restart(laptop: &Laptop<'_>) {
    laptop.said("compose down");
    testkit::wait_until("db has stopped", ANSWER, || laptop.jobs("shop-db").is_empty().then_some(()));
    laptop.write("small.yaml", "services: {web: !reset null, api: !reset null}");
    laptop.said("compose up -f compose.yaml -f small.yaml");
    assert_eq!(laptop.inside("shop-db", "cat /data/starts").ok(), "start\nstart\n");
}

/// `web` talks to Redis by hand, with the host name and the password of its variables.
const BLOG: &str = r#"
name: blog
services:
  web:
    build: {context: ./web, args: {WORD: "${WORD}"}}
    command: [httpd, -f, -p, "80", -h, /www]
    environment: {REDIS_HOST: cache, REDIS_PASSWORD: old}
    ports: ["80"]
    stop_grace_period: 0s
    volumes: ["./empty:/empty:ro"]
  a-worker: {image: blog-web, command: "httpd -f -p 81", expose: [81], stop_grace_period: 0s}
  cache: {image: "redis:7", command: redis-server --requirepass old}
"#;

/// `web` fails with any other login than the one in the file, and `cache` serves its data over HTTP.
const WIKI: &str = r#"
name: wiki
services:
  web:
    image: box:1
    command: [sh, -c, '[ "$$REDIS_PASSWORD" = old ] && exec httpd -f -p 80 -h /www']
    environment: {REDIS_HOST: cache, REDIS_PASSWORD: old}
    ports: ["80"]
    depends_on: [cache]
    stop_grace_period: 0s
  cache:
    image: redis:7
    command: [sh, -c, "echo start >> /data/index.html; exec httpd -f -p 6379 -h /data", --requirepass, old]
    expose: [6379]
    volumes: ["data:/data"]
    stop_grace_period: 0s
volumes: {data: {}}
"#;

#[test]
fn cluster_compose_builds_images_and_replaces_a_service_with_a_managed_resource() {
    let mut hosts = Hosts::start(1);
    let host = &hosts.hosts[0];
    host.load_layers(&["redis"]);
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(host, "blog", "app-admin");
    let dockerfile = "FROM box:1\nARG WORD\nCOPY . /src\nRUN echo $WORD $(ls /src) > /www/index.html\n";
    let files =
        [("web/Dockerfile", dockerfile), ("web/.dockerignore", "notes"), ("web/.gitignore", "dist"), ("web/dist", "")];
    files
        .into_iter()
        .chain([("compose.yaml", BLOG), (".env", "WORD=first")])
        .for_each(|(name, text)| laptop.write(name, text));
    fs::create_dir(laptop.dir.join("empty")).unwrap();

    let said = laptop.said("compose up -d --managed cache");
    assert_eq!(said.matches("Built an image").count(), 1);
    has(
        &said,
        &["is a managed redis instead of the image redis:7", "credentials of the managed cache in REDIS_PASSWORD"],
    );
    assert_eq!(host.get("blog-web").unwrap().body, "first Dockerfile dist\n");
    let ping = r#"printf "AUTH $REDIS_PASSWORD\r\nPING\r\nQUIT\r\n" | nc $REDIS_HOST 6379"#;
    has(&laptop.inside("blog-web", ping).ok(), &["+OK\r\n+PONG"]);

    laptop.write("web/notes", "ignored");
    assert_eq!(laptop.said("compose up").matches(" unchanged ").count(), 3, "the resource stays without the flag");
    laptop.write(".env", "WORD=second");
    has(&laptop.said("compose up"), &["deploy blog-web: build", "unchanged blog-cache"]);
    assert_eq!(host.get("blog-web").unwrap().body, "second Dockerfile dist\n");
    assert_eq!(laptop.inside("blog-web", "ls -A /empty; touch /empty/x 2>&1 | grep -c Read-only").ok(), "1\n");

    laptop.write("compose.yaml", BLOG.replace("a-worker", "b-worker"));
    has(&laptop.said("compose up --remove-orphans"), &["b-worker: uses the image of web"]);
    let services: Value = serde_json::from_str(&laptop.sh("slipway compose ps --json").ok()).unwrap();
    assert_eq!(services[0]["image"], services[2]["image"], "{services}");

    laptop.write("web/Dockerfile", "FROM box:1\nCOPY absent /\n");
    let said = laptop.sh("slipway compose up").failed();
    has(&said, &["starts at the `context`"]);
    let log = said.lines().find_map(|line| line.split_once("build log: slipway ")).unwrap().1;
    has(&laptop.said(log), &["absent is not in the build context"]);
    has(&laptop.said("compose down"), &["Stopped blog-web", "Left blog-cache: the app is kept with its managed redis"]);

    images::import(host, "redis:7", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(host, "wiki", "app-admin");
    laptop.write("compose.yaml", WIKI);
    laptop.said("compose up");
    has(
        &laptop.sh("slipway compose up --managed cache").failed(),
        &["its data was not copied", "--managed was undone"],
    );
    has(&laptop.said("log --app wiki-cache"), &["has no program redis-cli"]);
    let said = laptop.sh("slipway compose up --managed cache --no-copy").failed();
    has(&said, &["starts empty", "cache: going back to v1", "--managed was undone: cache runs its image again"]);
    assert_eq!(laptop.inside("wiki-web", "wget -qO- http://cache:6379").ok(), "start\n".repeat(3));
    assert_eq!(laptop.said("compose up --dry-run").matches("unchanged ").count(), 2);
    drop(laptop);
    hosts.purge();
}

/// The data of a project that has run with Docker.
const MOVED: &str = r#"
name: moved
x-slipway: {copy: [./data]}
x-part: &part {type: volume, source: store, target: /part, volume: {subpath: a/b}}
x-base: &base {image: "box:1", command: "httpd -f -p 80", expose: [80], stop_grace_period: 0s}
services:
  app: {<<: *base, volumes: ["./data:/data", "store:/store", "/srv/moved:/outside", *part]}
  files: {<<: *base, user: app, volumes: ["./data/uploads:/srv", "./data/new/er:/new"]}
volumes:
  store: {name: "notes_${STAGE:-live}", x-slipway: {from: store.tar.gz}}
"#;

#[test]
fn cluster_compose_volumes_start_with_local_files_and_are_identified_as_with_docker() {
    let mut hosts = Hosts::start(2);
    let host = &hosts.hosts[0];
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(host, "moved", "app-admin");
    for (name, text) in [("compose.yaml", MOVED), ("data/uploads/a.txt", "photo\n"), ("store/kept", "kept\n")] {
        laptop.write(name, text);
    }
    let prepare = "chown -R 1000:1001 data; chmod 750 data; mkfifo data/pipe; ln -s uploads/a.txt data/link
        head -c 70M /dev/urandom > data/large; tar -czf whole -C store .; head -c 60 whole > store.tar.gz";
    let _ = laptop.sh(prepare).ok();
    has(&laptop.sh("slipway compose up").failed(), &["copying", "cannot unpack the files"]);
    assert!(laptop.jobs("moved-app").is_empty(), "a service starts without its files");
    let said = laptop.sh("mv whole store.tar.gz; slipway compose up 2>&1").ok();
    has(&said, &["to the volume notes_live", "./data/uploads is inside ./data", "/srv/moved is outside the project"]);
    assert_eq!(said.matches("copying").count(), 1, "{said}");
    let script = "stat -c %u:%g:%a /data /data/uploads/a.txt; cat /data/link /store/kept; md5sum < /data/large";
    let sum = laptop.sh("md5sum < data/large").ok();
    assert_eq!(laptop.inside("moved-app", script).ok(), format!("1000:1001:750\n1000:1001:600\nphoto\nkept\n{sum}"));
    let _ = laptop.inside("moved-files", "echo more >> /srv/a.txt; echo new > /new/b.txt").ok();
    assert_eq!(laptop.inside("moved-app", "cat /data/uploads/a.txt /data/new/er/b.txt").ok(), "photo\nmore\nnew\n");
    assert_eq!(laptop.inside("moved-app", "touch /part/c; ls /store/a/b").ok(), "c\n");
    assert_eq!(laptop.said("compose up").matches(" unchanged ").count(), 2);

    // A link in the volume leads to no directory of the host.
    let _ = laptop
        .inside(
            "moved-app",
            "echo live > /store/kept; mkdir /data/etc; mv /data/uploads /data/old; ln -s /etc /data/uploads",
        )
        .ok();
    laptop.said("restart --app moved-files");
    assert_eq!(laptop.inside("moved-files", "ls /srv").ok(), "");

    has(&laptop.sh("STAGE=test slipway compose up 2>&1").ok(), &["stops mounting the volume notes_live at /store"]);
    assert_eq!(laptop.inside("moved-app", "cat /store/kept").ok(), "kept\n");
    laptop.write(
        "compose.yaml",
        MOVED.replace("\"store:", "\"notes:").replace("  store:", "  notes:").replace(": store,", ": notes,"),
    );
    laptop.said("compose up");
    assert_eq!(laptop.inside("moved-app", "cat /store/kept").ok(), "live\n");

    let create = "slipway volume create --app moved-app";
    has(&laptop.sh(&format!("{create} notes_test --files store")).failed(), &["has files already"]);
    has(&laptop.sh(&format!("{create} more --files absent")).failed(), &["cannot read absent"]);
    let cut = format!("tar -c -C store . | head -c 512 > cut.tar; {create} more --files cut.tar");
    has(&laptop.sh(&cut).failed(), &["empty or cut short"]);
    has(&laptop.sh(&format!("{create} more --files store")).ok(), &["Created more"]);
    drop(laptop);
    hosts.purge();
}

/// It loads until the file `go` is in its volume, and counts its starts.
const LOADING: &str = r#"
services:
  db:
    image: "box:1"
    command: [sh, -c, "echo start >> /data/starts; until [ -e /data/go ]; do sleep 1; done; exec httpd -f -p 7000"]
    healthcheck: {test: "test -e /data/go", interval: 1s}
    volumes: ["data:/data"]
    stop_grace_period: 0s
volumes: {data: {}}
"#;

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_compose_service_that_loads_its_data_outlasts_its_health_check() {
    let mut hosts = Hosts::start(1);
    images::import(&hosts.hosts[0], "box:1", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(&hosts.hosts[0], "slow", "app-admin");
    laptop.write("compose.yaml", LOADING);
    has(&laptop.sh("slipway compose up").failed(), &["is not up yet", "start_period", "still_starting"]);
    let job = laptop.host.json(&["ps", "--app", "slow-db"])[0]["id"].as_str().unwrap().to_owned();
    let _ = laptop.sh(&format!("slipway exec -a slow-db {job} -- touch /data/go")).ok();
    testkit::wait_until("the service", ANSWER, || (laptop.jobs("slow-db") == [job.clone()]).then_some(()));
    laptop.said("compose up");
    assert_eq!(laptop.inside("slow-db", "cat /data/starts").ok(), "start\n");
    drop(laptop);
    hosts.purge();
}

/// Each service counts its starts in a file of its name. `flaky` fails twice. The check keeps the second run of `late` from
/// counting as up, however long it takes to exit.
const TASKS: &str = r#"
x-base: &base {image: "box:1", volumes: ["data:/data"], stop_grace_period: 0s}
services:
  web: {<<: *base, command: "httpd -f -p 80 -h /data", ports: [80]}
  quick: {<<: *base, restart: "no", command: "sh -c 'echo >> /data/quick'"}
  late:
    <<: *base
    restart: "no"
    command: "sh -c 'echo >> /data/late; until [ -e /data/go ]; do sleep 1; done; exit 3'"
    healthcheck: {test: "test ! -e /data/go", interval: 1s, retries: 60}
  flaky: {<<: *base, restart: on-failure, command: "sh -c 'echo >> /data/flaky; [ $$(wc -l < /data/flaky) = 3 ]'"}
volumes: {data: {}}
"#;

#[test]
fn cluster_compose_restart_policies_decide_whether_a_job_is_replaced() {
    let mut hosts = Hosts::start(1);
    images::import(&hosts.hosts[0], "box:1", &[images::busybox()], &json!({}));
    let laptop = Laptop::new(&hosts.hosts[0], "jobs", "app-admin");
    laptop.write("compose.yaml", TASKS);
    let states = || {
        let services: Vec<Value> = serde_json::from_str(&laptop.sh("slipway compose ps --json").ok()).unwrap();
        Vec::from_iter(services.iter().map(|service| service["state"].as_str().unwrap().to_owned())).join(" ")
    };
    let starts = || laptop.inside("jobs-web", "cd /data; for f in flaky late quick; do wc -l < $f; done").ok();
    laptop.said("compose up");
    // `compose up` waits for services to start. When they end is up to their programs.
    testkit::wait_until("the tasks", ANSWER, || (states() == "completed running completed running").then_some(()));
    let _ = laptop.inside("jobs-web", "touch /data/go").ok();
    testkit::wait_until("the exit", ANSWER, || (states() == "completed exited completed running").then_some(()));
    assert_eq!(starts(), "3\n1\n1\n");

    let said = laptop.sh("slipway compose up").failed();
    has(&said, &["unchanged jobs-quick", "unchanged jobs-flaky", "deploy jobs-late: start", "service late"]);
    assert_eq!(starts(), "3\n2\n1\n");
    drop(laptop);
    hosts.purge();
}
