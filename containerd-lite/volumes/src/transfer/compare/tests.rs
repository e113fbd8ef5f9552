use std::fs;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use stdx::Rng;

use super::super::tests::{change, listing};
use super::super::{Damage, Journal, Roots, Sender};
use super::*;

/// Run `test` with a source directory whose tree `data` has a connected standby, and with the path of that tree's copy.
pub(in crate::transfer) fn with_standby(test: impl FnOnce(&mut Sender, &Path, &Path)) {
    connect(&testkit::TempDir::new("compare"), test);
}

fn connect(dir: &testkit::TempDir, test: impl FnOnce(&mut Sender, &Path, &Path)) {
    let from = dir.path().join("from");
    fs::create_dir_all(from.join("data")).unwrap();
    fs::create_dir_all(from.join("outside")).unwrap();
    let journal = Journal::at(dir.path().join("standby"));
    journal.create().unwrap();
    let (near, far) = UnixStream::pair().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| journal.receive(Wire::new(far, Vec::new())?, 1, &"h2".parse().unwrap()));
        let mut sender = Sender::open(Wire::new(near, Vec::new()).unwrap(), 0, &mut |_| true).unwrap();
        test(&mut sender, &from, &journal.copy_dir().join("data"));
    });
}

/// Send and commit the changes. Files that changed before the time `settled` are read again only if they change again.
fn round(sender: &mut Sender, from: &Path, settled: i64) {
    let roots = Roots::from([(c"data".to_owned(), c"data".to_owned())]);
    sender.ahead((from, &roots), settled, &mut |_| true).unwrap();
    sender.commit(Duration::ZERO).unwrap();
}

fn damaged(sender: &Sender) -> Vec<String> {
    sender.sent.damaged().iter().map(Damage::name).collect()
}

/// The repaired and the damaged files of a whole comparison in steps of `bytes`.
fn compare_all(sender: &mut Sender, from: &Path, bytes: u64) -> (Vec<String>, Vec<String>) {
    let mut cursor = Cursor::new();
    let mut repaired = Vec::new();
    loop {
        let compared = sender.compare(from, &mut cursor, bytes).unwrap();
        repaired.extend(compared.repaired);
        if compared.is_complete {
            return (repaired, damaged(sender));
        }
    }
}

/// Change a byte, a length or the existence of a file, and keep its modification time.
fn damage(path: &Path, rng: &mut Rng) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let about = file.metadata().unwrap();
    match rng.below(8) {
        0 => return fs::remove_file(path).unwrap(),
        1 if about.len() > 0 => file.set_len(rng.below(about.len())).unwrap(),
        kind if kind == 2 || about.len() == 0 => file.set_len(about.len() + 1 + rng.below(100_000)).unwrap(),
        _ => {
            let at = rng.below(about.len());
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
        }
    }
    file.set_modified(about.modified().unwrap()).unwrap();
}

/// The files of a tree that have one name.
fn files(top: &Path) -> Vec<PathBuf> {
    let is_single = |about: fs::Metadata| about.is_file() && std::os::unix::fs::MetadataExt::nlink(&about) == 1;
    listing(top).into_keys().filter(|name| fs::symlink_metadata(top.join(name)).is_ok_and(is_single)).collect()
}

#[test]
fn fuzz_each_damage_of_a_copy_is_found_and_repaired() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        with_standby(|sender, from, copy| {
            let top = from.join("data");
            (0..60).for_each(|_| change(&top, &from.join("outside"), &mut rng));
            fs::write(top.join("plain"), "text").unwrap();
            round(sender, from, i64::MAX);
            assert_eq!(compare_all(sender, from, 1), (vec![], vec![]), "seed {seed}");
            let names = files(&top);
            for number in 0..50 {
                let name = &names[rng.index(names.len())];
                damage(&copy.join(name), &mut rng);
                let (repaired, damaged) = compare_all(sender, from, 1 + rng.below(300_000));
                assert!(!repaired.is_empty() && damaged.is_empty(), "seed {seed}, {number}: {name:?}");
                round(sender, from, i64::MAX);
                assert_eq!(listing(copy), listing(&top), "seed {seed}, {number}: {name:?}");
            }
        });
    }
}

