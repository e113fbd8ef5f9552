//! The platform's own apps.

use api::controller as endpoints;
use controller::{SystemApp, install_system_app};
use types::Code;
use types::app::{DeploymentStatus, Map, ProcessSpec, Strategy};
use types::job::{Isolation, Lifecycle, NetworkMode, PlatformAccess};

use crate::world::{World, refusal};

pub(crate) fn router(args: &[&str]) -> SystemApp {
    let spec = ProcessSpec {
        args: args.iter().map(ToString::to_string).collect(),
        host_network: true,
        ..ProcessSpec::default()
    };
    SystemApp {
        name: "router".parse().unwrap(),
        critical: true,
        strategy: Strategy::OneDownOneUp,
        layers: Vec::new(),
        env: Map::new(),
        processes: [("app".parse().unwrap(), spec)].into(),
        counts: [("app".parse().unwrap(), 1)].into(),
        description: "version 1.2.3".into(),
    }
}

#[test]
fn system_apps_are_installed_once_and_brought_up_to_date() {
    let world = World::without_controller();
    let wanted = router(&["/usr/local/bin/slipway", "router"]);
    let spec = install_system_app(&world.store, &wanted).unwrap();
    let template = &spec.processes.values().next().unwrap().template.spec;
    assert_eq!((template.lifecycle, template.isolation), (Lifecycle::System, Isolation::Platform));
    assert_eq!((template.network, template.platform), (NetworkMode::Host, PlatformAccess::Sockets));
    assert_eq!((template.uid, template.priority), (0, 0));
    let before = world.store.select("objects/", |record| Ok(Some(record))).unwrap().0;
    assert_eq!(install_system_app(&world.store, &wanted).unwrap(), spec);
    assert_eq!(
        world.store.select("objects/", |record| Ok(Some(record))).unwrap().0,
        before,
        "the second time changes nothing"
    );
    let newer = router(&["/usr/local/bin/slipway", "router", "--fast"]);
    let newer = install_system_app(&world.store, &newer).unwrap();
    assert_eq!(newer, spec, "a deployment brings the new one");
    let active = api::objects::ACTIVE_DEPLOYMENTS.select(&world.store, Some).unwrap();
    assert_eq!(active.len(), 1);
    // What deployments need themselves cannot wait for one.
    let scheduler = |args| SystemApp { name: "scheduler".parse().unwrap(), ..router(args) };
    let spec = install_system_app(&world.store, &scheduler(&["slipway", "scheduler"])).unwrap();
    let newer = install_system_app(&world.store, &scheduler(&["slipway", "scheduler", "--fast"])).unwrap();
    assert_ne!(newer.release, spec.release);
    let formations = api::cell::FORMATIONS.list(&world.store, &[newer.app.as_str()]).unwrap().0;
    assert_eq!(formations.into_iter().map(|row| row.value).collect::<Vec<_>>(), [newer]);
}

#[test]
fn memory_of_the_scheduler_grows_and_never_shrinks() {
    let world = World::without_controller();
    let install = |megabytes: u64| {
        let mut app = SystemApp { name: "scheduler".parse().unwrap(), ..router(&["slipway", "scheduler"]) };
        app.processes.values_mut().for_each(|process| process.resources.memory_bytes = Some(megabytes << 20));
        let spec = install_system_app(&world.store, &app).unwrap();
        spec.processes.values().next().unwrap().template.spec.resources.memory_bytes.unwrap() >> 20
    };
    assert_eq!([64, 128, 64, 256].map(install), [64, 128, 128, 256]);
}

/// A new version of the platform comes as a deployment, keeps the operators' settings, and is not requested twice.
#[test]
fn upgrade_is_deployed_and_keeps_what_operators_have_set() {
    let world = World::new();
    install_system_app(&world.store, &router(&["/usr/local/bin/slipway", "router"])).unwrap();
    let first = world.client.call(&endpoints::APP_RELEASE, &["router"], &()).unwrap();
    world.wait_up("router", &first, 1);
    let app: types::ProcessType = "app".parse().unwrap();
    let mut processes = first.processes.clone();
    processes.get_mut(&app).unwrap().resources.memory_bytes = Some(1 << 30);
    let limited = endpoints::NewRelease {
        app_id: "router".into(),
        artifacts: vec![first.artifacts[0].to_string()],
        env: crate::world::map(&[("LEVEL", "debug")]),
        meta: first.meta.clone(),
        processes,
        ..endpoints::NewRelease::default()
    };
    let limited = world.client.call(&endpoints::RELEASE_CREATE, &[], &limited).unwrap();
    world.ended(&world.deploy("router", &limited).unwrap());
    let newest = router(&["/usr/local/bin/slipway", "router", "--newer"]);
    install_system_app(&world.store, &newest).unwrap();
    install_system_app(&world.store, &newest).unwrap();
    let deployments = world.client.call(&endpoints::DEPLOYMENTS, &["router"], &()).unwrap();
    assert_eq!(deployments.len(), 2);
    let ended = world.ended(&deployments[0]);
    assert_eq!(ended.status, DeploymentStatus::Complete, "{:?}", ended.error);
    let now = world.client.call(&endpoints::APP_RELEASE, &["router"], &()).unwrap();
    assert_eq!((&now.id, now.env["LEVEL"].as_str()), (&ended.new_release, "debug"));
    assert_eq!(now.processes[&app].args.last().unwrap(), "--newer");
    assert_eq!(now.processes[&app].resources.memory_bytes, Some(1 << 30));
    install_system_app(&world.store, &newest).unwrap();
    assert_eq!(world.client.call(&endpoints::DEPLOYMENTS, &["router"], &()).unwrap().len(), 2);
}

