use compose::{MountKind, Project};
use stdx::Rng;

use crate::{load, options, source, web};

const MAIN: &str = r#"name: shop
include: [{path: db.yaml, env_file: .env}]
x-base: &base
  restart: on-failure:3
  environment: {A: "${A:-${B}}", N: 010, D: 2024-01-01T10:00:00.5+02:00}
services:
  web:
    <<: *base
    extends: {file: db.yaml, service: db}
    build: {context: ., args: [A], secrets: [key]}
    command: sh -c "echo $$(id) 'a'" > x
    env_file: [.env, {path: db.env, format: raw, required: no}]
    ports: ["127.0.0.1:80-81:90-91/udp", {target: 1, published: 2}]
    volumes: !override
      - ./a:/a:ro,z
      - data:/data
    tmpfs: /t:size=1.5m,mode=755
    healthcheck: {test: [CMD, a], interval: 1m0.5s}
    depends_on: [db]
    links: ["db:sql"]
    deploy: {replicas: 2, resources: {limits: {cpus: 0.5, memory: 1g}}}
volumes: {data: {external: {name: a}}}
secrets: {key: {environment: A}}
"#;

const FILES: [(&str, &str); 3] = [
    ("compose.yaml", MAIN),
    ("db.yaml", "services:\n  db:\n    image: db:${A}\n    ulimits: {nofile: 1}\n    user: !reset\n"),
    (".env", "export A=1 # c\nB=\"${A:+x}\\0101\\n\"\nC='a\nb'\nOUTER\n"),
];

const PIECES: [&str; 28] = [
    "$",
    "${",
    "}",
    "{",
    "[",
    "]",
    ":",
    ": ",
    "-",
    "- ",
    "\n",
    "\n  ",
    "\"",
    "'",
    "\\",
    "#",
    "*base",
    "&base ",
    "<<: ",
    "!reset ",
    "../",
    "é",
    "\0",
    "0",
    "65535",
    "99999999999999999999",
    "\n---\n",
    "=",
];

fn mutate(rng: &mut Rng, bytes: &mut Vec<u8>) {
    let start = rng.index(bytes.len() + 1);
    let end = bytes.len().min(start + rng.index(6));
    let piece = match rng.below(4) {
        0 => Vec::new(),
        1 => vec![rng.next_u64().to_le_bytes()[0]],
        _ => PIECES[rng.index(PIECES.len())].as_bytes().to_vec(),
    };
    bytes.splice(start..end, piece);
}

/// Checks the promises of the model's documentation.
fn check(project: &Project) {
    assert_eq!(project.start_order().len(), project.services.len());
    for service in project.services.values() {
        assert!(service.depends_on.keys().all(|name| project.services.contains_key(name)));
        assert!(service.networks.keys().all(|name| project.networks.contains_key(name)));
        assert!(service.ports.iter().all(|port| port.target != 0));
        for mount in &service.volumes {
            match &mount.kind {
                MountKind::Volume { source: Some(name), .. } => assert!(project.volumes.contains_key(name)),
                MountKind::Bind { source } => assert!(source.starts_with("/srv/Shop") || !project.refusals.is_empty()),
                _ => {}
            }
        }
    }
}

#[test]
fn fuzz_projects() {
    check(&load(&FILES).unwrap());
    testkit::sweep("fuzz_projects", |seed| {
        let mut rng = Rng::new(seed);
        for _ in 0..10 {
            let mut files = source(&FILES);
            for _ in 0..=rng.below(2) {
                let index = rng.index(FILES.len() + 2).saturating_sub(2);
                mutate(&mut rng, files.files.get_mut(&options().working_directory.join(FILES[index].0)).unwrap());
            }
            match compose::load(&files, &options()) {
                Ok(project) => check(&project),
                Err(error) => assert!(error.finding().location.is_some(), "{error}"),
            }
        }
    });
}

/// Writes a random text into a Compose file, a command and an env file, and expects to read it back from each.
fn read_back(seed: u64, dollar: &str) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let text: String = (0..rng.below(8)).map(|_| PIECES[rng.index(PIECES.len())]).collect();
    let quoted = format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let scalar = |text: &str| serde_json::to_string(&text.replace('$', dollar)).unwrap();
    let main = web(&format!("environment: {{A: {}, B: $B}}\ncommand: {}", scalar(&text), scalar(&quoted)));
    let variables = format!("B={}", quoted.replace('$', dollar));
    let project =
        load(&[("compose.yaml", &main), (".env", &variables)]).map_err(|error| format!("{text:?}: {error}"))?;
    let service = &project.services["web"];
    let is_same = service.environment.values().all(|value| value.as_ref() == Some(&text));
    if is_same && service.command == Some(vec![text.clone()]) { Ok(()) } else { Err(format!("{text:?}: {service:?}")) }
}

#[test]
fn fuzz_quoted_values() {
    testkit::sweep("fuzz_quoted_values", |seed| read_back(seed, "$$"));
    assert!(testkit::find(200, |seed| read_back(seed, "$")).is_some(), "an unescaped dollar sign goes unnoticed");
}
