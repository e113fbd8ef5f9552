//! The compared stores: clusters of three members, and the kernel's statistics of their processes.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::Pid;
use serde_json::Value;
use testbed::shell;
use testkit::TempDir;

use super::http::Client;
use super::requests::range_body;

pub(crate) const MEMBERS: usize = 3;
/// What the names of our folders begin with; the process id follows.
const DIR: &str = "bench-store";
/// etcd needs 20 s for a million keys.
const SERVES_WITHIN: Duration = Duration::from_secs(180);
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// A question that a member lost, having no leader yet, is asked again after this long.
const ASKED_AGAIN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contestant {
    Ours,
    Etcd,
}

impl Contestant {
    pub(crate) const ALL: [Contestant; 2] = [Contestant::Ours, Contestant::Etcd];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Contestant::Ours => "ours",
            Contestant::Etcd => "etcd",
        }
    }
}

struct Member {
    name: String,
    client: SocketAddr,
    peer: SocketAddr,
    data: PathBuf,
    child: Option<Child>,
}

/// Three members on one machine and disk. Dropping it ends them and removes what they wrote.
pub(crate) struct Cluster {
    who: Contestant,
    members: Vec<Member>,
    dir: TempDir,
}

impl Cluster {
    /// An empty one that serves.
    pub(crate) fn start(who: Contestant) -> Result<Cluster> {
        // What the last one left to be written would slow this one's fsync down.
        nix::unistd::sync();
        let dir = TempDir::new(DIR);
        let kind = statfs(dir.path())?.filesystem_type();
        ensure!(kind != TMPFS_MAGIC, "{} lies in memory, where fsync costs nothing: set TMPDIR", dir.path().display());
        let addresses = Vec::from_iter((0..MEMBERS * 2).map(|_| testkit::unused_address()));
        let members = addresses
            .chunks(2)
            .zip(1..)
            .map(|(pair, nth)| {
                let name = format!("n{nth}");
                let data = dir.path().join(&name);
                Member { name, client: pair[0], peer: pair[1], data, child: None }
            })
            .collect();
        let mut cluster = Cluster { who, members, dir };
        for at in 0..MEMBERS {
            cluster.launch(at)?;
        }
        cluster.wait_until_serving()?;
        Ok(cluster)
    }

    /// Start a member that does not run, on the data it has.
    pub(crate) fn launch(&mut self, at: usize) -> Result<()> {
        let member = &self.members[at];
        assert!(member.child.is_none(), "{} runs already", member.name);
        let log = File::options().create(true).append(true).open(self.log(at))?;
        let mut command = Command::new("setpriv");
        // Nothing of ours runs when this process is killed.
        command.args(["--pdeathsig", "KILL"]);
        // Trades etcd's memory for CPU time.
        command.env("GOGC", "400");
        match self.who {
            Contestant::Ours => self.ours(member, &mut command),
            Contestant::Etcd => self.etcd(member, &mut command),
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("start {command:?}"))?;
        self.members[at].child = Some(child);
        Ok(())
    }

    fn initial_cluster(&self, scheme: &str) -> String {
        let peers = self.members.iter().map(|member| format!("{}={scheme}{}", member.name, member.peer));
        peers.collect::<Vec<_>>().join(",")
    }

    fn ours(&self, member: &Member, command: &mut Command) {
        command.arg(shell::binary()).args(["store", "--name", &member.name, "--insecure", "--data-dir"]);
        command.arg(&member.data).args(["--listen-client", &format!("http://{}", member.client)]);
        command.args(["--listen-peer", &member.peer.to_string()]);
        command.args(["--initial-cluster", &self.initial_cluster("")]);
    }

