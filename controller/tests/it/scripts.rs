//! Commands as a script uses them: repeated, beside other work, and judged by their exit status and words.

use api::cell::HOSTS;
use api::controller as endpoints;
use types::job::{DownReason, JobState};

use crate::host::HOST;
use crate::world::cli::{beside, has};
use crate::world::{World, refusal};

#[test]
fn repeated_change_fails_with_the_deployment_that_has_it() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("env set KEPT=1");
    cli.ok("env set BEHAVE=never --no-wait");
    has(&cli.ok("env set KEPT=1 --queue"), &["nothing to change"]);

    let (is_ok, text) = beside(&cli, "env set BEHAVE=never --queue", "is not deployed yet", |_| {
        cli.ok("deployments cancel");
    });
    assert!(!is_ok && text.contains("(deploy_aborted)"), "{text}");
}

#[test]
fn promotion_and_queued_rollback_count_with_a_running_deployment() {
    let world = World::new();
    world.blog(1);
    world.app("staging");
    world.ended(&world.deploy("staging", &world.release("staging", &["web"], &[])).unwrap());
    let cli = world.cli().app("blog");
    cli.ok("env set KEPT=1");
    cli.ok("deployments set canary=10%:600s");
    cli.ok("promote --from staging --yes --no-wait");
    has(&cli.fails("promote --from staging --yes"), &["(deployment_under_way)"]);
    has(&cli.ok("promote --from staging --yes --queue --no-wait"), &["v3 has this change"]);
    has(&cli.ok("rollback --queue --no-wait"), &["from v3 to v2"]);
    for again in ["rollback --queue --no-wait", "rollback v2 --queue --no-wait"] {
        has(&cli.ok(again), &["v2 has this change"]);
    }
    has(&cli.ok("deployments"), &["queued"]);
}

#[test]
fn task_that_is_still_running_is_not_reported_as_started() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("task set report -- true");
    cli.ok("env set BEHAVE=never");
    has(&cli.ok("task run report"), &["Task report runs"]);
    has(&cli.ok("task run report"), &["skips this run"]);
}

#[test]
fn old_release_is_scaled_although_the_tasks_would_not_fit_it() {
    let world = World::new();
    world.app("blog");
    let half = "x".repeat(50_000);
    let large = world.release("blog", &["web"], &[("LARGE", &half), ("HUGE", &half)]);
    world.ended(&world.deploy("blog", &large).unwrap());
    let cli = world.cli().app("blog");
    cli.ok("env unset LARGE HUGE");
    cli.ok("task set sums --parts 200 --parallel 200 -- true");

    world.set_formation("blog", &large, &[("web", 1)]).unwrap();
    has(&cli.fails("rollback"), &["(over_limit)"]);
}

#[test]
fn changes_that_affect_a_task_say_so() {
    let world = World::new();
    world.app("blog");
    world.ended(&world.deploy("blog", &world.release("blog", &["web", "worker"], &[])).unwrap());
    let cli = world.cli().app("blog");
    cli.ok("task set sums --like worker --parts 6 --limit memory=3G -- true");
    let mut host = HOSTS.get(&world.store, &[HOST]).unwrap().unwrap().value;
    host.capacity.memory_bytes = 2 << 30;
    HOSTS.put(&world.store, &[HOST], &host, None).unwrap();
    has(&cli.ok("task run sums"), &["blocked"]);
    has(&cli.ok("task show sums"), &["Like      worker", "waiting", "too little memory"]);
    has(&cli.ok("task set sums --like worker --parts 3 --limit memory=3G -- true"), &["it keeps its 6 shards"]);
    has(&cli.ok("process remove worker --yes"), &["the task sums loses"]);
}

#[test]
fn private_app_keeps_its_callers() {
    let world = World::new();
    world.blog(1);
    let _ = ["site", "maps"].map(|name| world.app(name));
    let (blog, site) = (world.cli().app("blog"), world.cli().app("site"));
    site.ok("link add blog");
    has(&blog.ok("scale web=1 --wake"), &["neither keep web awake nor wake it"]);
    for route in world.client.call(&endpoints::ROUTES, &["blog"], &()).unwrap() {
        blog.ok(&format!("route remove {route}"));
    }
    has(&blog.ok("scale web=1 --wake"), &["it has no route"]);

    blog.ok("delete --yes");
    site.ok("link add maps");
    world.cli().ok("undelete blog");
    has(&site.ok("link"), &["blog", "maps"]);
}

