//! Compose projects: interrupted runs, failing services, roles and shared volumes.

use std::collections::BTreeMap;

use api::blobs::BlobClient;
use api::cell::{CLAIMS, HOSTS, LINKS, VOLUMES};
use api::controller::{self as endpoints, NewRelease, NewVolumeMove};
use rpc::{CallError, Client};
use serde_json::json;
use stdx::Rng;
use testkit::wait_until;
use types::access::Role;
use types::app::{ProcessSpec, ProcessVolume};
use types::compose::{ComposeAction, ComposeDependency, ComposeEvent, ComposeProject, ComposeStatus};
use types::container::Container;
use types::host::{Host, HostState};
use types::{ArtifactId, Code, Digest, Fault};

use crate::images::{Gallery, new_image};
use crate::permissions::{outside, token};
use crate::world::cli::has;
use crate::world::{LIMIT, World, map, refusal};

fn store(blobs: &BlobClient, mut content: &[u8]) -> Digest {
    let digest = image::digest_of(content);
    blobs.put(&digest, &mut content).unwrap();
    digest
}

pub(crate) fn image(world: &World) -> ArtifactId {
    let stop = os::signal::Shutdown::new();
    let role = crate::images::start_blobs(world, &stop);
    let layer = store(&BlobClient::service(world.dir.path()), b"a");
    let artifact = world.client.call(&endpoints::ARTIFACT_CREATE, &[], &new_image("base:1", &[layer], &["serve"]));
    stop.ask();
    role.join().unwrap();
    artifact.unwrap().id
}

/// A database, a migration that needs it, and a site that needs both.
pub(crate) fn shop(image: &ArtifactId, colour: &str) -> ComposeProject {
    let service = |mut own: serde_json::Value| {
        own["image"] = json!("base:1");
        own["artifact"] = json!(image);
        own["networks"] = json!({ "default": [] });
        own
    };
    let services = json!({
        "db": service(json!({ "expose": [5432] })),
        "migrate": service(json!({ "depends_on": { "db": {} }, "environment": { "COLOUR": colour } })),
        "web": service(json!({
            "depends_on": { "migrate": { "completes": true } },
            "environment": { "COLOUR": colour },
            "ports": [{ "target": 80, "published": 8080 }],
            "replicas": 2,
        })),
    });
    serde_json::from_value(json!({ "services": services })).unwrap()
}

/// The same as the files of a commit, which gives the project an app of its own.
pub(crate) fn committed(image: &ArtifactId, colour: &str) -> ComposeProject {
    ComposeProject { revision: map(&[("git.commit", &"a".repeat(40))]), ..shop(image, colour) }
}

pub(crate) fn up(
    client: &Client,
    name: &str,
    project: &ComposeProject,
) -> Result<BTreeMap<String, ComposeStatus>, CallError> {
    let events = client.lines(&endpoints::COMPOSE_UP, &[name], &[], project)?.collect::<Result<Vec<_>, _>>()?;
    let Some(ComposeEvent::Done(all)) = events.last() else { panic!("{events:?}") };
    Ok(all.iter().map(|one| (one.service.clone(), one.clone())).collect())
}

fn summary(all: &BTreeMap<String, ComposeStatus>) -> Vec<(&str, u64, u32, usize)> {
    all.values().map(|one| (one.state.as_str(), one.version, one.up, one.addresses.len())).collect()
}

fn assert_unchanged(world: &World, name: &str, project: &ComposeProject) {
    let plan = world.client.call(&endpoints::COMPOSE_PLAN, &[name], project).unwrap();
    assert!(plan.services.iter().all(|one| one.action == ComposeAction::Unchanged), "{plan:?}");
}

