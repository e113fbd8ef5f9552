//! Jobs that hit their limits: the status, the log, and whether they keep running.

use host_types::limit::{AtLimit, LimitKind};

use super::*;

impl Bench {
    fn limit(&self, job: &JobId, kind: LimitKind) -> AtLimit {
        testkit::wait_until(&format!("the status names the limit of {kind}"), PATIENCE, || {
            self.status(job)?.limits.into_iter().find(|at| at.kind == kind)
        })
    }

    fn lines_with(&self, job: &JobId, text: &str) -> Vec<String> {
        self.log(job).into_iter().filter(|line| line.contains(text)).collect()
    }

    fn wait_for_line(&self, job: &JobId, text: &str) -> String {
        testkit::wait_until(text, PATIENCE, || self.lines_with(job, text).pop())
    }
}

#[test]
fn root_limits_are_told_while_the_job_goes_on() {
    if !testkit::root::granted("root_limits_are_told_while_the_job_goes_on") {
        return;
    }
    let bench = Bench::start("agent-limits");
    let mut busy = script(Lifecycle::Service, "while :; do :; done");
    busy.resources.cpu_milli = Some(100);
    let busy = bench.claim("busy", busy);
    let mut forks = script(Lifecycle::Service, "(for n in $(seq 20); do sleep 1000 & done; wait); exec sleep 1000");
    forks.resources.pids = Some(10);
    let forks = bench.claim("forks", forks);
    // The shell names files up to 9, and keeps what a nested redirection hides: 10 and 21 are open.
    let few: String = (4..10).map(|number| format!(" {number}</bin/sh")).collect();
    let (open, close) = ("{ ".repeat(22), " } 3</bin/sh;".repeat(22));
    let mut files = script(Lifecycle::Service, &format!("exec{few}; {open} sleep 1000; {close}"));
    files.resources.open_files = Some(32);
    let files = bench.claim("files", files);

    let cpu = bench.limit(&busy, LimitKind::Cpu);
    assert_eq!(cpu.limit, 100);
    // On a busy machine the job gets less than its limit.
    assert!((1..200).contains(&cpu.usage), "{cpu:?}");
    assert!(bench.wait_for_line(&busy, "short of CPU time").contains("`slipway process set web cpu=0.2`"));
    assert_eq!(bench.limit(&forks, LimitKind::Processes).limit, 10);
    assert!(bench.wait_for_line(&forks, "out of processes").contains("processes=20"));
    let open = bench.limit(&files, LimitKind::Files);
    assert_eq!((open.limit, open.usage), (32, 31));
    assert!(bench.wait_for_line(&files, "short of files").contains("files=64"));
    // The throttled share is told again when it doubles, which it can do twice between 20 and 100 %.
    for (job, most) in [(&busy, 3), (&forks, 1), (&files, 1)] {
        assert!(is_running(&bench.status(job).expect("a status")));
        assert!(bench.lines_with(job, "the job is").len() <= most, "{:?}", bench.log(job));
    }
}

#[test]
fn root_kill_for_memory_is_told_once_by_whichever_daemon() {
    if !testkit::root::granted("root_kill_for_memory_is_told_once_by_whichever_daemon") {
        return;
    }
    let mut bench = Bench::start("agent-memory");
    let hungry = "dd if=/dev/zero of=/dev/null bs=200M count=1";
    let text = format!("trap '{hungry}' USR1; {hungry}; echo went on; while true; do sleep 0.05; done");
    let job = bench.claim("hungry", script(Lifecycle::Service, &text));
    let memory = bench.limit(&job, LimitKind::Memory);
    assert_eq!(memory.limit, 64 << 20);
    assert!(memory.usage > 60 << 20 && memory.message.contains("killed 1 of its processes"), "{memory:?}");
    bench.wait_for_line(&job, "out of memory");
    bench.wait_for_line(&job, "went on");
    bench.kill_agent();
    bench.start_agent();
    bench.wait_up(&job);
    let signal = endpoints::Signal { signal: nix::sys::signal::Signal::SIGUSR1 as i32 };
    bench.client().call(&endpoints::SIGNAL, &[job.as_str()], &signal).expect("signal the job");
    bench.wait_for_line(&job, "killed 2 of its processes");
    assert_eq!(bench.lines_with(&job, "out of memory").len(), 2, "{:?}", bench.log(&job));
}

