//! Copies of the running database for previews, where the disk has no reflinks. The engine's own backup program writes one into this
//! member's volume without stopping the server, and the host then moves it out, as the volume of the preview's member.
//!
//! ```text
//! forks/<volume>/       a complete copy, in the layout of a member's volume
//! forks/unfinished/     the copy that is being written
//! ```

use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::host::PREPARED_FORKS;
use os::clock::WallTime;
use types::VolumeName;

use crate::appliance::Appliance;
use crate::error::{Error, Result, Tried as _};
use crate::program::Program;
use crate::site::Site;
use crate::volume::{self, Volume, clear};

const UNFINISHED: &str = "unfinished";

/// The time after which a copy that no host has taken is removed. The controller requests that at once.
const ABANDONED_AFTER: Duration = Duration::from_mins(10);

/// A copy leaves a fifth of the disk free, within these bounds. On a fuller disk, the host could purge the trash, or stop this
/// datastore as the app that fills it.
const LEFT_BYTES: RangeInclusive<u64> = (2 << 30)..=(8 << 30);

/// Fail unless the disk has space for `bytes` more of a copy.
fn check_space(site: &Site, bytes: u64) -> Result<()> {
    let (_, total_bytes) = site.disk_space();
    site.need_space(bytes + (total_bytes / 5).clamp(*LEFT_BYTES.start(), *LEFT_BYTES.end()))
}

/// Fail unless a whole copy fits.
pub(crate) fn check(site: &Site) -> Result<()> {
    check_space(site, volume::size(&site.options.volume))
}

/// Keep a program that writes a copy into `dir` from filling the disk or the memory. It is called while that runs.
pub(crate) fn tend(site: &Site, dir: &Path) -> Result<()> {
    volume::write_back_large(dir);
    check_space(site, 0)
}

/// Run a program that writes a copy into `dir`.
pub(crate) fn run(site: &Site, command: &mut Command, dir: &Path) -> Result<()> {
    let mut program = Program::start(command)?;
    site.wait(|| tend(site, dir).and_then(|()| program.has_ended()))
}

/// Make the copy that becomes the volume `name`, unless it is there.
pub(crate) fn prepare<A: Appliance>(site: &Site, appliance: &mut A, name: &VolumeName) -> Result<()> {
    let _alone = site.lock(PREPARED_FORKS)?;
    let forks = site.options.volume.join(PREPARED_FORKS);
    let complete = forks.join(name.as_str());
    if complete.exists() {
        return Ok(());
    }
    let unfinished = forks.join(UNFINISHED);
    clear(&unfinished)?;
    check(site)?;
    let epoch = volume::epoch_on(&site.options.volume).ok_or(Error::Replaced)?;
    os::file::make_dir(&unfinished, 0o755)?;
    let copied = Volume::open(&unfinished, A::VITAL)
        .and_then(|mut volume| volume.replace(epoch, |dir| appliance.copy_running(dir)))
        .and_then(|()| fs::rename(&unfinished, &complete).tried("name the copy"));
    copied.and(clear(&unfinished))
}

/// Remove the copies of forks that were interrupted.
pub(crate) fn remove_abandoned(site: &Site) -> Result<()> {
    let Ok(entries) = fs::read_dir(site.options.volume.join(PREPARED_FORKS)) else { return Ok(()) };
    for entry in entries.flatten() {
        let Some(_alone) = site.try_lock(PREPARED_FORKS)? else { return Ok(()) };
        if entry.file_name() == UNFINISHED || is_abandoned(&entry.path(), os::clock::wall()) {
            // First out of the host's reach, which must not take half a copy.
            let unfinished = entry.path().with_file_name(UNFINISHED);
            if entry.file_name() != UNFINISHED {
                clear(&unfinished)?;
                fs::rename(entry.path(), &unfinished).tried("remove an abandoned copy")?;
            }
            clear(&unfinished)?;
        }
    }
    Ok(())
}

fn is_abandoned(copy: &Path, now: WallTime) -> bool {
    let Ok(about) = copy.metadata() else { return false };
    now.since(WallTime::from_unix_millis(about.mtime().unsigned_abs() * 1_000)) >= ABANDONED_AFTER
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::archive::ArchiveLocation;
    use crate::site::Options;

    #[test]
    fn only_old_copies_and_interrupted_ones_are_removed() {
        let dir = testkit::TempDir::new("forks");
        let secret = || api::keyring::Confidential(String::new());
        let archive = || ArchiveLocation { url: None, key: secret() };
        let site = Site::new(&Arc::new(Options {
            seat: 1,
            member_api: dir.path().join("none"),
            volume: dir.path().to_owned(),
            memory: dir.path().to_owned(),
            memory_bytes: 0,
            secret: secret(),
            archive: archive(),
            parent: archive(),
        }));
        let forks = dir.path().join(PREPARED_FORKS);
        for name in ["new", "old", UNFINISHED] {
            fs::create_dir_all(forks.join(name).join("current")).unwrap();
        }
        fs::File::open(forks.join("old")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let left = || ["new", "old", UNFINISHED].map(|name| forks.join(name).exists());
        let running = site.lock(PREPARED_FORKS).unwrap();
        remove_abandoned(&site).unwrap();
        assert_eq!(left(), [true, true, true]);
        // A child of another test may have the lock's descriptor for a moment.
        running.unlock().unwrap();
        testkit::wait_until("the removal", Duration::from_secs(30), || {
            remove_abandoned(&site).unwrap();
            (left() == [true, false, false]).then_some(())
        });
    }
}