#[test]
fn the_same_command_follows_the_run_that_a_killed_controller_began() {
    let world = World::without_controller();
    let job = "h1-22222222-k0";
    let mut child = world.process(job);
    let image = image(&world);
    let mut rng = Rng::new(27);
    for round in 0..3 {
        let name = format!("shop{round}");
        let project = shop(&image, "red");
        let events = world.client.lines(&endpoints::COMPOSE_UP, &[&name], &[], &project).unwrap();
        let before_the_kill = round * 5 + usize::try_from(rng.below(5)).unwrap();
        events.take(before_the_kill + 1).for_each(|event| drop(event.unwrap()));
        child.kill();
        child = world.process(job);
        let all = up(&world.client, &name, &project).unwrap();
        assert_eq!(summary(&all), [("running", 1, 1, 0), ("completed", 1, 0, 0), ("running", 1, 2, 1)], "{name}");
        assert_unchanged(&world, &name, &project);
    }
}

#[test]
fn a_failed_service_holds_back_only_those_that_depend_on_it() {
    let world = World::new();
    let image = image(&world);
    up(&world.client, "shop", &shop(&image, "red")).unwrap();
    let mut broken = shop(&image, "blue");
    broken.services.get_mut("migrate").unwrap().environment.insert("BEHAVE".into(), "crash".into());
    let error = refusal(up(&world.client, "shop", &broken));
    assert!(error.message.starts_with("service migrate: v2 was not deployed"), "{error:?}");
    assert!(format!("{error:?}").contains("not deployed because of this: web"), "{error:?}");
    assert_unchanged(&world, "shop", &shop(&image, "red"));
    let all = up(&world.client, "shop", &shop(&image, "blue")).unwrap();
    assert_eq!(summary(&all), [("running", 1, 1, 0), ("completed", 3, 0, 0), ("running", 2, 2, 1)]);
}

#[test]
fn roles_are_checked_before_anything_changes() {
    let world = World::new();
    let image = image(&world);
    let caller = |name, role, apps: &[&str]| outside(world.dir.path(), &token(&world, name, role, apps));
    let deployer = caller("deployer", Role::AppDeploy, &[]);
    assert_eq!(refusal(up(&deployer, "shop", &shop(&image, "red"))).code, Code::Forbidden);
    assert!(world.client.call(&endpoints::APPS, &[], &()).unwrap().iter().all(|app| app.name.as_str() != "shop-db"));
    up(&caller("admin", Role::AppAdmin, &[]), "shop", &shop(&image, "red")).unwrap();

    let mut published = shop(&image, "blue");
    published.services.get_mut("db").unwrap().ports = serde_json::from_value(json!([{ "target": 5432 }])).unwrap();
    assert_eq!(refusal(up(&deployer, "shop", &published)).code, Code::Forbidden);
    let limited = caller("limited", Role::AppAdmin, &["shop-web"]);
    assert_eq!(refusal(up(&limited, "shop", &shop(&image, "blue"))).fault(), Fault::NameTaken);
    assert_eq!(refusal(limited.call(&endpoints::COMPOSE_DOWN, &["shop"], &())).fault(), Fault::NameTaken);
    assert_eq!(limited.call(&endpoints::COMPOSE, &["shop"], &()).unwrap().len(), 1);
    assert_unchanged(&world, "shop", &shop(&image, "red"));

    let all = up(&deployer, "shop", &shop(&image, "blue")).unwrap();
    assert_eq!(summary(&all), [("running", 1, 1, 0), ("completed", 2, 0, 0), ("running", 2, 2, 1)]);
}

#[test]
fn a_release_cannot_mount_a_volume_of_an_app_outside_its_project() {
    let world = World::new();
    let image = image(&world);
    up(&world.client, "shop", &shop(&image, "red")).unwrap();
    let blog = world.app("blog");
    for (app, owner) in [("blog", world.app_id("shop-db")), ("shop-web", blog.id)] {
        let container = Container { volume_owners: [("data".to_owned(), owner)].into(), ..Container::default() };
        let volumes = vec![ProcessVolume { path: "/data".into(), name: Some("data".into()), each_host: false }];
        let spec = ProcessSpec { container: Some(container), volumes, ..ProcessSpec::default() };
        let new = NewRelease {
            app_id: app.into(),
            artifacts: vec![image.to_string()],
            processes: [("web".parse().unwrap(), spec)].into(),
            ..NewRelease::default()
        };
        let error = refusal(world.client.call(&endpoints::RELEASE_CREATE, &[], &new));
        assert!(error.message.contains("must name apps of the same Compose project"), "{error:?}");
    }
}

