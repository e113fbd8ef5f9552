//! Message heads: find where one ends, then parse it.

use alloc::string::String;
use core::fmt;
use core::mem::MaybeUninit;

use crate::headers::is_value_byte;
use crate::{Error, Headers, HostAndPort, Limits, Method, Target, repair};

/// The supported HTTP versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// HTTP/1.0.
    Http10,
    /// HTTP/1.1.
    Http11,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Version {
    /// The version as it is written.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Version::Http10 => "HTTP/1.0",
            Version::Http11 => "HTTP/1.1",
        }
    }
}

/// The head of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHead {
    /// The request method.
    pub method: Method,
    /// The request target.
    pub target: Target,
    /// The sender's version.
    pub version: Version,
    /// The header fields.
    pub headers: Headers,
}

impl RequestHead {
    /// An HTTP/1.1 request without headers; the caller must add Host.
    ///
    /// # Errors
    /// As [`Target::parse`].
    pub fn new(method: Method, target: &str) -> Result<RequestHead, Error> {
        let target = Target::parse(&method, target)?;
        Ok(RequestHead { method, target, version: Version::Http11, headers: Headers::new() })
    }

    /// The requested host: the target's, else that of Host (RFC 9112 3.3). `None` only in HTTP/1.0.
    ///
    /// # Errors
    /// Two Host lines, none in HTTP/1.1, a malformed one, or one that contradicts the target.
    pub fn authority(&self) -> Result<Option<HostAndPort<'_>>, Error> {
        let mut hosts = self.headers.get_all("host");
        let host = hosts.next();
        if hosts.next().is_some() {
            return Err(Error::HostRepeated);
        }
        let host = match host {
            None if self.version == Version::Http11 => return Err(Error::HostMissing),
            None => None,
            Some(value) => {
                let text = core::str::from_utf8(value).map_err(|_| Error::HostInvalid)?;
                Some(HostAndPort::parse(text)?)
            }
        };
        match (self.target.authority(), host) {
            (Some(target), Some(host)) if !target.same_as(&host) => Err(Error::HostConflict),
            (Some(target), _) => Ok(Some(target)),
            (None, host) => Ok(host),
        }
    }
}

/// The head of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseHead {
    /// The sender's version.
    pub version: Version,
    /// 100 to 999.
    pub status: u16,
    pub(crate) reason: String,
    /// The header fields.
    pub headers: Headers,
    /// Whether its framing was accepted only through [`Limits::is_tolerant`]. The connection must then not be reused.
    pub is_irregular: bool,
}

impl ResponseHead {
    /// An HTTP/1.1 response without headers, with the registered reason of its status.
    #[must_use]
    pub fn new(status: u16) -> ResponseHead {
        let reason = crate::reason(status).into();
        ResponseHead { version: Version::Http11, status, reason, headers: Headers::new(), is_irregular: false }
    }

    /// The reason phrase; often empty, never to be acted on.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Whether it is a 1xx that another response follows. 101 is not: it ends HTTP on the connection.
    #[must_use]
    pub const fn is_interim(&self) -> bool {
        self.status >= 100 && self.status < 200 && self.status != 101
    }
}

/// The result of parsing a growing buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parsed<T> {
    /// The start of a head; read more.
    Incomplete,
    /// A whole head.
    Complete {
        /// The head.
        head: T,
        /// The number of bytes consumed from the front of the buffer.
        consumed: usize,
    },
}

/// Parse a request head from the front of a buffer. See [`HeadParser::request`].
///
/// # Errors
/// If the head is invalid or exceeds a limit.
pub fn parse_request(buffer: &[u8], limits: &Limits) -> Result<Parsed<RequestHead>, Error> {
    HeadParser::new().request(buffer, limits)
}

/// Parse a response head from the front of a buffer. See [`HeadParser::response`].
///
/// # Errors
/// If the head is invalid or exceeds a limit.
pub fn parse_response(buffer: &[u8], limits: &Limits) -> Result<Parsed<ResponseHead>, Error> {
    HeadParser::new().response(buffer, limits)
}

/// Remembers how far a growing buffer was searched, so that a head sent byte by byte costs linear work.
///
/// Give it the same buffer each time, grown at its end, until it is complete; it is then ready for the next.
#[derive(Clone, Debug, Default)]
pub struct HeadParser {
    /// Bytes looked at.
    at: usize,
    /// Where the line being looked at starts.
    line: usize,
    /// Where the first line starts: after one empty line at most (RFC 9112 2.2).
    first: usize,
    /// Lines that have ended, an empty one in front not counted.
    lines: usize,
    /// Whether a bare LF or a leading empty line of a response was tolerated.
    is_irregular: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Request,
    Response,
}

