//! What is out of date warns unless a window will deal with it, and a planned reboot alerts nobody.

use serde_json::json;
use types::stack_update::{CodeAge, StackUpdate, StepState, UpdateStep};

use super::causes::alerting;
use super::*;

/// A layer of `shop`, with the result of its check an hour ago.
fn outdate(seen: &mut Observation, name: &str, is_security: Option<bool>, newer_release: Option<&str>) {
    let digest = "1".repeat(64);
    let update =
        |is_security| json!({ "package": "libssl3", "installed": "1", "available": "2", "is_security": is_security });
    let updates = Vec::from_iter(is_security.map(update));
    let layer = json!({
        "digest": digest, "name": name, "generation": 7, "packages": updates.len(), "updates": updates,
        "newer_release": newer_release, "since_ms": NOW_MS - HOUR,
    });
    objects(seen).updates.check.layers.push(serde_json::from_value(layer).unwrap());
    objects(seen).apps.get_mut(&id(SHOP)).unwrap().outdated_layers.push(id(&digest));
}

fn severities(inject: impl FnOnce(&mut Observation)) -> Vec<(Fault, Severity)> {
    let mut seen = healthy();
    inject(&mut seen);
    check(&seen)
        .found
        .into_iter()
        .map(|found| (testkit::codes::record(found.condition.code), found.condition.severity))
        .collect()
}

fn set_window(seen: &mut Observation) {
    objects(seen).updates.settings.window = "Sun 03:00".to_owned();
}

fn need_reboot(seen: &mut Observation) {
    let need = api::host::RebootNeed { since_ms: NOW_MS - HOUR, is_possible: true, ..Default::default() };
    seen.cluster.hosts[0].status.as_mut().unwrap().reboot = Some(need);
}

#[test]
fn security_update_alerts_the_cluster_and_the_app_unless_a_window_has_yet_to_come() {
    let both = |seen: &mut Observation| {
        outdate(seen, "run", Some(true), None);
        need_reboot(seen);
    };
    assert_eq!(alerting(both), [Fault::UpdatesPending, Fault::UpdatesPending, Fault::RebootNeeded]);
    let waiting = severities(|seen| {
        both(seen);
        set_window(seen);
    });
    assert_eq!(waiting, [(Fault::UpdatesPending, Info), (Fault::RebootNeeded, Info)]);
    let missed = severities(|seen| {
        both(seen);
        set_window(seen);
        objects(seen).updates.latest =
            Some(StackUpdate { planned_ms: Some(NOW_MS - MINUTE), ended_ms: Some(NOW_MS), ..StackUpdate::default() });
    });
    assert_eq!(
        missed,
        [(Fault::UpdatesPending, Warning), (Fault::UpdatesPending, Warning), (Fault::RebootNeeded, Warning)]
    );
    assert_eq!(severities(|seen| outdate(seen, "run", Some(false), None)), [(Fault::UpdatesPending, Info)]);
}

#[test]
fn layer_that_nothing_uses_any_more_is_no_condition() {
    let unused = severities(|seen| {
        outdate(seen, "run", Some(true), None);
        objects(seen).apps.values_mut().for_each(|app| app.outdated_layers.clear());
    });
    assert_eq!(unused, []);
}

#[test]
fn mirror_that_cannot_be_read_and_a_check_that_is_overdue_mean_unknown() {
    let failing = |since_ms| {
        severities(|seen| {
            let check = &mut objects(seen).updates.check;
            (check.checked_ms, check.unknown, check.unknown_since_ms) =
                (NOW_MS, vec!["no mirror".to_owned()], since_ms);
        })
    };
    assert_eq!(failing(NOW_MS - HOUR), [(Fault::CheckUnknown, Info)]);
    assert_eq!(failing(NOW_MS - 2 * DAY), [(Fault::CheckUnknown, Warning)]);
    assert_eq!(alerting(|seen| objects(seen).updates.check.checked_ms = NOW_MS - 2 * DAY), [Fault::CheckUnknown]);
}

