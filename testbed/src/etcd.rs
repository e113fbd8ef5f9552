//! Three password-protected etcd members at the gateway, for clusters with an external store. No host's fault affects them.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use testkit::TempDir;

use crate::gateway::Gateway;
use crate::shell;

const MEMBERS: usize = 3;

/// The name and password of the user who may do everything.
const LOGIN: (&str, &str) = ("root", "let me in");

/// With logins on, etcd's JSON API refuses a client certificate that has a common name.
const MAKE_KEYS: &str = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    for name in member client; do
        $new -subj /O=$name -keyout $name.key -out $name.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false \
            -addext subjectAltName=IP:198.19.253.1,IP:198.19.253.2,IP:198.19.253.3
    done
    openssl genrsa -traditional -out jwt.key; openssl rsa -in jwt.key -pubout -out jwt.pub";

/// The client port of the next cluster. Its members talk to one another on the port above.
static PORT: AtomicU16 = AtomicU16::new(2379);

/// A running etcd cluster.
#[derive(Debug)]
pub struct Etcd {
    members: Mutex<Vec<Option<Child>>>,
    port: u16,
    flags: Vec<String>,
    is_secured: bool,
    dir: TempDir,
    gateway: Arc<Gateway>,
}

fn address(member: usize) -> String {
    format!("198.19.253.{}", member + 1)
}

impl Etcd {
    /// Whether every new cluster gets one.
    #[must_use]
    pub fn is_default() -> bool {
        std::env::var("TESTBED_STORE").is_ok_and(|store| store == "etcd")
    }

    /// Start one, with these further flags.
    ///
    /// # Panics
    /// If etcd is not installed.
    #[must_use]
    pub fn start(flags: &[&str]) -> Arc<Etcd> {
        Etcd::start_as(false, flags)
    }

    /// Start one that also requires TLS with a client certificate, and whose tokens are JWTs that expire after seconds.
    ///
    /// # Panics
    /// If etcd is not installed.
    #[must_use]
    pub fn start_secured() -> Arc<Etcd> {
        let tokens = "--auth-token=jwt,pub-key=jwt.pub,priv-key=jwt.key,sign-method=RS256,ttl=15s";
        let tls = ["--cert-file=member.pem", "--key-file=member.key", "--trusted-ca-file=ca.pem", "--client-cert-auth"];
        Etcd::start_as(true, &[&tls[..], &[tokens]].concat())
    }

    fn start_as(is_secured: bool, flags: &[&str]) -> Arc<Etcd> {
        let (port, flags) = (PORT.fetch_add(2, Ordering::Relaxed), flags.iter().map(ToString::to_string).collect());
        let members = Mutex::new((0..MEMBERS).map(|_| None).collect());
        let etcd = Etcd { members, port, flags, is_secured, dir: TempDir::new("etcd"), gateway: Gateway::shared() };
        if is_secured {
            let _ = shell::run(Command::new("sh").args(["-ec", MAKE_KEYS]).current_dir(etcd.dir.path())).ok();
        }
        for member in 0..MEMBERS {
            let _ = etcd.gateway.ip(&["addr", "replace", &address(member), "dev", "lo"]).ok();
        }
        let _ = etcd.gateway.ip(&["link", "set", "lo", "up"]).ok();
        (0..MEMBERS).for_each(|member| etcd.boot(member));
        let (name, password) = LOGIN;
        let control = |args: &[&str]| shell::run(etcd.anonymous().args(args)).code == 0;
        testkit::wait_until("etcd", Duration::from_secs(60), || control(&["endpoint", "health"]).then_some(()));
        assert!(control(&["user", "add", &format!("{name}:{password}")]) && control(&["auth", "enable"]));
        std::fs::write(etcd.dir.path().join("login"), format!("{name} {password}\n")).unwrap();
        Arc::new(etcd)
    }

    /// Start a member that is not running.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn boot(&self, member: usize) {
        let peer = |member: usize| format!("http://{}:{}", address(member), self.port + 1);
        let all = Vec::from_iter((0..MEMBERS).map(|member| format!("e{member}={}", peer(member))));
        let (client, peer) = (format!("{}://{}", self.scheme(), self.client(member)), peer(member));
        let log =
            File::options().create(true).append(true).open(self.dir.path().join(format!("e{member}.log"))).unwrap();
        let mut command = self.gateway.command("etcd");
        // The lowest cost of a password's hash saves CPU time.
        command.args(["--logger", "zap", "--log-level", "warn", "--bcrypt-cost", "4"]);
        command.args(["--name", &format!("e{member}"), "--initial-cluster", &all.join(",")]);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.arg("--data-dir").arg(self.dir.path().join(format!("e{member}"))).args(&self.flags);
        command.current_dir(self.dir.path()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.members.lock().unwrap()[member] = Some(command.spawn().unwrap());
    }

    /// The address of a member for clients.
    #[must_use]
    pub fn client(&self, member: usize) -> String {
        format!("{}:{}", address(member), self.port)
    }

    fn scheme(&self) -> &'static str {
        if self.is_secured { "https" } else { "http" }
    }

    fn clients(&self) -> String {
        Vec::from_iter((0..MEMBERS).map(|member| self.client(member))).join(",")
    }

    /// The value of `--store` for a cluster whose keys begin with `/NAME/`.
    #[must_use]
    pub fn url(&self, name: &str) -> String {
        let dir = self.dir.path().display();
        let tls = if self.is_secured {
            format!("&ca={dir}/ca.pem&cert={dir}/client.pem&key={dir}/client.key")
        } else {
            String::new()
        };
        format!("etcd+{}://{}?login={dir}/login{tls}&prefix=/{name}", self.scheme(), self.clients())
    }

    fn anonymous(&self) -> Command {
        let mut command = self.gateway.command("etcdctl");
        command.args(["--endpoints", &self.clients()]).env("ETCDCTL_API", "3");
        if self.is_secured {
            command.args(["--cacert=ca.pem", "--cert=client.pem", "--key=client.key"]).current_dir(self.dir.path());
        }
        command
    }

    /// Run etcd's own client.
    #[must_use]
    pub fn control(&self, args: &[&str]) -> shell::Output {
        shell::run(self.anonymous().args(["--user", &format!("{}:{}", LOGIN.0, LOGIN.1)]).args(args))
    }

    /// The member that leads, once all agree on one.
    #[must_use]
    pub fn leader(&self) -> usize {
        testkit::wait_until("a leader of etcd", Duration::from_secs(60), || {
            let all = self.control(&["endpoint", "status"]);
            let line = all.stdout.lines().find(|line| line.split(", ").nth(4) == Some("true") && all.code == 0)?;
            (0..MEMBERS).find(|member| line.starts_with(&self.client(*member)))
        })
    }

    /// Send a signal to a member. After `STOP` it accepts connections and answers nothing.
    ///
    /// # Panics
    /// If it is not running.
    pub fn signal(&self, member: usize, signal: &str) {
        let pid = self.members.lock().unwrap()[member].as_ref().expect("the member runs").id();
        let _ = shell::sh("kill", &[&format!("-{signal}"), &pid.to_string()]).ok();
    }

    /// End a member with SIGKILL.
    ///
    /// # Panics
    /// If the process cannot be awaited.
    pub fn kill(&self, member: usize) {
        if let Some(mut child) = self.members.lock().unwrap()[member].take() {
            child.kill().unwrap();
            let _ = child.wait().unwrap();
        }
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        (0..MEMBERS).for_each(|member| self.kill(member));
    }
}
