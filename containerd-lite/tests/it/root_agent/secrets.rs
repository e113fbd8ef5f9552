//! Sealed values in a claim reach the job's program and are never written to disk in plain text.

use containerd_lite::secrets::{keys_in_use, ring_file};
use host_types::job::{FileMount, FileSource};
use trust::{Key, Keyring};

use super::*;

const SECRET: &str = "correct horse\nbattery staple";

/// Whether any file below `dir` has the text, however it is escaped in JSON.
fn is_on_disk(dir: &Path, text: &str) -> bool {
    let escaped = text.replace('\n', "\\n");
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let has = |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|part| part == text.as_bytes());
    entries.map(|entry| entry.path()).any(|path| match path.is_dir() && !path.is_symlink() {
        true => is_on_disk(&path, text),
        false => fs::read(&path).is_ok_and(|bytes| has(&bytes, text) || has(&bytes, &escaped)),
    })
}

fn sealed(ring: &Keyring, key: usize, text: &str) -> String {
    ring.seal(ring.keys()[key].id(), "a", text).expect("seal a value")
}

#[test]
fn root_sealed_values_reach_their_program_alone() {
    if !testkit::root::granted("root_sealed_values_reach_their_program_alone") {
        return;
    }
    let bench = Bench::start("agent-secret");
    let data = bench.dir.path().join("data");
    let mut ring = Keyring::default();
    ring.add(&[1, 2].map(|at| Key::new(os::clock::WallTime::from_unix_millis(at))));
    // Of what it knows it tells the length only: its log lies on the disk.
    let text =
        "echo ${#PASSWORD}; wc -c < /run/secrets/password; ls -l /run/secrets/password | cut -c1-10; exec sleep 1000";
    let mut spec = script(Lifecycle::Service, text);
    spec.env.insert("PASSWORD".to_owned(), sealed(&ring, 0, SECRET));
    let source = FileSource::Text(sealed(&ring, 0, SECRET));
    spec.files.push(FileMount { path: "/run/secrets/password".to_owned(), source, private: true });
    let job = bench.claim("sealed", spec.clone());
    // The key comes later than the claim, as on a host that was away when it was made.
    bench.wait(&job, "the job waits for the key", |status| {
        let why = status.last_exit.as_ref().map(ToString::to_string);
        status.state == JobState::Starting
            && why.is_some_and(|why| testkit::codes::record_in(why).contains("(secret_key_missing)"))
    });
    fs::create_dir_all(data.join("trust")).expect("make a folder");
    fs::write(ring_file(&data), ring.text()).expect("write the ring");
    bench.wait_up(&job);
    testkit::wait_until("it has said all", PATIENCE, || (bench.log(&job).len() >= 3).then_some(()));
    assert_eq!(bench.log(&job), ["28", "28", "-r--------"]);
    assert!(!is_on_disk(&data, SECRET) && is_on_disk(&data, "exec sleep 1000"));
    let exec = endpoints::Exec {
        args: ["/bin/sh", "-c", "test ${#PASSWORD} = 28"].map(str::to_owned).into(),
        ..endpoints::Exec::default()
    };
    let (mut stream, early) = bench
        .client()
        .upgrade(&endpoints::EXEC, &["sealed"], &[], rpc::attach::PROTOCOL, &exec)
        .expect("run a program");
    assert_eq!(read_all(&early, &mut stream), (String::new(), 0));
    // The cluster has a new key: what is kept of the job changes, and the job does not notice.
    let before = bench.status(&job);
    let row = CLAIMS.get(&bench.store.client, &["h", job.as_str()]).expect("read the claim").expect("a claim");
    let mut claim = row.value;
    claim.spec.env.insert("PASSWORD".to_owned(), sealed(&ring, 1, SECRET));
    claim.spec.files[0].source = FileSource::Text(sealed(&ring, 1, SECRET));
    bench.put(&claim);
    testkit::wait_until("the old key is not needed", PATIENCE, || {
        let keys = keys_in_use(&data).expect("read the claims");
        (keys.len() == 1 && keys.contains(ring.keys()[1].id())).then_some(())
    });
    assert_eq!(bench.status(&job), before);
    // A value of another app does not start anything.
    let mut stolen = script(Lifecycle::Batch, "echo $PASSWORD");
    stolen.env.insert("PASSWORD".to_owned(), ring.seal(ring.keys()[1].id(), "another", SECRET).expect("seal a value"));
    let stolen = bench.claim("stolen", stolen);
    let DownReason::Failed { reason } = bench.wait_down(&stolen) else { panic!("it was started") };
    assert!(
        testkit::codes::record_in(&reason).contains("(secret_damaged)") && reason.contains("slipway env set"),
        "{reason}"
    );
}
