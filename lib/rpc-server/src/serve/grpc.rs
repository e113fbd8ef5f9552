//! gRPC and gRPC-Web on an exchange: one request message, any number of response messages, and a status. The service encodes and
//! decodes the messages.

use std::io::Write as _;
use std::time::Duration;

use data_encoding::BASE64;
use host_types::{ApiError, Code};
use http1::{Headers, Method, RequestHead};
use rpc::endpoint::percent_encode;
use rpc::wire::read_bounded;
use stdx::Instant;

use super::exchange::header;
use super::{Call, Exchange};

/// A flag and a length come before each message.
const PREFIX_BYTES: usize = 5;

/// The flags of a plain message, a compressed one, and gRPC-Web's trailers.
const PLAIN: u8 = 0;
const COMPRESSED: u8 = 1;
const TRAILERS: u8 = 0x80;

/// The longest error message. Encoding can triple it, and clients refuse more than 8 KiB of trailers.
const ERROR_BYTES_MAX: usize = 2_000;

/// How messages and status are carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// The status is in HTTP's trailers.
    Native,
    /// The status is the last frame of the body.
    Web,
    /// The same in base64.
    WebText,
}

impl Dialect {
    /// The dialect of a request, if it is a gRPC call.
    pub(super) fn of(head: &RequestHead) -> Option<Dialect> {
        let said = head.headers.get_str("content-type").filter(|_| head.method == Method::Post)?;
        let said = said.split(';').next()?.trim().trim_end_matches("+proto");
        let is_said = |one: &Dialect| one.content_type().trim_end_matches("+proto").eq_ignore_ascii_case(said);
        [Dialect::Native, Dialect::Web, Dialect::WebText].into_iter().find(is_said)
    }

    fn content_type(self) -> &'static str {
        match self {
            Dialect::Native => "application/grpc",
            Dialect::Web => "application/grpc-web+proto",
            Dialect::WebText => "application/grpc-web-text+proto",
        }
    }

    fn frame(self, flag: u8, content: &[u8]) -> Vec<u8> {
        let length = u32::try_from(content.len()).expect("our own messages are far below 4 GiB");
        let frame = [&[flag][..], &length.to_be_bytes(), content].concat();
        if self == Dialect::WebText { BASE64.encode(&frame).into_bytes() } else { frame }
    }
}

/// One gRPC call in progress.
#[derive(Debug)]
pub struct Rpc<'e, 'a> {
    exchange: &'e mut Exchange<'a>,
    call: &'e Call,
    dialect: Dialect,
    deadline: Option<Instant>,
}

impl Rpc<'_, '_> {
    /// The one message of the request.
    ///
    /// # Errors
    /// When it is over `bytes_max` or compressed, or the body is not exactly one message.
    pub fn message(&mut self, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
        let wrong = |what: &str| ApiError::new(Code::Syntax, format!("the body is not {what}"));
        let framed = (PREFIX_BYTES + bytes_max) as u64;
        let mut body = if self.dialect == Dialect::WebText {
            let text = read_bounded(&mut self.exchange.body(), 2 * framed)?;
            BASE64.decode(&text).map_err(|_| wrong("base64"))?
        } else {
            read_bounded(&mut self.exchange.body(), framed)?
        };
        let Some(&[flag, length @ ..]) = body.first_chunk::<PREFIX_BYTES>() else { return Err(wrong("one message")) };
        let length = u32::from_be_bytes(length) as usize;
        match flag {
            _ if length > bytes_max => {
                Err(ApiError::new(Code::TooLarge, format!("the message is over {bytes_max} bytes")))
            }
            COMPRESSED => Err(ApiError::new(Code::NotSupported, "compressed messages are not accepted")),
            PLAIN if body.len() == PREFIX_BYTES + length => Ok(body.split_off(PREFIX_BYTES)),
            _ => Err(wrong("one message")),
        }
    }

    /// Send a message at once.
    ///
    /// # Errors
    /// Those of [`Rpc::check`].
    pub fn send(&mut self, message: &[u8]) -> Result<(), ApiError> {
        self.check()?;
        if !self.exchange.has_begun() {
            drop(self.exchange.stream(self.dialect.content_type()));
        }
        self.exchange.resume_stream().write_all(&self.dialect.frame(PLAIN, message)).map_err(|_| gone())
    }

