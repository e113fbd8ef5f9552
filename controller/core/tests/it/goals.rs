//! The goal of a deployment: its counts, its notes and advice, and volumes that never have two jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_core::deployment::{
    Counts, Deployer, Effect, Event, Order, Reason, Report, exclusive_types, rehearse, target_counts,
};
use serde_json::{Value, json};
use stdx::{Instant, Machine, Rng};
use types::app::{Deployment, Image, Release, Strategy};
use types::job::DownReason;
use types::rollout::Trial;
use types::{Fault, ProcessType};

use crate::cell::{Cell, State, Which, counts, show};

fn release(artifact: Option<&str>, processes: &Value) -> Release {
    let artifacts = Vec::from_iter(artifact);
    let meta = json!({ "image": "shop:2@sha256:00" });
    let release = json!({
        "id": "r", "app_id": "a", "version": 5, "description": "deploy shop:2", "meta": meta,
        "artifacts": artifacts, "processes": processes,
    });
    serde_json::from_value(release).unwrap()
}

fn kinds(names: &str) -> BTreeSet<ProcessType> {
    names.split_whitespace().map(|name| name.parse().unwrap()).collect()
}

#[test]
fn counts_are_kept_and_new_types_start_with_their_initial_count() {
    let both = json!({ "web": {}, "worker": { "initial_count": 2 } });
    let new = release(Some("new"), &both);
    for (old, running, expected) in [
        (None, "-", "web=1,worker=2"),
        (Some(release(None, &both)), "-", "web=1,worker=2"),
        (Some(release(None, &json!({ "worker": {} }))), "-", "worker=2"),
        (Some(release(Some("old"), &json!({ "web": {}, "gone": {} }))), "web=3,gone=1", "web=3,worker=2"),
        (Some(release(Some("old"), &both)), "-", "-"),
    ] {
        assert_eq!(show(&target_counts(old.as_ref(), &counts(running), &new)), expected, "{old:?}");
    }
    assert_eq!(target_counts(None, &Counts::new(), &release(None, &both)), Counts::new());
}

#[test]
fn only_a_volume_with_one_job_is_exclusive() {
    let data = json!({ "volumes": [{ "path": "/data", "name": "data" }] });
    let own = json!({ "volumes": [{ "path": "/own" }] });
    let all = release(Some("a"), &json!({ "web": data, "worker": data, "db": own, "plain": {} }));
    for (before, after, expected) in [
        ("web=1,db=1,plain=1", "web=1,db=1,plain=1", "web db"),
        ("web=2,db=1", "web=2,db=1", "db"),
        ("web=1,worker=1", "web=1,worker=1", ""),
        ("web=1", "worker=1", "web worker"),
        ("plain=1", "web=1", ""),
    ] {
        assert_eq!(exclusive_types((&all, &counts(before)), (&all, &counts(after))), kinds(expected), "{before}");
    }
}

#[test]
fn exclusive_type_stops_first_and_starts_first() {
    let running = counts("app=1,db=1");
    let order = Order {
        strategy: Strategy::OneByOne,
        original: running.clone(),
        target: running,
        exclusive: kinds("db"),
        ..Order::default()
    };
    let stages =
        Vec::from_iter(rehearse(&order).iter().map(|stage| format!("{} {}", show(&stage.old), show(&stage.new))));
    assert_eq!(stages, ["app=1,db=1 -", "app=1 -", "app=1 db=1", "app=1 app=1,db=1", "- app=1,db=1"]);
}

