use os::clock::WallTime;
use stdx::Rng;
use trust::{ClusterCa, Secret};

use super::*;

const HOUR: u64 = 3600;
const DAY: u64 = DAY_SECONDS;
const START: u64 = 20_000 * DAY;

#[test]
fn certificates_have_the_names_of_their_subject_only() {
    let now = WallTime::from_unix_millis(START * 1000);
    let ca = ClusterCa::found("c", now).unwrap();
    for (profile, expected) in
        [(Profile::host("h2"), ["h2.host.c", "host.c"]), (Profile::api("a.example"), ["*.a.example", "a.example"])]
    {
        let key = Secret::new().unwrap();
        let pem = ca.sign(&key.public(), &profile.subject, now, profile.lifetime).unwrap();
        let mut names = rpc::tls::certified(pem.as_bytes(), key.pem().as_bytes()).unwrap().1;
        names.sort();
        assert_eq!(names, expected);
    }
}

#[test]
fn api_certificate_is_issued_once_per_domain() {
    let covered = ["a.example".to_owned(), "*.a.example".to_owned()];
    for (domain, expected) in [("a.example", false), ("b.example", true), ("x.a.example", true)] {
        assert_eq!(needs_api_certificate(domain, covered.iter()), expected, "{domain}");
    }
}

#[test]
fn clients_that_pin_get_no_certificate_of_a_domain() {
    assert_eq!(candidate_domains(Some("controller.new.example"), true), ["controller.new.example", "new.example"]);
    assert_eq!(candidate_domains(Some("new.example"), false), ["new.example", "example"]);
    for (name, has_alpn) in [(Some("host"), true), (Some("controller.new.example"), false), (None, true)] {
        assert_eq!(candidate_domains(name, has_alpn), [""; 0], "{name:?}");
    }
}

#[test]
fn certificate_is_renewed_after_ten_days() {
    for (age, expected) in [(0, false), (10 * DAY - 1, false), (10 * DAY, true), (400 * DAY, true)] {
        assert_eq!(needs_renewal(START, START + age), expected, "{age}");
    }
    // An unreadable file counts as issued in 1970.
    assert!(needs_renewal(0, START));
}

#[test]
fn renewal_that_keeps_failing_is_a_warning() {
    assert_eq!(renewal_warning(START, START + 11 * DAY), None);
    assert_eq!(renewal_warning(START, START - DAY), None);
    let warning = renewal_warning(START, START + 21 * DAY).unwrap();
    assert!(warning.contains("21 days old") && Fault::stamped(&warning) == Some(Fault::CertificateExpired));
}

#[test]
fn postdated_certificate_is_renewed_unless_the_clock_was_reset() {
    for (ahead, expected) in
        [(11 * HOUR, false), (12 * HOUR, true), (180 * DAY, true), (200 * DAY, false), (START, false)]
    {
        assert_eq!(needs_renewal(START, START - ahead), expected, "{ahead}");
    }
}

/// Runs one host for three years in steps of six hours, with store outages of up to 60 days and a clock that is at times wrong by
/// up to 90 days either way. Peers have the true time. The certificate must never expire, and must be valid whenever the host's
/// clock is within a few hours and the store is reachable.
fn simulate(seed: u64, needs_renewal: fn(u64, u64) -> bool) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let mut issued = START;
    let mut skew: i64 = 0;
    let mut outage_until = 0;
    for now in (START..START + 3 * 365 * DAY).step_by(6 * 3600) {
        if rng.chance(1, 100) {
            let bound = if rng.chance(1, 3) { 90 * DAY } else { 3 * HOUR };
            skew = rng.below(2 * bound).cast_signed() - bound.cast_signed();
        }
        if now > outage_until && rng.chance(1, 400) {
            outage_until = now + rng.below(60 * DAY);
        }
        let local = now.saturating_add_signed(skew);
        let has_store = now > outage_until;
        if has_store && needs_renewal(issued, local) {
            issued = local;
        }
        if now > issued + HOST_LIFETIME.as_secs() {
            return Err("the certificate expired".to_owned());
        }
        // The CA backdates certificates by one day.
        if has_store && skew.unsigned_abs() <= 3 * HOUR && now < issued - DAY {
            return Err(format!("the certificate is not valid for another {} hours", (issued - DAY - now) / HOUR));
        }
    }
    Ok(())
}

#[test]
fn certificate_stays_valid_under_clock_skew() {
    testkit::sweep("certificate_stays_valid_under_clock_skew", |seed| simulate(seed, needs_renewal));
}

#[test]
fn simulation_finds_a_postdated_certificate_that_is_kept() {
    let by_age_only = |issued: u64, now: u64| now.saturating_sub(issued) >= RENEWAL_AGE_SECONDS;
    let (_, found) = testkit::find(200, |seed| simulate(seed, by_age_only)).unwrap();
    assert!(found.contains("not valid"), "{found}");
}

#[test]
fn simulation_finds_late_renewal() {
    let late = |issued: u64, now: u64| issued > now || now - issued >= 360 * DAY;
    let (_, found) = testkit::find(200, |seed| simulate(seed, late)).unwrap();
    assert!(found.contains("expired"), "{found}");
}
