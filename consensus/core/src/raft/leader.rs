//! The leader's side: appending, replicating and committing entries.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use stdx::Instant;

use super::membership::Membership;
use super::message::{Body, Effect, Entry, MemberId, Message, Payload, RequestId, SnapshotMeta};
use super::progress::{Pace, Progress};
use super::quorum::reached;
use super::{Config, Raft, Role, learner_heartbeat};

/// A read that waits for proof that this member still leads.
#[derive(Debug)]
pub(super) struct PendingRead {
    /// The follower that sent the request, or `None` for a local client.
    pub(super) from: Option<MemberId>,
    pub(super) id: RequestId,
    /// The index that must be applied before the read.
    pub(super) index: u64,
    /// The heartbeat round that proves it.
    pub(super) round: u64,
    /// Whether it starts a round, instead of waiting for the next heartbeat.
    is_urgent: bool,
}

/// A leadership transfer in progress.
#[derive(Debug)]
pub(super) struct Transfer {
    to: MemberId,
    give_up_at: Instant,
    told: bool,
}

#[derive(Debug)]
pub(super) struct Leader {
    /// The first entry of this leadership; once committed, all before it are known to be.
    pub(super) first_index: u64,
    progress: BTreeMap<MemberId, Progress>,
    heartbeat: Duration,
    heartbeat_due: Instant,
    check_due: Instant,
    /// A member that is unresponsive for longer than this gets a snapshot when it returns.
    silence_max: Duration,
    /// The commit index at the last two quorum checks. A member with everything committed one election timeout ago is
    /// not far behind, whatever the write rate.
    level: (u64, u64),
    round: u64,
    /// When learners that have everything get their next heartbeat.
    learners_due: Instant,
    /// The last index and the commit index when every peer had been sent all that it can take.
    sent: Option<(u64, u64)>,
    pub(super) reads: VecDeque<PendingRead>,
    pub(super) transfer: Option<Transfer>,
    /// Bytes of entries that are not committed yet.
    pub(super) waiting_bytes: usize,
}

impl Leader {
    pub(super) fn new(first_index: u64, now: Instant, config: &Config) -> Leader {
        Leader {
            first_index,
            progress: BTreeMap::new(),
            heartbeat: config.heartbeat,
            heartbeat_due: now.after(config.heartbeat),
            check_due: now.after(config.election),
            silence_max: config.election * 10,
            level: (first_index, first_index),
            round: 0,
            learners_due: now,
            sent: None,
            reads: VecDeque::new(),
            transfer: None,
            waiting_bytes: 0,
        }
    }

    /// A leader without peers has nothing to wait for.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.progress.is_empty() {
            return None;
        }
        let give_up = self.transfer.as_ref().map(|transfer| transfer.give_up_at);
        give_up.into_iter().chain([self.heartbeat_due, self.check_due]).min()
    }

    pub(super) fn sync_members(&mut self, members: &Membership, own: MemberId, next: u64, now: Instant) {
        self.progress.retain(|id, _| members.members.contains_key(id));
        for id in members.members.keys().filter(|id| **id != own) {
            self.progress.entry(*id).or_insert_with(|| Progress::new(next, now));
        }
    }

    /// The last entry that no responsive member still needs. Unresponsive members are ignored.
    pub(super) fn needed(&self) -> u64 {
        let since = self.check_due;
        let in_touch = self.progress.values().filter(|progress| since.since(progress.heard_at) < self.silence_max);
        let holds = |progress: &Progress| match progress.pace {
            // The log must continue from the end of the snapshot being sent.
            Pace::Snapshot { pin, .. } => pin,
            _ => progress.durable,
        };
        in_touch.map(holds).min().unwrap_or(u64::MAX)
    }

    /// The time since each member's last response.
    pub(super) fn silences(&self, now: Instant) -> impl Iterator<Item = (MemberId, Duration)> + '_ {
        self.progress.iter().map(move |(id, progress)| (*id, now.since(progress.heard_at)))
    }

    /// Whether `id` has responded to this leader within `time`.
    pub(super) fn is_heard(&self, id: MemberId, now: Instant, time: Duration) -> bool {
        self.progress.get(&id).is_some_and(|progress| progress.durable > 0 && now.since(progress.heard_at) < time)
    }

    /// Whether `id` has caught up so far that it could vote.
    pub(super) fn is_level(&self, id: MemberId) -> bool {
        self.progress.get(&id).is_some_and(|progress| progress.durable >= self.level.0)
    }

    /// How many entries `id` lacks on its disk.
    pub(super) fn lag(&self, id: MemberId, last_index: u64) -> u64 {
        let durable = self.progress.get(&id).map(|progress| progress.durable).filter(|durable| *durable > 0);
        // The lag of a member that has acknowledged nothing is unknown.
        durable.map_or(u64::MAX, |durable| last_index - durable)
    }

    pub(super) fn ask_read(&mut self, from: Option<MemberId>, id: RequestId, index: u64, is_urgent: bool) {
        self.reads.push_back(PendingRead { from, id, index, round: self.round + 1, is_urgent });
    }

    /// Whether a round should start for the reads that wait: only once the previous one is acknowledged, so that
    /// reads share rounds. A lost round is followed by the next heartbeat, and a leader without peers sends none.
    pub(super) fn wants_round(&self) -> bool {
        self.reads.front().is_some_and(|read| read.round > self.round)
            && (self.progress.is_empty() || self.reads.iter().rev().any(|read| read.is_urgent))
    }
}

