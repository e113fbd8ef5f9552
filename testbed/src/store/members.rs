//! The members of one store: real processes, each with its own network namespace and directory.

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testkit::TempDir;

use super::lan::Lan;
use crate::shell::{self, sh};

const CLIENT_PORT: u16 = 2379;
/// Where members listen for each other.
pub const PEER_PORT: u16 = 2380;

/// A disk that can be filled: a few log segments and snapshots fit.
const DISK_BYTES: u64 = 512 << 20;

/// How long a member may take to end in good order.
const END_MAX: Duration = Duration::from_secs(15);

static SERIAL: AtomicU8 = AtomicU8::new(0);

/// Whose store it is. The other one shows that the test bed itself is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maker {
    /// Ours.
    Slipway,
    /// Debian's etcd.
    Etcd,
    /// The same, and linearizable reads are asked for as if any state would do. Whoever finds nothing wrong with that is blind.
    CarelessEtcd,
}

/// One member, or a place where none is.
#[derive(Debug)]
pub struct Member {
    /// Its name; no two members ever have the same. None while the place is free.
    pub name: Option<String>,
    /// The members it was first started with, as its command line has them.
    founders: String,
    /// Whether it joined a cluster that was there.
    joined: bool,
    child: Option<Child>,
    /// Seconds that its monotonic clock and its time since boot are ahead.
    pub ahead: u64,
}

/// All places. Dropping it ends every process and removes every trace.
#[derive(Debug)]
pub struct Members {
    /// Whose store it is.
    pub maker: Maker,
    /// Its network.
    pub lan: Arc<Lan>,
    /// One for each place.
    pub list: Vec<Member>,
    dir: TempDir,
    janitor: Child,
    /// How many names were given.
    names: usize,
}

impl Members {
    /// Start `count` members, with a free place beside them. If disks are to be filled, every other place has a small one of its
    /// own; the rest share this machine's.
    ///
    /// # Panics
    /// If the machine does not let us.
    #[must_use]
    pub fn start(maker: Maker, count: usize, small_disks: bool) -> Members {
        let serial = char::from(b'a' + SERIAL.fetch_add(1, Ordering::SeqCst) % 26);
        let name = format!("swts{}{serial}", std::process::id() % 100_000);
        let dir = TempDir::new("swts");
        let lan = Arc::new(Lan::new(&name, count + 1));
        // First who cleans up, then what there is to clean.
        let janitor = janitor(&lan, dir.path());
        lan.build();
        let free = |_| Member { name: None, founders: String::new(), joined: false, child: None, ahead: 0 };
        let list = (0..=count).map(free).collect();
        let mut members = Members { maker, lan, list, dir, janitor, names: 0 };
        for place in 0..=count {
            let path = members.path(place);
            std::fs::create_dir_all(&path).unwrap();
            if small_disks && place % 2 == 0 {
                let size = format!("size={DISK_BYTES}");
                let _ = sh("mount", &["-t", "tmpfs", "-o", &size, "none", path.to_str().unwrap()]).ok();
            }
        }
        for place in 0..count {
            members.christen(place);
        }
        let founders = members.founders();
        for place in 0..count {
            members.list[place].founders.clone_from(&founders);
            members.boot(place);
        }
        members
    }

    fn christen(&mut self, place: usize) {
        self.names += 1;
        self.list[place].name = Some(format!("n{}", self.names));
    }

    /// Everybody there is now, as a command line names them.
    fn founders(&self) -> String {
        let scheme = if self.maker != Maker::Slipway { "http://" } else { "" };
        let named = self.list.iter().enumerate().filter_map(|(place, member)| Some((place, member.name.as_ref()?)));
        let words = named.map(|(place, name)| format!("{name}={scheme}{}:{PEER_PORT}", Lan::address(place)));
        words.collect::<Vec<_>>().join(",")
    }

    /// The places with a member.
    #[must_use]
    pub fn places(&self) -> Vec<usize> {
        (0..self.list.len()).filter(|place| self.list[*place].name.is_some()).collect()
    }

    /// The place without one.
    #[must_use]
    pub fn free_place(&self) -> Option<usize> {
        self.list.iter().position(|member| member.name.is_none())
    }

    /// Where clients reach a place.
    #[must_use]
    pub fn address(place: usize) -> SocketAddr {
        SocketAddr::from((Lan::address(place), CLIENT_PORT))
    }

    /// Where members reach a place.
    #[must_use]
    pub fn peer_url(place: usize) -> String {
        format!("http://{}:{PEER_PORT}", Lan::address(place))
    }

    /// Everything of a place.
    #[must_use]
    pub fn path(&self, place: usize) -> PathBuf {
        self.dir.path().join(format!("place{place}"))
    }

    /// The folder of its member.
    #[must_use]
    pub fn data_dir(&self, place: usize) -> PathBuf {
        self.path(place).join("store")
    }

