use alloc::vec;

use host_types::datastore::LongSession;

use super::*;

fn running(id: u64, work: Work, open_s: u32) -> Session {
    Session { id, work, open_s, ..Session::default() }
}

fn idle(id: u64, work: Work, seconds: u32) -> Session {
    Session { idle_s: seconds, ..running(id, work, seconds) }
}

fn waiting(id: u64, work: Work, seconds: u32, blocked_by: &[u64]) -> Session {
    Session { waiting_s: Some(seconds), blocked_by: blocked_by.into(), ..running(id, work, seconds) }
}

fn after(last: &Activity, sessions: &[Session]) -> Activity {
    activity(last, &Sample { sessions: sessions.into(), ..Sample::default() }, 0)
}

/// The session and whether it is overdue.
fn verdict(found: Option<LongSession>) -> Option<(Option<u64>, bool)> {
    found.map(|found| (found.id, found.is_overdue))
}

#[test]
fn blocker_is_the_head_of_the_queue_and_maintenance_is_not_overdue() {
    use Work::{App, Dump, Platform, SchemaChange};
    let behind_migration = |head| vec![head, waiting(2, SchemaChange, 40, &[1]), waiting(3, App, 30, &[2])];
    let cases = [
        (vec![idle(1, App, 60), waiting(2, App, 19, &[1])], None),
        (vec![idle(1, App, 60), waiting(2, App, 20, &[1])], Some((Some(1), true))),
        (behind_migration(idle(1, App, 60)), Some((Some(1), true))),
        (behind_migration(idle(1, Dump, 60)), Some((Some(1), false))),
        (behind_migration(running(1, Platform, 60)), Some((None, false))),
        (vec![running(1, SchemaChange, 900), waiting(2, App, 900, &[1])], Some((Some(1), false))),
        (vec![running(1, SchemaChange, 22_000), waiting(2, App, 22_000, &[1])], Some((Some(1), true))),
        (vec![idle(1, SchemaChange, 25), waiting(2, App, 25, &[1])], Some((Some(1), true))),
        (vec![running(1, App, 90), waiting(2, SchemaChange, 60, &[1])], Some((Some(1), false))),
        (vec![running(1, Dump, 90), idle(2, App, 60), waiting(3, App, 30, &[1, 2])], Some((Some(2), true))),
        (vec![waiting(1, App, 30, &[2]), waiting(2, App, 30, &[1])], Some((None, true))),
        (vec![waiting(2, App, 60, &[])], None),
        (vec![idle(1, App, 60), waiting(2, Platform, 60, &[1])], None),
    ];
    for (number, (sessions, expected)) in cases.into_iter().enumerate() {
        assert_eq!(verdict(after(&Activity::default(), &sessions).blocker), expected, "case {number}");
    }
}

#[test]
fn unknown_holder_is_guessed_among_the_transactions_that_are_older_than_the_wait() {
    let guess = |others: &[Session]| {
        let waiter = Session { is_holder_unknown: true, ..waiting(9, Work::App, 30, &[]) };
        let found = after(&Activity::default(), &[others, &[waiter]].concat()).blocker.unwrap();
        (found.id, found.is_guess, found.is_overdue)
    };
    let report = running(1, Work::App, 900);
    let migration = running(2, Work::SchemaChange, 60);
    assert_eq!(guess(&[idle(3, Work::App, 29)]), (None, false, true));
    assert_eq!(guess(&[report.clone(), migration.clone()]), (Some(2), true, false));
    assert_eq!(guess(&[report, migration, idle(3, Work::App, 40)]), (Some(3), true, true));
}

#[test]
fn blocker_stays_while_lock_timeouts_replace_its_waiters() {
    let first = after(&Activity::default(), &[idle(1, Work::App, 50), waiting(2, Work::App, 49, &[1])]);
    let second = after(&first, &[idle(1, Work::App, 55), waiting(3, Work::App, 2, &[1])]);
    assert!(first.blocker.is_some());
    assert_eq!(second, first);
    assert_eq!(after(&second, &[running(4, Work::App, 3), waiting(3, Work::App, 2, &[4])]).blocker, None);
}