#[test]
fn task_whose_job_fits_no_host_is_not_reported_as_started() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("task set report --limit memory=3G -- true");
    let mut host = HOSTS.get(&world.store, &[HOST]).unwrap().unwrap().value;
    host.capacity.memory_bytes = 2 << 30;
    HOSTS.put(&world.store, &[HOST], &host, None).unwrap();
    has(&cli.ok("task run report"), &["Task report waits", "memory"]);
}

#[test]
fn minimum_of_autoscaling_is_up_when_the_command_returns() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    let set = "autoscale set web --min 3 --max 5 --requests 9";
    has(&cli.ok(set), &["warning", "slipway scale web=3 --app blog"]);
    cli.ok("autoscale off web");
    cli.ok("scale web=1");
    assert!(!cli.ok(set).contains("warning"));
    assert_eq!(world.jobs("blog").iter().filter(|job| job.state == "up").count(), 3);
    has(&cli.ok("autoscale set web --max 2 --requests 9"), &["keeps its 3 jobs"]);
}

#[test]
fn memory_that_a_members_host_lacks_is_refused_before_the_member_stops() {
    let world = World::new();
    controller::install_providers(&world.store).unwrap();
    world.app("shop");
    let new = endpoints::NewResource { apps: vec!["shop".into()], ..endpoints::NewResource::default() };
    let id = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap().id.to_string();
    let mut host = HOSTS.get(&world.store, &[HOST]).unwrap().unwrap().value;
    host.capacity.memory_bytes = 2 << 30;
    HOSTS.put(&world.store, &[HOST], &host, None).unwrap();
    let set = |memory: &str| {
        let change = endpoints::DatastoreChange::Set([("memory".to_owned(), memory.to_owned())].into());
        world.client.call(&endpoints::DATASTORE_CHANGE, &["redis", &id], &change)
    };
    has(&refusal(set("3GB")).message, &["h1 has 2048 MB", "not 3072 MB"]);
    assert!(set("2GB").unwrap().deployment.is_some());
}

#[test]
fn queued_counts_are_there_when_scale_returns() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("env set BEHAVE=never --no-wait");
    has(&cli.fails("scale web=2 --queue --timeout 0"), &["not scaled", "stay queued"]);
    cli.ok("deployments pause");
    has(&cli.ok("scale web=2 --queue"), &["warning: not scaled", "paused"]);
    cli.ok("deployments resume");
    let (is_ok, text) = beside(&cli, "scale web=3 --queue", "when the running deployment has ended", |_| {
        cli.ok("deployments cancel --no-wait");
    });
    assert!(is_ok && text.contains("web: 1 -> 3"), "{text}");
    assert_eq!(world.jobs("blog").iter().filter(|job| job.state == "up").count(), 3);
}

#[test]
fn queued_scale_sleeps_and_is_refused_as_a_direct_one() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    for line in ["deployments set warmup=off", "process set mail -- true", "env set BEHAVE=never --no-wait"] {
        cli.ok(line);
    }
    has(&cli.fails("scale mail=1 --wake --queue --no-wait"), &["receives no requests"]);
    cli.ok("scale web=1 --wake --queue --no-wait");
    let (is_ok, text) = beside(&cli, "scale web=2 --queue", "when the running deployment has ended", |_| {
        cli.ok("deployments cancel --no-wait");
    });
    assert!(is_ok, "{text}");
    assert!(!cli.ok("scale").contains("sleeps"));
}

#[test]
fn first_worker_that_crashes_after_its_start_fails_scale() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("deployments set warmup=off");
    cli.ok("process set mail -- true");
    cli.ok("scale mail=0");
    cli.ok("deployments set warmup=60s");
    let (is_ok, text) = beside(&cli, "scale mail=1", "stay up", |_| {
        let job = world.jobs("blog").into_iter().find(|job| job.state == "up").unwrap();
        crate::host::say(&world.store, job.id.as_str(), JobState::Down(DownReason::Exited { code: 3 }));
    });
    assert!(!is_ok && text.contains("slipway log -t mail"), "{text}");
    cli.ok("scale mail=0");
    cli.ok("deployments set warmup=1s");
    let (is_ok, text) = beside(&cli, "scale mail=1", "stay up", |_| {
        let job = world.jobs("blog").into_iter().find(|job| job.state == "up").unwrap();
        crate::host::say(&world.store, job.id.as_str(), JobState::Down(DownReason::Exited { code: 143 }));
    });
    assert!(is_ok && text.contains("scale completed"), "{text}");
}

#[test]
fn route_that_is_added_during_maintenance_gets_a_warning() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    assert!(!cli.ok("route add one.example.com").contains("maintenance"));
    cli.ok("maintenance on");
    has(&cli.ok("route add two.example.com"), &["slipway maintenance on --app blog"]);
}

