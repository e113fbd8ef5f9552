//! One blob store takes the place of another, as when it is deployed.

use std::io::{self, Read};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use host_api::blobs::BlobClient;
use host_types::JobId;
use testkit::{TempDir, wait_until};

use crate::{Running, digest_of};

/// Does something when it is read, and has no bytes.
struct Meanwhile<F>(F);

impl<F: FnMut()> Read for Meanwhile<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        (self.0)();
        Ok(0)
    }
}

#[test]
fn store_that_is_asked_to_end_finishes_its_uploads() {
    let running = Running::start(|_, _| {});
    let asked_to_end = Meanwhile(|| {
        wait_until("the upload", Duration::from_secs(20), || (running.unfinished() == 1).then_some(()));
        running.shutdown.ask();
        wait_until("no more callers", Duration::from_secs(20), || (!running.socket().exists()).then_some(()));
        let has_ended = || running.thread.as_ref().unwrap().is_finished().then_some(());
        assert_eq!(os::clock::wait_for(Duration::from_millis(200), has_ended), None, "its program would end here");
    });
    let mut content = b"one".chain(asked_to_end).chain(b"two".as_slice());
    assert_eq!(running.client.put(&digest_of(b"onetwo"), &mut content).unwrap().size, 6);
}

#[test]
fn upload_that_meets_a_store_at_its_end_goes_to_the_next() {
    let run_dir = TempDir::new("blobs");
    let socket =
        host_api::paths::service_socket(run_dir.path(), host_api::blobs::SERVICE, &JobId::parse("h-1").unwrap());
    std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
    let last = UnixListener::bind(&socket).unwrap();
    let next = os::thread::spawn("next", move || {
        drop((last.accept().unwrap(), last));
        Running::start(|options, _| options.socket = socket)
    });
    let stored = BlobClient::service(run_dir.path()).put(&digest_of(b"one"), &mut b"one".as_slice());
    drop(next.unwrap().join());
    assert_eq!(stored.unwrap().size, 3);
}

#[test]
fn successor_shares_the_directory_and_spares_uploads_in_progress() {
    let old = Running::start(|_, _| {});
    let dir = old.dir.path().join("blobs");
    std::fs::write(dir.join("uploads/abandoned"), "x").unwrap();
    let mut new = None;
    let replaced = Meanwhile(|| {
        wait_until("the upload", Duration::from_secs(20), || (old.unfinished() == 2).then_some(()));
        new = Some(Running::start(|options, _| options.dir.clone_from(&dir)));
        assert_eq!(old.unfinished(), 1);
        old.shutdown.ask();
    });
    old.client.put(&digest_of(b"onetwo"), &mut b"one".chain(replaced).chain(b"two".as_slice())).unwrap();
    assert_eq!(new.unwrap().client.stat(&digest_of(b"onetwo")).unwrap().unwrap().size, 6);
}

#[test]
fn successor_of_an_earlier_version_starts_once_that_has_released_the_directory() {
    let dir = TempDir::new("blobs");
    let earlier = std::fs::File::create(dir.path().join("lock")).unwrap();
    earlier.lock().unwrap();
    assert!(blobs::Store::open(dir.path(), 0, 1).is_err());
    let waiting = dir.path().join("sha256");
    std::fs::remove_dir(&waiting).unwrap();
    let exit = os::thread::spawn("earlier", move || {
        wait_until("the first attempt", Duration::from_secs(20), || waiting.exists().then_some(()));
        drop(earlier);
    });
    let new = Running::start(|options, _| options.dir = dir.path().into());
    exit.unwrap().join().unwrap();
    assert!(!new.client.touch(&digest_of(b"one")).unwrap());
}