/// The last multiple of `heartbeat` up to a time. Other timers of the process end at those too, which saves wakeups.
fn on_beat(at: Instant, heartbeat: Duration) -> Instant {
    let step = u64::try_from(heartbeat.as_nanos()).unwrap_or(u64::MAX).max(1);
    Instant::from_nanos(at.nanos() - at.nanos() % step)
}

impl Raft {
    /// Append one entry. The next flush sends it before it is written, so that all members' disks work in parallel.
    pub(super) fn append_own(&mut self, now: Instant, payload: Payload, effects: &mut Vec<Effect>) {
        let entry = Entry { term: self.hard.term, index: self.log.last_index() + 1, payload };
        let size = entry.payload.size();
        let changes_members = matches!(entry.payload, Payload::Membership { .. });
        self.log.push(entry.clone());
        let Role::Leader(leader) = &mut self.role else { return };
        leader.waiting_bytes += size;
        if changes_members {
            leader.sync_members(self.log.membership(), self.config.id, entry.index, now);
        }
        effects.push(Effect::Append(alloc::vec![entry]));
    }

    /// Send each peer its next entries, or else the new commit index.
    pub(super) fn send_all(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let now_at = Some((self.log.last_index(), self.commit));
        let Role::Leader(leader) = &mut self.role else { return };
        if core::mem::replace(&mut leader.sent, now_at) == now_at {
            return;
        }
        let peers: Vec<MemberId> = leader.progress.keys().copied().collect();
        for to in peers {
            self.send_entries(now, to, effects);
            self.send_commit(to, effects);
        }
    }

