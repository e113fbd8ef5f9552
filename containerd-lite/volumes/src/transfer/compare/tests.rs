use std::fs;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use stdx::Rng;

use super::super::tests::{change, listing};
use super::super::{Journal, Roots, Sender};
use super::*;

/// Run `test` with a source directory whose tree `data` has a connected standby, and with the path of that tree's copy.
fn with_standby(test: impl FnOnce(&mut Sender, &Path, &Path)) {
    let dir = testkit::TempDir::new("compare");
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

/// Send and commit the changes. Files that changed before the second `settled` are read again only if they change again.
fn round(sender: &mut Sender, from: &Path, settled: i64) {
    let roots = Roots::from([(c"data".to_owned(), c"data".to_owned())]);
    sender.ahead((from, &roots), settled, &mut |_| true).unwrap();
    sender.commit(Duration::ZERO).unwrap();
}

/// The repaired and the damaged files of a whole comparison in steps of `bytes`.
fn compare_all(sender: &mut Sender, from: &Path, bytes: u64) -> (Vec<String>, Vec<String>) {
    let mut cursor = Cursor::new();
    let (mut repaired, mut damaged) = (Vec::new(), Vec::new());
    loop {
        let compared = sender.compare(from, &mut cursor, bytes).unwrap();
        repaired.extend(compared.repaired);
        damaged.extend(compared.damaged);
        if compared.is_complete {
            return (repaired, damaged);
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
                assert_eq!((compared.repaired, compared.damaged), (vec![], vec![]), "seed {seed}");
                if compared.is_complete {
                    cursor = Cursor::new();
                }
            }
        });
    }
}

#[test]
fn damaged_source_is_named_and_does_not_overwrite_the_copy() {
    with_standby(|sender, from, copy| {
        let path = from.join("data/file");
        fs::write(&path, "good").unwrap();
        round(sender, from, i64::MAX);
        // A failing disk leaves the change time as it was. Here the model learns the new one instead.
        fs::write(&path, "gold").unwrap();
        let version = Version::of(&nix::sys::stat::stat(&path).unwrap(), i64::MAX);
        for entries in sender.mirror.dirs.values_mut() {
            entries.get_mut(c"file").into_iter().for_each(|known| known.version = version);
        }
        assert_eq!(compare_all(sender, from, 1 << 20), (vec![], vec!["file".to_owned()]));
        round(sender, from, i64::MAX);
        assert_eq!(fs::read_to_string(copy.join("file")).unwrap(), "good");
    });
}
