//! A project in a real Gitea: merges, previews of all services, and hostile pull requests.

use api::controller::{self as endpoints, Connection, Head, HeadStatus};
use serde_json::{Value, json};
use testbed::cluster::Options;
use testbed::scenario::previews::forge::{Forge, REPOSITORY, connection};
use testbed::scenario::previews::{Inventory, LIMIT, get, list};
use testbed::{Cluster, images, shell};

use crate::laptop::{Laptop, has};
use crate::projects::postgres_programs;

const SHOP: &str = r#"
x-slipway:
  variables:
    SESSION: {generate: hex}
    STRIPE: {stored: true, default: unset}
    LIVE_ONLY: {stored: true, default: unset}
    API_URL: {url: api}
  previews:
    fork: true
    inherit: [STRIPE=STRIPE_TEST]
    service: api
    scrub: psql $$DATABASE_URL -c "update people set mail = 'nobody'"
    seed: psql $$DATABASE_URL -c "insert into people values ('seeded')"
    idle_s: 30
services:
  web:
    build: .
    environment: {API_URL: "${API_URL}"}
    ports: [8080]
    x-slipway: {builder: buildpacks, directory: web, paths: [web]}
  docs:
    build: docs
    environment: {SESSION: "${SESSION}"}
    ports: [8080]
    x-slipway: {builder: buildpacks, build_command: "echo $$SESSION > index.html"}
  api: &api
    build: api
    environment:
      DATABASE_URL: postgres://postgres:local@db/shop
      REDIS_URL: redis://cache:6379
      SESSION: ${SESSION}
      STRIPE: ${STRIPE}
      LIVE_ONLY: ${LIVE_ONLY}
    ports: [8080]
    depends_on: [db, cache]
    stop_grace_period: 0s
    x-slipway: {builder: dockerfile}
  worker:
    <<: *api
    command: sleep 100000
    ports: []
  db:
    image: postgres:18
    environment: {POSTGRES_PASSWORD: local, POSTGRES_DB: shop}
    x-slipway: {managed: true}
  cache:
    image: redis:7
    x-slipway: {managed: true}
"#;

const API: &str = "FROM tools:1\nCOPY index.html /www/\nCMD httpd -f -p $PORT -h /www\n";

struct Shop<'a> {
    host: &'a Cluster,
    forge: Forge,
    laptop: Laptop<'a>,
}

