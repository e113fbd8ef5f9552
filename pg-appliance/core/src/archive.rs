//! Object names in a datastore's archive, and the decisions that need only names: the base backup for a restore, the
//! next bytes to ship, and the objects to expire.
//!
//! ```text
//! backups/EPOCH-BEGUN-ENDED-SEGMENT-BYTES     written last: marks the backup as complete
//! parts/EPOCH-BEGUN/NUMBER                    its content
//! log/EPOCH/FILE-FROM-TO                      bytes FROM..TO of a file of the write-ahead log
//! ```
//!
//! These are the objects of one history. [`lineage`](crate::lineage) tells the histories of an archive apart.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

/// The size of a WAL segment in bytes.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// The name prefix of backups.
pub const BACKUPS: &str = "backups/";

/// A base backup. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backup {
    /// The epoch that it belongs to.
    pub epoch: u64,
    /// When it began.
    pub begun_ms: u64,
    /// When it completed, which is the earliest point that it can be restored to.
    pub ended_ms: u64,
    /// The first log segment that it needs.
    pub segment: u64,
    /// Its size before compression.
    pub bytes: u64,
}

impl fmt::Display for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BACKUPS}{}-{}-{}-{}-{}", self.epoch, self.begun_ms, self.ended_ms, self.segment, self.bytes)
    }
}

impl Backup {
    /// The backups among these names, the oldest first.
    #[must_use]
    pub fn all(names: &[String]) -> Vec<Backup> {
        let parse = |name: &String| {
            let numbers = name.strip_prefix(BACKUPS)?.split('-').map(|number| number.parse().ok());
            let [epoch, begun_ms, ended_ms, segment, bytes] = numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
            Some(Backup { epoch, begun_ms, ended_ms, segment, bytes })
        };
        let mut all: Vec<Backup> = names.iter().filter_map(parse).collect();
        all.sort();
        all
    }

    /// The base backup for a restore to `moment_ms`, or to the latest state.
    #[must_use]
    pub fn before(all: &[Backup], moment_ms: Option<u64>) -> Option<Backup> {
        all.iter().rfind(|backup| moment_ms.is_none_or(|moment| backup.ended_ms <= moment)).copied()
    }

    /// The name prefix of its parts.
    #[must_use]
    pub fn parts(&self) -> String {
        format!("parts/{}-{}/", self.epoch, self.begun_ms)
    }
}

/// A byte range of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The epoch that it belongs to.
    pub epoch: u64,
    /// The file name: a segment, or a timeline history.
    pub file: String,
    /// The byte range.
    pub bytes: Range<u64>,
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", Piece::prefix(self.epoch, &self.file), self.bytes.start, self.bytes.end)
    }
}

impl Piece {
    /// The name prefix of all pieces of files whose names start with `file`.
    #[must_use]
    pub fn prefix(epoch: u64, file: &str) -> String {
        format!("log/{epoch}/{file}")
    }

    /// Parse the name that `Display` produces.
    #[must_use]
    pub fn parse(name: &str) -> Option<Piece> {
        let (epoch, rest) = name.strip_prefix("log/")?.split_once('/')?;
        let (file, bytes) = rest.split_once('-')?;
        let (from, to) = bytes.split_once('-')?;
        Some(Piece { epoch: epoch.parse().ok()?, file: file.into(), bytes: from.parse().ok()?..to.parse().ok()? })
    }

    /// The segment number, if the file is a segment.
    #[must_use]
    pub fn segment(&self) -> Option<u64> {
        segment_of(&self.file)
    }
}

/// The number of the segment with this file name.
#[must_use]
pub fn segment_of(file: &str) -> Option<u64> {
    let half = |at: usize| u64::from_str_radix(file.get(at..at + 8)?, 16).ok();
    Some(half(8)? << 8 | half(16)?)
}

/// The file name of a segment.
#[must_use]
pub fn segment_file(timeline: u32, segment: u64) -> String {
    format!("{timeline:08X}{:08X}{:08X}", segment >> 8, segment & 0xff)
}

/// The fewest of these ranges that cover the longest contiguous prefix.
#[must_use]
pub fn cover(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let next = |at: u64| ranges.iter().filter(|range| range.contains(&at)).max_by_key(|range| range.end).cloned();
    core::iter::successors(next(0), |last| next(last.end)).collect()
}

/// The next range to ship of a file that has `length` bytes. A new piece absorbs earlier ones that are not much larger,
/// so a segment that grows for a day has a dozen pieces and a complete one has one.
#[must_use]
pub fn next_piece(shipped: &[Range<u64>], length: u64) -> Option<Range<u64>> {
    let mut before = cover(shipped);
    let mut from = before.last().map_or(0, |last| last.end);
    if from >= length {
        return None;
    }
    while let Some(last) = before.pop_if(|last| length == SEGMENT_BYTES || last.end - last.start <= 2 * (length - from))
    {
        from = last.start;
    }
    Some(from..length)
}

