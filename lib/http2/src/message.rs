//! Converts between HTTP/2 header fields and HTTP/1.1 heads (RFC 9113 8).

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use http1::{BodyLength, Error, Headers, Method, RequestHead, ResponseHead};

use crate::Violation::Rule;
use crate::frame::Then;
use crate::hpack::{self, FIELD_OVERHEAD};
use crate::limits::FIELDS_BYTES_MAX;
use crate::{RefusedRequest, Violation};

/// Fields of a connection of HTTP/1.1: a message that has one is malformed (8.2.2).
const OF_CONNECTIONS: [&str; 5] = ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// A server of web sockets wants a key. It proves to a client that no cache has answered, and none is between these two.
const SOCKET_KEY: &str = "c2xpcHdheSBvdmVyIGgyLg==";

/// How the content of a stream is framed for its reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// So many bytes are still to come.
    Length(u64),
    Chunked,
    Tunnel,
}

/// The fields of one block, validated as they arrive.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    method: Option<String>,
    scheme: Option<String>,
    authority: Option<String>,
    path: Option<String>,
    protocol: Option<String>,
    status: Option<String>,
    pseudo: usize,
    /// They may come one by one, and go on in one field (8.2.3).
    cookies: Option<Vec<u8>>,
    headers: Headers,
    bytes: usize,
    violation: Option<Violation>,
}

impl Fields {
    pub(crate) fn take(&mut self, name: &[u8], value: &[u8]) {
        self.bytes += name.len() + value.len() + FIELD_OVERHEAD;
        if self.bytes > FIELDS_BYTES_MAX {
            self.violation.get_or_insert(Violation::TooLarge);
        }
        if self.violation.is_none() {
            self.violation = self.add(name, value).err();
        }
    }

    fn add(&mut self, name: &[u8], value: &[u8]) -> Result<(), Violation> {
        let slot = match str::from_utf8(name).map_err(|_| Error::HeaderName)? {
            ":method" => &mut self.method,
            ":scheme" => &mut self.scheme,
            ":authority" => &mut self.authority,
            ":path" => &mut self.path,
            ":protocol" => &mut self.protocol,
            ":status" => &mut self.status,
            "cookie" if value.trim_ascii() != value => return Err(Error::HeaderValue.into()),
            "cookie" => {
                let cookies = self.cookies.get_or_insert_default();
                if !cookies.is_empty() && !value.is_empty() {
                    cookies.extend_from_slice(b"; ");
                }
                cookies.extend_from_slice(value);
                return Ok(());
            }
            name => {
                require(name != "te" || value.eq_ignore_ascii_case(b"trailers"), "TE other than \"trailers\"")?;
                require(!OF_CONNECTIONS.contains(&name), "connection-specific header field")?;
                require(!name.bytes().any(|byte| byte.is_ascii_uppercase()), "upper-case header name")?;
                return Ok(self.headers.append(name, value)?);
            }
        };
        self.pseudo += 1;
        let value = if name == b":path" { http1::escape_target(value) } else { value.into() };
        let value = String::from_utf8(value.into_owned()).map_err(|_| Error::HeaderValue)?;
        require(slot.replace(value).is_none(), "repeated pseudo-header")?;
        require(self.headers.is_empty() && self.cookies.is_none(), "pseudo-header after a regular field")
    }

    /// Takes the regular fields, unless one of them was refused.
    fn take_headers(&mut self) -> Result<Headers, Violation> {
        self.violation.map_or(Ok(()), Err)?;
        if let Some(cookies) = self.cookies.take() {
            self.headers.append("cookie", cookies)?;
        }
        Ok(core::mem::take(&mut self.headers))
    }

    pub(crate) fn request(&mut self, then: Then) -> Result<(RequestHead, Framing), Violation> {
        let headers = self.take_headers()?;
        let mut head = RequestHead { headers, ..self.request_line()? };
        match (head.headers.get("host"), &self.authority) {
            (None, Some(authority)) => head.headers.append("host", authority)?,
            (Some(host), Some(authority)) => {
                require(host.eq_ignore_ascii_case(authority.as_bytes()), "Host differs from :authority")?;
            }
            (_, None) => {}
        }
        head.authority()?;
        let length = http1::request_body(&head)?;
        if let Some(protocol) = &self.protocol {
            head.headers.append("connection", "upgrade")?;
            head.headers.append("upgrade", protocol)?;
            head.headers.set("sec-websocket-key", SOCKET_KEY)?;
        }
        let framing = match length {
            _ if self.protocol.is_some() || head.method == Method::Connect => {
                require(length == BodyLength::None, "CONNECT with a Content-Length")?;
                Framing::Tunnel
            }
            BodyLength::Length(bytes) => sized(bytes, then)?,
            _ if then == Then::End || head.headers.contains("content-length") => Framing::Length(0),
            _ => chunked(&mut head.headers)?,
        };
        Ok((head, framing))
    }

