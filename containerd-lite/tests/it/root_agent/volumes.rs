//! Volumes that outlive jobs, and their snapshots, with real jobs that write.

use host_api::host::{NewSnapshot, NewVolume, Snapshot, SnapshotRef, VolumeProgress};
use host_types::SnapshotName;

use super::*;

fn with_volume(name: &str, text: &str) -> JobSpec {
    let mut spec = script(Lifecycle::Service, text);
    (spec.uid, spec.gid) = (1000, 1000);
    spec.volumes = vec![VolumeMount {
        volume: VolumeName::parse(name).expect("a name"),
        path: "/data".to_owned(),
        each_host: false,
    }];
    spec
}

impl Bench {
    fn make_volume(&self, name: &str, new: &NewVolume) -> Result<(), rpc::CallError> {
        let mut lines = self.client().lines(&endpoints::VOLUME_CREATE, &[name], &[], new)?;
        lines.try_for_each(|line| line.map(drop))
    }

    fn snapshot(&self, volume: &str) -> Result<Snapshot, rpc::CallError> {
        let lines = self.client().lines(&endpoints::SNAPSHOT_CREATE, &[volume], &[], &NewSnapshot::default())?;
        let last = lines.last().expect("a line")?;
        match last {
            VolumeProgress::Snapshot(made) => Ok(made),
            other => panic!("no snapshot but {other:?}"),
        }
    }

    fn end(&self, job: &JobId) {
        self.order(job, StopOrder::Kill);
        self.wait_down(job);
        self.release(job);
        testkit::wait_until("the job is put away", PATIENCE, || {
            let jobs = self.client().call(&endpoints::JOBS, &[], &()).expect("list the jobs");
            jobs.iter().all(|other| other.id != *job).then_some(())
        });
    }
}

#[test]
fn root_snapshot_of_a_volume_in_use_is_of_one_moment_and_can_be_restored() {
    if !testkit::root::granted("root_snapshot_of_a_volume_in_use_is_of_one_moment_and_can_be_restored") {
        return;
    }
    let bench = Bench::start("agent-snapshot");
    bench.make_volume("data", &NewVolume::default()).expect("make a volume");
    let again = bench.make_volume("data", &NewVolume::default()).expect_err("there is one");
    assert_eq!(again.code(), Some(host_types::Code::ObjectExists));
    // The second file is never ahead of the first, and one behind at most.
    let write = "n=0; while true; do n=$((n+1)); echo $n > /data/first; echo $n > /data/second; done";
    let job = bench.claim("writer", with_volume("data", write));
    let up = bench.wait_up(&job);
    let volume = bench.dir.path().join("data/volumes/data");
    testkit::wait_until("it writes", PATIENCE, || volume.join("second").exists().then_some(()));
    let number = |path: PathBuf| fs::read_to_string(path).expect("read a file").trim().parse::<u64>().ok();
    for _ in 0..5 {
        let made = bench.snapshot("data").expect("make a snapshot");
        let tree = bench.dir.path().join("data/volumes/.snapshots/data").join(made.name.as_str()).join("tree");
        if let (Some(first), Some(second)) = (number(tree.join("first")), number(tree.join("second"))) {
            assert!(first == second || first == second + 1, "{first} and {second}");
        }
        let before = number(volume.join("first"));
        testkit::wait_until("the job goes on", PATIENCE, || (number(volume.join("first")) != before).then_some(()));
    }
    assert_eq!(bench.status(&job).expect("a status").pid, up.pid);

    let from = SnapshotRef {
        volume: VolumeName::parse("data").expect("a name"),
        snapshot: SnapshotName::parse("3").expect("a name"),
    };
    let back = NewVolume { from: Some(from), replace: true };
    let refused = bench.make_volume("data", &back).expect_err("a job uses it");
    assert_eq!(refused.code(), Some(host_types::Code::Conflict));
    bench.end(&job);
    bench.make_volume("data", &back).expect("restore the volume");
    bench.make_volume("copy", &back).expect("make a volume from a snapshot");
    let kept = fs::read(bench.dir.path().join("data/volumes/.snapshots/data/3/tree/first")).expect("read");
    for name in ["data", "copy"] {
        let path = bench.dir.path().join("data/volumes").join(name).join("first");
        assert_eq!(fs::read(path).expect("read"), kept);
    }
    let reader =
        bench.claim("reader", with_volume("data", "cat /data/first; echo more >> /data/first; exec sleep 1000"));
    bench.wait_up(&reader);
    // Nothing, if that was the moment between the opening of the file and the writing.
    let kept = String::from_utf8_lossy(&kept).trim().to_owned();
    testkit::wait_until("the next job has it", PATIENCE, || (bench.log(&reader).concat() == kept).then_some(()));

    let volumes = bench.client().call_query(&endpoints::VOLUMES, &[], &[("sizes", "1")], &()).expect("list");
    assert!(volumes.iter().all(|volume| volume.bytes.is_some_and(|bytes| bytes > 0)), "{volumes:?}");
    assert_eq!(
        bench.client().call(&endpoints::SNAPSHOTS, &[], &()).expect("list").len(),
        6,
        "five, and the restore's undo"
    );
    bench.client().call(&endpoints::SNAPSHOT_DELETE, &["data", "3"], &()).expect("delete a snapshot");
    let gone = bench.client().call(&endpoints::SNAPSHOT_DELETE, &["data", "3"], &()).expect_err("it is gone");
    assert_eq!(gone.code(), Some(host_types::Code::NotFound));
}

