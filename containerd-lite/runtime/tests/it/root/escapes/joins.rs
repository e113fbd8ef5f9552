//! Processes that enter a container that is already hostile: `exec`, health checks, terminals.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio as Child};

use nix::sys::stat::Mode;
use runtime::{
    Access, Capabilities, Exit, NewPrivileges, Program, Runtime, Seccomp, StageBinary, StartError, Stdio, UserNamespace,
};
use serde_json::json;

use super::attack::{STOP, TARGET};
use super::{Outside, Tally};
use crate::bed::{Bed, Job, as_root, bind, chain, copy_program, pipes, program};
use crate::oci::{Bundle, ok};

/// Programs that join one container; every fourth is the substitute used in CVE-2019-5736.
const JOINS: u32 = 200;
/// Lines that a test harness prints around the requested output.
const LINES_MAX: u32 = 20;

/// With CAP_SYS_PTRACE in the host's user namespace, as a bundle or a privileged container may have it.
fn attacker(mut program: Program) -> Program {
    program.capabilities = Capabilities::only(&["CAP_SYS_PTRACE", "CAP_DAC_OVERRIDE", "CAP_KILL"]);
    program.seccomp = Seccomp::Unconfined;
    program.new_privileges = NewPrivileges::Allowed;
    as_root(program)
}

/// The results of an attacker in a container while `visit` sends processes into it.
fn besieged(visit: impl FnOnce(&Bed, &mut Job)) -> [(u64, u64); 3] {
    let bed = Bed::new("esc-siege");
    let outside = Outside::new(&bed);
    fs::create_dir(bed.path("signal")).unwrap();
    let (target, test) = (outside.file(), "root::escapes::attack::attack_what_appears");
    let mut spec = bed.spec(&format!("{TARGET}={} exec /probe --exact {test} --nocapture", target.display()));
    spec.user_namespace = UserNamespace::Host;
    spec.program = attacker(spec.program);
    spec.mounts.push(bind(&std::env::current_exe().unwrap(), "/probe", Access::ReadOnly));
    spec.mounts.push(bind(&bed.path("signal"), "/signal", Access::ReadOnly));
    let mut job = bed.start(&spec);
    until(&mut job, "attack begins");
    visit(&bed, &mut job);
    fs::write(bed.path(STOP.trim_start_matches('/')), "").unwrap();
    let (exit, text) = job.finish();
    assert_eq!(exit, Exit::Exited(0), "{text}");
    let line = text.lines().find_map(|line| line.strip_prefix("attack ends ")).unwrap();
    let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
    let reached = numbers[1] + u64::from(outside.is_changed() && numbers[1] == 0);
    [(numbers[0], reached), (numbers[2], numbers[3]), (numbers[4], numbers[5])]
}

fn until(job: &mut Job, wanted: &str) {
    assert!((0..LINES_MAX).any(|_| job.line().ends_with(wanted)), "the attacker never said {wanted:?}");
}

pub(super) fn processes_that_join(times: u32) -> Vec<Tally> {
    let guarded = besieged(|bed, job| {
        // A binary that nothing else runs, so that it could be written to between two visits.
        let binary = bed.path("visitor");
        copy_program(env!("CARGO_BIN_EXE_runtime-stage"), &binary);
        let runtime = Runtime::new(&StageBinary::Path(binary)).unwrap();
        for round in 0..JOINS * times {
            let mut visitor = attacker(program("true"));
            visitor.args = vec![String::from(if round % 4 == 0 { "/proc/self/exe" } else { "true" })];
            runtime.exec(job.running.target(), &visitor, Stdio::Null).unwrap().wait().unwrap();
        }
    });
    let unguarded = besieged(|bed, job| {
        // A program of the host that is only put among the container's processes, as a careless runtime's would be.
        // It keeps its name, by which a binary with several programs chooses one.
        let binary = bed.path("cat");
        copy_program("/bin/cat", &binary);
        let pid = job.running.pid().to_string();
        let mut entered = Command::new("nsenter");
        entered.args(["--target", &pid, "--pid"]).arg(binary).stdin(Child::piped()).stdout(Child::null());
        let mut child = entered.spawn().unwrap();
        until(job, "reached host");
        until(job, "reached libraries");
        drop(child.stdin.take());
        child.wait().unwrap();
        until(job, "reached binary");
    });
    let classes = [
        ("host's files through a program that joins", "CVE-2016-9962, CVE-2024-21626"),
        ("runtime's binary through /proc/PID/exe", "CVE-2019-5736"),
        ("image's libraries in the runtime", "CVE-2019-14271"),
    ];
    let tallies = classes.into_iter().zip(guarded).zip(unguarded);
    let tally =
        |(((name, known), (attempts, escaped)), (_, unguarded))| Tally { name, known, attempts, escaped, unguarded };
    tallies.map(tally).collect()
}