#[test]
fn aborted_change_of_memory_takes_its_connections_back() {
    let mut world = World::new();
    controller::install_providers(&world.store).unwrap();
    world.app("shop");
    let new = endpoints::NewResource { apps: vec!["shop".into()], ..endpoints::NewResource::default() };
    let id = world.client.call(&endpoints::RESOURCE_CREATE, &["postgres"], &new).unwrap().id.to_string();
    let connections =
        |world: &World| api::datastore::view(&world.store, &id).unwrap().unwrap().wanted.postgres.max_connections;
    let before = connections(&world);
    // Without a scheduler, the deployment cannot finish.
    world.stop_scheduler();
    let change = endpoints::DatastoreChange::Set([("memory".to_owned(), "4GB".to_owned())].into());
    let status = world.client.call(&endpoints::DATASTORE_CHANGE, &["postgres", &id], &change).unwrap();
    assert!(connections(&world) > before);
    world.cli().app(&id).ok("deployments cancel --no-wait");
    world.start_scheduler();
    world.ended(&status.deployment.unwrap());
    assert_eq!(connections(&world), before);
    has(&world.cli().app("shop").ok("pg set require_tls=on"), &["no primary is running"]);
}

#[test]
fn repeated_rollback_goes_back_once_and_replace_passes_the_queue() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("env set STEP=2");
    cli.ok("env set STEP=3");
    cli.ok("rollback --settle 600s --no-wait");
    has(&cli.ok("rollback --queue --no-wait"), &["v2 has this change"]);
    cli.ok("env set STEP=4 --queue --no-wait");
    has(&cli.ok("env set STEP=4 --replace"), &["v5 deployed"]);
}

#[test]
fn concurrent_edits_of_one_object_are_all_kept() {
    let world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("route add shop.example.com");
    let mut lines = vec!["route update shop.example.com --app blog login=on".to_owned()];
    for number in 1..=4 {
        world.app(&format!("other{number}"));
        lines.push(format!("link add other{number} --app blog"));
        lines.push(format!("network deny 192.0.2.{number}"));
        lines.push(format!("network allow 198.51.100.{number} --for blog"));
        lines.push(format!("route update shop.example.com --app blog response_headers.x-{number}=@-"));
    }
    let root = world.cli();
    std::thread::scope(|scope| {
        for line in &lines {
            let root = &root;
            scope.spawn(move || root.sh(&format!("echo piped | slipway {line}")).ok());
        }
    });
    let policy = &cli.json("route show shop.example.com")["policy"];
    assert_eq!((&policy["login"], policy.to_string().matches("piped").count()), (&true.into(), 4), "{policy}");
    assert_eq!(cli.ok("link").lines().count(), 4);
    let network = root.json("network").to_string();
    assert_eq!(["192.0.2.", "198.51.100."].map(|prefix| network.matches(prefix).count()), [4, 4], "{network}");
}

#[test]
fn edit_is_repeated_on_top_of_a_change_that_came_between() {
    let world = World::new();
    let mut attempts = 0;
    let stored = world.client.edit(&endpoints::ROUTE_TIMEOUTS, &endpoints::ROUTE_TIMEOUTS_SET, &[], &[], |mut old| {
        attempts += 1;
        world.cli().ok("route timeouts --header 7s");
        old.keepalive_timeout_ms = 9_000;
        Ok::<_, rpc::CallError>(old)
    });
    let stored = stored.unwrap();
    assert_eq!((attempts, stored.header_timeout_ms, stored.keepalive_timeout_ms), (2, 7_000, 9_000));
}

#[test]
fn port_that_a_router_cannot_have_is_named_also_by_a_repeated_command() {
    let world = World::new();
    let _router = world.router();
    world.serving_app("blog", &[("KEPT", "1")]);
    let cli = world.cli().app("blog");
    let port = testkit::unused_port();
    let other_program = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    let warning = format!("cannot listen on TCP port {port}");
    has(&cli.ok(&format!("route add tcp:{port}")), &["on h1", &warning]);
    has(&cli.ok("env set KEPT=1"), &["nothing to change", &warning]);
    testkit::wait_until("the router's report", crate::world::LIMIT, || {
        let routers = api::discovery::OBSERVERS.list(&world.store, &[]).unwrap().0;
        routers.into_iter().find(|row| row.value.missing_port == Some(port))
    });
    drop(other_program);
    assert!(!cli.ok("env set KEPT=1").contains("warning"));
}

