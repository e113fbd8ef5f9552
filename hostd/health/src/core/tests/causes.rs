//! A condition is explained only by its own cause, and ends only when its check has run.

use super::*;
use crate::core::observation::Unread;

/// The codes of the conditions that alert.
pub(super) fn alerting(inject: impl FnOnce(&mut Observation)) -> Vec<Fault> {
    let mut seen = healthy();
    inject(&mut seen);
    let found = check(&seen).found.into_iter().filter(|found| !found.is_effect);
    found.map(|found| testkit::codes::record(found.condition.code)).collect()
}

/// An `add` for the app, with the progress of a move or without.
fn addition(resource: &AppId, move_in: &serde_json::Value) -> types::resource_operation::ResourceOperation {
    let operation = serde_json::json!({
        "id": RELEASE, "app": SHOP, "action": "add", "provider": RELEASE, "resource": resource, "move_in": move_in,
        "phase": if move_in.is_null() { "starting" } else { "moving" }, "created_by": "root", "created_at": "",
    });
    serde_json::from_value(operation).unwrap()
}

#[test]
fn move_that_makes_its_source_keep_its_log_is_a_condition() {
    let alerts = |method: &str, retained_bytes: u64, quiet_ms: u64| {
        let progress = serde_json::json!({
            "source": "db:5432/shop", "method": method, "stage": "ready", "finish": false, "activity": "", "notes": [],
            "retained_bytes": retained_bytes, "working_ms": NOW_MS - quiet_ms, "restart_ms": 0,
        });
        alerting(|seen| objects(seen).adding = vec![addition(&id(DATABASE), &progress)])
    };
    assert_eq!(alerts("follow", 50_000_000, MINUTE), []);
    assert_eq!(alerts("follow", 2_000_000_000, MINUTE), [Fault::MoveInBehind]);
    assert_eq!(alerts("follow", 0, 4 * MINUTE), [Fault::MoveInBehind]);
    assert_eq!(alerts("copy", 0, DAY), []);
}

#[test]
fn move_that_ends_badly_without_a_watcher_is_a_condition() {
    let alerts = |has_waited: bool, has_left_slot: bool, fault: Fault, is_repeated: bool| {
        let progress = serde_json::json!({
            "source": "db:5432/shop", "method": "follow", "stage": "cleaning", "finish": false, "activity": "", "notes": [],
            "working_ms": NOW_MS, "restart_ms": 0, "has_waited": has_waited, "has_left_slot": has_left_slot,
        });
        let mut again = addition(&id(DATABASE), &progress);
        let mut ended = again.clone();
        again.created_at = "2027-01-01T00:00:00Z".to_owned();
        (ended.phase, ended.error) = (types::resource_operation::OperationPhase::Failed, Some(fault.error("why")));
        alerting(|seen| {
            let (began_ms, ended_ms) = (NOW_MS - 3 * MINUTE, NOW_MS - MINUTE);
            objects(seen).ended_moves =
                vec![crate::core::observation::EndedMove { operation: ended, began_ms, ended_ms }];
            objects(seen).adding.extend(is_repeated.then_some(again));
        })
    };
    assert_eq!(alerts(true, false, Fault::MoveInFailed, false), [Fault::MoveInFailed]);
    assert_eq!(alerts(false, false, Fault::MoveInFailed, false), [], "its command has shown the error");
    assert_eq!(alerts(true, false, Fault::MoveInFailed, true), []);
    assert_eq!(alerts(true, false, Fault::Conflict, false), [], "it was cancelled");
    assert_eq!(alerts(false, true, Fault::Conflict, true), [Fault::MoveInFailed]);
}

fn restarts(seen: &mut Observation, app: &str) {
    let warning = Fault::CrashLoop.stamp(&format!("{app}/m1.0a1b2c3d was restarted 3 times and does not stay up"));
    seen.cluster.hosts[0].status.as_mut().unwrap().warnings.push(warning);
}

