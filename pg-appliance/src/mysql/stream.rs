//! Checks that the output of `mariadb-backup` can be unpacked.
//!
//! The program can send a file twice if its table was recreated since the last checkpoint. Neither it nor `mbstream`, which stops at
//! that file, then reports a failure.

use std::collections::BTreeSet;
use std::io::{self, Write};

/// The length of the start of a chunk: a magic number, flags, its kind and the length of its path.
const FIXED_BYTES: usize = 14;
const MAGIC: &[u8] = b"XBSTCK01";
const PATH_BYTES_MAX: usize = 512;

/// The flag of a chunk whose file replaces an earlier one.
const REWRITE: u8 = 2;

/// Passes a stream on, and fails at a file that is there already.
pub(super) struct Checked<'a> {
    out: &'a mut dyn Write,
    /// The part of a chunk's header that has arrived.
    header: Vec<u8>,
    /// The remaining bytes of a chunk's content.
    content_bytes: u64,
    ended: BTreeSet<Vec<u8>>,
}

/// The length that a header has in four bytes at `at`, if they are there.
fn length(header: &[u8], at: usize) -> io::Result<Option<usize>> {
    let length = header.get(at..).and_then(<[u8]>::first_chunk).map(|bytes| u32::from_le_bytes(*bytes) as usize);
    if length.is_some_and(|length| length > PATH_BYTES_MAX) { Err(malformed()) } else { Ok(length) }
}

fn malformed() -> io::Error {
    io::Error::other("mariadb-backup has written an unknown format")
}

impl<'a> Checked<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> Checked<'a> {
        Checked { out, header: Vec::new(), content_bytes: 0, ended: BTreeSet::new() }
    }

    /// The length of the current header, as far as its bytes so far tell.
    fn header_bytes(&self) -> io::Result<usize> {
        let Some(path_bytes) = length(&self.header, FIXED_BYTES - 4)? else { return Ok(FIXED_BYTES) };
        let path_end = FIXED_BYTES + path_bytes;
        match self.header[MAGIC.len() + 1] {
            _ if !self.header.starts_with(MAGIC) => Err(malformed()),
            // A payload, with its length, offset and checksum.
            b'P' => Ok(path_end + 20),
            // A seek, with its offset.
            b'S' => Ok(path_end + 8),
            // A rename, with the new path.
            b'R' => Ok(path_end + 4 + length(&self.header, path_end)?.unwrap_or(0)),
            // The end of a file, and its deletion.
            b'E' | b'D' => Ok(path_end),
            _ => Err(malformed()),
        }
    }

    fn end_header(&mut self) -> io::Result<()> {
        let header = std::mem::take(&mut self.header);
        let path_bytes = length(&header, FIXED_BYTES - 4)?.unwrap_or(0);
        let (path, rest) = header[FIXED_BYTES..].split_at(path_bytes);
        let (flags, kind) = (header[MAGIC.len()], header[MAGIC.len() + 1]);
        let was_there = self.ended.remove(path);
        match kind {
            // An empty file has only its end.
            b'P' | b'S' | b'E' if was_there && flags & REWRITE == 0 => {
                let name = os::text::printable(&String::from_utf8_lossy(path), 200);
                return Err(io::Error::other(format!(
                    "mariadb-backup has sent {name} twice, after a change of its table"
                )));
            }
            b'P' => self.content_bytes = rest.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)),
            b'E' => drop(self.ended.insert(path.to_vec())),
            b'R' => drop(self.ended.insert(rest[4..].to_vec())),
            _ => {}
        }
        Ok(())
    }
}

impl Write for Checked<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let skipped = rest.len().min(usize::try_from(self.content_bytes).unwrap_or(usize::MAX));
            self.content_bytes -= skipped as u64;
            rest = &rest[skipped..];
            let (part, after) = rest.split_at(rest.len().min(self.header_bytes()? - self.header.len()));
            self.header.extend(part);
            rest = after;
            if self.header.len() == self.header_bytes()? {
                self.end_header()?;
            }
        }
        self.out.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use stdx::Rng;

    use super::*;

    fn text(text: &str) -> Vec<u8> {
        [&u32::try_from(text.len()).unwrap().to_le_bytes(), text.as_bytes()].concat()
    }

    fn chunk(flags: u8, kind: u8, path: &str, rest: &[u8]) -> Vec<u8> {
        [MAGIC, &[flags, kind], &text(path), rest].concat()
    }

    /// A file in two parts, whose content looks like a header.
    fn file(flags: u8, path: &str) -> Vec<u8> {
        let part = chunk(flags, b'P', path, &[&8_u64.to_le_bytes()[..], &[0; 12], MAGIC].concat());
        [part.clone(), chunk(0, b'S', path, &[0; 8]), part, chunk(0, b'E', path, &[])].concat()
    }

    fn pass(stream: &[u8], rng: &mut Rng) -> io::Result<()> {
        let mut out = Vec::new();
        let mut checked = Checked::new(&mut out);
        stream.chunks(1 + rng.index(40)).try_for_each(|part| checked.write_all(part))?;
        assert_eq!(out, stream);
        Ok(())
    }

    #[test]
    fn fuzz_stream_passes_unless_a_file_is_there_already() {
        let (one, other) = (file(0, "app/one.new"), file(0, "app/other.ibd"));
        let renamed = chunk(0, b'R', "app/other.ibd", &text("app/one.new"));
        let removed = chunk(0, b'D', "app/one.new", &[]);
        let good =
            [&one[..], &other, &removed, &one, &file(REWRITE, "app/one.new"), &removed, &renamed, &other].concat();
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            pass(&good, &mut rng).unwrap();
            let empty = chunk(0, b'E', "app/one.new", &[]);
            for bad in [[&one[..], &other, &one].concat(), [&good[..], &one].concat(), [&one[..], &empty].concat()] {
                assert!(pass(&bad, &mut rng).unwrap_err().to_string().contains("app/one.new twice"));
            }
            let mut damaged = good.clone();
            damaged[rng.index(good.len())] = u8::try_from(rng.below(256)).unwrap();
            let _ = pass(&damaged, &mut rng);
        }
    }
}
