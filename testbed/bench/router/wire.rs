//! Minimal HTTP and web socket code to load a proxy from both sides in one thread, at low cost.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{MsgFlags, recv};
use rustls::ClientConnection;

use crate::h2_frames::{END_HEADERS, END_STREAM, HEADERS, Received, write_frame, write_literal, write_preface};

/// What content is made of.
static FILLER: [u8; 256 << 10] = [b'x'; 256 << 10];

/// What was read of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// Not all of it yet.
    Part,
    /// A request, with how long its answer is to be.
    Request(usize),
    /// An answer, with its length; the last one if so.
    Answer(usize),
    LastAnswer(usize),
    /// Either half of the handshake of a web socket.
    Upgrade,
    /// One of its frames, with its length.
    Frame(usize),
    /// Its last frame, with the code 1012.
    Restart,
    /// The other side has closed.
    End,
}

/// One connection. Messages come one after the other.
pub(crate) struct Wire {
    pub(crate) stream: TcpStream,
    tls: Option<ClientConnection>,
    is_upgraded: bool,
    unused: Vec<u8>,
    /// The message whose head is there, and the content that is still to come.
    begun: Option<(Message, usize)>,
    /// The kernel had no more, and has said nothing since.
    pub(crate) is_drained: bool,
    out: Vec<u8>,
    /// After those, so much filler.
    fill: usize,
    h2: Option<Streams>,
}

/// The requests of an HTTP/2 client.
#[derive(Default)]
struct Streams {
    opened: u32,
    awaited: usize,
    received: Received,
}

fn or_wait<T>(result: io::Result<T>, meanwhile: T) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::WouldBlock { Ok(meanwhile) } else { Err(error) })
}

