//! The container runtime's command line, compared with crun, runc, and a C program that makes only the system calls that a
//! container needs (`floor.c`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use serde_json::{Value, json};
use testbed::shell;
use testkit::TempDir;

use crate::quantile;

/// How many containers are started at once, and how often.
const AT_ONCE: usize = 100;
const ROUNDS: usize = 5;

/// Podman's seccomp profile, from Debian's package golang-github-containers-common.
const PROFILE: &str = "/usr/share/containers/seccomp.json";

/// One that takes part.
enum Runner {
    /// The C program.
    Floor,
    /// An OCI runtime: its name, and how it is called.
    Oci(&'static str, Vec<String>),
}

struct Bench {
    dir: TempDir,
    floor: PathBuf,
    runners: Vec<Runner>,
}

/// What one container cost, in milliseconds.
#[derive(Clone, Copy)]
struct Cost {
    wall: f64,
    cpu: f64,
}

pub(crate) fn run(times: usize, with_crowd: bool) {
    let bench = Bench::new();
    for network in ["with a network namespace", "without"] {
        bench.configure(network == "without", &["/bin/true"]);
        bench.one_by_one(network, times);
    }
    if with_crowd {
        bench.configure(false, &["/bin/sleep", "600"]);
        bench.at_once();
    }
}

impl Runner {
    fn name(&self) -> &str {
        match self {
            Runner::Floor => "floor (C)",
            Runner::Oci(name, _) => name,
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        let _ = umount2(&self.dir.path().join("state"), MntFlags::MNT_DETACH);
    }
}

impl Bench {
    fn new() -> Bench {
        // Who starts a container has its first process when the starting command has ended.
        nix::sys::prctl::set_child_subreaper(true).unwrap();
        only_v1_groups();
        let dir = TempDir::new("bench-runtime");
        // Engines keep a runtime's state below /run, which is in memory.
        let state = dir.path().join("state");
        fs::create_dir(&state).unwrap();
        mount(Some("tmpfs"), &state, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        let (floor, source) = (dir.path().join("floor"), dir.path().join("floor.c"));
        fs::write(&source, include_str!("floor.c")).unwrap();
        let _ = shell::sh("gcc", &["-O2", "-static", "-o", floor.to_str().unwrap(), source.to_str().unwrap()]).ok();
        let root = dir.path().join("rootfs");
        for folder in ["bin", "dev", "proc", "sys", "tmp"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        fs::copy("/bin/busybox", root.join("bin/busybox")).expect("Debian's package busybox-static");
        for name in ["true", "sleep", "sh"] {
            std::os::unix::fs::symlink("busybox", root.join("bin").join(name)).unwrap();
        }
        let ours = vec![shell::binary().display().to_string(), "oci".to_owned()];
        let mut runners = vec![Runner::Floor, Runner::Oci("slipway", ours)];
        for peer in ["crun", "runc"] {
            match crate::version(peer, "--version") {
                Ok(version) => {
                    println!("{version}");
                    runners.push(Runner::Oci(peer, vec![peer.to_owned()]));
                }
                Err(error) => eprintln!("{error}, and takes no part"),
            }
        }
        Bench { dir, floor, runners }
    }

    /// Writes the configuration that all runtimes share: the output of `spec`, with limits and a seccomp profile.
    fn configure(&self, shares_network: bool, args: &[&str]) {
        let bundle = self.dir.path().to_str().unwrap();
        let file = self.dir.path().join("config.json");
        let _ = fs::remove_file(&file);
        let _ = shell::run(Command::new(shell::binary()).args(["oci", "spec", "--bundle", bundle])).ok();
        let mut config: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        config["process"]["args"] = json!(args);
        config["process"]["terminal"] = json!(false);
        config["linux"]["seccomp"] = seccomp();
        let resources = &mut config["linux"]["resources"];
        resources["memory"] = json!({ "limit": 256 << 20 });
        resources["cpu"] = json!({ "quota": 200_000, "period": 100_000 });
        resources["pids"] = json!({ "limit": 2_048 });
        config["linux"]["cgroupsPath"] = json!("/@ID");
        if shares_network {
            config["linux"]["namespaces"].as_array_mut().unwrap().retain(|space| space["type"] != "network");
        }
        config["root"]["path"] = json!(self.dir.path().join("rootfs"));
        fs::write(file, config.to_string()).unwrap();
    }

    /// Writes the bundle of one container, which names its control group.
    fn prepare(&self, id: &str) {
        let config = fs::read_to_string(self.dir.path().join("config.json")).unwrap().replace("@ID", id);
        fs::create_dir_all(self.dir.path().join(id)).unwrap();
        fs::write(self.dir.path().join(id).join("config.json"), config).unwrap();
    }

    fn command(&self, runner: &[String], verb: &[&str], id: &str) -> Command {
        let mut command = Command::new(&runner[0]);
        let name = Path::new(&runner[0]).file_name().unwrap_or_default();
        command.args(&runner[1..]).arg("--root").arg(self.dir.path().join("state").join(name));
        command.args(verb).arg(id).current_dir(self.dir.path().join(id));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// From nothing to running; gives the first process.
    fn start(&self, runner: &[String], id: &str) -> Pid {
        let pid = self.dir.path().join(format!("{id}.pid"));
        let create = self.command(runner, &["create", "--pid-file", pid.to_str().unwrap()], id).status().unwrap();
        assert!(create.success(), "{runner:?} create");
        assert!(self.command(runner, &["start"], id).status().unwrap().success(), "{runner:?} start");
        let text = fs::read_to_string(&pid).unwrap();
        Pid::from_raw(text.trim().parse().unwrap())
    }

    fn once(&self, runner: &Runner, id: &str, shares_network: bool) -> Cost {
        self.prepare(id);
        let (before, start) = (cpu_ms(), os::clock::now());
        match runner {
            Runner::Floor => {
                let mut command = Command::new(&self.floor);
                command.arg("run").arg(self.dir.path().join("rootfs")).arg(id);
                assert!(command.args((!shares_network).then_some("net")).status().unwrap().success());
            }
            Runner::Oci(_, runner) => {
                let _ = waitpid(self.start(runner, id), None).unwrap();
                assert!(self.command(runner, &["delete"], id).status().unwrap().success(), "{runner:?} delete");
            }
        }
        Cost { wall: ms(os::clock::now().since(start)), cpu: cpu_ms() - before }
    }

    fn one_by_one(&self, network: &str, times: usize) {
        let mut costs: Vec<Vec<Cost>> = self.runners.iter().map(|_| Vec::new()).collect();
        for round in 0..times {
            for (at, runner) in self.runners.iter().enumerate() {
                let id = format!("bench-{}-{round}-{at}", std::process::id());
                costs[at].push(self.once(runner, &id, network == "without"));
            }
        }
        let peer = self.runners.iter().position(|runner| runner.name() == "crun");
        println!("\n{times} containers each, {network}; ratios are medians of pairs\n");
        println!(
            "| | wall ms: median | p99 | CPU ms: median | wall / crun | CPU / crun | wall / floor | peak RSS MB |"
        );
        println!("|---|---|---|---|---|---|---|---|");
        for (at, runner) in self.runners.iter().enumerate() {
            let all = |what: fn(&Cost) -> f64| costs[at].iter().map(what).collect::<Vec<f64>>();
            let ratio = |to: Option<usize>, what: fn(&Cost) -> f64| {
                let pairs = to.map(|to| costs[at].iter().zip(&costs[to]).map(|(one, two)| what(one) / what(two)));
                pairs.map_or("-".to_owned(), |pairs| format!("{:.2}", quantile(&pairs.collect::<Vec<f64>>(), 0.5)))
            };
            println!(
                "| {} | {:.1} | {:.1} | {:.1} | {} | {} | {} | {} |",
                runner.name(),
                quantile(&all(|cost| cost.wall), 0.5),
                quantile(&all(|cost| cost.wall), 0.99),
                quantile(&all(|cost| cost.cpu), 0.5),
                ratio(peer, |cost| cost.wall),
                ratio(peer, |cost| cost.cpu),
                ratio(Some(0), |cost| cost.wall),
                self.peak_rss(runner)
            );
        }
    }

    /// Of the command that creates.
    fn peak_rss(&self, runner: &Runner) -> String {
        let Runner::Oci(_, runner) = runner else { return "-".to_owned() };
        let id = format!("bench-{}-rss", std::process::id());
        self.prepare(&id);
        let pid = self.dir.path().join("rss.pid");
        let create = self.command(runner, &["create", "--pid-file", pid.to_str().unwrap()], &id);
        // A container that was created holds the output of its creator open: it goes to a file.
        let out = self.dir.path().join("rss.out");
        let mut measured = Command::new(&self.floor);
        measured.arg("rss").arg(create.get_program()).args(create.get_args()).current_dir(self.dir.path().join(&id));
        measured.stdin(Stdio::null()).stdout(fs::File::create(&out).unwrap());
        assert!(measured.status().unwrap().success());
        assert!(self.command(runner, &["delete", "--force"], &id).status().unwrap().success());
        // It was ended by that, and is ours to reap.
        let _ = waitpid(Pid::from_raw(fs::read_to_string(&pid).unwrap().trim().parse().unwrap()), None);
        let kilobytes: f64 = fs::read_to_string(&out).unwrap().trim().parse().unwrap();
        format!("{:.1}", kilobytes / 1_000.0)
    }

    fn at_once(&self) {
        println!("\n{AT_ONCE} containers at once: seconds until all run, {ROUNDS} rounds\n");
        println!("| | each round | median / crun |\n|---|---|---|");
        let runners: Vec<(&str, &Vec<String>)> = self
            .runners
            .iter()
            .filter_map(|runner| match runner {
                Runner::Floor => None,
                Runner::Oci(name, runner) => Some((*name, runner)),
            })
            .collect();
        let mut times: Vec<Vec<f64>> = runners.iter().map(|_| Vec::new()).collect();
        for round in 0..ROUNDS {
            for (at, (_, runner)) in runners.iter().enumerate() {
                let ids: Vec<String> =
                    (0..AT_ONCE).map(|nth| format!("bench-{}-{round}-{at}-{nth}", std::process::id())).collect();
                ids.iter().for_each(|id| self.prepare(id));
                let start = os::clock::now();
                std::thread::scope(|scope| {
                    for id in &ids {
                        scope.spawn(|| self.start(runner, id));
                    }
                });
                times[at].push(os::clock::now().since(start).as_secs_f64());
                for id in &ids {
                    assert!(self.command(runner, &["delete", "--force"], id).status().unwrap().success());
                    let pid = fs::read_to_string(self.dir.path().join(format!("{id}.pid"))).unwrap();
                    let _ = waitpid(Pid::from_raw(pid.trim().parse().unwrap()), None);
                }
            }
        }
        let peer = runners.iter().position(|(name, _)| *name == "crun");
        for (at, (name, _)) in runners.iter().enumerate() {
            let rounds: Vec<String> = times[at].iter().map(|time| format!("{time:.2}")).collect();
            let ratio = peer.map_or("-".to_owned(), |peer| {
                format!("{:.2}", quantile(&times[at], 0.5) / quantile(&times[peer], 0.5))
            });
            println!("| {name} | {} | {ratio} |", rounds.join(" "));
        }
    }
}

/// The profile as Podman passes it to a runtime: the rules for this architecture, and for a container without special capabilities.
fn seccomp() -> Value {
    let profile: Value = serde_json::from_slice(&fs::read(PROFILE).expect(PROFILE)).unwrap();
    let (name, architectures) = if cfg!(target_arch = "x86_64") {
        ("amd64", ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"].as_slice())
    } else {
        ("arm64", ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"].as_slice())
    };
    let applies = |rule: &&Value| {
        let includes = &rule["includes"];
        includes["caps"].is_null() && includes["arches"].as_array().is_none_or(|names| names.contains(&json!(name)))
    };
    let fields = |rule: &Value| {
        let present = ["names", "action", "args", "errnoRet"].into_iter().filter(|field| !rule[field].is_null());
        Value::from_iter(present.map(|field| (field, rule[field].clone())))
    };
    json!({
        "defaultAction": profile["defaultAction"],
        "defaultErrnoRet": profile["defaultErrnoRet"],
        "architectures": architectures,
        "syscalls": Value::from_iter(profile["syscalls"].as_array().unwrap().iter().filter(applies).map(fields)),
    })
}

/// Debian 12's crun refuses a machine with both kinds of control groups. In a mount namespace of our own there is one.
fn only_v1_groups() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
    let unified = Path::new("/sys/fs/cgroup/unified");
    if unified.join("cgroup.procs").exists() {
        umount2(unified, MntFlags::MNT_DETACH).unwrap();
    }
}

/// CPU time of all children that were waited for.
fn cpu_ms() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).unwrap();
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    ms(Duration::from_micros(micros.unsigned_abs()))
}

fn ms(span: Duration) -> f64 {
    span.as_secs_f64() * 1_000.0
}
