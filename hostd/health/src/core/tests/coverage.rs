//! The limits between problems and routine states, and the readers of a condition.

use super::causes::alerting;
use super::*;

fn fill_disk(seen: &mut Observation, slot: u8) {
    objects(seen).datastores[0].members.get_mut(&slot).unwrap().report.full = true;
}

fn scale(seen: &mut Observation, count: u32) {
    objects(seen).apps.values_mut().flat_map(|app| app.running.values_mut()).for_each(|one| one.count = count);
}

/// A daily task that was last due an hour ago.
fn daily<'a>(seen: &'a mut Observation, overlap: Overlap, outcomes: &[Outcome]) -> &'a mut ScheduledTask {
    task(seen, NOW_MS + 23 * HOUR, outcomes);
    let task = &mut objects(seen).tasks[0];
    task.processed_ms = NOW_MS - HOUR;
    task.overlap = overlap;
    task
}

#[test]
fn lasting_problems_of_an_app_are_conditions() {
    use Outcome::{Done, Replaced, Skipped};
    let cases: &[(Fault, Severity, Inject)] = &[
        (Fault::DatastoreNoPrimary, Critical, |seen| fill_disk(seen, 1)),
        (Fault::DatastoreNoPrimary, Critical, |seen| fill_disk(seen, 2)),
        (Fault::JobsMissing, Critical, |seen| seen.jobs_up = Some(BTreeMap::new())),
        (Fault::JobsMissing, Warning, |seen| {
            scale(seen, 2);
            seen.jobs_up = Some([((id(SHOP), id("web")), 1)].into());
        }),
        (Fault::CrashLoop, Critical, |seen| {
            scale(seen, 3);
            crash(seen, &EXIT, &[30, 30, 30, 18, 18, 18, 6]);
        }),
        (Fault::TaskMissed, Warning, |seen| daily(seen, Overlap::Skip, &[Skipped]).active_ms = Some(NOW_MS - DAY)),
        (Fault::TaskMissed, Warning, |seen| daily(seen, Overlap::Allow, &[]).active_ms = Some(NOW_MS - 2 * DAY)),
        (Fault::TaskMissed, Warning, |seen| daily(seen, Overlap::Replace, &[Replaced]).ended[0].ended_ms = NOW_MS),
        (Fault::TaskMissed, Warning, |seen| task(seen, NOW_MS, &[Replaced, Replaced, Done, Replaced, Replaced, Done])),
        (Fault::TaskMissed, Warning, |seen| {
            daily(seen, Overlap::Skip, &[]).blocked = Some((NOW_MS - 2 * MINUTE, "no memory".to_owned()));
        }),
    ];
    assert_one_alert(Some(&id(SHOP)), cases);
}

#[test]
fn routine_exits_and_overlaps_are_no_conditions() {
    let cases: &[Inject] = &[
        |seen| {
            scale(seen, 3);
            crash(seen, &EXIT, &[20, 20, 20]);
        },
        |seen| {
            crash(seen, &EXIT, &[540, 360, 180, 1]);
            seen.crashes.iter_mut().flatten().for_each(|crash| crash.ran_ms = HOUR);
        },
        |seen| {
            objects(seen).datastores[0].wanted.kind = Kind::Redis;
            fill_disk(seen, 1);
        },
        |seen| seen.jobs_up = Some([((id(SHOP), id("web")), 1)].into()),
        |seen| hold(seen, types::cell::VolumeHome::RESTORING),
        |seen| hold(seen, &Fault::VolumeElsewhere.stamp("its volume is moving from one to two")),
        |seen| daily(seen, Overlap::Skip, &[Outcome::Skipped]).active_ms = Some(NOW_MS - HOUR),
        |seen| daily(seen, Overlap::Allow, &[]).active_ms = Some(NOW_MS - DAY),
        |seen| daily(seen, Overlap::Skip, &[]).blocked = Some((NOW_MS - 30 * SECOND, "no memory".to_owned())),
    ];
    for (number, inject) in cases.iter().enumerate() {
        assert_eq!(alerting(inject), [], "case {number}");
    }
}

#[test]
fn states_of_a_slow_cluster_are_not_shown_before_they_have_lasted() {
    let cases: [(Fault, Inject); 4] = [
        (Fault::Unavailable, |seen| objects(seen).lacks_scheduler = true),
        (Fault::Unavailable, |seen| objects(seen).loop_failures = vec![("purge the trash".into(), "refused".into())]),
        (Fault::RouterBehind, |seen| objects(seen).router_behind = [id("one")].into()),
        (Fault::JobsMissing, |seen| seen.jobs_up = Some(BTreeMap::new())),
    ];
    for (code, inject) in cases {
        assert_eq!(alerting(inject), [code]);
        let mut seen = healthy();
        inject(&mut seen);
        assert_eq!(check(&seen).merge(Vec::new()), []);
    }
}