impl Wire {
    pub(crate) fn new(stream: TcpStream, tls: Option<ClientConnection>) -> io::Result<Wire> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Wire {
            stream,
            tls,
            is_upgraded: false,
            unused: Vec::new(),
            begun: None,
            is_drained: false,
            out: Vec::new(),
            fill: 0,
            h2: None,
        })
    }

    /// Send a head and so much content.
    pub(crate) fn send(&mut self, head: &[u8], content: usize) -> io::Result<()> {
        // Small messages leave in one piece, as they do from any server.
        let joined = content.min(4 << 10);
        self.out.extend_from_slice(head);
        self.out.extend_from_slice(&FILLER[..joined]);
        self.fill += content - joined;
        self.flush()
    }

    /// Send so many HTTP/2 requests. Their responses are read as one answer, with the sum of their lengths.
    pub(crate) fn send_streams(&mut self, count: usize, answer: usize) -> io::Result<()> {
        if self.h2.is_none() {
            write_preface(&mut self.out);
        }
        // RFC 7541, appendix A: 2 is `:method: GET`, 7 `:scheme: https`, 4 the name `:path` and 1 `:authority`.
        let mut headers = vec![0x80 | 2, 0x80 | 7, 4];
        write_literal(&format!("/{answer}"), &mut headers);
        headers.push(1);
        write_literal("r0.example", &mut headers);
        let streams = self.h2.get_or_insert_default();
        (streams.awaited, streams.received) = (count, Received::default());
        for _ in 0..count {
            write_frame(HEADERS, END_HEADERS | END_STREAM, streams.opened * 2 + 1, &headers, &mut self.out);
            streams.opened += 1;
        }
        self.flush()
    }

    fn read_streams(&mut self, space: &mut [u8]) -> io::Result<Message> {
        loop {
            match or_wait(self.receive(space).map(Some), None)? {
                None => return self.flush().map(|()| Message::Part),
                Some(0) => return Ok(Message::End),
                Some(n) => self.unused.extend_from_slice(&space[..n]),
            }
            let Streams { awaited, received, .. } = self.h2.as_mut().unwrap();
            received.consume(&mut self.unused, &mut self.out)?;
            if received.ended_streams == *awaited {
                return Ok(Message::Answer(received.data_bytes));
            }
        }
    }

    /// Send what waits, as far as it is taken.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        loop {
            let part = if self.out.is_empty() { &FILLER[..self.fill.min(FILLER.len())] } else { &self.out };
            let n = match &mut self.tls {
                Some(tls) => {
                    while tls.wants_write() && or_wait(tls.write_tls(&mut self.stream), 0)? > 0 {}
                    tls.writer().write(part)?
                }
                None if part.is_empty() => 0,
                None => or_wait(self.stream.write(part), 0)?,
            };
            match n {
                0 => return Ok(()),
                n if self.out.is_empty() => self.fill -= n,
                n => drop(self.out.drain(..n)),
            }
        }
    }

    /// Read on. To be called until it says [`Message::Part`]. An answer that is no success is an error.
    pub(crate) fn read(&mut self, space: &mut [u8]) -> io::Result<Message> {
        if self.h2.is_some() {
            return self.read_streams(space);
        }
        loop {
            if self.begun.is_none()
                && let Some((message, head, content)) =
                    if self.is_upgraded { frame(&self.unused) } else { head(&self.unused) }?
            {
                let used = self.unused.drain(..self.unused.len().min(head + content)).len();
                self.is_upgraded |= message == Message::Upgrade;
                self.begun = Some((message, head + content - used));
            }
            if let Some((message, _)) = self.begun.take_if(|(_, left)| *left == 0) {
                return Ok(message);
            }
            let room = self.begun.map_or(8 << 10, |(_, left)| left.min(space.len()));
            match (or_wait(self.receive(&mut space[..room]).map(Some), None)?, &mut self.begun) {
                (None, _) => return Ok(Message::Part),
                (Some(0), _) => return Ok(Message::End),
                (Some(n), Some((_, left))) => *left -= n,
                (Some(n), None) => self.unused.extend_from_slice(&space[..n]),
            }
        }
    }

    fn receive(&mut self, space: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(tls, &mut self.stream).read(space),
            None if self.is_drained => Err(ErrorKind::WouldBlock.into()),
            None => {
                // Content is counted, and not copied.
                let flags = if self.begun.is_some() { MsgFlags::MSG_TRUNC } else { MsgFlags::empty() };
                let n = recv(self.stream.as_raw_fd(), space, flags)?;
                self.is_drained = n < space.len();
                Ok(n)
            }
        }
    }
}

/// A message with the bytes of its head and of its content, if its head is whole.
type Begun = io::Result<Option<(Message, usize, usize)>>;

fn head(bytes: &[u8]) -> Begun {
    let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
    let text = str::from_utf8(&bytes[..end]).map_err(io::Error::other)?.to_ascii_lowercase();
    let number = |after: &str| {
        let digits = text.split_once(after).map_or("", |(_, rest)| rest).bytes().take_while(u8::is_ascii_digit);
        digits.fold(0, |number, digit| number * 10 + usize::from(digit - b'0'))
    };
    let length = number("\ncontent-length: ");
    let message = match text.strip_prefix("http/1.1 ") {
        _ if text.contains("\nupgrade: websocket") => Message::Upgrade,
        None => Message::Request(number("/")),
        Some(status) if !status.starts_with("200") => return Err(io::Error::other(text)),
        Some(_) if text.contains("\nconnection: close") => Message::LastAnswer(length),
        Some(_) => Message::Answer(length),
    };
    Ok(Some((message, end + 4, length)))
}

/// Ours are all shorter than 126 bytes.
fn frame(bytes: &[u8]) -> Begun {
    match *bytes {
        [0x82, second, ..] => {
            let length = usize::from(second & 0x7f);
            Ok(Some((Message::Frame(length), 2, length + usize::from(second >> 7) * 4)))
        }
        [0x88, length, 0x03, 0xf4, ..] => Ok(Some((Message::Restart, 2, length.into()))),
        [_, _, _, _, ..] => Err(io::Error::other(format!("a frame that begins {:02x?}", &bytes[..4]))),
        _ => Ok(None),
    }
}