    /// Send the commit index promptly, because followers need it to respond to their clients and watchers.
    fn send_commit(&mut self, to: MemberId, effects: &mut Vec<Effect>) {
        let (commit, term, from) = (self.commit, self.hard.term, self.config.id);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&to) else { return };
        let prev_index = progress.next - 1;
        if progress.pace != Pace::Stream || progress.told >= commit.min(prev_index) {
            return;
        }
        let Some(prev_term) = self.log.term(prev_index) else { return };
        progress.told = commit;
        let body = Body::Append { prev_index, prev_term, commit, round: leader.round, entries: Vec::new() };
        effects.push(Effect::Send(Message { from, to, term, body }));
    }

    /// Send `to` as many entries as flow control allows.
    fn send_entries(&mut self, now: Instant, to: MemberId, effects: &mut Vec<Effect>) {
        let (messages_max, bytes_max) = (self.config.inflight_messages_max, self.config.inflight_bytes_max);
        while let Role::Leader(leader) = &mut self.role {
            let Some(progress) = leader.progress.get_mut(&to) else { return };
            let next = progress.next;
            if !progress.has_capacity(messages_max, bytes_max) || next > self.log.last_index() {
                return;
            }
            let Some(prev_term) = self.log.term(next - 1) else {
                progress.pace = Pace::Snapshot { index: 0, offset: 0, asked_at: now, pin: self.log.base_index() };
                effects.push(Effect::ReadSnapshot { to, offset: 0, index_min: self.log.base_index() });
                return;
            };
            let entries = self.log.slice(next, self.config.append_bytes_max);
            match &mut progress.pace {
                Pace::Probe { waiting } => *waiting = true,
                _ => {
                    let bytes = entries.iter().map(|entry| entry.payload.size()).sum();
                    progress.note_sent(next + entries.len() as u64 - 1, bytes);
                }
            }
            let (commit, round) = (self.commit, leader.round);
            progress.told = commit;
            let body = Body::Append { prev_index: next - 1, prev_term, commit, round, entries };
            self.send(to, self.hard.term, body, effects);
        }
    }

    /// Start a round for the pending reads, with only as many voters as a majority needs: those that answered the latest round
    /// first. If one of them has failed, the next heartbeat proves the reads, and others are chosen from then on.
    pub(super) fn start_read_round(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let (from, term, commit, membership) = (self.config.id, self.hard.term, self.commit, self.log.membership());
        let Role::Leader(leader) = &mut self.role else { return };
        let needed = membership.voters().count() / 2;
        let streaming =
            leader.progress.iter_mut().filter(|(id, peer)| membership.is_voter(**id) && peer.pace == Pace::Stream);
        let mut peers =
            Vec::from_iter(streaming.filter_map(|(id, peer)| Some((*id, self.log.term(peer.next - 1)?, peer))));
        if peers.len() < needed || !membership.is_voter(from) {
            return self.start_round(now, effects);
        }
        peers.sort_unstable_by_key(|(id, _, peer)| (Reverse(peer.round), peer.round_at, *id));
        leader.round += 1;
        for (to, prev_term, peer) in peers.into_iter().take(needed) {
            peer.told = commit;
            let body =
                Body::Append { prev_index: peer.next - 1, prev_term, commit, round: leader.round, entries: Vec::new() };
            effects.push(Effect::Send(Message { from, to, term, body }));
        }
    }

    /// Send a heartbeat with a new round number, which the replies echo. A learner that has everything proves nothing with its
    /// reply, and gets only enough of them to keep its leader.
    pub(super) fn start_round(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let term = self.hard.term;
        let Role::Leader(leader) = &mut self.role else { return };
        leader.round += 1;
        leader.heartbeat_due = on_beat(now.after(leader.heartbeat), leader.heartbeat);
        let is_for_all = now >= leader.learners_due;
        if is_for_all {
            leader.learners_due =
                now.after(learner_heartbeat(self.config.election).saturating_sub(leader.heartbeat / 2));
        }
        for (to, progress) in &mut leader.progress {
            let has_all = progress.durable == self.log.last_index() && progress.told == self.commit;
            if !is_for_all && has_all && !self.log.membership().is_voter(*to) {
                continue;
            }
            // Where the logs agree is shown by the entry before the next one; a gap shows itself as a mismatch.
            let prev_index = progress.next - 1;
            let prev_term = self.log.term(prev_index);
            if prev_term.is_none() && !matches!(progress.pace, Pace::Snapshot { .. }) {
                // Compacted away while the member was silent.
                progress.pace = Pace::Snapshot { index: 0, offset: 0, asked_at: now, pin: self.log.base_index() };
                effects.push(Effect::ReadSnapshot { to: *to, offset: 0, index_min: self.log.base_index() });
            }
            let (prev_index, prev_term) = match (progress.pace, prev_term) {
                (Pace::Probe { .. } | Pace::Stream, Some(prev_term)) => (prev_index, prev_term),
                _ => (0, 0),
            };
            if let Pace::Probe { waiting } = &mut progress.pace {
                *waiting = true;
            }
            if let Pace::Snapshot { offset, asked_at, .. } = &mut progress.pace
                && now.since(*asked_at) >= self.config.election
            {
                *asked_at = now;
                effects.push(Effect::ReadSnapshot { to: *to, offset: *offset, index_min: self.log.base_index() });
            }
            progress.told = self.commit;
            let body =
                Body::Append { prev_index, prev_term, commit: self.commit, round: leader.round, entries: Vec::new() };
            effects.push(Effect::Send(Message { from: self.config.id, to: *to, term, body }));
        }
    }

    /// The last round that a majority has acknowledged.
    pub(super) fn proved_round(&self) -> u64 {
        let Role::Leader(leader) = &self.role else { return 0 };
        #[cfg(feature = "canary")]
        if self.has_bug(super::Canary::ReadUnproved) {
            return u64::MAX;
        }
        let own = self.config.id;
        reached(self.log.membership(), |id| {
            if id == own { leader.round } else { leader.progress.get(&id).map_or(0, |progress| progress.round) }
        })
    }

    /// Commit the entries that a majority has on disk, and apply them.
    pub(super) fn advance_commit(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Role::Leader(leader) = &self.role else { return };
        let own = self.config.id;
        let durable = |id: MemberId| {
            if id == own { self.log.persisted() } else { leader.progress.get(&id).map_or(0, |p| p.durable) }
        };
        let index = reached(self.log.membership(), durable);
        let mut own_term = self.log.term(index) == Some(self.hard.term);
        #[cfg(feature = "canary")]
        {
            own_term = own_term || self.has_bug(super::Canary::CommitOlderTerm);
        }
        // Only entries of the current term are committed by counting (paper 5.4.2).
        own_term &= index > self.commit;
        if own_term {
            let freed: usize = (self.commit + 1..=index).filter_map(|at| Some(self.log.get(at)?.payload.size())).sum();
            self.commit = index;
            if let Role::Leader(leader) = &mut self.role {
                leader.waiting_bytes = leader.waiting_bytes.saturating_sub(freed);
            }
            self.apply_committed(effects);
            if self.log.membership_index() <= self.commit && !self.log.membership().is_voter(own) {
                // The entry that removes this member is committed, so it steps down (thesis 4.2.2).
                self.start_round(now, effects);
                self.follow(now, self.hard.term, None, effects);
            }
        }
    }

    /// Record a reply from `from`. The caller handles its content.
    fn answered(&mut self, now: Instant, from: MemberId, round: u64) -> Option<&mut Progress> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let current = leader.round;
        let progress = leader.progress.get_mut(&from)?;
        progress.heard_at = now;
        if progress.pace != Pace::Stream || progress.durable < self.log.last_index() {
            leader.sent = None;
        }
        if round.min(current) > progress.round {
            (progress.round, progress.round_at) = (round.min(current), now);
        }
        Some(progress)
    }

    pub(super) fn append_reply(
        &mut self,
        now: Instant,
        from: MemberId,
        matched: u64,
        durable: u64,
        round: u64,
        effects: &mut Vec<Effect>,
    ) {
        let last = self.log.last_index();
        let base = self.log.base_index();
        let Some(progress) = self.answered(now, from, round) else { return };
        if matched > last || durable > matched {
            log::debug!(from:% = from, matched, durable; "impossible acknowledgement ignored");
            return;
        }
        progress.durable = progress.durable.max(durable);
        progress.note_matched(matched);
        progress.next = progress.next.max(matched + 1);
        match progress.pace {
            Pace::Probe { .. } if matched + 1 >= progress.next => progress.pace = Pace::Stream,
            // A stale reply. Only the reply to the probe, or the next heartbeat, makes progress; otherwise each
            // duplicate would trigger another message, and duplicates would multiply.
            Pace::Probe { .. } => {}
            Pace::Snapshot { .. } if matched >= base && matched > 0 => progress.probe_from(matched + 1),
            Pace::Snapshot { .. } | Pace::Stream => {}
        }
        self.settle(now, effects);
    }

    pub(super) fn append_mismatch(
        &mut self,
        now: Instant,
        from: MemberId,
        prev_index: u64,
        hint: (u64, u64),
        round: u64,
        effects: &mut Vec<Effect>,
    ) {
        let (hint_index, hint_term) = hint;
        let mut agree = hint_index.min(self.log.last_index());
        while agree > self.log.base_index() && self.log.term(agree).is_some_and(|term| term > hint_term) {
            agree -= 1;
        }
        let Some(progress) = self.answered(now, from, round) else { return };
        let stale = match progress.pace {
            Pace::Probe { .. } => prev_index + 1 != progress.next,
            Pace::Stream => prev_index <= progress.durable,
            Pace::Snapshot { .. } => true,
        };
        if !stale {
            progress.probe_from((agree + 1).min(prev_index.max(1)));
        }
        self.settle(now, effects);
    }

    fn settle(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.advance_commit(now, effects);
        self.settle_reads(effects);
        self.apply_committed(effects);
        self.notify_successor(effects);
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one event")]
    pub(super) fn send_snapshot(
        &mut self,
        now: Instant,
        to: MemberId,
        meta: SnapshotMeta,
        offset: u64,
        bytes: Arc<[u8]>,
        last: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&to) else { return };
        let Pace::Snapshot { index, offset: wanted, asked_at, pin } = &mut progress.pace else { return };
        // A snapshot that ends before the log begins would have to be followed by another.
        if *wanted != offset || (offset == 0 && meta.index < self.log.base_index()) {
            return;
        }
        *asked_at = now;
        if offset == 0 {
            *index = meta.index;
            *pin = meta.index;
        } else if *index != meta.index {
            // A newer snapshot replaced the one being sent. Their chunks cannot be mixed.
            *wanted = 0;
            effects.push(Effect::ReadSnapshot { to, offset: 0, index_min: self.log.base_index() });
            return;
        }
        self.send(to, self.hard.term, Body::Snapshot { meta, offset, bytes, last }, effects);
    }

    pub(super) fn snapshot_reply(
        &mut self,
        now: Instant,
        from: MemberId,
        index: u64,
        (got, offset): (u64, u64),
        installed: bool,
        effects: &mut Vec<Effect>,
    ) {
        if index > self.log.last_index() {
            return;
        }
        let Some(progress) = self.answered(now, from, 0) else { return };
        let Pace::Snapshot { index: sent, offset: wanted, asked_at, .. } = &mut progress.pace else { return };
        if installed {
            progress.durable = progress.durable.max(index);
            progress.probe_from(index + 1);
            self.settle(now, effects);
        } else if *sent == index && *wanted == got && got != offset {
            *wanted = offset;
            *asked_at = now;
            effects.push(Effect::ReadSnapshot { to: from, offset, index_min: self.log.base_index() });
        }
    }

    /// Start a leadership transfer. Proposals are rejected until it completes or times out.
    pub(super) fn hand_over(&mut self, now: Instant, to: Option<MemberId>, effects: &mut Vec<Effect>) {
        let (own, election) = (self.config.id, self.config.election);
        let membership = Arc::clone(self.log.membership());
        let Role::Leader(leader) = &mut self.role else { return };
        let furthest = || {
            let voters = leader.progress.iter().filter(|(id, _)| membership.is_voter(**id));
            let voters = voters.filter(|(id, _)| leader.is_heard(**id, now, election));
            voters.max_by_key(|(_, progress)| progress.durable).map(|(id, _)| *id)
        };
        let Some(to) = to.or_else(furthest).filter(|to| *to != own && membership.is_voter(*to)) else { return };
        leader.transfer = Some(Transfer { to, give_up_at: now.after(election), told: false });
        self.notify_successor(effects);
    }

    /// Make the successor campaign once its log is complete.
    fn notify_successor(&mut self, effects: &mut Vec<Effect>) {
        let last = self.log.last_index();
        let (own, term) = (self.config.id, self.hard.term);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = leader.transfer.as_mut().filter(|transfer| !transfer.told) else { return };
        if leader.progress.get(&transfer.to).is_some_and(|progress| progress.durable == last) {
            transfer.told = true;
            effects.push(Effect::Send(Message { from: own, to: transfer.to, term, body: Body::TransferNow }));
        }
    }

    pub(super) fn tick_leader(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let election = self.config.election;
        let own = self.config.id;
        let membership = Arc::clone(self.log.membership());
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.transfer.as_ref().is_some_and(|transfer| now >= transfer.give_up_at) {
            leader.transfer = None;
        }
        if now >= leader.check_due {
            leader.check_due = on_beat(now.after(election), leader.heartbeat);
            leader.level = (leader.level.1, self.commit.max(leader.first_index));
            // The latest time by which a majority, including this member, had responded.
            let heard = reached(&membership, |id| {
                if id == own { now } else { leader.progress.get(&id).map_or(Instant::START, |p| p.heard_at) }
            });
            if now.since(heard) > election {
                log::debug!(term = self.hard.term; "no response from a majority, stepping down");
                self.follow(now, self.hard.term, None, effects);
                return;
            }
        }
        if now >= leader.heartbeat_due {
            self.start_round(now, effects);
        }
    }
}
