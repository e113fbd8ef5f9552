//! The settings of registries, and the apps in which an image's name holds.

use api::controller::{
    self as endpoints, BackupObject, NewJob, PULL_JOB_ARGS, RegistryLogin, RegistryMirror, RegistrySettings,
};
use api::keyring::Confidential;
use api::objects::REGISTRIES;
use rpc::Client;
use rpc::attach::PROTOCOL;
use types::access::Role;
use types::app::{Artifact, ImageScope};
use types::{Code, Fault};

use crate::images::{Gallery, new_image};
use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, map, refusal};

const CA: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

fn login(password: &str) -> RegistrySettings {
    let login = RegistryLogin { username: "ann".into(), password: Confidential(password.into()) };
    RegistrySettings { login: Some(login), ..RegistrySettings::default() }
}

/// The mirror, the password and the use of HTTP for an app's pull.
fn access(world: &World, app: &str, repository: &str) -> (Option<String>, Option<String>, bool) {
    let access = world.client.call(&endpoints::REGISTRY_ACCESS, &[app], &repository.to_owned()).unwrap();
    (access.mirror, access.settings.login.map(|login| login.password.0), access.settings.plain_http)
}

#[test]
fn password_goes_only_where_its_owner_sends_it() {
    let world = World::new();
    let root = &world.client;
    world.app("blog");
    world.app("shop");
    let blog = outside(world.dir.path(), &token(&world, "blog", Role::AppDeploy, &["blog"]));
    let of_cluster = RegistrySettings { ca: CA.into(), ..login("s3cret-all") };
    root.call(&endpoints::REGISTRY_SET, &["reg.example/base"], &of_cluster).unwrap();
    let listed = blog.call(&endpoints::APP_REGISTRY_SET, &["blog", "reg.example/blog"], &login("s3cret-blog")).unwrap();
    assert_eq!(Vec::from_iter(listed.registries.iter().map(|one| one.username.as_deref())), [Some("ann"), None]);
    let password = |app, repository| access(&world, app, repository).1;
    assert_eq!(password("blog", "reg.example/blog/web").unwrap(), "s3cret-blog");
    assert_eq!(password("shop", "reg.example/base/web").unwrap(), "s3cret-all");
    for repository in ["reg.example/blog/web", "reg.example/basement/web", "reg.example.org/base/web"] {
        assert_eq!(password("shop", repository), None, "{repository}");
    }

    // An app's setting reaches its own logins, and never moves the cluster's password to an unencrypted connection.
    let plain = RegistrySettings { plain_http: true, ..RegistrySettings::default() };
    blog.call(&endpoints::APP_REGISTRY_SET, &["blog", "reg.example"], &plain).unwrap();
    assert_eq!(access(&world, "blog", "reg.example/base/web"), (None, None, true));
    assert_eq!(access(&world, "blog", "reg.example/blog/web"), (None, Some("s3cret-blog".into()), true));
    assert_eq!(
        refusal(blog.call(&endpoints::APP_REGISTRY_SET, &["blog", "reg.example/blog"], &plain)).code,
        Code::Conflict
    );

    root.call(&endpoints::REGISTRY_SET, &["docker.io"], &login("s3cret-hub")).unwrap();
    root.call(&endpoints::REGISTRY_MIRROR_SET, &[], &RegistryMirror { url: Some("http://hub.example/c".into()) })
        .unwrap();
    blog.call(&endpoints::APP_REGISTRY_SET, &["blog", "docker.io/ann"], &login("s3cret-ann")).unwrap();
    assert_eq!(access(&world, "blog", "docker.io/library/node"), (Some("hub.example/c".into()), None, true));
    assert_eq!(access(&world, "blog", "docker.io/ann/web"), (None, Some("s3cret-ann".into()), false));

    let admin = outside(world.dir.path(), &token(&world, "admin", Role::ClusterAdmin, &[]));
    let refused = refusal(admin.call(&endpoints::REGISTRY_ACCESS, &["blog"], &"reg.example/blog/web".to_owned()));
    assert_eq!(refused.code, Code::Forbidden);
    for row in world.store.scan("objects/").map(Result::unwrap) {
        assert!(!String::from_utf8_lossy(&row.value).contains("s3cret"), "{} is not sealed", row.key);
    }
}

#[test]
fn path_inherits_from_its_host_and_a_new_password_keeps_the_settings() {
    let world = World::new();
    world.app("blog");
    let set = |name, new: &RegistrySettings| {
        world.client.call(&endpoints::APP_REGISTRY_SET, &["blog", name], new).unwrap();
        let repository = "reg.example/acme/web".to_owned();
        let used = world.client.call(&endpoints::REGISTRY_ACCESS, &["blog"], &repository).unwrap().settings;
        (used.login.unwrap().password.0, used.ca, used.plain_http)
    };
    let own = CA.replace("AAAA", "BBBB");
    let trust = RegistrySettings { ca: CA.into(), ..RegistrySettings::default() };
    let plain = RegistrySettings { plain_http: true, ..RegistrySettings::default() };
    set("reg.example/acme", &login("1"));
    assert_eq!(set("reg.example", &trust), ("1".into(), CA.into(), false));
    assert_eq!(set("reg.example", &plain), ("1".into(), String::new(), true));
    let with_ca = RegistrySettings { ca: own.clone(), ..login("2") };
    assert_eq!(set("reg.example/acme", &with_ca), ("2".into(), own.clone(), false));
    assert_eq!(set("https://reg.example/acme/", &login("3")), ("3".into(), own.clone(), false));
    set("reg.example/acme", &RegistrySettings { plain_http: true, ..login("4") });
    assert_eq!(set("reg.example/acme", &login("5")), ("5".into(), own.clone(), true));
    assert_eq!(set("reg.example/acme", &with_ca), ("2".into(), own, false));
}

