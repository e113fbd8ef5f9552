//! A replicated primary: its wait for the sync, and its view of its followers.

use std::thread::JoinHandle;

use pg_appliance_core::{Commits, Follower, Health};
use stdx::{Instant, IntoTree as _};
use types::datastore::{Lsn, Position, Status, View};

use super::gtid::Gtid;
use super::link::Downlinks;
use super::memory_tables::Conversions;
use super::server::write_role;
use super::{Server, events, keyless, logs, standby};
use crate::error::{Result, Tried as _};
use crate::limits::COPY_START_WAIT;
use crate::site::Site;

/// The state of a primary that has a binary log.
#[derive(Debug)]
pub(super) struct Primary {
    generation: u32,
    /// The mode that the server has; `None` before the first.
    commits: Option<Commits>,
    /// Since when commits wait for a member that is still being copied.
    blocked_since: Option<Instant>,
    /// The thread that last wrote the list of disabled events.
    listing: Option<JoinHandle<Result<()>>>,
    conversions: Conversions,
}

impl Primary {
    /// Turn a server that was just started, or was a standby, into a read-only primary.
    pub(super) fn start(site: &Site, server: &mut Server, generation: u32) -> Result<Primary> {
        standby::drain(site, server)?;
        keyless::drop_all(site, server)?;
        write_role(&site.database(), "primary")?;
        let was_standby = server.query(&format!("select @@global.server_id <> {generation}"))?.first() == "1";
        server.query(&format!("set global server_id = {generation}, slave_parallel_threads = 0"))?;
        if was_standby {
            // A session keeps the server id that it began with.
            let sessions =
                server.query("select id from information_schema.processlist where user regexp '^u[0-9]+$'")?;
            for id in sessions.rows.concat() {
                // It may have ended by itself.
                let _ = server.query(&format!("kill connection {id}"));
            }
        }
        events::adopt(server)?;
        Ok(Primary {
            generation,
            commits: None,
            blocked_since: None,
            listing: None,
            conversions: Conversions::default(),
        })
    }

    /// After this returns, commits are acknowledged only as `commits` allows.
    pub(super) fn set(&mut self, server: &mut Server, links: &Downlinks, commits: Commits) -> Result<()> {
        links.set_sync(if let Commits::Confirmed(sync) = commits { Some(sync) } else { None });
        let waits = commits != Commits::Alone;
        if self.commits.is_none_or(|old| (old != Commits::Alone) != waits) {
            server.query(&format!("set global rpl_semi_sync_master_enabled = {}", u8::from(waits)))?;
            links.close();
        }
        self.commits = Some(commits);
        Ok(())
    }

    /// Whether a shutdown could acknowledge a commit that the sync lacks.
    pub(super) fn waits(&self) -> bool {
        self.commits != Some(Commits::Alone)
    }

    /// Whether commits have long been waiting without a follower while a member is copied. That copy waits for them in turn.
    pub(super) fn blocks_copy(&self) -> bool {
        self.blocked_since.is_some_and(|since| os::clock::now().since(since) >= COPY_START_WAIT)
    }

    pub(super) fn health(
        &mut self,
        site: &Site,
        server: &mut Server,
        links: &Downlinks,
        view: &View,
    ) -> Result<Health> {
        // In this order: the file then has no transaction after the position, and the state has all that the followers report.
        let progress = links.progress();
        let dir = site.database();
        let file = logs::files(&dir, logs::BINARY).tried("list the binary logs")?.pop().unwrap_or_default();
        let length = dir.join(&file).metadata().map_or(0, |found| found.len());
        let state = server.query("select @@gtid_binlog_state")?.first().to_owned();
        let lsn = Lsn(Gtid::latest(&state).sequence);
        let followers =
            progress.into_iter().filter(|(_, progress)| progress.flushed.is_in(&state)).map(|(id, progress)| {
                (id, Follower { flushed: Lsn(progress.flushed.sequence), replayed: Lsn(progress.replayed.sequence) })
            });
        let followers = followers.into_map();
        // A sync confirms only the transactions that it receives in that role and on one connection.
        for (id, _) in followers.iter().filter(|(_, follower)| follower.flushed >= lsn && self.waits()) {
            links.confirm(*id, &file, length);
        }
        let is_copied = view.members.values().any(|member| member.report.status == Status::Building);
        let waiting = "show global status like 'Rpl_semi_sync_master_wait_sessions'";
        let is_blocked = followers.is_empty()
            && is_copied
            && server.query(waiting)?.rows.concat().last().is_some_and(|count| count != "0");
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or_else(os::clock::now));
        Ok(Health {
            position: Some(Position { epoch: 0, timeline: self.generation, lsn }),
            followers,
            ..Health::default()
        })
    }

    /// Prepare what a standby needs in order to take over.
    pub(super) fn tend(&mut self, site: &Site, server: &mut Server, view: &View) -> Result<()> {
        // Also before there is a sync, since the first copy would have none of a MEMORY table's rows.
        let has_copies = view.wanted.seats.len() > 1;
        if has_copies && matches!(self.commits, Some(Commits::Confirmed(_) | Commits::Alone)) {
            self.conversions.tend(site)?;
        }
        self.list_events(site, server)
    }

    /// Bring the list of disabled events up to date, on a thread that may wait for the sync.
    fn list_events(&mut self, site: &Site, server: &mut Server) -> Result<()> {
        if let Some(ended) = self.listing.take_if(|thread| thread.is_finished()) {
            ended.join().expect("a panic aborts")?;
        }
        if self.listing.is_none()
            && matches!(self.commits, Some(Commits::Confirmed(_)))
            && !events::is_list_current(server)?
        {
            let socket = super::socket(site);
            self.listing =
                Some(os::thread::spawn("events", move || events::write_list(&socket)).tried("start a thread")?);
        }
        Ok(())
    }
}
