//! Incremental copy of trees that may be in use to another host.
//!
//! ```text
//! source                                 target
//!   Hello                        ---->
//!                                <----   Reply, then the contents of its copy so far (Listed ... End)
//!   Op, Op, ... Check            ---->                                  \
//!                                <----   Reply                          |  one pass
//!   Op, Op, ... Sync             ---->                                  |
//!                                <----   Reply, once the copy is synced /
//! ```
//!
//! The source remembers the target's entries and a hash of each block. A pass skips the files whose change time is
//! the same, and sends only the blocks of the others whose hashes differ. The target reads nothing for it.
//! An interrupted transfer resumes from that listing, so neither side keeps any other state on disk.
//!
//! For a standby, passes end with `Next` and are collected in a `journal`. The last one runs while the jobs are frozen (`cut`), and
//! `Commit` then applies them all. Between passes, `compare` has the target read its copy again.
//!
//! The trees are untrusted: both sides resolve each name in an open directory and never follow a symlink. The result is that of
//! `copy`, which needs no memory for each file, and shares blocks, but only works within a host.

use std::ffi::{CStr, CString};
use std::io::{self, BufRead, BufReader, BufWriter, Chain, Cursor, Read, Write};
use std::os::unix::net::UnixStream;

use data_dir::disk::DiskError;
use data_dir::tree::TreeError;
use host_types::{ApiError, Code};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::attributes::Attributes;
use crate::limits::{MOVE_LINE_BYTES_MAX, MOVE_SILENCE_MAX};

mod blocks;
mod compare;
mod cut;
mod journal;
mod mirror;
mod receive;
mod send;
mod sent;
mod survey;

pub(crate) use compare::{Compared, Cursor as CompareCursor};
pub(crate) use cut::Walked;
pub(crate) use journal::Journal;
pub(crate) use mirror::settled;
pub use receive::receive;
pub(crate) use receive::receive_whole;
pub use send::{Roots, Sender};
pub(crate) use sent::Damage;
pub use sent::Sent;