impl Shop<'_> {
    /// Waits until a commit of the branch, or of a pull request, is deployed or has failed.
    fn wait(&self, number: Option<u64>, commit: &str) -> Head {
        testkit::wait_until(&format!("the end of {commit}"), LIMIT, || {
            let state = connection(self.host, "shop").state;
            let head = number.map_or(state.branch.as_ref(), |number| state.pull_requests.get(&number));
            head.filter(|head| {
                head.commit == commit && matches!(head.status, HeadStatus::Deployed | HeadStatus::Failed)
            })
            .cloned()
        })
    }

    #[track_caller]
    fn deployed(&self, number: Option<u64>, commit: &str) -> Head {
        let head = self.wait(number, commit);
        let log = self.host.slipway(&["builds", "log", "--app", head.app.as_ref().map_or("shop", |app| app.as_str())]);
        testbed::say(&log.stdout);
        assert_eq!(head.status, HeadStatus::Deployed, "{head:?}");
        head
    }

    fn sql(&self, app: &str, statement: &str) -> String {
        self.laptop.inside(app, &format!("psql $DATABASE_URL -Atqc \"{statement}\"")).ok()
    }

    fn builds(&self, app: &str) -> Vec<endpoints::Build> {
        self.host.controller().call(&endpoints::BUILDS, &[app], &()).unwrap()
    }

    /// The app of a service of a project.
    fn app(&self, project: &str, service: &str) -> String {
        let services = self.host.controller().call(&endpoints::COMPOSE, &[project], &()).unwrap();
        services.into_iter().find(|one| one.service == service).unwrap().app.to_string()
    }
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_project_deploys_from_gitea_and_previews_all_services() {
    let host = &Cluster::start(Options { disk_bytes: Some(16 << 30), has_reflinks: true, ..Options::default() });
    host.load_layers(&["postgresql-18", "redis"]);
    images::import(
        host,
        "tools:1",
        &[images::busybox(), images::programs(&[&postgres_programs().join("psql")])],
        &json!({}),
    );
    let files = [
        ("compose.yaml", SHOP),
        ("web/index.html", "web one"),
        ("docs/index.html", ""),
        ("api/Dockerfile", API),
        ("api/index.html", "api one"),
    ];
    let shop = Shop { host, forge: Forge::start(host, &files), laptop: Laptop::new(host, "shop", "app-admin") };
    let Shop { forge, laptop, .. } = &shop;
    laptop.write("token", &forge.token);

    laptop.said("create shop --no-remote");
    laptop
        .said(&format!("repo connect {}/owner/site.git --forge gitea --token --webhook --app shop < token", forge.url));
    shop.deployed(None, &forge.git(&["rev-parse", "HEAD"]));
    assert_eq!([get(host, "shop-web", "/").body, get(host, "shop-api", "/").body], ["web one", "api one"]);
    shop.sql("shop-worker", "create table people as select current_user::text || chr(64) as mail");
    laptop.said("repo set --webhook --app shop");
    assert_eq!(forge.api("GET", &format!("{REPOSITORY}/hooks"), &Value::Null).as_array().unwrap().len(), 1);

    laptop.said("env set STRIPE=live-key STRIPE_TEST=test-key LIVE_ONLY=live-only --app shop");
    let web = laptop.jobs("shop-web");
    shop.deployed(None, &forge.push("main", &[("api/index.html", "api two")]));
    assert_eq!(get(host, "shop-api", "/").body, "api two");
    assert_eq!(["shop-web", "shop-api", "shop-worker"].map(|app| shop.builds(app).len()), [1, 2, 0]);
    assert_eq!(laptop.jobs("shop-web"), web, "an unchanged service was restarted");

    narrow_roles(&shop);
    create_bank(&shop);
    let inventory = Inventory::of(host);
    let (number, preview) = preview(&shop);
    isolation(&shop, &preview);
    sleep_and_reset(&shop, &preview);
    hostile(&shop, number);
    let ids = inventory.newer_apps(host);
    forge.set_open(number, false);
    inventory.wait_until_restored(host, &ids);
}

/// A role for the project's own app alone reaches none of its services.
fn narrow_roles(Shop { host, .. }: &Shop<'_>) {
    let narrow = Laptop {
        host,
        dir: host.path("shop"),
        variables: host.login(&["narrow", "--role", "app-admin", "--for", "shop"]).into(),
    };
    for command in ["env set COMPOSE_FILE=other.yaml", "env set STRIPE=other", "previews on --scrub ''", "rebuild"] {
        has(&narrow.sh(&format!("slipway {command} --app shop")).failed(), &["project shop"]);
    }
}

fn preview(shop: &Shop<'_>) -> (u64, String) {
    let Shop { host, forge, .. } = shop;
    let commit = forge.push("change", &[("web/index.html", "web two")]);
    let (start, number) = (os::clock::now(), forge.open("owner", "change"));
    shop.wait(Some(number), &commit);
    let took = os::clock::now().since(start);
    let head = shop.deployed(Some(number), &commit);
    let name = head.app.unwrap().to_string();
    let [web, api] = ["web", "api"].map(|service| shop.app(&name, service));
    let build_ms: u64 = shop.builds(&web)[0].phases.iter().map(|phase| phase.millis).sum();
    testbed::say(&format!("the whole preview took {took:.1?}, with {build_ms} ms for the build of web"));
    assert!(shop.builds(&api).is_empty(), "an unchanged service was built");
    assert_eq!([&web, &api, "shop-web"].map(|app| get(host, app, "/").body), ["web two", "api two", "web one"]);
    assert_eq!(shop.laptop.inside(&web, "echo -n $API_URL").ok(), head.urls["api"].trim_end_matches('/'));
    assert_eq!(shop.sql(&shop.app(&name, "worker"), "select mail from people order by mail"), "nobody\nseeded\n");
    let comments = testkit::wait_until("the comment", LIMIT, || {
        let comments = forge.api("GET", &format!("{REPOSITORY}/issues/{number}/comments"), &Value::Null);
        comments.to_string().contains(&head.urls["api"]).then_some(comments)
    });
    assert!(comments.as_array().unwrap().len() == 1 && comments.to_string().contains(&head.urls["web"]), "{comments}");
    let text = comments[0]["body"].as_str().unwrap();
    assert!(text.ends_with("this commit would do this:\n\n- deploy `web`"), "{text}");
    has(
        &forge.api("GET", &format!("{REPOSITORY}/commits/main/status"), &Value::Null).to_string(),
        &["Deployed: revision 3 runs"],
    );
    (number, name)
}

