//! The HTTP/2 framing that the load generators share.
//!
//! Flow control needs no state: a request is far smaller than the initial window, the server opens that again as it reads, and the
//! client's window is opened once for all responses of a run.

use std::io;

pub(crate) const HEAD_BYTES: usize = 9;
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// A flag of DATA and HEADERS. The same bit means ACK for SETTINGS and PING.
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
/// The most that a window can grow by from its 65,535.
const WINDOW_MORE: u32 = 0x7fff_ffff - 0xffff;

pub(crate) fn write_frame(kind: u8, flags: u8, stream: u32, content: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(content.len()).expect("frames are small").to_be_bytes();
    out.extend_from_slice(&length[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend_from_slice(content);
}

/// Appends an HPACK string without Huffman coding.
pub(crate) fn write_literal(text: &str, out: &mut Vec<u8>) {
    out.push(u8::try_from(text.len()).expect("one byte of length is enough"));
    out.extend_from_slice(text.as_bytes());
}

pub(crate) fn write_preface(out: &mut Vec<u8>) {
    out.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    write_frame(SETTINGS, 0, 0, &[], out);
    write_frame(WINDOW_UPDATE, 0, 0, &WINDOW_MORE.to_be_bytes(), out);
}

/// The sums over the frames of responses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    pub(crate) data_bytes: usize,
    pub(crate) ended_streams: usize,
}

impl Received {
    /// Consumes the complete frames of `input`, and appends the acknowledgements that they need. A reset is an error.
    pub(crate) fn consume(&mut self, input: &mut Vec<u8>, out: &mut Vec<u8>) -> io::Result<()> {
        let mut at = 0;
        while let Some(&[high, middle, low, kind, flags, ..]) = input[at..].first_chunk::<HEAD_BYTES>() {
            let end = at + HEAD_BYTES + (usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low));
            let Some(content) = input.get(at + HEAD_BYTES..end) else { break };
            match kind {
                DATA => self.data_bytes += content.len(),
                SETTINGS | PING if flags & END_STREAM == 0 => {
                    write_frame(kind, END_STREAM, 0, if kind == PING { content } else { &[] }, out);
                }
                // gRPC servers may reset a finished stream with NO_ERROR.
                RESET if content == [0; 4] => {}
                RESET | GO_AWAY => return Err(io::Error::other(format!("the server ended a stream: {content:02x?}"))),
                _ => {}
            }
            self.ended_streams += usize::from(matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0);
            at = end;
        }
        input.drain(..at);
        Ok(())
    }
}