#[test]
fn member_that_the_platform_creates_or_restarts_is_no_warning() {
    let severity = |routine: fn(&mut Objects, AppId)| {
        let mut seen = healthy();
        lose_async_replica(&mut seen);
        let app = objects(&mut seen).datastores[0].wanted.app.clone();
        routine(objects(&mut seen), app);
        Vec::from_iter(check(&seen).found.into_iter().map(|found| found.condition.severity))
    };
    assert_eq!(severity(|_, _| {}), [Warning]);
    assert_eq!(severity(|objects, app| objects.adding = vec![addition(&app, &serde_json::Value::Null)]), [Info]);
    assert_eq!(severity(|objects, app| objects.apps.get_mut(&app).unwrap().is_deploying = true), [Info]);
}

#[test]
fn absent_host_explains_only_its_own_replicas_and_paths() {
    let cases: [(Inject, Fault); 3] = [
        (lose_async_replica, Fault::DatastoreNoReplica),
        (|seen| fail_probe(seen, "one"), Fault::JobNetworkBlocked),
        (|seen| warn(seen, 0, Fault::HostsCutOff), Fault::HostsCutOff),
    ];
    for (inject, code) in cases {
        let without = |at: usize| {
            alerting(|seen| {
                inject(seen);
                seen.cluster.hosts[at].status = None;
            })
        };
        assert_eq!(without(1), [Fault::HostAbsent]);
        assert!(without(2).contains(&code), "{code}");
    }
    let codes = alerting(|seen| {
        seen.cluster.hosts[1].status = None;
        warn(seen, 0, Fault::HostsCutOff);
        fail_probe(seen, "one");
        seen.probes.as_mut().unwrap()[0].probes[0].detail = "DNS from a job: dropped".to_owned();
    });
    assert_eq!(codes, [Fault::HostAbsent, Fault::JobNetworkBlocked]);
}

#[test]
fn missing_synchronous_replica_explains_a_failed_backup() {
    fn fail_backup(seen: &mut Observation) {
        let problem = serde_json::json!({ "name": "postgres-1", "message": "timeout", "hint": "" });
        seen.cluster.backups.push(serde_json::from_value(problem).unwrap());
    }
    assert_eq!(alerting(fail_backup), [Fault::BackupFailed]);
    let codes = alerting(|seen| {
        fail_backup(seen);
        objects(seen).datastores[0].members.remove(&2);
    });
    assert_eq!(codes, [Fault::DatastoreNoPrimary]);
}

#[test]
fn errors_are_not_explained_by_a_certificate_or_a_worker() {
    let codes = alerting(|seen| {
        certificate(seen, NOW_MS, false, None);
        crash(seen, &EXIT, &[30, 18, 6]);
        objects(seen).apps.values_mut().flat_map(|app| app.running.values_mut()).for_each(|one| one.is_routed = false);
        traffic(seen, 100, 100);
    });
    assert_eq!(codes, [Fault::CrashLoop, Fault::ErrorRateHigh, Fault::RouteCertificateExpiring]);
}

#[test]
fn crashing_member_is_a_problem_of_its_datastore_and_hides_nothing_on_its_host() {
    let codes = alerting(|seen| {
        restarts(seen, "postgres-1");
        objects(seen).datastores[0].members.clear();
    });
    assert_eq!(codes, [Fault::DatastoreNoPrimary]);
    assert_one_alert(Some(&id(SHOP)), &[(Fault::CrashLoop, Warning, |seen| restarts(seen, "postgres-1"))]);
    let codes = |apps: &[&str]| {
        alerting(|seen| {
            apps.iter().for_each(|app| restarts(seen, app));
            objects(seen).without_router = [id("one")].into();
        })
    };
    assert_eq!(codes(&["gitd", "blobs"]), [Fault::CrashLoop, Fault::CrashLoop, Fault::RouterSilent]);
    assert_eq!(codes(&["router"]), [Fault::CrashLoop]);
}

#[test]
fn missing_scheduler_explains_late_tasks_and_missing_jobs() {
    let codes = alerting(|seen| {
        objects(seen).lacks_scheduler = true;
        task(seen, NOW_MS - MINUTE, &[]);
        seen.jobs_up = Some(BTreeMap::new());
    });
    assert_eq!(codes, [Fault::Unavailable]);
}

