//! Failures to get a response. A response with an error status is not one of them.

use std::io::{self, ErrorKind};

use rustls::CertificateError;
use ureq::Timeout;

/// A failed request or connection. `host` is `HOST[:PORT]`, followed by the proxy's address if one was used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL, a header, the proxy's URL or a CA certificate is invalid.
    #[error("invalid {setting}: {reason}")]
    Invalid {
        /// The name of the input.
        setting: &'static str,
        /// The cause, without the value.
        reason: String,
    },
    /// No connection was established, so nothing was sent.
    #[error("connect to {host}")]
    Connect {
        /// The server.
        host: String,
        /// The cause.
        source: io::Error,
    },
    /// The server's certificate failed verification.
    #[error("the certificate of {host} is not trusted")]
    Certificate {
        /// The server.
        host: String,
        /// Whether trusting another CA can help.
        needs_ca: bool,
        /// The cause.
        source: io::Error,
    },
    /// The server's reply to the handshake was not TLS.
    #[error("{host} does not support TLS")]
    NoTls {
        /// The server.
        host: String,
    },
    /// The connection broke or stalled, or the response was malformed. The request may have taken effect.
    #[error("connection to {host} failed")]
    Transfer {
        /// The server.
        host: String,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn invalid(setting: &'static str, reason: impl ToString) -> Error {
        Error::Invalid { setting, reason: reason.to_string() }
    }

    pub(crate) fn of_request(host: String, error: ureq::Error) -> Error {
        use ureq::Error::{BadUri, ConnectProxyFailed, ConnectionFailed, HostNotFound, Http};
        match error {
            // Its text holds the whole URL.
            BadUri(_) => Error::invalid("URL", "expected http://HOST or https://HOST"),
            Http(error) => Error::invalid("request", error),
            HostNotFound
            | ConnectionFailed
            | ConnectProxyFailed(_)
            | ureq::Error::Timeout(Timeout::Resolve | Timeout::Connect) => {
                Error::Connect { host, source: error.into_io() }
            }
            ureq::Error::Timeout(_) => Error::Transfer { host, source: io::Error::new(ErrorKind::TimedOut, error) },
            _ => Error::of_io(host, error.into_io()),
        }
    }

    pub(crate) fn of_io(host: String, source: io::Error) -> Error {
        use ErrorKind::{AddrNotAvailable, ConnectionRefused, HostUnreachable, NetworkUnreachable};
        match (source.get_ref().and_then(|inner| inner.downcast_ref()), source.kind()) {
            (Some(rustls::Error::InvalidCertificate(cause)), _) => Error::of_certificate(host, cause),
            (Some(rustls::Error::General(cause)), _) => {
                Error::Certificate { host, needs_ca: true, source: io::Error::other(cause.clone()) }
            }
            (Some(rustls::Error::InvalidMessage(_)), _) => Error::NoTls { host },
            (_, ConnectionRefused | HostUnreachable | NetworkUnreachable | AddrNotAvailable) => {
                Error::Connect { host, source }
            }
            _ => Error::Transfer { host, source },
        }
    }

    fn of_certificate(host: String, cause: &CertificateError) -> Error {
        use CertificateError::{
            BadSignature, Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet,
            NotValidYetContext, Other, UnknownIssuer,
        };
        let invalid = format!("it is not a valid server certificate ({cause})");
        let (needs_ca, words) = match cause {
            UnknownIssuer => (true, "it is self-signed, or signed by an unknown CA"),
            BadSignature => (true, "it is not signed by the trusted CA of that name"),
            // The type of this cause is private to rustls.
            Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
                (true, "it is self-signed, or is the certificate of a CA")
            }
            Expired | ExpiredContext { .. } => (false, "it has expired"),
            NotValidYet | NotValidYetContext { .. } => (false, "it is not valid yet, or this machine's clock is wrong"),
            NotValidForName | NotValidForNameContext { .. } => {
                (false, "its subject alternative names do not include this host")
            }
            _ => (false, invalid.as_str()),
        };
        Error::Certificate { host, needs_ca, source: io::Error::other(words) }
    }

    /// Whether an established connection broke or stalled.
    pub(crate) fn is_interruption(&self) -> bool {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
        let Error::Transfer { source, .. } = self else { return false };
        matches!(source.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | TimedOut | UnexpectedEof)
    }
}
