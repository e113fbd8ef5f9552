use serde_json::{Value, json};

use crate::{field, lines, load, load_web, web};

fn check(name: &str, cases: &[(&str, Value)]) {
    for (text, expected) in cases {
        let project = load_web(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(field(&project, name), *expected, "{text}");
    }
}

#[test]
fn commands_are_split_as_compose_splits_them() {
    check(
        "command",
        &[
            (
                r#"command: run --name 'a b' "c \"d\"" e\ f "" x#y"#,
                json!(["run", "--name", "a b", "c \"d\"", "e f", "", "x#y"]),
            ),
            (r#"command: printf "a\n" 'b\n'"#, json!(["printf", "a\n", "b\\n"])),
            ("command: >\n  sh -c 'a &&\n  b'", json!(["sh", "-c", "a && b"])),
            ("command: echo $$(date -u) `id -u`", json!(["echo", "$(date -u)", "`id -u`"])),
            ("command: [a b, '']", json!(["a b", ""])),
            ("command: ''", json!([])),
            ("command: []", json!([])),
            ("command:", Value::Null),
        ],
    );
    check("entrypoint", &[("entrypoint: ''", json!([])), ("entrypoint: /init -s", json!(["/init", "-s"]))]);
}

#[test]
fn command_with_an_operator_is_cut_with_a_note() {
    let project = load_web("command: migrate 2>&1 && serve").unwrap();
    assert_eq!(field(&project, "command"), json!(["migrate"]));
    assert!(lines(&project.notes)[0].starts_with("compose.yaml:4: services.web.command: no shell runs the command"));
}

#[test]
fn ports_have_one_entry_for_each_target() {
    let tcp = |target: u16, published: &str| json!({"target": target, "published": published, "protocol": "tcp"});
    check(
        "ports",
        &[
            ("ports: [80, ':81']", json!([{"target": 80, "protocol": "tcp"}, {"target": 81, "protocol": "tcp"}])),
            ("ports:\n- 22:22", json!([tcp(22, "22")])),
            ("ports: ['65534-65535:80-81']", json!([tcp(80, "65534"), tcp(81, "65535")])),
            ("ports: ['8000-8009:80']", json!([tcp(80, "8000-8009")])),
            ("ports: ['127.0.0.1::53/UDP']", json!([{"target": 53, "host_ip": "127.0.0.1", "protocol": "udp"}])),
            (
                "ports: ['[::1]:8:9', '::1:8:9']",
                json!([{"target": 9, "published": "8", "host_ip": "::1", "protocol": "tcp"}]),
            ),
            ("ports: ['8080:80', {target: '80', published: 8080}]", json!([tcp(80, "8080")])),
        ],
    );
    check(
        "expose",
        &[("expose: ['1-2/udp']", json!([{"target": 1, "protocol": "udp"}, {"target": 2, "protocol": "udp"}]))],
    );
}

#[test]
fn mounts_have_long_forms_and_absolute_sources() {
    let text = web("volumes:\n- data:/data/:nocopy\n- /cache\n- ./old:/etc/app\n- ./conf/../app.ini:/etc/app:ro\n\
                    - {type: tmpfs, target: /run, tmpfs: {size: 1k, mode: 0755}}\ntmpfs: /tmp:size=2m,mode=1777");
    let project = load(&[("compose.yaml", &format!("{text}volumes: {{data: , unused: }}"))]).unwrap();
    let expected = json!([
        {"type": "volume", "source": "data", "target": "/data", "nocopy": true},
        {"type": "volume", "target": "/cache"},
        {"type": "bind", "source": "/srv/Shop/app.ini", "target": "/etc/app", "read_only": true},
        {"type": "tmpfs", "target": "/run", "size": 1024, "mode": 0o755},
        {"type": "tmpfs", "target": "/tmp", "size": 2 << 20, "mode": 0o1777},
    ]);
    assert_eq!(field(&project, "volumes"), expected);
    assert_eq!(serde_json::to_value(&project.volumes).unwrap(), json!({"data": {"name": "shop_data"}}));
    assert_eq!(
        project.finding("services.web.volumes[2]", "text").to_string(),
        "compose.yaml:8: services.web.volumes[2]: text"
    );
    assert_eq!((project.notes, project.refusals), (vec![], vec![]));
}

#[test]
fn secrets_and_configs_have_targets_and_contents() {
    let text = web("secrets: [key, {source: token, target: api, uid: '7', mode: 0400}]\nconfigs: [motd]")
        + "secrets: {key: {file: key.txt}, token: {environment: OUTER}}\nconfigs: {motd: {content: 'hi $OUTER $$5'}}";
    let project = load(&[("compose.yaml", &text), ("key.txt", "")]).unwrap();
    let token = json!({"source": "token", "target": "/run/secrets/api", "uid": 7, "mode": 0o400});
    assert_eq!(field(&project, "secrets"), json!([{"source": "key", "target": "/run/secrets/key"}, token]));
    assert_eq!(field(&project, "configs"), json!([{"source": "motd", "target": "/motd"}]));
    assert_eq!(project.secrets["key"].file, Some("/srv/Shop/key.txt".into()));
    assert_eq!(project.secrets["token"].content.as_deref(), Some("outer"));
    assert_eq!(project.configs["motd"].content.as_deref(), Some("hi outer $5"));
    let printed = serde_json::to_value(&project).unwrap();
    assert_eq!(printed["secrets"], json!({"key": {"file": "/srv/Shop/key.txt"}, "token": {"environment": "OUTER"}}));
    assert_eq!(printed["configs"], json!({"motd": {"content": "hi outer $5"}}));
}

#[test]
fn limits_have_two_spellings() {
    let limits = "deploy: {replicas: 3, resources: {limits: {cpus: '0.5', memory: 1.5G, pids: 9}}}";
    check("scale", &[(limits, json!(3)), ("scale: ${N:-0}", json!(0))]);
    check(
        "cpus",
        &[(limits, json!(0.5)), ("cpus: 2", json!(2.0)), ("cpu_quota: 25000", json!(0.25)), ("cpus: 0", Value::Null)],
    );
    check(
        "mem_limit",
        &[(limits, json!(3 << 29)), ("mem_limit: 64 MiB", json!(64 << 20)), ("mem_limit: 900", json!(900))],
    );
    check("pids_limit", &[(limits, json!(9)), ("pids_limit: -1", Value::Null)]);
    check("shm_size", &[("shm_size: 128mb", json!(128 << 20))]);
    let ulimits = json!({"core": {"soft": -1, "hard": -1}, "nofile": {"soft": 1, "hard": 2}});
    check("ulimits", &[("ulimits: {core: -1, nofile: {soft: 1, hard: 2}}", ulimits)]);
}

#[test]
fn health_checks_and_lifecycle_settings_are_normalized() {
    let check_text = "healthcheck: {test: curl -f x || exit 1, interval: 1m30s, timeout: 500ms, retries: '3'}";
    let expected =
        json!({"test": ["CMD-SHELL", "curl -f x || exit 1"], "interval": "90s", "timeout": "0.5s", "retries": 3});
    check("healthcheck", &[(check_text, expected), ("healthcheck: {disable: yes}", json!({"test": ["NONE"]}))]);
    check("restart", &[("restart: no", json!("no")), ("deploy: {restart_policy: {condition: any}}", json!("always"))]);
    check("stop_grace_period", &[("stop_grace_period: 1d1.5s", json!("86401.5s"))]);
    check("init", &[("init: on", json!(true)), ("init: ${I:-false}", json!(false))]);
}

#[test]
fn builds_have_a_context_and_a_dockerfile() {
    let long = json!({"context": "/srv/Shop", "dockerfile": "ci/Dockerfile", "args": {"A": "1", "OUTER": "outer"}, "target": "app"});
    check(
        "build",
        &[
            ("build: ./api/", json!({"context": "/srv/Shop/api", "dockerfile": "Dockerfile"})),
            ("build: {dockerfile: ci/Dockerfile, args: [A=1, OUTER, UNSET], target: app}", long),
            (
                "build: {context: ~/x, dockerfile_inline: FROM a}",
                json!({"context": "/home/dev/x", "dockerfile_inline": "FROM a"}),
            ),
        ],
    );
}

#[test]
fn links_and_dependencies_give_the_start_order() {
    let text = web(
        "depends_on: {worker: {condition: service_completed_successfully}}\nlinks: ['db:sql']\nnetworks: {front: {aliases: [www]}}",
    ) + "  worker: {image: a, depends_on: [db]}\n  db: {image: b}\nnetworks: {front: , unused: }";
    let project = load(&[("compose.yaml", &text)]).unwrap();
    assert_eq!(project.start_order(), ["db", "worker", "web"]);
    assert_eq!(field(&project, "links"), json!([{"service": "db", "alias": "sql"}]));
    assert_eq!(
        field(&project, "depends_on")["db"],
        json!({"condition": "service_started", "required": true, "restart": true})
    );
    assert_eq!(field(&project, "networks"), json!({"front": {"aliases": ["www"]}}));
    assert_eq!(project.networks.keys().collect::<Vec<_>>(), ["default", "front"]);
}