    /// Check that the call may continue. Handlers that wait call this periodically.
    ///
    /// # Errors
    /// If the client's authorization has ended, its deadline has passed, or it has disconnected.
    pub fn check(&self) -> Result<(), ApiError> {
        if let Some(refusal) = self.call.refusal.get() {
            return Err(refusal.clone());
        }
        if self.deadline.is_some_and(|deadline| deadline <= os::clock::now()) {
            return Err(ApiError::new(Code::Timeout, "the deadline of the call has passed"));
        }
        if self.exchange.client_gone() { Err(gone()) } else { Ok(()) }
    }
}

fn gone() -> ApiError {
    ApiError::new(Code::Unavailable, "the client disconnected")
}

/// Handle a call. The connection reports an error, in the same way as errors from before the handler.
pub(super) fn serve(
    call: &Call,
    exchange: &mut Exchange<'_>,
    answer: impl FnOnce(&mut Rpc<'_, '_>) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let Some(dialect) = exchange.grpc else {
        return exchange.json(415, &ApiError::invalid("Content-Type", "must be a gRPC or gRPC-Web type"));
    };
    let parse = |text| timeout(text).ok_or_else(|| ApiError::invalid("grpc-timeout", "is not a number with a unit"));
    let deadline = call.header("grpc-timeout").map(parse).transpose()?.map(|wait| os::clock::now().after(wait));
    answer(&mut Rpc { exchange, call, dialect, deadline })?;
    end(exchange, dialect, None);
    Ok(())
}

fn timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

/// Send the status: in the head if there was no message, else after the last one.
pub(super) fn end(exchange: &mut Exchange<'_>, dialect: Dialect, error: Option<&ApiError>) {
    let mut fields = Headers::new();
    header(&mut fields, "grpc-status", &error.map_or(0, |error| status(error.code)).to_string());
    if let Some(error) = error {
        let text = error.hint.iter().fold(error.told(), |text, hint| format!("{text}; {hint}"));
        header(&mut fields, "grpc-message", &percent_encode(&text[..text.floor_char_boundary(ERROR_BYTES_MAX)]));
    }
    if !exchange.has_begun() {
        exchange.empty(dialect.content_type(), &fields);
    } else if dialect == Dialect::Native {
        exchange.end_stream(Some(&fields));
    } else {
        let lines = fields.iter().flat_map(|(name, value)| [name.as_bytes(), b": ", value, b"\r\n"].concat());
        // Whoever has gone away needs no status.
        let _ = exchange.resume_stream().write_all(&dialect.frame(TRAILERS, &lines.collect::<Vec<u8>>()));
    }
}

/// gRPC's number for a kind of failure.
fn status(code: Code) -> u8 {
    match (code, code.status()) {
        (Code::NoSuchEndpoint | Code::MethodNotAllowed | Code::NotSupported, _) => 12, // UNIMPLEMENTED
        (Code::ObjectExists, _) => 6,                                                  // ALREADY_EXISTS
        (Code::PreconditionFailed | Code::DeployFailed, _) => 9,                       // FAILED_PRECONDITION
        (Code::TooLarge, _) | (_, 413 | 429 | 507) => 8,                               // RESOURCE_EXHAUSTED
        (_, 400) => 3,                                                                 // INVALID_ARGUMENT
        (_, 401) => 16,                                                                // UNAUTHENTICATED
        (_, 403) => 7,                                                                 // PERMISSION_DENIED
        (_, 404) => 5,                                                                 // NOT_FOUND
        (_, 409) => 10,                                                                // ABORTED
        (_, 502 | 503) => 14,                                                          // UNAVAILABLE
        (_, 504) => 4,                                                                 // DEADLINE_EXCEEDED
        _ => 13,                                                                       // INTERNAL
    }
}

/// Pages of any origin may call. With `*` a browser adds no password that it remembers, so a page needs a token of its own.
pub(super) fn allow_pages(headers: &mut Headers) {
    header(headers, "Access-Control-Allow-Origin", "*");
    header(headers, "Access-Control-Expose-Headers", "grpc-status, grpc-message");
}

/// Respond to a CORS preflight request.
pub(super) fn preflight(exchange: &mut Exchange<'_>) {
    let mut fields = Headers::new();
    allow_pages(&mut fields);
    header(&mut fields, "Access-Control-Allow-Methods", "POST");
    let known = "authorization, auth-key, content-type, grpc-timeout, x-grpc-web, x-user-agent";
    header(&mut fields, "Access-Control-Allow-Headers", known);
    exchange.empty("text/plain", &fields);
}
