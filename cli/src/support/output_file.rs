//! Writes the file that `-f` names, without ever replacing a symlink, a FIFO or a device.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use types::Fault;

use crate::support::local_user::LocalUser;

/// The most symlinks that are followed, as in Linux.
const LINKS_MAX: usize = 40;

/// The regular file that `path` leads to or would create. `None` for a FIFO, a device or a file descriptor.
pub fn regular_target(path: &Path) -> Result<Option<PathBuf>> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => bail!(Fault::Validation.error(format!("{} is a directory", path.display()))),
        Ok(found) if !found.is_file() => return Ok(None),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(error).context(format!("write {}", path.display()));
        }
        _ => {}
    }
    let mut target = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        if target.starts_with("/proc") || target.starts_with("/dev/fd") {
            return Ok(None);
        }
        let Ok(next) = fs::read_link(&target) else { break };
        target = target.parent().unwrap_or(Path::new("")).join(next);
    }
    Ok(Some(target))
}

/// A temporary file, removed on drop unless it was renamed.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Write to `path`. A regular file is readable only by its owner, and appears only when it is complete.
pub fn write<T>(path: &Path, write: impl FnOnce(&File) -> Result<T>) -> Result<T> {
    let failed = || format!("write {}", path.display());
    let Some(target) = regular_target(path)? else {
        return write(&File::options().append(true).open(path).with_context(failed)?);
    };
    let partial = Partial(target.with_file_name(format!(".slipway-export-{}", os::entropy::uuid())));
    let file = os::file::with_mode(0o600).create_new(true).open(&partial.0).with_context(failed)?;
    let written = write(&file)?;
    file.sync_all().with_context(failed)?;
    drop(file);
    LocalUser::here()?.own(&partial.0)?;
    fs::rename(&partial.0, &target).with_context(failed)?;
    os::file::sync_entry(&target)?;
    Ok(written)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::{FileTypeExt as _, symlink};

    use super::*;

    fn hello(path: &Path) -> Result<()> {
        write(path, |mut file| Ok(file.write_all(b"hello")?))
    }

    #[test]
    fn symlink_stays_and_its_target_is_written() {
        let dir = testkit::TempDir::new("link");
        let [link, chain, real] = ["link", "chain", "real"].map(|name| dir.path().join(name));
        symlink("real", &link).unwrap();
        symlink("link", &chain).unwrap();
        // First it dangles, then it exists.
        for path in [&link, &chain] {
            hello(path).unwrap();
            assert!(link.is_symlink() && chain.is_symlink());
            assert_eq!(fs::read(&real).unwrap(), b"hello");
            fs::write(&real, "old").unwrap();
        }
        assert!(write::<()>(&link, |_| bail!(Fault::Validation.error("cut off"))).is_err());
        assert_eq!(fs::read(&real).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn fifo_is_written_to_and_a_directory_is_refused() {
        let dir = testkit::TempDir::new("fifo");
        let fifo = dir.path().join("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let path = fifo.clone();
        let reader = os::thread::spawn("reader", move || fs::read(path)).unwrap();
        hello(&fifo).unwrap();
        assert_eq!(reader.join().unwrap().unwrap(), b"hello");
        assert!(fs::metadata(&fifo).unwrap().file_type().is_fifo());
        assert!(hello(dir.path()).unwrap_err().to_string().contains("is a directory"));
    }
}