#[test]
fn root_names_of_volumes_lead_nowhere_else() {
    if !testkit::root::granted("root_names_of_volumes_lead_nowhere_else") {
        return;
    }
    let bench = Bench::start("agent-names");
    for name in ["..", "../jobs", ".snapshots", ".copy-x", "a/b", "a@b", "-a", "A"] {
        let refused = bench.make_volume(name, &NewVolume::default()).expect_err(name);
        assert_eq!(refused.code(), Some(host_types::Code::Validation), "{name}");
        let refused = bench.client().call(&endpoints::SNAPSHOT_DELETE, &["data", name], &()).expect_err(name);
        assert_eq!(refused.code(), Some(host_types::Code::Validation), "{name}");
    }
    assert!(bench.client().call(&endpoints::VOLUMES, &[], &()).expect("list the volumes").is_empty());
    assert!(VOLUMES.select(&bench.store.client, Some).expect("list the homes").is_empty());
}

#[test]
fn root_upgrade_marks_deleted_volumes_once_and_never_without_their_disk() {
    if !testkit::root::granted("root_upgrade_marks_deleted_volumes_once_and_never_without_their_disk") {
        return;
    }
    let mut bench = Bench::start("agent-upgrade");
    let marker = bench.dir.path().join("data/volumes.upgraded");
    let volumes = bench.dir.path().join("data/volumes");
    let store = bench.store.client.clone();
    let await_marker = || testkit::wait_until("the marker", PATIENCE, || marker.exists().then_some(()));
    let mut upgrade = || {
        await_marker();
        bench.kill_agent();
        fs::remove_file(&marker).expect("remove the marker");
        bench.start_agent();
        await_marker();
    };
    let record = |name: &str, host: &str| {
        VOLUMES.put(&store, &[name], &VolumeHome::on(host.parse().expect("an id")), None).expect("write the record");
    };
    let is_blank = |name: &str| VOLUMES.get(&store, &[name]).expect("read").expect("a record").value.blank;
    await_marker();
    record("deleted", "h");
    record("present", "h");
    record("elsewhere", "other");
    upgrade();
    assert_eq!(["deleted", "present"].map(is_blank), [false, false], "the disk may be unmounted");
    fs::create_dir(volumes.join("present")).expect("create a volume");
    upgrade();
    assert_eq!(["deleted", "present", "elsewhere"].map(is_blank), [true, false, false]);

    bench.kill_agent();
    fs::rename(volumes.join("present"), volumes.join("deleted")).expect("lose a volume");
    bench.start_agent();
    testkit::wait_until("the records are reconciled", PATIENCE, || (!is_blank("deleted")).then_some(()));
    assert!(!is_blank("present"));
}

#[test]
fn root_copies_of_a_volume_stay_while_its_host_is_gone() {
    if !testkit::root::granted("root_copies_of_a_volume_stay_while_its_host_is_gone") {
        return;
    }
    let bench = Bench::start("agent-last-copy");
    let volumes = bench.dir.path().join("data/volumes");
    let put = |name: &str, home: &VolumeHome| VOLUMES.put(&bench.store.client, &[name], home, None).expect("write");
    let lost = VolumeHome::on("removed".parse().expect("an id"));
    put("partial", &lost);
    let prepared = bench.dir.path().join("data/prepared");
    fs::create_dir_all(prepared.join("app/partial")).expect("create a copy");
    fs::rename(prepared, volumes.join(".incoming")).expect("place the copy");
    fs::create_dir_all(volumes.join("installed/kept")).expect("create a copy");
    put("installed", &VolumeHome { stale_copies: vec!["h".parse().expect("an id")], ..lost.clone() });
    let reports = || {
        let log = fs::read_to_string(bench.dir.path().join("agent.log")).expect("read the log");
        log.matches("keeping a copy").count()
    };
    let incoming = || fs::read_dir(volumes.join(".incoming")).expect("list").flatten().map(|entry| entry.path());
    testkit::wait_until("both copies are reported", PATIENCE, || (reports() == 2).then_some(()));
    assert!(incoming().any(|dir| dir.join("installed/kept").exists()) && !volumes.join("installed").exists());

    put("installed", &VolumeHome { unwanted: true, ..lost });
    testkit::wait_until("the unwanted copy is removed", PATIENCE, || (incoming().count() == 1).then_some(()));
    assert!(volumes.join(".incoming/app/partial").exists());
    assert_eq!(reports(), 2);

    // It was restored on another host while this one was away.
    fs::create_dir_all(volumes.join("restored/newer")).expect("create a copy");
    put("restored", &VolumeHome::on("other".parse().expect("an id")));
    let listed =
        || VOLUMES.get(&bench.store.client, &["restored"]).expect("read").expect("a record").value.other_copies.len();
    testkit::wait_until("the copy is listed", PATIENCE, || (listed() == 1).then_some(()));
    fs::remove_dir_all(volumes.join("restored")).expect("the copy has stayed");
    testkit::wait_until("the copy is forgotten", PATIENCE, || (listed() == 0).then_some(()));
}
