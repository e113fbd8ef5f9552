//! A model of Postgres: a log with timelines, partly flushed and less of it replayed, and commits that wait.

use std::collections::BTreeMap;

use host_types::datastore::{Lsn, MemberId, Position};
use pg_appliance_core::{Commits, Follower, Health};
use stdx::Instant;

/// So large that a few records make a member fall behind.
const RECORD_BYTES: u64 = 1 << 20;

pub(crate) fn lsn(records: usize) -> Lsn {
    Lsn(records as u64 * RECORD_BYTES)
}

/// The content of a disk. A record is a timeline and a write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) epoch: u64,
    pub(crate) log: Vec<(u32, u64)>,
    pub(crate) flushed: usize,
    pub(crate) replayed: usize,
    pub(crate) is_standby: bool,
}

impl Disk {
    pub(crate) fn timeline(&self, records: usize) -> u32 {
        self.log[..records].last().map_or(1, |(timeline, _)| *timeline)
    }

    pub(crate) fn cut(&mut self, records: usize) {
        self.log.truncate(records);
        (self.flushed, self.replayed) = (self.log.len(), self.log.len());
    }

    /// Records that two logs share. As Postgres it goes by timelines, and cannot tell two of one number apart.
    pub(crate) fn shared(&self, other: &Disk) -> usize {
        let both = self.log.len().min(other.flushed);
        (0..both).rfind(|at| self.log[*at].0 == other.log[*at].0).map_or(0, |at| at + 1)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Mode {
    #[default]
    Down,
    Primary(Commits),
    Standby(Option<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct Postgres {
    pub(crate) disk: Option<Disk>,
    pub(crate) mode: Mode,
    pub(crate) streams: Option<u32>,
    pub(crate) followers: BTreeMap<MemberId, (Follower, Instant)>,
    /// Commits whose clients wait, each with the end of its record.
    pub(crate) waiting: Vec<(Lsn, u64)>,
    pub(crate) is_rewinding: bool,
    pub(crate) is_full: bool,
    /// No standby is connected to it before this.
    pub(crate) closed_until: Instant,
}

impl Postgres {
    /// The number of unflushed records that have reached the disk anyway.
    pub(crate) fn crash(&mut self, lucky: usize) {
        if let Some(disk) = &mut self.disk {
            disk.cut(disk.flushed + lucky);
        }
        (self.mode, self.streams, self.followers, self.waiting) = Default::default();
    }

    /// The commits that it acknowledges now.
    pub(crate) fn release(&mut self, now: Instant) -> Vec<u64> {
        let confirmed = match &self.mode {
            Mode::Primary(Commits::Alone) => lsn(self.disk.as_ref().unwrap().flushed),
            Mode::Primary(Commits::Confirmed(sync)) => {
                self.followers.get(sync).filter(|(_, at)| *at == now).map_or(Lsn::ZERO, |(one, _)| one.flushed)
            }
            _ => Lsn::ZERO,
        };
        self.waiting.extract_if(.., |(end, _)| *end <= confirmed).map(|(_, write)| write).collect()
    }

    pub(crate) fn health(&self, now: Instant) -> Health {
        let mut health =
            Health { epoch: self.disk.as_ref().map(|disk| disk.epoch), full: self.is_full, ..Health::default() };
        let Some(disk) = self.disk.as_ref().filter(|_| self.mode != Mode::Down) else { return health };
        let end = if disk.is_standby { disk.replayed } else { disk.flushed };
        health.position = Some(Position { epoch: disk.epoch, timeline: disk.timeline(end), lsn: lsn(end) });
        health.streams = self.streams;
        if !disk.is_standby {
            let fork = |timeline| (timeline, lsn(disk.log.partition_point(|(of, _)| *of <= timeline)));
            health.forks = (1..disk.timeline(end)).map(fork).collect();
            let heard = self.followers.iter().filter(|(_, (_, at))| now.since(*at).as_secs() < 2);
            health.followers = heard.map(|(id, (one, _))| (*id, *one)).collect();
        }
        health
    }
}
