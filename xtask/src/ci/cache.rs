//! The directory outside the checkout in which tests keep downloaded programs and stack layers.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

/// The sources that decide the contents of stack layers.
const RECIPES: [&str; 3] = ["containerd-lite/src/stack", "containerd-lite/stack/src", "lib/host-types/src/stack"];

/// The age at which layers are built again, so that tests meet the packages that users get.
const LAYER_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// The directory, which `.cargo/config.toml` names.
pub(crate) fn dir() -> &'static Path {
    Path::new(env!("SLIPWAY_TEST_CACHE"))
}

/// Remove the cached stack layers if they are old, or other sources have built them. Returns a lock that keeps other runs from
/// removing them.
pub(super) fn claim_layers() -> Result<File> {
    let mut hasher = DefaultHasher::new();
    let mut files = crate::tidy::source_files()?;
    files.retain(|file| RECIPES.iter().any(|recipe| file.starts_with(recipe)) && !file.ends_with("/tests.rs"));
    files.sort();
    for file in files {
        fs::read(&file).with_context(|| format!("read {file}"))?.hash(&mut hasher);
    }
    claim(dir(), &format!("{:016x}", hasher.finish()), LAYER_AGE_MAX)
}

/// Test hosts run from the cache, so each process that has some holds the same shared lock.
fn claim(cache: &Path, sources: &str, age_max: Duration) -> Result<File> {
    let path = cache.join("layers.lock");
    let lock = fs::create_dir_all(cache).and_then(|()| File::create(&path));
    let lock = lock.with_context(|| format!("create {}, which needs root", path.display()))?;
    if lock.try_lock().is_ok() {
        expire(&cache.join("layers"), sources, age_max)?;
        lock.unlock()?;
    }
    lock.lock_shared()?;
    Ok(lock)
}

fn expire(layers: &Path, sources: &str, age_max: Duration) -> Result<()> {
    let stamp = layers.join("sources");
    let age = fs::metadata(&stamp).and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
    if age.is_some_and(|age| age < age_max) && fs::read_to_string(&stamp).is_ok_and(|stamp| stamp == sources) {
        return Ok(());
    }
    if layers.exists() {
        eprintln!("Removing the cached stack layers: they are old, or their recipes have changed");
        fs::remove_dir_all(layers).with_context(|| format!("remove {}", layers.display()))?;
    }
    let written = fs::create_dir_all(layers).and_then(|()| fs::write(&stamp, sources));
    written.with_context(|| format!("write {}", stamp.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_stay_until_they_are_old_or_their_sources_change() {
        let dir = testkit::TempDir::new("layers");
        let layers = dir.path().join("layers");
        expire(&layers, "one", LAYER_AGE_MAX).unwrap();
        for (sources, age_max, stays) in
            [("one", LAYER_AGE_MAX, true), ("two", LAYER_AGE_MAX, false), ("two", Duration::ZERO, false)]
        {
            fs::write(layers.join("layer"), "").unwrap();
            expire(&layers, sources, age_max).unwrap();
            assert_eq!(layers.join("layer").exists(), stays, "{sources} {age_max:?}");
        }
    }

    #[test]
    fn layers_stay_while_another_run_uses_them() {
        let dir = testkit::TempDir::new("layers");
        let _first = claim(dir.path(), "one", LAYER_AGE_MAX).unwrap();
        fs::write(dir.path().join("layers/layer"), "").unwrap();
        let _second = claim(dir.path(), "two", Duration::ZERO).unwrap();
        assert!(dir.path().join("layers/layer").exists());
    }
}
