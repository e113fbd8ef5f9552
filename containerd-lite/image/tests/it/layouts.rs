//! Images in files, as other tools write them.

use image::layout::Layout;
use testkit::TempDir;

use crate::bed::{make_image, run, take};

#[test]
fn folders_and_archives_of_other_tools_are_read() {
    let dir = TempDir::new("layouts");
    let folder = make_image(dir.path());
    let from = format!("oci:{}:1.0", folder.display());
    let (archive, packed) = (dir.path().join("image.tar"), dir.path().join("packed"));
    run("skopeo", &["copy", &from, &format!("oci-archive:{}:2.0", archive.display())]);
    run("skopeo", &["copy", "--dest-compress-format=zstd", &from, &format!("oci:{}:3.0", packed.display())]);
    let first = take(&Layout::open(&folder, None).unwrap()).unwrap();
    assert_eq!(first.accounts.find("web").unwrap().uid, 101);
    for (path, tag) in [(archive, "2.0"), (packed, "3.0")] {
        let layout = Layout::open(&path, None).unwrap();
        assert_eq!(layout.name(), Some(tag));
        assert_eq!(take(&layout).unwrap().bytes, first.bytes);
    }
    let old = dir.path().join("docker.tar");
    run("skopeo", &["copy", &from, &format!("docker-archive:{}:a:1", old.display())]);
    run("gzip", &["--keep", old.to_str().unwrap()]);
    for path in [old.with_extension("tar.gz"), old] {
        let layout = Layout::open(&path, None).unwrap();
        assert_eq!(layout.name(), Some("docker.io/library/a:1"));
        assert_eq!(take(&layout).unwrap().bytes, first.bytes);
    }
}
