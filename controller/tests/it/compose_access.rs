//! The limits of one app's roles within a Compose project, and the lifetime and scope of the images that services use.

use api::controller::{self as endpoints, MetaUpdate, NewApp, NewDeployment, NewImport, NewRelease, ReleaseChoice};
use api::objects::ARTIFACTS;
use controller_core::deployment::{Reason, Report};
use os::clock::WallTime;
use rpc::Client;
use serde_json::{Value, json};
use types::access::Role;
use types::app::{Artifact, DeploymentStatus, ImageOrigin, ImageScope, Map, Release};
use types::compose::{ComposeEvent, ComposeProject};
use types::job::DownReason;
use types::{Fault, VolumeName};

use crate::images::{Gallery, new_image};
use crate::permissions::{outside, token};
use crate::world::{World, map, refusal};

/// Deploy the project `shop`, in which `web` mounts files and a volume of `db`.
fn up(gallery: &Gallery, read_only: bool) {
    let image = gallery.create("base:1", &[gallery.store("base")], &["serve"]).unwrap().id;
    let services = json!({
        "db": {
            "image": "base:1", "artifact": image, "networks": { "default": [] }, "expose": [5432],
            "volumes": [{ "source": "data", "path": "/data" }],
        },
        "web": {
            "image": "base:1", "artifact": image, "networks": { "default": [] }, "expose": [9200],
            "depends_on": { "db": {} },
            "environment": { "PORT": "9200", "discovery.type": "single-node" },
            "volumes": [{ "source": "data", "path": "/shared", "read_only": read_only }],
            "files": { "layer": gallery.store("files"), "size": 5, "paths": ["/etc/site.conf"] },
        },
    });
    let project: ComposeProject = serde_json::from_value(json!({ "services": services })).unwrap();
    let events = gallery.world.client.lines(&endpoints::COMPOSE_UP, &["shop"], &[], &project).unwrap();
    assert!(matches!(events.map(Result::unwrap).last(), Some(ComposeEvent::Done(_))));
}

fn caller(world: &World, name: &str, role: Role, apps: &[&str]) -> Client {
    outside(world.dir.path(), &token(world, name, role, apps))
}

fn current(world: &World, app: &str) -> Release {
    let id = world.client.call(&endpoints::APP, &[app], &()).unwrap().release.unwrap();
    world.client.call(&endpoints::RELEASE, &[id.as_str()], &()).unwrap()
}

fn copy(release: &Release) -> NewRelease {
    NewRelease {
        app_id: release.app_id.to_string(),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        env: release.env.clone(),
        meta: release.meta.clone(),
        processes: release.processes.clone(),
        ..NewRelease::default()
    }
}

#[test]
fn admin_of_one_app_cannot_join_a_project() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    up(&gallery, true);
    world.app("shop-worker");
    let limited = caller(world, "limited", Role::AppAdmin, &["shop-worker", "shop-web"]);
    let set = |client: &Client, app: &str, meta: &Map| {
        client.call(&endpoints::APP_META, &[app], &MetaUpdate { meta: meta.clone(), change: None })
    };
    let claim = map(&[("compose.project", "shop"), ("compose.service", "worker")]);
    assert_eq!(refusal(set(&limited, "shop-worker", &claim)).fault(), Fault::RoleTooSmall);
    let update = NewApp { meta: Some(claim.clone()), ..NewApp::default() };
    assert_eq!(refusal(limited.call(&endpoints::APP_UPDATE, &["shop-worker"], &update)).fault(), Fault::RoleTooSmall);
    let new = NewApp { name: Some("shop-cache".into()), ..update };
    assert_eq!(refusal(limited.call(&endpoints::APP_CREATE, &[], &new)).fault(), Fault::AppsAreGiven);
    for value in [Some("db=blog-web".to_owned()), None] {
        let change = MetaUpdate { meta: Map::new(), change: Some([("compose.hosts".to_owned(), value)].into()) };
        assert_eq!(refusal(limited.call(&endpoints::APP_META, &["shop-web"], &change)).fault(), Fault::RoleTooSmall);
    }
    let release = NewRelease { app_id: "shop-worker".into(), meta: claim.clone(), deploy: true, ..Default::default() };
    limited.call(&endpoints::RELEASE_CREATE, &[], &release).unwrap();
    let members = || world.client.call(&endpoints::COMPOSE, &["shop"], &()).unwrap().len();
    assert_eq!(members(), 2, "the metadata of a release makes no member");

    let mut meta = limited.call(&endpoints::APP, &["shop-web"], &()).unwrap().meta;
    meta.insert("team".into(), "sales".into());
    assert_eq!(set(&limited, "shop-web", &meta).unwrap().meta, meta);
    set(&caller(world, "admin", Role::AppAdmin, &[]), "shop-worker", &claim).unwrap();
    assert_eq!(members(), 3);
}

