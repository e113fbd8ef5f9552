//! Blobs whose files change on the disk.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use host_types::{ApiError, Digest, Fault, HostId};
use stdx::Rng;
use testkit::{TempDir, wait_until};

use crate::copies::lead;
use crate::{Running, digest_of};

const PATIENCE: Duration = Duration::from_secs(30);
const HOSTS: [&str; 3] = ["first", "second", "third"];

/// Three stores that reach one another, each with its run directory.
fn cluster(scrub_every: Duration) -> [(Running, TempDir); 3] {
    let all = HOSTS.map(|host| {
        let run = TempDir::new("run");
        let running = Running::start(|options, limits| {
            options.copies = Some(blobs::Copies::new(run.path(), HostId::parse(host).unwrap()));
            limits.scrub_every = scrub_every;
        });
        (running, run)
    });
    for (at, (_, run)) in all.iter().enumerate() {
        for other in (0..3).filter(|other| *other != at) {
            lead(run.path(), HOSTS[other], &all[other].0.socket());
        }
    }
    all
}

fn file(store: &Running, digest: &Digest) -> PathBuf {
    store.dir.path().join("blobs/sha256").join(&digest.as_str()[..2]).join(digest.as_str())
}

/// Flip a bit of a blob's file, or cut the file short.
fn damage(store: &Running, digest: &Digest, rng: &mut Rng) {
    let mut content = fs::read(file(store, digest)).unwrap();
    let at = rng.index(content.len());
    if rng.chance(1, 4) {
        content.truncate(at);
    } else {
        content[at] ^= 1 << rng.below(8);
    }
    let new = store.dir.path().join("new");
    fs::write(&new, content).unwrap();
    fs::rename(new, file(store, digest)).unwrap();
}

fn put(store: &Running, number: u64) -> (Digest, Vec<u8>) {
    let content = format!("blob {number} ").repeat(50).into_bytes();
    let digest = digest_of(&content);
    store.client.put(&digest, &mut &content[..]).unwrap();
    (digest, content)
}

fn read(store: &Running, digest: &Digest) -> Result<Vec<u8>, ApiError> {
    let mut content = Vec::new();
    store.client.copy(digest, &mut content)?;
    Ok(content)
}

#[test]
fn fuzz_reader_gets_a_good_copy_and_the_damaged_ones_are_repaired() {
    let stores = cluster(Duration::from_hours(24));
    let mut rng = Rng::new(7);
    let mut damaged = Vec::new();
    for number in 0..200 {
        let (digest, content) = put(&stores[0].0, number);
        let first = rng.index(3);
        let hosts = Vec::from_iter((0..=rng.index(2)).map(|more| &stores[(first + more) % 3].0));
        hosts.iter().for_each(|host| damage(host, &digest, &mut rng));
        for host in hosts {
            assert_eq!(read(host, &digest).unwrap(), content, "{number}");
            damaged.push((file(host, &digest), content.clone()));
        }
    }
    for (path, content) in damaged {
        wait_until("the repair", PATIENCE, || (fs::read(&path).ok()? == content).then_some(()));
    }
}

#[test]
fn scrub_repairs_a_copy_that_nobody_reads_and_names_a_blob_without_a_good_one() {
    let stores = cluster(Duration::from_millis(200));
    let mut rng = Rng::new(1);
    let (digest, content) = put(&stores[0].0, 1);
    damage(&stores[1].0, &digest, &mut rng);
    wait_until("the repair", PATIENCE, || (fs::read(file(&stores[1].0, &digest)).ok()? == content).then_some(()));

    let alone = Running::start(|_, limits| limits.scrub_every = Duration::from_millis(200));
    let (digest, content) = put(&alone, 2);
    let await_status = |damaged: &[Digest]| {
        wait_until("the status", PATIENCE, || (alone.client.status().ok()?.damaged == damaged).then_some(()));
    };
    damage(&alone, &digest, &mut rng);
    await_status(std::slice::from_ref(&digest));
    assert_eq!(testkit::codes::record(read(&alone, &digest).unwrap_err().fault()), Fault::CopyDamaged);
    put(&alone, 2);
    assert_eq!(read(&alone, &digest).unwrap(), content);
    await_status(&[]);
}

#[test]
fn upload_replaces_damage_that_was_not_noticed_and_a_wrong_read_loses_nothing() {
    let alone = Running::start(|_, _| {});
    let (digest, content) = put(&alone, 1);
    damage(&alone, &digest, &mut Rng::new(1));
    put(&alone, 1);
    assert_eq!(fs::read(file(&alone, &digest)).unwrap(), content);

    let aside = alone.dir.path().join("blobs/damaged").join(digest.as_str());
    let (other, content) = put(&alone, 2);
    fs::rename(file(&alone, &other), aside.with_file_name(other.as_str())).unwrap();
    wait_until("its return", PATIENCE, || (read(&alone, &other).ok()? == content).then_some(()));
}

#[test]
fn reader_continues_from_another_host_if_the_disk_refuses() {
    let stores = cluster(Duration::from_hours(24));
    let (digest, content) = put(&stores[0].0, 1);
    let path = file(&stores[0].0, &digest);
    fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
    assert_eq!(read(&stores[0].0, &digest).unwrap(), content);
}
