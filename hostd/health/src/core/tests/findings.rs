//! The conditions that come from the findings of a datastore's members.

use types::condition::Condition;
use types::datastore::{Activity, Findings, IntegerKey, LongSession, PoolState, Wraparound};

use super::*;

const STUCK: LongSession = LongSession {
    id: Some(7),
    is_guess: false,
    has_rivals: false,
    seconds: 300,
    is_idle: true,
    is_maintenance: false,
    is_overdue: true,
};

fn findings(seen: &mut Observation, slot: u8) -> &mut Findings {
    &mut objects(seen).datastores[0].members.get_mut(&slot).unwrap().report.findings
}

fn activity(seen: &mut Observation) -> &mut Activity {
    findings(seen, 1).activity.get_or_insert(Activity { memory_bytes: 512 << 20, ..Activity::default() })
}

fn key(seen: &mut Observation, percent: u8, tables: &[&str]) {
    let mut key = IntegerKey { percent, ..IntegerKey::default() };
    key.columns = Vec::from_iter(tables.iter().map(|table| ["app", table, "id"].map(str::to_owned)));
    if objects(seen).datastores[0].wanted.kind == Kind::Postgres {
        key.sequence = Some(["app", "ids"].map(str::to_owned));
    }
    findings(seen, 1).keys = Some(vec![key]);
}

fn only(kind: Kind, inject: impl FnOnce(&mut Observation)) -> Condition {
    let mut seen = healthy();
    objects(&mut seen).datastores[0].wanted.kind = kind;
    inject(&mut seen);
    let mut found = check(&seen).found;
    assert_eq!(found.len(), 1, "{found:#?}");
    found.remove(0).condition
}

#[test]
fn each_finding_is_one_alert_of_the_app() {
    let cases: &[(Fault, Severity, Inject)] = &[
        (Fault::DatastoreConnectionsLow, Warning, |seen| activity(seen).connection_limit = Some(40)),
        (Fault::DatastoreConnectionsLow, Warning, |seen| {
            activity(seen);
            findings(seen, 2).pool = Some(PoolState::ReadersWait);
        }),
        (Fault::DatastoreOldTransaction, Warning, |seen| activity(seen).old_transaction = Some(STUCK)),
        (Fault::DatastoreBlocked, Warning, |seen| {
            activity(seen).blocker = Some(STUCK);
            activity(seen).connection_limit = Some(40);
            activity(seen).old_transaction = Some(STUCK);
        }),
        (Fault::DatastoreWraparound, Warning, |seen| {
            activity(seen).wraparound = Some(Wraparound { percent: 50, session: None, database: None });
        }),
        (Fault::DatastoreWraparound, Critical, |seen| {
            activity(seen).wraparound = Some(Wraparound { percent: 75, session: Some(7), database: None });
        }),
        (Fault::DatastoreMemoryLow, Warning, |seen| activity(seen).memory_percent = Some(85)),
        (Fault::DatastoreMemoryLow, Critical, |seen| activity(seen).memory_percent = Some(95)),
        (Fault::DatastoreKeyLow, Warning, |seen| key(seen, 75, &["orders"])),
        (Fault::DatastoreKeyLow, Critical, |seen| key(seen, 95, &["orders"])),
        (Fault::DatastoreChecksumFailed, Critical, |seen| findings(seen, 1).checksum_failed = Some(true)),
        (Fault::DatastoreChecksumFailed, Warning, |seen| findings(seen, 2).checksum_failed = Some(true)),
    ];
    assert_one_alert(Some(&id(SHOP)), cases);
}

#[test]
fn migration_is_a_note_until_it_is_overdue() {
    let severity = |blocker, is_deploying| {
        let found = only(Kind::Postgres, |seen| {
            activity(seen).blocker = Some(blocker);
            objects(seen).apps.get_mut(&id::<AppId>(SHOP)).unwrap().is_deploying = is_deploying;
        });
        found.severity
    };
    assert_eq!(severity(LongSession { is_maintenance: true, is_overdue: false, ..STUCK }, false), Info);
    assert_eq!(severity(LongSession { is_idle: false, ..STUCK }, true), Info);
    assert_eq!(severity(LongSession { is_idle: false, seconds: 3_600, ..STUCK }, true), Warning);
    assert_eq!(severity(STUCK, true), Warning);
}