#[test]
fn logins_survive_a_backup_and_the_trash_but_not_a_purge() {
    let old = World::new();
    old.app("blog");
    old.client.call(&endpoints::APP_REGISTRY_SET, &["blog", "reg.example"], &login("s3cret")).unwrap();
    old.client.call(&endpoints::REGISTRY_MIRROR_SET, &[], &RegistryMirror { url: Some("hub.example".into()) }).unwrap();
    let new = World::new();
    for object in old.client.lines(&endpoints::BACKUP_OBJECTS, &[], &[], &()).unwrap().map(Result::unwrap) {
        if matches!(object, BackupObject::App(_) | BackupObject::Registries(_)) {
            new.client.call_query(&endpoints::RESTORE_OBJECT, &["none"], &[("partial", "1")], &object).unwrap();
        }
    }
    assert_eq!(access(&new, "blog", "reg.example/web").1.unwrap(), "s3cret");
    assert_eq!(access(&new, "blog", "docker.io/library/node"), (Some("hub.example".into()), None, false));
    for row in new.store.scan(REGISTRIES.prefix()).map(Result::unwrap) {
        assert!(!String::from_utf8_lossy(&row.value).contains("s3cret"), "{} is not sealed", row.key);
    }

    let id = old.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap().id;
    assert!(REGISTRIES.get(&old.store, &[&id]).unwrap().is_some());
    old.app("blog");
    assert_eq!(access(&old, "blog", "reg.example/web").1, None);
    old.client.call(&endpoints::TRASH_PURGE, &[&id], &()).unwrap();
    assert!(REGISTRIES.get(&old.store, &[&id]).unwrap().is_none());
}

#[test]
fn name_of_one_app_means_nothing_in_another() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let root = &world.client;
    let [blog, shop] = ["blog", "shop"].map(|name| {
        world.app(name);
        outside(world.dir.path(), &token(world, name, Role::AppAdmin, &[name]))
    });
    let layers = [gallery.store("layer")];
    let create = |client: &Client, name: &str, app: &str, scope| {
        let mut new = new_image(name, &layers, &[]);
        new.app = app.into();
        new.image.as_mut().unwrap().scope = scope;
        client.call(&endpoints::ARTIFACT_CREATE, &[], &new)
    };
    create(root, "operator:1", "", ImageScope::Operator).unwrap();
    create(root, "given:1", "blog", ImageScope::Operator).unwrap();
    let shared = create(root, "shared:1", "", ImageScope::Shared).unwrap();
    let private = create(&blog, "node:22", "", ImageScope::Operator).unwrap();
    assert_eq!(refusal(create(&blog, "node:22", "", ImageScope::Shared)).fault(), Fault::RoleTooSmall);

    let names = |client: &Client, app: &str| {
        let found = client.call(&endpoints::APP_IMAGES, &[app], &()).unwrap();
        let names = |list: Vec<Artifact>| Vec::from_iter(list.into_iter().map(|one| one.image.unwrap().name)).join(" ");
        [found.images, found.others].map(names)
    };
    assert_eq!(names(&blog, "blog"), ["node:22 shared:1 given:1", ""]);
    assert_eq!(names(&shop, "shop"), ["shared:1", ""]);
    assert_eq!(names(root, "shop"), ["shared:1 operator:1", "given:1"]);
    assert_eq!(refusal(shop.call(&endpoints::IMAGE_USE, &["shop", private.id.as_str()], &())).code, Code::NotFound);
    shop.call(&endpoints::IMAGE_USE, &["shop", shared.id.as_str()], &()).unwrap();
    assert_eq!(refusal(shop.call(&endpoints::IMAGE_DELETE, &[shared.id.as_str()], &())).fault(), Fault::RoleTooSmall);
}

#[test]
fn pull_job_cannot_be_entered() {
    let world = World::new();
    world.app("blog");
    let root = serde_json::from_str(r#"{"type": "system", "layers": []}"#).unwrap();
    let new = NewJob {
        args: PULL_JOB_ARGS.map(str::to_owned).into(),
        artifacts: vec![world.client.call(&endpoints::ARTIFACT_CREATE, &[], &root).unwrap().id.to_string()],
        env: map(&[("BEHAVE", "never")]),
        ..NewJob::default()
    };
    let job = world.client.call(&endpoints::JOB_RUN, &["blog"], &new).unwrap();
    testkit::wait_until("its host", LIMIT, || world.jobs("blog").pop()?.host_id);
    let exec = serde_json::from_str(r#"{"args": ["cat"]}"#).unwrap();
    let refused = refusal(world.client.upgrade(&endpoints::JOB_EXEC, &["blog", &job.uuid], &[], PROTOCOL, &exec));
    assert!(refused.code == Code::Forbidden && refused.message.contains("pull job"), "{refused}");
}
