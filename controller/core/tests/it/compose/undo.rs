//! A project is deployed as a whole: release commands come first, and a failure leaves the services as they were.

use controller_core::compose::{check_consent, undo};

use super::*;

/// Makes a service an ordinary app with a release command.
fn add_command(service: &mut ComposeService) {
    service.volumes.clear();
    service.ports.clear();
    service.settings =
        from_value(json!({ "builder": "image", "processes": { "release": { "command": ["migrate"] } } })).unwrap();
}

impl World {
    /// Aborts the paused deployments, and returns to the baseline.
    fn undo(&mut self, project: &ComposeProject, rng: &mut Rng) {
        for service in std::mem::take(&mut self.deploying).keys() {
            let member = self.cluster.members.get_mut(service).unwrap();
            (member.is_busy, member.command) = (false, Command::None);
        }
        let baseline = self.baseline.clone().unwrap_or_default();
        assert_eq!(self.follow(project, rng, 1_000, |cluster| undo(&baseline, cluster)), End::Done);
    }

    /// What visitors and other services can tell of the services that run.
    fn running(&self) -> Vec<String> {
        let describe = |(service, member): (&String, &Member)| {
            let meta =
                ["compose.hosts", "compose.published"].map(|key| member.app.meta.get(key).cloned().unwrap_or_default());
            format!("{service} {:?} {} {meta:?} {:?}", member.app.release, member.jobs(), member.links)
        };
        self.cluster.members.iter().filter(|(_, member)| member.jobs() > 0).map(describe).collect()
    }
}

#[test]
fn sim_failed_deployment_leaves_the_services_as_they_were() {
    testkit::sweep("sim_failed_deployment_leaves_the_services_as_they_were", |seed| {
        let (mut rng, mut world) = (Rng::new(seed), World::default());
        for _ in 0..4 {
            let mut project = random_project(&mut rng);
            let is_awaited = |name: &String| {
                project.services.values().any(|other| other.depends_on.get(name).is_some_and(|one| one.completes))
            };
            let with_command =
                Vec::from_iter(project.services.keys().filter(|name| !is_awaited(name) && rng.chance(1, 3)).cloned());
            for name in &with_command {
                add_command(project.services.get_mut(name).unwrap());
            }
            let before = world.running();
            world.broken = project.services.keys().filter(|_| rng.chance(1, 3)).cloned().collect();
            if world.run(&project, &mut rng, 1_000) == End::Failed {
                world.undo(&project, &mut rng);
                assert!(before.is_empty() || world.running() == before, "{before:#?}\n{:#?}", world.running());
            }
            world.broken.clear();
            assert_eq!(world.run(&project, &mut rng, 1_000), End::Done);
            assert_eq!(world.run(&project, &mut rng, 1), End::Done, "an unchanged project has steps");
        }
    });
}

/// A database, two apps with release commands, and two that have none.
fn monorepo(colour: &str) -> ComposeProject {
    let own = |depends_on: serde_json::Value| json!({ "environment": { "COLOUR": colour }, "depends_on": depends_on });
    let mut project = project(&json!({
        "db": {},
        "api": own(json!({})),
        "billing": own(json!({ "api": {} })),
        "front": own(json!({})),
        "worker": own(json!({})),
    }));
    for name in ["api", "billing", "front", "worker"] {
        add_command(project.services.get_mut(name).unwrap());
    }
    for name in ["front", "worker"] {
        project.services.get_mut(name).unwrap().settings.processes.clear();
    }
    project
}

#[test]
fn release_commands_run_in_order_before_any_service_gets_new_code() {
    let mut world = World::default();
    let first = world.converge(&monorepo("red"));
    assert_eq!(first[..4], ["db", "command of api", "api", "command of billing"]);
    let second = world.converge(&monorepo("blue"));
    assert_eq!(second[..2], ["command of api", "command of billing"]);
    assert_eq!(second.len(), 6, "{second:?}");

    world.deployed.clear();
    world.broken.insert("billing".to_owned());
    assert_eq!(world.run(&monorepo("green"), &mut Rng::new(0), 100), End::Failed);
    assert_eq!(world.deployed, ["command of api", "command of billing"]);
}

