//! A new machine's first commands: the checks of `init` and `join`, HTTPS from the start, and the API under a new domain.

use testbed::Cluster;
use testbed::cluster::Options;
use testbed::shell::{self, Output};

use crate::ANSWER;

/// A machine with the test bed's namespaces and no configuration.
fn new_machine() -> Cluster {
    let machine = Cluster::make(Options::default());
    let _ = machine.slipway(&["host", "stop", "--purge", "--yes"]).ok();
    machine
}

/// Run a script in the machine's directory. `$PLACES` has the flags that keep a host inside it.
fn sh(machine: &Cluster, script: &str) -> Output {
    let places = format!(
        "--instance {} --data-dir {} --run-dir {}",
        machine.net.name,
        machine.path("data").display(),
        machine.path("run").display()
    );
    let mut command = machine.command("unshare".as_ref());
    command.args(["--mount", "sh", "-ec", &format!("slipway() {{ \"$BINARY\" \"$@\"; }}\n{script}")]);
    shell::run(command.env("BINARY", shell::binary()).env("PLACES", places).current_dir(machine.path("")))
}

#[test]
fn cluster_init_and_join_check_the_machine_before_they_create_anything() {
    let machine = new_machine();
    let refused = |script: &str, expected: &[&str]| {
        let said = sh(&machine, script).failed();
        assert!(expected.iter().all(|text| said.contains(text)), "{said}");
        assert!(!machine.path("host.json").exists() && !machine.path("data").exists(), "{script}");
    };
    let unfit = "fake() { printf \"$2\" >fake$3; mount --bind fake$3 $1; }
        fake /proc/meminfo 'MemTotal: 480000 kB\\n' 1; fake /proc/sys/kernel/osrelease '5.15.0-91-generic\\n' 2";
    let named = ["(machine_unfit)", "468 MiB of memory", "older than 5.19", "linux-generic-hwe-22.04"];
    refused(&format!("{unfit}; slipway init $PLACES"), &named);

    let dns = machine.hold(&[
        "python3",
        "-c",
        "import signal, socket; s = socket.socket(type=2); s.bind(('', 53)); signal.pause()",
    ]);
    testkit::wait_until("a DNS server", ANSWER, || {
        sh(&machine, "grep -q :0035 /proc/net/udp").code.eq(&0).then_some(())
    });
    refused("slipway init $PLACES", &["(machine_unfit)", "port 53"]);
    drop(dns);

    let _ = sh(&machine, "ip route add 10.213.9.0/24 dev lo table 52").ok();
    refused("slipway init $PLACES --subnet 10.213.9.0/26", &["(subnet_overlaps)", "10.213.9.0/24 through lo"]);
    refused("slipway init $PLACES --acme", &["--acme needs a public domain"]);
    refused("slipway init $PLACES --domain apps.example.org --acme nobody", &["must be one address"]);

    let first = Cluster::start(Options { is_open: true, ..Options::default() });
    let token = first.slipway(&["invite"]).ok();
    let join = format!("slipway join {} --host second $PLACES", token.trim());
    refused(&format!("{unfit}; {join}"), &["(machine_unfit)", "older than 5.19"]);
    refused(&format!("ip route add 100.100.0.0/25 dev lo; {join}"), &["(subnet_overlaps)", "100.100.0.0/25"]);
    // The token is not spent, and the next subnet is passed over.
    let joined =
        sh(&machine, &format!("ip route del 100.100.0.0/25; ip route add 100.100.1.7 dev lo; {join} --json")).ok();
    assert!(joined.contains("\"100.100.2.0/24\""), "{joined}");

    let made = sh(&machine, "slipway host stop --purge --yes >&2; slipway init $PLACES --json").ok();
    assert!(made.contains("\"10.183.0.0/24\""), "{made}");
}

/// Ask this machine until curl prints `wanted`.
fn curl(machine: &Cluster, args: &str, wanted: &str) -> String {
    let ask = || sh(machine, &format!("curl -sS -m 10 --noproxy '*' --connect-to ::127.0.0.1: {args} 2>&1")).stdout;
    let said = testkit::wait_for(ANSWER, || Some(ask()).filter(|said| said.contains(wanted)));
    said.unwrap_or_else(|| panic!("{wanted:?} is not in {}", ask()))
}

