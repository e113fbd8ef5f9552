//! Health checks of a running server.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use pg_appliance_core::backlog::Backlog;
use pg_appliance_core::{Follower, Health};
use stdx::Instant;
use stdx::IntoTree as _;
use types::datastore::{Lsn, MemberId, Position};

use super::server::Server;
use crate::error::{Error, Result, Tried as _, refused};
use crate::limits::{FOLLOWER_SILENCE_MAX, TEND_EVERY};

/// Maximum timeline fork points to report. A copy on an older timeline is recreated.
const FORKS_MAX: usize = 32;

/// The results of earlier health checks.
#[derive(Debug, Default)]
pub(super) struct Watch {
    knock_at: Option<Instant>,
    receiver: String,
    backlog: Backlog,
    /// Each follower's last reply, by its own clock, and when that was first seen by ours.
    answers: BTreeMap<MemberId, (String, Instant)>,
}

/// The timeline of a server, and for a primary how far its log is flushed.
pub(super) fn position(server: &mut Server) -> Result<(u32, Lsn)> {
    let [_, timeline, lsn, _] = server.row("IDENTIFY_SYSTEM")?;
    timeline.parse().ok().zip(lsn.parse().ok()).ok_or_else(|| refused("Postgres", "it reported no log position"))
}

/// Where the history of a timeline has left each earlier one.
pub(super) fn forks(server: &Server, timeline: u32) -> Result<BTreeMap<u32, Lsn>> {
    let path = server.dir.join(format!("pg_wal/{timeline:08X}.history"));
    let text = if timeline == 1 { String::new() } else { std::fs::read_to_string(path).tried("read the history")? };
    let fork =
        |mut words: std::str::SplitWhitespace<'_>| Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?));
    Ok(text.lines().map(str::split_whitespace).filter_map(fork).into_map())
}

/// The time at which a primary's timeline began, in Unix seconds; 0 for the first.
pub(super) fn promoted_s(server: &mut Server) -> Result<u64> {
    let (timeline, _) = position(server)?;
    if timeline == 1 {
        return Ok(0);
    }
    let history = server.dir.join(format!("pg_wal/{timeline:08X}.history")).metadata().tried("read the history")?;
    Ok(history.mtime().try_into().unwrap_or(0))
}

impl Watch {
    pub(super) fn look(&mut self, server: &mut Server) -> Result<Health> {
        let now = os::clock::now();
        server.check()?;
        if self.knock_at.is_none_or(|at| now >= at) {
            self.knock_at = Some(now.after(TEND_EVERY));
            // Sessions keep working when the postmaster hangs, so test a new connection. A rejection shows that it does
            // not hang.
            if let Err(error @ Error::Io { .. }) = server.connect() {
                return Err(error);
            }
        }
        // A standby that waits for the rest of a record has applied all that it can.
        let [is_standby, replayed, receiver, receives, is_idle] = server.row(
            "select pg_is_in_recovery(), pg_last_wal_replay_lsn(), pid, case status when 'streaming' then received_tli end, \
             exists (select from pg_stat_get_activity(null) where backend_type = 'startup' \
             and wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')) \
             from pg_stat_get_wal_receiver()",
        )?;
        // Queried second, because a position on a new timeline paired with the old timeline would look diverged.
        let (timeline, flushed) = position(server)?;
        let at = |lsn| Some(Position { epoch: 0, timeline, lsn });
        if is_standby == "t" {
            // A standby that is refused the log it requests briefly reports that it is streaming.
            let lasts = std::mem::replace(&mut self.receiver, receiver) == self.receiver;
            let streams = receives.parse().ok().filter(|_| lasts);
            let replayed = replayed.parse().unwrap_or_default();
            let received = if is_idle == "t" { replayed } else { flushed };
            let backlog = self.backlog.observe(now, received, replayed, Duration::ZERO);
            return Ok(Health { position: at(replayed), streams, backlog, ..Health::default() });
        }
        let forks = forks(server, timeline)?.into_iter().rev().take(FORKS_MAX).into_map();
        Ok(Health { position: at(flushed), forks, followers: self.followers(server, now)?, ..Health::default() })
    }

    fn followers(&mut self, server: &mut Server, now: Instant) -> Result<BTreeMap<MemberId, Follower>> {
        let found = server.query("select application_name, flush_lsn, replay_lsn, reply_time from pg_stat_replication where state in ('catchup', 'streaming') and usename = 'replicator'")?;
        let mut before = std::mem::take(&mut self.answers);
        let follower = |row: Vec<String>| {
            let [name, flushed, replayed, answer] = <[String; 4]>::try_from(row).ok()?;
            let id = MemberId::parse(&name)?;
            let heard = before.remove(&id).filter(|(last, _)| *last == answer).map_or(now, |(_, at)| at);
            self.answers.insert(id, (answer, heard));
            (now.since(heard) < FOLLOWER_SILENCE_MAX)
                .then_some((id, Follower { flushed: flushed.parse().ok()?, replayed: replayed.parse().ok()? }))
        };
        Ok(found.rows.into_iter().filter_map(follower).into_map())
    }
}
