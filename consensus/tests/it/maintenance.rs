//! Snapshots, compaction, a second process, a full disk.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use consensus::{ClientRequest, ClientResponse, Replica, StartError};
use consensus_core::store::command::{Command, Put};
use store_client::{Repeat, StoreClient, StoreError, Txn};

use crate::cluster::Member;

fn small() -> Member {
    Member::tuned(|options| {
        options.settings.segment_bytes = 16 << 10;
        options.settings.snapshot_bytes = 16 << 10;
        options.settings.history_changes_max = 100;
    })
}

fn names(member: &Member, extension: &str) -> usize {
    let entries = fs::read_dir(member.data_dir()).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.extension().is_some_and(|found| found == extension)).count()
}

#[test]
fn maintenance_bounds_log_and_history_and_keeps_the_keys() {
    let mut member = small();
    let client = member.client();
    for round in 0..1000 {
        client.put(&format!("k/{}", round % 40), &[b'x'; 100], None).unwrap();
    }
    testkit::wait_until("the log to be short", Duration::from_secs(10), || (names(&member, "log") <= 4).then_some(()));
    assert_eq!(names(&member, "snap"), 1);
    let (_, answer) = member.replica().inbox().ask(ClientRequest::Status).unwrap();
    let ClientResponse::Status(status) = answer else { panic!("no status") };
    assert!(status.store.history < 300, "{:?}", status.store);
    let before = client.select("k/", |record| Ok(Some(record))).unwrap();
    member.restart();
    assert_eq!(client.select("k/", |record| Ok(Some(record))).unwrap(), before);
    assert_eq!((before.0.len(), before.1), (40, 1001));
}

/// All versions of a key that nobody may forget yet are more than one piece of a snapshot holds.
#[test]
fn maintenance_keeps_a_key_that_changes_often() {
    let mut member = small();
    let key: Arc<[u8]> = Arc::from(&b"hot"[..]);
    let value: Arc<[u8]> = Arc::from(vec![b'x'; 1 << 20]);
    for _ in 0..40 {
        let (key, value) = (Arc::clone(&key), Arc::clone(&value));
        let put = Put { key, value, lease: 0, prev_kv: false, ignore_value: false, ignore_lease: false };
        let _ = member.replica().inbox().ask(ClientRequest::Write(Command::Put(put))).unwrap();
    }
    testkit::wait_until("a snapshot", Duration::from_secs(10), || (names(&member, "snap") > 0).then_some(()));
    member.restart();
    let (_, answer) = member.replica().inbox().ask(ClientRequest::Status).unwrap();
    let ClientResponse::Status(status) = answer else { panic!("no status") };
    assert_eq!((status.store.history, status.store.bytes >> 20), (40, 40));
}

#[test]
fn maintenance_second_process_is_refused() {
    let member = Member::start();
    assert!(matches!(Replica::open(member.options()), Err(StartError::InUse { .. })));
}

/// Removing an app also writes an event and stop orders for its jobs.
fn removals_go_on(client: &StoreClient) {
    let removal = Txn::new().delete("k/1").put("event/1", [b'e'; 1000]).put("before", b"2");
    assert!(client.txn(removal, Repeat::Harmless).unwrap().succeeded);
    client.put("before", b"stop", None).unwrap();
    let is_refused = |txn: Txn| matches!(client.txn(txn, Repeat::Harmless), Err(StoreError::Refused { code: 8, .. }));
    assert!(is_refused(Txn::new().put("event/2", b"no more than news")));
    assert!(is_refused(Txn::new().delete("k/2").put("event/2", vec![b'e'; 20_000])));
    assert!(client.get("k/2").unwrap().is_some());
}

#[test]
fn maintenance_full_quota_refuses_writes_and_takes_removals() {
    let member = Member::tuned(|options| options.settings.quota_bytes = 400_000);
    let client = member.client();
    client.put("before", b"1", None).unwrap();
    let refused = (0..1000).find_map(|n| client.put(&format!("k/{n}"), &[b'x'; 1000], None).err());
    let Some(StoreError::Refused { code: 8, message }) = refused else { panic!("never refused: {refused:?}") };
    assert!(message.ends_with("database space exceeded"), "{message}");
    removals_go_on(&client);
}

/// A disk of 256 KiB that others fill up.
#[test]
fn root_full_disk_refuses_writes_and_takes_deletes() {
    if !testkit::root::granted("root_full_disk_refuses_writes_and_takes_deletes") {
        return;
    }
    let member = Member::on_small_disk("256k", |options| {
        options.settings.segment_bytes = 16 << 10;
        options.settings.snapshot_bytes = 16 << 10;
    });
    let client = member.client();
    client.put("before", b"1", None).unwrap();
    fs::write(member.data_dir().join("ballast"), vec![1; 1 << 20]).unwrap_err();
    let refused = (0..2000).find_map(|n| client.put(&format!("k/{n}"), &[b'x'; 200], None).err());
    let Some(StoreError::Refused { code, message }) = refused else { panic!("never refused: {refused:?}") };
    assert_eq!(code, 8, "{message}");
    assert!(message.contains("disk of the store is full"), "{message}");
    assert!(client.get("before").unwrap().is_some());
    assert!(client.delete("k/0").unwrap().1);
    removals_go_on(&client);
    fs::remove_file(member.data_dir().join("ballast")).unwrap();
    testkit::wait_until("writes to be taken again", Duration::from_secs(10), || client.put("after", b"2", None).ok());
}
