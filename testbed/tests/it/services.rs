//! Service discovery with external registries, using the real programs.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testbed::shell::{self, Output};
use testkit::TempDir;

const SOON: Duration = Duration::from_secs(60);

/// A program that ends with the test, in good order.
struct Running(Child);

impl Running {
    fn start(command: &mut Command) -> Running {
        Running(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// The command line, asking a place where services are kept.
struct Registry {
    name: &'static str,
    address: String,
}

impl Registry {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(shell::binary());
        command.args(["discover", "--in", &self.address]).args(args).env("NO_COLOR", "1");
        command
    }

    fn ask(&self, args: &[&str]) -> Output {
        shell::run(&mut self.command(args))
    }

    fn wait(&self, args: &[&str], is_so: impl Fn(&str) -> bool) {
        let mut last = String::new();
        let done = testkit::wait_for(SOON, || {
            last = self.ask(args).to_string();
            is_so(&last).then_some(())
        });
        assert!(done.is_some(), "{}: {last}", self.name);
    }

    /// What every place must do alike.
    fn keeps_services(&self) {
        self.wait(&[], |said| said.contains("there are no services"));
        let first = Running::start(&mut self.command(&["register", "shop", "one", "10.0.0.1:80", "--meta", "rack=r1"]));
        self.wait(&["show", "shop"], |said| said.contains("10.0.0.1:80") && said.contains("rack=r1"));
        let second = Running::start(&mut self.command(&["register", "shop", "two", "10.0.0.2:80"]));
        self.wait(&["show", "shop"], |said| said.contains("10.0.0.2:80"));
        assert_eq!(self.ask(&["show", "other"]).code, 3);
        let only = self.ask(&["show", "shop", "--where", "rack=r1"]).ok();
        assert!(only.contains("one") && !only.contains("two"), "{only}");
        // The oldest leads, until somebody says otherwise; and nobody else when the chosen one is gone.
        assert_eq!(self.ask(&["leader", "shop"]).ok().trim(), "one 10.0.0.1:80");
        assert_eq!(self.ask(&["leader", "shop", "two"]).ok().trim(), "two 10.0.0.2:80");
        drop(second);
        self.wait(&["show", "shop"], |said| !said.contains("10.0.0.2:80"));
        let nobody = self.ask(&["leader", "shop"]).failed();
        assert!(nobody.contains("shop has no leader"), "{nobody}");
        assert_eq!(self.ask(&["leader", "shop", "-"]).ok().trim(), "one 10.0.0.1:80");
        // Whoever decides on old data is told so.
        let kept: serde_json::Value = serde_json::from_str(&self.ask(&["data", "shop", "--json"]).ok()).unwrap();
        let index = kept["index"].to_string();
        let _ = self.ask(&["data", "shop", r#"{"plan":1}"#, "--index", &index]).ok();
        let late = self.ask(&["data", "shop", r#"{"plan":2}"#, "--index", &index]).failed();
        assert!(late.contains("modified concurrently"), "{late}");
        assert!(self.ask(&["data", "shop"]).ok().contains(r#"{"plan":1}"#));
        drop(first);
        self.wait(&[], |said| said.contains("there are no services"));
    }
}

fn zookeeper(dir: &Path) -> (Running, Registry) {
    let port = testkit::unused_port();
    let config = format!(
        "tickTime=500\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
        dir.join("zookeeper").display()
    );
    fs::write(dir.join("zoo.cfg"), config).unwrap();
    let mut command = Command::new("java");
    command
        .args(["-cp", "/usr/share/java/*", "org.apache.zookeeper.server.ZooKeeperServerMain"])
        .arg(dir.join("zoo.cfg"))
        .current_dir(dir);
    let place = Registry { name: "ZooKeeper", address: format!("zookeeper://127.0.0.1:{port}/tests/own") };
    (Running::start(&mut command), place)
}

fn etcd(dir: &Path) -> (Running, Registry) {
    let (clients, peers) = (testkit::unused_port(), testkit::unused_port());
    let (clients, peers) = (format!("http://127.0.0.1:{clients}"), format!("http://127.0.0.1:{peers}"));
    let mut command = Command::new("etcd");
    command
        .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients, "--listen-peer-urls", &peers])
        .args(["--initial-advertise-peer-urls", &peers, "--initial-cluster", &format!("default={peers}")])
        .arg("--data-dir")
        .arg(dir.join("etcd"))
        .current_dir(dir);
    (Running::start(&mut command), Registry { name: "etcd", address: format!("etcd+{clients}") })
}

#[test]
fn services_are_the_same_in_etcd_and_zookeeper() {
    if testkit::program("etcd").is_none() || testkit::program("../share/java/zookeeper.jar").is_none() {
        return;
    }
    let dir = TempDir::new("services");
    for (_server, place) in [etcd(dir.path()), zookeeper(dir.path())] {
        place.wait(&[], |said| said.contains("(exit code 0)"));
        place.keeps_services();
    }
}

#[test]
fn services_become_the_configuration_of_haproxy() {
    if testkit::program("etcd").is_none() || testkit::program("haproxy").is_none() {
        return;
    }
    let dir = TempDir::new("haproxy");
    let (_server, place) = etcd(dir.path());
    place.wait(&[], |said| said.contains("(exit code 0)"));
    let port = testkit::unused_port().to_string();
    for name in ["haproxy.cfg.in", "reload"] {
        let text = fs::read_to_string(shell::root().join("examples/haproxy").join(name)).unwrap();
        fs::write(dir.path().join(name), text.replace("8090", &port)).unwrap();
    }
    let page = |name: &'static str| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        os::thread::spawn("page", move || {
            for mut stream in listener.incoming().flatten() {
                use std::io::{Read as _, Write as _};
                let _ = stream.read(&mut [0; 4096]);
                let reply =
                    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{name}", name.len());
                let _ = stream.write_all(reply.as_bytes());
            }
        })
        .unwrap();
        address
    };
    let render =
        ["render", "haproxy.cfg.in", "--out", "haproxy.cfg", "--check", "haproxy -c -f {}", "--reload", "sh reload"];
    let _kept = Running::start(place.command(&render).current_dir(dir.path()));
    let url = format!("http://127.0.0.1:{port}/");
    let wait = |answer: &str| {
        testkit::wait_until(answer, SOON, || {
            (shell::sh("curl", &["-s", "-m", "5", &url]).stdout.contains(answer)).then_some(())
        });
    };
    // Nobody serves yet, and HAProxy says so.
    wait("503");
    let first = Running::start(&mut place.command(&["register", "shop", "one", &page("the first")]));
    wait("the first");
    let _second = Running::start(&mut place.command(&["register", "shop", "two", &page("the second")]));
    wait("the second");
    drop(first);
    testkit::wait_until("the first to be gone", SOON, || {
        let text = fs::read_to_string(dir.path().join("haproxy.cfg")).unwrap();
        (!text.contains("server one")).then_some(())
    });
    // A template that is wrong changes nothing.
    let good = fs::read(dir.path().join("haproxy.cfg")).unwrap();
    let template = dir.path().join("haproxy.cfg.in");
    let text = fs::read_to_string(&template).unwrap();
    fs::write(&template, format!("{text}\nnonsense\n")).unwrap();
    let refused = shell::run(place.command(&render).arg("--once").current_dir(dir.path())).failed();
    assert!(refused.contains("haproxy -c") && refused.contains("nonsense"), "{refused}");
    assert_eq!(fs::read(dir.path().join("haproxy.cfg")).unwrap(), good);
    let pid = fs::read_to_string(dir.path().join("haproxy.pid")).unwrap();
    for pid in pid.lines() {
        let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL);
    }
}

const SEGMENT: &str = r#"
set -eu
slipway=$1 dir=$2 a=${3}a b=${3}b
trap 'kill $(jobs -p) 2>/dev/null; wait; ip netns del $a; ip netns del $b' EXIT
ip netns add $a; ip netns add $b
ip -n $a link add eth0 type veth peer name eth0 netns $b
for n in $a:1 $b:2; do
  ip -n ${n%:*} link set lo up; ip -n ${n%:*} addr add 10.9.0.${n#*:}/24 dev eth0
  ip -n ${n%:*} link set eth0 up; ip -n ${n%:*} route add default dev eth0
done
cat > $dir/bus.conf <<X
<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-Bus Bus Configuration 1.0//EN" "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<busconfig><type>system</type><listen>unix:path=$dir/bus</listen><auth>EXTERNAL</auth>
<policy context="default"><allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/><allow own="*"/></policy></busconfig>
X
printf '[server]\nuse-ipv6=no\n' > $dir/avahi.conf
export DBUS_SYSTEM_BUS_ADDRESS=unix:path=$dir/bus
dbus-daemon --config-file=$dir/bus.conf --nofork --nopidfile 2>/dev/null &
until [ -S $dir/bus ]; do :; done
ip netns exec $b avahi-daemon -f $dir/avahi.conf --no-drop-root --no-chroot --no-rlimits 2>/dev/null &
ip netns exec $a $slipway discover --in mdns: register shop one 10.9.0.1:8080 --meta rack=r7 2>/dev/null &
for try in $(seq 60); do
  found=$(ip netns exec $b timeout 5 avahi-browse -rpt _shop._tcp 2>/dev/null | grep '^=' || true)
  [ -n "$found" ] && break
  read -r -t 0.5 <> <(:) || true
done
echo "$found"
ip netns exec $b avahi-publish -s other _shop._tcp 9090 2>/dev/null &
ip netns exec $a timeout 30 $slipway discover --in mdns: watch shop | grep -m 1 other
"#;

#[test]
fn services_on_a_network_segment_are_seen_by_avahi_and_seen_of_it() {
    if !testkit::root::granted("services_on_a_network_segment_are_seen_by_avahi_and_seen_of_it") {
        return;
    }
    let dir = TempDir::new("mdns");
    let (slipway, name) = (shell::binary(), format!("swm{}", std::process::id() % 100_000));
    let args = ["-c", SEGMENT, "segment", slipway.to_str().unwrap(), dir.path().to_str().unwrap(), &name];
    let said = shell::sh("bash", &args).ok();
    assert!(said.contains("10.9.0.1;8080;\"rack=r7\""), "{said}");
    assert!(said.contains("shop other 10.9.0.2:9090 up"), "{said}");
}

#[test]
fn shared_leader_of_a_service_is_replaced_last() {
    let cluster = testbed::shared::Shared::take();
    let app = testbed::App::from_files(&cluster, "herd", &[("index.html", "x\n")]);
    assert_eq!(app.push().code, 0);
    let _ = app.slipway_here(&["scale", "web=2"]).ok();
    let jobs = || {
        let instances: Vec<api::discovery::Instance> =
            serde_json::from_value(cluster.json(&["discover", "show", "herd-web"])).unwrap();
        instances.into_iter().map(|instance| instance.job.to_string()).collect::<Vec<_>>()
    };
    let followers = jobs();
    let _ = app.slipway_here(&["scale", "web=3"]).ok();
    // The newest, which every other strategy stops first.
    let leader = jobs().into_iter().find(|job| !followers.contains(job)).unwrap();
    let _ = cluster.slipway(&["discover", "leader", "herd-web", &leader]).ok();
    let _ = app.slipway_here(&["deployments", "set", "strategy=leader-last"]).ok();
    let _ = app.slipway_here(&["env", "set", "ROUND=2"]).ok();
    let all = cluster.json(&["ps", "--all", "--app", "herd"]);
    let ended = |id: &str| {
        let job = all.as_array().unwrap().iter().find(|job| job["id"] == id).unwrap();
        assert_eq!(job["state"], "down", "{all}");
        job["updated_at"].as_str().unwrap()
    };
    assert!(followers.len() == 2 && followers.iter().all(|job| ended(job) < ended(&leader)), "{all}");
    let _ = cluster.slipway(&["discover", "leader", "herd-web", "-"]).ok();
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn cluster_jobs_resolve_the_hosts_internal_names_and_search_list() {
    let mut cluster = testbed::Cluster::start(testbed::cluster::Options::default());
    let app = testbed::App::from_files(&cluster, "blog", &[("index.html", "x\n")]);
    let _ = app.push().ok();
    let log = cluster.path("dnsmasq.log");
    // On the address of systemd-resolved's stub, and with a record that must never hide our service.
    let options = format!(
        "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces --listen-address=127.0.0.53 \
         --host-record=db.corp.internal,192.0.2.7 --host-record=nas.internal,192.0.2.8 --host-record=db.corp.test,192.0.2.9 \
         --host-record=blog-web.internal,192.0.2.66 --log-queries --log-facility={}",
        log.display()
    );
    let dnsmasq = cluster.hold(&options.split(' ').collect::<Vec<_>>());
    cluster.set_resolv_conf("nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch corp.test\n");
    let in_job = |script: &str| app.slipway_here(&["run", "--no-tty", "--", "sh", "-c", script]).stdout;
    let resolve = |names: &str| {
        in_job(&format!("for name in {names}; do set -- $(getent ahostsv4 $name); echo ${{1:-none}}; done"))
    };
    testkit::wait_until("the host's resolver", crate::ANSWER, || {
        (resolve("db.corp.internal") == "192.0.2.7\n").then_some(())
    });
    assert!(in_job("cat /etc/resolv.conf").contains("\nsearch internal corp.test\n"));
    assert_eq!(resolve("db nas.internal nothing.corp.internal"), "192.0.2.9\n192.0.2.8\nnone\n");
    let own = resolve("blog-web");
    assert!(own.starts_with("100.100."), "{own}");

    // Without an instance the name is still ours, also for a daemon that never saw one.
    let _ = app.slipway_here(&["scale", "web=0"]).ok();
    drop(app);
    cluster.kill_daemon();
    cluster.boot();
    let _ = cluster.slipway(&["host", "start", "--wait"]).ok();
    let lookup = |name| cluster.slipway(&["run", "--app", "blog", "--no-tty", "--", "getent", "hosts", name]);
    assert_eq!(lookup("blog-web.internal.").code, 2);
    assert!(lookup("db.corp.internal").ok().starts_with("192.0.2.7"));
    let asked = fs::read_to_string(&log).unwrap();
    assert!(asked.contains("db.corp.internal") && !asked.contains("] blog-web"), "{asked}");

    drop(dnsmasq);
    let _ = cluster.slipway(&["scale", "--app", "blog", "web=1"]).ok();
    assert!(lookup("blog-web").ok().starts_with("100.100."), "our names need no other resolver");
    assert_eq!(lookup("db.corp.internal").code, 2);
    cluster.purge();
}