#[test]
fn old_transaction_is_overdue_by_the_kind_of_its_work() {
    let cases = [
        (idle(1, Work::App, 29), None),
        (idle(1, Work::App, 30), Some(false)),
        (idle(1, Work::App, 300), Some(true)),
        (idle(1, Work::SchemaChange, 300), Some(true)),
        (Session { open_s: 0, ..idle(1, Work::App, 9_000) }, None),
        (running(1, Work::App, 3_599), None),
        (running(1, Work::App, 3_600), Some(true)),
        (running(1, Work::SchemaChange, 20_000), None),
        (idle(1, Work::Dump, 20_000), None),
        (idle(1, Work::Dump, 22_000), Some(true)),
        (running(1, Work::Platform, 90_000), None),
    ];
    for (number, (session, expected)) in cases.into_iter().enumerate() {
        let found = after(&Activity::default(), &[session]).old_transaction;
        assert_eq!(found.map(|found| found.is_overdue), expected, "case {number}");
    }
    let older = Session { idle_s: 40, ..running(1, Work::App, 900) };
    let found = after(&Activity::default(), &[older, idle(2, Work::App, 400)]).old_transaction;
    assert_eq!(verdict(found), Some((Some(2), true)));
}

#[test]
fn connections_and_memory_end_below_the_level_at_which_they_begin() {
    let mut last = Activity::default();
    for (used, connection_limit, memory_percent) in [
        (84, None, None),
        (89, None, Some(85)),
        (103, Some(100), Some(100)),
        (80, Some(100), Some(80)),
        (79, None, None),
    ] {
        let usage = Usage { used, limit: 100 };
        last = activity(&last, &Sample { connections: usage, memory: usage, ..Sample::default() }, 0);
        assert_eq!((last.connection_limit, last.memory_percent), (connection_limit, memory_percent), "{used}");
    }
}

#[test]
fn full_memory_is_no_problem_while_keys_can_be_evicted() {
    for (evictable, expected) in [(0, Some(100)), (9, Some(100)), (10, None), (100, None)] {
        let memory = Usage { used: 64, limit: 64 };
        let sample = Sample { memory, evictable: Usage { used: evictable, limit: 100 }, ..Sample::default() };
        assert_eq!(activity(&Activity::default(), &sample, 0).memory_percent, expected);
    }
}

#[test]
fn wraparound_names_a_session_only_if_it_holds_vacuum_back() {
    let found = |xid_age, held| {
        let sessions = vec![Session { xid_age: held, ..running(7, Work::App, 1) }];
        activity(&Activity::default(), &Sample { xid_age, sessions, ..Sample::default() }, 0).wraparound
    };
    assert_eq!(found(400_000_000, 400_000_000), None);
    assert_eq!(found(1_200_000_000, 1_000), Some(Wraparound { percent: 55, session: None, database: None }));
    assert_eq!(found(1_200_000_000, 1_100_000_000), Some(Wraparound { percent: 55, session: Some(7), database: None }));
}

#[test]
fn fullest_key_is_reported_with_plain_names_of_bounded_size() {
    let key = |percent, name: &str| IntegerKey {
        percent,
        sequence: Some([name.into(), name.into()]),
        columns: vec![[name.into(), name.into(), name.into()]; 50],
        ..IntegerKey::default()
    };
    assert_eq!(low_keys(vec![key(74, "a")]), []);
    let found = low_keys(vec![key(80, "a"), key(99, &"b'\n\u{e4}".repeat(99))]);
    let expected = key(95, &"b???".repeat(16));
    assert_eq!(found, [IntegerKey { columns: expected.columns[..8].into(), has_more_columns: true, ..expected }]);
}
