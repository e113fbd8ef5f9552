use serde_json::{Value, json};

use super::*;

fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn artifact(entrypoint: &str) -> Artifact {
    let digest = "0".repeat(64);
    let image = json!({ "name": "a:1", "digest": digest, "entrypoint": [entrypoint], "command": ["--help"], "volumes": ["/data"] });
    from(json!({ "id": "one", "type": "image", "layers": [], "image": image }))
}

fn deployed(mut new: NewRelease, before: Option<ArtifactKind>, settings: Value) -> Result<NewRelease, ApiError> {
    deploy_image(&mut new, before, "a:1", &artifact("/entry"), &from(settings)).map(|()| new)
}

fn kind(name: &str) -> ProcessType {
    name.parse().unwrap()
}

#[test]
fn arguments_follow_the_entry_point_of_a_newer_image() {
    let settings = json!({ "main": { "overrides": { "command": ["server"] } } });
    let mut new = deployed(NewRelease::default(), None, settings).unwrap();
    let newer = artifact("/newer");
    deploy_image(&mut new, Some(ArtifactKind::Image), "a:2", &newer, &Settings::default()).unwrap();
    assert_eq!(new.processes[&web()].command_line(newer.image.as_ref()), ["/newer", "server"]);
}

#[test]
fn settings_before_the_first_deployment_are_kept_and_those_of_a_slug_are_not() {
    let mut new = NewRelease::default();
    process(&mut new, &kind("worker")).unwrap().initial_count = Some(2);
    process(&mut new, &web()).unwrap().ports = from(json!([{ "port": 3000 }]));
    assert_eq!(deployed(new.clone(), None, json!({})).unwrap().processes, new.processes);
    let after_slug = deployed(new, Some(ArtifactKind::Slug), json!({})).unwrap();
    assert_eq!(after_slug.processes, [(web(), ProcessSpec::default())].into());
}

#[test]
fn worker_replaces_web_and_takes_its_volumes() {
    let spec = json!({ "ports": [{ "port": 80 }], "volumes": [{ "path": "/data" }], "resources": { "pids": 9 } });
    let new = NewRelease { processes: from(json!({ "web": spec })), ..NewRelease::default() };
    let new = deployed(new, None, json!({ "main_type": "worker", "replaces_web": true })).unwrap();
    let worker = &new.processes[&kind("worker")];
    assert_eq!((new.processes.len(), worker.ports.len(), worker.initial_count), (1, 0, Some(1)));
    assert_eq!((worker.volumes[0].name.as_deref(), worker.resources.pids), (Some("web-0"), Some(9)));
    let new = deployed(new, Some(ArtifactKind::Image), json!({ "main": { "init": true } })).unwrap();
    assert_eq!((new.processes.len(), new.processes[&kind("worker")].init), (1, Some(true)));
}

#[test]
fn check_moves_with_the_first_port() {
    let settings = json!({ "main": { "ports": [{ "port": 80, "host_port": 8000 }], "start_timeout_ms": 5 } });
    let new = deployed(NewRelease::default(), None, settings).unwrap();
    let new = deployed(new, None, json!({ "main": { "ports": [{ "port": 81 }] } })).unwrap();
    let [port] = new.processes[&web()].ports.as_slice() else { panic!("{new:?}") };
    assert_eq!((port.port, port.host_port, port.check.as_ref().unwrap().start_timeout_ms), (81, None, 5));
}

#[test]
fn check_without_a_port_takes_the_exposed_one_and_a_timeout_keeps_the_check_of_the_image() {
    let mut exposing = artifact("/entry");
    let image = exposing.image.as_mut().unwrap();
    image.ports = vec![22, 8000];
    image.healthcheck = Some(from(json!({ "test": ["CMD", "true"] })));
    for (main, image_check) in [(json!({ "start_timeout_ms": 5 }), Some(true)), (json!({ "check": "tcp" }), None)] {
        let mut new = NewRelease::default();
        deploy_image(&mut new, None, "a:1", &exposing, &from(json!({ "main": main }))).unwrap();
        let spec = &new.processes[&web()];
        assert_eq!((spec.ports[0].port, spec.ports[0].check.is_some(), spec.image_check), (8000, true, image_check));
    }
}

#[test]
fn settings_that_fit_nothing_are_refused() {
    let two = NewRelease { processes: from(json!({ "a": {}, "b": {} })), ..NewRelease::default() };
    for (new, settings, text) in [
        (NewRelease::default(), json!({ "counts": { "wrker": 1 } }), "\"wrker\" not found"),
        (NewRelease::default(), json!({ "main": { "start_timeout_ms": 5 } }), "needs a port"),
        (two, json!({ "main": { "init": true } }), "the app has a, b"),
    ] {
        let error = deployed(new, None, settings).unwrap_err();
        assert!(error.message.contains(text), "{error}");
    }
}

