//! Named objects in an S3-compatible bucket or in a directory: the storage of backups.
//!
//! Entry point: [`Bucket`]. `s3` signs requests and sends them through `outbound`, which repeats them with backoff after a 429, a
//! 5xx or a broken connection. `directory` keeps each object as a file.
//!
//! Invariants:
//! - An object is complete and durable when `put` returns, and is never visible in part.
//! - A name cannot lead out of the bucket's folder.
//! - A directory without its marker file is an error, never an empty bucket: its file system may not be mounted.
//! - No error contains credentials.
//!
//! The directory and the retries are tested here, and S3 against a real server in `testbed/tests/it/backups.rs`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod directory;
mod s3;

use std::ops::Range;
use std::path::Path;

use host_types::datastore::BucketUrl;

use crate::directory::Directory;
use crate::s3::S3;

/// A failed operation on a bucket.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The location or a name is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A request got no response.
    #[error(transparent)]
    Request(#[from] outbound::Error),
    /// A response was an error or was malformed, or a directory is unusable.
    #[error("{0}")]
    Refused(String),
    /// A file could not be written or read.
    #[error(transparent)]
    File(#[from] os::file::FileError),
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its name within the bucket's folder.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// The time of its last write by the bucket's clock, in Unix milliseconds; 0 if unknown.
    pub written_ms: u64,
}

/// An open bucket or directory.
#[derive(Debug)]
pub struct Bucket(Backend);

#[derive(Debug)]
enum Backend {
    S3(Box<S3>),
    Directory(Directory),
}

/// Whether a name is made of plain words and slashes, and so needs no escaping in a path, a URL or XML.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    name.split('/').all(|part| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    })
}

fn checked(name: &str) -> Result<&str, Error> {
    if is_valid_name(name) { Ok(name) } else { Err(Error::Invalid(format!("{name:?} is not the name of an object"))) }
}

/// A location without its credentials.
#[must_use]
pub fn shown(location: &str) -> String {
    match BucketUrl::parse(location) {
        Some(url) => url.shown(),
        None if location.starts_with('/') => location.trim_end_matches('/').to_owned(),
        None => "an invalid URL".to_owned(),
    }
}

impl Bucket {
    /// Open a [`BucketUrl`] or an absolute path, without contacting it. `ca` has extra CA certificates in PEM.
    ///
    /// # Errors
    /// If the location or the certificates are invalid. The other methods also fail if the bucket is unreachable or refuses.
    pub fn open(location: &str, ca: &str) -> Result<Bucket, Error> {
        if location.starts_with('/') {
            return Ok(Bucket(Backend::Directory(Directory::new(Path::new(location)))));
        }
        let url = BucketUrl::parse(location).ok_or_else(|| Error::Invalid(format!("the URL {}", BucketUrl::FORM)))?;
        Ok(Bucket(Backend::S3(Box::new(S3::new(&url, ca)?))))
    }

    /// Mark an existing directory as one that holds backups. A bucket needs nothing.
    pub fn prepare(&self) -> Result<(), Error> {
        match &self.0 {
            Backend::S3(_) => Ok(()),
            Backend::Directory(directory) => directory.prepare(),
        }
    }

    /// Replace `content` with a byte range of an object, or with as much of the range as it has. Returns whether it exists.
    pub fn read(&self, name: &str, bytes: Range<u64>, content: &mut Vec<u8>) -> Result<bool, Error> {
        content.clear();
        match &self.0 {
            Backend::S3(s3) => s3.read(checked(name)?, bytes, content),
            Backend::Directory(directory) => directory.read(checked(name)?, bytes, content),
        }
    }

    /// Write an object.
    pub fn put(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        match &self.0 {
            Backend::S3(s3) => s3.put(checked(name)?, content),
            Backend::Directory(directory) => directory.put(checked(name)?, content),
        }
    }

    /// Remove an object, if it exists.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        match &self.0 {
            Backend::S3(s3) => s3.remove(checked(name)?),
            Backend::Directory(directory) => directory.remove(checked(name)?),
        }
    }

    /// List the objects whose names start with `prefix`, in order.
    pub fn list(&self, prefix: &str) -> Result<Vec<Object>, Error> {
        checked(&format!("{prefix}x"))?;
        match &self.0 {
            Backend::S3(s3) => s3.list(prefix),
            Backend::Directory(directory) => directory.list(prefix),
        }
    }

    /// Whether deleted objects go on taking space: the bucket keeps versions, and no lifecycle rule that we can read expires them.
    pub fn keeps_old_versions(&self) -> Result<bool, Error> {
        match &self.0 {
            Backend::S3(s3) => s3.keeps_old_versions(&format!("probe-{}", os::entropy::uuid())),
            Backend::Directory(_) => Ok(false),
        }
    }

    /// Write, list, read and delete a test object. The error names the step that failed.
    pub fn probe(&self) -> Result<(), Error> {
        let name = format!("probe-{}", os::entropy::uuid());
        let step = |action: &str, worked: Result<bool, Error>| match worked {
            Ok(true) => Ok(()),
            Ok(false) => Err(Error::Refused(format!("cannot {action} a test object: the result is wrong"))),
            Err(error) => Err(Error::Refused(format!("cannot {action} a test object: {}", os::text::chain(&error)))),
        };
        step("write", self.put(&name, name.as_bytes()).map(|()| true))?;
        let mut content = Vec::new();
        let listed = step("list", self.list(&name).map(|found| found.len() == 1));
        let read = step("read", self.read(&name, 0..1_024, &mut content).map(|_| content == name.as_bytes()));
        let removed = step("delete", self.remove(&name).map(|()| true));
        listed.and(read).and(removed)
    }
}