#[test]
fn root_job_that_writes_more_than_it_may_is_ended_alone() {
    if !testkit::root::granted("root_job_that_writes_more_than_it_may_is_ended_alone") {
        return;
    }
    let bench = Bench::start("agent-scratch");
    let other = bench.claim("other", script(Lifecycle::Service, "echo kept > /file; exec sleep 1000"));
    bench.wait_up(&other);
    // A file without a name counts while somebody has it open.
    let greedy = [("greedy", "> /full"), ("nameless", ">&3")].map(|(name, into)| {
        let text = format!("exec 3>/gone; rm /gone; dd if=/dev/zero bs=1M count=200 {into}; exec sleep 1000");
        let mut greedy = script(Lifecycle::Service, &text);
        greedy.resources.scratch_bytes = Some(100 << 20);
        bench.claim(name, greedy)
    });
    for greedy in &greedy {
        let reason = bench.wait_down(greedy).to_string();
        assert!(reason.contains("out of disk") && reason.contains("the limit is 100 MB"), "{reason}");
        assert!(reason.contains("`slipway process set web disk=200M`"), "{reason}");
        assert!(bench.wait_for_line(greedy, "the job is ended").contains("out of disk"));
        testkit::wait_until("what it wrote is gone", PATIENCE, || {
            (!bench.job_dir(greedy).join("scratch").exists()).then_some(())
        });
    }
    assert!(is_running(&bench.status(&other).expect("a status")));
    let trash = bench.dir.path().join("data/trash");
    testkit::wait_until("the disk has all of it back", PATIENCE, || {
        std::fs::read_dir(&trash).expect("list the trash").next().is_none().then_some(())
    });
}

#[test]
fn root_kill_for_the_hosts_memory_is_not_blamed_on_the_limit() {
    if !testkit::root::granted("root_kill_for_the_hosts_memory_is_not_blamed_on_the_limit") {
        return;
    }
    let bench = Bench::start("agent-host-memory");
    let hungry = "dd if=/dev/zero of=/dev/null bs=200M count=1";
    let text = format!("trap '{hungry}' USR1; trap 'exec {hungry}' USR2; echo ready; while :; do sleep 0.05; done");
    let mut spec = script(Lifecycle::Service, &text);
    spec.resources.memory_bytes = Some(512 << 20);
    let job = bench.claim("victim", spec);
    bench.wait_up(&job);
    bench.wait_for_line(&job, "ready");
    // The group above this agent's jobs stands in for the host.
    let files = [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")];
    let files = files.map(|(mount, file)| Path::new(mount).join(&bench.cgroup_root).join("jobs").join(file));
    fs::write(files.iter().find(|file| file.exists()).expect("a memory controller"), "48M").expect("set the limit");
    let signal = |signal: nix::sys::signal::Signal| {
        let signal = endpoints::Signal { signal: signal as i32 };
        bench.client().call(&endpoints::SIGNAL, &[job.as_str()], &signal).expect("signal the job");
    };
    signal(nix::sys::signal::Signal::SIGUSR1);
    bench.wait_for_line(&job, "killed 1 of its processes, because the host ran out of memory");
    signal(nix::sys::signal::Signal::SIGUSR2);
    let reason = bench.wait_down(&job);
    assert_eq!(reason.fault(), Some(host_types::Fault::HostOutOfMemory), "{reason}");
    testkit::codes::record_in(reason.told());
    assert_eq!(bench.lines_with(&job, "process set"), Vec::<String>::new());
}
