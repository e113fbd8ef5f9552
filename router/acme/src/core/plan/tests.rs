use api::acme::ChallengeKind;

use super::*;

const NOW: u64 = 1_000 * HOUR_MS;

fn routes(domains: &[&str]) -> Snapshot {
    Snapshot { domains: domains.iter().map(|domain| ((*domain).into(), "app".into())).collect(), ..Snapshot::default() }
}

/// Let the next order fail, when it is due; gives that time.
fn fail(seen: &mut Snapshot, mut now: u64, cause: Cause, retry_after_ms: u64) -> u64 {
    while plan(seen, now).order.is_none() {
        now = plan(seen, now).next_ms;
    }
    let domain = plan(seen, now).order.unwrap().to_owned();
    let (order, pause) = failed(seen.order(&domain), Failure { cause, why: String::new(), retry_after_ms }, now);
    seen.orders.insert(domain, order);
    seen.retry_after_ms = pause;
    now
}

#[test]
fn only_names_that_can_be_proved_and_have_no_upload_are_ordered() {
    let mut seen = routes(&["*", "*.a.org", "*.org", "a.localhost", "10.0.0.1", "a_b.org", "bare", "own.org"]);
    seen.certificates.insert("own.org".into(), CertificateRecord::default());
    assert_eq!(plan(&seen, NOW).order, None);
    seen.settings.challenge = ChallengeKind::Dns;
    assert_eq!(plan(&seen, NOW).order, Some("*.a.org"));
}

#[test]
fn certificate_is_renewed_in_its_last_third_before_new_ones_are_ordered() {
    let mut seen = routes(&["a.org", "b.org"]);
    let has = CertificateRecord {
        begins_ms: NOW,
        expires_ms: NOW + 90,
        directory: Some(String::new()),
        ..Default::default()
    };
    seen.certificates.insert("b.org".into(), has);
    assert_eq!([59, 60].map(|age| plan(&seen, NOW + age).order), [Some("a.org"), Some("b.org")]);
    seen.settings.directory = "another".into();
    assert_eq!(plan(&seen, NOW).order, Some("b.org"));
}

#[test]
fn failures_wait_longer_each_time_until_the_settings_are_new() {
    let (mut seen, mut now) = (routes(&["a.org"]), NOW);
    for minutes in [0, 5, 10, 20, 40, 80, 160, 320, 640, 1280].into_iter().chain([1440; 70]) {
        let next = fail(&mut seen, now, Cause::Refused, 0);
        assert_eq!(next - now, minutes * MINUTE_MS);
        now = next;
    }
    seen.revision += 1;
    assert_eq!(plan(&seen, now).order, Some("a.org"));
    seen.domains.clear();
    assert_eq!([now, now + BACKOFF_MS_MAX].map(|at| plan(&seen, at).forget.len()), [0, 1]);
}

#[test]
fn retry_after_outlasts_new_settings_and_holds_others_only_if_the_server_is_away() {
    for (cause, others_wait) in [(Cause::Limited, MINUTE_MS), (Cause::Unavailable, 9 * HOUR_MS)] {
        let mut seen = routes(&["b.org"]);
        fail(&mut seen, NOW, cause, 9 * HOUR_MS);
        seen.revision += 1;
        assert_eq!(plan(&seen, NOW + 9 * HOUR_MS - 1).order, None);
        seen.domains.insert("a.org".into(), "other".into());
        assert_eq!(fail(&mut seen, NOW, cause, 0), NOW + others_wait);
    }
}

#[test]
fn app_with_many_names_leaves_orders_for_others() {
    let mut seen =
        Snapshot { domains: (0..99).map(|n| (format!("n{n}.org"), "app".into())).collect(), ..Snapshot::default() };
    (0..APP_ORDERS_MAX).for_each(|_| assert_eq!(fail(&mut seen, NOW, Cause::Refused, 0), NOW));
    assert_eq!(plan(&seen, NOW), Plan { forget: Vec::new(), order: None, check: Vec::new(), next_ms: NOW + HOUR_MS });
    seen.domains.insert("z.org".into(), "other".into());
    assert_eq!(plan(&seen, NOW).order, Some("z.org"));
}

fn for_a_day() -> CertificateRecord {
    CertificateRecord {
        begins_ms: NOW,
        expires_ms: NOW + 24 * HOUR_MS,
        directory: Some(String::new()),
        ..Default::default()
    }
}

#[test]
fn renewal_that_fails_is_tried_up_to_the_expiry() {
    let mut seen = routes(&["a.org"]);
    seen.certificates.insert("a.org".into(), for_a_day());
    let attempts = std::iter::successors(Some(NOW), |now| Some(fail(&mut seen, *now, Cause::Refused, 0)));
    let last = attempts.take_while(|at| *at < for_a_day().expires_ms).last().unwrap();
    assert!(for_a_day().expires_ms - last <= BACKOFF_MS);
}

#[test]
fn name_is_not_ordered_below_its_own_wildcard_nor_again_and_again() {
    let mut seen = routes(&["*.a.org", "www.a.org"]);
    seen.certificates.insert("*.a.org".into(), for_a_day());
    assert_eq!([19, 20].map(|hours| plan(&seen, NOW + hours * HOUR_MS).order), [None, Some("www.a.org")]);
    seen.settings.directory = "after staging".into();
    assert_eq!(plan(&seen, NOW).order, Some("www.a.org"));
    seen.settings.directory.clear();
    seen.domains.insert("www.a.org".into(), "other".into());
    for _ in 0..ISSUED_MAX {
        assert_eq!(plan(&seen, NOW).order, Some("www.a.org"));
        seen.orders.insert("www.a.org".into(), succeeded(seen.order("www.a.org"), NOW));
    }
    assert_eq!([59, 60].map(|minutes| plan(&seen, NOW + minutes * MINUTE_MS).order), [None, Some("www.a.org")]);
}

#[test]
fn renewal_information_is_requested_until_expiry_and_moves_the_renewal() {
    let mut seen = routes(&["a.org"]);
    for domain in ["a.org", "unrouted.org"] {
        seen.certificates.insert(domain.into(), for_a_day());
        seen.renewals.insert(domain.into(), Renewal::default());
    }
    assert_eq!(plan(&seen, NOW), Plan { forget: Vec::new(), order: None, check: vec!["a.org"], next_ms: NOW });
    let advice = renewal::Advice::Window { start_ms: NOW + 5 * HOUR_MS, end_ms: NOW + 6 * HOUR_MS };
    seen.renewals.insert("a.org".into(), renewal::checked(Renewal::default(), advice, HOUR_MS / 2, NOW, 9));
    assert_eq!((plan(&seen, NOW).check.len(), plan(&seen, NOW).next_ms), (0, NOW + HOUR_MS / 2));
    let before = plan(&seen, NOW + 5 * HOUR_MS + 8);
    assert_eq!((before.order, before.check), (None, vec!["a.org"]));
    let due = plan(&seen, NOW + 5 * HOUR_MS + 9);
    assert_eq!((due.order, due.check.len()), (Some("a.org"), 0));
    // The window does not shorten the backoff.
    let failed_at = fail(&mut seen, NOW + 6 * HOUR_MS, Cause::Refused, 0);
    assert_eq!(plan(&seen, failed_at + BACKOFF_MS - 1).order, None);
    assert!(seen.checks(for_a_day().expires_ms).is_empty());
}