    /// Describes a request that was refused.
    pub(crate) fn refused(self, violation: Violation) -> RefusedRequest {
        let authority = self.authority.unwrap_or_default();
        RefusedRequest { authority, path: self.path.unwrap_or_default(), violation }
    }

    fn request_line(&self) -> Result<RequestHead, Violation> {
        require(self.status.is_none(), ":status in a request")?;
        let method = self.method.as_deref().and_then(Method::parse).ok_or(Rule("missing or malformed :method"))?;
        let method = match (method, &self.protocol) {
            (Method::Connect, None) => {
                let target = self.authority.as_deref().filter(|_| self.pseudo == 2);
                let target = target.ok_or(Rule("CONNECT with other pseudo-headers than :authority"))?;
                return Ok(RequestHead::new(Method::Connect, target)?);
            }
            (Method::Connect, Some(_)) => Method::Get,
            (_, Some(_)) => return Err(Rule(":protocol without CONNECT")),
            (method, None) => method,
        };
        require(matches!(self.scheme.as_deref(), Some("http" | "https")), "missing or unknown :scheme")?;
        let path = self.path.as_deref().filter(|path| path.starts_with('/') || *path == "*");
        Ok(RequestHead::new(method, path.ok_or(Rule("missing or malformed :path"))?)?)
    }

    /// A response to a request with that method; an interim one has no framing.
    pub(crate) fn response(
        mut self,
        method: &Method,
        then: Then,
    ) -> Result<(ResponseHead, Option<Framing>), Violation> {
        let headers = self.take_headers()?;
        require(self.pseudo <= 1, "request pseudo-header in a response")?;
        let status = self.status.filter(|text| text.len() == 3).and_then(|text| text.parse().ok());
        let status = status.filter(|status| matches!(status, 100 | 102..=999));
        let mut head = ResponseHead::new(status.ok_or(Rule("missing or malformed :status"))?);
        head.headers = headers;
        if head.is_interim() {
            require(then == Then::More, "stream ended after an interim response")?;
            return Ok((head, None));
        }
        // HTTP/1.1 has a length or trailers, never both, and gRPC says in its trailers how a call ended.
        if then == Then::More
            && head.headers.get("content-type").is_some_and(|kind| kind.starts_with(b"application/grpc"))
        {
            head.headers.remove("content-length");
        }
        let framing = match (http1::tolerant_response_body(&mut head, method)?, then) {
            (BodyLength::None, _) => Framing::Length(0),
            (BodyLength::Length(bytes), _) => sized(bytes, then)?,
            (_, Then::End) => head.headers.append("content-length", "0").map(|()| Framing::Length(0))?,
            (_, Then::More) => chunked(&mut head.headers)?,
        };
        Ok((head, Some(framing)))
    }

    pub(crate) fn trailers(mut self, then: Then) -> Result<Headers, Violation> {
        require(self.pseudo == 0, "pseudo-header among trailers")?;
        require(then == Then::End, "trailers that do not end the stream")?;
        self.take_headers()
    }
}

/// The violation of a message whose frames contradict its head.
pub(crate) const WRONG_LENGTH: Violation = Rule("content that does not match the head or its Content-Length");

pub(crate) fn require(holds: bool, violation: &'static str) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Rule(violation)) }
}

fn sized(bytes: u64, then: Then) -> Result<Framing, Violation> {
    if then == Then::More { Ok(Framing::Length(bytes)) } else { Err(WRONG_LENGTH) }
}

fn chunked(headers: &mut Headers) -> Result<Framing, Error> {
    headers.append("transfer-encoding", "chunked").map(|()| Framing::Chunked)
}

pub(crate) fn encode_request(head: &RequestHead, out: &mut Vec<u8>) {
    hpack::encode(":method", head.method.as_str().as_bytes(), out);
    hpack::encode(":scheme", b"http", out);
    hpack::encode(":path", head.target.path_and_query().as_bytes(), out);
    if let Some(host) = head.headers.get("host") {
        hpack::encode(":authority", host, out);
    }
    encode_headers(&head.headers, out);
    // They are always passed on, and servers of gRPC insist on hearing so.
    hpack::encode("te", b"trailers", out);
}

pub(crate) fn encode_response(status: u16, headers: &Headers, out: &mut Vec<u8>) {
    hpack::encode(":status", status.to_string().as_bytes(), out);
    encode_headers(headers, out);
}

pub(crate) fn encode_headers(headers: &Headers, out: &mut Vec<u8>) {
    for (name, value) in headers.iter() {
        if !OF_CONNECTIONS
            .iter()
            .chain(&["te", "host", "sec-websocket-accept"])
            .any(|own| own.eq_ignore_ascii_case(name))
        {
            hpack::encode(name, value, out);
        }
    }
}
