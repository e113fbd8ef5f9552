//! Random projects are exported, planned, and applied to an empty cluster.

use stdx::Rng;
use types::access::Role;

use crate::cli_compose::jobs;
use crate::images::Gallery;
use crate::world::cli::has;

/// The commands that set up an ordinary app. `NAME` is its name.
const COMMANDS: [&str; 18] = [
    r#"env set SECRET='a $b "c" #d\e' LOG_LEVEL=debug EMPTY="#,
    "env set ONLY=web --type web",
    "process set web memory=96M cpu=0.2",
    "process set web drain=3s",
    "process set web --port 8080 --check http:/",
    "process set worker -- sleep 1000",
    "process set web --priority high",
    "scale web=2",
    "route add NAME.example.test",
    "route update NAME.example.org rate=50 body=1M",
    "route add tcp",
    "task set report --at '0 3 * * *' -- sh -c 'echo $HOME'",
    "task set manual -- true",
    "deployments set timeout=5m",
    "deployments set strategy=one-by-one",
    "autoscale set web --min 1 --max 3 --requests 100",
    "volume attach files web /files",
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

const FILES: &str = "cat compose.yaml; [ ! -e .env ] || cat .env";

fn round_trip(seed: u64) {
    let clusters = [Gallery::new(), Gallery::new()];
    let [cli, other] = clusters.each_ref().map(|cluster| {
        cluster.import("box:1", &["serve"], &[8080]);
        cluster.world.cli_as(Role::AppAdmin, &[])
    });
    let mut rng = Rng::new(seed);
    let keys = Vec::from_iter(KEYS.into_iter().filter(|_| rng.chance(1, 2))).join(", ");
    cli.write("password", "s3same");
    let rest = "volumes: {data: {}}\nsecrets: {password: {file: password}}";
    cli.write("first.yaml", format!("services:\n  box: {{image: 'box:1', expose: [80], {keys}}}\n{rest}"));
    cli.ok("compose up -f first.yaml");
    cli.ok("create blog --no-remote");
    cli.ok("deploy box:1 --app blog");
    for command in COMMANDS {
        if rng.chance(1, 2) {
            cli.ok(&format!("--app blog {}", command.replace("NAME", "blog")));
        }
    }

    cli.ok("compose export blog --project-name shop");
    let all_jobs = || ["blog", "shop-box"].map(|app| jobs(&clusters[0].world, app));
    let (exported, before) = (cli.sh(FILES).ok(), all_jobs());
    has(&cli.fails("compose up"), &["--adopt"]);
    cli.ok("compose up --adopt --dry-run");
    cli.ok("compose up --adopt");
    assert_eq!(all_jobs(), before, "seed {seed}: the adoption restarted a job");
    cli.ok("compose up --dry-run --exit-code");

    for file in ["compose.yaml", ".env"] {
        other.write(file, std::fs::read(cli.dir.join(file)).unwrap_or_default());
    }
    other.ok("compose up");
    let again = other.sh(&format!("rm compose.yaml .env; slipway project export -p shop >&2; {FILES}"));
    assert_eq!(again.ok(), exported, "seed {seed}");
    for one in [cli, other] {
        one.ok("compose down --volumes --yes");
    }
}

/// `EXPORT_SEEDS=FIRST..END` chooses other projects.
#[test]
fn export_of_a_random_project_changes_nothing_and_gives_the_same_export() {
    let seeds = std::env::var("EXPORT_SEEDS").unwrap_or_else(|_| "0..2".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    (first.parse().unwrap()..end.parse().unwrap()).for_each(round_trip);
}
