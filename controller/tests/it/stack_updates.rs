//! Stack updates of apps: their order, their failures, and the window's settings.

use api::controller::{self as endpoints, NewArtifact, NewRelease};
use api::objects::LATEST;
use testkit::wait_until;
use types::access::Role;
use types::app::{ArtifactKind, ProcessSpec, Release};
use types::job::{DownReason, JobState};
use types::stack::{META_LAYERS, META_RUNTIMES};
use types::stack_update::{StackUpdate, StepState};

use crate::world::cli::has;
use crate::world::{LIMIT, World, digest, map};

pub(crate) fn plant_fix(world: &World, text: &str) {
    std::fs::write(world.dir.path().join(crate::host::FIX), text).unwrap();
}

/// An app on the layer `a`, with a release command, and without a watch.
pub(crate) fn pushed_app(world: &World, name: &str) -> Release {
    world.app(name);
    let like = world.release(name, &["web"], &[]);
    let slug = NewArtifact {
        id: String::new(),
        kind: ArtifactKind::Slug,
        layers: vec![digest('a'), digest('b')],
        size: 10,
        meta: map(&[(META_LAYERS, "run"), (META_RUNTIMES, "python-3.9.1")]),
        image: None,
        app: String::new(),
    };
    let artifacts = vec![world.client.call(&endpoints::ARTIFACT_CREATE, &[], &slug).unwrap().id.to_string()];
    let mut processes = like.processes;
    processes.insert("release".parse().unwrap(), ProcessSpec::default());
    let new = NewRelease {
        app_id: name.into(),
        artifacts,
        processes,
        env: map(&[("KEY", "secret")]),
        ..NewRelease::default()
    };
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    let settings = serde_json::from_value(serde_json::json!({ "rollout": { "watch_s": 0 } })).unwrap();
    world.client.call(&endpoints::APP_UPDATE, &[name], &settings).unwrap();
    world.ended(&world.deploy(name, &release).unwrap());
    world.wait_up(name, &release, 1);
    release
}

/// The base layer of an app's current release, and whether its last deployment had a release command.
pub(crate) fn base_of(world: &World, app: &str) -> (types::Digest, bool) {
    let release = world.client.call(&endpoints::APP_RELEASE, &[app], &()).unwrap();
    assert_eq!(release.env["KEY"], "secret");
    let slug = world.client.call(&endpoints::ARTIFACT, &[release.artifacts[0].as_str()], &()).unwrap();
    let last = world.client.call(&endpoints::DEPLOYMENTS, &[app], &()).unwrap().remove(0);
    (slug.layers[0].clone(), last.progress.command.is_some())
}

pub(crate) fn ended(world: &World) -> Option<StackUpdate> {
    api::stack_updates::latest(&world.store).unwrap().filter(|update| update.ended_ms.is_some())
}

#[test]
fn update_stops_at_a_broken_layer_and_runs_no_release_command() {
    let world = World::new();
    let cli = world.cli();
    for name in ["api", "shop-staging"] {
        pushed_app(&world, name);
    }
    has(&cli.ok("stack update --all"), &["nothing needs an update"]);
    has(&cli.ok("stack"), &["api has Python 3.9, whose support ended in 2025-10"]);
    assert!(!world.cli_as(Role::AppRead, &["api"]).ok("stack").contains("shop-staging"));

    plant_fix(&world, "broken");
    has(&cli.fails("stack update --all"), &["libc6 1 -> 2", "rebase shop-staging", "nothing was changed"]);
    let failed = cli.fails("stack update --all --yes");
    has(&failed, &["rebase shop-staging: failed", "it was rolled back to v2", "(update_failed)"]);
    assert_eq!(["api", "shop-staging"].map(|app| base_of(&world, app).0), [digest('a'), digest('a')]);
    assert_eq!(cli.json("stack")["generation"], 0);

    plant_fix(&world, "good");
    cli.ok("deployments set strategy=one-down-one-up --app api");
    has(
        &cli.ok("stack update --all --yes"),
        &["Apps updated (1): shop-staging", "Left out: rebase api: it would interrupt web"],
    );
    assert_eq!((base_of(&world, "shop-staging"), base_of(&world, "api").0), ((digest('5'), false), digest('a')));
    has(
        &cli.ok("stack update --all --yes --allow-downtime"),
        &["The stack update is complete", "Apps updated (1): api"],
    );
    has(&cli.ok("stack update --all"), &["nothing needs an update"]);

    // The next release has a command again, and a rebase by hand has none.
    cli.ok("rollback --app api");
    cli.ok("env set OTHER=1 --app api");
    assert_eq!(base_of(&world, "api"), (digest('a'), true));
    cli.ok("stack rebase --app api");
    assert_eq!(base_of(&world, "api"), (digest('5'), false));
    cli.ok("env set OTHER=2 --app api");
    assert_eq!(base_of(&world, "api"), (digest('5'), true));
}

#[test]
fn update_leaves_out_an_app_whose_jobs_have_data_outside_a_volume() {
    let world = World::new();
    let (cli, release) = (world.cli(), pushed_app(&world, "shop"));
    cli.ok("scale web=2 --app shop");
    world.wait_up("shop", &release, 2);
    plant_fix(&world, "good");
    std::fs::write(world.dir.path().join(crate::host::STRAY), "").unwrap();
    has(&cli.ok("stack update --all --yes --allow-downtime"), &["Left out: rebase shop", "/data/notes.db"]);
    assert_eq!(base_of(&world, "shop").0, digest('a'));
}