    /// The folder of all members and their logs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Start a member, with the same command line each time.
    ///
    /// # Panics
    /// If the program is not there.
    pub fn boot(&mut self, place: usize) {
        let member = &self.list[place];
        assert!(member.child.is_none(), "{:?} runs", member.name);
        let name = member.name.clone().expect("a place with a member");
        let log = File::options().create(true).append(true).open(self.dir.path().join(format!("{name}.log"))).unwrap();
        let mut command = self.lan.command(place);
        if member.ahead > 0 {
            let ahead = member.ahead.to_string();
            command.args(["unshare", "--time", "--monotonic", &ahead, "--boottime", &ahead, "--"]);
        }
        let client = format!("http://{}", Members::address(place));
        let data_dir = self.data_dir(place);
        match self.maker {
            Maker::Slipway => {
                let peer = format!("{}:{PEER_PORT}", Lan::address(place));
                command.arg(shell::binary()).args(["store", "--listen-client", &client, "--listen-peer", &peer]);
                command.arg("--insecure");
            }
            Maker::Etcd | Maker::CarelessEtcd => {
                let peer = Members::peer_url(place);
                let state = if member.joined { "existing" } else { "new" };
                command.args(["etcd", "--logger", "zap", "--log-level", "warn", "--initial-cluster-state", state]);
                command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
                command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            }
        }
        command.args(["--name", &name, "--initial-cluster", &member.founders]).arg("--data-dir").arg(data_dir);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.list[place].child = Some(command.spawn().unwrap());
    }

    /// Put a new member, with a new name, into a free place. Others must know of it first if they are etcd's.
    ///
    /// # Panics
    /// If the old member's folder cannot be removed.
    pub fn join(&mut self, place: usize) {
        self.clear(place);
        self.christen(place);
        self.list[place].founders = self.founders();
        self.list[place].joined = true;
        self.list[place].ahead = 0;
        self.boot(place);
    }

    /// Remove the folder of a member that does not run.
    ///
    /// # Panics
    /// If it runs or the folder stays.
    pub fn clear(&mut self, place: usize) {
        assert!(self.list[place].child.is_none(), "a member without a folder cannot run");
        let path = self.data_dir(place);
        if path.exists() {
            std::fs::remove_dir_all(path).unwrap();
        }
    }

    /// Whether a member's process is there.
    #[must_use]
    pub fn runs(&self, place: usize) -> bool {
        self.list[place].child.is_some()
    }

    /// Send a signal to a member that runs.
    pub fn signal(&self, place: usize, signal: Signal) {
        if let Some(child) = &self.list[place].child {
            let pid = Pid::from_raw(i32::try_from(child.id()).expect("a pid"));
            // It may have ended by itself; who waits for it will say so.
            let _ = kill(pid, signal);
        }
    }

    /// kill -9, and wait for the end.
    ///
    /// # Panics
    /// Never: a process of ours can be waited for.
    pub fn kill(&mut self, place: usize) {
        self.signal(place, Signal::SIGKILL);
        if let Some(mut child) = self.list[place].child.take() {
            let _ = child.wait().unwrap();
        }
    }

    /// Ask a member to end. How it ended; none if it had to be killed.
    pub fn end(&mut self, place: usize) -> Option<ExitStatus> {
        self.signal(place, Signal::SIGTERM);
        let child = self.list[place].child.as_mut()?;
        let status = testkit::wait_for(END_MAX, || child.try_wait().ok().flatten());
        self.kill(place);
        status
    }

    /// Members that ended by themselves, with how.
    pub fn fallen(&mut self) -> Vec<(usize, String)> {
        let mut fallen = Vec::new();
        for (place, member) in self.list.iter_mut().enumerate() {
            if let Some(status) = member.child.as_mut().and_then(|child| child.try_wait().ok().flatten()) {
                member.child = None;
                let how = status.signal().map_or_else(|| status.to_string(), |signal| format!("signal {signal}"));
                fallen.push((place, how));
            }
        }
        fallen
    }

    /// Keep everything on disk for whoever looks for the reason. Where it is.
    ///
    /// # Panics
    /// If it cannot be copied.
    #[must_use]
    pub fn keep(&mut self, name: &str) -> PathBuf {
        for place in 0..self.list.len() {
            self.kill(place);
        }
        let kept = std::env::temp_dir().join(name);
        let _ = std::fs::remove_dir_all(&kept);
        let _ = sh("cp", &["-a", "--sparse=always", self.dir.path().to_str().unwrap(), kept.to_str().unwrap()]).ok();
        kept
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for place in 0..self.list.len() {
            self.kill(place);
        }
        // The end of its input is the janitor's sign.
        drop(self.janitor.stdin.take());
        let _ = self.janitor.wait();
    }
}

/// A program that waits until we are gone, in whatever way, and then removes processes, namespaces, mounts and folders.
fn janitor(lan: &Lan, dir: &Path) -> Child {
    let dir = dir.display();
    let script = format!(
        "exec >/dev/null 2>&1\ntrap '' INT TERM HUP\nprintf . >&3\nexec 3>&-\nread -r _\n{}\
         for d in {dir}/place*; do mountpoint -q $d && umount -l $d; done\nrm -rf {dir}\n",
        lan.removal(),
    );
    // It says when it no longer can be interrupted: from then on nothing stays behind.
    let mut command = Command::new("setsid");
    command.args(["bash", "-c", &format!("exec 3>&1\n{script}")]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut janitor = command.spawn().unwrap();
    let mut ready = [0];
    janitor.stdout.as_mut().unwrap().read_exact(&mut ready).unwrap();
    janitor
}