impl HeadParser {
    /// A parser positioned at the start of a buffer.
    #[must_use]
    pub const fn new() -> HeadParser {
        HeadParser { at: 0, line: 0, first: 0, lines: 0, is_irregular: false }
    }

    /// Whether nothing of a head has been seen.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        self.at == self.first
    }

    /// Try to parse a request head.
    ///
    /// # Errors
    /// If the head is invalid or exceeds a limit, as soon as the offending bytes have arrived.
    pub fn request(&mut self, buffer: &[u8], limits: &Limits) -> Result<Parsed<RequestHead>, Error> {
        let Some(end) = self.find_end(buffer, limits, Kind::Request)? else { return Ok(Parsed::Incomplete) };
        let text = &buffer[self.first..end];
        let head = request_head(text, limits)
            .or_else(|error| request_head(&repair::with_escaped_target(text).ok_or(error)?, limits))?;
        *self = HeadParser::new();
        Ok(Parsed::Complete { head, consumed: end })
    }

    /// Try to parse a response head.
    ///
    /// # Errors
    /// If the head is invalid or exceeds a limit, as soon as the offending bytes have arrived.
    pub fn response(&mut self, buffer: &[u8], limits: &Limits) -> Result<Parsed<ResponseHead>, Error> {
        let Some(end) = self.find_end(buffer, limits, Kind::Response)? else { return Ok(Parsed::Incomplete) };
        let text = &buffer[self.first..end];
        let mut head = match response_head(text, limits) {
            Err(_) if limits.is_tolerant => repair::response_head(text)?,
            parsed => parsed?,
        };
        head.is_irregular |= self.is_irregular;
        *self = HeadParser::new();
        Ok(Parsed::Complete { head, consumed: end })
    }

    /// Where the head ends, if it has. Also the one place that refuses odd line ends and control bytes.
    fn find_end(&mut self, buffer: &[u8], limits: &Limits, kind: Kind) -> Result<Option<usize>, Error> {
        let window = &buffer[..buffer.len().min(limits.head_bytes_max)];
        while self.at < window.len() {
            let after_cr = self.at > self.line && window[self.at - 1] == b'\r';
            if !after_cr {
                self.at += ordinary_bytes(&window[self.at..]);
            }
            let Some(&byte) = window.get(self.at) else { break };
            self.at += 1;
            if byte == b'\n' {
                if !after_cr {
                    self.tolerate(limits, kind, Error::BareLf)?;
                }
                let end = self.at - 1 - usize::from(after_cr);
                if self.end_line(&window[self.line..end], limits, kind)? {
                    return Ok(Some(self.at));
                }
            } else if after_cr {
                return Err(Error::BareCr);
            } else if !is_value_byte(byte) && byte != b'\r' {
                return Err(Error::ControlByte);
            }
        }
        self.check_line_length(limits, kind)?;
        if buffer.len() >= limits.head_bytes_max { Err(Error::HeadTooLarge) } else { Ok(None) }
    }

    /// Notes an irregularity, or returns it as an error. Requests are never tolerated.
    fn tolerate(&mut self, limits: &Limits, kind: Kind, error: Error) -> Result<(), Error> {
        self.is_irregular = true;
        if limits.is_tolerant && kind == Kind::Response { Ok(()) } else { Err(error) }
    }

    /// Take in the end of a line; whether the head ended with it.
    fn end_line(&mut self, line: &[u8], limits: &Limits, kind: Kind) -> Result<bool, Error> {
        self.check_line_length(limits, kind)?;
        self.line = self.at;
        if line.is_empty() {
            if self.lines > 0 {
                return Ok(true);
            }
            if self.first > 0 {
                return Err(if kind == Kind::Request { Error::RequestLine } else { Error::StatusLine });
            }
            if kind == Kind::Response {
                self.tolerate(limits, kind, Error::StatusLine)?;
            }
            self.first = self.at;
            return Ok(false);
        }
        self.lines += 1;
        if self.lines == 1 && kind == Kind::Request {
            // Else an HTTP/0.9 client would wait for an answer while we wait for its headers.
            check_request_version(line)?;
        }
        if self.lines > limits.headers_max + 1 {
            return Err(Error::TooManyHeaders);
        }
        Ok(false)
    }

    fn check_line_length(&self, limits: &Limits, kind: Kind) -> Result<(), Error> {
        let len = self.at - self.line;
        match (self.lines, kind) {
            (0, Kind::Request) if len > limits.first_line_bytes_max => Err(Error::RequestLineTooLong),
            (0, Kind::Response) if len > limits.first_line_bytes_max => Err(Error::StatusLineTooLong),
            _ if len > limits.header_line_bytes_max && self.lines > 0 => Err(Error::HeaderLineTooLong),
            _ => Ok(()),
        }
    }
}

