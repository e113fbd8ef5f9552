//! A cluster of one host in namespaces of its own.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use testkit::TempDir;

use crate::disk::device::Device;
pub use crate::disk::device::{EXT4_BYTES_MIN, Journal};
use crate::etcd::Etcd;
use crate::http::{Answer, Connection};
use crate::net::Net;
use crate::shell::{self, Output};
use crate::{gateway, say};

mod layers;

pub use layers::{COMMON_LAYERS, FEW_LAYERS};

/// The router's port and the receiver's, inside the cluster's own network.
pub const HTTP_PORT: u16 = 80;
/// See [`HTTP_PORT`].
pub const HTTPS_PORT: u16 = 443;
/// See [`HTTP_PORT`].
pub const SSH_PORT: u16 = 2222;

/// The files in a host's directory with which it asks for a reboot, and starts one. A power cut removes them.
const REBOOT_REQUIRED: &str = "run/reboot-required";
const REBOOT_REQUESTED: &str = "run/reboot-requested";

/// Timeout for the killed processes of a host to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(120);

static SERIAL: AtomicU8 = AtomicU8::new(0);

/// What a cluster is made with.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Size of a file system of its own for its data; none shares this machine's. From [`EXT4_BYTES_MIN`], a power cut drops its
    /// unsynced writes.
    pub disk_bytes: Option<u64>,
    /// Whether that file system is XFS, which has reflinks.
    pub has_reflinks: bool,
    /// The cached stack layers that it starts with; by default those that most tests need.
    pub layers: Option<&'static [&'static str]>,
    /// Whether those are real directories, which it can send to other hosts, and not links into the cache.
    pub has_real_layers: bool,
    /// The etcd that is its store. With `TESTBED_STORE=etcd` in the environment, every new cluster gets one.
    pub etcd: Option<Arc<Etcd>>,
    /// Whether other hosts may come in.
    pub is_open: bool,
    /// Turn off the encryption between hosts, which `init` turns on where the kernel has WireGuard.
    pub without_encryption: bool,
    /// It joins a cluster with this token, instead of making one.
    pub joins: Option<String>,
    /// It has no layers of the stack yet, as a new machine.
    pub is_bare: bool,
    /// It has no configuration: neither `init` nor `join` has run.
    pub is_blank: bool,
    /// The total memory that its kernel seems to have, from which the limits of its system apps and its store follow.
    pub memory_mb: Option<u64>,
    /// The third byte of its address, if that is free. Default: its number among the hosts of this process.
    pub number: Option<u8>,
    /// The binary of an earlier release, which it runs until [`Cluster::upgrade`].
    pub earlier_release: Option<PathBuf>,
    /// The operator's variables, which the daemon gets.
    pub env: &'static [(&'static str, &'static str)],
}

/// What is left of a host when its power comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterCut {
    /// What the kernel kept: links, rules, control groups, sockets of nobody.
    Remains,
    /// Its disk alone, as after a real reboot.
    NothingButDisk,
}

/// A running cluster. Dropping it stops it and removes everything it had.
#[derive(Debug)]
pub struct Cluster {
    /// Its network.
    pub net: Arc<Net>,
    dir: TempDir,
    instance: String,
    options: Options,
    /// The first process of its pid namespace: when it dies, all die.
    first: Option<Child>,
    /// Its own disk, if it has one.
    disk: Option<Device>,
    daemon: Option<Child>,
    janitor: Child,
    purged: bool,
}

impl Cluster {
    /// Make a cluster, start it, and wait until its system apps are up.
    ///
    /// # Panics
    /// If it does not come up.
    #[must_use]
    pub fn start(options: Options) -> Cluster {
        let mut cluster = Cluster::make(options);
        cluster.boot();
        let _ = cluster.slipway(&["host", "start", "--wait"]).ok();
        cluster.save_stack();
        cluster.make_key();
        cluster
    }

