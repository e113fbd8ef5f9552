//! A machine outside the cluster that stands for the internet: the root and the parent zone, a resolver, a CA, and visitors.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::cluster::{Held, Options};
use crate::scenario::pg::PATIENCE;
use crate::{Cluster, Hosts};

/// The cluster's domain. Its parent zone is `example.test`.
pub const DOMAIN: &str = "apps.example.test";

/// A recursive resolver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolver {
    /// Unbound.
    Unbound,
    /// BIND.
    Bind,
}

/// The machine with its servers. They know of no root but their own.
#[derive(Debug)]
pub struct Internet {
    /// They end before the machine does.
    servers: Vec<Held>,
    parent: Option<Held>,
    /// The machine.
    pub machine: Cluster,
}

impl Internet {
    /// Start it, and give the hosts its resolver. They no longer find package registries.
    #[must_use]
    pub fn start(hosts: &Hosts, resolver: Resolver) -> Internet {
        let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
        let mut internet = Internet { servers: Vec::new(), parent: None, machine };
        let (own, root) = (internet.machine.net.address(), internet.root());
        let _ = internet
            .machine
            .inside("ip", &["address", "add", &format!("{root}/29"), "dev", &format!("{}i", internet.machine.net.name)])
            .ok();
        internet.publish("");
        let hints = internet.write("hints", &format!(". 3600 NS root.test.\nroot.test. 3600 A {root}\n"));
        internet.servers.push(match resolver {
            Resolver::Unbound => {
                let config = format!(
                    "server:\ninterface: {own}\naccess-control: 198.18.0.0/15 allow\nroot-hints: {hints}\nmodule-config: iterator\n\
                     local-zone: test. nodefault\nusername: \"\"\nchroot: \"\"\npidfile: \"\"\nuse-syslog: no\n"
                );
                internet.machine.hold(&["unbound", "-d", "-c", &internet.write("unbound.conf", &config)])
            }
            Resolver::Bind => internet.named("resolver", own, "allow-recursion { any; };", &format!("zone \".\" {{ type hint; file \"{hints}\"; }};")),
        });
        hosts.hosts.iter().chain([&internet.machine]).for_each(|machine| internet.connect(machine));
        testkit::wait_until("the resolver", PATIENCE, || {
            (internet.dig(own, "acme.example.test A") == [own.to_string()]).then_some(())
        });
        internet
    }

    /// Give a machine the resolver.
    pub fn connect(&self, machine: &Cluster) {
        machine.set_resolv_conf(&format!("nameserver {}\n", self.machine.net.address()));
    }

