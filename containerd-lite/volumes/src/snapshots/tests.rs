use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

fn name(text: &str) -> VolumeName {
    VolumeName::parse(text).unwrap()
}

fn always(_: Copied) -> bool {
    true
}

fn free() -> Result<(), ApiError> {
    Ok(())
}

/// Nothing uses the volume.
struct Nobody;

impl Frozen for Nobody {
    fn holds(&self) -> bool {
        true
    }
}

fn nobody() -> Result<Nobody, ApiError> {
    Ok(Nobody)
}

struct LetGo<'a>(&'a AtomicBool);

impl Frozen for LetGo<'_> {
    fn holds(&self) -> bool {
        true
    }
}

impl Drop for LetGo<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[test]
fn snapshot_is_of_one_moment_and_can_be_gone_back_to() {
    if !testkit::root::granted("snapshot_is_of_one_moment_and_can_be_gone_back_to") {
        return;
    }
    let dir = testkit::TempDir::new("snapshots");
    let volumes = Volumes::open(dir.path()).unwrap();
    let data = name("data");
    let path = volumes.ensure(&data, 7, 7).unwrap();
    let (wanted, stands, ends) = (AtomicBool::new(false), AtomicBool::new(false), AtomicBool::new(false));
    let (mut pairs, mut last) = (0, 0);
    std::thread::scope(|scope| {
        // Two files that are never different when this writer stands still.
        scope.spawn(|| {
            for number in 1_u64.. {
                while wanted.load(Ordering::SeqCst) {
                    stands.store(true, Ordering::SeqCst);
                    std::thread::yield_now();
                }
                stands.store(false, Ordering::SeqCst);
                if ends.load(Ordering::SeqCst) {
                    return;
                }
                for file in ["one", "two"] {
                    fs::write(path.join(file), format!("{number:020}")).unwrap();
                }
            }
        });
        testkit::wait_until("something is written", FREEZE_MAX * 10, || path.join("two").exists().then_some(()));
        let hold = || {
            wanted.store(true, Ordering::SeqCst);
            testkit::wait_until("it stands", FREEZE_MAX * 10, || stands.load(Ordering::SeqCst).then_some(()));
            Ok(LetGo(&wanted))
        };
        for _ in 0..5 {
            let (snapshot, about) = volumes.snapshot(&data, None, &hold, &mut always).unwrap();
            let tree = dir.path().join(".snapshots/data").join(snapshot.as_str()).join("tree");
            let read = |file: &str| fs::read_to_string(tree.join(file)).unwrap();
            assert_eq!(read("one"), read("two"));
            assert!(about.bytes > 0, "{about:?}");
            pairs += 1;
            last = read("one").parse().unwrap();
        }
        ends.store(true, Ordering::SeqCst);
    });
    assert_eq!((pairs, volumes.snapshots().unwrap().len()), (5, 5));

    let third = SnapshotName::parse("5").unwrap();
    let origin = Origin { volume: &data, snapshot: &third };
    fs::write(path.join("one"), "spoilt").unwrap();
    volumes.create(&name("other"), Some(origin), &free, &mut always).unwrap();
    let refuse = || Err(ApiError::new(Code::Conflict, "it is used"));
    let refused = volumes.create(&data, Some(origin), &refuse, &mut always).unwrap_err();
    assert!(matches!(refused, SnapshotError::Refused(_)));
    assert_eq!(fs::read_to_string(path.join("one")).unwrap(), "spoilt");
    let kept = volumes.create(&data, Some(origin), &free, &mut always).unwrap().unwrap();
    let again = volumes.create(&data, Some(origin), &free, &mut always).unwrap().unwrap();
    assert_ne!(kept, again);
    let spoilt = dir.path().join(".snapshots/data").join(kept.as_str()).join("tree/one");
    assert_eq!(fs::read_to_string(spoilt).unwrap(), "spoilt");
    for _ in 0..REVERTED_MAX {
        volumes.create(&data, Some(origin), &free, &mut always).unwrap();
    }
    assert_eq!(volumes.snapshots().unwrap().len(), 5 + REVERTED_MAX);
    for volume in ["data", "other"] {
        let found: u64 = fs::read_to_string(dir.path().join(volume).join("one")).unwrap().parse().unwrap();
        assert_eq!(found, last);
        assert_eq!(fs::metadata(dir.path().join(volume)).unwrap().uid(), 7);
    }
    assert!(volumes.remove_snapshot(&data, &third).unwrap());
    assert!(!volumes.remove_snapshot(&data, &third).unwrap());
    volumes.remove_snapshots(&data).unwrap();
    assert!(volumes.snapshots().unwrap().is_empty());
}