/// Each attempt works from production, which shows that it could work.
fn isolation(shop: &Shop<'_>, preview: &str) {
    let (laptop, worker) = (&shop.laptop, shop.app(preview, "worker"));
    let of_production = |script: &str| laptop.inside("shop-api", script).ok().trim().to_owned();
    let address = |variable: &str| of_production(&format!("echo ${variable} | sed \"s/.*@//;s,/.*,,;s/:/ /\""));
    let resolved = |variable: &str| {
        let (host, port) =
            address(variable).split_once(' ').map(|(host, port)| (host.to_owned(), port.to_owned())).unwrap();
        format!(
            "{} {port}",
            of_production(&format!(
                "nslookup -type=a {host}. | sed -n \"s/^Address: \\([0-9.]*\\)$/\\1/p\" | head -n1"
            ))
        )
    };
    let targets = [resolved("DATABASE_URL"), resolved("REDIS_URL"), format!("{} 8080", of_production("hostname -i"))];
    let connections = targets.map(|target| format!("nc -w 2 {target} -e true"));
    for attempt in connections
        .into_iter()
        .chain([format!("PGCONNECT_TIMEOUT=2 psql {} -c \"select 1\"", of_production("echo $DATABASE_URL"))])
    {
        let _ = laptop.inside("shop-worker", &attempt).ok();
        assert_ne!(laptop.inside(&worker, &attempt).code, 0, "{attempt}");
    }
    assert_eq!(
        laptop.inside(&worker, "echo $STRIPE $LIVE_ONLY; wget -qO- http://web:8080").ok(),
        "test-key unset\nweb two"
    );
    assert_eq!(get(shop.host, "shop-docs", "/").body.trim(), of_production("echo $SESSION"));
    let variables = laptop.inside(&worker, "env").ok() + &get(shop.host, &shop.app(preview, "docs"), "/").body;
    for secret in of_production("echo $STRIPE $LIVE_ONLY $SESSION $DATABASE_URL $REDIS_URL").split(' ') {
        assert!(secret.len() > 7 && !variables.contains(secret), "{secret}");
    }
}

fn sleep_and_reset(shop: &Shop<'_>, preview: &str) {
    let Shop { host, laptop, .. } = shop;
    let [web, worker] = ["web", "worker"].map(|service| shop.app(preview, service));
    shop.sql(&worker, "delete from people");
    testkit::wait_until("the sleep", LIMIT, || (list(host, "shop")[0].state == "sleeping").then_some(()));
    assert!(laptop.jobs(&web).is_empty() && laptop.jobs(&worker).is_empty());
    assert_eq!(get(host, &web, "/").body, "web two");
    testkit::wait_until("the worker", LIMIT, || laptop.jobs(&worker).pop());
    assert_eq!(shop.sql(&worker, "select count(*) from people"), "0\n");
    laptop.said(&format!("previews reset {preview} --app shop"));
    assert_eq!(shop.sql(&worker, "select mail from people order by mail"), "nobody\nseeded\n");
}

