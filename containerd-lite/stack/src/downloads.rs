//! The download caches of apt and conda. Neither syncs its files, and both trust a file that has the right name, so a power failure
//! can leave a cache that fails every later build. The first build after a boot therefore starts without them.

use std::fs;
use std::path::Path;

use os::boot::{self, Stamp};

use super::error::{StackError, at, kept};

/// Remove the caches in the stack's directory if they were written before this boot.
pub(super) fn discard_stale(dir: &Path) -> Result<(), StackError> {
    let stamp = dir.join("downloads.boot");
    if boot::read_stamp(&stamp) == Stamp::Stale {
        for entry in fs::read_dir(dir).map_err(at("list", dir))?.flatten() {
            let is_cache = |name: &str| name == "conda" || name == "apt" || name.starts_with("apt-");
            if entry.file_name().to_str().is_some_and(is_cache) {
                fs::remove_dir_all(entry.path()).map_err(at("remove", &entry.path()))?;
            }
        }
    }
    boot::write_stamp(&stamp).map_err(|error| kept(error, &stamp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downloads_of_an_earlier_boot_are_removed_and_layers_stay() {
        let dir = testkit::TempDir::new("downloads");
        let names = ["apt", "apt-debian-13", "conda", "run-0123"];
        let present = || names.map(|name| dir.path().join(name).exists());
        names.iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
        for _ in 0..2 {
            discard_stale(dir.path()).unwrap();
            assert_eq!(present(), [true; 4]);
        }
        fs::write(dir.path().join("downloads.boot"), "another boot").unwrap();
        discard_stale(dir.path()).unwrap();
        assert_eq!(present(), [false, false, false, true]);
    }
}
