//! Jobs that are paused by hand.

use rpc::attach::PROTOCOL;

use super::*;

#[test]
fn root_paused_job_does_nothing_until_it_may_also_for_the_next_daemon() {
    if !testkit::root::granted("root_paused_job_does_nothing_until_it_may_also_for_the_next_daemon") {
        return;
    }
    let mut bench = Bench::start("agent-pause");
    let mut spec = script(Lifecycle::Service, "n=0; while true; do n=$((n+1)); echo $n; sleep 0.02; done");
    spec.service = Some(ServiceSpec {
        name: ServiceName::parse("blog-web").expect("a name"),
        port: 8080,
        check: None,
        first_request: None,
    });
    let job = bench.claim("paused", spec);
    let before = bench.wait_up(&job);
    let instances = |bench: &Bench| INSTANCES.list(&bench.store.client, &["blog-web"]).expect("list").0.len();
    let paused = bench.client().call(&endpoints::PAUSE, &["paused"], &()).expect("pause the job");
    assert!(paused.status.paused, "{:?}", paused.status);
    testkit::wait_until("nobody asks it any more", PATIENCE, || (instances(&bench) == 0).then_some(()));
    let exec = endpoints::Exec { args: vec!["/bin/true".to_owned()], ..endpoints::Exec::default() };
    let refused =
        bench.client().upgrade(&endpoints::EXEC, &["paused"], &[], PROTOCOL, &exec).expect_err("it is paused");
    assert!(refused.to_string().contains("paused"), "{refused}");
    let lines = bench.log(&job).len();
    bench.kill_agent();
    bench.start_agent();
    let status = bench.wait(&job, "the next daemon knows", |status| status.paused);
    assert_eq!((status.pid, status.state), (before.pid, JobState::Starting));
    assert_eq!(bench.log(&job).len(), lines, "it has done nothing");
    let resumed = bench.client().call(&endpoints::RESUME, &["paused"], &()).expect("let it go on");
    assert!(!resumed.status.paused);
    let after = bench.wait_up(&job);
    assert_eq!((after.pid, after.restarts), (before.pid, 0));
    testkit::wait_until("it goes on", PATIENCE, || (bench.log(&job).len() > lines).then_some(()));
    assert_eq!(instances(&bench), 1);
}

#[test]
fn root_paused_job_can_be_stopped_and_killed() {
    if !testkit::root::granted("root_paused_job_can_be_stopped_and_killed") {
        return;
    }
    let bench = Bench::start("agent-pause-end");
    let text = "trap 'echo bye; exit 0' TERM; while true; do sleep 0.02; done";
    let jobs = ["stopped", "killed"].map(|name| bench.claim(name, script(Lifecycle::Service, text)));
    for job in &jobs {
        bench.wait_up(job);
        bench.client().call(&endpoints::PAUSE, &[job.as_str()], &()).expect("pause the job");
    }
    bench.order(&jobs[0], StopOrder::Drain);
    bench.order(&jobs[1], StopOrder::Kill);
    assert_eq!(bench.wait_down(&jobs[0]), DownReason::Exited { code: 0 });
    assert_eq!(bench.wait_down(&jobs[1]), DownReason::Signaled { signal: 9, oom: false, limit_bytes: None });
    let refused = bench.client().call(&endpoints::PAUSE, &["killed"], &()).expect_err("it is down");
    assert_eq!(refused.code(), Some(host_types::Code::Conflict));
}
