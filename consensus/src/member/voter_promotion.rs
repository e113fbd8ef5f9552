//! Automatic voter promotion and demotion. The leader checks periodically, and makes one change at a time.

use consensus_core::raft::{Change, MemberId, MemberRole, Membership, PeerStatus};
use stdx::Instant;
use store_client::maintenance::voters_wanted;

use super::Member;
use super::answer::{Operation, Requester, Waiting};
use super::message::LeaderRequest;
use crate::limits::REQUEST_TIMEOUT;

/// The next change towards enough responsive voters, if one is needed. A voter that is unresponsive for `replace_after`
/// counts as lost.
fn advise(
    own: MemberId,
    membership: &Membership,
    peers: &[PeerStatus],
    replace_after: std::time::Duration,
    in_touch: std::time::Duration,
) -> Option<Change> {
    let role = |id: MemberId| membership.members.get(&id).map(|member| member.role);
    let is_gone = |peer: &&PeerStatus| peer.silent > replace_after;
    let lost: Vec<MemberId> = peers
        .iter()
        .filter(is_gone)
        .filter(|peer| role(peer.id) == Some(MemberRole::Voter))
        .map(|peer| peer.id)
        .collect();
    let spare = peers
        .iter()
        .find(|peer| role(peer.id) == Some(MemberRole::Learner) && peer.silent < in_touch && peer.is_level)
        .map(|peer| peer.id);
    let voters = membership.voters().count();
    let there = voters - lost.len();
    match (spare, lost.first()) {
        (Some(spare), _) if there < voters_wanted(membership.members.len()) => Some(Change::Promote(spare)),
        // Only after its successor votes, so that there are never fewer than needed.
        (_, Some(lost)) if there >= voters_wanted(membership.members.len()) && *lost != own => {
            Some(Change::Demote(*lost))
        }
        _ => None,
    }
}

impl Member {
    pub(super) fn check_voters(&mut self, now: Instant) {
        if now < self.check_voters_at || self.raft.membership().members.len() == 1 {
            return;
        }
        self.check_voters_at = now.after(self.settings.election);
        let peers = self.raft.peers(now);
        let advice =
            advise(self.id(), self.raft.membership(), &peers, self.settings.replace_after, self.settings.in_touch());
        if let Some(change) = advice {
            log::info!(change:? = change; "changing the store's voters");
            let (operation, until) = (Operation::Lead(LeaderRequest::Change(change)), now.after(REQUEST_TIMEOUT));
            self.begin(now, Waiting { requester: Requester::Own, operation, since: now, until });
        }
    }
}

#[cfg(test)]
mod tests;