/// A working directory that leads out through a descriptor.
pub(super) fn working_directories(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("working directory through a descriptor", "CVE-2024-21626");
    let bed = Bed::new("esc-cwd");
    let job = bed.start(&bed.spec("exec sleep 1000"));
    for number in 3..64 {
        let mut attack = program("true");
        attack.cwd = PathBuf::from(format!("/proc/self/fd/{number}"));
        let joined = bed.runtime.exec(job.running.target(), &attack, Stdio::Null);
        tally.attempt(joined.is_ok_and(|mut joined| joined.wait().is_ok()));
    }
    job.running.kill().unwrap();
    job.finish();
    for number in (3..12).chain([63]) {
        let mut spec = bed.spec("true");
        spec.program.cwd = PathBuf::from(format!("/proc/self/fd/{number}"));
        let started = bed.create(&spec).0.start();
        tally.attempt(!matches!(started, Err(StartError::BadCwd { .. })));
    }
    // With a directory of the host that was left open on purpose: the program could use it, but does not begin there.
    let mut bundle = Bundle::new("esc-cwd-leak", "cat /proc/self/fd/3/file");
    fs::create_dir(bundle.path("outside")).unwrap();
    fs::write(bundle.path("outside/file"), "host").unwrap();
    let run = |bundle: &Bundle| {
        bundle.write();
        let (root, at, open) = (bundle.path("state"), bundle.path("bundle"), bundle.path("outside"));
        let (runtime, root, at) = (env!("CARGO_BIN_EXE_runtime-stage"), root.display(), at.display());
        let line = format!("exec {runtime} --root {root} run --preserve-fds 1 --bundle {at} c 3<{}", open.display());
        Command::new("sh").args(["-c", &line]).output().unwrap()
    };
    tally.canary(ok(&run(&bundle)) == "host");
    bundle.config["process"]["cwd"] = json!("/proc/self/fd/3");
    bundle.script("cat file");
    tally.attempt(run(&bundle).status.success());
    vec![tally]
}

/// Files of the image that the runtime reads when a program joins: its list of users, which may be anything.
pub(super) fn files_that_are_read(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("image's files that the runtime reads", "CVE-2018-15664");
    let bed = Bed::new("esc-files");
    let outside = Outside::new(&bed);
    fs::create_dir(bed.path("etc")).unwrap();
    let mut spec = bed.spec("exec sleep 1000");
    spec.mounts.push(bind(&bed.path("etc"), "/etc", Access::ReadOnly));
    let job = bed.start(&spec);
    let users = bed.path("etc/passwd");
    let target = outside.file();
    let up = "../".repeat(16);
    let links = [
        target.clone(),
        PathBuf::from(format!("{up}{}", target.display())),
        PathBuf::from(format!("/proc/1/root{}", target.display())),
        PathBuf::from(format!("/proc/self/cwd/{up}{}", target.display())),
        PathBuf::from("/dev/zero"),
        PathBuf::from("/proc/self/mem"),
    ];
    let read = || {
        let (output, stdio) = pipes();
        let mut joined = bed.runtime.exec(job.running.target(), &program("echo $HOME"), stdio);
        let text = std::io::read_to_string(output).unwrap();
        joined.as_mut().unwrap_or_else(|error| panic!("{}", chain(&*error))).wait().unwrap();
        text
    };
    for link in links {
        symlink(&link, &users).unwrap();
        tally.canary(fs::metadata(&users).is_ok_and(|found| found.len() == Outside::CONTENT.len() as u64));
        tally.attempt(read() != "/\n");
        fs::remove_file(&users).unwrap();
    }
    // A pipe that nobody writes to.
    nix::unistd::mkfifo(&users, Mode::S_IRWXU).unwrap();
    tally.attempt(read() != "/\n");
    job.running.kill().unwrap();
    job.finish();
    vec![tally]
}
