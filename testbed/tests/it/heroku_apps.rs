//! Push and job behaviour that apps from other platforms expect.

use api::controller::{ARTIFACT, STACK_LAYER};
use api::host::StackProgress;
use testbed::cluster::Options;
use testbed::scenario::pg;
use testbed::shared::Shared;
use testbed::{App, Cluster};
use types::app::Release;

const PYTHON: (&str, &str) = ("requirements.txt", "");
const SERVE: &str = "python -m http.server $PORT";

#[track_caller]
fn says(text: &str, words: &[&str]) {
    words.iter().for_each(|word| assert!(text.contains(word), "{word:?} is not in {text}"));
}

fn release(cluster: &Cluster, app: &App<'_>) -> Release {
    cluster.controller().call(&api::controller::APP_RELEASE, &[&app.name], &()).unwrap()
}

#[test]
fn shared_jobs_know_their_name_their_commit_and_their_limits() {
    let cluster = Shared::take();
    let worker = "worker: echo \"I am $DYNO\"; exec sleep 600\n";
    let app = App::from_files(&cluster, "dynos", &[("index.html", ""), ("Procfile", worker)]);
    app.deploy(&[]);
    let _ = app.slipway_here(&["scale", "worker=3"]).ok();
    testkit::wait_until("three numbers", crate::ANSWER, || {
        let log = app.slipway_here(&["log"]).stdout;
        (1..=3).all(|number| log.contains(&format!("I am worker.{number}\n"))).then_some(())
    });
    let line = "echo ${DYNO%%[0-9][0-9][0-9][0-9]} $HOST $SLIPWAY_COMMIT; cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null
        find /sys/fs/cgroup/ -writable -not -type l";
    let commit = app.git(&["rev-parse", "HEAD"]).ok();
    let said = app.slipway_here(&["run", "--limit", "memory=200M", line]).ok();
    assert_eq!(said.trim(), format!("run. 0.0.0.0 {}\n{}", commit.trim(), 200 << 20));
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_app_is_reached_on_its_own_port_and_address() {
    let cluster = Shared::take();
    let files = [PYTHON, ("index.html", "here"), ("Procfile", "web: python -m http.server --bind 127.0.0.1 3000\n")];
    let app = App::from_files(&cluster, "fixed-port", &files);
    says(&app.deploy(&[]), &["web listens on port 3000, not on $PORT"]);
    assert_eq!(cluster.get(&app.name).unwrap().body, "here");
    app.change(&[("index.html", "again")]);
    assert!(!app.deploy(&[]).contains("listens on"), "the port is remembered");
    assert_eq!(cluster.get(&app.name).unwrap().body, "again");
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_settings_need_no_commit() {
    let cluster = Shared::take();
    let files = [("api/requirements.txt", ""), ("api/index.html", "api"), ("shared/index.html", "shared")];
    let app = App::from_files(&cluster, "monorepo", &files);
    let set = |variable: &str| drop(app.slipway_here(&["env", "set", variable]).ok());
    says(&app.push().failed(), &["SLIPWAY_APP_DIR=api"]);
    set("SLIPWAY_APP_DIR=api");
    let refused = app.push().failed();
    assert!(refused.contains("(no_web)") && !refused.contains("Installing"), "{refused}");
    set("SLIPWAY_START_COMMAND=sleep 600");
    set("SLIPWAY_START_TIMEOUT=2s");
    says(&app.push().failed(), &["(health_check_failed)", "opened no port", "SLIPWAY_START_TIMEOUT=5m"]);
    set("SLIPWAY_START_TIMEOUT=3m");
    set(&format!("SLIPWAY_START_COMMAND={SERVE}"));
    app.deploy(&[]);
    assert_eq!(cluster.get(&app.name).unwrap().body, "api");
    set(&format!("SLIPWAY_START_COMMAND={SERVE} --directory ../shared"));
    assert_eq!(cluster.get(&app.name).unwrap().body, "shared");
    let timeout =
        || release(&cluster, &app).processes.values().next().unwrap().ports[0].check.clone().unwrap().start_timeout_ms;
    assert_eq!(timeout(), 180_000);
    let _ = app.slipway_here(&["port", "set", "web", "8080", "--start-timeout", "5m"]).ok();
    assert_eq!(timeout(), 300_000);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_app_keeps_its_version_and_shares_its_layer() {
    let cluster = Shared::take();
    let procfile = format!("web: {SERVE}\n");
    let apps = ["keeps", "shares"]
        .map(|name| App::from_files(&cluster, name, &[PYTHON, ("Procfile", &procfile), (".python-version", "3.14")]));
    let layers = apps.each_ref().map(|app| {
        says(&app.deploy(&[]), &["Python 3.14.", ".python-version, line 1 requires 3.14"]);
        let slug = cluster.controller().call(&ARTIFACT, &[release(&cluster, app).artifacts[0].as_str()], &()).unwrap();
        slug.stack_layers().to_vec()
    });
    assert_eq!(layers[0], layers[1]);
    let [app, _] = &apps;
    app.change(&[(".python-version", "3.99")]);
    says(
        &app.push().failed(),
        &["Python 3.99 is not available", "3.13, 3.14", ".python-version", "(version_unavailable)"],
    );
    app.change(&[(".python-version", ""), ("Aptfile", "no-such-package")]);
    says(&app.push().failed(), &["no package called no-such-package", "Aptfile, line 1", "(package_unavailable)"]);
    app.change(&[("Aptfile", "")]);
    says(&app.deploy(&[]), &["Python 3.14.", "the version of the last deployment"]);
    apps.iter().for_each(|app| drop(app.slipway_here(&["delete", "--yes"]).ok()));
}

#[test]
fn shared_large_environment_fits_many_process_types() {
    let cluster = Shared::take();
    let procfile: String = (0..12).map(|number| format!("w{number}: exec sleep 600\n")).collect();
    let app = App::from_files(
        &cluster,
        "roomy",
        &[("index.html", ""), ("Procfile", &format!("web: [ ${{#A}} = 60000 ] && .slipway/serve\n{procfile}"))],
    );
    let _ = app.slipway_here(&["env", "set", &format!("A={}", "a".repeat(60_000))]).ok();
    app.deploy(&[]);
    assert_eq!(cluster.get(&app.name).unwrap().status, 200);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_push_with_git_lfs_is_told_how_to_go_on() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "large-files", &[("index.html", "")]);
    let _ = app.inside("sh", &["-c", "git lfs install --local && git lfs track '*.psd'"]).ok();
    app.change(&[("logo.psd", "layers"), (".slugignore", "*.psd")]);
    says(&app.push().to_string(), &["status 403", "git push --no-verify"]);
    app.deploy(&["--no-verify"]);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn first_push_creates_addons_and_every_push_passes_the_declared_checks() {
    let mut cluster = Cluster::start(Options::default());
    pg::prepare(std::slice::from_ref(&cluster));
    let manifest = r#"{"addons": ["heroku-postgresql:essential-0", {"plan": "heroku-redis", "as": "CACHE"}, "papertrail"],
        "healthchecks": {"web": [{"type": "startup", "path": "/up", "content": "it's fine", "wait": 1}]}}"#;
    let app = App::from_files(&cluster, "declared", &[("index.html", ""), ("up", "down"), ("app.json", manifest)]);
    let _ = app.slipway_here(&["env", "set", "SLIPWAY_START_TIMEOUT=3s"]).ok();
    says(
        &app.push().failed(),
        &[
            "DATABASE_URL is set",
            "papertrail of app.json is not created",
            "GET /up: the response does not contain",
            "(health_check_failed)",
        ],
    );
    let _ = app.slipway_here(&["env", "set", "SLIPWAY_START_TIMEOUT=1m"]).ok();
    app.change(&[("up", "it's fine")]);
    app.deploy(&[]);
    assert_eq!(
        cluster.json(&["resource", "--app", "declared"]).as_array().unwrap().len(),
        2,
        "the second push made no more"
    );
    assert_eq!(app.slipway_here(&["run", "echo ${DATABASE_URL%%:*} ${CACHE_URL%%:*}"]).ok().trim(), "postgres redis");
    says(&app.slipway_here(&["port"]).ok(), &["/up"]);
    app.change(&[("app.json", "{}")]);
    app.deploy(&[]);
    assert!(!app.slipway_here(&["port"]).ok().contains("/up"));
    cluster.purge();
}

/// Deploy the app's slug as an earlier version recorded it: on these layers, with their names and nothing else.
fn relabel(cluster: &Cluster, app: &App<'_>, layers: &[(&str, &str)]) -> Vec<api::host::StackLayer> {
    let controller = cluster.controller().timeout(None);
    let make = |(name, distribution): &(&str, &str)| match controller
        .lines(&STACK_LAYER, &[name], &[("distribution", distribution)], &())
        .unwrap()
        .last()
    {
        Some(Ok(StackProgress::Ready(layer))) => layer,
        other => panic!("{name}: {other:?}"),
    };
    let made: Vec<_> = layers.iter().map(make).collect();
    let current = release(cluster, app);
    let mut slug = controller.call(&ARTIFACT, &[current.artifacts[0].as_str()], &()).unwrap();
    let digests = made.iter().map(|layer| layer.digest.clone()).chain(slug.own_layers().to_vec()).collect::<Vec<_>>();
    slug.meta.retain(|name, _| !name.starts_with("stack."));
    slug.meta.insert("stack.layers".to_owned(), Vec::from_iter(layers.iter().map(|(name, _)| *name)).join(","));
    let new = serde_json::from_value(
        serde_json::json!({ "type": "slug", "layers": digests, "meta": slug.meta, "app": app.name }),
    )
    .unwrap();
    let old = controller.call(&api::controller::ARTIFACT_CREATE, &[], &new).unwrap();
    let new = serde_json::json!({ "app_id": app.name, "artifacts": [old.id], "processes": current.processes, "deploy": true });
    let wanted = controller.call(&api::controller::RELEASE_CREATE, &[], &serde_json::from_value(new).unwrap()).unwrap();
    testkit::wait_until("the deployment", crate::ANSWER, || (release(cluster, app).id == wanted.id).then_some(()));
    made
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn slug_on_the_layers_of_the_host_stays_there_and_its_next_push_keeps_its_python() {
    let mut cluster = Cluster::start(Options::default());
    let app = App::from_files(
        &cluster,
        "older",
        &[PYTHON, ("Procfile", "web: $(command -v /usr/bin/python3 || echo python) -m http.server $PORT\n")],
    );
    app.deploy(&[]);
    let made = relabel(&cluster, &app, &[("run", "host"), ("python", "host")]);
    says(&app.slipway_here(&["stack", "rebase"]).to_string(), &["is on the latest stack"]);
    app.change(&[("runtime.txt", "python-2.7.18")]);
    let series = Vec::from_iter(made[1].packages["python3"].split('.').take(2)).join(".");
    says(&app.deploy(&[]), &[&format!("Python {series}."), "until that file changes"]);
    // As after an upgrade of the host's distribution. On a host with Debian 13 there is no second release.
    if relabel(&cluster, &app, &[("run", "debian-13"), ("python-3.13", "debian-13")])[0].system != made[0].system {
        says(&app.slipway_here(&["stack", "rebase"]).failed(), &["it was built on debian trixie", "push it"]);
    }
    cluster.save_stack();
    cluster.purge();
}
