//! Logs and snapshots that are torn, cut and flipped.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::disk::{Directory, Disk};
use consensus::snapshot::{self, SnapshotError, SnapshotWriter};
use consensus::wal::{Identity, Recovery, Wal, WalError};
use consensus_core::raft::{Entry, HardState, MemberId, Membership, Payload, SnapshotMeta};
use consensus_core::store::Store;
use consensus_core::store::snapshot::SnapshotReader;
use testkit::TempDir;

const WHO: Identity = Identity { cluster_id: 1, member_id: 2 };
const SEGMENT: u64 = 2048;

fn entry(index: u64) -> Entry {
    Entry {
        term: 1,
        index,
        payload: Payload::Command { id: index, command: Arc::from(format!("value {index}").as_bytes()) },
    }
}

fn disk(dir: &Path) -> Arc<dyn Disk> {
    Arc::new(Directory::new(dir))
}

fn nobody() -> SnapshotMeta {
    SnapshotMeta { index: 0, term: 0, membership: Arc::new(Membership::default()) }
}

/// Open a log and return it with its recovered state.
fn open(dir: &Path, who: Identity, strict: bool) -> Result<(Wal, HardState, Vec<Entry>), WalError> {
    let mut recovery = Recovery::new(nobody(), usize::MAX, Box::new(|_| Ok(())));
    recovery.strict = strict;
    let wal = Wal::open(&disk(dir), who, SEGMENT, &mut recovery)?;
    let restored = recovery.into_restored();
    Ok((wal, restored.hard_state, restored.entries))
}

/// A log of `count` synced entries, each in a frame of its own.
fn write_log(dir: &Path, count: u64) {
    let (mut wal, ..) = open(dir, WHO, false).unwrap();
    wal.save_state(HardState { term: 1, vote: Some(MemberId(2)) });
    for index in 1..=count {
        wal.append(&[entry(index)]);
        wal.sync().unwrap();
    }
}

fn read_log(dir: &Path) -> Result<Vec<Entry>, WalError> {
    open(dir, WHO, false).map(|(_, _, entries)| entries)
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    found.sort();
    found
}

fn copy(from: &Path) -> TempDir {
    let to = TempDir::new("wal");
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        // A thread may still fill the spare segment, and renames it when it is done.
        if path.extension().is_some_and(|extension| extension == "new") {
            continue;
        }
        fs::copy(&path, to.path().join(path.file_name().unwrap())).unwrap();
    }
    to
}

fn end_of(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1
}

#[test]
fn wal_holds_everything_across_segments_and_later_writes_replace() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 300);
    assert!(segments(dir.path()).len() > 2);
    assert_eq!(read_log(dir.path()).unwrap(), (1..=300).map(entry).collect::<Vec<_>>());
    let (mut wal, hard_state, _) = open(dir.path(), WHO, false).unwrap();
    assert_eq!(hard_state, HardState { term: 1, vote: Some(MemberId(2)) });
    let other = Entry { term: 2, ..entry(100) };
    wal.append(std::slice::from_ref(&other));
    wal.sync().unwrap();
    drop(wal);
    let entries = read_log(dir.path()).unwrap();
    assert_eq!((entries.len(), entries.last()), (100, Some(&other)));
}

#[test]
fn wal_torn_at_any_byte_of_the_last_frame_loses_that_frame_only() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 5);
    let path = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let end = end_of(&bytes);
    let last = end - (8 + 1 + 2 + 4 + 1 + 7);
    for cut in last..end {
        let torn = copy(dir.path());
        let path = torn.path().join(path.file_name().unwrap());
        let mut bytes = bytes.clone();
        bytes[cut..].fill(0);
        fs::write(&path, &bytes).unwrap();
        let entries = read_log(torn.path()).unwrap();
        assert_eq!(entries.len(), 4, "cut at {cut} of {end}");
        // Entries appended after the truncation are recovered.
        let (mut wal, ..) = open(torn.path(), WHO, false).unwrap();
        wal.append(&[entry(5), entry(6)]);
        wal.sync().unwrap();
        drop(wal);
        assert_eq!(read_log(torn.path()).unwrap().len(), 6);
    }
}

#[test]
fn wal_with_a_flipped_byte_before_a_synced_frame_is_refused() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 5);
    let path = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let last = end_of(&bytes) - (8 + 1 + 2 + 4 + 1 + 7);
    for place in 0..last {
        let flipped = copy(dir.path());
        let path = flipped.path().join(path.file_name().unwrap());
        let mut bytes = bytes.clone();
        bytes[place] ^= 0x40;
        fs::write(&path, &bytes).unwrap();
        let error = read_log(flipped.path()).unwrap_err();
        assert!(matches!(error, WalError::Corrupt { .. }), "byte {place}: {error:?}");
    }
}

#[test]
fn wal_damaged_in_an_older_segment_or_without_one_is_refused() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 300);
    let paths = segments(dir.path());
    let cut = copy(dir.path());
    let first = cut.path().join(paths[0].file_name().unwrap());
    let bytes = fs::read(&first).unwrap();
    fs::write(&first, &bytes[..bytes.len() - 1]).unwrap();
    assert!(matches!(read_log(cut.path()), Err(WalError::Corrupt { .. })));
    fs::remove_file(&paths[1]).unwrap();
    assert!(matches!(read_log(dir.path()), Err(WalError::Missing { .. })));
}

#[test]
fn wal_of_another_member_is_refused() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 1);
    let other = Identity { member_id: 3, ..WHO };
    assert!(matches!(open(dir.path(), other, false), Err(WalError::Foreign { found }) if found == WHO));
}

