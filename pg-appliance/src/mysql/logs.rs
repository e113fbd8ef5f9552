//! The binary logs and relay logs in a data directory.
//!
//! A standby confirms a transaction once it is in a relay log, but MariaDB discards those logs when replication starts by GTID.
//! [`backlog`] finds the transactions that must be applied first.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::Path;

use super::gtid::Gtid;

/// The base names of the two kinds of log.
pub(super) const BINARY: &str = "binlog";
pub(super) const RELAY: &str = "relay";

/// The server's notes of its upstream and its place in the relay logs. They are not synced, and it fails on a damaged one.
const NOTES: [&str; 2] = ["master.info", "relay-log.info"];

const HEADER_BYTES: usize = 19;

/// The types of events that matter here.
const QUERY: u8 = 2;
const XID: u8 = 16;
const XA_PREPARE: u8 = 38;
const GTID: u8 = 162;
const FORMAT_DESCRIPTION: u8 = 15;
const ROTATE: u8 = 4;

/// The flag of a transaction that is one statement without a commit.
const STANDALONE: u8 = 1;

/// The numbered files of a log, the oldest first.
pub(super) fn files(dir: &Path, log: &str) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let number = name.strip_prefix(log).and_then(|rest| rest.strip_prefix('.')?.parse::<u64>().ok());
        found.extend(number.map(|number| (number, name)));
    }
    found.sort();
    Ok(found.into_iter().map(|(_, name)| name).collect())
}

/// Remove all logs of a stopped server.
pub(super) fn remove(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_log = name.split_once('.').is_some_and(|(base, _)| [BINARY, RELAY].contains(&base));
        if (is_log || NOTES.contains(&name.as_str())) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Prepare the relay logs of a stopped server for a start, whatever a power cut has left of its notes.
pub(super) fn reset_notes(dir: &Path) -> io::Result<()> {
    NOTES.iter().try_for_each(|name| os::file::remove_if_exists(&dir.join(name)).map_err(|error| error.source))?;
    let mut index = String::new();
    for name in files(dir, RELAY)? {
        let events = File::open(dir.join(&name)).map(|file| Events::new(BufReader::new(file)))?;
        match events.count() {
            0 => fs::remove_file(dir.join(name))?,
            _ => index.extend(["./", &name, "\n"]),
        }
    }
    fs::write(dir.join(format!("{RELAY}.index")), index)
}

/// Makes received transactions durable with one sync, where `sync_relay_log` would take one for each event.
#[derive(Debug, Default)]
pub(super) struct RelaySync {
    /// The newest file at the last sync.
    newest: Option<String>,
}

impl RelaySync {
    pub(super) fn sync(&mut self, dir: &Path) -> io::Result<()> {
        let mut files = files(dir, RELAY)?;
        let first = files.iter().position(|name| Some(name) == self.newest.as_ref()).unwrap_or(0);
        for name in &files[first..] {
            match File::open(dir.join(name)) {
                // The server has applied all of it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => file?.sync_data()?,
            }
        }
        if files.last() != self.newest.as_ref() {
            File::open(dir)?.sync_all()?;
            self.newest = files.pop();
        }
        Ok(())
    }
}

/// An intact event.
struct Event {
    offset: u64,
    kind: u8,
    server: u32,
    /// The first and the last bytes of its body.
    start: Vec<u8>,
    end: Vec<u8>,
}

/// The events of a file, up to the first that is incomplete or damaged.
struct Events<R> {
    input: R,
    offset: u64,
}

impl<R: Read> Events<R> {
    fn new(input: R) -> Events<R> {
        Events { input, offset: 0 }
    }
}

impl<R: Read> Iterator for Events<R> {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        const EDGE_BYTES: usize = 16;
        let mut word = [0; 4];
        if self.offset == 0 {
            self.input.read_exact(&mut word).ok().filter(|()| word == *b"\xfebin")?;
            self.offset = 4;
        }
        let mut header = [0; HEADER_BYTES];
        self.input.read_exact(&mut header).ok()?;
        let number = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
        let mut event =
            Event { offset: self.offset, kind: header[4], server: number(5), start: Vec::new(), end: Vec::new() };
        let mut left = (number(9) as usize).checked_sub(HEADER_BYTES + word.len())?;
        let mut crc = flate2::Crc::new();
        crc.update(&header);
        // An event may be larger than the memory.
        let mut buffer = [0; 4_096];
        while left > 0 {
            let piece = &mut buffer[..left.min(4_096)];
            self.input.read_exact(piece).ok()?;
            crc.update(piece);
            left -= piece.len();
            event.start.extend(piece.iter().take(EDGE_BYTES - event.start.len()));
            event.end.extend(&piece[piece.len().saturating_sub(EDGE_BYTES)..]);
            event.end.drain(..event.end.len().saturating_sub(EDGE_BYTES));
        }
        self.input.read_exact(&mut word).ok()?;
        self.offset += u64::from(number(9));
        // The server changes a flag of the first kind in place, and may write the second without a checksum.
        ([FORMAT_DESCRIPTION, ROTATE].contains(&event.kind) || crc.sum() == u32::from_le_bytes(word)).then_some(event)
    }
}