#[test]
fn absent_host_or_primary_resolves_nothing() {
    let mut seen = healthy();
    seen.cluster.hosts[0].status = None;
    objects(&mut seen).datastores[0].members.clear();
    let report = check(&seen);
    assert!(!report.has_checked("router/one") && !report.has_checked("backup/postgres-1"));
    assert!(report.has_checked("router/one2") && report.has_checked("backup/schedule"));
}

#[test]
fn failed_deployment_expires_unless_another_follows() {
    for (status, has_expired) in [(DeploymentStatus::Failed, true), (DeploymentStatus::Complete, false)] {
        let mut seen = healthy();
        deploy(&mut seen, status, "crashed", 2 * HOUR);
        assert_eq!(check(&seen).has_expired(&format!("deployment/{SHOP}")), has_expired);
    }
}

#[test]
fn verdict_is_resolved_only_by_a_complete_deployment() {
    let verdict = format!("deployment/{SHOP}/0");
    let report = |status, ago_ms| {
        let mut seen = healthy();
        deploy(&mut seen, status, "late", ago_ms);
        check(&seen)
    };
    assert!(!report(DeploymentStatus::Running, MINUTE).has_checked(&verdict));
    assert!(!report(DeploymentStatus::Failed, MINUTE).has_checked(&verdict));
    assert!(report(DeploymentStatus::Failed, 2 * HOUR).has_expired(&verdict));
    let complete = report(DeploymentStatus::Complete, MINUTE);
    assert!(complete.has_checked(&verdict) && !complete.has_expired(&verdict));
}

#[test]
fn each_worse_release_has_an_alert_of_its_own() {
    let condition = |revision, has_rollback_warning| {
        let mut seen = healthy();
        deploy(&mut seen, DeploymentStatus::Complete, "", MINUTE);
        for deployment in seen.deployments.iter_mut().flat_map(BTreeMap::values_mut) {
            (deployment.revision, deployment.worse) = (revision, Some("it fails".to_owned()));
            deployment.has_rollback_warning = has_rollback_warning;
        }
        check(&seen).found.remove(0).condition
    };
    let (first, second) = (condition(1, false), condition(2, true));
    assert_ne!(first.id, second.id);
    assert!(first.next.contains("slipway rollback") && !second.next.contains("slipway rollback"));
}

#[test]
fn unreadable_record_stops_only_its_own_checks() {
    let mut seen = healthy();
    seen.unread.push(Unread { checks: &["task/"], error: "cannot decode cell/tasks/a".to_owned() });
    let report = check(&seen);
    assert!(!report.has_checked("task/a/b") && report.has_checked("sink/a"));
    assert_eq!(alerting(|other| *other = seen), [Fault::HealthIncomplete]);
}

#[test]
fn timeout_neither_makes_a_host_down_nor_its_network_fine() {
    let codes = alerting(|seen| {
        seen.cluster.hosts[1].status = None;
        objects(seen).present = [id("two")].into();
    });
    assert_eq!(codes, [Fault::CheckUnknown]);

    let mut seen = healthy();
    fail_probe(&mut seen, "one");
    seen.probes.as_mut().unwrap()[0].probes[0].outcome = ProbeOutcome::Skipped;
    assert!(check(&seen).has_checked("network"));
    seen.probes.as_mut().unwrap()[0].probes[0].name = api::probes::SETUP.to_owned();
    assert!(!check(&seen).has_checked("network"));
}

#[test]
fn port_that_a_router_lacks_alerts() {
    assert_eq!(alerting(|seen| objects(seen).missing_ports = [(id("one"), 3005)].into()), [Fault::PortInUse]);
}

fn block(seen: &mut Observation, process: &str) {
    let reason = Fault::VolumeElsewhere.stamp("volume data is on two, which is unreachable");
    seen.cluster
        .trouble
        .insert(process.to_owned(), ProcessCondition { blocked: 1, reason, ..ProcessCondition::default() });
}

