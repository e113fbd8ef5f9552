//! The directory outside the checkout in which tests keep downloaded programs and stack layers.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

/// The sources that decide the contents of stack layers.
const RECIPES: [&str; 2] = ["containerd-lite/src/stack", "lib/host-types/src/stack"];

/// The age at which layers are built again, so that tests meet the packages that users get.
const LAYER_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// The directory, which `.cargo/config.toml` names.
pub(crate) fn dir() -> &'static Path {
    Path::new(env!("SLIPWAY_TEST_CACHE"))
}

/// Remove the cached stack layers if they are old, or other sources have built them.
pub(super) fn expire_layers() -> Result<()> {
    let mut hasher = DefaultHasher::new();
    let mut files = crate::tidy::source_files()?;
    files.sort();
    for file in files.iter().filter(|file| RECIPES.iter().any(|recipe| file.starts_with(recipe))) {
        fs::read(file).with_context(|| format!("read {file}"))?.hash(&mut hasher);
    }
    expire(&dir().join("layers"), &format!("{:016x}", hasher.finish()), LAYER_AGE_MAX)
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
    written.with_context(|| format!("write {}, which needs root", stamp.display()))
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
}