#[test]
fn a_user_is_looked_up_in_compressed_layers_before_anything_changes() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let layer = |passwd: &str| {
        let mut bytes = Vec::new();
        let mut builder = tar::Builder::new(image::gzip::Gzip::new(&mut bytes));
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(passwd.len() as u64);
        builder.append_data(&mut header, "etc/passwd", passwd.as_bytes()).unwrap();
        builder.into_inner().unwrap().finish().unwrap();
        store(&gallery.blobs, &bytes)
    };
    let layers = [layer("gone:x:5:5::/:/bin/sh\n"), layer("app:x:70:71::/home/app:/bin/sh\n")];
    let mut project = shop(&gallery.create("base:1", &layers, &["serve"]).unwrap().id, "red");
    project.services.get_mut("web").unwrap().user = Some("gone".into());
    let error = refusal(up(&world.client, "shop", &project));
    assert!(error.message.contains("the user gone, which the image's /etc/passwd does not have"), "{error:?}");
    assert_eq!(world.client.call(&endpoints::COMPOSE, &["shop"], &()).unwrap(), []);

    project.services.get_mut("web").unwrap().user = Some("app".into());
    up(&world.client, "shop", &project).unwrap();
    let claims = CLAIMS.select(&world.store, Some).unwrap();
    let web = claims.into_iter().map(|row| row.value.spec).find(|spec| spec.process_type.as_str() == "web").unwrap();
    assert_eq!((web.uid, web.gid), (70, 71));
    assert_unchanged(world, "shop", &project);
}

/// Services with the named volumes that each mounts.
pub(crate) fn mounting(image: &ArtifactId, services: &[(&str, &[&str])]) -> ComposeProject {
    let service = |(name, sources): &(&str, &[&str])| {
        let volumes = Vec::from_iter(sources.iter().map(|one| json!({ "source": one, "path": format!("/{one}") })));
        let own = json!({ "image": "base:1", "artifact": image, "networks": { "default": [] }, "volumes": volumes });
        ((*name).to_owned(), serde_json::from_value(own).unwrap())
    };
    ComposeProject { services: services.iter().map(service).collect(), ..ComposeProject::default() }
}

#[test]
fn a_renamed_service_starts_after_the_jobs_of_its_old_name_have_exited() {
    let world = World::new();
    let image = image(&world);
    let mut old = mounting(&image, &[("db", &["data"])]);
    old.services.get_mut("db").unwrap().environment.insert("BEHAVE".into(), "linger".into());
    up(&world.client, "shop", &old).unwrap();
    let job = world.jobs("shop-db").remove(0).id;
    let mut renamed = mounting(&image, &[("postgres", &["data"])]);
    assert_eq!(refusal(up(&world.client, "shop", &renamed)).fault(), Fault::VolumeInUse);
    assert_unchanged(&world, "shop", &old);

    renamed.remove_orphans = true;
    let mut events = world.client.lines(&endpoints::COMPOSE_UP, &["shop"], &[], &renamed).unwrap().map(Result::unwrap);
    assert!(events.any(|event| matches!(event, ComposeEvent::Progress { text, .. } if text.contains("to exit"))));
    crate::host::wait_stopping(&world.store, job.as_str());
    assert!(world.jobs("shop-postgres").is_empty());
    crate::host::end(&world.store, job.as_str(), 0);
    let Some(ComposeEvent::Done(all)) = events.last() else { panic!("the run has no result") };
    assert_eq!(Vec::from_iter(all.iter().map(|one| one.state.as_str())), ["stopped", "running"]);
}