#[test]
fn old_languages_images_and_binaries_are_named() {
    let code = |runtime: Option<&str>, image: Option<&str>| {
        let end_of_life = Vec::from_iter(runtime.and_then(types::stack::Runtime::parse));
        let age =
            CodeAge { app: id(SHOP), app_name: id("shop"), end_of_life, image: image.map(str::to_owned), stored_ms: 1 };
        severities(|seen| objects(seen).updates.old_code = vec![age])
    };
    assert_eq!(code(Some("python-3.9"), None), [(Fault::LanguageOutdated, Warning)]);
    assert_eq!(code(None, Some("nginx:1")), [(Fault::ImageOld, Info)]);
    assert_eq!(alerting(|seen| outdate(seen, "python-3.13.1", None, Some("3.13.9"))), [Fault::LanguageOutdated]);
    let on_old_binary =
        severities(|seen| seen.cluster.hosts[0].status.as_mut().unwrap().old_binary_apps = vec![id(DATABASE)]);
    assert_eq!(on_old_binary, [(Fault::UpdatesPending, Info)]);
}

#[test]
fn host_that_an_update_reboots_alerts_only_if_it_stays_away() {
    let away = |minutes: u64| {
        alerting(|seen| {
            let host = &mut seen.cluster.hosts[2];
            host.status = None;
            let (id, since_ms) = (host.id.to_string(), NOW_MS - minutes * MINUTE);
            let steps = vec![UpdateStep { id, state: StepState::Rebooting, since_ms, ..UpdateStep::default() }];
            objects(seen).updates.latest = Some(StackUpdate { steps, ..StackUpdate::default() });
        })
    };
    assert_eq!((away(2), away(21)), (vec![], vec![Fault::HostAbsent]));
}

#[test]
fn window_without_consent_to_downtime_hides_no_warning_about_a_single_copy() {
    let conditions = |allows_downtime: bool| {
        let mut seen = healthy();
        outdate(&mut seen, "run", Some(true), None);
        objects(&mut seen).apps.get_mut(&id(DATABASE)).unwrap().outdated_layers.push(id(&"1".repeat(64)));
        seen.cluster.hosts.truncate(1);
        need_reboot(&mut seen);
        set_window(&mut seen);
        objects(&mut seen).updates.settings.allows_downtime = allows_downtime;
        let all = check(&seen).found.into_iter().map(|found| found.condition);
        let own = all.filter(|one| one.id.starts_with("updates/") && one.cause.is_none());
        Vec::from_iter(own.map(|one| (one.severity, one.next.contains("downtime=allow"))))
    };
    assert_eq!(conditions(false), [(Warning, true); 2]);
    assert_eq!(conditions(true), [(Info, false); 2]);
}

#[test]
fn advice_follows_the_reason_why_the_last_update_left_an_app_out() {
    let advice = |interrupts: Option<&str>| {
        let mut seen = healthy();
        outdate(&mut seen, "run", Some(true), None);
        let (detail, interrupts) = ("it is frozen".to_owned(), interrupts.map(str::to_owned));
        let step =
            UpdateStep { id: SHOP.to_owned(), state: StepState::LeftOut, detail, interrupts, ..UpdateStep::default() };
        objects(&mut seen).updates.latest =
            Some(StackUpdate { steps: vec![step], ended_ms: Some(1), ..StackUpdate::default() });
        let found = check(&seen).found.into_iter().map(|found| found.condition);
        Vec::from_iter(found.map(|one| {
            (one.is_share_of_app(), one.next.contains("--all --allow-downtime"), one.next.contains("frozen"))
        }))
    };
    assert_eq!(advice(Some("web")), [(false, true, false), (true, true, false)]);
    assert_eq!(advice(None), [(false, false, false), (true, false, true)]);
}

#[test]
fn alert_of_an_app_does_not_resolve_because_an_update_has_begun() {
    let mut seen = healthy();
    outdate(&mut seen, "run", Some(true), None);
    set_window(&mut seen);
    objects(&mut seen).updates.latest = Some(StackUpdate { began_ms: NOW_MS, ..StackUpdate::default() });
    let own = format!("updates/layers/{SHOP}");
    assert!(!check(&seen).has_checked(&own));
    objects(&mut seen).apps.get_mut(&id(SHOP)).unwrap().outdated_layers.clear();
    assert!(check(&seen).has_checked(&own));
}
