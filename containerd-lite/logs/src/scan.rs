//! Turns the records of a log into the lines that match a filter.
//!
//! Most records of a search do not match. If every match must begin with one of a few literals, the scanner jumps from one
//! occurrence to the next, and parses only those records and the pieces of split lines.

use std::ops::ControlFlow;

use memchr::{memchr, memmem, memrchr};
use regex_automata::util::prefilter::Prefilter;
use regex_automata::util::syntax;
use regex_automata::{MatchKind, Span, meta};

use super::Origin;
use crate::lines::{self, LogRecord, Source};
use crate::request_log;

/// Maximum size of a reassembled line. A longer one is returned in pieces.
pub(super) const LINE_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of a compiled expression. Matching takes at most time proportional to this size for each byte.
const PROGRAM_BYTES_MAX: usize = 256 * 1024;

/// A regular expression for messages.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    regex: meta::Regex,
    /// Finds the literals with which every match begins.
    prefilter: Option<Prefilter>,
}

impl Pattern {
    /// Compile an expression. The error is a phrase for users.
    pub(super) fn new(text: &str) -> Result<Pattern, String> {
        // Classes such as `\w` are for ASCII, like grep's in the C locale, unless the expression has other characters.
        let config = syntax::Config::new().utf8(false).unicode(!text.is_ascii());
        let hir = syntax::parse_with(text, &config).map_err(|error| {
            let error = error.to_string();
            error.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })?;
        let limits = meta::Config::new().utf8_empty(false).nfa_size_limit(Some(PROGRAM_BYTES_MAX));
        let regex = meta::Regex::builder().configure(limits).build_from_hir(&hir);
        let prefilter = Prefilter::from_hir_prefix(MatchKind::LeftmostFirst, &hir).filter(Prefilter::is_fast);
        Ok(Pattern { regex: regex.map_err(|_| "it is too complex".to_owned())?, prefilter })
    }
}

/// The conditions on a line's time and message. The default accepts every line.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    /// The earliest time, in Unix milliseconds.
    pub(super) since_ms: u64,
    /// The first time that is too late.
    pub(super) until_ms: Option<u64>,
    pub(super) pattern: Option<Pattern>,
}

impl Filter {
    /// Whether any time from `first_ms` to `last_ms` is accepted.
    pub(super) fn overlaps(&self, first_ms: u64, last_ms: u64) -> bool {
        last_ms >= self.since_ms && self.until_ms.is_none_or(|until| first_ms < until)
    }
}

/// A matching line.
pub(super) struct Hit<'a> {
    pub(super) time_ms: u64,
    pub(super) source: Source,
    /// The offset after its last record.
    pub(super) end: usize,
    pub(super) text: &'a [u8],
    /// The number of lines that it stands for: more than one in a sampled part of a request log.
    pub(super) weight: u64,
}

/// The unfinished line of each stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Scanner {
    parts: [Vec<u8>; 3],
}

impl Scanner {
    pub(super) fn is_between_lines(&self) -> bool {
        self.parts.iter().all(Vec::is_empty)
    }

    /// Pass the matching lines that end in `records` to `emit`, until it breaks. Returns the number of bytes consumed.
    pub(super) fn scan(
        &mut self,
        origin: &Origin,
        filter: &Filter,
        records: &[u8],
        emit: &mut dyn FnMut(Hit<'_>) -> ControlFlow<()>,
    ) -> usize {
        let mut candidates = Candidates::new(origin, filter);
        let mut at = 0;
        while at < records.len() {
            if let Some(candidates) = candidates.as_mut().filter(|_| self.is_between_lines()) {
                let found = candidates.next(records, at);
                if found == records.len() {
                    break;
                }
                at += memrchr(b'\n', &records[at..found]).map_or(0, |newline| newline + 1);
            }
            let Some(length) = memchr(b'\n', &records[at..]) else { break };
            let record = lines::parse(&records[at..at + length]).filter(|record| origin.streams.takes(record.source));
            at += length + 1;
            let Some(record) = record else { continue };
            let part = &mut self.parts[record.source as usize];
            let flow = if record.is_whole && part.is_empty() {
                offer(origin, filter, record, at, emit)
            } else {
                part.extend_from_slice(record.text);
                if !record.is_whole && part.len() < LINE_BYTES_MAX {
                    continue;
                }
                offer(origin, filter, LogRecord { text: &std::mem::take(part), ..record }, at, emit)
            };
            if flow.is_break() {
                return at;
            }
        }
        records.len()
    }
}

/// Emit a whole line if it matches.
fn offer(
    origin: &Origin,
    filter: &Filter,
    line: LogRecord<'_>,
    end: usize,
    emit: &mut dyn FnMut(Hit<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    if !filter.overlaps(line.time_ms, line.time_ms) {
        return ControlFlow::Continue(());
    }
    let Some((weight, text)) = message(origin, &line) else { return ControlFlow::Continue(()) };
    if filter.pattern.as_ref().is_some_and(|pattern| !pattern.regex.is_match(text)) {
        return ControlFlow::Continue(());
    }
    emit(Hit { time_ms: line.time_ms, source: line.source, end, text, weight })
}

/// The weight and the message of a line, if it belongs to the origin.
fn message<'a>(origin: &Origin, line: &LogRecord<'a>) -> Option<(u64, &'a [u8])> {
    if let Some(app) = &origin.requests_of {
        let (of, text) = host_api::services::request_in(line.text)?;
        return if of == app.as_str().as_bytes() { Some((1, text)) } else { None };
    }
    if origin.log.is_request_log && line.source != Source::System {
        return request_log::split_weight(line.text);
    }
    Some((1, line.text))
}

/// The offset of the first mark of a partial record. A message that only looks like one costs time, and nothing else.
pub(super) fn find_partial(records: &[u8]) -> Option<usize> {
    memmem::find_iter(records, b"P ").find(|at| matches!(records[..*at], [.., b' ', b'o' | b'e' | b's']))
}

/// Text that a matching line must contain.
enum Needle<'a> {
    Pattern(&'a Prefilter),
    App(&'a [u8]),
}

/// The offsets of records that must be parsed. Each search is repeated only after its result was passed.
struct Candidates<'a> {
    needle: Needle<'a>,
    literal: Option<usize>,
    partial: Option<usize>,
}

impl<'a> Candidates<'a> {
    fn new(origin: &'a Origin, filter: &'a Filter) -> Option<Candidates<'a>> {
        let of_pattern = filter.pattern.as_ref().and_then(|pattern| pattern.prefilter.as_ref()).map(Needle::Pattern);
        let needle = of_pattern.or_else(|| Some(Needle::App(origin.requests_of.as_ref()?.as_str().as_bytes())))?;
        Some(Candidates { needle, literal: None, partial: None })
    }

    /// An offset in the first such record at or after `at`, or the length of `records`.
    fn next(&mut self, records: &[u8], at: usize) -> usize {
        let end = records.len();
        let literal = self.literal.filter(|found| *found >= at).unwrap_or_else(|| match self.needle {
            Needle::Pattern(prefilter) => {
                prefilter.find(records, Span { start: at, end }).map_or(end, |span| span.start)
            }
            Needle::App(id) => memmem::find(&records[at..], id).map_or(end, |found| at + found),
        });
        let partial = self.partial.filter(|found| *found >= at);
        let partial = partial.unwrap_or_else(|| find_partial(&records[at..]).map_or(end, |found| at + found));
        self.literal = Some(literal);
        self.partial = Some(partial);
        literal.min(partial)
    }
}
