//! The exact cause of a failure, for the access log. The error page is public and says less.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use http1::Limits;
use stdx::Instant;

use super::answer::Fault;
use super::{Effect, Phase, Session, Side};
use crate::guard::Refusal;
use crate::limits::{HELD_MAX, RATE_MIN};

impl Session {
    /// Keeps the shell's description of a failed connection or attempt to connect. Call it before the event of that failure.
    pub fn note_error(&mut self, side: Side, error: String) {
        match (side, &mut self.exchange, &mut self.record) {
            // Each attempt to connect has its own error. On an open connection, later errors follow from the first.
            (Side::Up, Some(exchange), _) if self.phase == Phase::Opening || exchange.backend_error.is_none() => {
                exchange.backend_error = Some(error);
            }
            (Side::Down, _, Some(record)) if record.cause.is_none() => record.cause = Some(error),
            _ => {}
        }
    }

    pub(super) fn explain(&mut self, cause: impl Into<String>) {
        if let Some(record) = &mut self.record {
            record.cause = Some(cause.into());
        }
    }

    pub(super) fn cause(&self, fault: Fault) -> String {
        let exchange = self.exchange.as_deref();
        let error = exchange.and_then(|exchange| exchange.backend_error.as_deref());
        let with_error = |text: &str| error.map_or(text.into(), |error| format!("{text}: {error}"));
        let policy = exchange.and_then(|exchange| exchange.policy());
        let (wait, setting) = self.exchange_wait();
        match fault {
            Fault::Bad(error) => format!("invalid request: {}", error.describe(&self.settings.http)),
            Fault::Invalid(error) => format!("invalid response: {}", error.describe(&Limits::TOLERANT)),
            Fault::Upgrade => "invalid response: 101 to a protocol that the client did not offer".into(),
            Fault::NoUpgrade => "invalid response: a success instead of 101 to a WebSocket request".into(),
            Fault::Refused => with_error("cannot connect to the app"),
            Fault::Gone => with_error(match exchange {
                Some(exchange) if exchange.has_final_head => "the app's connection ended inside the response body",
                Some(exchange) if exchange.answered => "the app's connection ended inside the response head",
                _ => "the app's connection ended without a response",
            }),
            Fault::HeadTimeout => {
                format!("incomplete request head after {:?} (header_timeout)", self.settings.head_wait)
            }
            Fault::RequestTimeout => {
                format!("the upload paused for {wait:?} ({setting}), or fell below {RATE_MIN} bytes per second")
            }
            Fault::BackendTimeout => format!("the app was silent for {wait:?} ({setting})"),
            Fault::Starting => format!(
                "no job came up within {:?} (queue_timeout) for this request or a recent one",
                self.queue_wait()
            ),
            Fault::Crowded => format!("{HELD_MAX} requests are already waiting for a job"),
            Fault::TooLarge if let Some(bytes) = policy.and_then(|policy| policy.body_bytes) => {
                format!("the request body exceeds {bytes} bytes (body)")
            }
            Fault::Guarded(refusal) if let Some(policy) = policy => match refusal {
                Refusal::Rate => {
                    format!("over {} requests per second from this client (rate)", policy.rate.unwrap_or(0))
                }
                Refusal::Busy => {
                    format!("{} requests are already in flight (concurrency)", policy.concurrency.unwrap_or(0))
                }
                Refusal::CircuitOpen => {
                    format!("{} requests in a row have failed (breaker)", policy.breaker.unwrap_or(0))
                }
            },
            _ => fault.what(self.record.as_ref().map_or("", |record| &record.host)),
        }
    }

    /// Aborts the exchange of a client that neither reads the response nor sends its upload.
    pub(super) fn abort_stalled(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let (wait, _) = self.exchange_wait();
        let activity = if self.down.is_flushed() { "sending" } else { "reading" };
        self.explain(format!("the client fell {wait:?} behind in {activity}"));
        self.abort(now, 499, "client_stalled", effects);
    }
}
