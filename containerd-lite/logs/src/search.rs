//! Merges the retained lines of several logs in the order of their cursors, in memory that does not grow with the logs.
//!
//! A search covers the logs as they were when it began. Segments outside its period are never read. For the last lines, a first
//! pass over the newest segments finds the first of those lines, and the merge then reads only the segments that hold one.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;

use host_api::logs::LogCursor;
use memchr::memrchr;
use stdx::IntoTree as _;

use super::scan::{Filter, Hit, Scanner};
use super::segment_file::{self, Segment, SegmentFile};
use super::{Line, Origin};
use crate::segments::{Position, SegmentError};

/// Bytes read at once: several records, and little enough to stay in the CPU's cache.
const READ_BYTES: usize = 128 * 1024;

/// Matching lines of one log that wait for their turn, in bytes.
const PENDING_BYTES_MAX: usize = 64 * 1024;

/// The memory of a line besides its text.
const LINE_OVERHEAD_BYTES: usize = 400;

/// The lines to find.
#[derive(Debug)]
pub(super) struct Criteria {
    pub(super) filter: Arc<Filter>,
    pub(super) after: Option<LogCursor>,
    pub(super) before: Option<LogCursor>,
}

impl Criteria {
    fn overlaps(&self, segment: &Segment) -> bool {
        self.filter.overlaps(segment.first_ms, segment.last_ms)
            && self.after.as_ref().is_none_or(|after| segment.last_ms >= after.time_ms)
            && self.before.as_ref().is_none_or(|before| segment.first_ms <= before.time_ms)
    }

    fn contains(&self, origin: &Origin, time_ms: u64, end: Position) -> bool {
        let order = |cursor: &LogCursor| {
            (time_ms, &origin.log.job, end.number, end.offset).cmp(&(
                cursor.time_ms,
                &cursor.job,
                cursor.segment,
                cursor.offset,
            ))
        };
        self.after.as_ref().is_none_or(|after| order(after).is_gt())
            && self.before.as_ref().is_none_or(|before| order(before).is_lt())
    }
}

/// The progress in one log.
#[derive(Debug)]
struct Progress {
    origin: Arc<Origin>,
    /// The end of the log when the search began.
    end: Position,
    /// The segments that are left.
    segments: VecDeque<Segment>,
    /// The position of `scanner`.
    at: Position,
    scanner: Scanner,
    pending: VecDeque<Line>,
}

