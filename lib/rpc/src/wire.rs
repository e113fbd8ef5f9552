//! HTTP/1.1 messages over a blocking stream, shared by server and client.

use std::io::{self, Read, Write};

use host_types::{ApiError, Code};
use http1::{BodyReader, HeadParser, Limits, Parsed, RequestHead, ResponseHead};

/// How much is read at once.
const READ_BYTES: usize = 16 * 1024;

static ZEROS: [u8; READ_BYTES] = [0; READ_BYTES];

/// The largest JSON body, in bytes. Bodies are small; the largest are releases with large environments.
pub const BODY_BYTES_MAX: u64 = 4 << 20;

/// Read at most `limit` bytes; a longer body is an error.
pub fn read_bounded(input: &mut dyn Read, limit: u64) -> Result<Vec<u8>, ApiError> {
    let mut body = Vec::new();
    input
        .take(limit + 1)
        .read_to_end(&mut body)
        .map_err(|error| ApiError::new(Code::Syntax, format!("the body ended early: {error}")))?;
    if body.len() as u64 > limit {
        return Err(ApiError::new(Code::TooLarge, format!("the body is over {limit} bytes")));
    }
    Ok(body)
}

/// A stream with a read buffer.
#[derive(Debug)]
pub struct Wire<S> {
    /// The connection.
    pub stream: S,
    buffer: Vec<u8>,
    start: usize,
}

impl<S: Read + Write> Wire<S> {
    /// Wrap a connection.
    pub fn new(stream: S) -> Wire<S> {
        Wire { stream, buffer: Vec::new(), start: 0 }
    }

    /// The stream, and any bytes read beyond the last message.
    pub fn into_parts(self) -> (S, Vec<u8>) {
        (self.stream, self.buffer[self.start..].to_vec())
    }

    /// Whether the buffer holds unconsumed bytes.
    pub fn has_unread(&self) -> bool {
        self.start < self.buffer.len()
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    fn consume(&mut self, bytes: usize) {
        self.start += bytes;
        if self.start == self.buffer.len() {
            self.buffer.clear();
            self.start = 0;
        }
    }

    /// Read more; zero is the end.
    fn fill(&mut self) -> io::Result<usize> {
        self.buffer.drain(..self.start);
        self.start = 0;
        let old = self.buffer.len();
        // Unlike `resize`, this is fast in a development build too.
        self.buffer.extend_from_slice(&ZEROS);
        let got = loop {
            match self.stream.read(&mut self.buffer[old..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => break other,
            }
        };
        self.buffer.truncate(old + *got.as_ref().unwrap_or(&0));
        got
    }

    /// Peek whether the input starts with `bytes`. Blocks only until that is decided, and consumes nothing.
    pub fn begins_with(&mut self, bytes: &[u8]) -> io::Result<bool> {
        while self.unread().len() < bytes.len() && bytes.starts_with(self.unread()) && self.fill()? > 0 {}
        Ok(self.unread().starts_with(bytes))
    }

    /// The next request head; `None` when the peer closed between messages.
    pub fn request(&mut self) -> io::Result<Option<Result<RequestHead, http1::Error>>> {
        let mut parser = HeadParser::new();
        loop {
            match parser.request(self.unread(), &Limits::STANDARD) {
                Ok(Parsed::Complete { head, consumed }) => {
                    self.consume(consumed);
                    return Ok(Some(Ok(head)));
                }
                Ok(Parsed::Incomplete) => {}
                Err(refusal) => return Ok(Some(Err(refusal))),
            }
            if self.fill()? == 0 {
                return if self.unread().is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    /// The next final response head, skipping interim (1xx) responses.
    pub fn response(&mut self) -> io::Result<ResponseHead> {
        loop {
            let head = self.any_response()?;
            if !head.is_interim() {
                return Ok(head);
            }
        }
    }

    /// The next response head, interim or final.
    pub fn any_response(&mut self) -> io::Result<ResponseHead> {
        let mut parser = HeadParser::new();
        loop {
            match parser.response(self.unread(), &Limits::STANDARD) {
                Ok(Parsed::Complete { head, consumed }) => {
                    self.consume(consumed);
                    return Ok(head);
                }
                Ok(Parsed::Incomplete) => {}
                Err(refusal) => return Err(io::Error::new(io::ErrorKind::InvalidData, refusal.to_string())),
            }
            if self.fill()? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Read the next bytes of a body into `out`. Returns 0 at the end of the body.
    pub fn body(&mut self, reader: &mut BodyReader, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }
        loop {
            if reader.is_done() {
                return Ok(0);
            }
            // A reader is shown no more than fits, so that content never has to be kept elsewhere.
            let front = &self.unread()[..self.unread().len().min(out.len())];
            let step = reader.read(front).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e.to_string()))?;
            let taken = step.content.len();
            out[..taken].copy_from_slice(&front[step.content]);
            self.consume(step.consumed);
            if taken > 0 {
                return Ok(taken);
            }
            if !reader.is_done() && self.unread().is_empty() {
                self.fill_body(reader)?;
            }
        }
    }

    fn fill_body(&mut self, reader: &mut BodyReader) -> io::Result<()> {
        if self.fill()? == 0 {
            reader.end_of_input().map_err(|e| io::Error::new(io::ErrorKind::UnexpectedEof, e.to_string()))?;
        }
        Ok(())
    }
}