/// The first segment of a backup's log that is incomplete although later log exists. A restore cannot get past it.
///
/// A backup begins by switching to the next segment, so the one that it names may be incomplete.
#[must_use]
pub fn gap(names: &[String], backup: &Backup) -> Option<u64> {
    let mut files = BTreeMap::<(u64, String), Vec<Range<u64>>>::new();
    for piece in names.iter().filter_map(|name| Piece::parse(name)).filter(|piece| piece.epoch == backup.epoch) {
        if let Some(segment) = piece.segment().filter(|segment| *segment > backup.segment) {
            files.entry((segment, piece.file)).or_default().push(piece.bytes);
        }
    }
    let covered = |ranges: &[Range<u64>]| cover(ranges).last().map_or(0, |last| last.end);
    // File names begin with the timeline. A deposed primary may have archived further, on an earlier one.
    let ((last, _), ranges) = files.iter().max_by_key(|((_, file), _)| file)?;
    let is_complete = |segment: &u64| {
        let mut timelines = files.range((*segment, String::new())..(*segment + 1, String::new()));
        timelines.any(|(_, ranges)| covered(ranges) == SEGMENT_BYTES)
    };
    let has_hole = ranges.iter().any(|range| range.end > covered(ranges));
    (backup.segment + 1..*last).find(|segment| !is_complete(segment)).or(has_hole.then_some(*last))
}

/// The objects of one history that no restore to `horizon_ms` or later needs, with backups before their parts.
#[must_use]
pub fn expired(names: &[String], horizon_ms: u64) -> Vec<String> {
    let all = &Backup::all(names);
    let (Some(oldest), Some(newest)) = (Backup::before(all, Some(horizon_ms)).or(all.first().copied()), all.last())
    else {
        return Vec::new();
    };
    let (old, kept) = all.split_at(all.partition_point(|backup| *backup < oldest));
    let is_unused_part = |name: &str| {
        let begun: u64 = name.strip_prefix("parts/")?.split(['-', '/']).nth(1)?.parse().ok()?;
        // A later one may be under way.
        Some(begun < newest.begun_ms && !kept.iter().any(|backup| name.starts_with(&backup.parts())))
    };
    let is_old = |piece: Piece| (piece.epoch, piece.segment().unwrap_or(u64::MAX)) < (oldest.epoch, oldest.segment);
    let rest = names.iter().filter(|name| is_unused_part(name) == Some(true) || Piece::parse(name).is_some_and(is_old));
    old.iter().map(|backup| format!("{backup}")).chain(rest.cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_segment_is_always_covered_by_few_pieces() {
        let (mut rng, mut shipped, mut length, mut sent) = (stdx::Rng::new(1), Vec::new(), 0, 0);
        while length < SEGMENT_BYTES {
            length = SEGMENT_BYTES.min(length + 1 + rng.below(2_000));
            let piece = next_piece(&shipped, length).unwrap();
            sent += piece.end - piece.start;
            shipped.push(piece);
            shipped = cover(&shipped);
            assert!(
                shipped.len() <= 16 && shipped.last().unwrap().end == length && next_piece(&shipped, length).is_none()
            );
        }
        assert!(shipped.len() == 1 && sent < 16 * SEGMENT_BYTES);
        assert_eq!(cover(&[0..4, 2..6, 0..3, 7..9]), [0..4, 2..6]);
    }

    #[test]
    fn loss_of_any_piece_but_the_last_is_a_gap() {
        for seed in 0..200 {
            let mut rng = stdx::Rng::new(seed);
            let backup = Backup { epoch: 7, begun_ms: 1, ended_ms: 2, segment: 250 + rng.below(8), bytes: 1 };
            let piece = |timeline, segment, bytes| Piece { epoch: 7, file: segment_file(timeline, segment), bytes };
            let first = backup.segment + 1;
            let last = first + rng.below(12);
            let fork = first + rng.below(last - first + 1);
            let timeline = |segment| if segment < fork { 1 } else { 2 };
            let mut needed = Vec::from_iter((first..last).map(|at| piece(timeline(at), at, 0..SEGMENT_BYTES)));
            needed.extend([0..90, 90..100, 100..101].map(|bytes| piece(2, last, bytes)));
            // The end of a deposed primary, the log of an earlier backup, and that of another epoch.
            let others =
                [piece(1, fork, 0..50), piece(1, first - 1, 5..9), Piece { epoch: 8, ..piece(3, last + 9, 0..9) }];
            let names = |pieces: &[Piece]| Vec::from_iter(pieces.iter().chain(&others).map(|piece| format!("{piece}")));
            assert_eq!(gap(&names(&needed), &backup), None, "seed {seed}");
            let lost = needed.remove(rng.index(needed.len() - 1));
            assert_eq!(gap(&names(&needed), &backup), lost.segment(), "seed {seed}");
        }
    }

    #[test]
    fn only_what_no_restore_needs_expires() {
        let piece = |epoch, file: String| format!("{}", Piece { epoch, file, bytes: 0..9 });
        let goes = [
            "backups/1-10-11-1-9",
            "parts/1-10/0",
            "parts/2-25/0",
            &piece(1, segment_file(1, 900)),
            &piece(2, segment_file(1, 299)),
        ]
        .map(String::from);
        let stays = ["backups/2-20-21-300-9", "backups/2-30-31-400-9", "parts/2-20/0", "parts/2-40/0", "somebody/else"]
            .map(String::from);
        let names =
            [&goes[..], &stays, &[piece(2, segment_file(2, 300)), piece(2, "00000002.history".into())]].concat();
        assert_eq!(expired(&names, 30), goes);
        assert_eq!(expired(&names, 5), ["parts/2-25/0"]);
        assert_eq!(Backup::before(&Backup::all(&names), Some(10)), None);
    }
}
