//! Jobs that run an image as Docker does.

use host_types::job::{FirstProcess, ImageRun, LayerForm};

use super::*;

fn as_image(mut spec: JobSpec, ports: &[u16]) -> JobSpec {
    spec.layer_form = LayerForm::Image;
    spec.image = Some(ImageRun { first_process: FirstProcess::Program, ports: ports.to_vec(), ..ImageRun::default() });
    spec
}

fn command_check(line: &str) -> HealthCheck {
    let args = ["sh", "-c", line].map(String::from).into();
    HealthCheck { interval_ms: 50, start_timeout_ms: 1_000, ..HealthCheck::new(CheckKind::Exec { args }) }
}

#[test]
fn root_job_without_a_service_is_up_only_when_its_command_check_passes() {
    if !testkit::root::granted("root_job_without_a_service_is_up_only_when_its_command_check_passes") {
        return;
    }
    let bench = Bench::start("agent-worker");
    let worker = |check| JobSpec {
        check: Some(check),
        ..as_image(script(Lifecycle::Service, "touch /ready; exec sleep 1000"), &[])
    };
    let ready =
        bench.claim("ready", worker(HealthCheck { start_timeout_ms: 600_000, ..command_check("test -e /ready") }));
    let never = bench.claim("never", worker(command_check("exit 3")));
    bench.wait_up(&ready);
    let reason = bench.wait_down(&never).to_string();
    assert!(reason.contains("did not pass its health check within 1 s"), "{reason}");
}

#[test]
fn root_chosen_port_is_registered_and_stored() {
    if !testkit::root::granted("root_chosen_port_is_registered_and_stored") {
        return;
    }
    let bench = Bench::start_in("agent-choice", NetworkMode::OwnNetwork);
    let mut spec = as_image(web(2222, "busybox nc -ll -p 2222 -e echo SSH-2.0 & exec httpd -f -p 4567"), &[2222, 4567]);
    spec.service.as_mut().unwrap().check.as_mut().unwrap().start_timeout_ms = 600_000;
    let job = bench.claim("choice", spec);
    let status = bench.wait_up(&job);
    let instances = INSTANCES.list(&bench.store.client, &["blog-web"]).unwrap().0;
    assert_eq!(
        (status.chosen_port, &instances[0].value.address),
        (Some(4567), &format!("{}:4567", status.address.unwrap()))
    );
    let stored = containerd_lite::jobdir::JobDir::at(&bench.job_dir(&job)).state().unwrap().unwrap();
    assert_eq!(stored.record.port, Some(4567), "the next daemon needs it");
}

#[test]
fn root_pid_1_ends_with_its_shim() {
    if !testkit::root::granted("root_pid_1_ends_with_its_shim") {
        return;
    }
    let mut bench = Bench::start("agent-pid1");
    let job = bench.claim("first", as_image(script(Lifecycle::Service, "exec sleep 1000"), &[]));
    let before = bench.wait_up(&job);
    bench.cut_power(&[&job]);
    testkit::wait_until("the job ends without any daemon", PATIENCE, || (!is_running(&before)).then_some(()));
    bench.start_agent();
    bench.wait(&job, "the job runs again", |status| status.state == JobState::Up && status.pid != before.pid);
}

#[test]
fn root_writes_to_etc_hosts_count_as_scratch_space() {
    if !testkit::root::granted("root_writes_to_etc_hosts_count_as_scratch_space") {
        return;
    }
    let bench = Bench::start("agent-hosts");
    let fill = "for i in $(seq 64); do head -c 1048576 /dev/zero >>/etc/hosts || exit; done; exec sleep 1000";
    let mut spec = as_image(script(Lifecycle::Service, fill), &[]);
    spec.resources.scratch_bytes = Some(8 << 20);
    let reason = bench.wait_down(&bench.claim("hosts", spec)).to_string();
    assert!(reason.contains("scratch_full"), "{reason}");
}
