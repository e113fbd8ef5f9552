//! Scans, indexes and the history at sizes that one reply cannot hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{ClientRequest, ClientResponse};
use stdx::Rng;
use store_client::index::Index;
use store_client::table::Table;
use store_client::wire::{CompactionRequest, Int, RangeRequest};
use store_client::{Repeat, Scan, StoreClient, Txn, endpoints};

use crate::cluster::Member;

fn keys(scan: Scan) -> Vec<String> {
    scan.map(|record| record.unwrap().key).collect()
}

/// Small records come first, so that their size predicts nothing.
fn fill(client: &StoreClient, large: usize) -> Vec<String> {
    let all = Vec::from_iter((0..1_500 + large).map(|number| format!("k/{number:05}")));
    for part in all[..1_500].chunks(100) {
        client.txn(part.iter().fold(Txn::new(), |txn, key| txn.put(key, "x")), Repeat::Harmless).unwrap();
    }
    for key in &all[1_500..] {
        client.put(key, &vec![b'x'; 400_000], None).unwrap();
    }
    all
}

#[test]
fn scan_yields_each_record_once_in_pages_of_bounded_size() {
    let member = Member::start();
    let client = member.client();
    let mut all = fill(&client, 12);
    assert_eq!(keys(client.scan("k/")), all);
    let page = RangeRequest { key: "k/".into(), range_end: "k0".into(), max_bytes: Int(1 << 20), ..Default::default() };
    let page = rpc::Client::socket(&member.socket()).call(&endpoints::RANGE, &[], &page).unwrap();
    assert_eq!((page.kvs.len(), page.more, page.count), (1_503, true, Int(1_512)));
    all.reverse();
    assert_eq!(keys(client.scan("k/").backwards().expecting(1)), all);
    assert_eq!(client.count("k/").unwrap(), all.len());
}

#[test]
fn scan_outlives_the_compaction_of_its_revision() {
    let member = Member::start();
    let client = member.client();
    let all = fill(&client, 0);
    let before = client.revision("k/").unwrap();
    let (mut latest, mut snapshot) = (client.scan("k/"), client.clone().at(before).scan("k/"));
    assert!(latest.next().unwrap().is_ok() && snapshot.next().unwrap().is_ok());
    let revision = Int(client.put("other", b"", None).unwrap().cast_signed());
    let compaction = CompactionRequest { revision, ..Default::default() };
    rpc::Client::socket(&member.socket()).call(&endpoints::COMPACTION, &[], &compaction).unwrap();
    assert_eq!(keys(latest), all[1..]);
    assert!(snapshot.any(|record| record.is_err()));
}

#[test]
fn history_is_bounded_in_bytes() {
    let member = Member::tuned(|options| options.settings.history_bytes_max = 1 << 20);
    let client = member.client();
    for _ in 0..100 {
        client.put("hot", &vec![b'x'; 100_000], None).unwrap();
    }
    testkit::wait_until("the history to be short", Duration::from_secs(30), || {
        let (_, answer) = member.replica().inbox().ask(ClientRequest::Status).unwrap();
        let ClientResponse::Status(status) = answer else { panic!("no status") };
        (status.store.bytes < 1_300_000).then_some(())
    });
}

const BY_OWNER: Index<Vec<String>> = Index::new("by-owner/", Clone::clone);
const INDEXED: Table<Vec<String>> = Table::new("rows/").indexed(&[BY_OWNER]);
/// The same table for a version without the index.
const PLAIN: Table<Vec<String>> = Table::new("rows/");

#[test]
fn index_finds_the_rows_of_a_key_after_any_writes_and_a_repair() {
    let member = Member::start();
    let client = member.client();
    let mut rng = Rng::new(7);
    let mut model = BTreeMap::<String, Vec<String>>::new();
    for round in 0..20 {
        let is_earlier = rng.chance(1, 3);
        let table = if is_earlier { PLAIN } else { INDEXED };
        let mut txn = Txn::new();
        // With their entries, these are more writes than a transaction may have side by side.
        for id in BTreeSet::from_iter((0..110).map(|_| format!("{}/{}", rng.index(3), rng.index(60)))) {
            let old = model.remove(&id).unwrap_or_default();
            if rng.chance(1, 3) {
                txn = table.delete_in(txn, &[&id], &old);
            } else {
                let owners =
                    Vec::from_iter(["a", "a/b", "ab"].into_iter().filter(|_| rng.chance(1, 2)).map(String::from));
                txn = table.put_in(table.unindex(txn, &[&id], &old), &[&id], &owners);
                model.insert(id, owners);
            }
        }
        assert!(client.txn(txn, Repeat::Harmless).unwrap().succeeded);
        assert_eq!(INDEXED.repair_indexes(&client).unwrap() > 0, is_earlier, "round {round}");
        for (key, owners) in [("a", &["a", "a/b"][..]), ("a/b", &["a/b"]), ("ab", &["ab"])] {
            let has = |own: &Vec<String>| owners.iter().any(|owner| own.iter().any(|own| own == owner));
            let expected = BTreeSet::from_iter(model.iter().filter(|(_, own)| has(own)).map(|(id, _)| id.clone()));
            let entries = BY_OWNER.entries(&client, key, 1).collect::<Result<Vec<_>, _>>().unwrap();
            let scanned = INDEXED.entries_by_scan(&client, &BY_OWNER, &[key].into()).unwrap();
            assert_eq!(entries.len(), scanned.len(), "{key} in round {round}");
            for entries in [entries, scanned] {
                let found = INDEXED.fetch(&client, &BY_OWNER, entries).map(|row| row.unwrap().id);
                assert_eq!(BTreeSet::from_iter(found), expected, "{key} in round {round}");
            }
        }
    }
}

#[test]
fn changes_since_a_revision_are_found_without_reading_the_rest() {
    let member = Member::start();
    let client = member.client();
    let mut known = BTreeSet::from_iter(fill(&client, 0));
    let mut rng = Rng::new(1);
    for count in [0, 1, 1, 5, 100] {
        let since = client.revision("k/").unwrap();
        let mut draw = || BTreeSet::from_iter((0..count).map(|_| format!("k/{:05}", rng.below(1_600))));
        let (written, removed) = (draw(), draw());
        written.iter().for_each(|key| _ = client.put(key, b"y", None).unwrap());
        removed.iter().for_each(|key| _ = client.delete(key).unwrap());
        let then = client.clone().at(client.revision("k/").unwrap());
        client.delete("k/00000").unwrap();
        let newer = keys(then.scan("k/").newer_than(since));
        assert!(newer.iter().eq(written.difference(&removed)));
        known.extend(newer);
        let deleted = then.deleted_among("k/", &Vec::from_iter(known.iter().map(String::as_str))).unwrap();
        assert_eq!(deleted, Vec::from_iter(known.intersection(&removed)));
        known = BTreeSet::from_iter(keys(client.scan("k/")));
    }
}
