//! Client requests and their responses.

use std::sync::Arc;

use consensus_core::codec::encode_command;
use consensus_core::raft::{Event, MemberId, Reason, RequestId};
use consensus_core::store::check;
use consensus_core::store::command::{Command, Failure, Outcome, RangeQuery, Txn};
use consensus_core::store::lease::LeaseId;
use stdx::Instant;

use super::Member;
use super::message::{
    ClientRequest, ClientResponse, Freshness, LeaderRequest, MemberStatus, Output, PeerMessage, Refusal,
    ResponseHeader, Ticket, is_fresh,
};
use crate::limits::{REQUEST_BYTES_MAX, REQUEST_TIMEOUT, RETRY};

/// A pending request.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) requester: Requester,
    pub(super) operation: Operation,
    /// When the latest attempt started.
    pub(super) since: Instant,
    /// The request's deadline.
    pub(super) until: Instant,
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    /// A client of this member.
    Client(Ticket),
    /// A follower, with its own id for the request.
    Member(MemberId, u64),
    /// This leader itself.
    Own,
}

/// The operation that a request waits for.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    /// A command to be applied.
    Write(Arc<[u8]>),
    Range(RangeQuery),
    ReadTxn(Txn),
    Leases,
    TimeToLive(LeaseId),
    /// A leader operation, which runs after proof of leadership or is forwarded to the leader.
    Lead(LeaderRequest),
    /// A lease expiry.
    Expiry(LeaseId),
    /// A history compaction.
    Compaction,
}

