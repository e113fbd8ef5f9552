//! Just enough of gRPC to call etcd: HTTP/2 by prior knowledge, one call at a time on each connection.

use anyhow::{Result, ensure};

use super::load::Dialect;
use crate::h2_frames::{DATA, END_HEADERS, END_STREAM, HEADERS, Received, write_frame, write_literal, write_preface};

/// A connection that calls one method of etcd's.
#[derive(Clone)]
pub(crate) struct Grpc {
    /// Compressed headers, the same for every call since they use no table that either side keeps.
    headers: Vec<u8>,
    /// Of the current call; clients use odd ones.
    stream: u32,
    received: Received,
    /// The size of the smallest good response.
    response_bytes_min: usize,
}

impl Grpc {
    pub(crate) fn new(path: &str, response_bytes_min: usize) -> Grpc {
        // RFC 7541, appendix A: 3 is `:method: POST`, 6 `:scheme: http`, 4 the name `:path`, 1 `:authority`, 31 `content-type`.
        let mut headers = vec![0x80 | 3, 0x80 | 6, 4];
        write_literal(path, &mut headers);
        headers.push(1);
        write_literal("store", &mut headers);
        // An index of 15 or more goes on in the next byte.
        headers.extend([15, 31 - 15]);
        write_literal("application/grpc", &mut headers);
        headers.push(0);
        write_literal("te", &mut headers);
        write_literal("trailers", &mut headers);
        // The first call adds two.
        Grpc { headers, stream: u32::MAX, received: Received::default(), response_bytes_min }
    }
}

impl Dialect for Grpc {
    fn greet(&mut self, out: &mut Vec<u8>) {
        write_preface(out);
    }

    fn ask(&mut self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
        self.stream = self.stream.wrapping_add(2);
        self.received = Received::default();
        write_frame(HEADERS, END_HEADERS, self.stream, &self.headers, out);
        // The frame around a message and the message's own head (not compressed, its length) are filled in behind it.
        let start = out.len();
        write_frame(DATA, END_STREAM, self.stream, &[0; 5], out);
        let message = out.len();
        write(out);
        let length = u32::try_from(out.len() - message).expect("messages are small");
        out[start..start + 3].copy_from_slice(&(length + 5).to_be_bytes()[1..]);
        out[message - 4..message].copy_from_slice(&length.to_be_bytes());
    }

    fn take_answer(&mut self, input: &mut Vec<u8>, out: &mut Vec<u8>) -> Result<bool> {
        self.received.consume(input, out)?;
        let is_done = self.received.ended_streams > 0;
        // A failed call has a status in its headers and no message.
        ensure!(!is_done || self.received.data_bytes >= self.response_bytes_min, "a call failed");
        Ok(is_done)
    }
}