/// Complete transactions that a server has received and not applied.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Backlog {
    /// The file and the offset of the first.
    pub(super) file: String,
    pub(super) offset: u64,
    pub(super) last: Gtid,
}

/// Finds the backlog in the events of consecutive files.
#[derive(Default)]
struct Search {
    applied: Gtid,
    /// The transaction that has begun, and whether it is a single statement.
    open: Option<(Backlog, bool)>,
    found: Option<Backlog>,
}

impl Search {
    fn take(&mut self, file: &str, event: &Event) {
        if let (GTID, Some((sequence, [_, _, _, _, flags, ..]))) = (event.kind, event.start.split_first_chunk()) {
            let last = Gtid { sequence: u64::from_le_bytes(*sequence), server: event.server };
            self.open = Some((Backlog { file: file.to_owned(), offset: event.offset, last }, flags & STANDALONE != 0));
            return;
        }
        let is_commit = event.end.ends_with(b"\0COMMIT") || event.end.ends_with(b"\0ROLLBACK");
        let ends = |is_standalone| {
            [XID, XA_PREPARE].contains(&event.kind) || (event.kind == QUERY && (is_standalone || is_commit))
        };
        let Some((complete, _)) = self.open.take_if(|(_, is_standalone)| ends(*is_standalone)) else { return };
        if complete.last > self.applied {
            let last = complete.last;
            self.found.get_or_insert(complete).last = last;
        }
    }
}

/// The backlog in the relay logs of a server whose last transaction is `applied`.
pub(super) fn backlog(dir: &Path, applied: Gtid) -> io::Result<Option<Backlog>> {
    let mut search = Search { applied, ..Search::default() };
    for name in files(dir, RELAY)? {
        Events::new(BufReader::new(File::open(dir.join(&name))?)).for_each(|event| search.take(&name, &event));
    }
    Ok(search.found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(HEADER_BYTES + body.len() + 4).unwrap().to_le_bytes();
        let bytes = [&[0, 0, 0, 0, kind, 1, 0, 0, 0], &length[..], &[0; 6], body].concat();
        let mut crc = flate2::Crc::new();
        crc.update(&bytes);
        [bytes, crc.sum().to_le_bytes().to_vec()].concat()
    }

    /// A log of four transactions, and the offset at which each ends.
    fn log() -> (Vec<u8>, Vec<usize>) {
        let begin = |sequence: u64, flags| event(GTID, &[&sequence.to_le_bytes()[..], &[0, 0, 0, 0, flags]].concat());
        let transactions = [
            [begin(1, 0), event(23, &[7; 9_000]), event(XID, &[0; 8])].concat(),
            [begin(2, STANDALONE), event(QUERY, b"app\0create table t (a int)")].concat(),
            [begin(3, 0), event(QUERY, b"app\0savepoint s"), event(23, b"row"), event(QUERY, b"app\0COMMIT")].concat(),
            [begin(4, 0), event(23, b"row"), event(XID, &[0; 8])].concat(),
        ];
        let mut bytes = [b"\xfebin".to_vec(), event(FORMAT_DESCRIPTION, &[0; 50])].concat();
        let ends = Vec::from_iter(transactions.iter().map(|one| {
            bytes.extend(one);
            bytes.len()
        }));
        (bytes, ends)
    }

    fn search(bytes: &[u8], applied: u64) -> Option<(u64, u64)> {
        let mut search = Search { applied: Gtid { sequence: applied, server: 1 }, ..Search::default() };
        Events::new(bytes).for_each(|event| search.take("relay.000001", &event));
        search.found.map(|found| (found.offset, found.last.sequence))
    }

    #[test]
    fn backlog_begins_after_the_applied_transaction() {
        let (bytes, ends) = log();
        assert_eq!(
            [1, 3, 4].map(|applied| search(&bytes, applied)),
            [Some((ends[0] as u64, 4)), Some((ends[2] as u64, 4)), None]
        );
    }

    #[test]
    fn fuzz_relay_log_backlog_ends_before_a_cut_or_a_damaged_byte() {
        let (bytes, ends) = log();
        let mut rng = stdx::Rng::new(47);
        for round in 0..3_000 {
            let at = if round % 2 == 0 { bytes.len() - 1 - rng.index(400) } else { 100 + rng.index(bytes.len() - 100) };
            let intact = ends.iter().filter(|end| **end <= at).count() as u64;
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            for input in [&bytes[..at], &damaged] {
                assert_eq!(search(input, 0).map_or(0, |(_, last)| last), intact, "{at}");
            }
        }
    }
}
