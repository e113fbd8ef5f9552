//! Leader-only operations, and their forwarding from other members.

use consensus_core::raft::{Change, Event, Member as Description, MemberId, Membership};
use stdx::Instant;

use super::Member;
use super::answer::{Operation, Requester, Waiting};
use super::message::{ClientResponse, LeaderRequest, LeaderResponse, Output, PeerMessage, Refusal, is_fresh};
use crate::limits::REQUEST_TIMEOUT;

/// Election timeouts without a leader after which a member queries its peers. Almost every election ends sooner.
pub(super) const LEADERLESS_ELECTIONS: u32 = 5;

impl Member {
    /// Handle a request that another member sent to this one as its leader.
    pub(super) fn leader_asked(&mut self, now: Instant, from: MemberId, id: u64, ask: LeaderRequest) {
        if !self.leads() {
            return self.answer_member(from, id, LeaderResponse::Refused(Refusal::NoLeader));
        }
        let (requester, operation) = (Requester::Member(from, id), Operation::Lead(ask));
        self.begin(now, Waiting { requester, operation, since: now, until: now.after(REQUEST_TIMEOUT) });
    }

    /// Execute a leader operation after proof of leadership.
    pub(super) fn lead(&mut self, now: Instant, waiting: &Waiting, ask: &LeaderRequest) {
        if !self.is_proved(now, waiting.since) {
            return self.park(now, waiting.clone());
        }
        let answer = match ask {
            LeaderRequest::KeepAlive(lease) => {
                let granted = self.store.lease_ttl(*lease);
                let kept = granted.filter(|ttl| self.leads() && self.lease_clock.renew(*lease, *ttl, now));
                LeaderResponse::Seconds(kept)
            }
            LeaderRequest::Remaining(lease) => LeaderResponse::Seconds(self.store.lease_ttl(*lease).map(|ttl| {
                let left = self.lease_clock.remaining(*lease, now).map_or(ttl, |left| left.as_secs());
                left.min(ttl)
            })),
            LeaderRequest::MoveLeader(to) => {
                if to.is_some_and(|to| !self.raft.membership().is_voter(to)) {
                    LeaderResponse::Refused(Refusal::MemberNotFound)
                } else {
                    self.feed(now, Event::Transfer { to: *to });
                    LeaderResponse::Members(self.members())
                }
            }
            LeaderRequest::Join { id, member } => match self.join(now, *id, member) {
                Some(change) => {
                    let operation = Operation::Lead(LeaderRequest::Change(change));
                    return self.begin(now, Waiting { operation, ..waiting.clone() });
                }
                None if self.members().members.contains_key(id) => LeaderResponse::Members(self.members()),
                // Not committed yet.
                None if self.raft.membership().members.contains_key(id) => return self.park(now, waiting.clone()),
                None => LeaderResponse::Refused(Refusal::NameTaken),
            },
            LeaderRequest::Members => LeaderResponse::Members(self.members()),
            LeaderRequest::Change(change) => {
                let operation = Operation::Lead(LeaderRequest::Change(change.clone()));
                return self.begin(now, Waiting { operation, ..waiting.clone() });
            }
        };
        match waiting.requester {
            Requester::Member(member, id) => self.answer_member(member, id, answer),
            Requester::Client(ticket) => {
                let answer = self.for_client(ask, answer);
                self.answer(ticket, answer);
            }
            Requester::Own => {}
        }
    }

    /// The next membership change that admits a joining member, if any. An unresponsive member with the same name or
    /// address is removed first, and the joiner retries. No other member can be alive at the joiner's address, but one
    /// with the same name may only be partitioned.
    fn join(&self, now: Instant, id: MemberId, member: &Description) -> Option<Change> {
        let members = &self.raft.membership().members;
        if members.contains_key(&id) {
            return None;
        }
        let is_there = |other: &Description| other.peer_urls.iter().any(|url| member.peer_urls.contains(url));
        let is_named = |other: &Description| !member.name.is_empty() && other.name == member.name;
        let same = members.iter().find(|(_, other)| is_there(other) || is_named(other));
        let Some((old, other)) = same else { return Some(Change::AddLearner { id, member: member.clone() }) };
        let gone_after = if is_there(other) { self.settings.in_touch() } else { self.settings.replace_after };
        let peers = self.raft.peers(now);
        let is_gone = peers.iter().any(|peer| peer.id == *old && peer.silent > gone_after);
        is_gone.then_some(Change::Remove(*old))
    }

