//! Random access to the segments of a log: their periods, their records, and the lines that are unfinished at a position.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use memchr::{memchr, memrchr};

use super::scan::{Filter, LINE_BYTES_MAX, Scanner, find_partial};
use super::{JobLog, Origin};
use crate::limits::LOG_LINE_BYTES;
use crate::lines;
use crate::segments::{self, Position, SegmentError, failed};

/// Bytes that hold at least one whole record.
const RECORD_WINDOW_BYTES: usize = 2 * LOG_LINE_BYTES + 128;

/// Bytes that hold the time and stream of a record.
const HEAD_BYTES: usize = 32;

/// A segment, with bounds for the times of its records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
}

/// An open segment.
pub(super) struct SegmentFile {
    file: File,
    path: PathBuf,
}

impl SegmentFile {
    /// `None` if the segment was deleted.
    pub(super) fn open(log: &JobLog, number: u64) -> Result<Option<SegmentFile>, SegmentError> {
        for path in log.dirs().map(|dir| segments::path(dir, number)) {
            match File::open(&path) {
                Ok(file) => return Ok(Some(SegmentFile { file, path })),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(failed("open", &path)(error)),
            }
        }
        Ok(None)
    }

    /// Fill as much of `buffer` as the file has from `offset` on.
    pub(super) fn read<'b>(&self, offset: u64, buffer: &'b mut [u8]) -> Result<&'b [u8], SegmentError> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failed(error)),
            }
        }
        Ok(&buffer[..filled])
    }

    fn failed(&self, error: io::Error) -> SegmentError {
        failed("read", &self.path)(error)
    }

    fn len(&self) -> Result<u64, SegmentError> {
        Ok(self.file.metadata().map_err(|error| self.failed(error))?.len())
    }

    /// The whole records within the last `most` bytes before `end`, and the offset after them.
    fn records_before(&self, end: u64, most: usize) -> Result<(Vec<u8>, u64), SegmentError> {
        let start = end.saturating_sub(most as u64);
        let mut buffer = vec![0; usize::try_from(end - start).unwrap_or(most)];
        let bytes = self.read(start, &mut buffer)?;
        let Some(last) = memrchr(b'\n', bytes) else { return Ok((Vec::new(), if start == 0 { 0 } else { end })) };
        let first = if start == 0 { 0 } else { memchr(b'\n', bytes).map_or(0, |newline| newline + 1) };
        Ok((bytes[first..=last].to_vec(), start + last as u64 + 1))
    }

    fn first_ms(&self) -> Result<Option<u64>, SegmentError> {
        Ok(lines::parse(self.read(0, &mut [0; HEAD_BYTES])?).map(|record| record.time_ms))
    }
}

/// The segments of a log, and the position after its last whole record. A time that cannot be read bounds nothing.
pub(super) fn survey(log: &JobLog) -> Result<(Vec<Segment>, Position), SegmentError> {
    let mut numbers = Vec::new();
    for dir in log.dirs() {
        if numbers.is_empty() {
            numbers = segments::numbers(dir)?;
        }
    }
    let mut found = Vec::new();
    let mut end = None;
    let mut next_ms = None;
    for number in numbers.into_iter().rev() {
        let Some(file) = SegmentFile::open(log, number)? else { continue };
        let first_ms = file.first_ms()?;
        if end.is_none() || next_ms.is_none() {
            let (records, offset) = file.records_before(file.len()?, RECORD_WINDOW_BYTES)?;
            end.get_or_insert(Position { number, offset });
            next_ms = records.rsplit(|byte| *byte == b'\n').find_map(lines::parse).map(|record| record.time_ms);
        }
        found.push(match (first_ms, next_ms) {
            (Some(first_ms), Some(last_ms)) if first_ms <= last_ms => Segment { number, first_ms, last_ms },
            // The segment is damaged, or the clock was set back within it.
            _ => Segment { number, first_ms: 0, last_ms: u64::MAX },
        });
        next_ms = first_ms;
    }
    found.reverse();
    Ok((found, end.unwrap_or(Position { number: 1, offset: 0 })))
}

/// A scanner with the beginnings of the lines that are unfinished at `position`.
pub(super) fn scanner_at(origin: &Origin, position: Position) -> Result<Scanner, SegmentError> {
    let mut scanner = Scanner::default();
    let number = if position.offset == 0 { position.number.saturating_sub(1) } else { position.number };
    let Some(file) = SegmentFile::open(&origin.log, number)? else { return Ok(scanner) };
    let end = if position.offset == 0 { file.len()? } else { position.offset };
    if find_partial(&file.records_before(end, RECORD_WINDOW_BYTES)?.0).is_some() {
        let (records, _) = file.records_before(end, LINE_BYTES_MAX + RECORD_WINDOW_BYTES)?;
        scanner.scan(origin, &Filter::default(), &records, &mut |_| ControlFlow::Continue(()));
    }
    Ok(scanner)
}