#[test]
fn read_only_mount_stays_so_without_a_role_for_the_owner() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    up(&gallery, false);
    let deployer = caller(world, "deployer", Role::AppDeploy, &["shop-web"]);
    let writable = current(world, "shop-web");
    deployer.call(&endpoints::RELEASE_CREATE, &[], &copy(&writable)).unwrap();
    up(&gallery, true);
    let read_only = copy(&current(world, "shop-web"));
    deployer.call(&endpoints::RELEASE_CREATE, &[], &read_only).unwrap();

    let mut second_mount = read_only;
    for spec in second_mount.processes.values_mut() {
        spec.volumes.push(types::app::ProcessVolume { path: "/other".into(), ..spec.volumes[0].clone() });
    }
    let id = writable.id.to_string();
    let rollback = NewDeployment { id: id.clone(), ..NewDeployment::default() };
    let scale = serde_json::from_value(json!({ "new_processes": { "main": 1 } })).unwrap();
    for error in [
        refusal(deployer.call(&endpoints::RELEASE_CREATE, &[], &copy(&writable))),
        refusal(deployer.call(&endpoints::RELEASE_CREATE, &[], &second_mount)),
        refusal(deployer.call(&endpoints::DEPLOY, &["shop-web"], &rollback)),
        refusal(deployer.call(&endpoints::SCALE, &["shop-web", &id], &scale)),
        refusal(deployer.call(&endpoints::APP_RELEASE_SET, &["shop-web"], &ReleaseChoice { id })),
    ] {
        assert_eq!(error.fault(), Fault::RoleTooSmall, "{error:?}");
    }
    let both = caller(world, "both", Role::AppDeploy, &["shop-web", "shop-db"]);
    both.call(&endpoints::DEPLOY, &["shop-web"], &rollback).unwrap();
}

#[test]
fn imported_service_leaves_its_project_and_gets_its_own_volume() {
    let source = Gallery::new();
    up(&source, false);
    let app = source.world.client.call(&endpoints::APP, &["shop-web"], &()).unwrap();
    let release = current(&source.world, "shop-web");
    let artifacts = Vec::from_iter(release.artifacts.iter().map(|id| {
        let one = source.world.client.call(&endpoints::ARTIFACT, &[id.as_str()], &()).unwrap();
        json!({ "type": one.kind, "layers": one.layers, "size": one.size, "meta": one.meta, "image": one.image })
    }));
    assert_eq!(artifacts.len(), 2);
    let request = json!({
        "app": { "name": "clone", "meta": app.meta },
        "service_prefix": "shop-web",
        "artifacts": artifacts,
        "release": NewRelease { artifacts: Vec::new(), deploy: true, ..copy(&release) },
        "scale": { "new_processes": { "main": 1 } },
    });
    let request: NewImport = serde_json::from_value(request).unwrap();
    for gallery in [&source, &Gallery::new()] {
        let world = &gallery.world;
        let layers = ["base", "files"].map(|content| gallery.store(content));
        let imported = world.client.call(&endpoints::IMPORT, &[], &request).unwrap();
        let deployment = world.client.call(&endpoints::DEPLOYMENT, &[imported.deployment.unwrap().as_str()], &());
        assert_eq!(world.ended(&deployment.unwrap()).status, DeploymentStatus::Complete);
        world.wait_up("clone", &current(world, "clone"), 1);
        let claims = api::cell::CLAIMS.select(&world.store, Some).unwrap();
        let job = claims.into_iter().map(|row| row.value.spec).find(|spec| spec.app == imported.app).unwrap();
        assert_eq!(job.volumes[0].volume, VolumeName::of_app(&imported.app, "data").unwrap());
        assert_eq!(job.layers, layers);
        assert_eq!(current(world, "clone").env, release.env);
        assert_eq!(world.client.call(&endpoints::APP, &["clone"], &()).unwrap().meta, Map::new());
        assert!(world.client.call(&endpoints::ROUTES, &["clone"], &()).unwrap().is_empty(), "it was not public");
    }
}

#[test]
fn shared_volume_is_deleted_only_with_the_apps_that_mount_it() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let client = &world.client;
    up(&gallery, true);
    for query in [&[][..], &[("purge", "1")]] {
        for error in [
            refusal(client.call_query(&endpoints::APP_DELETE, &["shop-db"], query, &())),
            refusal(client.call_query(&endpoints::VOLUME_DELETE, &["shop-db", "data"], query, &())),
        ] {
            assert_eq!(error.fault(), Fault::VolumeInUse, "{error:?}");
            assert_eq!(error.message, "volume data of shop-db is mounted by app shop-web");
        }
    }
    client.call_query(&endpoints::COMPOSE_DOWN, &["shop"], &[("volumes", "1")], &()).unwrap();
    assert!(client.call(&endpoints::COMPOSE, &["shop"], &()).unwrap().is_empty());

    up(&gallery, true);
    client.call(&endpoints::APP_DELETE, &["shop-web"], &()).unwrap();
    client.call(&endpoints::APP_DELETE, &["shop-db"], &()).unwrap();
}

