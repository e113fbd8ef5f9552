//! Holds a request until a backend is available. No part of it has been sent, so it cannot have had any effect.

use alloc::vec::Vec;

use stdx::Instant;

use super::answer::Fault;
use super::{Effect, Phase, Session, Upstream};
use crate::Unroutable;

impl Session {
    pub(super) fn unroutable(&mut self, now: Instant, why: Unroutable, effects: &mut Vec<Effect>) {
        if self.phase != Phase::Opening {
            return;
        }
        if why == Unroutable::Starting { self.queue(now, effects) } else { self.give_up(now, why, effects) }
    }

    /// Wait, if the time for that is not over.
    pub(super) fn queue(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now < self.held_until() && !self.was_dropped() {
            effects.push(Effect::Queue);
        } else {
            self.give_up(now, Unroutable::Starting, effects);
        }
    }

    pub(super) fn queued(&mut self, now: Instant) {
        if self.phase == Phase::Opening {
            self.upstream = Upstream::Queued;
            self.enter(now, Phase::Held);
        }
    }

    pub(super) fn not_queued(&mut self, now: Instant, why: Unroutable, effects: &mut Vec<Effect>) {
        if self.phase == Phase::Opening {
            self.give_up(now, why, effects);
        }
    }

    /// Retries from the start, including backends that refused the request before.
    pub(super) fn retry(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(exchange) = self.exchange.as_mut().filter(|_| self.phase == Phase::Held) else { return };
        exchange.was_refused |= !exchange.tried.is_empty();
        exchange.tried.clear();
        // The shell takes it out of the queue when it has found a backend.
        self.upstream = Upstream::None;
        effects.push(Effect::Open(exchange.allowed()));
        self.enter(now, Phase::Opening);
    }

    fn was_dropped(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.was_dropped)
    }

    fn held_until(&self) -> Instant {
        let started = self.exchange.as_ref().map_or(self.since, |exchange| exchange.started);
        let until = started.after(self.queue_wait());
        // Where a whole host is stopped, there will be no backend any more.
        self.last.as_ref().map_or(until, |last| until.min(last.since.after(self.settings.last_idle_wait)))
    }

    pub(super) fn held_deadline(&self) -> Instant {
        self.since.after(self.settings.retry_wait).min(self.held_until())
    }

    pub(super) fn held_timeout(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now < self.held_until() {
            self.retry(now, effects);
        } else {
            self.give_up(now, Unroutable::Starting, effects);
        }
    }

    fn give_up(&mut self, now: Instant, why: Unroutable, effects: &mut Vec<Effect>) {
        let was_refused = self.exchange.as_ref().is_some_and(|one| one.was_refused || !one.tried.is_empty());
        let fault = match why {
            _ if self.was_dropped() => Fault::Gone,
            Unroutable::Crowded => Fault::Crowded,
            Unroutable::Blocked => Fault::Blocked,
            Unroutable::NoBackend | Unroutable::Starting if was_refused => Fault::Refused,
            Unroutable::Starting => Fault::Starting,
            Unroutable::NoBackend => Fault::NoBackend,
        };
        self.answer(now, fault, effects);
    }

    /// The backend of its request is stopped at `by`. A request is finished in that time or not; a tunnel has no end of
    /// its own.
    pub(super) fn leave(&mut self, now: Instant, by: Instant) {
        if let Some(exchange) = &mut self.exchange {
            exchange.leaves = Some(exchange.leaves.map_or(by, |known| known.min(by)));
            self.plan_leave(now);
        }
    }
}
