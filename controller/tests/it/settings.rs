//! Settings before the first deployment, counts that come with one, and the default init of an image.

use api::controller::{self as endpoints, HowToDeploy, NewRelease};
use api::discovery::WANTED;
use serde_json::{Value, json};
use types::app::{Deployment, DeploymentStatus, Release};
use types::rollout::RolloutChange;

use crate::images::Gallery;
use crate::world::{World, map, refusal};

fn request(artifact: Option<&str>, processes: &Value) -> NewRelease {
    NewRelease {
        app_id: "blog".into(),
        artifacts: Vec::from_iter(artifact.map(str::to_owned)),
        processes: serde_json::from_value(processes.clone()).unwrap(),
        deploy: true,
        ..NewRelease::default()
    }
}

fn deploy(world: &World, new: &NewRelease) -> (Release, Deployment) {
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], new).unwrap();
    let deployments = world.client.call(&endpoints::DEPLOYMENTS, &["blog"], &()).unwrap();
    (release, world.ended(&deployments[0]))
}

fn slug(world: &World) -> String {
    world.app("blog");
    world.release("blog", &["web"], &[]).artifacts[0].to_string()
}

#[test]
fn settings_without_code_survive_a_failed_deployment_and_give_the_first_counts() {
    let world = World::new();
    let slug = slug(&world);
    let processes = json!({ "web": {}, "worker": { "initial_count": 2 }, "idle": {} });
    let (settings, saved) = deploy(&world, &request(None, &json!({ "web": {}, "release": {} })));
    assert!(saved.status == DeploymentStatus::Complete && saved.progress.command.is_none(), "{saved:?}");
    assert!(world.jobs("blog").is_empty());

    let (_, failed) =
        deploy(&world, &NewRelease { env: map(&[("BEHAVE", "crash")]), ..request(Some(&slug), &processes) });
    assert_eq!(failed.status, DeploymentStatus::Failed);
    assert_eq!(world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap().id, settings.id);
    let (_, first) = deploy(&world, &request(Some(&slug), &processes));
    assert_eq!((first.status, json!(first.processes)), (DeploymentStatus::Complete, json!({ "web": 1, "worker": 2 })));

    let scaled = |scale: Value| NewRelease {
        how: HowToDeploy { scale: serde_json::from_value(scale).unwrap(), ..HowToDeploy::default() },
        ..request(Some(&slug), &processes)
    };
    let (_, second) = deploy(&world, &scaled(json!({ "web": 3, "worker": 0 })));
    assert_eq!(
        (second.status, json!(second.processes)),
        (DeploymentStatus::Complete, json!({ "web": 3, "worker": 0 }))
    );
    for (new, text) in [
        (scaled(json!({ "wrker": 1 })), "is not a process type"),
        (NewRelease { deploy: false, ..scaled(json!({ "web": 1 })) }, "needs deploy"),
        (request(None, &json!({ "release": { "initial_count": 1 } })), "cannot be scaled"),
    ] {
        let error = refusal(world.client.call(&endpoints::RELEASE_CREATE, &[], &new));
        assert!(error.message.contains(text), "{error}");
    }
}

#[test]
fn only_job_of_a_volume_of_an_image_stops_first_unless_sharing_was_chosen() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let slug = slug(world);
    let image = gallery.create("db", &[gallery.store("db")], &["run"]).unwrap().id.to_string();
    let new = request(Some(&slug), &json!({ "web": { "volumes": [{ "path": "/data", "name": "data" }] } }));
    let phases = |new: &NewRelease| {
        let (_, ended) = deploy(world, new);
        (ended.status, Vec::from_iter(ended.progress.phases.into_iter().map(|phase| phase.what)).join(", "))
    };
    assert_eq!(phases(&new), (DeploymentStatus::Complete, "start web=1".to_owned()));
    assert_eq!(phases(&new), (DeploymentStatus::Complete, "start web=1, stop the old jobs".to_owned()), "a slug");
    let new = NewRelease { artifacts: vec![image], ..new };
    assert_eq!(phases(&new), (DeploymentStatus::Complete, "stop web, start web=1".to_owned()));
    let crashing = NewRelease { env: map(&[("BEHAVE", "crash")]), ..new.clone() };
    assert_eq!(phases(&crashing), (DeploymentStatus::Failed, "stop web, start web=1, go back".to_owned()));
    world.wait_up("blog", &world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap(), 1);
    let wanted = WANTED.select(&world.store, Some).unwrap();
    assert!(wanted.iter().all(|row| !row.id.ends_with("/deployment")), "{wanted:?}");
    let rollout = Some(RolloutChange { share_volumes: Some(true), ..RolloutChange::default() });
    let shared = NewRelease { how: HowToDeploy { rollout, ..HowToDeploy::default() }, ..new };
    assert_eq!(phases(&shared), (DeploymentStatus::Complete, "start web=1, stop the old jobs".to_owned()));
}

#[test]
fn new_image_gets_no_init_and_an_old_release_keeps_its_own() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    world.app("blog");
    let [old, newer] = ["old", "newer"].map(|name| gallery.create(name, &[gallery.store(name)], &["run"]).unwrap().id);
    let inits = |image: &types::ArtifactId, processes: &Value| {
        let (release, _) = deploy(world, &request(Some(image.as_str()), processes));
        Vec::from_iter(release.processes.values().map(|spec| spec.init))
    };
    let (mut stored, _) = deploy(world, &request(Some(old.as_str()), &json!({ "web": {} })));
    // A release of an earlier version has no such field.
    stored.processes.values_mut().for_each(|spec| assert_eq!(spec.init.take(), Some(false)));
    api::objects::RELEASES.put(&world.store, &[stored.id.as_str()], &stored).unwrap();
    assert_eq!(inits(&old, &json!({ "web": {}, "worker": {} })), [None, None]);
    assert_eq!(inits(&newer, &json!({ "web": {}, "worker": { "init": true } })), [Some(false), Some(true)]);
    assert_eq!(inits(&newer, &json!({ "added": {}, "web": {}, "worker": {} })), [Some(false), Some(false), Some(true)]);
}