    fn root(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.machine.net.address().to_bits() + 1)
    }

    fn write(&self, name: &str, text: &str) -> String {
        std::fs::write(self.machine.path(name), text).unwrap();
        self.machine.path(name).display().to_string()
    }

    fn named(&self, name: &str, address: Ipv4Addr, options: &str, zones: &str) -> Held {
        let config = format!(
            "options {{ directory {:?}; listen-on {{ {address}; }}; listen-on-v6 {{ none; }}; pid-file none; session-keyfile none; \
             dnssec-validation no; {options} }};\ncontrols {{ }};\n{zones}",
            self.machine.path("home").display().to_string()
        );
        self.machine.hold(&["named", "-g", "-4", "-n", "1", "-c", &self.write(&format!("{name}.conf"), &config)])
    }

    /// Replace the records of `example.test`. Nothing is cached for long, as if the operator had waited.
    pub fn publish(&mut self, records: &str) {
        let (own, root) = (self.machine.net.address(), self.root());
        let start = "$TTL 3600\n@ SOA root.test. hostmaster.test. 1 3600 600 86400 1\n@ NS root.test.\n";
        let top = self.write("root.zone", &format!("{start}root.test. A {root}\nexample.test. NS root.test.\n"));
        let parent = self.write("parent.zone", &format!("{start}acme A {own}\n{records}"));
        let zones = [(".", top), ("example.test", parent)]
            .map(|(zone, file)| format!("zone {zone:?} {{ type primary; file {file:?}; }};\n"));
        self.parent = None;
        self.parent = Some(self.named("parent", root, "recursion no;", &zones.concat()));
        testkit::wait_until("the parent zone", PATIENCE, || {
            (self.dig(root, "acme.example.test A") == [own.to_string()]).then_some(())
        });
    }

    /// The sorted answers of a server to `NAME TYPE`, which options of `dig` may follow.
    #[must_use]
    pub fn dig(&self, server: Ipv4Addr, question: &str) -> Vec<String> {
        let server = format!("@{server}");
        let words =
            Vec::from_iter([server.as_str(), "+short", "+tries=1", "+time=2"].into_iter().chain(question.split(' ')));
        let mut lines = Vec::from_iter(self.machine.inside("dig", &words).stdout.lines().map(str::to_owned));
        lines.sort();
        lines
    }

    /// Make the hosts the name servers of [`DOMAIN`], with the records that `domain serve` prints. Returns those.
    pub fn delegate(&mut self, host: &Cluster) -> String {
        let _ = host.slipway(&["domain", "set", DOMAIN]).ok();
        let mut records = String::new();
        for line in host.slipway(&["domain", "serve", "--wait", "0"]).ok().lines().skip(1) {
            let [name, kind, value] = Vec::from_iter(line.split_whitespace())[..] else {
                panic!("{line:?} is no record")
            };
            let _ = writeln!(records, "{name}. {kind} {value}{}", if kind == "NS" { "." } else { "" });
        }
        self.publish(&records);
        let _ = host.slipway(&["domain", "serve", "--wait", "60"]).ok();
        records
    }

    /// Start Pebble, and turn automatic certificates on.
    pub fn certify(&mut self, host: &Cluster) {
        let [chain, key] = self.machine.certificate(&["acme.example.test"]);
        let settings = serde_json::json!({"pebble": {"certificate": chain, "privateKey": key, "httpPort": 80,
            "listenAddress": "0.0.0.0:14000", "managementListenAddress": "0.0.0.0:15000"}});
        let (config, resolver) =
            (self.write("pebble.json", &settings.to_string()), format!("-dnsserver={}:53", self.machine.net.address()));
        self.servers.push(self.machine.hold(&["env", "PEBBLE_VA_NOSLEEP=1", "pebble", "-config", &config, &resolver]));
        self.write("root.pem", &self.curl(&chain, "https://acme.example.test:15000/roots/0"));
        let _ = host
            .slipway(&[
                "acme",
                "on",
                "--agree-terms",
                "--directory",
                "https://acme.example.test:14000/dir",
                "--ca",
                &chain,
            ])
            .ok();
    }

    fn curl(&self, authority: &str, url: &str) -> String {
        let fetch = || self.machine.inside("curl", &["--noproxy", "*", "-sSf", "-m", "20", "--cacert", authority, url]);
        testkit::wait_for(PATIENCE, || Some(fetch()).filter(|out| out.code == 0)).unwrap_or_else(fetch).ok()
    }

    /// Wait until an app answers over HTTPS with a certificate of Pebble's.
    pub fn await_https(&self, app: &str) {
        self.curl(&self.machine.path("root.pem").display().to_string(), &format!("https://{app}.{DOMAIN}/"));
    }

    /// Visit these pages of an app in turn, five times a second. A page of another app is `APP/PATH`.
    #[must_use]
    pub fn visit(&self, app: &str, paths: &[&str]) -> Browser {
        self.visit_with_timeout(app, paths, 3)
    }

    /// The same for a visitor who waits so many seconds for each page.
    #[must_use]
    pub fn visit_with_timeout(&self, app: &str, paths: &[&str], seconds: u32) -> Browser {
        let log = PathBuf::from(self.write(&format!("visits-{app}"), ""));
        let mut command = self.machine.command("python3".as_ref());
        command
            .args(["-c", include_str!("visitor.py")])
            .arg(&log)
            .arg(seconds.to_string())
            .arg(format!("{app}.{DOMAIN}"))
            .args(paths);
        Browser { child: command.stdin(Stdio::piped()).spawn().unwrap(), log }
    }
}

/// A running visitor.
#[derive(Debug)]
pub struct Browser {
    child: Child,
    log: PathBuf,
}

/// A finished visit. Its times count from a given one.
#[derive(Clone, Debug)]
pub struct Visit {
    /// Its start.
    pub began: Duration,
    /// The time that its lookup took.
    pub lookup: Duration,
    /// Its end.
    pub ended: Duration,
    /// The error, which starts with `lookup` or with an address.
    pub error: Option<String>,
}

impl Browser {
    /// The finished visits that ended after a time in Unix milliseconds, in the order of their start.
    #[must_use]
    pub fn since(&self, unix_ms: u64) -> Vec<Visit> {
        let since = Duration::from_millis(unix_ms);
        let text = std::fs::read_to_string(&self.log).unwrap();
        let visits = text.split_inclusive('\n').filter_map(|line| {
            let mut words = line.strip_suffix('\n')?.splitn(4, ' ');
            let [began, looked_up, ended] =
                [(); 3].map(|()| Duration::from_secs_f64(words.next().unwrap().parse().unwrap()));
            let error = words.next().filter(|outcome| *outcome != "ok").map(str::to_owned);
            Some(Visit {
                began: began.saturating_sub(since),
                lookup: looked_up.saturating_sub(began),
                ended: ended.checked_sub(since)?,
                error,
            })
        });
        let mut visits = Vec::from_iter(visits);
        visits.sort_by_key(|visit| visit.began);
        visits
    }

    /// The header `X-Written` of each successful response that had one.
    #[must_use]
    pub fn writes(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.log.with_added_extension("writes")).unwrap();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
    }

    /// Wait until visits that began after a time have succeeded for longer than one can take to fail.
    pub fn await_success(&self, unix_ms: u64) {
        let has_lasted = || {
            let visits = self.since(unix_ms);
            let failed =
                visits.iter().filter(|visit| visit.error.is_some()).map(|visit| visit.ended).max().unwrap_or_default();
            visits.last().filter(|last| last.began > failed + Duration::from_secs(5)).map(drop)
        };
        assert!(
            testkit::wait_for(PATIENCE, has_lasted).is_some(),
            "visits keep failing: {:#?}",
            Vec::from_iter(self.since(unix_ms).iter().rev().take(12))
        );
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.child.wait();
    }
}