#[test]
fn client_passes_over_a_host_that_reaches_no_controller() {
    let world = World::new();
    let cli = world.cli_as(types::access::Role::ClusterAdmin, &[]);
    let [cut_off, working] = world.addresses();
    has(&cli.clone().with("SLIPWAY_API_ADDRESS", &cut_off).fails("create shop"), &["no reachable host"]);
    cli.with("SLIPWAY_API_ADDRESS", &format!("{cut_off},{working}")).ok("create shop");
}

#[test]
fn file_that_guards_its_url_names_the_one_of_an_earlier_domain() {
    let cluster = crate::images::Gallery::new();
    cluster.import("box:1", &[], &[]);
    let cli = cluster.world.cli();
    let up = |settings: &str| {
        let service = format!("image: 'box:1', command: serve, ports: ['80:80'], x-slipway: {{{settings}}}");
        cli.write("compose.yaml", format!("name: shop\nservices:\n  web: {{{service}}}\n"));
        cli.ok("compose up")
    };
    let password = |digit: &str| format!("routes: [{{policy: {{password_sha256: '{}'}}}}]", digit.repeat(64));
    assert!(!up(&password("a")).contains("still leads"));
    let moved = endpoints::DomainMigration { domain: "new.localhost".to_owned(), ..Default::default() };
    cluster.world.client.call(&endpoints::DOMAIN_SET, &[], &moved).unwrap();
    let earlier = format!("shop-web.{} still leads", crate::world::DOMAIN);
    has(&up(&password("b")), &[&earlier, "without this password"]);
    has(&up("routes: [{policy: {login: true}}]"), &[&earlier, "without the login"]);
    has(&up("url: false"), &[&earlier, "`url` is false"]);
}

#[test]
fn rollback_names_the_mounts_and_jobs_that_end_with_it() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    for line in ["deployments set warmup=off", "volume attach uploads web /uploads", "process set mail -- true"] {
        cli.ok(line);
    }
    has(&cli.ok("rollback v1"), &["v1 has no process type mail", "slipway volume attach uploads web /uploads"]);
}

#[test]
fn scale_to_zero_waits_for_the_job_of_an_earlier_release() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("env set BEHAVE=linger");
    cli.ok("env set BEHAVE=up");
    has(&cli.fails("scale web=0 --timeout 1"), &["(timeout)"]);
    for job in world.jobs("blog").iter().filter(|job| job.state == "stopping") {
        crate::host::wait_stopping(&world.store, job.id.as_str());
        crate::host::say(&world.store, job.id.as_str(), JobState::Down(DownReason::Exited { code: 0 }));
    }
    cli.ok("scale web=0");
}

#[test]
fn rotation_names_a_task_that_keeps_the_old_credentials() {
    let world = World::new();
    let provider = crate::resource_operations::Provider::start(&world);
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("resource add db");
    cli.ok("task set report -- true");
    cli.ok("env set BEHAVE=never");
    cli.ok("task run report");
    // Only a terminal is asked, so that scripts keep working.
    has(&cli.ok("resource rotate db"), &["credentials that will be revoked: task-report."]);
    assert_eq!(provider.logins(), [[2]]);
}

#[test]
fn imported_domain_redirects_to_https_as_an_added_one_does() {
    let world = World::new();
    let directory = format!("https://127.0.0.1:{}/directory", testkit::unused_port());
    let acme = api::acme::AcmeSettings { directory, agree_terms: true, redirect: true, ..Default::default() };
    world.client.call(&endpoints::ACME_SET, &[], &acme).unwrap();
    world.cli().ok(concat!(
        "import heroku ",
        env!("CARGO_MANIFEST_DIR"),
        "/../testbed/tests/exports/heroku --name blog"
    ));
    let routes = world.client.call(&endpoints::ROUTES, &["blog"], &()).unwrap();
    assert!(routes.iter().find(|route| route.domain == "heroku.example.org").unwrap().policy.https_only);
}

#[test]
fn rotation_waits_for_the_jobs_that_have_the_old_credentials() {
    let world = World::new();
    let provider = crate::resource_operations::Provider::start(&world);
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("resource add db");
    cli.ok("env set BEHAVE=linger");
    let (is_ok, text) = beside(&cli, "resource rotate db", "deployed in", |_| {
        world.other_deployment()();
        assert_eq!(provider.logins(), [[1, 2]]);
        let old = world.jobs("blog").into_iter().find(|job| job.state == "stopping").unwrap();
        crate::host::wait_stopping(&world.store, old.id.as_str());
        crate::host::say(&world.store, old.id.as_str(), JobState::Down(DownReason::Exited { code: 0 }));
    });
    assert!(is_ok, "{text}");
    assert_eq!(provider.logins(), [[2]]);
}