/// How many bytes at the front are surely no control bytes, found eight at a time: most bytes of a head are ordinary.
fn ordinary_bytes(bytes: &[u8]) -> usize {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte that is below the bound, and of none before it.
    let below = |word: u64, bound: u64| word.wrapping_sub(EACH * bound) & !word & (EACH * 0x80);
    let mut count = 0;
    for word in bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
        match below(word, 0x20) | below(word ^ (EACH * 0x7f), 1) {
            0 => count += 8,
            found => return count + found.trailing_zeros() as usize / 8,
        }
    }
    count
}

fn check_request_version(line: &[u8]) -> Result<(), Error> {
    let Some((_, [b' ', b'H', b'T', b'T', b'P', b'/', major, b'.', minor])) = line.split_last_chunk::<9>() else {
        return Err(Error::RequestLine);
    };
    match (major, minor) {
        (b'1', b'0' | b'1') => Ok(()),
        _ if major.is_ascii_digit() && minor.is_ascii_digit() => Err(Error::Version),
        _ => Err(Error::RequestLine),
    }
}

fn request_head(text: &[u8], limits: &Limits) -> Result<RequestHead, Error> {
    let mut table = [const { MaybeUninit::uninit() }; Limits::HEADERS_CEILING];
    let mut raw = httparse::Request::new(&mut []);
    let parsed = raw.parse_with_uninit_headers(text, &mut table).map_err(|fault| match fault {
        httparse::Error::HeaderName | httparse::Error::NewLine => Error::HeaderName,
        httparse::Error::HeaderValue => Error::HeaderValue,
        httparse::Error::TooManyHeaders => Error::TooManyHeaders,
        httparse::Error::Version | httparse::Error::Token | httparse::Error::Status => Error::RequestLine,
    })?;
    let (httparse::Status::Complete(_), Some(method), Some(path), Some(minor)) =
        (parsed, raw.method, raw.path, raw.version)
    else {
        return Err(Error::RequestLine);
    };
    let method = Method::parse(method).ok_or(Error::RequestLine)?;
    let target = Target::parse(&method, path)?;
    let headers = copy_headers(raw.headers, text.len(), limits)?;
    let head = RequestHead { method, target, version: version(minor), headers };
    head.authority()?;
    Ok(head)
}

fn response_head(text: &[u8], limits: &Limits) -> Result<ResponseHead, Error> {
    let mut table = [const { MaybeUninit::uninit() }; Limits::HEADERS_CEILING];
    let mut raw = httparse::Response::new(&mut []);
    let parsed = httparse::ParserConfig::default()
        .parse_response_with_uninit_headers(&mut raw, text, &mut table)
        .map_err(|fault| match fault {
            httparse::Error::HeaderName | httparse::Error::NewLine => Error::HeaderName,
            httparse::Error::HeaderValue => Error::HeaderValue,
            httparse::Error::TooManyHeaders => Error::TooManyHeaders,
            httparse::Error::Version => Error::Version,
            httparse::Error::Token | httparse::Error::Status => Error::StatusLine,
        })?;
    let (httparse::Status::Complete(_), Some(status @ 100..=999), Some(minor)) = (parsed, raw.code, raw.version) else {
        return Err(Error::StatusLine);
    };
    let headers = copy_headers(raw.headers, text.len(), limits)?;
    let reason = raw.reason.unwrap_or("").into();
    Ok(ResponseHead { version: version(minor), status, reason, headers, is_irregular: false })
}

fn copy_headers(raw: &[httparse::Header<'_>], bytes: usize, limits: &Limits) -> Result<Headers, Error> {
    if raw.len() > limits.headers_max {
        return Err(Error::TooManyHeaders);
    }
    // Spare capacity for the fields that a proxy adds.
    let mut headers = Headers::with_capacity(raw.len() + 8, bytes + 256);
    for header in raw {
        headers.push_checked(header.name, header.value);
    }
    Ok(headers)
}

const fn version(minor: u8) -> Version {
    if minor == 0 { Version::Http10 } else { Version::Http11 }
}

#[cfg(test)]
mod tests;
