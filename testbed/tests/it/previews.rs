//! Previews of pushed branches.

use testbed::cluster::{HTTP_PORT, Options};
use testbed::scenario::previews::{self, Inventory, LIMIT, get, list, notes_app, push_branch};
use testbed::{App, Cluster};
use testkit::wait_until;

use crate::single_host;

const MANIFEST: &str = r#"{
  "env": {"STAGE": "production"},
  "cron": [{"command": "true", "schedule": "@daily"}],
  "environments": {"review": {
    "env": {"STAGE": "review", "HEROKU_APP_NAME": {"required": true}},
    "scripts": {"postdeploy": "echo seeded $STAGE $HEROKU_APP_NAME", "pr-predestroy": "true"}
  }}
}"#;

fn run(cluster: &Cluster, app: &str, script: &str) -> testbed::shell::Output {
    cluster.slipway(&["run", "--app", app, "--", "bash", "-c", script])
}

#[test]
fn cluster_branches_get_previews_that_leave_nothing() {
    let cluster = single_host();
    let app = App::from_files(&cluster, "site", &[("index.html", "main"), ("app.json", MANIFEST)]);
    app.deploy(&[]);
    let slipway = |args: &[&str]| app.slipway_here(args);
    assert!(app.git(&["push", "slipway", "main:other"]).failed().contains("does not deploy"));
    let _ = slipway(&["previews", "on", "--max", "2"]).ok();
    let inventory = Inventory::of(&cluster);

    let (pushed, first) = push_branch(&cluster, &app, "Fix/Ünïcode_login", &[("index.html", "first")]);
    assert!(
        pushed.stderr.contains(&format!("http://{first}.slipway.localhost"))
            && pushed.stderr.contains(&format!("seeded review {first}")),
        "{pushed}"
    );
    assert!(pushed.stderr.contains("pr-predestroy") && !pushed.stderr.contains("app.json needs"), "{pushed}");
    let answer = get(&cluster, &first, "/");
    assert!(answer.body == "first" && answer.headers.to_lowercase().contains("x-robots-tag: noindex"), "{answer:?}");
    let tasks = |name: &str| cluster.json(&["task", "list", "--app", name]).as_array().unwrap().len();
    assert_eq!((tasks("site"), tasks(&first)), (1, 0));
    let _ = slipway(&["previews", "on", "--seed", "exit 3"]).ok();
    let (_, second) = push_branch(&cluster, &app, "fix/ünïcode-login", &[("index.html", "second")]);
    assert_eq!([&second, &first, "site"].map(|name| get(&cluster, name, "/").body), ["second", "first", "main"]);
    assert!(app.git(&["push", "slipway", "main:refs/heads/third"]).failed().contains("which is its limit"));
    assert!(app.git(&["push", "slipway", "main:refs/heads/Fix"]).failed().contains("cannot have the branches"));

    let shown = slipway(&["previews"]).stderr;
    assert!(shown.contains(&format!("{second}: the seed command failed")) && !shown.contains(&first), "{shown}");
    assert!(slipway(&["previews", "on", "--idle", "1s"]).failed().contains("--idle is 1 s"));

    // A second push, a rewritten history, and a clone with all branches.
    app.change(&[("index.html", "second again")]);
    let _ = app.git(&["push", "slipway", "HEAD"]).ok();
    assert_eq!(get(&cluster, &second, "/").body, "second again");
    assert!(app.git(&["push", "slipway", "HEAD^:fix/ünïcode-login"]).failed().contains("rejected"));
    let _ = app.git(&["push", "--force", "slipway", "HEAD^:fix/ünïcode-login"]).ok();
    assert_eq!(get(&cluster, &second, "/").body, "second");
    assert_eq!(app.clone_back(), app.git(&["rev-parse", "main"]).ok());

    // The client sends no object for the merge, and the parent must still have all once the preview is gone.
    let _ = app.git(&["push", "slipway", "Fix/Ünïcode_login:main"]).ok();
    let ids = inventory.newer_apps(&cluster);
    let _ = app.git(&["push", "slipway", "--delete", "Fix/Ünïcode_login"]).ok();
    assert_eq!(get(&cluster, &first, "/").status, 404);
    assert_eq!(get(&cluster, "site", "/").body, "first");
    assert_eq!(app.clone_back(), app.git(&["rev-parse", "Fix/Ünïcode_login"]).ok());

    let password =
        cluster.json(&["previews", "on", "--password", "--app", "site"])["password"].as_str().unwrap().to_owned();
    let refused =
        wait_until("the password", LIMIT, || Some(get(&cluster, &second, "/")).filter(|answer| answer.status == 401));
    assert!(testkit::codes::record_in(format!("{refused:?}")).contains("password_required"), "{refused:?}");
    let host = format!("Host: {second}.slipway.localhost");
    let curl = |login: &str| {
        cluster.inside(
            "curl",
            &["-fsS", "--noproxy", "*", "-u", login, "-H", &host, &format!("http://127.0.0.1:{HTTP_PORT}")],
        )
    };
    assert_eq!(curl(&format!("anybody:{password}")).ok(), "second");
    assert!(curl("anybody:wrong").failed().contains("401"));

    let _ = cluster.slipway(&["route", "add", "demo.example.test", "--app", &second]).ok();
    assert_eq!(cluster.get_host("demo.example.test").unwrap().status, 401);

    // Without a password of its own, it has the parent's.
    let digest = list(&cluster, "site")[0].preview.settings.password_sha256.clone().unwrap();
    let _ = slipway(&["route", "update", "site.slipway.localhost", &format!("password_sha256={digest}")]).ok();
    let _ = slipway(&["previews", "on", "--password=off"]).ok();
    assert_eq!(cluster.json(&["route", "--app", &second])[0]["policy"]["password_sha256"], digest);

    let _ = slipway(&["previews", "on", "--lifetime", "1s"]).ok();
    inventory.wait_until_restored(&cluster, &ids);
    let _ = slipway(&["previews", "off"]).ok();
    assert!(app.git(&["push", "slipway", "main:other"]).failed().contains("does not deploy"));
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_preview_has_scrubbed_data_and_cannot_reach_its_parent() {
    let cluster = previews::cluster(Options::default());
    let app = notes_app(&cluster, "notes");
    let slipway = |args: &[&str]| app.slipway_here(args).ok();
    slipway(&["env", "set", "SECRET=only-in-production", "SHARED=marked"]);
    slipway(&["volume", "create", "files"]);
    slipway(&["volume", "attach", "files", "web", "/data"]);
    slipway(&["exec", "web", "--", "sh", "-c", "echo kept >/data/public; echo hidden >/data/private"]);
    assert!(["/add/public", "/add/private"].iter().all(|path| get(&cluster, "notes", path).status == 200));
    let inventory = Inventory::of(&cluster);

    slipway(&["previews", "on", "--fork", "--scrub", "exit 7", "--inherit", "SHARED,DATABASE_URL", "--idle", "30s"]);
    assert!(app.git(&["push", "slipway", "main:refs/heads/try"]).failed().contains("the scrub command failed"));
    let mut ids = inventory.newer_apps(&cluster);
    let unscrubbed = &list(&cluster, "notes")[0];
    let as_admin = cluster.controller().header(api::controller::FOR_APP, unscrubbed.preview.parent.to_string());
    let refused =
        as_admin.call(&api::controller::JOB_RUN, &[unscrubbed.id.as_str()], &api::controller::NewJob::default());
    assert_eq!(refused.unwrap_err().code(), Some(types::Code::Forbidden));

    let scrub = r#"rm /data/private; python3 -c "exec(open('app.py').read().split('class ')[0]); query(\"delete from notes where note = 'private'\")""#;
    slipway(&["previews", "on", "--scrub", scrub]);
    let (_, preview) = push_branch(&cluster, &app, "try", &[("CHANGE", "1")]);
    assert_eq!(get(&cluster, &preview, "/add/own").status, 200);
    assert_eq!([&preview, "notes"].map(|name| get(&cluster, name, "/notes").body), ["public own", "public private"]);
    let files = |name: &str| cluster.slipway(&["exec", "--app", name, "web", "--", "sh", "-c", "cat /data/*"]).ok();
    assert_eq!(
        [files(&preview), files("notes")].map(|text| text.replace('\n', " ").trim().to_owned()),
        ["kept", "hidden kept"]
    );

    let (parents, own) = (run(&cluster, "notes", "env").ok(), run(&cluster, &preview, "env").ok());
    let password = |env: &str| env.lines().find_map(|line| line.strip_prefix("PGPASSWORD=")).unwrap().to_owned();
    assert!(parents.contains("only-in-production") && own.contains("SHARED=marked"));
    assert!(!own.contains("only-in-production") && !own.contains(&password(&parents)), "{own}");
    let address = |name: &str| run(&cluster, name, "getent hosts $PGHOST | cut -d' ' -f1").ok().trim().to_owned();
    let reaches = |name: &str, address: &str| {
        run(&cluster, name, &format!("timeout 3 bash -c ': </dev/tcp/{address}/5432'")).code == 0
    };
    let (parents, own) = (address("notes"), address(&preview));
    assert!(reaches("notes", &parents) && reaches(&preview, &own));
    assert!(!reaches(&preview, &parents));

    inventory.wait_until_asleep(&cluster);
    // The controller learns from its watch that the jobs have ended.
    wait_until("the preview sleeps", LIMIT, || (list(&cluster, "notes")[0].state == "sleeping").then_some(()));
    assert_eq!(get(&cluster, &preview, "/notes").body, "public own");

    ids.extend(inventory.newer_apps(&cluster));
    slipway(&["previews", "end", "try"]);
    inventory.wait_until_restored(&cluster, &ids);
    assert_eq!(get(&cluster, "notes", "/notes").body, "public private");
}
