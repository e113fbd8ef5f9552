//! Stream and connection errors.

use alloc::string::String;

use crate::limits::FIELDS_BYTES_MAX;

/// The error codes of RFC 9113 7 that this crate sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
#[expect(missing_docs, reason = "the names are the RFC's")]
pub enum Code {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    RefusedStream = 7,
    Cancel = 8,
    Compression = 9,
    EnhanceYourCalm = 11,
}

/// A connection error: the peer violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct Error {
    /// The error code sent in the GOAWAY frame.
    pub code: Code,
    /// A description of the violation.
    pub what: &'static str,
}

impl Code {
    pub(crate) const fn because(self, what: &'static str) -> Error {
        Error { code: self, what }
    }
}

/// The reason why one message was refused. The connection stays usable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// It breaks a rule of HTTP/2.
    #[error("{0}")]
    Rule(&'static str),
    /// It breaks a rule of all HTTP versions.
    #[error(transparent)]
    Http(#[from] http1::Error),
    /// Its fields exceed [`FIELDS_BYTES_MAX`].
    #[error("header fields too large (the limit is {FIELDS_BYTES_MAX} bytes, counting 32 for each field)")]
    TooLarge,
    /// The peer reset the stream with this code.
    #[error("the peer reset the stream with error code {0}")]
    Reset(u32),
}

/// A request that was refused before its stream opened, for a log line. Its texts are unchecked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRequest {
    /// Its `:authority`; empty if it had none.
    pub authority: String,
    /// Its `:path`; empty if it had none.
    pub path: String,
    /// The reason.
    pub violation: Violation,
}