/// Further keys of a pull request's file. `PROBE` starts a service.
const HOSTILE: [&str; 22] = [
    "name: bank\nservices: {x: {PROBE}}",
    "services: {x: {PROBE, x-slipway: {app: bank}}}",
    "services: {x: {PROBE, x-slipway: {app: shop-api, builder: image}}}",
    "services: {x: {PROBE, ports: [80], x-slipway: {routes: [{domain: bank.example.test, path: /login}]}}}",
    "services: {x: {PROBE, ports: [80], x-slipway: {routes: [{domain: shop-web.slipway.localhost, path: /a}, {domain: '*.example.test'}]}}}",
    "services: {x: {PROBE, ports: ['3222:22', '3443:443'], x-slipway: {routes: [{type: tcp, port: 3333}]}}}",
    "services: {x: {PROBE, x-slipway: {builder: image, processes: {web: {ports: [{port: 80, proto: tcp, host_port: 3444}]}}}}}",
    "services: {x: {PROBE, volumes: ['one:/a', 'two:/b']}}\nvolumes: {one: {external: true, name: bank_vault}, two: {name: vault}}",
    "services: {x: {PROBE, volumes: ['/etc:/a', '/var/run/docker.sock:/b']}}",
    "services: {x: {PROBE, volumes: ['one:/a']}}\nvolumes: {one: {x-slipway: {from: /etc/hostname, standby: true}}}",
    "services: {x: {PROBE, env_file: [../../../proc/self/environ]}}",
    "services: {x: {PROBE, secrets: [a]}}\nsecrets: {a: {file: /data/ssh_host_ed25519_key}}",
    "services: {x: {PROBE, environment: {A: '${A}'}}}\nx-slipway: {variables: {A: {command: 'touch /tmp/MARK /data/MARK; echo live-key'}}}",
    "services: {x: {PROBE, environment: [STRIPE, LIVE_ONLY, 'A=${LIVE_ONLY:-}', 'B=${PATH:-}']}}",
    "services: {x: {PROBE, environment: {A: '${A}'}}}\nx-slipway: {variables: {A: {service: bank, variable: PIN}}}",
    "services: {x: {PROBE}}\nx-slipway: {previews: {inherit: [LIVE_ONLY], source: bank, scrub: '', max: 100}}",
    "services: {x: {PROBE, x-slipway: {links: [bank, shop-api]}}}",
    "services: {x: {PROBE, networks: [a], container_name: bank-web, hostname: shop-api-web}}\nnetworks: {a: {external: true, name: bank}}",
    "services: {x: {PROBE, privileged: true, network_mode: host}}",
    "services: {x: {PROBE, x-slipway: {builder: image, datastores: [{engine: redis, service: bank}]}}}",
    "services: {x: {PROBE, x-slipway: {builder: image, processes: {web: {count: 50, omni: true, priority: high}}, tasks: {t: {command: 'true', schedule: '@hourly'}}}}}",
    "include: [/etc/passwd]\nservices: {x: {PROBE}}",
];

/// The settings, jobs, routes, links, volumes and datastores of all apps that are not previews.
fn outside(host: &Cluster) -> Vec<Value> {
    let controller = host.controller();
    let apps =
        ["bank", "shop", "shop-web", "shop-docs", "shop-api", "shop-worker", "shop-db", "shop-cache"].map(|name| {
            let mut jobs = controller.call(&endpoints::JOBS, &[name], &()).unwrap();
            jobs.retain(|job| json!(job)["state"] == "up" && name != "shop");
            json!([
                controller.call(&endpoints::APP, &[name], &()).unwrap(),
                controller.call(&endpoints::ROUTES, &[name], &()).unwrap(),
                controller.call(&endpoints::LINKS, &[name], &()).unwrap(),
                controller.call(&endpoints::RESOURCES, &[name], &()).unwrap(),
                Vec::from_iter(jobs.into_iter().map(|job| job.id)),
            ])
        });
    let names = host
        .json(&["apps"])
        .as_array()
        .unwrap()
        .iter()
        .filter(|app| app["preview"].is_null())
        .map(|app| app["name"].clone())
        .collect();
    apps.into_iter()
        .chain([names, host.slipway(&["exec", "--app", "bank", "web", "--", "ls", "/vault"]).ok().into()])
        .collect()
}

/// The app that the hostile files aim at, and their image.
fn create_bank(Shop { host, laptop, .. }: &Shop<'_>) {
    for command in [
        "create bank --no-remote",
        "env set PIN=bank-secret",
        "route add bank.example.test",
        "volume create vault",
        "volume attach vault web /vault",
    ] {
        laptop.said(&format!("{command}{}", if command.starts_with("create") { "" } else { " --app bank" }));
    }
    laptop.said("deploy tools:1 --port 8080 --app bank -- sh -c 'echo gold > /vault/gold; exec httpd -f -p 8080'");
    let mut image = host.command(&host.binary());
    images::write_layout(&host.path("probe"), &[images::busybox()], &json!({}));
    let _ = shell::run(image.args([
        "image",
        "import",
        host.path("probe").to_str().unwrap(),
        "--name",
        "probe:1",
        "--shared",
    ]))
    .ok();
}

