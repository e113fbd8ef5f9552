use serde_json::{Value, json};

use crate::{field, load, web};

const BASE: &str = "command: [a]\nuser: app\nexpose: [80]\nenvironment: {A: a, B: b}\nvolumes: [./a:/a, ./b:/b]\n\
                    build: {context: api, target: app}\nhealthcheck: {test: [CMD, a], retries: 2}\n\
                    ulimits: {nofile: {soft: 1, hard: 2}}\ntmpfs: /t";

#[test]
fn override_files_and_extends_follow_the_same_rules() {
    let tcp = |target: u16| json!({"target": target, "protocol": "tcp"});
    let bind =
        |source: &str, target: &str| json!({"type": "bind", "source": format!("/srv/Shop/{source}"), "target": target});
    for (change, name, expected) in [
        ("command: [b]", "command", json!(["b"])),
        ("command:", "command", Value::Null),
        ("user:", "user", json!("app")),
        ("user: !reset", "user", Value::Null),
        ("expose: [81, 80]", "expose", json!([tcp(80), tcp(81)])),
        ("expose: !override [81]", "expose", json!([tcp(81)])),
        ("expose: !reset []", "expose", Value::Null),
        ("environment: [A, C=c]", "environment", json!({"A": null, "B": "b", "C": "c"})),
        ("environment: {A: !reset null}", "environment", json!({"B": "b"})),
        ("volumes: [./c:/a/]\ntmpfs: !reset", "volumes", json!([bind("c", "/a"), bind("b", "/b")])),
        ("build: ui", "build", json!({"context": "/srv/Shop/ui", "dockerfile": "Dockerfile", "target": "app"})),
        ("healthcheck: {test: [CMD, b]}", "healthcheck", json!({"test": ["CMD", "b"], "retries": 2})),
        ("ulimits: {nofile: 5}", "ulimits", json!({"nofile": {"soft": 5, "hard": 5}})),
    ] {
        let overridden = load(&[("compose.yaml", &web(BASE)), ("compose.override.yaml", &web(change))]).unwrap();
        assert_eq!(field(&overridden, name), expected, "{change}");
        let extending = web(&format!("extends: {{file: base.yaml, service: web}}\n{change}"));
        let extended = load(&[("compose.yaml", &extending), ("base.yaml", &web(BASE))]).unwrap();
        assert_eq!(extended.services, overridden.services, "{change}");
    }
}

#[test]
fn override_file_can_remove_a_refusal_or_a_service() {
    let base = web("privileged: true\nvolumes: [/var/lib/shop:/data]") + "  agent: {image: a, pid: host}";
    let change = web("privileged: false\nvolumes: [./data:/data]") + "  agent: !reset";
    let project = load(&[("compose.yaml", &base), ("compose.override.yaml", &change)]).unwrap();
    assert_eq!((project.services.len(), project.refusals), (1, vec![]));
}

#[test]
fn merge_keys_prefer_own_entries_and_then_the_first_anchor() {
    let text = "x-a: &a {image: a, user: a}\nx-b: &b {image: b, user: b, hostname: b}\n\
                services:\n  web: {user: own, <<: [*a, *b], x-note: 1}";
    let project = load(&[("compose.yaml", text)]).unwrap();
    assert_eq!(["image", "user", "hostname"].map(|name| field(&project, name)), ["a", "own", "b"]);
}

#[test]
fn extended_files_have_their_own_directory() {
    let project = load(&[
        ("compose.yaml", "services: {web: {extends: {file: lib/a.yaml, service: a}, volumes: [./own:/own]}}"),
        ("lib/a.yaml", "services: {a: {extends: b, env_file: a.env}, b: {build: .}, unused: {privileged: true}}"),
        ("lib/a.env", "A=1"),
    ])
    .unwrap();
    assert_eq!(field(&project, "build")["context"], "/srv/Shop/lib");
    assert_eq!(field(&project, "volumes")[0]["source"], "/srv/Shop/own");
    assert_eq!((field(&project, "environment"), project.refusals), (json!({"A": "1"}), vec![]));
}

#[test]
fn included_projects_have_their_own_directory_and_variables() {
    let project = load(&[
        ("compose.yaml", "include: [ui/compose.yaml]\nservices: {web: {user: '${B:-main}'}}"),
        (".env", "A=main"),
        (
            "ui/compose.yaml",
            "name: ui\nservices: {web: {build: {target: $A-$B}, volumes: [data:/d]}}\nvolumes: {data: }",
        ),
        ("ui/.env", "A=ui\nB=ui"),
    ])
    .unwrap();
    assert_eq!(
        field(&project, "build"),
        json!({"context": "/srv/Shop/ui", "dockerfile": "Dockerfile", "target": "main-ui"})
    );
    assert_eq!(field(&project, "user"), "main");
    assert_eq!(project.volumes["data"].name, "shop_data");
}