#[test]
fn fuzz_changes_between_the_steps_of_a_comparison_are_no_damage() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        with_standby(|sender, from, _| {
            let mut cursor = Cursor::new();
            for _ in 0..25 {
                (0..4).for_each(|_| change(&from.join("data"), &from.join("outside"), &mut rng));
                round(sender, from, 0);
                change(&from.join("data"), &from.join("outside"), &mut rng);
                let compared = sender.compare(from, &mut cursor, 60_000).unwrap();
                assert_eq!((compared.repaired, damaged(sender)), (vec![], vec![]), "seed {seed}");
                if compared.is_complete {
                    cursor = Cursor::new();
                }
            }
        });
    }
}

fn write_at(path: &Path, at: u64, bytes: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

/// A failing disk leaves the change time as it was. Here the source learns the new one instead.
fn rot(sender: &mut Sender, path: &Path) {
    write_at(path, 0, b"rot");
    let version = Version::of(&nix::sys::stat::stat(path).unwrap(), i64::MAX).unwrap();
    let file = File::open(path).unwrap();
    let blocks = Blocks { file: &file, len: file.metadata().unwrap().len(), block_bytes: 32 << 10 };
    for known in sender.mirror.dirs.values_mut().filter_map(|entries| entries.get_mut(c"file")) {
        let Kind::File(hashes) = &known.kind else { panic!("{known:?}") };
        sender.sent.record(version, super::super::sent::digest(hashes, blocks));
        known.version = Some(version);
    }
}

#[test]
fn damaged_source_is_named_and_never_overwrites_the_copy() {
    let dir = testkit::TempDir::new("compare");
    let good = [vec![1; 100_000], vec![0; 100_000], vec![2; 100]].concat();
    let named = vec!["file".to_owned()];
    let mut known = Vec::new();
    connect(&dir, |sender, from, copy| {
        fs::write(from.join("data/file"), &good).unwrap();
        round(sender, from, i64::MAX);
        rot(sender, &from.join("data/file"));
        // The repair of another block must not take the damaged one along.
        write_at(&copy.join("file"), 70_000, b"rot");
        assert_eq!(compare_all(sender, from, 1 << 20), (named.clone(), named.clone()));
        round(sender, from, i64::MAX);
        assert!(fs::read(copy.join("file")).unwrap() == good);
        known = sender.sent.damaged().to_vec();
    });
    connect(&dir, |sender, from, copy| {
        sender.sent.adopt(known);
        round(sender, from, i64::MAX);
        assert!(fs::read(copy.join("file")).unwrap() == good);
        assert_eq!(damaged(sender), named);

        fs::remove_file(from.join("data/file")).unwrap();
        round(sender, from, i64::MAX);
        assert_eq!(damaged(sender), Vec::<String>::new());
    });
}

#[test]
fn new_connection_repairs_the_copy_and_a_planned_comparison_its_links() {
    let dir = testkit::TempDir::new("compare");
    let mut sent = Sent::default();
    connect(&dir, |sender, from, copy| {
        fs::write(from.join("data/file"), "good").unwrap();
        std::os::unix::fs::symlink("file", from.join("data/link")).unwrap();
        round(sender, from, i64::MAX);
        fs::remove_file(copy.join("link")).unwrap();
        std::os::unix::fs::symlink("fila", copy.join("link")).unwrap();
        sender.resend_links();
        round(sender, from, i64::MAX);
        assert_eq!(fs::read_to_string(copy.join("link")).unwrap(), "good");
        write_at(&copy.join("file"), 2, b"l");
        sent = std::mem::take(&mut sender.sent);
    });
    connect(&dir, |sender, from, copy| {
        sender.sent = sent;
        round(sender, from, i64::MAX);
        assert_eq!(fs::read_to_string(copy.join("file")).unwrap(), "good");
    });
}