#[test]
fn finding_ends_only_when_its_check_has_run() {
    let mut seen = healthy();
    *activity(&mut seen) = Activity {
        memory_bytes: 1 << 30,
        connection_limit: Some(40),
        blocker: Some(STUCK),
        old_transaction: Some(STUCK),
        wraparound: Some(Wraparound { percent: 50, session: None, database: None }),
        memory_percent: Some(90),
    };
    key(&mut seen, 80, &["orders"]);
    findings(&mut seen, 1).checksum_failed = Some(true);
    let stored = check(&seen).merge(Vec::new());
    assert_eq!(stored.len(), 7);

    // As from a member of an older version, or from one whose queries fail.
    *findings(&mut seen, 1) = Findings::default();
    assert_eq!(check(&seen).merge(Vec::new()), []);
    assert_eq!(check(&seen).merge(stored.clone()), stored);

    let mut down = healthy();
    objects(&mut down).datastores[0].members.clear();
    assert!(check(&down).merge(stored.clone()).ends_with(&stored));

    *findings(&mut seen, 1) = Findings {
        activity: Some(Activity::default()),
        keys: Some(Vec::new()),
        checksum_failed: Some(false),
        pool: Some(PoolState::Free),
    };
    assert_eq!(check(&seen).merge(stored), []);
}

#[test]
fn more_connections_come_with_the_memory_that_they_need() {
    for (kind, limit, advice) in [
        (Kind::Postgres, 40, "`slipway pg set max_connections=83 --app shop --resource 00000000`"),
        (Kind::Postgres, 80, "`slipway pg set max_connections=163 memory=768M --app"),
        (Kind::Postgres, 1_000, "`slipway pg set max_connections=1500 memory=6G --app"),
        (Kind::Postgres, 1_497, "the limit cannot be raised"),
        (Kind::Mysql, 88, "`slipway mysql set max_connections=176 memory=1280M --app"),
    ] {
        let next = only(kind, |seen| activity(seen).connection_limit = Some(limit)).next;
        assert!(next.starts_with(advice), "{next}");
    }
}

#[test]
fn command_for_a_key_has_only_plain_names_and_breaks_no_foreign_key() {
    let next = |kind, tables: &[&str]| only(kind, |seen| key(seen, 80, tables)).next;
    assert!(
        next(Kind::Postgres, &["Orders", "items"]).contains(r#""app"."Orders" alter "id" type bigint; alter table"#)
    );
    assert!(next(Kind::Mysql, &["orders"]).contains("bigint not null auto_increment'`"));
    assert!(!next(Kind::Mysql, &["orders", "items"]).contains('`'));
    for name in ["a'; touch x; '", "a\"b", "$(id)", "a`b", "a?"] {
        for kind in [Kind::Postgres, Kind::Mysql] {
            let next = next(kind, &[name]);
            assert!(!next.contains('`') && !next.contains(name), "{next}");
        }
    }
}

#[test]
fn finding_hides_no_other_alert() {
    let alerts = |inject: Inject| {
        let mut seen = healthy();
        inject(&mut seen);
        let found = check(&seen).found.into_iter().filter(|found| !found.is_effect && found.condition.severity != Info);
        Vec::from_iter(found.map(|found| found.condition.code))
    };
    let failing = alerts(|seen| {
        key(seen, 95, &["orders"]);
        objects(seen).traffic = Some([(id(SHOP), Traffic { requests: 100, errors: 5, abandoned: 90 })].into());
    });
    assert_eq!(failing, [Fault::DatastoreKeyLow, Fault::ErrorRateHigh]);
    let piled_up = alerts(|seen| {
        activity(seen).blocker = Some(LongSession { is_maintenance: true, is_overdue: false, ..STUCK });
        activity(seen).connection_limit = Some(40);
    });
    assert_eq!(piled_up, [Fault::DatastoreConnectionsLow]);
}