    /// Make a cluster's namespaces and configuration, without its daemon.
    ///
    /// # Panics
    /// If the machine does not let us.
    #[must_use]
    pub fn make(options: Options) -> Cluster {
        let (instance, serial) = free_instance();
        let net = Arc::new(Net::new(&instance, options.number.unwrap_or(serial)));
        let dir = TempDir::new("swt");
        let janitor = janitor(&net, dir.path(), &instance);
        std::fs::create_dir_all(dir.path().join("home/.ssh")).unwrap();
        std::fs::create_dir_all(dir.path().join("data")).unwrap();
        let mount = if options.has_reflinks { Device::xfs } else { Device::new };
        let disk = options.disk_bytes.map(|bytes| mount(&dir.path().join("data"), bytes));
        let (first, daemon) = (None, None);
        let mut cluster = Cluster { net, dir, instance, options, first, disk, daemon, janitor, purged: false };
        cluster.power_on();
        if cluster.options.earlier_release.is_some() {
            // The first release cannot start jobs below shared mounts.
            let _ = cluster.inside("mount", &["--make-rprivate", "/"]).ok();
        }
        if gateway::outer_resolvers().iter().all(Ipv4Addr::is_loopback) {
            // A local stub such as systemd-resolved's does not exist in the host's namespace.
            cluster.set_resolv_conf(&format!("nameserver {}\n", gateway::RESOLVER));
        }
        if Etcd::is_default() && cluster.options.etcd.is_none() && cluster.options.joins.is_none() {
            cluster.options.etcd = Some(Etcd::start(&[]));
        }
        if cluster.options.is_blank {
            return cluster;
        }
        let (data, run) = (cluster.path("data"), cluster.path("run"));
        let name = cluster.instance.clone();
        let folders = ["--data-dir", data.to_str().unwrap(), "--run-dir", run.to_str().unwrap()];
        if let Some(token) = cluster.options.joins.clone() {
            // The name of its namespace, as a machine's is told apart from others.
            let args = [&["join", &token, "--host", &name, "--instance", &name], &folders[..]].concat();
            let _ = cluster.slipway(&args).ok();
            if !cluster.options.is_bare {
                cluster.load_stack();
            }
            return cluster;
        }
        let mut args = vec!["init", "--host", "host1", "--instance", &name, "--subnet", "100.100.0.0/24"];
        args.extend(folders);
        if cluster.options.is_open {
            args.extend(["--port", "7400"]);
        }
        if cluster.options.without_encryption {
            args.extend(["--encryption", "off"]);
        }
        let url = cluster.etcd().map(|etcd| etcd.url(&name));
        args.extend(url.iter().flat_map(|url| ["--store", url]));
        let _ = cluster.slipway(&args).ok();
        cluster.load_stack();
        cluster
    }

    /// Its store, if that is external.
    #[must_use]
    pub fn etcd(&self) -> Option<&Arc<Etcd>> {
        self.options.etcd.as_ref()
    }

    /// A path in the cluster's folder.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The size of its own disk, if it has one.
    pub(crate) fn disk_bytes(&self) -> Option<u64> {
        self.options.disk_bytes
    }

    /// The options of a new host that is equipped like this one.
    pub(crate) fn equipment(&self) -> Options {
        Options { disk_bytes: self.options.disk_bytes, layers: self.options.layers, ..Options::default() }
    }