impl Progress {
    /// Scan a segment from where the last call stopped in it, until `emit` breaks. Returns whether the segment is finished.
    fn scan(
        &mut self,
        number: u64,
        criteria: &Criteria,
        buffer: &mut [u8],
        emit: &mut dyn FnMut(&Hit<'_>, Position) -> ControlFlow<()>,
    ) -> Result<bool, SegmentError> {
        let Some(file) = SegmentFile::open(&self.origin.log, number)? else { return Ok(true) };
        if self.at.number != number {
            self.at = Position { number, offset: 0 };
            self.scanner = segment_file::scanner_at(&self.origin, self.at)?;
        }
        let end = if number == self.end.number { self.end.offset } else { u64::MAX };
        let mut is_stopped = false;
        while !is_stopped {
            let start = self.at.offset;
            let wanted = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX).min(buffer.len());
            let bytes = file.read(start, &mut buffer[..wanted])?;
            let Some(last) = memrchr(b'\n', bytes) else {
                if bytes.len() < READ_BYTES {
                    // The scanner is ready for the next segment.
                    self.at = Position { number: number + 1, offset: 0 };
                    return Ok(true);
                }
                // No record is this long. A power failure can leave zeros in place of unsynced records.
                self.at.offset += READ_BYTES as u64;
                continue;
            };
            let origin = &self.origin;
            let consumed = self.scanner.scan(origin, &criteria.filter, &bytes[..=last], &mut |hit| {
                let end = Position { number, offset: start + hit.end as u64 };
                is_stopped = criteria.contains(origin, hit.time_ms, end) && emit(&hit, end).is_break();
                if is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            self.at.offset += consumed as u64;
        }
        Ok(false)
    }

    /// Find the next lines in the first segment that is left.
    fn fill(&mut self, criteria: &Criteria, buffer: &mut [u8]) -> Result<(), SegmentError> {
        let Some(number) = self.segments.front().map(|segment| segment.number) else { return Ok(()) };
        let origin = Arc::clone(&self.origin);
        let mut pending = VecDeque::new();
        let mut bytes = 0;
        let is_finished = self.scan(number, criteria, buffer, &mut |hit, end| {
            pending.push_back(origin.line(hit.time_ms, hit.source, end, hit.text));
            bytes += hit.text.len() + LINE_OVERHEAD_BYTES;
            if bytes < PENDING_BYTES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if is_finished {
            self.segments.pop_front();
        }
        self.pending = pending;
        Ok(())
    }

    /// A lower bound for the time of the next line; `None` after the last.
    fn next_ms(&self) -> Option<u64> {
        self.pending.front().map(|line| line.time_ms).or_else(|| Some(self.segments.front()?.first_ms))
    }
}

/// One step of a search. Each reads at most one segment.
#[derive(Debug)]
pub(super) enum Step {
    Line(Line),
    Working,
    End,
}

/// A search in progress.
#[derive(Debug)]
pub(super) struct Search {
    criteria: Criteria,
    /// In the order of their jobs, so that an index compares as the job does.
    logs: Vec<Progress>,
    /// Each unfinished log with [`Progress::next_ms`].
    queue: BinaryHeap<Reverse<(u64, usize)>>,
    buffer: Vec<u8>,
}

impl Search {
    pub(super) fn new(mut origins: Vec<Origin>, criteria: Criteria) -> Result<Search, SegmentError> {
        origins.sort_by(|a, b| a.log.job.cmp(&b.log.job));
        let mut logs = Vec::new();
        for origin in origins {
            let (segments, end) = segment_file::survey(&origin.log)?;
            logs.push(Progress {
                origin: Arc::new(origin),
                end,
                segments: segments.into_iter().filter(|segment| criteria.overlaps(segment)).collect(),
                at: Position::default(),
                scanner: Scanner::default(),
                pending: VecDeque::new(),
            });
        }
        let mut search = Search { criteria, logs, queue: BinaryHeap::new(), buffer: vec![0; READ_BYTES] };
        search.rewind();
        Ok(search)
    }

    fn rewind(&mut self) {
        self.logs.iter_mut().for_each(|log| log.at = Position::default());
        self.queue = self.logs.iter().enumerate().filter_map(|(at, log)| Some(Reverse((log.next_ms()?, at)))).collect();
    }

    /// Each log with the position at which the search ends.
    pub(super) fn ends(&self) -> impl Iterator<Item = (&Arc<Origin>, Position)> {
        self.logs.iter().map(|log| (&log.origin, log.end))
    }

    /// Narrow a new search to its last `count` lines, and return their number. `go_on` is called for each segment; if it returns
    /// false, so does the search, with `None`.
    pub(super) fn keep_last(
        &mut self,
        count: usize,
        go_on: &mut dyn FnMut() -> bool,
    ) -> Result<Option<usize>, SegmentError> {
        let mut segments = Vec::new();
        for (index, log) in self.logs.iter().enumerate() {
            segments.extend(log.segments.iter().map(|segment| (segment.last_ms, index, segment.number)));
        }
        segments.sort_unstable();
        let mut last: BinaryHeap<Reverse<(u64, usize, Position)>> = BinaryHeap::new();
        for (last_ms, index, number) in segments.into_iter().rev() {
            if last.len() == count && last.peek().is_none_or(|Reverse((time_ms, ..))| *time_ms > last_ms) {
                break;
            }
            if !go_on() {
                return Ok(None);
            }
            self.logs[index].scan(number, &self.criteria, &mut self.buffer, &mut |hit, end| {
                last.push(Reverse((hit.time_ms, index, end)));
                if last.len() > count {
                    last.pop();
                }
                ControlFlow::Continue(())
            })?;
        }
        let needed: BTreeSet<(usize, u64)> =
            last.iter().map(|Reverse((_, index, end))| (*index, end.number)).into_set();
        for (index, log) in self.logs.iter_mut().enumerate() {
            log.segments.retain(|segment| needed.contains(&(index, segment.number)));
        }
        if let Some(&Reverse((time_ms, index, end))) = last.peek() {
            let job = self.logs[index].origin.log.job.clone();
            self.criteria.after = Some(LogCursor { time_ms, job, segment: end.number, offset: end.offset - 1 });
        }
        self.rewind();
        Ok(Some(last.len()))
    }

    /// Pass all lines to `visit`, in no particular order. `go_on` is called for each segment; if it returns false, so does this.
    pub(super) fn visit_all(
        mut self,
        go_on: &mut dyn FnMut() -> bool,
        visit: &mut dyn FnMut(&Hit<'_>),
    ) -> Result<bool, SegmentError> {
        for mut log in self.logs {
            while let Some(segment) = log.segments.pop_front() {
                if !go_on() {
                    return Ok(false);
                }
                log.scan(segment.number, &self.criteria, &mut self.buffer, &mut |hit, _| {
                    visit(hit);
                    ControlFlow::Continue(())
                })?;
            }
        }
        Ok(true)
    }

    pub(super) fn step(&mut self) -> Result<Step, SegmentError> {
        let Some(Reverse((_, index))) = self.queue.pop() else { return Ok(Step::End) };
        let log = &mut self.logs[index];
        let line = log.pending.pop_front();
        if line.is_none() {
            log.fill(&self.criteria, &mut self.buffer)?;
        }
        match log.next_ms() {
            Some(time_ms) => self.queue.push(Reverse((time_ms, index))),
            // Thousands of ended jobs must not each keep a buffer.
            None => (log.pending, log.scanner) = Default::default(),
        }
        Ok(line.map_or(Step::Working, Step::Line))
    }
}