/// Runs a random deployment with crashes, aborts and restarts of the controller, in which `db` and `store` mount one volume.
/// Returns whether it completed.
fn deploy_with_volume(seed: u64, exclusive: BTreeSet<ProcessType>) -> Result<bool, String> {
    let mut rng = Rng::new(seed);
    let strategies = [Strategy::AllAtOnce, Strategy::OneByOne, Strategy::InBatches, Strategy::OneDownOneUp];
    let order = Order {
        strategy: strategies[rng.index(4)],
        batch: 2,
        timeout: Duration::from_secs([3, 120][rng.index(2)]),
        original: counts(["db=1,web=2", "store=1,web=2"][rng.index(2)]),
        target: counts(["db=1,web=2", "store=1,web=3"][rng.index(2)]),
        canary: Vec::from_iter(rng.chance(1, 3).then_some(Trial { percent: 10, hold_s: 1 })),
        shared: kinds("db web"),
        start_timeout: Duration::from_secs(60),
        exclusive,
        ..Order::default()
    };
    let mut cell = Cell::before(&order);
    let mut deployer = Deployer::new(order.clone());
    let mut is_going_back = false;
    let mut now = Instant::START;
    for _ in 0..10_000 {
        now = now.after(Duration::from_millis(rng.below(300)));
        if rng.chance(1, 10) {
            deployer = if is_going_back {
                Deployer::going_back(order.clone(), "why".into())
            } else {
                Deployer::new(order.clone())
            };
        }
        let event =
            if rng.chance(1, 60) { Event::Abort { by: "a user".into() } } else { Event::Observed(cell.observed(now)) };
        let mut effects = Vec::new();
        deployer.handle(now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::SetFormations { old, new } => cell.ask(now, old, new),
                Effect::SetShare(share) => (cell.record.share, cell.record.step) = (share, now),
                Effect::Rollback(_) => (is_going_back, cell.record.step) = (true, now),
                Effect::Finish if cell.wanted[&Which::New] == order.target => return Ok(true),
                Effect::Fail(_) if cell.wanted[&Which::Old] == order.original => return Ok(false),
                Effect::Finish | Effect::Fail(_) => return Err(format!("ended with {:?}", cell.wanted)),
                _ => {}
            }
        }
        cell.rectify();
        if cell.jobs.iter().filter(|job| job.process_type.as_str() != "web").count() > 1 {
            return Err(format!("two jobs on the volume: {:?}", cell.jobs));
        }
        advance_a_job(&mut cell, &mut rng);
    }
    Err(format!("no end: {:?}", cell.wanted))
}

fn advance_a_job(cell: &mut Cell, rng: &mut Rng) {
    if cell.jobs.is_empty() {
        return;
    }
    let at = rng.index(cell.jobs.len());
    match cell.jobs[at].state {
        State::Starting if cell.jobs[at].side == Which::New && rng.chance(1, 4) => {
            cell.fail(at, DownReason::Exited { code: 1 }, Duration::ZERO);
            cell.rectify();
        }
        State::Starting => cell.jobs[at].state = State::Up,
        State::Routed => cell.jobs[at].state = State::Stopping,
        State::Stopping => drop(cell.jobs.remove(at)),
        State::Up | State::Blocked => {}
    }
}

#[test]
fn sim_volume_never_has_two_jobs() {
    let mut outcomes = BTreeSet::new();
    testkit::sweep("sim_volume_never_has_two_jobs", |seed| {
        outcomes.insert(deploy_with_volume(seed, kinds("db store"))?);
        Ok::<(), String>(())
    });
    assert!(outcomes.len() == 2 || std::env::var("SIM_SEED").is_ok(), "some must complete, and some must fail");
    let is_caught = |seed| deploy_with_volume(seed, BTreeSet::new()).is_err_and(|why| why.contains("two jobs"));
    assert!((0..20).any(is_caught), "the simulation must notice an overlap");
}