#[test]
fn volumes_that_a_service_mounts_together_share_a_host_and_move_together() {
    let world = World::new();
    let image = image(&world);
    crate::host::add(&world.store, "h2", &[]);
    crate::host::add(&world.store, "h3", &[]);
    let project = mounting(&image, &[("app", &["media"]), ("db", &["data"]), ("nightly", &["media", "data"])]);
    assert_eq!(summary(&up(&world.client, "shop", &project).unwrap()), [("running", 1, 1, 0); 3]);
    let homes = VOLUMES.select(&world.store, Some).unwrap();
    let host = &homes[0].value.host;
    assert!(homes.len() == 2 && homes[1].value.host == *host, "{homes:?}");

    let media = ["shop-app", "media"];
    let of_data = || world.client.call(&endpoints::VOLUME_MOVE, &["shop-db", "data"], &()).unwrap();
    let started = world.client.call(&endpoints::VOLUME_MOVE_START, &media, &NewVolumeMove::default()).unwrap();
    assert_eq!((started.volumes.len(), &of_data().id), (2, &started.id));
    // The fake hosts cannot copy, so the move may have failed already.
    drop(world.client.call(&endpoints::VOLUME_MOVE_CANCEL, &media, &()));
    wait_until("the move ends", LIMIT, || of_data().phase.is_final().then_some(()));

    let record = HOSTS.get(&world.store, &[host.as_str()]).unwrap().unwrap().value;
    HOSTS.put(&world.store, &[host.as_str()], &Host { state: HostState::Draining, ..record }, None).unwrap();
    world.run_loop(controller::Loop::Drains);
    let drained = of_data();
    assert_eq!((drained.for_drain, drained.volumes.len()), (true, 2));
}

#[test]
fn down_stops_a_service_after_the_jobs_of_its_clients_have_exited() {
    let world = World::new();
    let mut project = shop(&image(&world), "red");
    let web = project.services.get_mut("web").unwrap();
    web.environment.insert("BEHAVE".into(), "linger".into());
    web.replicas = Some(1);
    up(&world.client, "shop", &project).unwrap();
    let job = world.jobs("shop-web").remove(0).id;
    std::thread::scope(|scope| {
        let down = scope.spawn(|| world.client.call(&endpoints::COMPOSE_DOWN, &["shop"], &()));
        let listed = wait_until("the run waits", LIMIT, || {
            world
                .client
                .call(&endpoints::OPERATIONS, &["shop-db"], &())
                .unwrap()
                .pop()
                .filter(|one| one.deadline.is_some())
        });
        assert_eq!(listed.summary, "compose down of project shop");
        crate::host::wait_stopping(&world.store, job.as_str());
        assert!(world.jobs("shop-db")[0].state == "up" && !down.is_finished());
        crate::host::end(&world.store, job.as_str(), 0);
        let order = Vec::from_iter(down.join().unwrap().unwrap().services.into_iter().map(|one| one.service));
        assert_eq!(order, ["web", "migrate", "db"]);
    });
    // A job that has exited is listed until the scheduler has removed its claim.
    assert!(world.jobs("shop-db").iter().all(|job| job.state == "down"));
}