    /// Where its data are to be seen from here.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.disk.as_ref().map_or_else(|| self.path("data"), Device::root)
    }

    /// The path of its configuration, below `data` if that is a disk which loses unsynced writes.
    fn config(&self, data: &Path) -> PathBuf {
        if self.disk.as_ref().is_some_and(Device::loses_writes) {
            data.join("host.json")
        } else {
            self.path("host.json")
        }
    }

    /// New pid and mount namespaces, as after switching the power on.
    fn power_on(&mut self) {
        // Not `ip netns exec`: it covers /sys, and the control groups with it.
        let net = format!("--net=/run/netns/{}", self.net.name);
        let mut command = Command::new("nsenter");
        if let Some(disk) = &self.disk {
            command.arg(disk.namespace());
        }
        command
            .args([&net, "unshare", "--mount", "--pid", "--fork", "--mount-proc"])
            .arg("--kill-child=SIGKILL")
            // Like systemd, it makes all mounts shared and reaps orphans.
            .args(["bash", "-c", "mount --make-rshared / && printf .; while :; do sleep 100000 & wait $!; done"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // Its last word, that it has been killed, is no news.
            .stderr(Stdio::null());
        let mut first = command.spawn().unwrap();
        // It says when the namespaces are there.
        hear(&mut first);
        self.first = Some(first);
        if let Some(mb) = self.options.memory_mb {
            let (file, kib) = (self.path("meminfo"), mb * 1_000_000 / 1_024);
            std::fs::write(&file, format!("MemTotal: {kib} kB\nMemAvailable: {kib} kB\n")).unwrap();
            let _ = self.inside("mount", &["--bind", file.to_str().unwrap(), "/proc/meminfo"]).ok();
        }
    }

    /// The number, on this machine, of the first process in the cluster's pid namespace. None once all its processes have ended.
    fn first_pid(&self) -> Option<i32> {
        // `nsenter` becomes `unshare`, whose only child is the first process.
        only_child(self.first.as_ref()?.id())
    }

    /// A command that runs inside, with the cluster's home and configuration.
    #[must_use]
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        let home = self.path("home");
        let known_hosts = self.path("home/.ssh/known_hosts");
        let key = self.path("home/.ssh/id_ed25519");
        // `nsenter` rejects the word, so a command fails while the power is off.
        let target = self.first_pid().map_or_else(|| "powered-off".to_owned(), |pid| pid.to_string());
        command
            .args(["--target", &target, "--mount", "--pid", "--net", "--wd=."])
            .arg("--")
            .arg(program)
            .env("HOME", &home)
            .env("SLIPWAY_CONFIG", self.config(&self.path("data")))
            .env("NO_COLOR", "1")
            // A test host must neither see this machine's need of a reboot, nor reboot it.
            .env("SLIPWAY_REBOOT_FILE", self.path(REBOOT_REQUIRED))
            .env("SLIPWAY_REBOOT_COMMAND", format!("touch {}", self.path(REBOOT_REQUESTED).display()))
            // A file of its own: git puts a new one in its place when it writes, and root's would take that of a device.
            .env("GIT_CONFIG_GLOBAL", self.path("home/.gitconfig"))
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env(
                "GIT_SSH_COMMAND",
                format!(
                    "ssh -F none -i {} -o IdentitiesOnly=yes -o UserKnownHostsFile={} -o StrictHostKeyChecking=yes",
                    key.display(),
                    known_hosts.display()
                ),
            )
            .env_remove("SLIPWAY_APP");
        command
    }

    /// Run a program inside.
    pub fn inside(&self, program: &str, args: &[&str]) -> Output {
        shell::run(self.command(Path::new(program)).args(args))
    }

    /// Run a program inside until what is given back is dropped.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn hold(&self, words: &[&str]) -> Held {
        // It is the child of a child: only somebody inside can end it.
        const HOLD: &str = r#""$@" & read -r _; kill -9 $!; wait $!"#;
        let mut command = self.command(Path::new("bash"));
        command.args(["-c", HOLD, "bash"]).args(words).stdin(Stdio::piped());
        Held(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    /// The binary that is installed on this host.
    #[must_use]
    pub fn binary(&self) -> PathBuf {
        self.options.earlier_release.clone().unwrap_or_else(shell::binary)
    }

    /// Restart the daemon with the binary under test. Jobs keep running.
    ///
    /// # Panics
    /// If it does not come up.
    pub fn upgrade(&mut self) {
        self.kill_daemon();
        self.options.earlier_release = None;
        self.boot();
        let _ = self.slipway(&["host", "start", "--wait"]).ok();
    }

    /// Run the command line inside.
    pub fn slipway(&self, args: &[&str]) -> Output {
        shell::run(self.command(&self.binary()).args(args))
    }

    /// Run the command line and read its JSON.
    ///
    /// # Panics
    /// If it fails or prints none.
    #[must_use]
    pub fn json(&self, args: &[&str]) -> serde_json::Value {
        let text = self.slipway(&[args, &["--json"]].concat()).ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{args:?} printed no JSON: {error}\n{text}"))
    }

    /// Start the daemon, and nothing else: what a host does after its power came back.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn boot(&mut self) {
        self.boot_at(0);
    }

    /// As [`Cluster::boot`], with a clock that is wrong by so many seconds.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn boot_at(&mut self, clock_off: i64) {
        let log = File::options().create(true).append(true).open(self.path("host.log")).unwrap();
        let mut command = self.command(&self.binary());
        command.envs(self.options.env.iter().copied());
        command.arg("host").stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        if clock_off != 0 {
            command.env("SLIPWAY_TEST_CLOCK_OFF", clock_off.to_string());
        }
        if let Some(mut old) = self.daemon.replace(command.spawn().unwrap()) {
            let _ = old.wait();
        }
        // Until then, `host start` would start a daemon of its own, without these variables and this log.
        let daemon = self.daemon.as_mut().unwrap();
        testkit::wait_until("the daemon's lock or its end", Duration::from_mins(2), || {
            (child_has_lock(daemon.id()) || daemon.try_wait().unwrap().is_some()).then_some(())
        });
    }

    /// What started the daemon stands still when the daemon does, and does not go on by itself.
    pub(crate) fn wake(&self) {
        if let Some(daemon) = &self.daemon {
            let pid = nix::unistd::Pid::from_raw(daemon.id().cast_signed());
            let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGCONT);
        }
    }

    /// The host's own `/proc`, while it has power.
    pub(crate) fn processes(&self) -> Option<PathBuf> {
        Some(format!("/proc/{}/root/proc", self.first_pid()?).into())
    }

    /// The daemon's process id inside, found without its help: it may be paused or cut off.
    pub(crate) fn daemon_pid(&self) -> Option<u32> {
        let is_daemon = |entry: &std::fs::DirEntry| {
            let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let words: Vec<&[u8]> = line.split(|byte| *byte == 0).filter(|word| !word.is_empty()).collect();
            matches!(words[..], [program, b"host"] | [program, b"--config", _, b"host"] if program.ends_with(b"slipway"))
        };
        let processes = std::fs::read_dir(self.processes()?).ok()?;
        // A child that it has just forked looks the same, and is younger.
        processes.flatten().filter(is_daemon).filter_map(|entry| entry.file_name().to_str()?.parse().ok()).min()
    }

    /// kill -9 of the daemon alone, without waiting for its end.
    ///
    /// # Panics
    /// If it was not running.
    pub fn strike_daemon(&self) {
        let status = self.json(&["host", "status"]);
        let pid = status["pid"].as_u64().unwrap().to_string();
        let _ = self.inside("kill", &["-9", &pid]).ok();
    }

    /// kill -9 of the daemon alone.
    ///
    /// # Panics
    /// If it was not running.
    pub fn kill_daemon(&mut self) {
        self.strike_daemon();
        let mut daemon = self.daemon.take().unwrap();
        let _ = daemon.wait();
    }

    /// Cut the power of these hosts at the same instant, and leave it off until [`Cluster::power_cut`] restores it.
    ///
    /// No disk is shut down before every process of every host has ended, so nothing is acknowledged that a disk has refused.
    /// Ending a process writes nothing back.
    ///
    /// # Panics
    /// If processes stay.
    pub fn cut_power(hosts: &[Cluster], journal: Journal) {
        let firsts: Vec<i32> = hosts.iter().filter_map(Cluster::first_pid).collect();
        for first in firsts {
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(first), nix::sys::signal::Signal::SIGKILL).unwrap();
        }
        for host in hosts {
            testkit::wait_until("the processes of a host to end", EXIT_TIMEOUT, || {
                host.wake();
                thaw(&Path::new("/sys/fs/cgroup/freezer").join(&host.instance));
                host.first_pid().is_none().then_some(())
            });
        }
        hosts.iter().filter_map(|host| host.disk.as_ref()).for_each(|disk| disk.shut_down(journal));
    }

    /// kill -9 of everything at once: daemon, shims, jobs. An ext4 disk of its own loses its unsynced writes. Then the power is on
    /// again, and nothing runs.
    ///
    /// # Panics
    /// If processes stay.
    pub fn power_cut(&mut self, after: AfterCut) {
        Cluster::cut_power(std::slice::from_ref(self), Journal::Lost);
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.wait();
        }
        let _ = self.first.take().unwrap().wait();
        self.disk.iter().for_each(Device::remount);
        if after == AfterCut::NothingButDisk {
            let name = &self.net.name;
            let _ = shell::sh("ip", &["-n", name, "link", "delete", &format!("{}0", self.instance)]);
            let _ = shell::sh("ip", &["netns", "exec", name, "nft", "flush", "ruleset"]);
            let _ = std::fs::remove_dir_all(self.path("run"));
            for entry in std::fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten() {
                let group = entry.path().join(&self.instance);
                let _ =
                    shell::sh("find", &[group.to_str().unwrap(), "-depth", "-type", "d", "-exec", "rmdir", "{}", "+"]);
            }
        }
        self.power_on();
        if self.path("resolv.conf").exists() {
            self.mount_resolv_conf();
        }
    }

    /// Have it need a reboot, as after an update of its kernel.
    ///
    /// # Panics
    /// If it is not running.
    pub fn require_reboot(&self) {
        std::fs::write(self.path(REBOOT_REQUIRED), "").unwrap();
    }

    /// Shut it down as systemd would, if its daemon has asked for a reboot. Returns whether it has; [`Cluster::boot`] must follow.
    ///
    /// # Panics
    /// If it does not stop.
    pub fn shut_down_if_requested(&mut self) -> bool {
        if !self.path(REBOOT_REQUESTED).exists() {
            return false;
        }
        let _ = self.slipway(&["host", "stop", "--drain"]).ok();
        self.disk.iter().for_each(Device::sync);
        self.power_cut(AfterCut::NothingButDisk);
        true
    }

    /// Give the host an `/etc/resolv.conf` of its own.
    ///
    /// # Panics
    /// If it cannot be mounted.
    pub fn set_resolv_conf(&self, text: &str) {
        let is_mounted = self.path("resolv.conf").exists();
        std::fs::write(self.path("resolv.conf"), text).unwrap();
        if !is_mounted {
            self.mount_resolv_conf();
        }
    }

    fn mount_resolv_conf(&self) {
        let _ = self.inside("mount", &["--bind", self.path("resolv.conf").to_str().unwrap(), "/etc/resolv.conf"]).ok();
    }

    /// What an app answers at `/`.
    ///
    /// # Errors
    /// What went wrong, for people.
    pub fn get(&self, app: &str) -> Result<Answer, String> {
        self.get_host(&format!("{app}.slipway.localhost"))
    }

    /// What a host name answers at `/`.
    ///
    /// # Errors
    /// What went wrong, for people.
    pub fn get_host(&self, host: &str) -> Result<Answer, String> {
        let limit = Duration::from_secs(10);
        let mut connection =
            Connection::open(&self.net, HTTP_PORT, limit).map_err(|error| format!("connect: {error}"))?;
        connection.get(host, "/").map_err(|error| format!("read: {error}"))
    }

    /// Wait until an app answers 200; how long that took.
    ///
    /// # Panics
    /// If it does not within `limit`.
    pub fn wait_answer(&self, app: &str, limit: Duration) -> Duration {
        let start = os::clock::now();
        let mut last = String::new();
        let done = testkit::wait_for(limit, || match self.get(app) {
            Ok(answer) if answer.status == 200 => Some(()),
            Ok(answer) => {
                last = format!("status {}: {}", answer.status, answer.body);
                None
            }
            Err(error) => {
                last = error;
                None
            }
        });
        if done.is_none() {
            self.show_logs();
            panic!("{app} does not answer after {limit:?}; the last try: {last}");
        }
        os::clock::now().since(start)
    }

    /// An address of a listener inside.
    #[must_use]
    pub fn address(&self, port: u16) -> SocketAddr {
        SocketAddr::from((self.net.address(), port))
    }

    /// Make a key, and let whoever has it push.
    ///
    /// # Panics
    /// If that is refused.
    pub fn make_key(&self) {
        let key = self.path("home/.ssh/id_ed25519");
        let args = ["-q", "-t", "ed25519", "-N", "", "-C", "testbed", "-f", key.to_str().unwrap()];
        let _ = shell::sh("ssh-keygen", &args).ok();
        let public = self.path("home/.ssh/id_ed25519.pub");
        let _ = self.slipway(&["key", "add", public.to_str().unwrap()]).ok();
    }

    /// Make a certificate for these hosts; gives its file and that of its key.
    #[must_use]
    pub fn certificate(&self, hosts: &[&str]) -> [String; 2] {
        let [chain, key] = ["pem", "key"].map(|kind| self.path(&format!("{}.{kind}", hosts[0])).display().to_string());
        let names = format!("subjectAltName=DNS:{}", hosts.join(",DNS:"));
        let new = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext basicConstraints=CA:FALSE".split(' ');
        let args: Vec<&str> = new.chain(["-addext", &names, "-out", &chain, "-keyout", &key]).collect();
        let _ = self.inside("openssl", &args).ok();
        [chain, key]
    }

    /// Make a token for one app, or for all.
    #[must_use]
    pub fn token(&self, role: &str, app: Option<&str>) -> String {
        let new = api::controller::NewToken {
            name: format!("t{:.8}", os::entropy::uuid()),
            role: role.parse().unwrap(),
            apps: app.map(str::to_owned).into_iter().collect(),
            expires_in_s: None,
            service: false,
        };
        self.controller().call(&api::controller::TOKEN_CREATE, &[], &new).unwrap().secret
    }

    /// Make a token with these arguments of `token create`. Returns the variables by which the command line uses it.
    ///
    /// # Panics
    /// If it is refused.
    #[must_use]
    pub fn login(&self, token: &[&str]) -> [(&'static str, String); 3] {
        let made = self.json(&[&["token", "create"], token].concat());
        let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
        [
            ("SLIPWAY_API_ADDRESS", text(&made["address"])),
            ("SLIPWAY_API_PIN", text(&made["pin"])),
            ("SLIPWAY_API_TOKEN", text(&made["token"]["secret"])),
        ]
    }

    /// The controller, as root.
    #[must_use]
    pub fn controller(&self) -> rpc::Client {
        rpc::Client::service(&self.path("run"), api::controller::SERVICE)
    }

    /// Stop in good order, and prove that nothing stays.
    ///
    /// # Panics
    /// If it fails.
    pub fn purge(&mut self) {
        self.save_missing_layers();
        // Somebody may have done so from inside.
        if self.config(&self.data()).exists() {
            let _ = self.slipway(&["host", "stop", "--purge", "--yes"]).ok();
        }
        self.purged = true;
    }

    /// The end of the daemon's log, for a test that failed.
    pub fn show_logs(&self) {
        let log = std::fs::read_to_string(self.path("host.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        for line in &lines[lines.len().saturating_sub(40)..] {
            say(line);
        }
        say(&self.slipway(&["host", "ps", "-A"]).to_string());
    }

    /// The environment of requests that are made by hand, for messages.
    #[must_use]
    pub fn describe(&self) -> BTreeMap<&'static str, String> {
        BTreeMap::from([("instance", self.instance.clone()), ("folder", self.dir.path().display().to_string())])
    }
}

