//! Periodic maintenance: lease expiry, history compaction and timeouts.

use std::collections::VecDeque;
use std::time::Duration;

use consensus_core::codec::encode_command;
use consensus_core::raft::Event;
use consensus_core::store::Store;
use consensus_core::store::command::Command;
use stdx::{Instant, Machine};

use super::answer::{Operation, Requester, Waiting};
use super::message::{Output, PeerMessage};
use super::{Member, Settings};
use crate::limits::{EXPIRE_BATCH_MAX, PRUNE_BATCH, REQUEST_TIMEOUT};
use crate::wal::Space;

/// How many samples of the revision cover the age of history.
const SAMPLES: u32 = 10;

/// Interval between checks for free space while the disk is full.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Decides when to compact the history.
#[derive(Debug)]
pub(super) struct Compactor {
    every: Duration,
    changes_max: u64,
    bytes_max: u64,
    next: Instant,
    samples: VecDeque<u64>,
    proposed: bool,
}

impl Compactor {
    pub(super) fn new(settings: &Settings, now: Instant) -> Compactor {
        let every = settings.history_age / SAMPLES;
        Compactor {
            every,
            changes_max: settings.history_changes_max,
            bytes_max: settings.history_bytes_max,
            next: now.after(every),
            samples: VecDeque::new(),
            proposed: false,
        }
    }

    /// An idle store with no history to compact needs no timer.
    pub(super) fn deadline(&self, store: &Store) -> Option<Instant> {
        let status = store.status();
        let settled = status.revision <= status.compacted.max(1);
        (!settled).then_some(self.next)
    }

    /// The last proposal was applied or failed.
    pub(super) fn done(&mut self) {
        self.proposed = false;
    }

    /// The revision to compact to, if it is time.
    fn wanted(&mut self, now: Instant, store: &Store) -> Option<u64> {
        let status = store.status();
        let mut wanted = None;
        if now >= self.next {
            self.next = now.after(self.every);
            self.proposed = false;
            self.samples.push_back(status.revision);
            if self.samples.len() > SAMPLES as usize {
                wanted = self.samples.pop_front();
            }
        }
        if status.history > self.changes_max {
            wanted = wanted.max(store.revision_keeping(self.changes_max / 2));
        }
        wanted = wanted.max(store.revision_within(self.bytes_max));
        wanted.filter(|revision| *revision > status.compacted && !std::mem::replace(&mut self.proposed, true))
    }
}

impl Member {
    /// Run timers and periodic work. Call this at or after [`Member::deadline`], and after each batch.
    pub fn maintain(&mut self, now: Instant) {
        if self.is_removed {
            return;
        }
        let late = self.planned.take().map_or(Duration::ZERO, |at| now.since(at));
        if late > self.settings.election {
            log::warn!(seconds = late.as_secs_f32(); "the store stalled, because of its disk, a busy machine or a signal");
            if self.leads() {
                // Nobody could keep a lease alive meanwhile.
                self.lease_clock.extend(self.store.leases(), now);
            }
        }
        if self.raft.deadline().is_some_and(|at| at <= now) {
            self.feed(now, Event::Tick);
        }
        self.retry(now);
        self.give_up(now);
        self.look_for_leader(now);
        if self.leads() {
            for id in self.lease_clock.take_due(now, EXPIRE_BATCH_MAX) {
                log::debug!(lease = id; "lease expired");
                self.propose_own(now, &Command::Revoke { id }, Operation::Expiry(id));
            }
            if let Some(revision) = self.compactor.wanted(now, &self.store) {
                log::debug!(revision; "compacting history");
                self.propose_own(now, &Command::Compact { revision }, Operation::Compaction);
            }
            self.check_voters(now);
        }
        // Others may have space.
        if self.starved && self.leads() && !self.raft.status().transferring {
            self.feed(now, Event::Transfer { to: None });
        }
        self.short.retain(|_, said| now.since(*said) < SPACE_CHECK_INTERVAL * 3);
        self.short_since = self.most_are_short().then(|| self.short_since.unwrap_or(self.wal.written_bytes()));
        if self.wal.space() == Space::Reserve && now >= self.check_space_at {
            self.check_space_at = now.after(SPACE_CHECK_INTERVAL);
            if !self.wal.refill_reserve() {
                self.report_disk_full();
            }
        }
        self.planned = self.deadline(now);
    }

    /// Notify peers that this disk is full. This member must replicate their clients' writes, so those must stop before
    /// its reserve runs out.
    fn report_disk_full(&mut self) {
        let from = self.id();
        let others = self.raft.membership().members.keys().filter(|id| **id != from);
        let messages: Vec<Output> = others.map(|to| Output::Send(PeerMessage::Short { from, to: *to })).collect();
        self.outputs.extend(messages);
    }

    /// Whether so many voters have full disks that the others are no majority.
    pub(super) fn most_are_short(&self) -> bool {
        if self.short.is_empty() {
            return false;
        }
        let voters = self.raft.membership().voters();
        let (short, all) =
            voters.fold((0, 0), |(short, all), id| (short + usize::from(self.short.contains_key(&id)), all + 1));
        all > 1 && all - short <= all / 2
    }

    fn propose_own(&mut self, now: Instant, command: &Command, operation: Operation) {
        let command = encode_command(command).into();
        let until = now.after(REQUEST_TIMEOUT);
        let id = self.enlist(Waiting { requester: Requester::Own, operation, since: now, until });
        self.feed(now, Event::Propose { id, command });
    }

    /// Send newly applied changes to watchers, then free compacted history.
    pub fn notify_watchers(&mut self) {
        let heading = self.heading();
        let outputs = &mut self.outputs;
        self.watchers.advance(&self.store, &mut |to, reply| outputs.push(Output::Watch { to, heading, reply }));
        // Prune only after watchers have the events, and not while a snapshot is reading the compacted versions.
        if self.prunes && !self.snapshots.is_running() {
            self.prunes = self.store.prune(PRUNE_BATCH);
        }
    }
}
