//! Random projects are exported, planned, and applied to an empty cluster.

use serde_json::json;
use stdx::Rng;
use testbed::{Cluster, images};

use crate::laptop::{Laptop, has};
use crate::single_host;

/// The commands that set up an ordinary app. `NAME` is its name.
const COMMANDS: [&str; 19] = [
    r#"env set SECRET='a $b "c" #d\e' LOG_LEVEL=debug EMPTY="#,
    "env set ONLY=web --type web",
    "process set web memory=96M cpu=0.2",
    "process set web drain=3s",
    "process set web --port 8080 --check http:/",
    "process set worker -- sleep 1000",
    "process set web --priority high",
    "scale web=2",
    "route add NAME.example.test",
    "route update NAME.slipway.localhost rate=50 body=1M",
    "route add tcp",
    "task set report --at '0 3 * * *' -- sh -c 'echo $HOME'",
    "task set manual -- true",
    "deployments set timeout=5m",
    "deployments set strategy=one-by-one",
    "autoscale set web --min 1 --max 3 --requests 100",
    "volume attach files web /files",
    "resource add redis --plan single",
    "secrets set TLS_KEY --file password --as-file",
];

/// The keys of a service that runs as a container.
const KEYS: [&str; 15] = [
    r#"environment: {A: "$$x\n", B: "2"}"#,
    "ports: ['80', '2222:22']",
    "volumes: ['data:/data', '/cache']",
    "healthcheck: {test: 'true', interval: 1s}",
    "user: app",
    "working_dir: /tmp",
    "hostname: store",
    "mem_limit: 64m",
    "cpus: 0.1",
    "init: true",
    "stop_signal: SIGINT",
    "tmpfs: /scratch",
    "secrets: [password]",
    "restart: on-failure",
    "x-slipway: {tasks: {clean: {command: 'true', schedule: '@daily'}}, deploy_timeout: 100}",
];

fn host() -> Cluster {
    let host = single_host();
    host.load_layers(&["redis"]);
    let config = json!({ "Cmd": ["sh", "-c", "trap exit TERM INT; httpd -f -p ${PORT:-80} -h /www & wait"], "ExposedPorts": { "8080/tcp": {} } });
    images::import(&host, "box:1", &[images::busybox()], &config);
    host
}

fn round_trip(seed: u64, [first, second]: &[Cluster; 2]) {
    let (mut rng, name) = (Rng::new(seed), format!("p{seed}"));
    let laptop = Laptop::new(first, &name, "app-admin");
    let keys = Vec::from_iter(KEYS.into_iter().filter(|_| rng.chance(1, 2))).join(", ");
    laptop.write("password", "s3same");
    let rest = "volumes: {data: {}}\nsecrets: {password: {file: password}}";
    laptop.write("first.yaml", format!("services:\n  box: {{image: 'box:1', expose: [80], {keys}}}\n{rest}"));
    laptop.said("compose up -f first.yaml");
    let app = format!("app{seed}");
    laptop.said(&format!("create {app} --no-remote"));
    laptop.said(&format!("deploy box:1 --app {app}"));
    for command in COMMANDS.into_iter().filter(|_| rng.chance(1, 2)) {
        laptop.said(&format!("--app {app} {}", command.replace("NAME", &app)));
    }

    laptop.said(&format!("compose export {app} --project-name {name}"));
    let files = || laptop.sh("cat compose.yaml; [ ! -e .env ] || cat .env").ok();
    let (exported, jobs) = (files(), [laptop.jobs(&app), laptop.jobs(&format!("{name}-box"))]);
    testbed::say(&exported);
    has(&laptop.sh("slipway compose up").failed(), &["--adopt"]);
    laptop.said("compose up --adopt --dry-run");
    laptop.said("compose up --adopt");
    assert_eq!(
        [laptop.jobs(&app), laptop.jobs(&format!("{name}-box"))],
        jobs,
        "seed {seed}: the adoption restarted a job"
    );
    laptop.said("compose up --dry-run --exit-code");

    let other = Laptop::new(second, &name, "app-admin");
    for file in ["compose.yaml", ".env"] {
        other.write(file, std::fs::read(laptop.dir.join(file)).unwrap_or_default());
    }
    other.said("compose up");
    let again = other.sh(&format!(
        "rm compose.yaml .env; slipway compose export -p {name} >&2; cat compose.yaml; [ ! -e .env ] || cat .env"
    ));
    assert_eq!(again.ok(), exported, "seed {seed}");
    for one in [&laptop, &other] {
        one.said("compose down --volumes --yes");
    }
}

/// `EXPORT_SEEDS=FIRST..END` chooses other projects.
#[test]
fn cluster_export_of_a_random_project_changes_nothing_and_gives_the_same_export() {
    let seeds = std::env::var("EXPORT_SEEDS").unwrap_or_else(|_| "0..2".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let hosts = [host(), host()];
    (first.parse().unwrap()..end.parse().unwrap()).for_each(|seed| round_trip(seed, &hosts));
}