#[test]
fn a_service_goes_back_before_those_that_it_depends_on() {
    let chain = |colour: &str| {
        let own = |depends_on| json!({ "environment": { "COLOUR": colour }, "depends_on": depends_on });
        project(&json!({ "a": own(json!({})), "b": own(json!({ "a": {} })), "c": own(json!({ "b": {} })) }))
    };
    let mut world = World::default();
    world.converge(&chain("red"));
    world.deployed.clear();
    world.broken.insert("c".to_owned());
    assert_eq!(world.run(&chain("blue"), &mut Rng::new(0), 100), End::Failed);
    world.undo(&chain("blue"), &mut Rng::new(0));
    assert_eq!(world.deployed, ["a", "b", "c", "b goes back", "a goes back"]);
}

#[test]
fn a_move_to_an_empty_volume_needs_consent() {
    let refusal = |world: &World, project: &ComposeProject| {
        let error = check_consent(project, &plan(NAME, project, &world.cluster).unwrap()).err();
        error.map(|error| format!("{}\n{}", error.message, error.advice())).unwrap_or_default()
    };
    let mount = |service, key: &str| ComposeProject {
        remove_orphans: true,
        ..with_mounts(&[(service, json!({ "source": key }))])
    };
    let mut world = World::default();
    world.converge(&mount("app", "data"));
    assert_eq!(refusal(&world, &mount("other", "data")), "");
    for service in ["app", "other"] {
        let text = refusal(&world, &mount(service, "files"));
        assert!(
            text.contains("leave its data in the volume data") && text.contains("{files: {name: shop_data}}"),
            "{text}"
        );
    }
    assert_eq!(refusal(&world, &ComposeProject { starts_empty: true, ..mount("app", "files") }), "");
    assert_eq!(refusal(&world, &with_mounts(&[("app", json!({ "source": "files", "name": "shop_data" }))])), "");

    let anonymous = |service| with_mounts(&[(service, json!({}))]);
    let mut world = World::default();
    world.converge(&anonymous("db"));
    assert!(refusal(&world, &anonymous("postgres")).contains("give service postgres `x-slipway: {app: shop-db}`"));
}

#[test]
fn a_new_volume_at_another_path_needs_consent_too() {
    let mut world = World::default();
    world.converge(&with_mounts(&[("db", json!({ "source": "old" }))]));
    let moved = |source: &str| {
        let mut project = with_mounts(&[("db", json!({ "source": source }))]);
        project.services.get_mut("db").unwrap().volumes[0].path = "/var/data".into();
        check_consent(&project, &plan(NAME, &project, &world.cluster).unwrap())
    };
    assert!(moved("new").unwrap_err().message.contains("leave its data in the volume old"));
    assert_eq!(moved("old"), Ok(()));
}

#[test]
fn undo_leaves_a_service_that_the_deployment_has_not_touched() {
    let file = |colour: &str| project(&json!({ "a": {}, "b": { "environment": { "COLOUR": colour } } }));
    let mut world = World::default();
    world.converge(&file("red"));
    world.broken.insert("b".to_owned());
    assert_eq!(world.run(&file("blue"), &mut Rng::new(0), 100), End::Failed);
    let scaled = world.cluster.members.get_mut("a").unwrap();
    scaled.counts.values_mut().for_each(|count| *count = 5);
    scaled.release.as_mut().unwrap().version += 100;
    let before = world.running();
    world.undo(&file("blue"), &mut Rng::new(0));
    assert_eq!(world.running(), before);
}

#[test]
fn ordinary_app_on_the_volume_of_another_is_refused_before_any_app_exists() {
    let ordinary = |services: &[&str]| {
        let mounts = Vec::from_iter(services.iter().map(|service| (*service, json!({ "source": "files" }))));
        let mut project = ComposeProject { remove_orphans: true, ..with_mounts(&mounts) };
        project.services.values_mut().for_each(|one| one.settings = from_value(json!({ "builder": "image" })).unwrap());
        project
    };
    let mut world = World::default();
    world.converge(&with_mounts(&[("api", json!({ "source": "files" }))]));
    let empty = Cluster { images: world.cluster.images.clone(), ..Cluster::default() };
    assert!(plan(NAME, &ordinary(&["api", "jobs"]), &empty).unwrap_err().message.contains("belongs to service api"));
    assert!(plan(NAME, &ordinary(&["backend"]), &world.cluster).unwrap_err().advice().contains("{app: shop-api}"));
}