#[test]
fn snapshot_flipped_or_cut_anywhere_is_refused() {
    let dir = TempDir::new("snapshot");
    let store = Store::new();
    let meta = SnapshotMeta { index: 7, term: 1, membership: Arc::new(Membership::default()) };
    let disk = disk(dir.path());
    let mut writer = SnapshotWriter::begin(&disk, 1, &meta).unwrap();
    let mut reader = SnapshotReader::new(&store, 1000);
    while let Some(piece) = reader.next(&store) {
        writer.piece(&piece).unwrap();
    }
    writer.finish().unwrap();
    assert_eq!(snapshot::list(&*disk).unwrap(), [7]);
    let load = |cluster| snapshot::load(&*disk, 7, cluster);
    assert!(load(1).is_ok_and(|(found, loaded)| found == meta && loaded.same_as(&store)));
    assert!(matches!(load(2), Err(SnapshotError::Foreign { cluster_id: 1, .. })));
    let path = dir.path().join(snapshot::name_of(7));
    let bytes = fs::read(&path).unwrap();
    for place in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[place] ^= 0x10;
        fs::write(&path, &flipped).unwrap();
        assert!(load(1).is_err(), "flipped at {place}");
        fs::write(&path, &bytes[..place]).unwrap();
        assert!(load(1).is_err(), "cut at {place}");
    }
}

/// A member that has others must not forget what it acknowledged: a damaged last frame is told from one that a power cut
/// left, which lacks whole sectors.
#[test]
fn wal_strict_tells_damage_from_a_power_cut() {
    let dir = TempDir::new("wal");
    write_log(dir.path(), 2);
    let (mut wal, ..) = open(dir.path(), WHO, true).unwrap();
    let command = Arc::from(vec![b'x'; 1200]);
    wal.append(&[Entry { term: 1, index: 3, payload: Payload::Command { id: 3, command } }]);
    wal.sync().unwrap();
    drop(wal);
    let path = segments(dir.path()).pop().unwrap();
    let bytes = fs::read(&path).unwrap();
    let (end, start) = (end_of(&bytes), end_of(&bytes) - 1200);
    for place in start..end {
        let damaged = copy(dir.path());
        let path = damaged.path().join(path.file_name().unwrap());
        let mut flipped = bytes.clone();
        flipped[place] ^= 0x01;
        fs::write(&path, &flipped).unwrap();
        assert!(matches!(open(damaged.path(), WHO, true), Err(WalError::Corrupt { .. })), "flipped at {place}");
        assert!(open(damaged.path(), WHO, false).is_ok_and(|(.., entries)| entries.len() == 2));
    }
    for sector in (start / 512..=end / 512).map(|sector| sector * 512) {
        let torn = copy(dir.path());
        let path = torn.path().join(path.file_name().unwrap());
        let mut cut = bytes.clone();
        // Any of its sectors may be missing; the first holds the end of the frame before.
        let first = sector.max(start - (8 + 1 + 3 + 6));
        cut[first..(sector + 512).min(end)].fill(0);
        fs::write(&path, &cut).unwrap();
        assert!(open(torn.path(), WHO, true).is_ok_and(|(.., entries)| entries.len() == 2), "sector {sector}");
    }
}

#[test]
fn wal_damaged_in_a_large_frame_is_told_at_once() {
    let dir = TempDir::new("wal");
    let mut recovery = Recovery::new(nobody(), usize::MAX, Box::new(|_| Ok(())));
    let mut wal = Wal::open(&disk(dir.path()), WHO, 8 << 20, &mut recovery).unwrap();
    // Numbers that look like the lengths of frames, everywhere.
    let command: Vec<u8> = (0..300_000_u32).flat_map(|number| (number % 70_000 + 4_000_000).to_le_bytes()).collect();
    let mut large = entry(1);
    large.payload = Payload::Command { id: 1, command: command.into() };
    wal.append(&[large]);
    wal.sync().unwrap();
    wal.append(&[entry(2)]);
    wal.sync().unwrap();
    drop(wal);
    let path = &segments(dir.path())[0];
    let mut bytes = std::fs::read(path).unwrap();
    bytes[1000] ^= 1;
    std::fs::write(path, bytes).unwrap();
    let before = testkit::thread_cpu();
    assert!(matches!(read_log(dir.path()), Err(WalError::Corrupt { .. })));
    // A minute of CPU time, if each of them were believed.
    assert!((testkit::thread_cpu() - before).as_secs() < 10);
}

/// After an election everything that waited for it is written at once.
#[test]
fn wal_takes_more_than_a_frame_holds() {
    let dir = TempDir::new("wal");
    let mut recovery = Recovery::new(nobody(), usize::MAX, Box::new(|_| Ok(())));
    let mut wal = Wal::open(&disk(dir.path()), WHO, 8 << 20, &mut recovery).unwrap();
    let command: Arc<[u8]> = Arc::from(vec![b'x'; 1 << 20]);
    for index in 1..=40 {
        wal.append(&[Entry { term: 1, index, payload: Payload::Command { id: index, command: Arc::clone(&command) } }]);
    }
    wal.sync().unwrap();
    drop(wal);
    assert_eq!(read_log(dir.path()).unwrap().len(), 40);
}

/// Without its log a member has forgotten whom it voted for.
#[test]
fn wal_gone_beside_a_snapshot_is_damage() {
    let dir = TempDir::new("wal");
    let after = |index| Recovery::new(SnapshotMeta { index, ..nobody() }, usize::MAX, Box::new(|_| Ok(())));
    assert!(matches!(Wal::open(&disk(dir.path()), WHO, SEGMENT, &mut after(7)), Err(WalError::Missing { .. })));
    assert!(Wal::open(&disk(dir.path()), WHO, SEGMENT, &mut after(1)).is_ok(), "a restored store has none yet");
}