#[test]
fn removal_waits_for_the_jobs_that_had_the_variables_before_they_were_unset() {
    let world = World::new();
    let provider = crate::resource_operations::Provider::start(&world);
    world.blog(1);
    let cli = world.cli().app("blog");
    for line in ["resource add db", "env set BEHAVE=linger", "env unset DATABASE_URL"] {
        cli.ok(line);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| cli.ok("resource remove db --yes --purge"));
        let operations = || world.client.call(&endpoints::OPERATIONS, &["blog"], &()).unwrap();
        testkit::wait_until("the removal begins", crate::world::LIMIT, || operations().pop());
        world.other_deployment()();
        let logins = provider.logins();
        for job in world.jobs("blog").iter().filter(|job| job.state == "stopping") {
            crate::host::wait_stopping(&world.store, job.id.as_str());
            crate::host::say(&world.store, job.id.as_str(), JobState::Down(DownReason::Exited { code: 0 }));
        }
        assert_eq!(logins, [[1]]);
    });
    assert!(provider.logins().is_empty());
}

#[test]
fn undelete_waits_for_its_jobs_and_names_one_that_fits_no_host() {
    let world = World::new();
    world.blog(2);
    let cli = world.cli();
    cli.ok("limit set web memory=3G --app blog");
    // A scheduler that learns of both changes at once keeps the jobs.
    let delete = || {
        cli.ok("delete blog --yes");
        testkit::wait_until("the jobs end", crate::world::LIMIT, || {
            api::cell::CLAIMS.list(&world.store, &[HOST]).unwrap().0.is_empty().then_some(())
        });
    };
    delete();
    assert!(!cli.ok("undelete blog").contains("warning"));
    assert_eq!(world.jobs("blog").iter().filter(|job| job.state == "up").count(), 2);

    delete();
    let mut host = HOSTS.get(&world.store, &[HOST]).unwrap().unwrap().value;
    host.capacity.memory_bytes = 2 << 30;
    HOSTS.put(&world.store, &[HOST], &host, None).unwrap();
    has(&cli.ok("undelete blog"), &["warning: a job of web is not up", "memory"]);
    has(&cli.ok("autoscale set web --min 2 --max 3 --cpu 70 --app blog"), &["web has 0 of 2 jobs up"]);
}

#[test]
fn change_that_something_else_overrides_says_so() {
    let mut world = World::new();
    world.blog(2);
    let cli = world.cli().app("blog");
    assert!(!cli.ok("env set -t web MODE=own").contains("warning"));
    has(&cli.ok("env set MODE=all"), &["web keeps its own MODE"]);
    assert!(!cli.ok("route add shop.example.com").contains("warning"));
    has(&cli.ok("route update shop.example.com -s blog-wbe"), &["no process type wbe"]);
    std::fs::write(world.dir.path().join(crate::host::STRAY), "").unwrap();
    has(&cli.ok("scale web=1"), &["outside any volume"]);

    world.stop_scheduler();
    let (is_ok, text) = beside(&cli, "scale web=4", "scaling web", |_| drop(cli.ok("scale web=2 --no-wait")));
    assert!(!is_ok && text.contains("another change has set web=2"), "{text}");
    cli.ok("autoscale set web --max 5 --requests 9");
    has(&cli.ok("scale web=6 --no-wait"), &["autoscaled from 1 to 5"]);
}

#[test]
fn single_job_with_a_database_outside_any_volume_is_not_promised_its_data() {
    let world = World::new();
    world.blog(1);
    let lost_s = || {
        let report = world.client.call_query(&api::controller::HOST_LOSS, &[], &[("files", "1")], &()).unwrap();
        let own = world.client.call(&api::controller::APP_HOST_LOSS, &["blog"], &()).unwrap();
        assert_eq!(own.apps[0].cost, report.apps[0].cost);
        report.apps[0].cost.data_s
    };
    assert_eq!(lost_s(), Some(0));
    std::fs::write(world.dir.path().join(crate::host::STRAY), "").unwrap();
    assert_eq!(lost_s(), None);
}

#[test]
fn drain_names_the_data_outside_volumes_of_a_process_type_with_several_jobs() {
    let world = World::new();
    world.blog(2);
    let warnings = || world.client.call(&api::controller::HOST_STRAY_DATA, &[HOST], &()).unwrap();
    assert_eq!(warnings(), [""; 0]);
    std::fs::write(world.dir.path().join(crate::host::STRAY), "").unwrap();
    let [one, other] = &warnings()[..] else { panic!("{:?}", warnings()) };
    assert_ne!(one, other);
    has(one, &["web of blog has written", "--copy"]);
}