#[test]
fn early_purge_is_a_note_and_an_old_host_certificate_a_warning() {
    let cases: &[(Fault, Severity, Inject)] = &[
        (Fault::TrashPurged, Warning, |seen| warn(seen, 0, Fault::TrashPurged)),
        (Fault::CertificateExpired, Warning, |seen| warn(seen, 0, Fault::CertificateExpired)),
    ];
    assert_one_alert(None, cases);
}

#[test]
fn shared_datastore_belongs_to_all_its_apps() {
    let mut seen = healthy();
    let blog: AppId = id(RELEASE);
    let apps = &mut objects(&mut seen).apps;
    apps.insert(blog.clone(), AppState { name: id("blog"), ..apps[&id::<AppId>(SHOP)].clone() });
    apps.get_mut(&id::<AppId>(DATABASE)).unwrap().users.push(blog.clone());
    objects(&mut seen).datastores[0].members.clear();
    objects(&mut seen).traffic = Some([(blog.clone(), Traffic { requests: 50, errors: 50, abandoned: 0 })].into());
    let name = "postgres-1".to_owned();
    seen.cluster.backups =
        vec![BackupProblem { name, app: Some(id(SHOP)), message: String::new(), hint: String::new() }];
    let found = Vec::from_iter(check(&seen).found.into_iter().filter(|found| !found.is_effect));
    assert_eq!(found.len(), 2, "{found:#?}");
    assert!(found.iter().all(|found| found.condition.subject.apps().eq([&id(SHOP), &blog])), "{found:#?}");
    let down = found.iter().find(|found| found.condition.code == Fault::DatastoreNoPrimary).unwrap();
    assert!(down.condition.next.ends_with("you can name any app that uses the datastore"), "{down:#?}");
}

#[test]
fn outage_of_the_backup_destination_is_one_alert() {
    let problem = |name: &str, app| {
        let message = format!("{name}: {}: connect", api::backup_tables::DESTINATION_FAILED);
        BackupProblem { name: name.to_owned(), app, message, hint: String::new() }
    };
    let mut seen = healthy();
    seen.cluster.backups = ["postgres-1", "redis-1", "mysql-1"].map(|name| problem(name, Some(id(SHOP)))).into();
    for _ in ["before the schedule fails", "after that"] {
        let alerts = check(&seen).found.into_iter().filter(|found| !found.is_effect).map(|found| found.condition.id);
        assert_eq!(Vec::from_iter(alerts), ["backup/schedule"]);
        seen.cluster.backups.insert(0, problem("schedule", None));
    }
}

#[test]
fn error_of_an_alert_destination_is_not_in_its_condition() {
    let failing = api::alerts::Failing {
        id: RELEASE.to_owned(),
        app: Some(id(SHOP)),
        app_name: None,
        address: "smtp://mail.example.com".to_owned(),
        since_ms: 1,
        error: "550 <ann@example.com> is unknown".to_owned(),
    };
    let mut seen = healthy();
    objects(&mut seen).alerts = vec![FailingDelivery::of_alerts(failing)];
    let evidence = &check(&seen).found[0].condition.evidence;
    assert!(evidence.contains("smtp://mail.example.com") && !evidence.contains("ann@"), "{evidence}");
}

#[test]
fn refusal_of_writes_can_be_confirmed_from_the_datastore_alone() {
    let refusals: [Inject; 4] = [
        |seen| fill_disk(seen, 1),
        |seen| fill_disk(seen, 2),
        |seen| objects(seen).datastores[0].members.clear(),
        |seen| drop(objects(seen).datastores[0].members.remove(&2)),
    ];
    let recovered = objects(&mut healthy()).datastores[0].clone();
    for inject in refusals.into_iter().chain([lose_async_replica as Inject]) {
        let mut seen = healthy();
        inject(&mut seen);
        let found = check(&seen).found;
        let condition = &found.iter().find(|found| said_to_be_unwell(&found.condition).is_some()).unwrap().condition;
        let view = &objects(&mut seen).datastores[0];
        assert_eq!(said_to_be_unwell(condition), Some(view.wanted.app.as_str()));
        assert!(!has_recovered(condition, view) && has_recovered(condition, &recovered), "{condition:?}");
    }
}