/// Failure of a transfer, after which its connection is unusable.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each has its message")]
pub enum TransferError {
    #[error("the connection between the hosts failed")]
    Connection(#[source] io::Error),
    #[error("the other host sent an invalid message: {0}")]
    Protocol(&'static str),
    #[error("{action} {name:?}")]
    File { action: &'static str, name: String, source: io::Error },
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the volume has too many files: tracking them would take more than {} MB of memory", .0 >> 20)]
    TooManyFiles(u64),
    #[error("the transfer was cancelled")]
    Cancelled,
    #[error("{}", .0.message)]
    Refused(ApiError),
}

impl From<TransferError> for ApiError {
    fn from(error: TransferError) -> ApiError {
        let text = os::text::chain(&error);
        match error {
            TransferError::Refused(error) => error,
            TransferError::Disk(error) => ApiError { retryable: true, ..error.into() },
            TransferError::File { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
                ApiError::retryable(Code::DiskFull, text)
            }
            TransferError::TooManyFiles(_) | TransferError::Tree(TreeError::TooDeep) => {
                ApiError::new(Code::OverLimit, text).hint("delete or archive some of its files, then try again")
            }
            _ => ApiError::retryable(Code::Unavailable, text),
        }
    }
}

fn failed<E: Into<io::Error>>(action: &'static str, name: &CStr) -> impl Fn(E) -> TransferError {
    move |source| TransferError::File { action, name: name.to_string_lossy().into_owned(), source: source.into() }
}

/// The source's first message.
#[derive(Debug, Serialize, Deserialize)]
struct Hello {
    block_bytes: u64,
    /// The disk usage of the trees.
    total_bytes: u64,
}

/// The target's response to [`Hello`], [`Op::Check`] and [`Op::Sync`].
type Reply = Result<(), ApiError>;

/// One line of the listing of the target's copy.
#[derive(Debug, Serialize, Deserialize)]
enum Listed {
    Enter(CString),
    Leave,
    /// A regular file. Its blocks follow, in order.
    File(CString),
    Block(u64, blocks::Hash),
    /// An entry that the source sends again: a symlink, a FIFO, or a further name of a file.
    Other(CString),
    End,
}

/// A change to the target's copy, in its current directory or its open file.
#[derive(Debug, Serialize, Deserialize)]
enum Op {
    /// Enter a directory, creating it if needed.
    Enter(CString),
    Leave(Attributes),
    Remove(CString),
    /// Open a file, creating it if needed, and set its length.
    Open(CString, u64),
    /// Write the `len` bytes that follow this line.
    Write {
        at: u64,
        len: u64,
    },
    /// Turn a range into a hole.
    Zero {
        at: u64,
        len: u64,
    },
    Close(Attributes),
    Symlink(CString, CString, Attributes),
    Fifo(CString, Attributes),
    /// Give another name to the file at this path from the top.
    Link(CString, Vec<CString>),
    /// Report the first failure so far, or a lack of free space.
    Check,
    /// Make the copy durable, and report as for `Check`.
    Sync,
    /// Leave a directory, and keep its attributes.
    Up,
    /// End a pass, without a reply.
    Next,
    /// The passes so far add up to the state of `age_ms` ago. Make them durable, and report as for `Check`.
    Commit {
        age_ms: u64,
    },
    /// Read these parts of the copy, and reply with their differences.
    Compare(Vec<compare::Part>),
}

/// A connection that carries lines of JSON, and raw bytes between them.
#[derive(Debug)]
pub struct Wire {
    input: BufReader<Chain<Cursor<Vec<u8>>, UnixStream>>,
    output: BufWriter<UnixStream>,
    /// While this is set, it takes all output.
    spool: Option<Vec<u8>>,
}

impl Wire {
    /// Wrap an upgraded connection and the bytes that were already received on it.
    pub fn new(stream: UnixStream, early: Vec<u8>) -> Result<Wire, TransferError> {
        stream.set_read_timeout(Some(MOVE_SILENCE_MAX)).map_err(TransferError::Connection)?;
        stream.set_write_timeout(Some(MOVE_SILENCE_MAX)).map_err(TransferError::Connection)?;
        let output = stream.try_clone().map_err(TransferError::Connection)?;
        Ok(Wire {
            input: BufReader::with_capacity(256 << 10, Cursor::new(early).chain(stream)),
            output: BufWriter::with_capacity(256 << 10, output),
            spool: None,
        })
    }

    fn write(&mut self, message: &impl Serialize) -> Result<(), TransferError> {
        let mut line = serde_json::to_vec(message).map_err(|error| TransferError::Connection(error.into()))?;
        line.push(b'\n');
        self.write_bytes(&line)
    }

    fn write_bytes(&mut self, bytes: &[u8]) -> Result<(), TransferError> {
        match &mut self.spool {
            Some(spool) => spool.write_all(bytes),
            None => self.output.write_all(bytes),
        }
        .map_err(TransferError::Connection)
    }

    /// Replace the idle timeout.
    pub fn timeout(self, silence: std::time::Duration) -> Result<Wire, TransferError> {
        let stream = self.output.get_ref();
        let set = stream.set_read_timeout(Some(silence)).and_then(|()| stream.set_write_timeout(Some(silence)));
        set.map(|()| self).map_err(TransferError::Connection)
    }

    /// Write a message and flush.
    pub fn send(&mut self, message: &impl Serialize) -> Result<(), TransferError> {
        self.write(message)?;
        self.output.flush().map_err(TransferError::Connection)
    }

    /// The next message, or `None` if the other side has closed the connection.
    pub fn read<T: DeserializeOwned>(&mut self) -> Result<Option<T>, TransferError> {
        let mut line = Vec::new();
        let mut input = (&mut self.input).take(MOVE_LINE_BYTES_MAX);
        if input.read_until(b'\n', &mut line).map_err(TransferError::Connection)? == 0 {
            return Ok(None);
        }
        serde_json::from_slice(&line).map(Some).map_err(|_| TransferError::Protocol("it is truncated or malformed"))
    }

    fn expect<T: DeserializeOwned>(&mut self) -> Result<T, TransferError> {
        self.read()?.ok_or_else(|| TransferError::Connection(io::ErrorKind::UnexpectedEof.into()))
    }

    /// Send a message, and wait for the target's [`Reply`].
    fn request(&mut self, message: &impl Serialize) -> Result<(), TransferError> {
        self.send(message)?;
        self.expect::<Reply>()?.map_err(TransferError::Refused)
    }
}

#[cfg(test)]
mod tests;
