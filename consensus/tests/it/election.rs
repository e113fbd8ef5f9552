//! Elections among clients of a member.

use std::time::Duration;

use os::signal::Shutdown;
use store_client::{Election, Repeat, StoreClient, StoreError, Txn};

use crate::cluster::Member;

fn candidate(store: &StoreClient, name: &str) -> Election {
    Election::new(store, "leader".to_owned(), name.into(), Duration::from_secs(60))
}

#[test]
fn deposed_leader_writes_nothing() {
    let member = Member::start();
    let (store, shutdown) = (member.client(), Shutdown::new());
    let first = candidate(&store, "one").take(&shutdown).unwrap().unwrap();
    assert!(candidate(&store, "two").take(&shutdown).unwrap().is_none());
    first.store().put("kept", b"one", None).unwrap();
    first.store().put("dropped", b"one", None).unwrap();
    assert!(first.store().delete("dropped").unwrap().1);
    assert!(!first.store().delete("dropped").unwrap().1);
    let refused = first.store().txn(Txn::new().if_absent("kept").or_read("kept"), Repeat::Harmless).unwrap();
    assert_eq!((refused.succeeded, refused.read.len()), (false, 1), "a comparison of the caller's own fails as usual");

    store.lease_revoke(first.lease()).unwrap();
    let second = candidate(&store, "two").campaign(&shutdown).unwrap();
    let attempts = [
        first.store().put("kept", b"late", None).map(drop),
        first.store().delete("kept").map(drop),
        first.store().txn(Txn::new().put("kept", "late"), Repeat::Harmful).map(drop),
        first.store().check_term(),
    ];
    assert!(attempts.iter().all(|attempt| matches!(attempt, Err(StoreError::Deposed { .. }))), "{attempts:?}");
    assert!(!store.txn(first.guard(Txn::new().put("kept", "late")), Repeat::Harmless).unwrap().succeeded);
    assert_eq!(store.get("kept").unwrap().unwrap().value, b"one");
    second.store().check_term().unwrap();
    shutdown.ask();
    second.end().wait();
}

#[test]
fn waiting_candidate_follows_one_that_resigns() {
    let member = Member::start();
    let (store, shutdown) = (member.client(), Shutdown::new());
    let first = candidate(&store, "one").campaign(&shutdown).unwrap();
    // A key that only begins like the election's is not part of it.
    store.put("leaders", b"", None).unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| candidate(&store, "two").campaign(&shutdown).unwrap());
        store.delete("leaders").unwrap();
        first.store().check_term().unwrap();
        first.resign();
        assert!(waiting.join().unwrap().since() > first.since());
    });
    shutdown.ask();
    assert!(candidate(&store, "three").campaign(&shutdown).is_none());
}

#[test]
fn only_a_unique_candidate_replaces_its_earlier_run() {
    let member = Member::start();
    let (store, shutdown) = (member.client(), Shutdown::new());
    let earlier = candidate(&store, "one").take(&shutdown).unwrap().unwrap();
    assert!(candidate(&store, "one").take(&shutdown).unwrap().is_none());
    assert!(candidate(&store, "two").unique().take(&shutdown).unwrap().is_none());
    let later = candidate(&store, "one").unique().take(&shutdown).unwrap().unwrap();
    earlier.end().wait();
    earlier.resign();
    later.store().check_term().unwrap();
    shutdown.ask();
}
