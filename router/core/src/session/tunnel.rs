//! Tunnels, after a 101 response or on a TCP route: bytes are relayed both ways without interpretation.
//!
//! The exception is shutdown. When the backend or this router must stop, a web socket gets a "service restart" close frame
//! between two of its frames, so the client knows that it can reconnect immediately.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use http1::ResponseHead;
use stdx::{Instant, Rng};

use super::answer::Fault;
use super::frames::{Frames, From, encode_close};
use super::wire::Wire;
use super::{Effect, Phase, Session, Side, Upstream};
use crate::Buffer;
use crate::guard::Health;
use crate::limits::{LEAVE_MIN, LEAVE_WINDOW, TUNNELS_FINISH};

/// Close codes from RFC 6455, section 7.4, and the IANA registry: "service restart" for the client, "going away" for the backend.
const SERVICE_RESTART: u16 = 1012;
const GOING_AWAY: u16 = 1001;

/// A connection that changed protocol.
#[derive(Debug, Default)]
pub(super) struct Tunnel {
    down: Lane,
    up: Lane,
    /// When it has to end, if it is known that it must.
    leave: Option<Leave>,
    is_leaving: bool,
}

/// One direction.
#[derive(Debug, Default)]
struct Lane {
    /// Of a web socket.
    frames: Option<Frames>,
    /// Whether nothing more is to be sent.
    is_ended: bool,
    /// Whether the receiver's connection was shut down for writing.
    is_shut: bool,
}

/// The last moments of a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leave {
    /// Time at which both ends are notified.
    at: Instant,
    /// Time at which the tunnel is closed regardless.
    end: Instant,
}

impl Tunnel {
    /// Whether its bytes mean nothing here.
    pub(super) fn is_opaque(&self) -> bool {
        self.down.frames.is_none() && !self.is_leaving
    }
}

impl Leave {
    /// Picks a random time near the deadline, so that the clients do not all reconnect at once.
    fn plan(now: Instant, by: Instant, rng: &mut Rng) -> Leave {
        let left = by.since(now);
        let half = (left / 4).min(LEAVE_WINDOW) / 2;
        let late = rng.below(u64::try_from(half.as_millis()).unwrap_or(0) + 1);
        let at = now.after(left.saturating_sub(half * 2) + Duration::from_millis(late));
        Leave { at, end: at.after(half.max(LEAVE_MIN)) }
    }
}

impl Lane {
    /// Forwards the pending bytes.
    fn pass(&mut self, from: &Buffer, to: &mut Wire) {
        let new = to.unpassed(from);
        if let Some(frames) = &mut self.frames {
            frames.follow(new);
        }
        to.pass(new.len());
    }

    /// Whether the last frame of a web socket went through.
    fn has_closed(&self) -> bool {
        self.frames.as_ref().is_some_and(Frames::has_closed)
    }

    /// Forwards the rest of the current frame, sends a close frame, and drops all later input.
    fn end(&mut self, code: u16, sender: From, from: &mut Buffer, to: &mut Wire) {
        let Some(frames) = &mut self.frames else { return };
        if !self.is_ended && !frames.is_between() {
            let rest = frames.follow_one(to.unpassed(from));
            to.pass(rest);
        }
        if !self.is_ended && frames.is_between() && to.is_flushed() {
            if !frames.has_closed() {
                encode_close(code, sender, to.out());
            }
            self.is_ended = true;
        }
        if self.is_ended {
            from.consume(from.len());
        }
    }
}

impl Session {
    pub(super) fn begin_tunnel(&mut self, now: Instant, mut head: ResponseHead, effects: &mut Vec<Effect>) {
        let agreed = http1::upgrade_protocol(&head).map(<[u8]>::to_ascii_lowercase);
        let offered = self.offered_upgrade();
        let Some(protocol) = offered.filter(|offered| agreed == Some(offered.to_ascii_lowercase().into_bytes())) else {
            // A backend that changes protocol unasked would speak to the client past this router.
            return self.answer(now, Fault::Upgrade, effects);
        };
        http1::strip_hop_by_hop(&mut head.headers);
        head.headers.remove("content-length");
        head.version = http1::Version::Http11;
        let mut add = |name, value: &str| head.headers.append(name, value).expect("a literal or a parsed value");
        add("Connection", "Upgrade");
        add("Upgrade", &protocol);
        if let Some(exchange) = &self.exchange {
            exchange.dress(&mut head.headers);
            exchange.stick(&mut head.headers);
        }
        http1::encode_response(&head, self.down.out());
        self.enter_tunnel(now, &protocol);
    }

    pub(super) fn enter_tunnel(&mut self, now: Instant, protocol: &str) {
        if let Some(record) = &mut self.record {
            record.status = 101;
            record.responded = self.exchange.as_ref().map(|exchange| now.since(exchange.started));
        }
        self.note_health(now, Health::Healthy);
        let lane = || {
            let frames = protocol.eq_ignore_ascii_case("websocket").then(Frames::default);
            Lane { frames, ..Lane::default() }
        };
        self.keeps = false;
        self.tunnel = Some(Box::new(Tunnel { down: lane(), up: lane(), leave: None, is_leaving: false }));
        self.enter(now, Phase::Tunnel);
        self.plan_leave(now);
    }