    /// After a long time without a leader, query all peers for whether this member is still in the cluster.
    pub(super) fn look_for_leader(&mut self, now: Instant) {
        if self.raft.status().leader.is_some() || now < self.look_for_leader_at {
            return;
        }
        self.look_for_leader_at = now.after(self.settings.election * LEADERLESS_ELECTIONS);
        let (from, until) = (self.id(), now.after(REQUEST_TIMEOUT));
        let others: Vec<MemberId> = self.raft.membership().members.keys().copied().filter(|id| *id != from).collect();
        for to in others {
            let operation = Operation::Lead(LeaderRequest::Members);
            let id = self.enlist(Waiting { requester: Requester::Own, operation, since: now, until });
            self.outputs.push(Output::Send(PeerMessage::Request { from, to, id, ask: LeaderRequest::Members }));
        }
    }

    /// Handle this member's removal: stop campaigning and fail pending requests with the reason.
    fn end_removed(&mut self) {
        log::error!(
            member:% = self.id();
            "this member was removed from its cluster; to rejoin, start it with an empty directory"
        );
        self.is_removed = true;
        let waiting = std::mem::take(&mut self.waiting).into_values();
        for waiting in waiting.chain(std::mem::take(&mut self.parked)).collect::<Vec<_>>() {
            if let Requester::Client(ticket) = waiting.requester {
                // A proposed write may have been applied.
                let refusal =
                    if matches!(waiting.operation, Operation::Write(_)) { Refusal::TimedOut } else { Refusal::Removed };
                self.answer(ticket, ClientResponse::Refused(refusal));
            }
        }
    }

    /// The committed membership. An uncommitted change may be discarded, and a member that started from it would
    /// consider itself removed.
    #[must_use]
    pub fn members(&self) -> Membership {
        Membership::clone(&self.raft.applied_meta().membership)
    }

    pub(super) fn answer_member(&mut self, to: MemberId, id: u64, answer: LeaderResponse) {
        let from = self.id();
        self.outputs.push(Output::Send(PeerMessage::Response { from, to, id, answer }));
    }

    /// Handle the leader's response to a forwarded request.
    pub(super) fn leader_answered(&mut self, now: Instant, id: u64, answer: LeaderResponse) {
        let Some(waiting) = self.waiting.remove(&id) else { return };
        if let (Requester::Own, LeaderResponse::Members(members)) = (waiting.requester, &answer) {
            if !members.members.contains_key(&self.id()) {
                return self.end_removed();
            }
            self.reported_members = members.clone();
        }
        let (Requester::Client(ticket), Operation::Lead(ask)) = (waiting.requester, &waiting.operation) else { return };
        // A delayed keep-alive response proves nothing about the present.
        let late =
            matches!(ask, LeaderRequest::KeepAlive(_)) && !is_fresh(now.since(waiting.since), self.settings.election);
        if late || answer == LeaderResponse::Refused(Refusal::NoLeader) {
            return self.park(now, waiting);
        }
        let answer = self.for_client(ask, answer);
        self.answer(ticket, answer);
    }

    fn for_client(&self, ask: &LeaderRequest, answer: LeaderResponse) -> ClientResponse {
        match (ask, answer) {
            (LeaderRequest::Remaining(lease), LeaderResponse::Seconds(left)) => {
                let both = self.store.lease_ttl(*lease).zip(left);
                ClientResponse::TimeToLive(both.map(|(granted, left)| (granted, left, self.store.lease_keys(*lease))))
            }
            (_, LeaderResponse::Seconds(seconds)) => ClientResponse::KeptAlive(seconds),
            (_, LeaderResponse::Members(members)) => ClientResponse::Members(members),
            (_, LeaderResponse::Refused(refusal)) => ClientResponse::Refused(refusal),
        }
    }
}
