//! The calls of a push, as the git receiver makes them, while the controller dies again and again.

use std::io::Read;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use api::controller::{self as endpoints, NewArtifact, NewJob, NewRelease};
use rpc::Client;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame, write_bytes};
use stdx::Rng;
use testkit::wait_until;
use types::app::{ArtifactKind, Deployment, DeploymentStatus, Map, Release};

use crate::world::{LIMIT, World, digest, refusal};

fn artifact(client: &Client, kind: ArtifactKind) -> String {
    let layers = vec![digest('a'), digest('b')];
    let new = NewArtifact {
        id: os::entropy::uuid(),
        kind,
        layers,
        size: 10,
        meta: Map::new(),
        image: None,
        app: String::new(),
    };
    client.call(&endpoints::ARTIFACT_CREATE, &[], &new).unwrap().id.to_string()
}

/// Run something attached on its host, as a build is.
fn build(client: &Client, host: &Client) {
    let new = NewJob {
        id: os::entropy::uuid(),
        attach: true,
        args: vec!["build".into()],
        process_type: "build".into(),
        artifacts: vec![artifact(client, ArtifactKind::Stack)],
        ..NewJob::default()
    };
    let asked = client.call(&endpoints::JOB_RUN, &["blog"], &new).unwrap();
    assert_eq!(asked.uuid, new.id);
    let (stream, early) = wait_until("the build is placed", LIMIT, || {
        let job = client.call(&endpoints::JOB, &["blog", &new.id], &()).unwrap();
        job.host_id.as_ref()?;
        host.upgrade(&api::host::ATTACH, &[job.id.as_str()], &[], PROTOCOL, &()).ok()
    });
    write_bytes(&mut &stream, Stream::Stdin, b"source").unwrap();
    write_bytes(&mut &stream, Stream::Stdin, b"").unwrap();
    let mut output = early.as_slice().chain(&stream);
    while !matches!(read_frame(&mut output).unwrap().expect("an exit comes before the end"), Frame::Exit(7)) {}
}

fn push(client: &Client, host: &Client, number: u32) -> (Release, Deployment) {
    let current = match client.call(&endpoints::APP_RELEASE, &["blog"], &()) {
        Ok(release) => release.id.to_string(),
        Err(error) => {
            assert!(error.is_not_found(), "{error}");
            String::new()
        }
    };
    build(client, host);
    let new = NewRelease {
        id: os::entropy::uuid(),
        app_id: "blog".into(),
        artifacts: vec![artifact(client, ArtifactKind::Slug)],
        processes: [("web".parse().unwrap(), types::app::ProcessSpec::default())].into(),
        description: format!("push {number}"),
        expects: Some(current),
        deploy: true,
        ..NewRelease::default()
    };
    let release = client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    let mut made = client.call(&endpoints::DEPLOYMENTS, &["blog"], &()).unwrap();
    made.retain(|deployment| deployment.new_release == release.id);
    assert_eq!(made.len(), 1, "one release, one deployment");
    let ended = wait_until("the deployment ends", LIMIT, || {
        let now = client.call(&endpoints::DEPLOYMENT, &[made[0].id.as_str()], &()).unwrap();
        now.status.is_final().then_some(now)
    });
    client.call(&endpoints::ROUTES, &["blog"], &()).unwrap();
    (release, ended)
}

#[test]
fn pushes_succeed_however_often_the_controller_is_killed() {
    let world = World::without_controller();
    let mut child = Some(world.process("h1-33333333-k0"));
    world.app("blog");
    let client = world.client.clone().patience(LIMIT).repeating();
    let host = Client::socket(&api::paths::host_socket_of(world.dir.path(), &crate::host::HOST.parse().unwrap()))
        .patience(LIMIT);
    // So many kills for each push, at any moment of it: then it must get through.
    let (done, kills, left) = (AtomicBool::new(false), AtomicU32::new(0), AtomicU32::new(0));
    let pushed = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut rng = Rng::new(11);
            while !done.load(Ordering::SeqCst) {
                os::clock::pause(Duration::from_millis(1 + rng.below(300)));
                if left.load(Ordering::SeqCst) == 0 {
                    continue;
                }
                left.fetch_sub(1, Ordering::SeqCst);
                drop(child.take());
                child = Some(world.process("h1-33333333-k0"));
                kills.fetch_add(1, Ordering::SeqCst);
            }
        });
        let pushes = || {
            // A quick machine is through with a push before anything dies.
            let mut number = 0;
            while number < 8 || kills.load(Ordering::SeqCst) < 8 {
                number += 1;
                left.store(4, Ordering::SeqCst);
                let (release, ended) = push(&client, &host, number);
                assert_eq!((release.version, ended.status), (u64::from(number), DeploymentStatus::Complete));
            }
            number as usize
        };
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(pushes));
        done.store(true, Ordering::SeqCst);
        outcome.unwrap()
    });
    let releases = world.client.call(&endpoints::APP_RELEASES, &["blog"], &()).unwrap();
    assert_eq!(releases.len(), pushed, "nothing was made twice");
    assert_eq!(world.client.call(&endpoints::ARTIFACTS, &[], &()).unwrap().len(), pushed * 2);
    drop(child);
}