/// A name that no host on this machine has, and its number among the hosts of this process.
fn free_instance() -> (String, u8) {
    loop {
        let serial = SERIAL.fetch_add(1, Ordering::SeqCst);
        // Interface names are short, and a long scenario makes many.
        let letter = |number| char::from(b'a' + number % 26);
        let more = if serial >= 26 { letter(serial / 26 - 1).to_string() } else { String::new() };
        let instance = format!("swt{}{}{more}", std::process::id() % 100_000, letter(serial));
        if !Path::new("/run/netns").join(&instance).exists() {
            return (instance, serial);
        }
    }
}

/// Wait for the first byte that a program says.
fn hear(child: &mut Child) {
    let mut ready = [0];
    child.stdout.as_mut().unwrap().read_exact(&mut ready).unwrap();
}

/// Thaw a control group of version 1 and those below it. A frozen process does not end even when it is killed.
fn thaw(group: &Path) {
    let Ok(entries) = std::fs::read_dir(group) else { return };
    let _ = std::fs::write(group.join("freezer.state"), "THAWED");
    entries.flatten().filter(|entry| entry.path().is_dir()).for_each(|entry| thaw(&entry.path()));
}

/// A program that ends with this.
#[derive(Debug)]
pub struct Held(Child);

impl Drop for Held {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            say(&format!("the cluster of a failed test: {:?}", self.describe()));
        } else {
            self.save_missing_layers();
        }
        // The last hosts of several have no quorum, and would wait a minute for it.
        let is_alone = !self.options.is_open && self.options.joins.is_none() && !self.options.is_blank;
        if !self.purged && self.first.is_some() && is_alone {
            let _ = self.slipway(&["host", "stop"]);
        }
        // The end of its input is the janitor's sign.
        drop(self.janitor.stdin.take());
        let _ = self.janitor.wait();
        for mut child in [self.first.take(), self.daemon.take()].into_iter().flatten() {
            let _ = child.wait();
        }
        drop(self.disk.take());
    }
}

