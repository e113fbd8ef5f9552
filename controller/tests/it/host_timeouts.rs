//! Host timeouts: scopes, validation and removal. Deployments beside an unfit host.

use api::cell::{HOST_TIMEOUTS, PRESENCE, Presence};
use api::controller::{self as endpoints, NewHostTimeout, NewRelease};
use types::app::{DeploymentStatus, ProcessSpec};

use crate::world::{World, refusal};

fn new(timeout_s: Option<u32>, process_type: Option<&str>) -> NewHostTimeout {
    NewHostTimeout { timeout_s, process_type: process_type.map(|kind| kind.parse().unwrap()) }
}

#[test]
fn host_timeouts_are_validated_restart_nothing_and_go_with_their_app() {
    let world = World::new();
    let app = world.app("blog");
    let release = world.release("blog", &["web"], &[]);
    world.ended(&world.deploy("blog", &release).unwrap());
    let jobs = world.wait_up("blog", &release, 1);
    let of_cluster = |new: NewHostTimeout| world.client.call(&endpoints::HOST_TIMEOUT_SET, &[], &new);
    let of_app = |new: NewHostTimeout| world.client.call(&endpoints::APP_HOST_TIMEOUT_SET, &["blog"], &new);
    assert_eq!(world.client.call(&endpoints::HOST_TIMEOUT, &[], &()).unwrap().cluster_s, 4);
    assert_eq!(of_cluster(new(Some(20), None)).unwrap().cluster_s, 20);
    of_app(new(Some(30), None)).unwrap();
    let set = of_app(new(Some(600), Some("web"))).unwrap();
    assert_eq!((set.cluster_s, set.timeout_s, Vec::from_iter(set.processes.values())), (20, Some(30), vec![&600]));
    for (refused, words) in [
        (of_cluster(new(Some(3), None)), "from 4 to 600"),
        (of_app(new(Some(601), Some("web"))), "from 4 to 600"),
        (of_cluster(new(Some(10), Some("web"))), "only for an app"),
        (of_app(new(Some(10), Some("wbe"))), "is not a process type"),
        (of_app(new(None, Some("wbe"))), "is not a process type"),
    ] {
        let message = refusal(refused).message;
        assert!(message.contains(words), "{message}");
    }
    assert_eq!(world.client.call(&endpoints::APP_HOST_TIMEOUT, &["blog"], &()).unwrap(), set);
    assert!(of_app(new(None, Some("web"))).unwrap().processes.is_empty());
    assert_eq!(of_cluster(new(None, None)).unwrap().cluster_s, 4);
    assert_eq!(world.jobs("blog"), jobs);
    let row = || HOST_TIMEOUTS.get(&world.store, &[app.id.as_str()]).unwrap();
    assert!(row().is_some());
    world.purge("blog");
    assert_eq!(row(), None);
}

#[test]
fn deployment_of_a_process_on_each_host_does_not_wait_for_an_unfit_one() {
    let world = World::new();
    let host = crate::host::add(&world.store, "h2", &[]).id;
    let mut presence = Presence {
        host,
        run: 1,
        unfit: Some("the disk is full (disk_full)".to_owned()),
        has_previews: true,
        has_failover: true,
        has_users: true,
        has_comparisons: true,
    };
    PRESENCE.put(&world.store, &["h2"], &presence, None).unwrap();
    world.app("blog");
    let new = NewRelease {
        app_id: "blog".into(),
        artifacts: world.release("blog", &["web"], &[]).artifacts.iter().map(ToString::to_string).collect(),
        processes: [("web".parse().unwrap(), ProcessSpec { omni: true, ..ProcessSpec::default() })].into(),
        ..NewRelease::default()
    };
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    assert_eq!(world.ended(&world.deploy("blog", &release).unwrap()).status, DeploymentStatus::Complete);
    assert_eq!(world.wait_up("blog", &release, 1)[0].host_id.as_ref().unwrap().as_str(), "h1");
    presence.unfit = None;
    PRESENCE.put(&world.store, &["h2"], &presence, None).unwrap();
    world.wait_up("blog", &release, 2);
}
