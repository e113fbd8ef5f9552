//! On a replicated primary: one thread for each other member, which checks that it has the primary's writes on disk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use os::signal::Shutdown;
use types::datastore::{Lsn, MemberId, View};

use super::REPLICATION_PORT;
use super::client::{Client, Connection, field, is_busy, number};
use super::gate::Gate;
use crate::error::{Result, Tried as _};
use crate::limits::{FOLLOWER_SILENCE_MAX, HEALTH_CHECK_INTERVAL, HURRY_EVERY, PEER_TIMEOUT};
use crate::peers;
use crate::site::Site;

/// Stops a thread when it is dropped.
#[derive(Debug)]
struct Running(Shutdown);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.ask();
    }
}

/// The running checks, by member and address.
#[derive(Debug, Default)]
pub(super) struct Followers(BTreeMap<(MemberId, String), Running>);

impl Followers {
    /// Start and stop threads to match the view. A member without a lease is still checked while it is the sync, because
    /// it may have lost only the store.
    pub(super) fn follow(&mut self, site: &Site, view: &View, gate: &Arc<Gate>) -> Result<()> {
        let sync = view.state.as_ref().and_then(|state| state.sync);
        self.0.retain(|(id, address), _| match view.members.get(&id.seat) {
            Some(member) => (member.report.id, &member.address) == (*id, address),
            None => sync == Some(*id),
        });
        for member in view.members.values().filter(|member| member.report.id.seat != site.member.seat) {
            if let Entry::Vacant(entry) = self.0.entry((member.report.id, member.address.clone())) {
                let shutdown = Shutdown::new();
                let check = Check {
                    client: Client::new(site, super::SOCKET),
                    follower: entry.key().clone(),
                    gate: Arc::clone(gate),
                };
                entry.insert(Running(shutdown.clone()));
                os::thread::spawn("follower", move || check.run(&shutdown)).tried("start a thread")?;
            }
        }
        Ok(())
    }
}

/// The primary's replication state at one time.
#[derive(Debug, Default)]
struct Sample {
    history: String,
    offset: u64,
    /// The number of full synchronizations that it has served.
    full_syncs: u64,
}

impl Sample {
    fn of(info: &str) -> Sample {
        let history = field(info, "master_replid").to_owned();
        Sample { history, offset: number(info, "master_repl_offset"), full_syncs: number(info, "sync_full") }
    }

    fn is_followed_by(&self, info: &str) -> bool {
        let expected = [("role", "slave"), ("master_link_status", "up"), ("master_replid", &self.history)];
        expected.iter().all(|(name, value)| field(info, name) == *value)
    }
}

/// Whether a replica's log is complete. After a full synchronization its disk has the old data until a rewrite has finished.
fn has_written_log(info: &str) -> bool {
    let expected = [
        ("aof_enabled", "1"),
        ("aof_rewrite_in_progress", "0"),
        ("aof_rewrite_scheduled", "0"),
        ("aof_last_bgrewrite_status", "ok"),
    ];
    expected.iter().all(|(name, value)| field(info, name) == *value)
}

struct Check {
    client: Client,
    follower: (MemberId, String),
    gate: Arc<Gate>,
}

impl Check {
    fn run(&self, shutdown: &Shutdown) {
        while !shutdown.asked() {
            // A member that is not running is reported by its absence among the followers.
            let _ = self.repeat(shutdown);
            shutdown.wait_for(HEALTH_CHECK_INTERVAL / 2);
        }
    }

    /// Check until a connection fails.
    fn repeat(&self, shutdown: &Shutdown) -> Result<()> {
        let (id, address) = &self.follower;
        let mut theirs =
            Connection::new(peers::connect(address, REPLICATION_PORT), &self.client.password, PEER_TIMEOUT)?;
        let mut own = self.client.connect()?;
        let mut sample = Sample::default();
        // The count of full synchronizations at which its log was last seen complete.
        let mut written_at = None;
        loop {
            let began = os::clock::now();
            match own.call("INFO replication stats") {
                Ok(info) => sample = Sample::of(&info),
                // A long script runs, and no other command does. Clients must be able to log in and kill it.
                Err(error) if is_busy(&error) => {}
                Err(error) => return Err(error),
            }
            while os::clock::now().since(began) < FOLLOWER_SILENCE_MAX {
                let info = theirs.call("INFO replication persistence")?;
                if !sample.is_followed_by(&info) {
                    break;
                }
                if has_written_log(&info) {
                    written_at = Some(sample.full_syncs);
                }
                // Redis sends a reply only after it has synced the commands before it.
                if written_at == Some(sample.full_syncs) && number(&info, "slave_repl_offset") >= sample.offset {
                    self.gate.change(|window| window.confirm(*id, began, Lsn(sample.offset)));
                    break;
                }
                os::clock::pause(HURRY_EVERY);
            }
            if shutdown.wait_for(HEALTH_CHECK_INTERVAL.saturating_sub(os::clock::now().since(began))) {
                return Ok(());
            }
        }
    }
}