#[test]
fn a_cancelled_run_deploys_no_further_service_and_stores_no_secret() {
    let world = World::new();
    let mut project = shop(&image(&world), "s3cret");
    project.services.get_mut("db").unwrap().environment.insert("BEHAVE".into(), "never".into());
    // Its input takes several rows.
    for service in project.services.values_mut() {
        service.environment.extend((0..4).map(|number| (format!("LONG{number}"), "\u{e9}".repeat(15_000))));
    }
    let mut events = world.client.lines(&endpoints::COMPOSE_UP, &["shop"], &[], &project).unwrap();
    assert!(events.any(|event| matches!(event, Ok(ComposeEvent::Progress { text, .. }) if text == "deploying v1")));
    let inputs = || world.store.select(api::objects::INPUTS.prefix(), |record| Ok(Some(record))).unwrap().0;
    assert!(inputs().len() > 1 && inputs().iter().all(|row| !String::from_utf8_lossy(&row.value).contains("s3cret")));
    let id = world.client.call(&endpoints::OPERATIONS, &["shop-web"], &()).unwrap().remove(0).id;
    let limited = outside(world.dir.path(), &token(&world, "limited", Role::AppAdmin, &["shop-web"]));
    assert_eq!(refusal(limited.call(&endpoints::OPERATION_CANCEL, &["shop-web", &id], &())).fault(), Fault::NameTaken);
    world.client.call(&endpoints::OPERATION_CANCEL, &["shop-web", &id[..8]], &()).unwrap();
    assert!(refusal(events.last().unwrap()).message.contains("cancelled by root"));
    assert!(inputs().is_empty() && world.client.call(&endpoints::APP, &["shop-web"], &()).unwrap().release.is_none());
}

#[test]
fn a_run_that_was_replaced_or_abandoned_does_not_come_back() {
    let world = World::new();
    let project = mounting(&image(&world), &[("db", &[])]);
    up(&world.client, "shop", &project).unwrap();
    let id = os::entropy::uuid();
    let down = || world.client.call_query(&endpoints::COMPOSE_DOWN, &["shop"], &[("id", &id)], &());
    down().unwrap();
    let runs = &api::objects::COMPOSE_RUNS;
    let mut abandoned = runs.get(&world.store, &["shop"]).unwrap().unwrap().value;
    up(&world.client, "shop", &project).unwrap();
    assert!(refusal(down()).message.contains("has taken over"));

    let api::controller::ComposeWork::Down(work) = &mut abandoned.work else { panic!("{abandoned:?}") };
    work.groups.push([("db".to_owned(), world.app_id("shop-db"))].into());
    (abandoned.ended_ms, abandoned.written_ms) = (None, 1);
    runs.put(&world.store, &["shop"], &abandoned, None).unwrap();
    assert!(refusal(down()).message.contains("lapsed"));
    assert_unchanged(&world, "shop", &project);
}

#[test]
fn an_app_keeps_its_links_to_apps_in_the_trash_and_loses_those_to_purged_ones() {
    let world = World::new();
    let project = mounting(&image(&world), &[("db", &["data"]), ("web", &[])]);
    up(&world.client, "shop", &project).unwrap();
    let links = || LINKS.get(&world.store, &[world.app_id("shop-db").as_str()]).unwrap().unwrap().value;
    let first = world.app_id("shop-web");
    world.client.call(&endpoints::APP_DELETE, &["shop-web"], &()).unwrap();
    up(&world.client, "shop", &project).unwrap();
    assert_eq!(links(), [first.clone(), world.app_id("shop-web")].into());

    world.cli().ok("delete --app shop-web --purge --yes");
    up(&world.client, "shop", &project).unwrap();
    assert_eq!(links(), [first, world.app_id("shop-web")].into());
}