    /// Schedules the tunnel's close before its backend or this router stops.
    pub(super) fn plan_leave(&mut self, now: Instant) {
        let router = self.last.as_ref().map(|last| last.by.min(last.since.after(TUNNELS_FINISH)));
        let backend = self.exchange.as_ref().and_then(|exchange| exchange.leaves);
        let (Some(by), Some(tunnel)) = (router.into_iter().chain(backend).min(), &mut self.tunnel) else { return };
        if !tunnel.is_leaving {
            tunnel.leave = Some(Leave::plan(now, by, &mut self.ids));
        }
    }

    pub(super) fn tunnel_deadline(&self) -> Instant {
        let idle = self.activity.after(self.wait(|policy| policy.idle_timeout_ms, self.settings.tunnel_wait));
        match self.tunnel.as_deref() {
            Some(Tunnel { leave: Some(leave), is_leaving: true, .. }) => leave.end,
            Some(Tunnel { leave: Some(leave), .. }) => leave.at.min(idle),
            _ => idle,
        }
    }

    pub(super) fn tunnel_timeout(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(tunnel) = self.tunnel.as_deref_mut() else { return };
        match tunnel.leave {
            Some(_) if tunnel.is_leaving => self.end_tunnel(now, effects),
            Some(leave) if leave.at <= now => tunnel.is_leaving = true,
            _ => self.abort(now, 499, "tunnel_idle", effects),
        }
    }

    pub(super) fn tunnel_step(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        let Some(tunnel) = self.tunnel.as_deref_mut() else { return false };
        if tunnel.is_leaving {
            return self.leave_step(now, effects);
        }
        tunnel.down.pass(&self.up.input, &mut self.down);
        tunnel.up.pass(&self.down.input, &mut self.up);
        let up_done = self.up.eof && self.up.input.is_empty() && self.down.is_flushed();
        let down_done = self.down.eof && self.down.input.is_empty() && self.up.is_flushed();
        let (is_reset, is_deaf) =
            self.exchange.as_ref().map_or((false, false), |exchange| (exchange.reset, exchange.request_stopped));
        // A half-close is forwarded once, after all data has been delivered.
        for (done, lane, side) in [(up_done, &mut tunnel.down, Side::Down), (down_done, &mut tunnel.up, Side::Up)] {
            if done && !lane.is_ended && !is_reset {
                (lane.is_ended, lane.is_shut) = (true, true);
                effects.push(Effect::ShutdownWrite(side));
            }
        }
        // Data that a backend sent before a reset is written first, because it often holds the reason.
        if up_done && (down_done || is_reset || is_deaf) {
            effects.extend((is_reset && tunnel.is_opaque()).then_some(Effect::Reset(Side::Down)));
            self.end_tunnel(now, effects);
        }
        false
    }

    fn leave_step(&mut self, now: Instant, effects: &mut Vec<Effect>) -> bool {
        let Some(tunnel) = self.tunnel.as_deref_mut() else { return false };
        if tunnel.down.frames.is_none() {
            // Other protocols have no known close handshake: deliver the received bytes, then close.
            if self.down.is_flushed() {
                self.let_go(now, super::Reuse::Close, effects);
                self.write_record(now, effects);
                self.linger(now, effects);
                return true;
            }
            return false;
        }
        tunnel.down.end(SERVICE_RESTART, From::Server, &mut self.up.input, &mut self.down);
        // Client frames are forwarded up to the client's own close frame. If it disconnects without one, the router sends one for
        // it.
        if !tunnel.up.has_closed() {
            tunnel.up.pass(&self.down.input, &mut self.up);
        }
        if tunnel.up.has_closed() || (self.down.eof && self.up.passing() == self.down.input.len()) {
            let mask = self.ids.next_u64().to_be_bytes();
            let client = From::Client { mask: [mask[0], mask[1], mask[2], mask[3]] };
            tunnel.up.end(GOING_AWAY, client, &mut self.down.input, &mut self.up);
        }
        if tunnel.down.is_ended && self.down.is_flushed() && !core::mem::replace(&mut tunnel.down.is_shut, true) {
            effects.push(Effect::ShutdownWrite(Side::Down));
        }
        if self.down.eof && self.up.eof {
            self.end_tunnel(now, effects);
        }
        false
    }

    fn end_tunnel(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.let_go(now, super::Reuse::Close, effects);
        self.write_record(now, effects);
        self.close(effects);
    }

    pub(super) fn count_tunnel(&mut self, side: Side, n: usize) {
        if self.phase == Phase::Tunnel
            && self.upstream == Upstream::Open
            && let Some(record) = &mut self.record
        {
            match side {
                Side::Down => record.bytes_out += n as u64,
                Side::Up => record.bytes_in += n as u64,
            }
        }
    }
}
