//! Applies committed entries and handles leader changes.

use consensus_core::codec::decode_command;
use consensus_core::raft::{Entry, MemberId, Payload, RequestId};
use consensus_core::store::command::{Command, Outcome};
use stdx::Instant;

use super::Member;
use super::answer::{Operation, Requester, Waiting};
use super::lead::LEADERLESS_ELECTIONS;
use super::message::LeaderRequest;

impl Member {
    pub(super) fn apply(&mut self, now: Instant, entry: &Entry, proposal: Option<RequestId>) {
        let command = match &entry.payload {
            Payload::Command { command, .. } => command,
            Payload::Membership { .. } => {
                if let Some(id) = proposal {
                    self.proposal_applied(id, None);
                }
                return;
            }
            Payload::Blank => return,
        };
        // The checksum held and a leader of our version or older wrote it; going on without it would make
        // this member differ from the others.
        let command =
            decode_command(command).unwrap_or_else(|error| panic!("decode committed entry {}: {error}", entry.index));
        let ends = match &command {
            Command::Revoke { id } => Some(*id),
            _ => None,
        };
        let compacts = matches!(command, Command::Compact { .. });
        let outcome = self.store.apply(command);
        match &outcome {
            Outcome::Granted { id, ttl, .. } => {
                self.lease_clock.renew(*id, *ttl, now);
            }
            Outcome::Compacted { .. } => self.prunes = true,
            _ => {}
        }
        if let Some(id) = ends {
            self.lease_clock.forget(id);
        }
        if compacts {
            self.compactor.done();
        }
        if let Some(id) = proposal {
            self.proposal_applied(id, Some(outcome));
        }
    }

    pub(super) fn leader_changed(&mut self, now: Instant, term: u64, leader: Option<MemberId>) {
        self.leader_changes += u64::from(leader.is_some());
        self.leaderless_since = leader.is_none().then(|| self.leaderless_since.unwrap_or(now));
        match leader {
            Some(leader) if leader == self.id() => {
                log::info!(term; "this member leads the store");
                #[cfg(feature = "canary")]
                if self.has_bug(super::Canary::LeaseTimeKept) {
                    return;
                }
                self.lease_clock.lead(self.store.leases(), now);
            }
            Some(leader) => log::info!(term, leader:% = leader; "another member leads the store"),
            None => {
                log::info!(term; "the store has no leader");
                self.look_for_leader_at = now.after(self.settings.election * LEADERLESS_ELECTIONS);
            }
        }
        // The old leader will not respond to leader-only requests.
        let lost = |_: &u64, waiting: &mut Waiting| {
            matches!(waiting.operation, Operation::Lead(LeaderRequest::KeepAlive(_) | LeaderRequest::Remaining(_)))
                && matches!(waiting.requester, Requester::Client(_))
        };
        let lost: Vec<Waiting> = self.waiting.extract_if(.., lost).map(|(_, waiting)| waiting).collect();
        lost.into_iter().for_each(|waiting| self.park(now, waiting));
        // Retry parked requests at once.
        if leader.is_some() {
            self.retry_at = now;
        }
    }
}