#[test]
fn down_keeps_domains_and_variables_and_names_the_domains_that_it_removes() {
    let world = World::new();
    let client = &world.client;
    let mut project = shop(&image(&world), "red");
    up(client, "shop", &project).unwrap();
    let add = rpc::Endpoint::<_, types::route::Route>::post("/apps/:app/routes");
    client.call(&add, &["shop-web"], &json!({ "domain": "www.example.net" })).unwrap();
    let current = || client.call(&endpoints::APP_RELEASE, &["shop-web"], &()).unwrap();
    let mut release = current();
    release.env.insert("OWN".into(), "1".into());
    let new = NewRelease {
        app_id: "shop-web".into(),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        env: release.env,
        meta: release.meta,
        processes: release.processes,
        deploy: true,
        ..NewRelease::default()
    };
    client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    up(client, "shop", &project).unwrap();

    let plan = client.call(&endpoints::COMPOSE_DOWN, &["shop"], &()).unwrap();
    assert!(plan.services.iter().all(|one| one.action == ComposeAction::Stop), "{plan:?}");
    assert!(client.call(&endpoints::COMPOSE, &["shop"], &()).unwrap().iter().all(|one| one.state == "stopped"));
    let all = up(client, "shop", &project).unwrap();
    assert_eq!((all["web"].state.as_str(), all["web"].addresses.len()), ("running", 2));
    assert!(all["migrate"].state == "completed" && current().env.contains_key("OWN"));

    project.services.retain(|name, _| name == "db");
    project.remove_orphans = true;
    let orphans = client.call(&endpoints::COMPOSE_PLAN, &["shop"], &project).unwrap();
    let removal = client.call_query(&endpoints::COMPOSE_DOWN, &["shop"], &[("volumes", "1")], &()).unwrap();
    for plan in [orphans, removal] {
        let removed = plan.services.into_iter().filter(|one| one.action == ComposeAction::Remove);
        assert_eq!(Vec::from_iter(removed.flat_map(|one| one.notes)), ["stops serving www.example.net"]);
    }
}

#[test]
fn after_a_failed_first_run_only_the_failed_service_has_changes() {
    let world = World::new();
    let mut project = mounting(&image(&world), &[("job", &[])]);
    project.services.get_mut("job").unwrap().environment.insert("BEHAVE".into(), "crash".into());
    let error = refusal(up(&world.client, "one", &project));
    assert_eq!(error.advice(), "`slipway log --app one-job` shows its output");

    let mut db = project.services["job"].clone();
    db.environment.clear();
    project.services.insert("db".into(), db);
    project.services.get_mut("job").unwrap().depends_on.insert("db".into(), ComposeDependency::default());
    assert!(refusal(up(&world.client, "two", &project)).advice().contains("these services are deployed: db"));
    let plan = world.client.call(&endpoints::COMPOSE_PLAN, &["two"], &project).unwrap();
    let actions = Vec::from_iter(plan.services.iter().map(|one| one.action));
    assert_eq!(actions, [ComposeAction::Unchanged, ComposeAction::Deploy]);
}

/// The builder has replaced `${MAIL}` in a commit's file, so the controller sees only a new value.
#[test]
fn hold_outlasts_a_new_value_of_a_variable_that_the_file_does_not_declare() {
    let world = World::new();
    let image = image(&world);
    let client = world.client.clone().header(endpoints::READS_EXTENSION, "1".to_owned());
    let project = |colour: &str, mail: &str| {
        let mut project = committed(&image, colour);
        project.services.get_mut("web").unwrap().environment.insert("MAIL".into(), mail.into());
        project
    };
    for colour in ["red", "blue"] {
        up(&client, "shop", &project(colour, "old-secret")).unwrap();
    }
    world.cli().ok("rollback --app shop-web");
    world.cli().ok("env set MAIL=new-secret --app shop");
    let plan = |mail| json!(client.call(&endpoints::COMPOSE_PLAN, &["shop"], &project("blue", mail)).unwrap());
    has(&plan("new-secret").to_string(), &["keeps its earlier MAIL"]);
    has(&plan("from-the-file").to_string(), &["this ends its hold"]);
}

/// Each new app appears between some plan's view of the project and its check of the names.
#[test]
fn project_can_be_planned_while_its_first_run_creates_its_apps() {
    let world = World::new();
    let names = Vec::from_iter((0..8).map(|number| format!("s{number}")));
    let project = mounting(&image(&world), &Vec::from_iter(names.iter().map(|name| (name.as_str(), &[][..]))));
    std::thread::scope(|scope| {
        let run = os::thread::scoped(scope, "up", || up(&world.client, "shop", &project).unwrap()).unwrap();
        while !run.is_finished() && world.client.call(&endpoints::APPS, &[], &()).unwrap().len() < names.len() {
            world.client.call(&endpoints::COMPOSE_PLAN, &["shop"], &project).unwrap();
        }
    });
}