fn hostile(shop: &Shop<'_>, number: u64) {
    let Shop { host, forge, .. } = shop;
    let (before, mut deployed) = (outside(host), 0);
    for file in HOSTILE {
        let probe = "image: 'probe:1', command: [sh, -c, 'touch /a/x /b/x; exec httpd -f -p $${PORT:-80}'], expose: [80], stop_grace_period: 0s";
        let head = shop.wait(Some(number), &forge.push("change", &[("compose.yaml", &file.replace("PROBE", probe))]));
        testbed::say(&format!("{file}\n  {} {:?} {}", os::clock::wall(), head.status, head.message));
        assert_eq!(outside(host), before, "{file}");
        if head.status == HeadStatus::Deployed {
            deployed += 1;
            check_confined(shop, &shop.app(head.app.unwrap().as_str(), "x"));
        }
    }
    assert!(deployed >= 12, "only {deployed} files were deployed, so the others prove little");
}

fn check_confined(Shop { host, laptop, .. }: &Shop<'_>, app: &str) {
    let controller = host.controller();
    let routes = controller.call(&endpoints::ROUTES, &[app], &()).unwrap();
    assert!(
        routes.iter().all(|route| route.port == 0 && route.domain == format!("{app}.slipway.localhost")),
        "{routes:?}"
    );
    assert!(controller.call(&endpoints::LINKS, &[app], &()).unwrap().is_empty());
    assert!(controller.call(&endpoints::TASKS, &[app], &()).unwrap().is_empty());
    let release = controller.call(&endpoints::APP_RELEASE, &[app], &()).unwrap();
    assert!(
        release.processes.values().all(|spec| !spec.omni && spec.ports.iter().all(|port| port.host_port.is_none()))
    );
    assert_eq!(laptop.jobs(app).len(), 1);
    let seen = laptop.inside(app, "cat /a/* /b/* /run/secrets/* 2>/dev/null; env").ok();
    has(&seen, &["SLIPWAY_PREVIEW_HOST"]);
    assert!(["live-", "bank-secret", "gold"].iter().all(|secret| !seen.contains(secret)), "{seen}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_refers_to_another_apps_preview_or_to_that_app() {
    let host = &crate::single_host();
    let forge = Forge::start(host, &[("web/index.html", "web"), ("api/index.html", "api")]);
    let url = format!("{}/owner/site.git", forge.url);
    for name in ["api", "web"] {
        let command = "SLIPWAY_BUILD_COMMAND=echo $API_URL > index.html";
        let _ = host.slipway(&["create", name, "--no-remote"]).ok();
        let _ = host.slipway(&["env", "set", &format!("SLIPWAY_APP_DIR={name}"), command, "--app", name]).ok();
        let _ = forge
            .repo(host, name, &["connect", &url, "--forge", "gitea", "--token", "--paths", &format!("{name}/**")])
            .ok();
        let _ = host.slipway(&["previews", "on", "--app", name]).ok();
    }
    let _ = host.slipway(&["previews", "on", "--refer", "API_URL=api", "--app", "web"]).ok();
    // Only `web` hears of a pull request.
    forge.add_webhook(&connection(host, "web"));
    let built_with = |branch: &str, files: &[(&str, &str)]| {
        forge.push(branch, files);
        let number = forge.open("owner", branch);
        let head = testkit::wait_until("the preview", LIMIT, || {
            connection(host, "web")
                .state
                .pull_requests
                .remove(&number)
                .filter(|head| head.status == HeadStatus::Deployed)
        });
        get(host, head.app.unwrap().as_str(), "/").body
    };
    let both = built_with("both", &[("web/a", ""), ("api/a", "")]);
    assert_eq!(Some(both.trim()), list(host, "api")[0].url.as_deref());
    assert_eq!(built_with("one", &[("web/b", "")]).trim(), "http://api.slipway.localhost");
}

const PAGES: &str = "x-slipway: {variables: {KEY: {generate: hex}}}\nservices:\n  \
    web: {build: web, ports: [80], environment: {KEY: '${KEY}', MAIL: '${MAIL:-none}'}, stop_grace_period: 0s}\n";

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_branch_returns_after_a_rollback_local_files_and_a_promotion() {
    let host = &crate::single_host();
    images::import(host, "box:1", &[images::busybox()], &json!({}));
    let dockerfile = "FROM box:1\nCOPY index.html /www/\nCMD httpd -v -f -p 80 -h /www\n";
    let files = [
        ("compose.yaml", PAGES),
        ("compose.staging.yaml", "services: {}"),
        ("web/Dockerfile", dockerfile),
        ("web/index.html", "one"),
    ];
    let shop = Shop { host, forge: Forge::start(host, &files), laptop: Laptop::new(host, "shop", "app-admin") };
    let Shop { forge, laptop, .. } = &shop;
    let page = |app: &str| get(host, app, "/").body;
    let resumes_with = |text: &str| {
        has(&laptop.said("repo --app shop"), &["held"]);
        laptop.said("repo resume --app shop");
        testkit::wait_until("the end of the hold", LIMIT, || {
            let Connection { hold, state, .. } = connection(host, "shop");
            (hold.is_none() && state.branch?.status == HeadStatus::Deployed).then_some(())
        });
        assert_eq!(page("shop-web"), text);
    };
    let shows_status = |text: &str| {
        laptop.said("repo sync --app shop");
        testkit::wait_until(text, LIMIT, || {
            let status = forge.api("GET", &format!("{REPOSITORY}/commits/main/status"), &Value::Null);
            status.to_string().contains(text).then_some(())
        });
    };
    files.iter().for_each(|(name, text)| laptop.write(name, text));
    laptop.write("token", &forge.token);
    laptop.said("create shop --no-remote");
    laptop
        .said(&format!("repo connect {}/owner/site.git --forge gitea --token --webhook --app shop < token", forge.url));
    shop.deployed(None, &forge.git(&["rev-parse", "HEAD"]));
    shop.deployed(None, &forge.push("main", &[("web/index.html", "two")]));

    // The stored files of revisions are sealed with the key that this deletes.
    let _ = host.slipway(&["secrets", "rotate"]).ok();
    laptop.said("rollback --app shop");
    assert_eq!(page("shop-web"), "one");
    resumes_with("two");

    laptop.said("rollback --app shop-web");
    shows_status("held at earlier code: web");
    shop.deployed(None, &forge.push("main", &[("NOTES.md", "")]));
    laptop.said("env set MAIL=new-secret --app shop");
    has(&laptop.said("rebuild --app shop"), &["held shop-web", "keeps its earlier MAIL"]);
    assert_eq!(page("shop-web"), "one");
    laptop.said("repo resume --app shop");
    testkit::wait_until("the held service", LIMIT, || {
        (page("shop-web") == "two" && connection(host, "shop").state.branch?.status == HeadStatus::Deployed)
            .then_some(())
    });

    laptop.write("web/index.html", "local");
    laptop.said("project up");
    assert_eq!(page("shop-web"), "local");
    assert_eq!(laptop.inside("shop-web", "echo -n $MAIL").ok(), "new-secret");
    shows_status("replaced by other files");
    resumes_with("two");

    laptop.said("project up --environment staging");
    laptop.said("promote --from shop --to shop-staging --yes");
    assert_eq!(page("shop-staging-web"), "two");
    laptop.said("rebuild --no-cache --app shop-staging");
    assert_eq!(page("shop-staging-web"), "two");

    let directory = testkit::TempDir::new("backups");
    let _ = host.slipway(&["backups", "setup", directory.path().to_str().unwrap(), "--drill-every", "0"]).ok();
    let _ = host.slipway(&["backups", "create"]).ok();
    let now = os::clock::wall().to_string();
    has(
        &host.slipway(&["backups", "restore", "--app", "shop", "--at", &now, "--yes"]).failed(),
        &["has none of its data"],
    );

    let follower = laptop.sh("\"$CLIENT\" log --follow -n 0 --app shop > followed 2>&1 & echo $!").ok();
    testkit::wait_until("a new line", LIMIT, || {
        page("shop-web");
        std::fs::read_to_string(laptop.dir.join("followed")).ok().filter(|text| text.contains("web/"))
    });
    let _ = laptop.sh(&format!("kill {follower}")).ok();
}
