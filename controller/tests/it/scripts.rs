//! Commands as a script uses them: repeated, beside other work, and judged by their exit status and words.

use std::io::BufRead as _;

use api::cell::HOSTS;
use api::controller as endpoints;

use crate::host::HOST;
use crate::world::cli::has;
use crate::world::{LIMIT, World, refusal};

#[test]
fn repeated_change_fails_with_the_deployment_that_has_it() {
    let world = World::new();
    world.blog(1);
    let cli = world.cli().app("blog");
    cli.ok("env set KEPT=1");
    cli.ok("env set BEHAVE=never --no-wait");
    has(&cli.ok("env set KEPT=1 --queue"), &["nothing to change"]);

    let mut command = cli.command("sh");
    command.args(["-c", "slipway env set BEHAVE=never --queue"]).stderr(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = std::io::BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("is not deployed yet")));
    cli.ok("deployments abort");
    has(&String::from_iter(lines), &["(deploy_aborted)"]);
    assert!(!child.wait().unwrap().success());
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
    has(&cli.ok("rollback --queue --no-wait"), &["from v3 to v2"]);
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
    testkit::wait_until("its run", LIMIT, || {
        world.client.call(&endpoints::TASK, &["blog", "report"], &()).unwrap().live.pop()
    });
    has(&cli.ok("task run report"), &["skips this run"]);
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