fn reported<T>(old: Option<&Release>, new: &Release, read: impl Fn(Report<'_>) -> T) -> T {
    let image =
        json!({ "name": "shop:2", "digest": "0".repeat(64), "entrypoint": ["/srv"], "volumes": ["/data", "/my logs"] });
    let image: Image = serde_json::from_value(image).unwrap();
    let deployment = json!({
        "id": "d", "app": "a", "new_release": "r", "strategy": "all-at-once", "status": "running", "deploy_timeout": 1,
        "processes": { "web": 1 }, "old_processes": { "web": u32::from(old.is_some()) },
    });
    let deployment: Deployment = serde_json::from_value(deployment).unwrap();
    read(Report {
        app: &"shop".parse().unwrap(),
        deployment: &deployment,
        old,
        new,
        image: Some(&image),
        detected_ports: &[].into(),
    })
}

#[test]
fn notes_name_each_directory_that_is_not_persistent() {
    let new = release(Some("new"), &json!({ "web": {}, "idle": {} }));
    let notes = reported(None, &new, |report| report.notes((&[], &[])).join("\n"));
    for expected in [
        "the data of web in /data, /my logs is NOT persistent",
        "`slipway volume attach web-data web /data --app shop`",
        " web '/my logs' --app shop`",
        "`slipway deploy shop:2 --persist --app shop`",
        "`slipway scale idle=1 --app shop`",
    ] {
        assert!(notes.contains(expected), "{expected}: {notes}");
    }
    let volumes = json!([{ "path": "/data" }, { "path": "/my logs" }]);
    let attached = release(Some("new"), &json!({ "web": { "volumes": volumes } }));
    assert_eq!(reported(None, &attached, |report| report.notes((&[], &[]))), Vec::<String>::new());
}

#[test]
fn advice_repeats_the_deployment_with_the_flag_that_helps() {
    let old = release(Some("old"), &json!({ "web": {} }));
    let new = release(Some("new"), &json!({ "web": { "resources": { "memory_bytes": 64 << 20 } } }));
    let advice = |old, reason: &DownReason| {
        let process_type = "web".parse().unwrap();
        let reason = Reason::Crashed { process_type, job: "h-1".parse().unwrap(), count: 1, reason: reason.clone() };
        reported(old, &new, |report| report.advice(&reason).join("\n"))
    };
    let sockets = ["0.0.0.0:3000", "127.0.0.1:9"].map(|socket| socket.parse().unwrap()).into();
    let wrong_port = Fault::WrongPort.stamp(&format!("failed{}", types::listening::advice(8080, &sockets).unwrap()));
    let silent = DownReason::Failed { reason: Fault::HealthCheckFailed.stamp("it has opened no port") };
    for (reason, flags) in [
        (DownReason::Failed { reason: wrong_port }, "--port 3000`\n`slipway log"),
        (DownReason::Signaled { signal: 9, oom: true, limit_bytes: None }, "--memory 128M`"),
        (DownReason::Exited { code: 0 }, "-- ARGS`"),
        (DownReason::Exited { code: 127 }, "--entrypoint PROGRAM -- ARGS`"),
        (silent.clone(), "--port 8080 --start-timeout 10m`"),
    ] {
        let first = advice(None, &reason);
        assert!(first.contains(&format!("`slipway deploy shop:2 --app shop {flags}")), "{first}");
        let later = advice(Some(&old), &reason);
        assert!(later.contains(&format!("`slipway deploy shop:2 --app shop --from v5 {flags}")), "{later}");
    }
    assert!(advice(None, &silent).contains("--worker`") && !advice(Some(&old), &silent).contains("--worker"));
}

#[test]
fn advice_starts_with_the_remedy_for_the_cause() {
    let new = release(Some("new"), &json!({ "web": {} }));
    let failed = |fault: Fault, text: &str| DownReason::Failed { reason: fault.stamp(text) };
    let missing = |text| failed(Fault::CommandNotFound, &format!("exec `/srv`: {text}"));
    let refused = |text| failed(Fault::CommandNotExecutable, &format!("exec `/srv`: {text}"));
    let unhealthy = |text| failed(Fault::HealthCheckFailed, text);
    for (reason, remedy) in [
        (refused("permission denied: it has no execute bit"), "git update-index --chmod=+x"),
        (refused("not a program: it has no shebang line"), "#!/bin/sh"),
        (refused("not a program: it is built for another CPU architecture"), "architecture"),
        (missing("its interpreter /bin/bash does not exist"), "install"),
        (missing("its first line, `#!/bin/sh`, ends with a carriage return"), "LF line ends"),
        (missing("no such file"), "--entrypoint"),
        (DownReason::Exited { code: 126 }, "chmod +x"),
        (unhealthy("the check exited with code 1: /bin/sh: curl: not found"), "lacks the program"),
        (unhealthy("the check exited with code 22"), "the health check itself"),
        (unhealthy("the check exited with code 7; it has opened no port in that time"), "--worker"),
    ] {
        let process_type = "web".parse().unwrap();
        let reason = Reason::Crashed { process_type, job: "h-1".parse().unwrap(), count: 1, reason };
        let lines = reported(None, &new, |report| report.advice(&reason));
        assert!(lines[0].contains(remedy), "{remedy}: {lines:?}");
        assert!(!lines[1..].concat().contains("--worker"), "{lines:?}");
    }
}