/// Store an artifact as an earlier version or time would have.
fn rewrite(world: &World, artifact: &Artifact) {
    ARTIFACTS.put(&world.store, &[artifact.id.as_str()], artifact, None).unwrap();
}

#[test]
fn name_that_an_earlier_version_stored_for_an_app_holds_in_no_other() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let blog = world.app("blog").id;
    world.app("shop");
    let layers = [gallery.store("layer")];
    for (name, origin, has_app, is_current) in [
        ("node:22", ImageOrigin::File, true, false),
        ("redis:7", ImageOrigin::Registry, true, false),
        ("unused:1", ImageOrigin::File, false, false),
        ("current:1", ImageOrigin::File, true, true),
    ] {
        let mut artifact = gallery.create(name, &layers, &[]).unwrap();
        artifact.apps.extend(has_app.then(|| blog.clone()));
        let image = artifact.image.as_mut().unwrap();
        image.origin = origin;
        image.account_layers = is_current.then(Vec::new);
        rewrite(world, &artifact);
    }
    let names = |app: &str| {
        let found = world.client.call(&endpoints::APP_IMAGES, &[app], &()).unwrap();
        let names = |list: Vec<Artifact>| Vec::from_iter(list.into_iter().map(|one| one.image.unwrap().name)).join(" ");
        [found.images, found.others].map(names)
    };
    assert_eq!(names("shop"), ["current:1 unused:1", "node:22"]);
    assert_eq!(names("blog"), ["current:1 unused:1 redis:7 node:22", ""]);
    let all = world.client.call(&endpoints::IMAGES, &[], &()).unwrap();
    assert_eq!(
        Vec::from_iter(all.into_iter().map(|kept| kept.artifact.image.unwrap().scope)),
        [ImageScope::Operator, ImageScope::Operator, ImageScope::Apps, ImageScope::OperatorForApps]
    );
}

#[test]
fn built_image_waits_hours_for_its_release() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let built = [2, 7].map(|hours: u64| {
        let mut new = new_image("localhost/shop:1", &[gallery.store("layer")], &[]);
        new.meta = map(&[(types::app::META_DOCKERFILE, "Dockerfile")]);
        let mut artifact = world.client.call(&endpoints::ARTIFACT_CREATE, &[], &new).unwrap();
        let created_ms = os::clock::wall().unix_millis() - hours * 3_600_000;
        artifact.created_at = Some(WallTime::from_unix_millis(created_ms).to_string());
        rewrite(world, &artifact);
        artifact.id
    });
    // A purge collects the artifacts of the app's releases.
    world.app("blog");
    for id in &built {
        let new =
            endpoints::NewRelease { app_id: "blog".into(), artifacts: vec![id.to_string()], ..Default::default() };
        world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    }
    world.purge("blog");
    assert_eq!(built.map(|id| ARTIFACTS.get(&world.store, &[id.as_str()]).unwrap().is_some()), [true, false]);
}

#[test]
fn hint_after_a_failed_first_build_repeats_persist() {
    let release = |artifacts: &[&str], volumes: &Value| -> Release {
        let processes = json!({ "web": { "volumes": volumes } });
        let release = json!({
            "id": "r", "app_id": "a", "artifacts": artifacts, "processes": processes, "description": "deploy 1a2b3c4",
        });
        serde_json::from_value(release).unwrap()
    };
    let image = json!({ "name": "localhost/shop:1", "digest": "0".repeat(64), "volumes": ["/data"] });
    let image = serde_json::from_value(image).unwrap();
    let deployment = json!({
        "id": "d", "app": "a", "new_release": "r", "strategy": "all-at-once", "status": "running", "deploy_timeout": 1,
        "processes": { "web": 1 }, "old_processes": {},
    });
    let deployment = serde_json::from_value(deployment).unwrap();
    let reason = Reason::Crashed {
        process_type: "web".parse().unwrap(),
        job: "h-1".parse().unwrap(),
        count: 1,
        reason: DownReason::Exited { code: 1 },
    };
    let none = json!([]);
    let data = json!([{ "path": "/data", "name": "web-data" }]);
    for (saved, failed, flags) in [(&none, &data, "--persist "), (&data, &data, ""), (&none, &none, "")] {
        let old = release(&[], saved);
        let new = release(&["built"], failed);
        let app = "shop".parse().unwrap();
        let report = Report {
            app: &app,
            deployment: &deployment,
            old: Some(&old),
            new: &new,
            image: Some(&image),
            detected_ports: &[].into(),
        };
        let advice = report.advice(&reason).join("\n");
        assert!(advice.contains(&format!("`slipway deploy . --app shop {flags}-- ARGS`")), "{advice}");
    }
}