fn assert_mistakes_are_explained(machine: &Cluster, secret: &str) {
    let add = format!("slipway cluster add other 127.0.0.1 --pin {}=", "A".repeat(43));
    for (script, words) in [
        (&*format!("echo {secret} | {add}"), "does not match the pin"),
        (&format!("true | {add}"), "must have the token's secret"),
        ("slipway domain set 198.18.0.2", "is an IP address"),
        ("slipway init --domain two.test", "`slipway domain set two.test` changes it"),
    ] {
        let said = sh(machine, script).failed();
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn cluster_has_https_from_init_and_keeps_it_under_a_new_domain() {
    let machine = new_machine();
    let [chain, key] = machine.certificate(&["localhost"]);
    let settings = serde_json::json!({"pebble": {"certificate": chain, "privateKey": key, "httpPort": 80,
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000"}});
    let config = machine.path("pebble.json").display().to_string();
    std::fs::write(&config, settings.to_string()).unwrap();
    let _names = machine.hold(&["pebble-challtestsrv", "-dns01=127.0.0.1:8053", "-defaultIPv6="]);
    let pebble = [
        "env",
        "PEBBLE_VA_NOSLEEP=1",
        "PEBBLE_WFE_NONCEREJECT=0",
        "pebble",
        "-config",
        &config,
        "-dnsserver=127.0.0.1:8053",
    ];
    let _server = machine.hold(&pebble);
    let root = curl(&machine, &format!("--cacert {chain} https://localhost:15000/roots/0"), "BEGIN");
    std::fs::write(machine.path("root.pem"), root).unwrap();

    let acme = format!("--acme --acme-directory https://localhost:14000/dir --acme-ca {chain}");
    let made =
        sh(&machine, &format!("slipway init $PLACES --subnet 100.100.0.0/24 --port 7400 --domain one.test {acme}"))
            .ok();
    assert!(made.contains("https://NAME.one.test"), "{made}");
    machine.load_layers(&["run", "git", "static"]);
    let _ = machine.slipway(&["host", "start", "--wait"]).ok();
    // No key exists yet.
    let site = "mkdir site; cd site; echo hello >index.html; git init -q; git add -A
        git -c user.name=t -c user.email=t@localhost commit -qm first; slipway create site --push 2>&1";
    let pushed = sh(&machine, site).ok();
    assert!(pushed.matches("https://site.one.test").count() == 3 && !pushed.contains("for HTTPS"), "{pushed}");
    curl(
        &machine,
        "--cacert root.pem --location -w '%{url_effective}' http://site.one.test/",
        "hello\nhttps://site.one.test/",
    );

    let token = machine.json(&["token", "create", "laptop", "--role", "app-read"]);
    let secret = token["token"]["secret"].as_str().unwrap();
    let add = format!("echo {secret} | slipway cluster add home 127.0.0.1 --pin {}", token["pin"].as_str().unwrap());
    let _ = sh(&machine, &add).ok();
    std::fs::write(machine.path("ca.pem"), curl(&machine, "--insecure https://host:7400/ca-cert", "BEGIN")).unwrap();

    assert_mistakes_are_explained(&machine, secret);
    let _ = machine.slipway(&["domain", "set", "two.test"]).ok();
    assert!(machine.slipway(&["init", "--domain", "two.test"]).ok().contains("NAME.two.test"));
    curl(
        &machine,
        "--cacert root.pem --location -w '%{url_effective}' http://site.two.test/",
        "hello\nhttps://site.two.test/",
    );
    for name in ["controller.two.test", "two.test", "controller.one.test"] {
        curl(&machine, &format!("--cacert ca.pem -u :{secret} https://{name}:7400/apps"), "\"site\"");
    }
    assert!(machine.slipway(&["--cluster", "home", "apps"]).ok().contains("site"));

    // A route may opt out, and settings that were applied once do not come back.
    let _ = sh(&machine, "cd site; slipway route add plain.test https_only=off; slipway route add secure.test").ok();
    curl(&machine, "http://plain.test/", "hello");
    curl(&machine, "-w '%{redirect_url}' http://secure.test/", "https://secure.test/");
    assert!(sh(&machine, "slipway acme off 2>&1").ok().contains("https_only=off"));
    let _ = machine.slipway(&["host", "restart"]).ok();
    assert!(machine.slipway(&["acme"]).ok().contains("off"));
    let created = sh(&machine, "slipway create later 2>&1").ok();
    assert!(
        created.contains("http://later.two.test") && created.contains("slipway acme on --agree-terms --redirect"),
        "{created}"
    );
    let on = format!("slipway acme on --agree-terms --redirect --directory https://localhost:14000/dir --ca {chain}");
    let _ = sh(&machine, &on).ok();
    curl(&machine, "-w '%{redirect_url}' http://later.two.test/", "https://later.two.test/");
    let _ = machine.slipway(&["host", "stop"]).ok();
}
