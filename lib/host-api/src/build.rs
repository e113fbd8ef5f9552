//! The output format of a build job: one reply line, followed by parts of unknown length.
//!
//! A part is a sequence of chunks, each prefixed with its length as four big-endian bytes. An empty chunk ends the
//! part.

use std::io::{self, BufRead, Read, Write};

use host_types::stack::BuildReply;

/// The maximum length of the reply line.
const REPLY_BYTES_MAX: u64 = 1 << 20;

/// Read the reply.
///
/// # Errors
/// When the build ended without one.
pub fn read_reply(input: &mut dyn BufRead) -> io::Result<BuildReply> {
    let mut line = Vec::new();
    input.take(REPLY_BYTES_MAX).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

/// A short identifier of a note in a build's output, by which the next build knows that the user has seen it.
#[must_use]
pub fn note_id(note: &str) -> String {
    format!("{:016x}", stdx::hash(note.bytes()))
}

/// Write a chunk; an empty one ends the part.
///
/// # Errors
/// If the write fails.
pub fn write_chunk(out: &mut dyn Write, chunk: &[u8]) -> io::Result<()> {
    out.write_all(&u32::try_from(chunk.len()).map_err(io::Error::other)?.to_be_bytes())?;
    out.write_all(chunk)
}

/// A writer of one part.
#[expect(missing_debug_implementations, reason = "a writer has none")]
pub struct Part<'a>(pub &'a mut dyn Write);

impl Part<'_> {
    /// End the part.
    ///
    /// # Errors
    /// If the write fails.
    pub fn finish(self) -> io::Result<()> {
        write_chunk(self.0, &[])?;
        self.0.flush()
    }
}

impl Write for Part<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            write_chunk(self.0, bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Copy the next part.
///
/// # Errors
/// When it is cut off, or cannot be written.
pub fn copy_part(input: &mut dyn Read, out: &mut dyn Write) -> io::Result<()> {
    loop {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        match u64::from(u32::from_be_bytes(length)) {
            0 => return Ok(()),
            // A truncated chunk is detected when the next length cannot be read.
            length => io::copy(&mut input.take(length), out)?,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_is_whole_or_an_error_wherever_it_is_cut() {
        let (mut wire, mut part) = (Vec::new(), Vec::new());
        ["one", "two", ""].iter().for_each(|chunk| write_chunk(&mut wire, chunk.as_bytes()).unwrap());
        copy_part(&mut wire.as_slice(), &mut part).unwrap();
        assert_eq!(part, b"onetwo");
        assert!((0..wire.len()).all(|cut| copy_part(&mut &wire[..cut], &mut io::sink()).is_err()));
    }
}