#[test]
fn unfinished_copies_are_no_volumes_and_go_with_the_next_start() {
    let dir = testkit::TempDir::new("unfinished");
    let half = [".copy-data/a", ".gone-data/a", ".new-data", ".snapshots/data/.copy-1/tree"];
    let half = half.map(|path| dir.path().join(path));
    for path in &half {
        fs::create_dir_all(path).unwrap();
    }
    let volumes = Volumes::open(dir.path()).unwrap();
    assert!(half.iter().all(|path| !path.exists()));
    assert!(volumes.list().unwrap().is_empty() && volumes.snapshots().unwrap().is_empty());
    let data = name("data");
    let missing = volumes.snapshot(&data, None, &nobody, &mut always).unwrap_err();
    assert_eq!(ApiError::from(missing).code, Code::NotFound);
    fs::create_dir(dir.path().join("data")).unwrap();
    fs::write(dir.path().join("data/file"), "x").unwrap();
    let left = volumes.snapshot(&data, None, &nobody, &mut |_| false).unwrap_err();
    assert!(matches!(left, SnapshotError::Abandoned));
    assert_eq!(fs::read_dir(dir.path().join(".snapshots/data")).unwrap().count(), 0);
}

/// One that is let go before it should, as often as it says.
struct Fidgets<'a>(&'a Path, &'a Cell<u32>);

impl Frozen for Fidgets<'_> {
    fn holds(&self) -> bool {
        let left = self.1.get();
        self.1.set(left.saturating_sub(1));
        if left > 0 {
            fs::write(self.0, left.to_string()).unwrap();
        }
        left == 0
    }
}

#[test]
fn a_copy_during_which_somebody_was_let_go_is_made_again() {
    let dir = testkit::TempDir::new("fidgets");
    let volumes = Volumes::open(dir.path()).unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    let file = dir.path().join("data/file");
    fs::write(&file, "first").unwrap();
    let left = Cell::new(2);
    let hold = || Ok(Fidgets(&file, &left));
    volumes.snapshot(&name("data"), None, &hold, &mut always).unwrap();
    assert_eq!(fs::read_to_string(dir.path().join(".snapshots/data/1/tree/file")).unwrap(), "1");
    left.set(u32::MAX);
    let restless = volumes.snapshot(&name("data"), None, &hold, &mut always).unwrap_err();
    assert!(matches!(restless, SnapshotError::Restless(_)));
}

#[test]
fn a_copy_waits_for_a_job_that_is_starting() {
    let dir = testkit::TempDir::new("starting");
    let volumes = Volumes::open(dir.path()).unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    let attempts = Cell::new(0);
    let hold = || match attempts.replace(attempts.get() + 1) {
        0 | 1 => Err(ApiError::retryable(Code::Conflict, "a job is starting")),
        _ => Ok(Nobody),
    };
    volumes.snapshot(&name("data"), None, &hold, &mut always).unwrap();
    assert_eq!(attempts.get(), 3);
}

#[test]
fn a_second_copy_at_the_same_time_is_told_to_wait() {
    let dir = testkit::TempDir::new("turns");
    let volumes = Volumes::open(dir.path()).unwrap();
    fs::create_dir(dir.path().join("data")).unwrap();
    let none = Cell::new(0);
    let still = || Ok(Fidgets(dir.path(), &none));
    let hold = || {
        let second = volumes.snapshot(&name("data"), None, &still, &mut always).unwrap_err();
        assert_eq!(testkit::codes::record(ApiError::from(second).fault()), host_types::Fault::RateLimited);
        still()
    };
    volumes.snapshot(&name("data"), None, &hold, &mut always).unwrap();
}