#[test]
fn lost_host_is_one_finding_and_a_standby_is_the_first_advice() {
    let mut seen = healthy();
    seen.cluster.hosts[1].status = None;
    lose_async_replica(&mut seen);
    warn(&mut seen, 0, Fault::HostsCutOff);
    block(&mut seen, "postgres-1/m2");
    block(&mut seen, "shop/web");
    traffic(&mut seen, 100, 100);
    let standby = serde_json::json!({"id": "s", "app": SHOP, "volumes": [format!("{SHOP}-data")], "from": "two", "to": "one", "epoch": 1});
    objects(&mut seen).standbys = vec![serde_json::from_value(standby).unwrap()];
    let all = check(&seen).merge(Vec::new());
    let (causes, effects): (Vec<_>, Vec<_>) = all.iter().partition(|condition| condition.cause.is_none());
    assert_eq!(Vec::from_iter(causes.iter().map(|condition| &condition.id)), ["host/two/absent"]);
    assert!(effects.iter().all(|condition| condition.cause.as_ref() == Some(&causes[0].id)));
    let blocked = Vec::from_iter(effects.iter().filter(|condition| condition.id.starts_with("blocked/")));
    assert!(matches!(blocked[..], [web] if web.next.contains("slipway volume failover")), "{blocked:#?}");
}

#[test]
fn sleeping_app_whose_volume_is_on_a_lost_host_is_named_before_any_visit() {
    let mut seen = healthy();
    seen.cluster.hosts[1].status = None;
    objects(&mut seen).stranded_sleepers.insert((id(SHOP), id("web")), id("two"));
    let all = check(&seen).merge(Vec::new());
    let found = all.iter().find(|condition| condition.code == Fault::VolumeElsewhere).unwrap();
    assert_eq!((found.subject.name.as_str(), found.cause.as_deref()), ("shop/web", Some("host/two/absent")));
    assert!(found.next.contains("--from-backup"), "{found:?}");
}

#[test]
fn standby_with_a_backlog_is_a_condition_and_a_starting_member_says_what_it_waits_for() {
    fn report(seen: &mut Observation, slot: u8) -> &mut types::datastore::Report {
        &mut objects(seen).datastores[0].members.get_mut(&slot).unwrap().report
    }
    assert_eq!(alerting(|seen| report(seen, 2).backlog_s = Some(4)), []);
    assert_eq!(alerting(|seen| report(seen, 2).backlog_s = Some(40)), [Fault::DatastoreBehind]);
    let mut seen = healthy();
    report(&mut seen, 1).status = Status::Starting;
    report(&mut seen, 1).waits_for = Some("the recovery of its data".to_owned());
    assert!(check(&seen).found[0].condition.evidence.contains("m1 on one waits for the recovery of its data"));
}

#[test]
fn job_that_fails_for_a_full_disk_is_no_crash_loop_and_needs_no_rollback() {
    let full = || Fault::DiskFull.stamp("the disk is full");
    let in_history = |seen: &mut Observation| crash(seen, &DownReason::Failed { reason: full() }, &[9, 8, 7, 6, 5, 4]);
    let in_backoff = |seen: &mut Observation| {
        let waits = ProcessCondition { crashes: 6, backoff_ms: 1_000, reason: full(), ..ProcessCondition::default() };
        seen.cluster.trouble.insert("shop/web".to_owned(), waits);
    };
    for inject in [&in_history as &dyn Fn(&mut Observation), &in_backoff] {
        let mut seen = healthy();
        seen.jobs_up = None;
        inject(&mut seen);
        let found = &check(&seen).found[0].condition;
        assert_eq!(found.code, Fault::DiskFull);
        assert!(found.next.contains("slipway volume move") && !found.next.contains("rollback"), "{found:?}");
    }
    let is_up_again = |seen: &mut Observation| {
        in_history(seen);
        seen.jobs_up = Some([((id(SHOP), id("web")), 9)].into());
    };
    assert!(!alerting(is_up_again).contains(&Fault::DiskFull));
}
