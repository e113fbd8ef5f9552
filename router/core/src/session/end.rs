//! Ending an exchange and closing its connection.

use alloc::vec::Vec;

use stdx::Instant;

use super::answer::Fault;
use super::{Carrier, Effect, Phase, Proto, Reuse, Session, Side, Upstream};
use crate::guard::Health;

impl Session {
    /// The exchange is over and the client has all of it.
    pub(super) fn finish(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.write_record(now, effects);
        let exchange = self.exchange.take().filter(|exchange| exchange.request.is_read());
        // A stream only lingers briefly. Its reset loses no response, and browsers upload until they get it.
        self.is_discarding = exchange.is_none() && self.peer.carrier != Carrier::Stream;
        let is_said = exchange.is_some_and(|exchange| exchange.is_last);
        let unread = self.up.input.len();
        self.up.input.consume(unread);
        self.up.eof = false;
        if self.keeps && !self.down.eof {
            self.enter(now, Phase::Idle);
        } else if is_said && self.down.input.is_empty() && self.peer.proto == Proto::Http {
            // The client has announced its last request, so no late byte can cause a reset that discards the response.
            self.close(effects);
        } else {
            self.linger(now, effects);
        }
    }

    pub(super) fn write_record(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.note_health(now, Health::Failing);
        let Some(mut record) = self.record.take() else { return };
        if let Some(exchange) = &self.exchange {
            // The router has waited on, in case the client had only closed its own direction.
            let ended_at = exchange.left_at.filter(|_| record.status == 499).unwrap_or(now);
            (record.service, record.unanswered_after) = (ended_at.since(exchange.started), now.since(ended_at));
            record.bytes_in += exchange.request.bytes;
            if let Some(entry) = exchange.entry.as_ref().filter(|_| exchange.has_entered) {
                entry.guard.leave();
            }
        } else {
            record.service = now.since(self.since);
        }
        effects.push(Effect::Record(record));
    }

    /// Stops sending, and lets the client read the remaining data before the connection closes.
    pub(super) fn linger(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        effects.push(Effect::ShutdownWrite(Side::Down));
        self.enter(now, Phase::Lingering);
    }

    pub(super) fn linger_step(&mut self, effects: &mut Vec<Effect>) -> bool {
        self.discard_input();
        if self.down.eof {
            self.close(effects);
        }
        false
    }

    /// Drops the client's unread bytes.
    pub(super) fn discard_input(&mut self) {
        self.down.input.consume(self.down.input.len());
    }

    /// Ends an exchange with an error page if no byte of its response has left, and aborts it otherwise.
    pub(super) fn fail(&mut self, now: Instant, fault: Fault, effects: &mut Vec<Effect>) {
        if let Some(exchange) = self.exchange.as_deref_mut().filter(|_| self.phase == Phase::Exchange) {
            if let Some(start) = exchange.unsent_from.take() {
                self.down.take_back(start, &mut self.up.input);
                exchange.response = None;
            }
            if exchange.response.is_none() && fault != Fault::Overloaded {
                return self.answer(now, fault, effects);
            }
        }
        self.explain(self.cause(fault));
        self.abort(now, fault.status(), fault.code(), effects);
    }

    /// The client is gone, or nothing sensible can be sent to it any more.
    pub(super) fn abort(&mut self, now: Instant, status: u16, code: &'static str, effects: &mut Vec<Effect>) {
        // Where only the end of the connection ends the content, a part would pass for the whole (RFC 9112 6.3).
        if self.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_opaque()) {
            effects.extend([Side::Down, Side::Up].map(Effect::Reset));
        } else if self
            .exchange
            .as_ref()
            .and_then(|exchange| exchange.response.as_ref())
            .is_some_and(|flow| flow.is_unframed)
        {
            effects.push(Effect::Reset(Side::Down));
        }
        self.let_go(now, Reuse::Close, effects);
        if let Some(record) = &mut self.record {
            record.code = Some(code);
            if record.status == 0 {
                record.status = status;
            }
        }
        self.write_record(now, effects);
        self.close(effects);
    }

    /// Part with the backend, if there is one.
    pub(super) fn let_go(&mut self, now: Instant, reuse: Reuse, effects: &mut Vec<Effect>) {
        match core::mem::replace(&mut self.upstream, Upstream::None) {
            Upstream::None => return,
            // The client left; the backend is not to blame, so it is not an abandoned attempt.
            Upstream::Opening | Upstream::Queued => effects.push(Effect::Release(Reuse::Close)),
            Upstream::Open => effects.push(Effect::Release(reuse)),
        }
        self.activity = now;
        self.up.discard_output(&mut self.down.input);
    }

    pub(super) fn close(&mut self, effects: &mut Vec<Effect>) {
        self.phase = Phase::Closed;
        effects.push(Effect::Close);
    }
}
