//! Orders at Pebble, the test server of Let's Encrypt, with a real store and a real router on loopback.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod world;

use api::acme::{ACCOUNTS, CHALLENGES, ChallengeKind, LEADER, ORDERS, OWN, RENEWALS, SETTINGS};
use api::barrier::Applied;
use api::certificates::{CERTIFICATES, CertificateRecord};
use testkit::wait_until;
use types::secret::is_sealed;
use world::{LIMIT, World};

#[test]
fn three_hosts_make_one_order_and_renew_it() {
    let mut world = World::start();
    world.route("a.example.org");
    world.turn_on(ChallengeKind::Http);
    for host in ["h1", "h2", "h3"] {
        world.host(host);
    }
    world.wait_trusted("a.example.org");
    assert_eq!(world.orders(), 1);
    let kept = || CERTIFICATES.get(&world.store, &["a.example.org"]).unwrap().unwrap().value;
    let first = kept();
    assert!(is_sealed(&first.key.0) && is_sealed(&ACCOUNTS.list(&world.store, &[]).unwrap().0[0].value.key.0));
    assert!(CHALLENGES.select(&world.store, Some).unwrap().is_empty());
    let renewal = wait_until("the request", LIMIT, || RENEWALS.get(&world.store, &["a.example.org"]).unwrap());
    assert_eq!(Some(renewal.value.certificate), first.renewal_id());

    // As it is when most of its time has passed.
    ORDERS.delete(&world.store, &["a.example.org"]).unwrap();
    let aged = CertificateRecord { begins_ms: 0, expires_ms: first.created_ms, ..first.clone() };
    CERTIFICATES.put(&world.store, &["a.example.org"], &aged, None).unwrap();
    wait_until("it is renewed", LIMIT, || (kept().chain != first.chain).then_some(()));
    assert_eq!(world.orders(), 2);

    SETTINGS.delete(&world.store, &[OWN]).unwrap();
    wait_until("nobody leads", LIMIT, || LEADER.get(&world.store, &[OWN]).unwrap().is_none().then_some(()));
    world.wait_trusted("a.example.org");
}

