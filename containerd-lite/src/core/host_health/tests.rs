use data_dir::inodes::Inodes;

use super::*;
use crate::core::disk_pressure::DiskSpace;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn at(seconds: u64) -> Instant {
    Instant::from_millis(seconds * 1_000)
}

fn disk(free_bytes: u64, free_inodes: u64) -> Disk {
    Disk { space: DiskSpace { free: free_bytes, all: 100 * GIB }, inodes: Inodes { free: free_inodes, all: 1_000_000 } }
}

fn codes(health: &HostHealth) -> Vec<Fault> {
    let warnings = health.warnings("/data", None);
    warnings.iter().map(|warning| Fault::stamped(testkit::codes::record_in(warning)).unwrap()).collect()
}

#[test]
fn each_shortage_of_a_disk_has_one_warning_at_once() {
    let cases: [(u64, u64, &[Fault], Option<Fault>); 9] = [
        (50 * GIB, 500_000, &[], None),
        (4 * GIB, 500_000, &[Fault::DiskLow], None),
        (2 * GIB, 500_000, &[Fault::DiskLow], Some(Fault::DiskLow)),
        (MIB, 500_000, &[Fault::DiskFull], Some(Fault::DiskFull)),
        (50 * GIB, 200_000, &[Fault::InodesLow], None),
        (50 * GIB, 100_000, &[Fault::InodesLow], Some(Fault::InodesLow)),
        (50 * GIB, 0, &[Fault::InodesExhausted], Some(Fault::InodesExhausted)),
        (4 * GIB, 0, &[Fault::DiskLow, Fault::InodesExhausted], Some(Fault::InodesExhausted)),
        (0, 0, &[Fault::DiskFull], Some(Fault::DiskFull)),
    ];
    for (bytes, inodes, warnings, unfit) in cases {
        let mut health = HostHealth::default();
        health.observe_disk(at(0), disk(bytes, inodes));
        assert_eq!(codes(&health), warnings, "{bytes} bytes, {inodes} inodes");
        assert_eq!(health.unfit().as_deref().and_then(Fault::stamped), unfit, "{bytes} bytes, {inodes} inodes");
        assert_eq!(health.warnings("/data", None).concat().contains(AVOIDED), unfit.is_some());
    }
}

#[test]
fn value_around_a_threshold_does_not_flap() {
    let mut rng = stdx::Rng::new(28);
    for threshold in [LOW_DISK_BYTES, disk(0, 0).space.tenant_reserve(), GIB] {
        let mut health = HostHealth::default();
        health.observe_disk(at(0), disk(threshold - 1, 500_000));
        let first = (codes(&health), health.unfit());
        for second in 1..1_000 {
            let noise = threshold - threshold / 10 + rng.below(threshold / 5);
            let free = if second % 20 < 5 { 50 * GIB } else { noise };
            health.observe_disk(at(second), disk(free, 500_000));
            assert_eq!((codes(&health), health.unfit()), first, "second {second}");
        }
        (1_000..=1_010).for_each(|second| health.observe_disk(at(second), disk(50 * GIB, 500_000)));
        assert_eq!((codes(&health), health.unfit()), (Vec::new(), None));
    }
}

#[test]
fn memory_warns_only_of_a_lasting_and_real_risk() {
    let cases: [(u64, u64, u64, &[Fault]); 6] = [
        // Fifty idle apps with the default limit.
        (6 * GIB, 50 * GIB, GIB, &[]),
        (GIB + GIB / 2, 50 * GIB, GIB, &[]),
        (900 * MIB, 50 * GIB, GIB, &[Fault::MemoryOvercommitted]),
        (900 * MIB, 7 * GIB, GIB, &[]),
        (300 * MIB, 50 * GIB, GIB, &[Fault::HostMemoryLow]),
        (300 * MIB, 0, 0, &[Fault::HostMemoryLow]),
    ];
    for (available, limits, largest_limit, expected) in cases {
        let memory = Memory { total: 8 * GIB, available, limits, largest_limit };
        assert!(expected.is_empty() || memory.needs_limits());
        let mut health = HostHealth::default();
        (0..15).for_each(|second| health.observe_memory(at(second), memory));
        assert_eq!(codes(&health), [], "a peak");
        health.observe_memory(at(15), memory);
        assert_eq!((codes(&health).as_slice(), health.unfit()), (expected, None), "{memory:?}");
    }
}

#[test]
fn failed_tests_have_one_warning_unless_a_full_disk_explains_them() {
    let mut health = HostHealth::default();
    health.tested(SelfTest::Blobs, Err("refused (unavailable)\nagain".to_owned()));
    health.tested(SelfTest::Storage, Err("Read-only file system".to_owned()));
    assert_eq!(codes(&health), [Fault::HostUnfit]);
    assert_eq!(health.unfit().unwrap(), "the data directory is not writable (host_unfit)");
    health.failed_tests().into_iter().for_each(|test| health.tested(test, Ok(())));
    assert_eq!((codes(&health), health.unfit()), (Vec::new(), None));
    health.set_isolated(true);
    assert_eq!(health.unfit().as_deref().and_then(Fault::stamped), Some(Fault::HostsCutOff));
    health.tested(SelfTest::Storage, Err("No space left on device".to_owned()));
    health.observe_disk(at(0), disk(0, 500_000));
    assert_eq!(codes(&health), [Fault::DiskFull]);
}

#[test]
fn early_purge_of_the_trash_is_no_shortage() {
    let warnings = HostHealth::default().warnings("/data", Some("the trash was purged".to_owned()));
    assert_eq!(warnings, ["the disk was nearly full, so the trash was purged (trash_purged)"]);
}

#[test]
fn repeated_failures_of_local_probes_make_the_host_unfit() {
    let probe =
        |name: &str, outcome| Probe { name: name.to_owned(), outcome, detail: String::new(), commands: Vec::new() };
    let mut health = HostHealth::default();
    for _ in 0..PROBE_FAILURES_MIN {
        health.probed(&[probe("job-to-job", ProbeOutcome::Failed)]);
    }
    for _ in 0..PROBE_FAILURES_MIN {
        assert_eq!(health.unfit(), None);
        health.probed(&[probe("dns", ProbeOutcome::Failed)]);
    }
    assert_eq!(health.unfit().as_deref().and_then(Fault::stamped), Some(Fault::JobNetworkBlocked));
    health.probed(&[probe("dns", ProbeOutcome::Passed)]);
    assert_eq!(health.unfit(), None);
}