    fn etcd(&self, member: &Member, command: &mut Command) {
        let (client, peer) = (format!("http://{}", member.client), format!("http://{}", member.peer));
        command.args(["etcd", "--name", &member.name, "--data-dir"]).arg(&member.data);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &self.initial_cluster("http://")]);
        // It warns of every slow request, which would make it slower still.
        command.args(["--logger", "zap", "--log-outputs", "stderr", "--log-level", "error"]);
    }

    fn log(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", self.members[at].name))
    }

    /// Wait until every member answers a linearizable read.
    pub(crate) fn wait_until_serving(&mut self) -> Result<()> {
        for at in 0..MEMBERS {
            let mut client = Client::new(self.members[at].client, ASKED_AGAIN);
            let mut failure = None;
            let serves = os::clock::wait_for(SERVES_WITHIN, || {
                let has_ended =
                    self.members[at].child.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)));
                if has_ended {
                    return Some(false);
                }
                client.post("/v3/kv/range", &range_body(0)).map_err(|error| failure = Some(error)).ok().map(|_| true)
            });
            if serves != Some(true) {
                let log = fs::read_to_string(self.log(at)).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(5).collect();
                anyhow::bail!("a member of {} does not serve: {failure:?}; its log ends {tail:#?}", self.who.name());
            }
        }
        Ok(())
    }

    /// The member that leads, once there is one.
    pub(crate) fn leader(&self) -> Result<usize> {
        let leads = |member: &Member| {
            let mut client = Client::new(member.client, Duration::from_secs(1));
            let status: Value = serde_json::from_str(&client.post("/v3/maintenance/status", "{}").ok()?).ok()?;
            let leader = status["leader"].as_str()?;
            Some(leader != "0" && status["header"]["member_id"] == leader)
        };
        let find = || self.members.iter().position(|member| leads(member) == Some(true));
        os::clock::wait_for(Duration::from_secs(30), find).context("no member says that it leads")
    }

    pub(crate) fn client_address(&self, at: usize) -> SocketAddr {
        self.members[at].client
    }

    pub(crate) fn signal(&self, at: usize, signal: Signal) -> Result<()> {
        let child = self.members[at].child.as_ref().context("the member does not run")?;
        kill(pid(child), signal).context("signal a member")
    }

    /// Wait for the end of a member that was told to end, and make sure of it.
    pub(crate) fn reap(&mut self, at: usize) -> Result<()> {
        let Some(mut child) = self.members[at].child.take() else { return Ok(()) };
        let ended = os::clock::wait_for(ENDS_WITHIN, || child.try_wait().transpose());
        if ended.is_none() {
            child.kill()?;
        }
        child.wait().map(drop).context("wait for a member")
    }

    /// CPU time of all members since they were started.
    pub(crate) fn cpu(&self) -> Duration {
        self.pids().map(cpu).sum()
    }

    /// Resident memory of the member that has most, in megabytes.
    pub(crate) fn rss_mb(&self) -> f64 {
        self.pids().map(rss_mb).fold(0.0, f64::max)
    }

    fn pids(&self) -> impl Iterator<Item = Pid> {
        self.members.iter().filter_map(|member| member.child.as_ref()).map(pid)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.members.iter_mut().filter_map(|member| member.child.as_mut()) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Remove the gigabytes of runs that were killed. Their members died with them.
pub(crate) fn remove_leftovers() {
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(DIR)?.strip_prefix('-')?.split('-').next());
        if pid.is_some_and(|pid| pid.parse::<u32>().is_ok() && !Path::new("/proc").join(pid).exists()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(i32::try_from(child.id()).expect("the kernel's process ids are positive"))
}

/// User and system time. `stat` counts ended threads but in ticks of 10 ms, `schedstat` nanoseconds but only of threads that
/// live: neither says too much, so the larger is nearer.
fn cpu(pid: Pid) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name, in brackets, may hold blanks. Fields 14 and 15 are the 12th and 13th after it.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks: u64 = after_name.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let nanos = tasks.filter_map(|task| {
        let text = fs::read_to_string(task.path().join("schedstat")).ok()?;
        text.split_whitespace().next()?.parse::<u64>().ok()
    });
    Duration::from_millis(ticks * 10).max(Duration::from_nanos(nanos.sum()))
}

fn rss_mb(pid: Pid) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<f64>().unwrap_or(f64::NAN) * 1_024.0 / 1e6
}