#[test]
fn build_keeps_the_commands_and_types_that_users_chose() {
    let custom = json!({ "overrides": { "command": ["mine"] } });
    let processes = json!({ "web": custom, "extra": custom, "plain": {}, "gone": { "args": ["old"] } });
    let current: Release = from(json!({ "id": "r", "app_id": "a", "processes": processes }));
    let built = |current: &Release, web: Value, before, after| {
        let mut processes: Processes = from(json!({ "web": web }));
        carry_over(&mut processes, current, before, after);
        let line = |(kind, spec): (&ProcessType, &ProcessSpec)| format!("{kind}={}", spec.command_line(None).concat());
        Vec::from_iter(processes.iter().map(line)).join(" ")
    };
    let declared = json!({ "args": ["procfile"], "overrides": { "command": ["mine"] } });
    assert_eq!(built(&current, declared.clone(), None, ArtifactKind::Slug), "extra=mine web=mine");
    assert_eq!(built(&current, declared.clone(), None, ArtifactKind::Image), "extra=mine plain= web=mine");
    assert_eq!(built(&current, declared, Some(ArtifactKind::Image), ArtifactKind::Slug), "web=procfile");
    let worker: Release = from(json!({ "id": "r", "app_id": "a", "processes": { "worker": {} } }));
    assert_eq!(built(&worker, json!({}), Some(ArtifactKind::Image), ArtifactKind::Image), "worker=");
}

#[test]
fn applying_any_settings_twice_changes_nothing() {
    let parts = [
        ("main_type", json!("worker")),
        ("main", json!({ "ports": [{ "port": 1 }, { "port": 2 }], "volumes": { "/data/": null, "/b": "b" } })),
        ("main", json!({ "overrides": { "entrypoint": [] }, "volumes": { "/data": "other" } })),
        ("others", json!({ "clock": { "overrides": { "command": ["tick"] } }, "release": {} })),
        ("counts", json!({ "clock": 2 })),
        ("persists_volumes", json!(true)),
    ];
    let mut rng = stdx::Rng::new(3);
    let mut new = NewRelease::default();
    for round in 0..500 {
        let chosen = parts.iter().filter(|_| rng.chance(1, 3));
        let settings = Value::Object(chosen.map(|(name, value)| ((*name).to_owned(), value.clone())).collect());
        let start = if round % 4 == 0 { NewRelease::default() } else { new.clone() };
        let Ok(once) = deployed(start, None, settings.clone()) else { continue };
        match deployed(once.clone(), Some(ArtifactKind::Image), settings.clone()) {
            Ok(twice) => assert_eq!(twice, once, "{settings}"),
            // The main type was the only one, and the settings have added another.
            Err(error) => assert!(error.message.contains("need a process type"), "{settings}: {error}"),
        }
        new = once;
    }
}

#[test]
fn promotion_takes_the_code_and_keeps_the_settings() {
    let source: Release = from(
        json!({ "id": "r1", "app_id": "staging", "version": 1, "artifacts": ["new"], "meta": { "git.commit": "b" },
        "env": { "STAGE": "staging" },
        "processes": { "web": { "args": ["new"], "env": { "SECRET": "a" } }, "clock": { "args": ["tick"], "env": { "SECRET": "a" } } } }),
    );
    let mut new = NewRelease {
        env: from(json!({ "STAGE": "live" })),
        processes: from(json!({ "web": { "args": ["old"], "env": { "OWN": "1" } }, "gone": { "args": ["old"] } })),
        ..NewRelease::default()
    };
    promote(&mut new, Some(ArtifactKind::Slug), &source, ArtifactKind::Slug);
    assert_eq!(new.meta.remove(META_PROMOTED_FROM).as_deref(), Some("staging"));
    assert_eq!((&new.artifacts[..], &new.meta, &new.env["STAGE"][..]), (&["new".to_owned()][..], &source.meta, "live"));
    assert_eq!(
        new.processes,
        from(json!({ "web": { "args": ["new"], "env": { "OWN": "1" } }, "clock": { "args": ["tick"] } }))
    );
}

#[test]
fn promotion_leaves_commands_that_were_set_by_hand() {
    let processes = json!({ "web": { "overrides": { "command": ["--staging"] } } });
    let source: Release =
        from(json!({ "id": "r1", "app_id": "staging", "version": 1, "artifacts": ["new"], "processes": processes }));
    let before = NewRelease { processes: from(json!({ "web": { "args": ["own"] } })), ..NewRelease::default() };
    let mut new = before.clone();
    promote(&mut new, Some(ArtifactKind::Slug), &source, ArtifactKind::Slug);
    assert_eq!(new.processes, before.processes);
}

#[test]
fn rollback_keeps_rotated_credentials_but_returns_to_another_database() {
    let env = |login: &str, host: &str| json!({ "DATABASE_URL": format!("pg://{login}:x@{host}/app"), "USER": login });
    let resources = [from(json!({ "id": "r", "provider": "p", "env": env("u2", "one") }))];
    let with_alias = |login: &str| {
        let mut all: Map = from(env(login, "one"));
        all.insert("ALIAS".into(), all["DATABASE_URL"].clone());
        all.insert("CACHE_DATABASE_URL".into(), format!("pg://{login}:x@one/cache"));
        all
    };
    assert_eq!(with_current_credentials(&resources, &with_alias("u1")), with_alias("u2"));
    let with_options = |login| from(json!({ "DATABASE_URL": format!("pg://{login}:x@one/app?pool=5"), "USER": login }));
    assert_eq!(with_current_credentials(&resources, &with_options("u1")), with_options("u2"));
    for other in [from(env("u1", "two")), Map::new()] {
        assert_eq!(with_current_credentials(&resources, &other), other);
    }
}