/// A program that waits until we are gone, in whatever way, and then removes what is left of a cluster.
/// A test program that ends drops none of its statics, and one that aborts drops nothing at all.
pub(crate) fn janitor(net: &Net, dir: &Path, instance: &str) -> Child {
    let script = format!(
        "exec >/dev/null 2>&1\ntrap '' INT TERM HUP\nread -r _\n{}\
         for d in /sys/fs/cgroup/*/{instance} /sys/fs/cgroup/{instance}; do \
           for try in 1 2 3 4 5; do [ -d $d ] && find $d -depth -type d -exec rmdir {{}} +; done; done\n\
         umount -R -l {dir}/data\nrm -rf {dir}\n",
        net.removal(),
        dir = dir.display(),
    );
    Command::new("setsid").args(["bash", "-c", &script]).stdin(Stdio::piped()).spawn().unwrap()
}

fn only_child(parent: u32) -> Option<i32> {
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}

/// Whether the program that an `nsenter` runs has locked a file.
fn child_has_lock(nsenter: u32) -> bool {
    let descriptors = only_child(nsenter).and_then(|pid| std::fs::read_dir(format!("/proc/{pid}/fdinfo")).ok());
    let mut infos = descriptors.into_iter().flatten().flatten();
    infos.any(|info| std::fs::read_to_string(info.path()).is_ok_and(|text| text.contains("\nlock:")))
}
