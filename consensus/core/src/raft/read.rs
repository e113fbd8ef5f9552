//! Linearizable reads without writing to the log (ReadIndex, thesis 6.4).
//!
//! All reads between two flushes share one request to the leader, and all of a leader's pending requests share one
//! round of heartbeats.

use alloc::vec::Vec;

use stdx::Instant;

use super::message::{Body, Effect, MemberId, Reason, RequestId};
use super::{Raft, Role};

/// Maximum pending reads. Further ones are rejected as busy.
const READS_MAX: usize = 16_384;

impl Raft {
    pub(super) fn read(&mut self, id: RequestId, is_urgent: bool, effects: &mut Vec<Effect>) {
        let commit = self.commit;
        match &mut self.role {
            Role::Leader(leader) if leader.reads.len() < READS_MAX => {
                let index = commit.max(leader.first_index);
                leader.ask_read(None, id, index, is_urgent);
            }
            Role::Leader(_) => effects.push(Effect::Reject { id, reason: Reason::Busy }),
            _ if self.leader.is_none() => effects.push(Effect::Reject { id, reason: Reason::NotLeader(None) }),
            _ if self.unasked.len() < READS_MAX => self.unasked.push(id),
            _ => effects.push(Effect::Reject { id, reason: Reason::Busy }),
        }
    }

    /// Send this follower's new reads to the leader as one request.
    pub(super) fn ask_reads(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let ids = core::mem::take(&mut self.unasked);
        let Some(first) = ids.first().copied() else { return };
        match self.leader {
            Some(leader) => {
                self.asked.insert(first, (now, ids));
                self.send(leader, self.hard.term, Body::ReadRequest { id: first }, effects);
            }
            None => reject(ids, None, effects),
        }
    }

    pub(super) fn read_for(&mut self, from: MemberId, id: RequestId) {
        let commit = self.commit;
        if let Role::Leader(leader) = &mut self.role
            && leader.reads.len() < READS_MAX
        {
            // An earlier leader's commits are known to be committed once this leader's first entry is.
            let index = commit.max(leader.first_index);
            leader.ask_read(Some(from), id, index, true);
        }
    }

    /// Release the reads whose round a majority has acknowledged.
    pub(super) fn settle_reads(&mut self, effects: &mut Vec<Effect>) {
        if !matches!(&self.role, Role::Leader(leader) if !leader.reads.is_empty()) {
            return;
        }
        let proved = self.proved_round();
        while let Role::Leader(leader) = &mut self.role
            && let Some(read) = leader.reads.pop_front_if(|read| read.round <= proved)
        {
            match read.from {
                None => {
                    self.ready.insert((read.index, read.id), ());
                }
                Some(from) => {
                    let body = Body::ReadReply { id: read.id, index: read.index };
                    self.send(from, self.hard.term, body, effects);
                }
            }
        }
    }

    pub(super) fn read_answered(&mut self, id: RequestId, index: u64, effects: &mut Vec<Effect>) {
        if let Some((_, ids)) = self.asked.remove(&id) {
            self.ready.extend(ids.into_iter().map(|id| ((index, id), ())));
            self.apply_committed(effects);
        }
    }

    /// Reject pending reads, because the leader that they were sent to is no longer known to lead.
    pub(super) fn drop_asked(&mut self, leader: Option<MemberId>, effects: &mut Vec<Effect>) {
        for (_, ids) in core::mem::take(&mut self.asked).into_values() {
            reject(ids, leader, effects);
        }
        reject(core::mem::take(&mut self.unasked), leader, effects);
    }

    /// Reject reads whose request or reply was lost.
    pub(super) fn expire_asked(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let (election, leader) = (self.config.election, self.leader);
        self.asked.retain(|_, (at, ids)| {
            let waits = now.since(*at) < election;
            if !waits {
                reject(core::mem::take(ids), leader, effects);
            }
            waits
        });
    }
}

fn reject(ids: Vec<RequestId>, leader: Option<MemberId>, effects: &mut Vec<Effect>) {
    effects.extend(ids.into_iter().map(|id| Effect::Reject { id, reason: Reason::NotLeader(leader) }));
}