fn start_watched_rebase(world: &World) {
    pushed_app(world, "shop");
    world.cli().ok("deployments set watch=10m --app shop");
    plant_fix(world, "good");
    world.client.call(&endpoints::STACK_UPDATE_START, &[], &Default::default()).unwrap();
    wait_until("the watch", LIMIT, || {
        let update = api::stack_updates::latest(&world.store).unwrap()?;
        update.steps.iter().any(|step| step.state == StepState::Watched).then_some(())
    });
}

#[test]
fn update_warns_of_an_app_that_has_returned_to_the_earlier_layers() {
    let world = World::new();
    start_watched_rebase(&world);
    pushed_app(&world, "late");
    let said = world.cli().ok("rollback --app shop");
    assert!(said.contains("the same build on earlier stack layers") && !said.contains("migrations"), "{said}");
    let summary = wait_until("the end", LIMIT, || ended(&world)).summary();
    assert_eq!(base_of(&world, "shop").0, digest('a'));
    has(&summary.lines.join("\n"), &["has put late, shop on the earlier layers"]);
}

#[test]
fn update_rolls_back_an_app_that_gets_worse_after_its_rebase() {
    let world = World::new();
    let cli = world.cli();
    start_watched_rebase(&world);
    assert_eq!(base_of(&world, "shop").0, digest('5'));
    // Enough for the verdict, and too few for the deployment's own rollback.
    let mut crashed = Vec::new();
    for _ in 0..2 {
        let is_new = |job: &endpoints::Job| job.state == "up" && !crashed.contains(&job.id);
        let job = wait_until("a job", LIMIT, || world.jobs("shop").into_iter().find(is_new));
        let reason = DownReason::Failed { reason: types::Fault::Crashed.stamp("it has crashed") };
        crate::host::say(&world.store, job.id.as_str(), JobState::Down(reason));
        crashed.push(job.id);
    }
    let update = wait_until("the end", LIMIT, || ended(&world));
    let undo = world.client.call(&endpoints::DEPLOYMENTS, &["shop"], &()).unwrap().remove(0);
    has(&serde_json::to_string(&undo).unwrap(), &["the stack update has rolled back to v"]);
    has(&update.summary().lines.join("\n"), &["Failed: rebase shop", "it was rolled back to v"]);
    assert_eq!((base_of(&world, "shop").0, &cli.json("stack")["generation"]), (digest('a'), &0.into()));

    // A window has no visitors to show the failure again.
    cli.ok("deployments set watch=0 --app shop");
    has(&cli.ok("stack"), &["no window installs new layers: shop has done worse"]);
    let began_ms = update.began_ms - 600_000;
    let earlier = StackUpdate { began_ms, ended_ms: Some(began_ms), ..update };
    api::stack_updates::UPDATES.put(&world.store, &[LATEST], &earlier, None).unwrap();
    cli.ok("stack set window=weekly");
    open_window(&world);
    let window = wait_until("the window", LIMIT, || ended(&world).filter(|update| update.is_scheduled));
    has(&window.summary().lines.join("\n"), &["Left out: rebase shop: shop has done worse"]);
    assert_eq!((base_of(&world, "shop").0, &cli.json("stack")["generation"]), (digest('a'), &0.into()));
    has(&cli.ok("stack update --all --yes"), &["Apps updated (1)"]);
    assert!(!cli.ok("stack").contains("no window installs"));
}

/// Start the update of a window, as if one of every minute had been set ten minutes ago.
fn open_window(world: &World) {
    let mut settings = api::stack_updates::settings(&world.store).unwrap();
    (settings.window, settings.since_ms) = ("* * * * *".to_owned(), settings.since_ms - 600_000);
    api::stack_updates::SETTINGS.put(&world.store, &[LATEST], &settings, None).unwrap();
    world.run_loop(controller::Loop::Stack);
    world.cli().ok("stack set window=off");
}

#[test]
fn window_starts_an_update_that_waits_for_an_upgrade_and_can_be_cancelled() {
    let world = World::new();
    let cli = world.cli();
    pushed_app(&world, "shop");
    for (setting, words) in [
        ("'window=Sun 25:00'", "no time of the week"),
        ("'window=Sun 03:00 Mars/Olympus'", "unknown zone"),
        ("'window=0 3 30 2 *'", "never comes"),
        ("check=5s", "from 1m to 7d"),
        ("downtime=maybe", "allow or refuse"),
        ("day=1", "none of window"),
    ] {
        has(&cli.sh(&format!("slipway stack set {setting}")).failed(), &[words]);
    }
    has(&cli.ok("stack set window=weekly"), &["Sun 03:00 UTC; the next begins at", "downtime=allow"]);
    plant_fix(&world, "good");
    api::upgrade::LOCK.put(&world.store, &[LATEST], &crate::host::HOST.parse().unwrap(), None).unwrap();

    open_window(&world);
    wait_until("its wait", LIMIT, || cli.ok("stack").contains("an upgrade of Slipway has not ended").then_some(()));
    has(&cli.ok("stack update --cancel"), &["was cancelled", "Not done (3)"]);
    assert!(ended(&world).unwrap().is_scheduled);
    assert_eq!(base_of(&world, "shop").0, digest('a'));
    has(&cli.fails("stack update --cancel"), &["no stack update is running"]);
}
