//! Compose projects in a model of the store. Runs are cut off at any step, deployments fail, and the files change between runs.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::compose::{
    Address, Cluster, Command, Member, Next, Plan, Step, Target, app_name, baseline, down, mounted, plan,
};
use serde_json::{from_value, json};
use stdx::Rng;
use types::app::{Image, ImageOrigin, Release};
use types::compose::{ComposeAction, ComposeDependency, ComposeProject, ComposeService, hosts};
use types::project::{Baseline, Stage};
use types::{ApiError, Fault};

mod undo;

const NAME: &str = "shop";

#[derive(Clone, Default)]
struct World {
    cluster: Cluster,
    /// The deployments in progress.
    deploying: BTreeMap<String, Target>,
    /// The services whose deployments fail.
    broken: BTreeSet<String>,
    /// The services that were deployed, in order.
    deployed: Vec<String>,
    /// Every release that has run, by id.
    releases: BTreeMap<String, Release>,
    /// The state before the switch of the last run.
    baseline: Option<Vec<Baseline>>,
    serial: u32,
}

#[derive(Debug, PartialEq, Eq)]
enum End {
    Done,
    Failed,
    CutOff,
}

impl World {
    fn take(&mut self, project: &ComposeProject, service: &str, step: &Step) {
        self.serial += 1;
        if let Step::Create(meta) = step {
            let app =
                json!({ "id": format!("a{}", self.serial), "name": app_name(NAME, service).unwrap(), "meta": meta });
            let app = from_value(app).unwrap();
            let member = Member::new(app);
            assert!(self.cluster.members.insert(service.to_owned(), member).is_none());
            return;
        }
        if let Step::Deploy(target) = step {
            if !target.has_command() {
                self.check_start(project, service);
            }
            self.check_writers(project, service, target);
        }
        if *step == Step::Resume {
            self.check_start(project, service);
        }
        let member = self.cluster.members.get_mut(service).unwrap();
        match step {
            Step::Configure(settings) => settings.apply(&mut member.app, &mut member.links),
            Step::Publish(address) => address.add_to(&mut member.app),
            Step::Unpublish(address) => address.remove_from(&mut member.app),
            Step::Scale(counts) => member.counts.extend(counts.clone()),
            Step::Remove => drop(self.cluster.members.remove(service)),
            Step::Deploy(target) => {
                assert!(!std::mem::replace(&mut member.is_busy, true), "{service} is deployed twice at once");
                self.deploying.insert(service.to_owned(), (**target).clone());
                if target.has_command() {
                    member.command = Command::Running;
                }
                self.deployed.push(if target.has_command() {
                    format!("command of {service}")
                } else {
                    service.to_owned()
                });
            }
            Step::Resume => {
                assert_eq!(std::mem::take(&mut member.command), Command::Passed);
                self.deployed.push(service.to_owned());
            }
            Step::Restore(id, counts) => {
                (member.app.release, member.release) = (Some(id.clone()), Some(self.releases[id.as_str()].clone()));
                member.counts.clone_from(counts);
                member.has_jobs = member.jobs() > 0;
                self.deployed.push(format!("{service} goes back"));
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    /// A service starts only after those that it depends on, and only when it can reach them.
    fn check_start(&self, project: &ComposeProject, service: &str) {
        let own = &project.services[service];
        let member = &self.cluster.members[service];
        for (name, dependency) in &own.depends_on {
            let other = &self.cluster.members[name];
            let is_ready =
                if dependency.completes { other.has_completed() } else { other.jobs() > 0 || other.has_completed() };
            assert!(is_ready && !other.is_busy, "{service} starts before {name}");
            let is_peer = project.services[name].networks.keys().any(|network| own.networks.contains_key(network));
            assert!(!is_peer || member.links.contains(&other.app.id), "{service} cannot reach {name}");
        }
    }

    /// A service begins to mount the shared volume only beside services that the file gives it too.
    fn check_writers(&self, project: &ComposeProject, service: &str, target: &Target) {
        let now = |member: &Member| member.process().map(|(_, spec)| mounted(&member.app, spec)).unwrap_or_default();
        let own = &self.cluster.members[service];
        let known = if own.jobs() > 0 || own.has_completed() { now(own) } else { BTreeSet::new() };
        let taken = &mounted(&own.app, &target.spec) - &known;
        for (name, other) in self.cluster.members.iter().filter(|(name, other)| *name != service && other.has_jobs) {
            let shares = |spec: &ComposeService| spec.volumes.iter().any(|volume| volume.source.is_some());
            let is_meant = project.services.get(name).is_some_and(shares);
            assert!(is_meant || now(other).is_disjoint(&taken), "{service} starts on a volume of {name}");
        }
    }

    fn finish_one(&mut self, rng: &mut Rng) {
        let running = self.deploying.keys().filter(|service| self.cluster.members[*service].command != Command::Passed);
        let running = Vec::from_iter(running.cloned());
        let service = running[rng.index(running.len())].clone();
        let member = self.cluster.members.get_mut(&service).unwrap();
        if std::mem::take(&mut member.command) == Command::Running && !self.broken.contains(&service) {
            member.command = Command::Passed;
            return;
        }
        let target = self.deploying.remove(&service).unwrap();
        self.serial += 1;
        let member = self.cluster.members.get_mut(&service).unwrap();
        member.is_busy = false;
        if self.broken.contains(&service) {
            return;
        }
        let release = target.release(
            from_value(json!({ "id": format!("r{}", self.serial), "app_id": member.app.id, "version": self.serial }))
                .unwrap(),
        );
        self.releases.insert(release.id.to_string(), release.clone());
        member.app.release = Some(release.id.clone());
        member.release = Some(release);
        member.counts = target.counts();
        member.has_jobs = target.jobs > 0;
        let own = member.app.id.clone();
        for name in target.spec.volumes.iter().filter_map(|volume| volume.name.clone()) {
            let owner = target.spec.container.as_ref().unwrap().volume_owners.get(&name).unwrap_or(&own);
            self.cluster.members.values_mut().find(|member| member.app.id == *owner).unwrap().volumes.insert(name);
        }
    }

    fn run(&mut self, project: &ComposeProject, rng: &mut Rng, actions_max: usize) -> End {
        for id in project.services.values().flat_map(|service| &service.artifact) {
            let image = Image::new(id.to_string(), format!("{:0>64}", id.as_str()).parse().unwrap(), ImageOrigin::File);
            self.cluster.images.insert(id.clone(), image);
        }
        self.baseline = None;
        self.follow(project, rng, actions_max, |cluster| plan(NAME, project, cluster).unwrap())
    }

    fn follow(
        &mut self,
        project: &ComposeProject,
        rng: &mut Rng,
        actions_max: usize,
        plan: impl Fn(&Cluster) -> Plan,
    ) -> End {
        let mut tried = BTreeSet::new();
        for _ in 0..actions_max {
            let plan = plan(&self.cluster);
            if self.baseline.is_none() && plan.next_with_phase(&tried).0.stage() == Stage::Switching {
                self.baseline = Some(baseline(project, &plan, &self.cluster));
            }
            for change in plan.services.iter().map(|service| &service.change) {
                assert!(change.action != ComposeAction::Update || !change.changes.is_empty(), "{change:?}");
            }
            match plan.next(&tried) {
                Next::Take(service, step) => {
                    tried.extend(step.attempt(&service.change.service));
                    self.take(project, &service.change.service, step);
                }
                Next::Wait => self.finish_one(rng),
                Next::Exit(service) => {
                    let member = self.cluster.members.get_mut(&service.change.service).unwrap();
                    assert_eq!(member.jobs(), 0, "it waits for jobs that were not stopped");
                    member.has_jobs = false;
                }
                Next::Fill(order) => {
                    let mut members = self.cluster.members.values_mut();
                    let owner = members.find(|member| member.app.name == order.app).unwrap();
                    assert!(owner.volumes.insert(order.volume.clone()), "{order:?} is filled twice");
                    self.deployed.push(format!("files of {}", order.source));
                }
                Next::Images(_) => panic!("all images are given"),
                Next::Fail { failed, .. } => {
                    assert!(failed.iter().all(|service| self.broken.contains(*service)), "{failed:?}");
                    return End::Failed;
                }
                Next::Done => return End::Done,
            }
        }
        End::CutOff
    }

    fn converge(&mut self, project: &ComposeProject) -> Vec<String> {
        self.deployed.clear();
        assert_eq!(self.run(project, &mut Rng::new(0), 1_000), End::Done);
        self.deployed.clone()
    }
}

fn random_service(rng: &mut Rng, earlier: &[&String]) -> ComposeService {
    let mut service: ComposeService = from_value(json!({
        "artifact": format!("{}", rng.below(2)),
        "environment": { format!("V{}", rng.below(2)): "x" },
        "ports": ([json!([]), json!([{ "target": 80 }]), json!([{ "target": 22, "published": rng.below(2) + 1 }, { "target": 80 }])][rng.index(3)]),
        "volumes": ([json!([]), json!([]), json!([{ "source": "shared", "path": "/data" }]), json!([{ "path": "/own" }])][rng.index(4)]),
        "networks": ([json!({ "front": [] }), json!({ "back": [] }), json!({ "front": [], "back": [] })][rng.index(3)]),
        "replicas": rng.below(3) + 1,
    }))
    .unwrap();
    for other in earlier {
        let dependency = ComposeDependency { completes: rng.chance(1, 6), restart: rng.chance(1, 6), optional: false };
        service.depends_on.extend(rng.chance(1, 3).then(|| ((*other).clone(), dependency)));
    }
    service
}

fn random_project(rng: &mut Rng) -> ComposeProject {
    let mut names = ["web", "db", "my_cache", "init", "worker"].map(String::from);
    rng.shuffle(&mut names);
    let mut project = ComposeProject { remove_orphans: true, ..ComposeProject::default() };
    for name in names.into_iter().take(1 + rng.index(5)) {
        let service = random_service(rng, &Vec::from_iter(project.services.keys()));
        project.services.insert(name, service);
    }
    project
}

fn check_result(world: &World, project: &ComposeProject) {
    let members = &world.cluster.members;
    assert!(
        members.values().filter(|member| member.volumes.contains("shared")).count() <= 1,
        "a shared volume was split"
    );
    for (name, member) in members {
        let Some(own) = project.services.get(name) else {
            assert!(member.jobs() == 0 && !member.volumes.is_empty(), "the orphan {name} stays");
            continue;
        };
        assert!(member.has_completed() || Some(member.jobs()) == own.replicas, "{name} has {} jobs", member.jobs());
        assert_eq!(member.release.as_ref().unwrap().env, own.environment);
        let published = Vec::from_iter(Address::of(own).iter().map(ToString::to_string)).join(" ");
        assert_eq!(member.app.meta["compose.published"], published);
        for (other, app) in
            members.iter().filter(|(other, _)| *other != name).map(|(other, member)| (other, &member.app))
        {
            let is_peer = project
                .services
                .get(other)
                .is_some_and(|other| other.networks.keys().any(|network| own.networks.contains_key(network)));
            assert_eq!(member.links.contains(&app.id), is_peer, "{name} to {other}");
            assert_eq!(
                hosts(&member.app.meta).any(|(host, _)| host == other),
                is_peer && !members[other].has_completed()
            );
        }
    }
}

#[test]
fn sim_compose_converges_after_any_interruption_and_keeps_data() {
    testkit::sweep("sim_compose_converges_after_any_interruption_and_keeps_data", |seed| {
        let mut rng = Rng::new(seed);
        let mut world = World::default();
        let volumes = |world: &World| {
            Vec::from_iter(
                world
                    .cluster
                    .members
                    .values()
                    .flat_map(|member| member.volumes.iter().map(|name| (member.app.id.clone(), name.clone()))),
            )
        };
        for _ in 0..3 {
            let project = random_project(&mut rng);
            let before = volumes(&world);
            for _ in 0..rng.below(4) {
                world.broken = project.services.keys().filter(|_| rng.chance(1, 8)).cloned().collect();
                let actions = rng.index(30);
                world.run(&project, &mut rng, actions);
            }
            world.broken.clear();
            assert_eq!(world.run(&project, &mut rng, 1_000), End::Done);
            check_result(&world, &project);
            assert_eq!(world.run(&project, &mut rng, 1), End::Done, "an unchanged project has steps");
            if rng.chance(1, 3) {
                let apps = world.cluster.members.len();
                for service in down(&world.cluster, false).services {
                    service.steps.iter().for_each(|(_, step)| world.take(&project, &service.change.service, step));
                }
                assert_eq!(world.cluster.members.len(), apps);
                assert!(world.cluster.members.values().all(|member| member.jobs() == 0 && !member.has_completed()));
            }
            assert!(before.iter().all(|volume| volumes(&world).contains(volume)), "a volume was lost");
        }
    });
}

fn project(services: &serde_json::Value) -> ComposeProject {
    let mut project: ComposeProject = from_value(json!({ "services": services })).unwrap();
    for service in project.services.values_mut() {
        service.artifact = "1".parse().ok();
        service.networks.entry("default".to_owned()).or_default();
    }
    project
}

#[test]
fn change_deploys_only_its_service_and_keeps_what_users_have_set() {
    let mut project = project(&json!({
        "db": { "container_name": "PG" },
        "web": { "environment": { "A": "1", "B": "1" }, "resources": { "pids": 9 }, "depends_on": { "db": {} }, "links": { "sql": "db" } },
    }));
    let mut world = World::default();
    assert_eq!(world.converge(&project), ["db", "web"]);
    assert_eq!(
        world.cluster.members["web"].app.meta["compose.hosts"],
        "db=shop-db-web pg=shop-db-web sql=shop-db-web web="
    );

    let web = world.cluster.members.get_mut("web").unwrap();
    web.counts.values_mut().for_each(|count| *count = 5);
    let release = web.release.as_mut().unwrap();
    release.env.insert("OWN".to_owned(), "1".to_owned());
    release.processes.values_mut().for_each(|spec| spec.resources.memory_bytes = Some(1 << 30));
    assert!(world.converge(&project).is_empty());

    let own = project.services.get_mut("web").unwrap();
    own.environment.remove("B");
    own.resources.pids = None;
    project.services.insert("cache".to_owned(), project.services["db"].clone());
    let planned = plan(NAME, &project, &world.cluster).unwrap().services.pop().unwrap().change;
    assert_eq!(
        (planned.action, planned.changes.join(", ").as_str()),
        (ComposeAction::Deploy, "environment B, limits, network")
    );
    assert_eq!(world.converge(&project), ["cache", "web"]);
    let web = &world.cluster.members["web"];
    let limits = &web.process().unwrap().1.resources;
    assert_eq!(Vec::from_iter(web.release.as_ref().unwrap().env.keys()), ["A", "OWN"]);
    assert_eq!((web.jobs(), limits.memory_bytes, limits.pids), (5, Some(1 << 30), None));
}

#[test]
fn service_outside_the_request_stays_reachable_until_it_is_removed() {
    let mut project = project(&json!({ "admin": {}, "web": {} }));
    let mut world = World::default();
    world.converge(&project);
    project.services.remove("admin");
    for (is_disabled, remove_orphans, hosts) in
        [(false, false, "admin=shop-admin-web web="), (true, true, "admin=shop-admin-web web="), (false, true, "web=")]
    {
        project.disabled = is_disabled.then(|| "admin".to_owned()).into_iter().collect();
        project.remove_orphans = remove_orphans;
        assert!(world.converge(&project).is_empty());
        assert_eq!(world.cluster.members["web"].app.meta["compose.hosts"], hosts);
        assert_eq!(world.cluster.members.contains_key("admin"), hosts != "web=");
    }
}

#[test]
fn projects_that_cannot_be_apps_are_refused() {
    let refusal = |name, services| {
        plan(name, &project(&services), &Cluster::default()).map(drop).as_ref().map_err(ApiError::fault).copied()
    };
    assert_eq!(refusal("1shop", json!({ "web": {} })), Err(Fault::NameInvalid));
    assert_eq!(refusal(NAME, json!({ "w".repeat(36): {} })), Err(Fault::NameInvalid));
    assert_eq!(refusal(NAME, json!({ "a_b": {}, "a-b": {} })), Err(Fault::NameTaken));
    assert_eq!(refusal(NAME, json!({ "a": { "depends_on": { "a": {} } } })), Err(Fault::Validation));
    assert_eq!(refusal(NAME, json!({ "a": { "container_name": "x=y z" } })), Err(Fault::Validation));
}

fn mounting(sources: &[&str]) -> serde_json::Value {
    let volumes = sources.iter().map(|source| json!({ "source": source, "path": format!("/{source}") }));
    json!({ "volumes": Vec::from_iter(volumes) })
}

#[test]
fn a_writer_exits_before_another_service_takes_over_its_volume() {
    let mut world = World::default();
    world.converge(&project(&json!({ "db": mounting(&["data"]) })));
    let mut renamed = project(&json!({ "postgres": mounting(&["data"]) }));
    assert_eq!(plan(NAME, &renamed, &world.cluster).unwrap_err().fault(), Fault::VolumeInUse);
    renamed.remove_orphans = true;
    assert_eq!(world.converge(&renamed), ["postgres"]);
    assert!(!world.cluster.members["db"].has_jobs);

    let moved = project(&json!({ "a": mounting(&["data"]), "postgres": {} }));
    assert_eq!(world.converge(&moved), ["a", "postgres"]);
    assert_eq!(world.cluster.members["postgres"].jobs(), 1);

    // Services that already write side by side are left to do so.
    world.converge(&project(&json!({ "a": mounting(&["data"]), "b": mounting(&["data"]) })));
    assert!(world.converge(&project(&json!({ "b": mounting(&["data"]) }))).is_empty());
    assert_eq!(world.cluster.members["a"].jobs(), 1);
}

#[test]
fn a_service_with_volumes_on_two_hosts_is_refused() {
    let mut services = json!({ "app": mounting(&["media"]), "db": mounting(&["data"]) });
    let mut world = World::default();
    world.converge(&project(&services));
    for (member, host) in world.cluster.members.values().zip(["h1", "h2"]) {
        let volumes = mounted(&member.app, member.process().unwrap().1);
        world.cluster.homes.extend(volumes.into_iter().map(|volume| (volume, host.parse().unwrap())));
    }
    services["nightly"] = mounting(&["media", "data"]);
    let error = format!("{:?}", plan(NAME, &project(&services), &world.cluster).unwrap_err());
    assert!(error.contains("slipway volume move data --host h1 --app shop-db"), "{error}");
    world.cluster.homes.values_mut().for_each(|host| *host = "h1".parse().unwrap());
    assert_eq!(world.converge(&project(&services)), ["nightly"]);
}

#[test]
fn a_failed_deployment_keeps_the_routes_that_it_would_replace() {
    let ssh =
        |published: u16, target: u16| json!([{ "target": target, "published": published, "app_protocol": "tcp" }]);
    let private = json!([{ "target": 22, "published": 2222, "is_private": true }]);
    for (ports, of_other, left) in [
        (ssh(2223, 22), json!([]), "2222:22"),
        (ssh(2222, 2022), json!([]), "2222:22"),
        (ssh(2223, 22), ssh(2222, 22), ""),
        (private, json!([]), ""),
        (json!([]), json!([]), ""),
    ] {
        let mut world = World::default();
        world.converge(&project(&json!({ "git": { "ports": ssh(2222, 22) } })));
        let changed =
            project(&json!({ "git": { "ports": ports, "environment": { "A": "1" } }, "other": { "ports": of_other } }));
        world.broken.insert("git".to_owned());
        assert_eq!(world.run(&changed, &mut Rng::new(0), 100), End::Failed);
        assert_eq!(world.cluster.members["git"].app.meta["compose.published"], left, "{ports}");
        world.broken.clear();
        world.converge(&changed);
        let wanted = String::from_iter(Address::of(&changed.services["git"]).iter().map(ToString::to_string));
        assert_eq!(world.cluster.members["git"].app.meta["compose.published"], wanted);
    }
}

#[test]
fn a_service_that_was_scaled_to_zero_is_started() {
    let project = project(&json!({ "web": { "replicas": 2 } }));
    let mut world = World::default();
    world.converge(&project);
    world.cluster.members.get_mut("web").unwrap().counts.values_mut().for_each(|count| *count = 0);
    world.converge(&project);
    assert_eq!(world.cluster.members["web"].jobs(), 2);
}

/// A project whose services each have one mount at `/data`.
fn with_mounts(mounts: &[(&str, serde_json::Value)]) -> ComposeProject {
    let service = |(name, mount): &(&str, serde_json::Value)| {
        let mut mount = mount.clone();
        mount["path"] = json!("/data");
        if let Some(key) = mount["source"].as_str().filter(|key| mount["name"].is_null() && !key.contains('/')) {
            mount["name"] = json!(format!("{NAME}_{key}"));
        }
        ((*name).to_owned(), json!({ "volumes": [mount] }))
    };
    project(&serde_json::Value::Object(mounts.iter().map(service).collect()))
}

impl World {
    /// The volume at a service's first mount, followed by its subpath.
    fn place(&self, service: &str) -> String {
        let spec = self.cluster.members[service].process().unwrap().1;
        let subpath = spec.container.as_ref().unwrap().subpaths.get(&spec.volumes[0].path);
        format!(
            "{}{}",
            spec.volumes[0].name.as_ref().unwrap(),
            subpath.map(|path| format!("/{path}")).unwrap_or_default()
        )
    }

    fn notes(&self, project: &ComposeProject) -> String {
        let services = plan(NAME, project, &self.cluster).unwrap().services;
        Vec::from_iter(services.into_iter().flat_map(|service| service.change.notes)).join("\n")
    }
}

#[test]
fn name_identifies_a_volume() {
    let named = |key: &str, name: Option<&str>| with_mounts(&[("app", json!({ "source": key, "name": name }))]);
    let mut world = World::default();
    world.converge(&named("store", Some("notes_live")));
    let notes = world.notes(&named("store", Some("notes_test")));
    assert!(notes.contains("stops mounting the volume notes_live at /data") && notes.contains("new, empty"), "{notes}");
    for (key, name, volume) in [
        ("store", Some("notes_test"), "notes_test"),
        ("notes", Some("notes_live"), "notes_live"),
        ("data", None, "data"),
        ("other", Some("shop_data"), "data"),
        ("data", Some("data"), "data-2"),
        ("data", None, "data"),
    ] {
        world.converge(&named(key, name));
        assert_eq!(world.place("app"), volume, "{key} {name:?}");
    }
}

#[test]
fn volume_that_was_named_after_its_key_keeps_its_data() {
    let named = |name: Option<&str>| with_mounts(&[("app", json!({ "source": "store", "name": name }))]);
    let mut world = World::default();
    let of_earlier_client = project(&json!({ "app": { "volumes": [{ "source": "store", "path": "/data" }] } }));
    world.converge(&of_earlier_client);
    assert!(world.converge(&named(Some("notes_live"))).is_empty());
    for (name, volume) in [(Some("notes_test"), "notes_test"), (None, "store-2"), (Some("notes_live"), "store")] {
        world.converge(&named(name));
        assert_eq!(world.place("app"), volume, "{name:?}");
        assert!(world.converge(&of_earlier_client).is_empty());
    }
}

#[test]
fn mounts_that_would_lose_sight_of_data_are_refused() {
    let mount = |service, source: &str| (service, json!({ "source": source, "path": "/data" }));
    let refusal = |world: &World, mounts: &[_]| plan(NAME, &with_mounts(mounts), &world.cluster).unwrap_err().message;
    let mut world = World::default();
    world.converge(&project(
        &json!({ "x": { "volumes": [mount("x", "a").1] }, "y": { "volumes": [mount("y", "b").1] } }),
    ));
    let same = [("x", json!({ "source": "a", "name": "n" })), ("y", json!({ "source": "b", "name": "n" }))];
    assert!(
        refusal(&world, &same)
            .contains("service y: the volume b has the name of another, but this service has data of its own in b")
    );
    world.converge(&with_mounts(&[mount("x", "/home/ann/data")]));
    assert!(refusal(&world, &[mount("x", "/root/data")]).contains("would be a new one"));
    let inner = ("z", json!({ "source": "/srv/app/db", "has_files": true }));
    assert!(refusal(&world, &[mount("w", "/srv/app"), inner]).contains("cannot be copied on their own"));
}

#[test]
fn only_the_writer_of_the_same_directory_hands_over() {
    let directory = |service, source: &str| (service, json!({ "source": source }));
    let mut world = World::default();
    world.converge(&with_mounts(&[directory("all", "./data"), directory("db", "./data/a")]));
    let with_new = |source| with_mounts(&[directory("all", "./data"), directory("new", source)]);
    assert_eq!(plan(NAME, &with_new("./data/a"), &world.cluster).unwrap_err().fault(), Fault::VolumeInUse);
    let beside = plan(NAME, &with_new("./data/b"), &world.cluster).unwrap();
    assert!(beside.services.iter().all(|service| !service.hands_over));
}

#[test]
fn sim_compose_gives_each_name_one_volume() {
    testkit::sweep("sim_compose_gives_each_name_one_volume", |seed| {
        let (mut rng, mut world) = (Rng::new(seed), World::default());
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        for _ in 0..6 {
            let mut keys = ["a", "b", "A"];
            rng.shuffle(&mut keys);
            let names = ["x", "y"].map(|_| [None, Some("a"), Some("b"), Some("shop_a"), Some("a-2")][rng.index(5)]);
            let mount = |at: usize| json!({ "source": keys[at], "name": names[at] });
            let project = with_mounts(&[("x", mount(0)), ("y", mount(1))]);
            let actions = rng.index(8);
            world.run(&project, &mut rng, actions);
            world.converge(&project);
            for (at, service) in ["x", "y"].into_iter().enumerate() {
                let identity = names[at].map_or_else(|| format!("shop_{}", keys[at]), String::from);
                let place = world.place(service);
                assert_eq!(*known.entry(identity).or_insert_with(|| place.clone()), place);
            }
            assert_eq!(BTreeSet::from_iter(known.values()).len(), known.len(), "{known:?}");
        }
    });
}

#[test]
fn nested_directories_are_one_volume() {
    let directory = |service, source: &str| (service, json!({ "source": source }));
    let (inner, outer) = (directory("a", "./data/up/loads"), directory("b", "./data"));
    let mut world = World::default();
    world.converge(&with_mounts(&[inner.clone(), outer.clone(), directory("c", "./database")]));
    assert_eq!(["a", "b", "c"].map(|service| world.place(service)), ["dir-data/up/loads", "dir-data", "dir-database"]);
    assert!(world.converge(&with_mounts(std::slice::from_ref(&inner))).is_empty(), "its files stay where they are");

    let mut world = World::default();
    world.converge(&with_mounts(std::slice::from_ref(&inner)));
    let both = with_mounts(&[inner, outer]);
    assert!(world.notes(&both).contains("services that mount ./data do not see its files"));
    assert_eq!(world.converge(&both), ["b"]);

    let outside =
        [directory("a", "/data"), directory("b", "../data"), directory("c", "~/data"), directory("d", "./data")];
    let mut world = World::default();
    world.converge(&with_mounts(&outside));
    assert_eq!(BTreeSet::from(["a", "b", "c", "d"].map(|service| world.place(service))).len(), 4);
}

#[test]
fn volume_gets_its_files_once_before_any_service_starts() {
    let filled = |source: &str| json!({ "source": source, "has_files": true });
    let project = with_mounts(&[("a", json!({})), ("b", filled("./data/db")), ("c", filled("./data"))]);
    let mut world = World::default();
    assert_eq!(world.converge(&project), ["files of ./data", "a", "b", "c"]);
    assert!(world.converge(&project).is_empty());

    let owner = &world.cluster.members["b"];
    world.cluster.blank = mounted(&owner.app, owner.process().unwrap().1);
    assert!(matches!(plan(NAME, &project, &world.cluster).unwrap().next(&[].into()), Next::Fill(_)));
}

#[test]
fn volume_with_a_name_of_its_own_gets_its_files_once() {
    let project = with_mounts(&[("a", json!({ "source": "store", "name": "notes", "has_files": true }))]);
    assert_eq!(World::default().converge(&project), ["files of store", "a"]);
}

#[test]
fn plan_prints_the_override_that_replaces_a_tls_proxy() {
    let ports = json!([{ "target": 80, "published": 80 }, { "target": 443, "published": 443 }]);
    let notes = |image: &str| {
        World::default().notes(&project(&json!({
            "front": { "image": image, "ports": ports },
            "app": { "expose": [8000] },
            "db": { "expose": [5432], "resources": { "memory_bytes": 1 << 28 } },
            "renew": { "depends_on": { "front": {} } },
        })))
    };
    let replaced = "  services:\n    front: !reset null\n    app: {ports: [\"8000\"]}\n    renew: {depends_on: {front: !reset null}}\n\
        and then: slipway route add DOMAIN --app shop-app\n";
    assert!(notes("docker.io/nginx:1").contains(replaced), "{}", notes("nginx"));
    assert!(notes("gitlab").contains("serve plain HTTP on port 80") && !notes("gitlab").contains("!reset"));
    assert_eq!(notes("nginx").matches("has no mem_limit, so each job may use 1 GB").count(), 3, "{}", notes("nginx"));
}

#[test]
fn managed_service_does_not_stand_for_two_databases() {
    let outcome = |second: &str| {
        let services = json!({
            "db": { "image": "postgres:18", "environment": { "POSTGRES_DB": "shop" } },
            "api": { "environment": { "URL": "postgres://a:b@db/shop?x=/y" } },
            "other": { "environment": { "URL": second } },
        });
        let mut project = project(&services);
        project.services.get_mut("db").unwrap().image = "postgres:18".into();
        project.managed.insert("db".into());
        plan("shop", &project, &Cluster::default()).map(drop).map_err(|error| error.message)
    };
    for same in ["postgres://a:b/c@db:5432/shop", "postgres://db/postgres", "postgres://db", "postgres://far/bills"] {
        assert_eq!(outcome(same), Ok(()), "{same}");
    }
    for other in ["postgres://a:b@db/bills", "host=db dbname=bills", "Server=db;Database=bills;", "a:b@tcp(db:1)/bills"]
    {
        assert!(outcome(other).unwrap_err().ends_with("would stand for all of bills, shop"), "{other}");
    }
}
