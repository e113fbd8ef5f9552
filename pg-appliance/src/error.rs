//! Why an operation of an appliance failed.

use std::io;

/// Why an operation of an appliance failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("{action}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The underlying error.
        source: io::Error,
    },
    /// A file could not be written or read.
    #[error(transparent)]
    File(#[from] os::file::FileError),
    /// A request to a bucket failed.
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    /// The archive has several histories. The text lists them, and says how to choose.
    #[error("the backups hold several histories: {0}")]
    Ambiguous(String),
    /// A request to the member API failed.
    #[error(transparent)]
    Call(#[from] rpc::CallError),
    /// A certificate could not be created.
    #[error(transparent)]
    Trust(#[from] trust::TrustError),
    /// A program, a database or a bucket returned an error.
    #[error("{who}: {said}")]
    Refused {
        /// The source of the error.
        who: String,
        /// The error message.
        said: String,
    },
    /// An object of the archive cannot be used.
    #[error("archive object {0} is missing, damaged, or encrypted with another key")]
    Object(String),
    /// A part of the archived log is missing. It holds the segment's number, and the time of the backup before it.
    #[error(
        "the archived log lacks segment {0:X}, so nothing after it can be restored; choose a time soon after the \
         backup of {1}, or create a new backup"
    )]
    Gap(u64, os::clock::WallTime),
    /// There is nothing to restore from.
    #[error("there is no backup from before that time")]
    NoBackup,
    /// The data to be replaced is not in a backup.
    #[error(
        "the current data is not in a backup yet, so this could not be undone; wait for the next backup, or create \
     one"
    )]
    NotBackedUp,
    /// The copy has another epoch than the one that is being archived.
    #[error("a restore or an upgrade has replaced the data meanwhile")]
    Replaced,
    /// There is not enough disk space for a second copy.
    #[error("not enough disk space: {} MB must be free", .0 >> 20)]
    NoSpace(u64),
    /// The member's copy is lost, and with it the member's identity.
    #[error("the copy on this volume is lost: the member restarts with a new identity")]
    CopyLost,
    /// This engine does not support the operation.
    #[error("this database cannot {0}")]
    Unsupported(&'static str),
    /// A newer order replaced the current one.
    #[error("superseded by a newer order")]
    Superseded,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn refused(who: &str, said: impl ToString) -> Error {
    Error::Refused { who: who.to_owned(), said: said.to_string() }
}

/// Adds the attempted action to an I/O error.
pub(crate) trait Tried<T> {
    fn tried(self, action: &'static str) -> Result<T>;
}

impl<T, E: Into<io::Error>> Tried<T> for std::result::Result<T, E> {
    fn tried(self, action: &'static str) -> Result<T> {
        self.map_err(|source| Error::Io { action, source: source.into() })
    }
}