impl Member {
    /// The current response header.
    #[must_use]
    pub fn heading(&self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            revision: self.store.revision(),
            term: self.raft.status().term,
        }
    }

    /// Whether this member considers itself the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.raft.status().leader == Some(self.id())
    }

    pub(super) fn answer(&mut self, to: Ticket, answer: ClientResponse) {
        let heading = self.heading();
        self.outputs.push(Output::Response { to, heading, answer });
    }

    /// Handle a client request.
    pub fn ask(&mut self, now: Instant, to: Ticket, ask: ClientRequest) {
        let operation = match ask {
            ClientRequest::Write(_)
            | ClientRequest::ReadTxn(_)
            | ClientRequest::KeepAlive(_)
            | ClientRequest::TimeToLive(_)
            | ClientRequest::Leases
            | ClientRequest::Lead(_)
                if self.is_removed =>
            {
                return self.answer(to, ClientResponse::Refused(Refusal::Removed));
            }
            ClientRequest::Write(command) => match self.check_write(&command) {
                Ok(bytes) => Operation::Write(bytes),
                Err(refusal) => return self.answer(to, ClientResponse::Refused(refusal)),
            },
            ClientRequest::Range(query, freshness) => match check::check_query(&query) {
                Err(failure) => return self.answer(to, ClientResponse::Refused(failure.into())),
                Ok(()) if freshness == Freshness::Local => return self.answer_range(&query, to),
                Ok(()) if self.is_removed => return self.answer(to, ClientResponse::Refused(Refusal::Removed)),
                Ok(()) => Operation::Range(query),
            },
            ClientRequest::ReadTxn(txn) => match check::check_txn(&txn) {
                Err(failure) => return self.answer(to, ClientResponse::Refused(failure.into())),
                Ok(()) => Operation::ReadTxn(txn),
            },
            ClientRequest::KeepAlive(id) => Operation::Lead(LeaderRequest::KeepAlive(id)),
            ClientRequest::TimeToLive(id) => Operation::TimeToLive(id),
            ClientRequest::Leases => Operation::Leases,
            ClientRequest::Lead(ask) => Operation::Lead(ask),
            ClientRequest::Status => {
                let status = Box::new(self.status(now));
                return self.answer(to, ClientResponse::Status(status));
            }
            ClientRequest::Members => {
                let members = self.members();
                return self.answer(to, ClientResponse::Members(members));
            }
            ClientRequest::Watch { id, spec, from } => {
                #[cfg(feature = "canary")]
                let from = from + u64::from(from > 0 && self.has_bug(super::Canary::WatchSkips));
                if let Some(reply) = self.watchers.poll(&self.store, id, &spec, from) {
                    let heading = self.heading();
                    self.outputs.push(Output::Watch { to: vec![id], heading, reply });
                }
                return;
            }
        };
        self.begin(
            now,
            Waiting { requester: Requester::Client(to), operation, since: now, until: now.after(REQUEST_TIMEOUT) },
        );
    }

    /// Remove a watcher.
    pub fn unwatch(&mut self, id: u64) {
        self.watchers.cancel(id);
    }

    /// Validate and encode a command for proposal.
    fn check_write(&mut self, command: &Command) -> Result<Arc<[u8]>, Refusal> {
        check::check(command)?;
        let bytes = encode_command(command);
        if bytes.len() > REQUEST_BYTES_MAX {
            return Err(Failure::TooLarge.into());
        }
        self.check_space(command, bytes.len())?;
        Ok(Arc::from(bytes))
    }

    /// Start or retry an operation. Each attempt has its own request id, so that a response to an earlier attempt is
    /// not mistaken for this one's.
    pub(super) fn begin(&mut self, now: Instant, waiting: Waiting) {
        let waiting = Waiting { since: now, ..waiting };
        let (leads, leader, from) = (self.leads(), self.raft.status().leader, self.id());
        #[cfg(feature = "canary")]
        if let (Operation::Lead(ask @ LeaderRequest::KeepAlive(_)), true) = (&waiting.operation, leads)
            && self.has_bug(super::Canary::KeepAliveUnproved)
        {
            return self.lead(now, &waiting, &ask.clone());
        }
        let id = self.next_request + 1;
        let event = match (&waiting.operation, leader) {
            (Operation::Write(command), _) => Event::Propose { id, command: Arc::clone(command) },
            (Operation::Lead(LeaderRequest::Change(change)), _) if leads => {
                // For an operator's change, only voters that responded after the request count, and the change is
                // retried until they have. The leader's own changes react only to long-lasting conditions.
                let asked = match waiting.requester {
                    Requester::Own => self.settings.election,
                    _ => REQUEST_TIMEOUT.saturating_sub(waiting.until.since(now)).min(self.settings.election),
                };
                Event::ProposeMembership { id, change: change.clone(), silence_max: asked }
            }
            (Operation::Lead(ask), Some(to)) if !leads => {
                let ask = ask.clone();
                self.outputs.push(Output::Send(PeerMessage::Request { from, to, id, ask }));
                self.enlist(waiting);
                return;
            }
            (Operation::Lead(_), None) => return self.park(now, waiting),
            // Every host renews leases all the time. Only one that is about to expire is worth a round of its own.
            (Operation::Lead(LeaderRequest::KeepAlive(lease)), _)
                if self.lease_clock.remaining(*lease, now).is_some_and(|left| left > self.settings.election) =>
            {
                Event::ReadLater { id }
            }
            _ => Event::Read { id },
        };
        self.enlist(waiting);
        self.feed(now, event);
    }

    /// Register a pending request and return its id.
    pub(super) fn enlist(&mut self, waiting: Waiting) -> RequestId {
        self.next_request += 1;
        // Almost always the last position, but a retried request keeps its original deadline.
        let place = self.give_up.partition_point(|(at, _)| *at <= waiting.until);
        self.give_up.insert(place, (waiting.until, self.next_request));
        self.waiting.insert(self.next_request, waiting);
        self.next_request
    }

    /// Park a request that was certainly not executed, until there is a leader.
    pub(super) fn park(&mut self, now: Instant, waiting: Waiting) {
        if self.parked.is_empty() {
            self.retry_at = now.after(RETRY);
        }
        self.parked.push(waiting);
    }

    /// Retry parked requests if a leader is known.
    pub(super) fn retry(&mut self, now: Instant) {
        if self.parked.is_empty() || now < self.retry_at {
            return;
        }
        self.retry_at = now.after(RETRY);
        let led = self.raft.status().leader.is_some();
        let is_quorum_lost = self.leaderless_since.is_some_and(|since| now.since(since) >= REQUEST_TIMEOUT);
        for waiting in std::mem::take(&mut self.parked) {
            // The short wait paces clients that retry at once.
            if now >= waiting.until || (is_quorum_lost && now.since(waiting.since) >= self.settings.election) {
                let changes = matches!(waiting.operation, Operation::Lead(LeaderRequest::Change(_)));
                self.refuse(now, &waiting, if changes && led { Refusal::TooFew } else { Refusal::NoLeader });
            } else if led {
                self.begin(now, waiting);
            } else {
                self.parked.push(waiting);
            }
        }
    }

    /// Fail the requests that have timed out.
    pub(super) fn give_up(&mut self, now: Instant) {
        while let Some((at, id)) = self.give_up.front().copied() {
            // Most have been answered long before.
            if at > now && self.waiting.contains_key(&id) {
                return;
            }
            self.give_up.pop_front();
            if let Some(waiting) = self.waiting.remove(&id) {
                self.feed(now, Event::Forget { id });
                self.refuse(now, &waiting, Refusal::TimedOut);
            }
        }
    }

    pub(super) fn rejected(&mut self, now: Instant, id: RequestId, reason: Reason) {
        let Some(waiting) = self.waiting.remove(&id) else { return };
        match reason {
            Reason::Unknown => {
                #[cfg(feature = "canary")]
                if self.has_bug(super::Canary::RetryUnknown) {
                    return self.park(now, waiting);
                }
                self.refuse(now, &waiting, Refusal::TimedOut);
            }
            Reason::Busy => self.refuse(now, &waiting, Refusal::Busy),
            Reason::BadChange => self.refuse(now, &waiting, Refusal::BadChange),
            // Nothing was executed, so a retry is safe.
            Reason::NotLeader(_) | Reason::Transferring | Reason::ChangePending | Reason::Replaced | Reason::TooFew => {
                if matches!(waiting.requester, Requester::Own) {
                    self.refuse(now, &waiting, Refusal::NoLeader);
                } else {
                    self.park(now, waiting);
                }
            }
        }
    }

    fn refuse(&mut self, now: Instant, waiting: &Waiting, refusal: Refusal) {
        match waiting.requester {
            Requester::Client(ticket) => self.answer(ticket, ClientResponse::Refused(refusal)),
            Requester::Member(member, id) => self.answer_member(member, id, super::LeaderResponse::Refused(refusal)),
            Requester::Own => match waiting.operation {
                Operation::Expiry(lease) => self.lease_clock.retry(lease, now.after(self.settings.election)),
                _ => self.compactor.done(),
            },
        }
    }

    /// A read may see the state as it is now.
    pub(super) fn read_ready(&mut self, now: Instant, id: RequestId) {
        let Some(waiting) = self.waiting.remove(&id) else { return };
        let answer = match &waiting.operation {
            Operation::Range(query) => {
                self.store.range(query).map_or_else(|e| ClientResponse::Refused(e.into()), ClientResponse::Range)
            }
            Operation::ReadTxn(txn) => {
                self.store.read_txn(txn).map_or_else(|e| ClientResponse::Refused(e.into()), ClientResponse::Txn)
            }
            Operation::Leases => ClientResponse::Leases(self.store.leases().map(|(id, _)| id).collect()),
            Operation::TimeToLive(lease) => {
                // Only the leader knows the remaining time.
                let ask = LeaderRequest::Remaining(*lease);
                let next = Waiting { operation: Operation::Lead(ask.clone()), ..waiting.clone() };
                return if self.leads() { self.lead(now, &next, &ask) } else { self.begin(now, next) };
            }
            Operation::Lead(ask) => return self.lead(now, &waiting, &ask.clone()),
            Operation::Write(_) | Operation::Expiry(_) | Operation::Compaction => return,
        };
        if let Requester::Client(ticket) = waiting.requester {
            self.answer(ticket, answer);
        }
    }

    /// Whether a proof of leadership requested at `since` is still valid. A member that was paused finds stale replies
    /// when it resumes.
    pub(super) fn is_proved(&self, now: Instant, since: Instant) -> bool {
        #[cfg(feature = "canary")]
        if self.has_bug(super::Canary::KeepAliveUnproved) {
            return true;
        }
        is_fresh(now.since(since), self.settings.election) && !self.raft.status().transferring
    }

    #[cfg(feature = "canary")]
    pub(super) fn has_bug(&self, canary: super::Canary) -> bool {
        self.settings.canary == Some(canary)
    }

    /// A proposal of this member was applied.
    pub(super) fn proposal_applied(&mut self, id: RequestId, outcome: Option<Outcome>) {
        let Some(waiting) = self.waiting.remove(&id) else { return };
        match (waiting.requester, outcome) {
            (Requester::Client(ticket), Some(Outcome::Failed(failure))) => {
                self.answer(ticket, ClientResponse::Refused(failure.into()));
            }
            (Requester::Client(ticket), Some(outcome)) => self.answer(ticket, ClientResponse::Outcome(outcome)),
            (Requester::Client(ticket), None) => {
                let members = self.members();
                self.answer(ticket, ClientResponse::Members(members));
            }
            (Requester::Member(member, id), _) => {
                let members = self.members();
                self.answer_member(member, id, super::LeaderResponse::Members(members));
            }
            (Requester::Own, _) => {}
        }
    }

    fn answer_range(&mut self, query: &RangeQuery, to: Ticket) {
        let answer = self.store.range(query).map_or_else(|e| ClientResponse::Refused(e.into()), ClientResponse::Range);
        self.answer(to, answer);
    }

    fn status(&self, now: Instant) -> MemberStatus {
        MemberStatus {
            raft: self.raft.status(),
            peers: self.raft.peers(now),
            store: self.store.status(),
            disk_bytes: self.wal.bytes() + self.snapshots.file_bytes(),
            full: self.full(),
            is_removed: self.is_removed,
            is_learner: !self.raft.membership().is_voter(self.id()),
            watchers: self.watchers.len(),
            leader_changes: self.leader_changes,
            snapshot_index: self.snapshots.index(),
        }
    }
}
