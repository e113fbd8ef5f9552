//! Copies on other hosts, when one of them cannot be reached.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use host_api::paths::service_socket_at;
use host_types::HostId;

use crate::{Running, digest_of};

/// Have the store of `host` be reached at `socket` from the host whose run directory that is.
pub(crate) fn lead(run_dir: &Path, host: &str, socket: &Path) {
    let host = HostId::parse(host).unwrap();
    let link = service_socket_at(run_dir, host_api::blobs::SERVICE, &host);
    std::fs::create_dir_all(link.parent().unwrap()).unwrap();
    let new = link.with_extension("new");
    symlink(socket, &new).unwrap();
    std::fs::rename(new, link).unwrap();
}

#[test]
fn copy_that_failed_is_made_up_for_within_seconds() {
    let (second, third) = (Running::start(|_, _| {}), Running::start(|_, _| {}));
    let run = testkit::TempDir::new("run");
    lead(run.path(), "second", &second.socket());
    lead(run.path(), "third", Path::new("/nowhere.sock"));
    let own = HostId::parse("first").unwrap();
    let first = Running::start(|options, _| options.copies = Some(blobs::Copies::new(run.path(), own)));

    let content = b"kept by three";
    let digest = digest_of(content);
    first.client.put(&digest, &mut &content[..]).unwrap();
    // One other host has it, so the upload could be acknowledged.
    assert!(second.client.clone().here().stat(&digest).unwrap().is_some());
    lead(run.path(), "third", &third.socket());
    testkit::wait_until("the third copy", Duration::from_secs(20), || {
        third.client.clone().here().stat(&digest).ok()?
    });
}
