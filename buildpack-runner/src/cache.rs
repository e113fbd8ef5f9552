//! The build cache directory.
//!
//! First-party buildpacks write only finished, content-addressed entries, so they use their directory directly. Others
//! may leave partial files when they fail, so they get a copy, which replaces the good one once all buildpacks have
//! succeeded. Both paths are the same in every build, because tools store them in their entries.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use flate2::read::MultiGzDecoder;
use nix::fcntl::{Flock, FlockArg};
use os::boot::{self, Stamp};
use types::stack::{BuildLimits, CacheStart};

use crate::failure::{Failure, at};
use crate::output::Output;
use crate::{files, slug};

/// An empty file that exists while no build has written to the cache since it was measured.
const TRIMMED: &str = "trimmed";

/// The stamp of the boot in which the cache was written. Nothing in it is synced, so a power failure can empty any of its files.
const BOOT: &str = "boot";

pub(crate) struct Cache {
    root: PathBuf,
    /// A build that was cancelled may not have ended yet.
    _alone: Flock<fs::File>,
}

impl Cache {
    /// Open the cache, repairing the effects of a crash. A saved cache is read from `input`.
    pub(crate) fn open(root: &Path, start: CacheStart, input: &mut dyn Read) -> Result<Cache, Failure> {
        let lock = |folder| Flock::lock(folder, FlockArg::LockExclusive).map_err(|(_, error)| error.into());
        let cache =
            Cache { root: root.to_path_buf(), _alone: fs::File::open(root).and_then(lock).map_err(at("lock", root))? };
        let stamp = cache.at(BOOT);
        if start != CacheStart::Local || boot::read_stamp(&stamp) != Stamp::Current {
            cache.empty()?;
        }
        if let CacheStart::Saved(bytes) = start {
            let mut saved = input.take(bytes);
            // Half a cache is worse than none.
            if tar::Archive::new(MultiGzDecoder::new(&mut saved)).unpack(root).is_err() {
                cache.empty()?;
            }
            io::copy(&mut saved, &mut io::sink()).map_err(at("receive", root))?;
        }
        boot::write_stamp(&stamp).map_err(|error| at("write", &stamp)(error.source))?;
        let (good, old, work) = (cache.at("other/good"), cache.at("other/old"), cache.at("other/work"));
        if !good.exists() && old.exists() {
            fs::rename(&old, &good).map_err(at("rename", &old))?;
        }
        for folder in [&old, &work] {
            files::remove_tree(folder).map_err(at("remove", folder))?;
        }
        Ok(cache)
    }

    /// For our buildpacks.
    pub(crate) fn first_party(&self) -> PathBuf {
        self.at("first-party")
    }

    /// For other buildpacks: a copy of the last successful build's cache.
    pub(crate) fn copy(&self) -> Result<PathBuf, Failure> {
        let (good, work) = (self.at("other/good"), self.at("other/work"));
        if work.exists() {
            return Ok(work);
        }
        if good.exists() {
            files::copy_tree(&good, &work).map_err(at("copy", &good))?;
        } else {
            fs::create_dir_all(&work).map_err(at("create", &work))?;
        }
        Ok(work)
    }

    /// All buildpacks have succeeded.
    pub(crate) fn keep(&self) -> Result<(), Failure> {
        let (good, old, work) = (self.at("other/good"), self.at("other/old"), self.at("other/work"));
        if work.exists() {
            if good.exists() {
                fs::rename(&good, &old).map_err(at("rename", &good))?;
            }
            fs::rename(&work, &good).map_err(at("rename", &work))?;
            files::remove_tree(&old).map_err(at("remove", &old))?;
        }
        Ok(())
    }

    /// Trim it unless the last build did so at its end: measuring takes a look at every file.
    pub(crate) fn trim_if_interrupted(&self, limits: BuildLimits, output: &mut Output<'_>) -> Result<(), Failure> {
        if fs::remove_file(self.at(TRIMMED)).is_err() {
            self.empty_if_large(limits, output)?;
        }
        Ok(())
    }

    /// Empty it if it is too large to keep; gives its size.
    pub(crate) fn trim(&self, limits: BuildLimits, output: &mut Output<'_>) -> Result<u64, Failure> {
        let bytes = self.empty_if_large(limits, output)?;
        // Without it the next build only measures once more.
        let _ = fs::File::create_new(self.at(TRIMMED));
        Ok(bytes)
    }

    fn empty_if_large(&self, limits: BuildLimits, output: &mut Output<'_>) -> Result<u64, Failure> {
        let (bytes, most) = (files::measure(&self.root), limits.disk_bytes / 4);
        if bytes <= most {
            return Ok(bytes);
        }
        output.warn(&format!("the build cache exceeded {} and was cleared", types::units::format_size(most)));
        self.empty().and(Ok(0))
    }

    fn empty(&self) -> Result<(), Failure> {
        let paths = fs::read_dir(&self.root).map_err(at("read", &self.root))?.flatten().map(|entry| entry.path());
        for path in paths.filter(|path| !path.ends_with(BOOT)) {
            fs::remove_file(&path).or_else(|_| files::remove_tree(&path)).map_err(at("remove", &path))?;
        }
        Ok(())
    }

    /// Write all of it, for builds on other hosts.
    pub(crate) fn save(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut entries = Vec::new();
        files::walk(&self.root, &mut |entry| {
            entries.push(entry.clone());
            true
        })?;
        slug::write(&self.root, ".", &entries, out)
    }

    /// A buildpack has failed.
    pub(crate) fn discard(&self) {
        // The next build removes what cannot be removed now.
        let _ = files::remove_tree(&self.at("other/work"));
    }

    fn at(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }
}

/// A fingerprint that changes when the cache is worth saving again: different dependencies, or a size change of about a
/// quarter. Compilers change a little of their cache in every build. `None` for a nearly empty cache.
pub(crate) fn mark(bytes: u64, dependencies: &str) -> Option<String> {
    (bytes > 64 << 10).then(|| format!("{dependencies}:{}", u128::from(bytes >> 10).saturating_pow(3).ilog2()))
}
