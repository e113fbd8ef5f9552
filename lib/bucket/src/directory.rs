//! Objects as the files of a directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use os::file::Durability;

use crate::{Error, Object};

/// The file that distinguishes a directory of backups from an empty mount point.
const MARKER: &str = "slipway-backups";

#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
}

fn failed(action: &str, path: &Path, error: &io::Error) -> Error {
    Error::Refused(format!("{action} {}: {error}", path.display()))
}

impl Directory {
    pub(crate) fn new(root: &Path) -> Directory {
        Directory { root: root.to_owned() }
    }

    pub(crate) fn prepare(&self) -> Result<(), Error> {
        fs::read_dir(&self.root).map_err(|error| failed("open the directory", &self.root, &error))?;
        let text = b"This directory holds Slipway backups. Without this file, it counts as not mounted.\n";
        Ok(os::file::replace(&self.root.join(MARKER), text, 0o600, Durability::Synced)?)
    }

    fn path(&self, name: &str) -> Result<PathBuf, Error> {
        match fs::metadata(self.root.join(MARKER)) {
            Ok(_) => Ok(self.root.join(name)),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Refused(format!(
                "{} has no file {MARKER}: it holds no backups, or its file system is not mounted on this host",
                self.root.display()
            ))),
            Err(error) => Err(failed("open the directory", &self.root, &error)),
        }
    }

    pub(crate) fn read(&self, name: &str, bytes: Range<u64>, content: &mut Vec<u8>) -> Result<bool, Error> {
        let path = self.path(name)?;
        let read = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(bytes.start))?;
            file.take(bytes.end - bytes.start).read_to_end(content)
        });
        match read {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(failed("read", &path, &error)),
        }
    }

    pub(crate) fn put(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let path = self.path(name)?;
        let mut dir = self.root.clone();
        for part in name.split('/').take(name.matches('/').count()) {
            let next = dir.join(part);
            if !next.is_dir() {
                os::file::make_dir(&next, 0o700)?;
                os::file::sync_dir(&dir)?;
            }
            dir = next;
        }
        Ok(os::file::replace(&path, content, 0o600, Durability::Synced)?)
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), Error> {
        Ok(os::file::remove_if_exists(&self.path(name)?)?)
    }

    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        let mut found = Vec::new();
        let mut folders = vec![prefix[..prefix.rfind('/').map_or(0, |at| at + 1)].to_owned()];
        while let Some(folder) = folders.pop() {
            let dir = self.path(&folder)?;
            let entries = match fs::read_dir(&dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                entries => entries.map_err(|error| failed("list", &dir, &error))?,
            };
            for entry in entries {
                let name = format!("{folder}{}", entry.file_name().to_string_lossy());
                // The second condition skips the files that `put` has not renamed yet.
                if !name.starts_with(prefix) || name.contains(".new-") || name == MARKER {
                    continue;
                }
                match entry.metadata() {
                    Ok(about) if about.is_dir() => folders.push(name + "/"),
                    Ok(about) => {
                        let written_ms =
                            u64::try_from(about.mtime() * 1_000 + about.mtime_nsec() / 1_000_000).unwrap_or(0);
                        found.push(Object { name, bytes: about.len(), written_ms });
                    }
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(failed("inspect", &entry.path(), &error)),
                }
            }
        }
        found.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use crate::Bucket;

    #[test]
    fn objects_stay_inside_and_an_unmounted_directory_is_not_empty() {
        let dir = testkit::TempDir::new("bucket");
        let bucket = Bucket::open(dir.path().to_str().unwrap(), "").unwrap();
        assert!(bucket.list("").unwrap_err().to_string().contains("not mounted"));
        assert!(bucket.probe().unwrap_err().to_string().starts_with("cannot write"));
        bucket.prepare().unwrap();
        bucket.probe().unwrap();
        for name in ["log/1/ab", "log/1/b", "log/2/a", "logs"] {
            bucket.put(name, b"content").unwrap();
        }
        let names = |prefix| Vec::from_iter(bucket.list(prefix).unwrap().into_iter().map(|object| object.name));
        assert_eq!(names(""), ["log/1/ab", "log/1/b", "log/2/a", "logs"]);
        assert_eq!(names("log/1/a"), ["log/1/ab"]);
        assert_eq!(names("none/"), [""; 0]);
        let mut content = Vec::new();
        assert!(bucket.read("logs", 3..99, &mut content).unwrap());
        assert_eq!(content, b"tent");
        bucket.remove("logs").unwrap();
        assert!(!bucket.read("logs", 0..9, &mut content).unwrap());
        for name in ["../out", "/etc/passwd", "a//b", "a/./b", "a b", ""] {
            assert!(bucket.put(name, b"").is_err(), "{name}");
        }
        assert!(bucket.list("../").is_err());
    }
}