#[test]
fn what_was_asked_for_twice_is_there_once() {
    let world = World::new();
    let (blog, other) = (world.app("blog"), world.app("other"));
    let first = world.release("blog", &["web"], &[]);
    let again = |app: &types::app::App, id: &str| {
        let new = NewRelease { id: id.into(), app_id: app.id.to_string(), ..NewRelease::default() };
        world.client.call(&endpoints::RELEASE_CREATE, &[], &new)
    };
    assert_eq!(again(&blog, first.id.as_str()).unwrap(), first);
    assert_eq!(refusal(again(&other, first.id.as_str())).code, types::Code::ObjectExists);
    assert_eq!(refusal(again(&blog, "system-router")).code, types::Code::Validation);
    let id = os::entropy::uuid();
    let run = NewJob { id: id.clone(), args: vec!["true".into()], ..NewJob::default() };
    world.ended(&world.deploy("blog", &first).unwrap());
    world.client.call(&endpoints::JOB_RUN, &["blog"], &run).unwrap();
    let ended = wait_until("it ends", LIMIT, || {
        let job = world.client.call(&endpoints::JOB, &["blog", &id], &()).ok()?;
        (job.state == "down").then_some(job)
    });
    let again = world.client.call(&endpoints::JOB_RUN, &["blog"], &run).unwrap();
    assert_eq!((again.id, again.state.as_str()), (ended.id, "down"), "it does not run again");
}

#[test]
fn repository_is_replaced_only_by_who_has_seen_it() {
    let world = World::new();
    world.app("blog");
    let set = |version, tip: &str| {
        let new = endpoints::Repository { version, tips: vec![tip.to_owned()], ..Default::default() };
        world
            .client
            .call(&endpoints::REPOSITORY_SET, &["blog"], &new)
            .map(|kept| kept.version)
            .map_err(|error| error.code())
    };
    assert_eq!(
        [set(0, "a"), set(0, "a"), set(0, "b"), set(1, "b")],
        [Ok(1), Ok(1), Err(Some(types::Code::PreconditionFailed)), Ok(2)]
    );
}

#[test]
fn next_receiver_gets_the_same_key_and_ends_the_builds_of_the_last() {
    let world = World::new();
    world.app("blog");
    let start = |key: &str| {
        world.client.call(&endpoints::RECEIVER_START, &[], &api::keyring::Confidential(key.to_owned())).unwrap().0
    };
    start("first PRIVATE KEY");
    for _ in 0..32 {
        world
            .client
            .call(&endpoints::BUILD_SET, &["blog", &os::entropy::uuid()], &endpoints::Build::default())
            .unwrap();
    }
    let offered = api::keyring::Confidential("second PRIVATE KEY".to_owned());
    let key = world.client.call_query(&endpoints::RECEIVER_START, &[], &[("key_only", "1")], &offered).unwrap();
    let builds = world.client.call(&endpoints::BUILDS, &["blog"], &()).unwrap();
    assert!(key.0 == "first PRIVATE KEY" && builds.iter().all(|build| build.status == endpoints::BuildStatus::Running));
    assert_eq!(start("second PRIVATE KEY"), "first PRIVATE KEY");
    let builds = world.client.call(&endpoints::BUILDS, &["blog"], &()).unwrap();
    assert!(builds.len() == 30 && builds.iter().all(|build| build.status == endpoints::BuildStatus::Failed));
}