#[test]
fn system_apps_deploy_and_scale_and_refuse_their_end() {
    let world = World::new();
    install_system_app(&world.store, &router(&["/usr/local/bin/slipway", "router"])).unwrap();
    let query = [("system", "only")];
    let apps = world.client.call_query(&endpoints::APPS, &[], &query, &()).unwrap();
    assert_eq!(apps[0].name.as_str(), "router");
    let release = world.client.call(&endpoints::APP_RELEASE, &["router"], &()).unwrap();
    world.wait_up("router", &release, 1);
    assert_eq!(refusal(world.client.call(&endpoints::APP_DELETE, &["router"], &())).code, Code::Forbidden);
    assert_eq!(refusal(world.set_formation("router", &release, &[("app", 0)])).code, Code::Forbidden);
    world.scale("router", &release, &[("app", 2)]);
    world.wait_up("router", &release, 2);
    let next = endpoints::NewRelease {
        app_id: "router".into(),
        artifacts: vec![release.artifacts[0].to_string()],
        env: crate::world::map(&[("LEVEL", "debug")]),
        processes: release.processes.clone(),
        ..endpoints::NewRelease::default()
    };
    let next = world.client.call(&endpoints::RELEASE_CREATE, &[], &next).unwrap();
    let ended = world.ended(&world.deploy("router", &next).unwrap());
    assert_eq!(ended.status, DeploymentStatus::Complete, "{:?}", ended.error);
    world.wait_up("router", &next, 2);
}

#[test]
fn what_owns_a_volume_is_scaled_to_one_at_most() {
    let world = World::new();
    let gitd =
        SystemApp { name: "gitd".parse().unwrap(), critical: false, ..router(&["/usr/local/bin/slipway", "gitd"]) };
    install_system_app(&world.store, &gitd).unwrap();
    let release = world.client.call(&endpoints::APP_RELEASE, &["gitd"], &()).unwrap();
    let error = refusal(world.set_formation("gitd", &release, &[("app", 2)]));
    assert!(error.code == Code::Forbidden && error.hint.is_some(), "{error}");
    world.set_formation("gitd", &release, &[("app", 0)]).unwrap();
    world.set_formation("gitd", &release, &[("app", 1)]).unwrap();
}

/// Half way through a deployment the old formation may ask for nothing: that must not become the platform's size.
#[test]
fn upgrade_in_the_middle_of_a_deployment_keeps_the_counts() {
    let world = World::new();
    install_system_app(&world.store, &router(&["/usr/local/bin/slipway", "router"])).unwrap();
    let release = world.client.call(&endpoints::APP_RELEASE, &["router"], &()).unwrap();
    world.wait_up("router", &release, 1);
    let stuck = endpoints::NewRelease {
        app_id: "router".into(),
        artifacts: vec![release.artifacts[0].to_string()],
        env: crate::world::map(&[("BEHAVE", "never")]),
        processes: release.processes.clone(),
        deploy: true,
        ..endpoints::NewRelease::default()
    };
    let stuck = world.client.call(&endpoints::RELEASE_CREATE, &[], &stuck).unwrap();
    testkit::wait_until("the old job has gone", crate::world::LIMIT, || {
        let jobs = world.jobs("router");
        (jobs.len() == 1 && jobs[0].release.as_ref() == Some(&stuck.id)).then_some(())
    });
    install_system_app(&world.store, &router(&["/usr/local/bin/slipway", "router", "--newer"])).unwrap();
    let deployments = world.client.call(&endpoints::DEPLOYMENTS, &["router"], &()).unwrap();
    assert_eq!(deployments[1].status, DeploymentStatus::Failed);
    let ended = world.ended(&deployments[0]);
    assert_eq!(ended.status, DeploymentStatus::Complete, "{:?}", ended.error);
    let newer = world.client.call(&endpoints::APP_RELEASE, &["router"], &()).unwrap();
    assert!(newer.version > stuck.version && newer.id == ended.new_release);
    world.wait_up("router", &newer, 1);
}

#[test]
fn jobs_that_forbade_an_overlap_are_replaced_without_one() {
    let world = World::without_controller();
    install_system_app(&world.store, &router(&["slipway", "router"])).unwrap();
    for (flag, strategy) in [("--new", Strategy::OneDownOneUp), ("--newer", Strategy::OneByOne)] {
        let wanted = SystemApp { strategy: Strategy::OneByOne, ..router(&["slipway", "router", flag]) };
        install_system_app(&world.store, &wanted).unwrap();
        let active = api::objects::ACTIVE_DEPLOYMENTS.select(&world.store, Some).unwrap().remove(0).value;
        let deployment = api::objects::DEPLOYMENTS.get(&world.store, &[active.as_str()]).unwrap().unwrap().value;
        assert_eq!(deployment.strategy, strategy);
    }
}

/// A system app's root has no certificates, and the catalog is served over HTTPS.
#[test]
fn dashboard_gets_the_ca_bundle_of_its_host() {
    let world = World::new();
    crate::sessions::install(&world);
    let spec = testkit::wait_until("its job", crate::world::LIMIT, || {
        let mut specs = api::cell::CLAIMS.select(&world.store, |row| Some(row.value.spec)).unwrap().into_iter();
        specs.find(|spec| spec.app.as_str() == api::dashboard::APP_ID)
    });
    assert!(spec.files.iter().any(|file| file.source == types::job::FileSource::CaBundle), "{spec:?}");
}
