use os::file::Durability;
use testkit::TempDir;

use super::*;

const BYTES: u64 = 64 << 20;

fn mount_point(dir: &TempDir, name: &str) -> PathBuf {
    let path = dir.path().join(name);
    fs::create_dir(&path).unwrap();
    path
}

#[test]
fn device_shut_down_keeps_only_synced_contents() {
    if !testkit::root::granted("device_shut_down_keeps_only_synced_contents") {
        return;
    }
    let dir = TempDir::new("device");
    let device = Device::ext4(&mount_point(&dir, "data"), BYTES);
    let write = |name: &str, text: &str, durability| {
        os::file::replace(&device.root().join(name), text.as_bytes(), 0o600, durability).unwrap();
    };
    let read = |name: &str| fs::read_to_string(device.root().join(name)).ok();
    for (journal, replaced, new) in [(Journal::Lost, "old", None), (Journal::Committed, "", Some(""))] {
        write("synced", &format!("{journal:?}"), Durability::Synced);
        write("replaced", "old", Durability::Synced);
        write("replaced", "new", Durability::Atomic);
        write("new", "new", Durability::Atomic);
        device.shut_down(journal);
        device.remount();
        assert_eq!(read("synced"), Some(format!("{journal:?}")));
        assert_eq!(read("replaced").as_deref(), Some(replaced), "{journal:?}");
        assert_eq!(read("new").as_deref(), new, "{journal:?}");
    }
}

#[test]
fn loop_root_of_another_file_system_is_refused() {
    if !testkit::root::granted("loop_root_of_another_file_system_is_refused") {
        return;
    }
    let dir = TempDir::new("device");
    let own = Device::ext4(&mount_point(&dir, "own"), BYTES);
    let other = Device::ext4(&mount_point(&dir, "other"), BYTES);
    let in_memory = Device::new(&mount_point(&dir, "memory"), BYTES);
    let image = own.image.as_ref().unwrap();
    assert!(LoopRoot::open(&own.root(), image).is_ok());
    for device in [&other, &in_memory] {
        assert!(LoopRoot::open(&device.root(), image).unwrap_err().contains("is not on the loop device"));
    }
}
