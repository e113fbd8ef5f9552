//! A job's log on disk: numbered segment files, of which the oldest are removed as the retention requires.
//!
//! One shim writes, and any number of readers read. Records are only appended, a segment is never written once the next
//! exists, and numbers only grow, so a position in the log is a segment number and an offset.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::Logs;
use crate::limits::{LOG_SEGMENT_BYTES, LOG_SEGMENTS};

/// Failure to read or write a log.
#[derive(Debug, thiserror::Error)]
#[error("{action} log file {}", path.display())]
pub struct SegmentError {
    /// The operation that failed.
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The OS error.
    pub source: io::Error,
}

pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SegmentError {
    let path = path.to_path_buf();
    move |source| SegmentError { action, path, source }
}

/// The segment numbers in `dir`, in order; empty if `dir` does not exist.
///
/// # Errors
/// If the directory cannot be read.
pub fn numbers(dir: &Path) -> Result<Vec<u64>, SegmentError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed("list", dir)(error)),
    };
    let mut numbers: Vec<u64> =
        entries.flatten().filter_map(|entry| entry.file_name().to_str()?.strip_prefix("log-")?.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// The path of the segment with this number.
#[must_use]
pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("log-{number:010}"))
}

/// The one writer of a log.
#[derive(Debug)]
pub struct Writer {
    dir: PathBuf,
    number: u64,
    /// `None` after [`Writer::close`].
    file: Option<File>,
    bytes: u64,
    /// The source of the retention setting. Without one, [`LOG_SEGMENTS`] files are kept.
    logs: Option<Logs>,
}

impl Writer {
    /// Open the log for appending, truncating a record torn by a power failure.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(dir: &Path) -> Result<Writer, SegmentError> {
        fs::create_dir_all(dir).map_err(failed("create the directory of", dir))?;
        let number = numbers(dir)?.last().copied().unwrap_or(1);
        let mut file = open(dir, number)?;
        let bytes = cut_torn_tail(&mut file).map_err(failed("repair", &path(dir, number)))?;
        Ok(Writer { dir: dir.to_path_buf(), number, file: Some(file), bytes, logs: None })
    }

    /// Keep as many files as the host's retention setting allows. The daemon limits the sum of all jobs, but may be down.
    #[must_use]
    pub fn retaining(self, logs: Logs) -> Writer {
        Writer { logs: Some(logs), ..self }
    }

    /// Release the file descriptor until the next append.
    pub(crate) fn close(&mut self) {
        self.file = None;
    }

    /// Append whole records.
    ///
    /// # Errors
    /// If the write fails, in which case none of the records is in the log.
    pub fn append(&mut self, records: &[u8]) -> Result<(), SegmentError> {
        if self.bytes >= LOG_SEGMENT_BYTES {
            self.rotate()?;
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(open(&self.dir, self.number)?),
        };
        if let Err(error) = file.write_all(records) {
            // Truncate the partial write, so that the next record begins on its own line.
            let _ = file.set_len(self.bytes);
            return Err(failed("append to", &path(&self.dir, self.number))(error));
        }
        self.bytes += records.len() as u64;
        Ok(())
    }

    fn rotate(&mut self) -> Result<(), SegmentError> {
        // Remove the oldest first: on a full disk that frees the space for the next.
        let numbers = numbers(&self.dir)?;
        let keep = self.logs.as_ref().map_or(LOG_SEGMENTS, |logs| logs.segments_max(numbers.len() as u64));
        for number in numbers.into_iter().filter(|number| number.saturating_add(keep) <= self.number + 1) {
            remove(&self.dir, number)?;
        }
        self.file = Some(open(&self.dir, self.number + 1)?);
        self.number += 1;
        self.bytes = 0;
        Ok(())
    }
}

/// Returns the length that remains.
fn cut_torn_tail(file: &mut File) -> io::Result<u64> {
    let mut content = Vec::new();
    file.seek(SeekFrom::Start(0))?;
    file.read_to_end(&mut content)?;
    let whole = content.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
    if whole < content.len() {
        file.set_len(whole as u64)?;
    }
    Ok(whole as u64)
}

/// Remove a segment, unless it is gone: the shim and the daemon both remove old ones.
pub fn remove(dir: &Path, number: u64) -> Result<(), SegmentError> {
    let path = path(dir, number);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", &path)(error)),
        _ => Ok(()),
    }
}

fn open(dir: &Path, number: u64) -> Result<File, SegmentError> {
    let path = path(dir, number);
    let opened = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path);
    opened.map_err(failed("open", &path))
}

/// A position in a log, valid for any reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The segment number.
    pub number: u64,
    /// The byte offset in the segment.
    pub offset: u64,
}

impl Position {
    /// The approximate bytes from here to `later`; 0 if that is not later.
    #[must_use]
    pub fn distance(self, later: Position) -> u64 {
        match later.number.checked_sub(self.number) {
            None => 0,
            Some(0) => later.offset.saturating_sub(self.offset),
            Some(files) => (files * LOG_SEGMENT_BYTES).saturating_sub(self.offset) + later.offset,
        }
    }
}

/// Whether the position's segment exists, and no record ends at its offset.
fn is_displaced(dir: &Path, position: Position) -> bool {
    let Some(last) = position.offset.checked_sub(1) else { return false };
    let mut byte = [0];
    File::open(path(dir, position.number))
        .is_ok_and(|file| file.read_exact_at(&mut byte, last).is_err() || byte != *b"\n")
}

