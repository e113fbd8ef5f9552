//! The write-ahead log: retained for other members, shipped to the archive, and fetched from it.
//!
//! `archive_command` sees only whole segments, so an RPO of seconds would cost 16 MiB each time, on every member. The
//! new bytes of the current segment are read from its file instead.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use pg_appliance_core::archive::{Piece, SEGMENT_BYTES, cover, next_piece, segment_file};
use types::datastore::{Lsn, View};

use super::server::Server;
use super::{EMPTY_COMMIT, health};
use crate::appliance::Shipped;
use crate::archive::{self, Archive, Whose};
use crate::error::{Result, Tried as _};
use crate::limits::PART_BYTES;
use crate::site::{Options, Site};

/// Every member keeps the log that every other still needs, since any may become its upstream.
pub(super) fn slots(view: &View, own: u8) -> String {
    let epoch = view.state.as_ref().map(|state| state.epoch);
    let slot = |seat: &u8| {
        let position =
            view.members.get(seat).and_then(|member| member.report.position).filter(|at| Some(at.epoch) == epoch);
        format!(", ('m{seat}', '{}')", position.map_or(Lsn::ZERO, |at| at.lsn))
    };
    let others: String = view.wanted.seats.keys().filter(|seat| **seat != own).map(slot).collect();
    let archives = if view.wanted.temporary { "false" } else { "not pg_is_in_recovery()" };
    let wanted = format!(
        "(select * from (values ('archive', '0/0'){others}) slot (name, lsn) where name <> 'archive' or {archives}) wanted"
    );
    include_str!("sql/slots.sql").replace(":wanted", &wanted)
}

/// The progress of log shipping.
#[derive(Debug, Default)]
pub(super) struct Shipper {
    /// The epoch and the timeline that the rest is true of.
    history: (u64, u32),
    segment: u64,
    /// The archived ranges of unfinished files.
    pieces: BTreeMap<String, Vec<Range<u64>>>,
    marked_ms: u64,
    has_gap: bool,
}

impl Shipper {
    pub(super) fn ship(&mut self, server: &mut Server, archive: &Archive, epoch: u64, mark_ms: u64) -> Result<Shipped> {
        // A restore stops at the first commit after its moment, and fails if there is none.
        if self.marked_ms <= mark_ms && mark_ms > 0 {
            let now = os::clock::wall().unix_millis();
            server.query(&format!("select pg_sleep(0.002); {EMPTY_COMMIT}"))?;
            self.marked_ms = now;
        }
        let (timeline, flushed) = health::position(server)?;
        server.check_epoch(epoch)?;
        let (forks, last) = (health::forks(server, timeline)?, flushed.0 / SEGMENT_BYTES);
        if self.history != (epoch, timeline) {
            self.pieces.clear();
            for piece in archive.list(&Piece::prefix(epoch, ""))?.iter().filter_map(|name| Piece::parse(name)) {
                self.pieces.entry(piece.file).or_default().push(piece.bytes);
            }
            for file in (2..=timeline).map(|number| format!("{number:08X}.history")) {
                let length = server.dir.join("pg_wal").join(&file).metadata().map_or(0, |found| found.len());
                self.send(server, archive, Piece { epoch, file, bytes: 0..length })?;
            }
            // A first backup may be under way, and relies on everything that the slot retains.
            let retained = server.query("select restart_lsn from pg_replication_slots where slot_name = 'archive'")?;
            let first = retained.first().parse().map_or(last, |lsn: Lsn| last.min(lsn.0 / SEGMENT_BYTES));
            self.segment =
                archive.backups()?.iter().rfind(|backup| backup.epoch == epoch).map_or(first, |backup| backup.segment);
            self.history = (epoch, timeline);
        }
        for segment in self.segment..=last {
            // The segment in which a timeline begins has all that came before in it, too.
            let of =
                forks.iter().find(|(_, end)| segment < end.0 / SEGMENT_BYTES).map_or(timeline, |(number, _)| *number);
            let (file, length) = (segment_file(of, segment), SEGMENT_BYTES.min(flushed.0 - segment * SEGMENT_BYTES));
            self.send(server, archive, Piece { epoch, file, bytes: 0..length })?;
            self.segment = segment;
        }
        self.pieces.retain(|file, _| *file == segment_file(timeline, last));
        server.query(&format!(
            "select pg_replication_slot_advance(slot_name, '{flushed}') from pg_replication_slots where slot_name = 'archive' and restart_lsn < '{flushed}'"
        ))?;
        Ok(if std::mem::take(&mut self.has_gap) { Shipped::AfterGap } else { Shipped::All })
    }

    /// Archive a file up to the given length.
    fn send(&mut self, server: &Server, archive: &Archive, whole: Piece) -> Result<()> {
        let shipped = self.pieces.entry(whole.file.clone()).or_default();
        let Some(bytes) = next_piece(shipped, whole.bytes.end) else { return Ok(()) };
        let (path, mut content) = (server.dir.join("pg_wal").join(&whole.file), archive::buffer());
        let read = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(bytes.start))?;
            file.take(bytes.end - bytes.start).read_to_end(&mut content)
        });
        // Checked afterwards, because a segment is renamed before it is reused.
        server.check_epoch(whole.epoch)?;
        if !path.exists() {
            log::error!(file:% = whole.file; "a log file was removed before it was archived; taking a new backup");
            self.has_gap = true;
            return Ok(());
        }
        read.tried("read the log")?;
        let name = |bytes| Piece { bytes, ..whole.clone() }.to_string();
        archive.put(&name(bytes.clone()), &content)?;
        let replaced = Vec::from_iter(shipped.extract_if(.., |old| bytes.start <= old.start && old.end < bytes.end));
        shipped.push(bytes);
        replaced.into_iter().try_for_each(|old| archive.remove(&name(old)))
    }
}

/// The `restore_command`: write a log file to `path`, and return whether the archive has it.
///
/// # Errors
/// If that cannot be determined. Postgres must not take this for the end of the log.
pub fn fetch_log(
    options: Options,
    (whose, history): (Whose, u64),
    epoch: u64,
    file: &str,
    path: &Path,
) -> Result<bool> {
    let archive = Archive::open(&Site::new(&Arc::new(options)), whose, history)?;
    let Some(content) = assemble(&archive, epoch, file)? else { return Ok(false) };
    std::fs::write(path, content).tried("write the log").map(|()| true)
}

/// A log file from its pieces, if the archive has its beginning. A segment is padded to its full size.
pub(super) fn assemble(archive: &Archive, epoch: u64, file: &str) -> Result<Option<Vec<u8>>> {
    let fetch = || {
        let names = archive.list(&Piece::prefix(epoch, file))?;
        let ranges = Vec::from_iter(names.iter().filter_map(|name| Piece::parse(name)).map(|piece| piece.bytes));
        let mut whole = None;
        for piece in cover(&ranges).into_iter().map(|bytes| Piece { epoch, file: file.to_owned(), bytes }) {
            let part = archive.get(&piece.to_string())?;
            let content = whole.get_or_insert_with(archive::buffer);
            content.truncate(usize::try_from(piece.bytes.start).unwrap_or(usize::MAX));
            content.extend(part);
            if piece.segment().is_some() {
                content.resize(PART_BYTES, 0);
            }
        }
        Ok(whole)
    };
    // Pieces of the newest segment may be merged meanwhile.
    fetch().or_else(|_| fetch()).or_else(|_| fetch())
}

const _: () = assert!(PART_BYTES as u64 == SEGMENT_BYTES);