#[test]
fn name_that_leads_elsewhere_waits_and_the_next_is_proved_by_tls() {
    let mut world = World::start();
    world.dns("add-a", r#"{"host": "away.example.org.", "addresses": ["127.0.0.2"]}"#);
    world.route("away.example.org");
    world.route("b.example.org");
    world.turn_on(ChallengeKind::TlsAlpn);
    world.host("h1");
    world.wait_trusted("b.example.org");
    let failed = ORDERS.get(&world.store, &["away.example.org"]).unwrap().unwrap().value;
    assert!(failed.failures == 1 && failed.open.is_none() && failed.error.contains("connect"), "{failed:?}");
    assert_eq!(world.orders(), 2);
}

#[test]
fn validation_waits_for_every_host_and_names_one_that_does_not_confirm_the_challenge() {
    const VALIDATION: &str = "POST /chalZ/";
    let mut world = World::start();
    let log = world.dir.path().join("pebble.log");
    let validations = move || std::fs::read_to_string(&log).unwrap().matches(VALIDATION).count();
    let (sender, requests) = std::sync::mpsc::channel();
    let store = world.store.clone();
    world.daemon("slow", move |revision| {
        let challenge = CHALLENGES.select(&store, Some).unwrap().remove(0);
        sender.send((challenge.revision <= revision, validations())).unwrap();
        Applied::without("router")
    });
    world.dns("add-a", r#"{"host": "away.example.org.", "addresses": ["127.0.0.2"]}"#);
    world.route("away.example.org");
    world.route("b.example.org");
    world.turn_on(ChallengeKind::Http);
    world.host("h1");
    world.wait_trusted("b.example.org");
    let requests = Vec::from_iter(requests.try_iter());
    assert!(matches!(requests[..], [(true, 0), (true, 1..)]), "{requests:?}");
    let failed = ORDERS.get(&world.store, &["away.example.org"]).unwrap().unwrap().value;
    assert!(failed.error.ends_with("slow may not have had the challenge (not confirmed by: router)"), "{failed:?}");
}

#[test]
fn order_for_a_wildcard_is_finished_by_the_next_host() {
    let mut world = World::start();
    world.route("*.example.org");
    world.turn_on(ChallengeKind::Dns);
    world.hook("h1", "touch $1; [ $1 = remove ] || exec tail -f /dev/null");
    let set = r#"curl -fsS --noproxy '*' -d "{\"host\": \"$2.\", \"value\": \"$3\"}""#;
    world.hook("h2", &format!("echo $1 $2 >> calls; [ $1 = remove ] || {set} {}/set-txt", world.dns));
    // One without a hook gives way by itself.
    let unfit = world.host("h0");
    wait_until("it fails", LIMIT, || {
        ORDERS.get(&world.store, &["*.example.org"]).unwrap().filter(|row| row.value.failures > 0)
    });
    wait_until("it gives way", LIMIT, || LEADER.get(&world.store, &[OWN]).unwrap().is_none().then_some(()));
    unfit.ask();
    world.turn_on(ChallengeKind::Dns);
    let first = world.host("h1");
    wait_until("the first host runs its hook", LIMIT, || world.dir.path().join("add").exists().then_some(()));
    first.ask();
    wait_until("nobody leads", LIMIT, || LEADER.get(&world.store, &[OWN]).unwrap().is_none().then_some(()));
    assert!(world.dir.path().join("remove").exists(), "its record is taken away");
    world.host("h2");
    world.wait_trusted("any.example.org");
    assert_eq!(world.orders(), 1);
    let calls = std::fs::read_to_string(world.dir.path().join("calls")).unwrap();
    assert_eq!(calls, "add _acme-challenge.example.org\nremove _acme-challenge.example.org\n");
}

#[test]
fn account_that_was_deactivated_is_replaced() {
    let mut world = World::start();
    world.route("a.example.org");
    world.turn_on(ChallengeKind::Http);
    world.host("h1");
    world.wait_trusted("a.example.org");
    world.deactivate();
    world.route("b.example.org");
    wait_until("it fails", LIMIT, || ORDERS.get(&world.store, &["b.example.org"]).unwrap());
    world.turn_on(ChallengeKind::Http);
    world.wait_trusted("b.example.org");
}

#[test]
fn certificate_is_replaced_when_the_server_suggests_it() {
    const ID: [&str; 1] = ["a.example.org"];
    let mut world = World::start();
    world.add_renewal_info();
    world.route(ID[0]);
    world.turn_on(ChallengeKind::Http);
    world.host("h1");
    world.wait_trusted(ID[0]);
    let current = || CERTIFICATES.get(&world.store, &ID).unwrap().unwrap().value;
    let checked_after = |earlier: &str| {
        wait_until("the renewal information of a new certificate", LIMIT, || {
            RENEWALS.get(&world.store, &ID).unwrap().map(|row| row.value).filter(|row| row.certificate != earlier)
        })
    };
    // The CA is about to revoke the certificate, and the time of the next request has come.
    let revoke = |id: &str| {
        world.write(id, r#"{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}"#);
        ORDERS.delete(&world.store, &ID).unwrap();
        RENEWALS.delete(&world.store, &ID).unwrap();
        CERTIFICATES.put(&world.store, &ID, &CertificateRecord { created_ms: 0, ..current() }, None).unwrap();
        checked_after(id).certificate
    };
    let first = checked_after("");
    let window = first.window.unwrap();
    assert!((window.start_ms..window.end_ms).contains(&window.renew_ms), "{first:?}");
    assert_eq!((first.check_ms - current().created_ms) / 3_600_000, 2, "Retry-After is two hours");
    let first = first.certificate;
    let second = revoke(&first);
    world.write("already-replaced", "");
    let third = revoke(&second);
    assert_eq!(current().renewal_id().unwrap(), third);
    let requests = std::fs::read_to_string(world.dir.path().join("requests")).unwrap();
    let expected = format!(
        "order None\ninfo {first}\ninfo {first}\norder {first}\ninfo {second}\ninfo {second}\nrefused {second}\n\
         order None\ninfo {third}\n"
    );
    assert_eq!(requests, expected);
    CERTIFICATES.put(&world.store, &ID, &CertificateRecord { directory: None, ..current() }, None).unwrap();
    wait_until("an upload ends the requests", LIMIT, || {
        RENEWALS.get(&world.store, &ID).unwrap().is_none().then_some(())
    });
}