/// A log reader with its position.
#[derive(Clone, Debug)]
pub struct Reader {
    dir: PathBuf,
    number: u64,
    offset: u64,
    lost: u64,
}

/// Bytes read at once.
const READ_BYTES: u64 = 256 * 1024;

impl Reader {
    /// A reader at the oldest retained record.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn first(dir: &Path) -> Result<Reader, SegmentError> {
        let number = numbers(dir)?.first().copied().unwrap_or(1);
        Ok(Reader::at(dir, Position { number, offset: 0 }))
    }

    /// A reader at a saved position. Logs are not synced, so a power failure can remove the records before that position, and new
    /// ones then take their place. The reader then starts at the beginning of the segment, so as not to skip them.
    #[must_use]
    pub fn at(dir: &Path, position: Position) -> Reader {
        // Segments are numbered from 1. The default position, which saved positions may hold too, is the start of the first.
        let position = position.max(Position { number: 1, offset: 0 });
        let position = match numbers(dir).unwrap_or_default().last() {
            Some(last) if *last < position.number => Position { number: *last, offset: 0 },
            None => Position { number: 1, offset: 0 },
            Some(_) if is_displaced(dir, position) => Position { offset: 0, ..position },
            Some(_) => position,
        };
        Reader::exactly_at(dir, position)
    }

    /// A reader at a position that was found since the last boot.
    pub(crate) fn exactly_at(dir: &Path, position: Position) -> Reader {
        Reader { dir: dir.to_path_buf(), number: position.number, offset: position.offset, lost: 0 }
    }

    /// Continue in the directory that the log was moved to.
    pub(crate) fn move_to(&mut self, dir: &Path) {
        dir.clone_into(&mut self.dir);
    }

    /// Whether nothing was appended after this position. It is much cheaper than a listing of the segments.
    #[must_use]
    pub fn is_end(dir: &Path, position: Position) -> bool {
        fs::metadata(path(dir, position.number)).is_ok_and(|file| file.len() == position.offset)
            && !path(dir, position.number + 1).exists()
    }

    /// The position of the current end of the log.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn end(dir: &Path) -> Result<Position, SegmentError> {
        let number = numbers(dir)?.last().copied().unwrap_or(1);
        let offset = fs::metadata(path(dir, number)).map_or(0, |file| file.len());
        Ok(Position { number, offset })
    }

    /// The position of the first of the last records that are from `since_ms` or later. `None` if the log ends before that.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn since(dir: &Path, since_ms: u64) -> Result<Option<Position>, SegmentError> {
        let since = std::time::UNIX_EPOCH + std::time::Duration::from_millis(since_ms);
        let mut first = None;
        for number in numbers(dir)?.into_iter().rev() {
            let path = path(dir, number);
            if !fs::metadata(&path).and_then(|file| file.modified()).is_ok_and(|time| time >= since) {
                break;
            }
            let Ok(content) = fs::read(&path) else { break };
            let mut offset = content.len() as u64;
            for line in content.split_inclusive(|byte| *byte == b'\n').rev() {
                offset -= line.len() as u64;
                match line.strip_suffix(b"\n").and_then(crate::lines::parse) {
                    Some(record) if record.time_ms < since_ms => return Ok(first),
                    Some(_) => first = Some(Position { number, offset }),
                    None => {}
                }
            }
        }
        Ok(first)
    }

    /// The current position.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { number: self.number, offset: self.offset }
    }

    /// Approximate bytes rotated away unread since the last call.
    pub fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.lost)
    }

    /// The next whole records, as many as fit a buffer; empty at the end of the log.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn read_on(&mut self) -> Result<Vec<u8>, SegmentError> {
        self.read_until(None)
    }

    /// As [`Reader::read_on`], but records that span `stop` end there.
    pub fn read_until(&mut self, stop: Option<Position>) -> Result<Vec<u8>, SegmentError> {
        if Reader::is_end(&self.dir, self.position()) {
            return Ok(Vec::new());
        }
        loop {
            // Looked up before reading: a file that was followed by another then is complete.
            let numbers = numbers(&self.dir)?;
            if let Some(first) = numbers.first().filter(|first| **first > self.number) {
                self.lost += self.position().distance(Position { number: *first, offset: 0 });
                (self.number, self.offset) = (*first, 0);
            }
            let mut records = self.read()?;
            let whole = records.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            if whole == 0 && records.len() as u64 == READ_BYTES {
                // No record is this long. On some file systems a power failure leaves zeros in place of unsynced records.
                self.offset += READ_BYTES;
                continue;
            }
            let stop = stop.filter(|stop| stop.number == self.number && stop.offset > self.offset);
            let before_stop = stop.and_then(|stop| usize::try_from(stop.offset - self.offset).ok());
            records.truncate(before_stop.map_or(whole, |bytes| bytes.min(whole)));
            if !records.is_empty() {
                self.offset += records.len() as u64;
                return Ok(records);
            }
            match numbers.into_iter().find(|number| *number > self.number) {
                Some(next) => (self.number, self.offset) = (next, 0),
                None => return Ok(records),
            }
        }
    }

    fn read(&self) -> Result<Vec<u8>, SegmentError> {
        let path = path(&self.dir, self.number);
        let mut file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        let mut content = Vec::new();
        file.seek(SeekFrom::Start(self.offset))
            .and_then(|_| file.take(READ_BYTES).read_to_end(&mut content))
            .map_err(failed("read", &path))?;
        Ok(content)
    }
}

#[cfg(test)]
mod tests;
