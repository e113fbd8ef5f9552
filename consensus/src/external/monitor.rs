//! Checks the members of an external etcd, and compacts its history.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use http1::Method;
use os::signal::Shutdown;
use rpc::client::{Body, Client};
use stdx::Instant;
use store_client::maintenance;

use super::members::{Members, SILENCES_MAX};

/// The interval between checks of a member that is in use or failing, and their timeout. Leases of three seconds must outlast a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The other members are checked at every so many of those intervals.
const SPARE_EVERY: u32 = 10;

/// The retention of revisions, the same as in the built-in store.
const HISTORY_AGE: Duration = Duration::from_secs(600);

/// The interval between compactions.
const HISTORY_STEP: Duration = Duration::from_secs(60);

/// A member's metrics are about 200 kB.
const METRICS_BYTES_MAX: u64 = 8 << 20;

/// Start one thread for each member, so that a silent one does not delay the checks of the others.
pub(super) fn start(members: &Arc<Members>, compacts: bool, shutdown: &Shutdown) -> io::Result<()> {
    for member in 0..members.remotes.len() {
        let (members, shutdown) = (Arc::clone(members), shutdown.clone());
        os::thread::spawn("store-health", move || follow(&members, member, &shutdown))?;
    }
    let (members, shutdown) = (Arc::clone(members), shutdown.clone());
    os::thread::spawn("store-history", move || maintain(&members, compacts, &shutdown)).map(drop)
}

fn follow(members: &Members, member: usize, shutdown: &Shutdown) {
    let remote = &members.remotes[member];
    let client = Client::remote(remote).timeout(Some(CHECK_INTERVAL));
    let (mut silences, mut skipped) = (0, SPARE_EVERY);
    while !shutdown.wait_for(CHECK_INTERVAL) {
        let is_spare = members.state().failing.is_empty() && !members.is_connected(member);
        if is_spare && skipped < SPARE_EVERY {
            skipped += 1;
            continue;
        }
        skipped = 0;
        // A status costs etcd no round of its quorum, as `/health` does.
        let status = maintenance::status(&client);
        // A member that refuses only its status still serves keys.
        let serves = status.as_ref().is_err_and(super::check::is_forbidden);
        let is_silent = status.as_ref().is_err_and(|error| error.code().is_none());
        silences = if is_silent { silences + 1 } else { 0 };
        let reason = match status {
            Ok(status) if status.leader.0 == 0 => Some("it has no leader".to_owned()),
            Ok(_) => None,
            Err(error) => Some(super::check::cause(&error)),
        };
        let mut state = members.state();
        if is_silent {
            state.silences.insert(member, silences);
        } else {
            state.silences.remove(&member);
        }
        let Some(reason) = reason else {
            if state.failing.remove(&member).is_some() {
                log::info!(address:% = remote.addresses(); "a member of etcd is healthy again");
            }
            continue;
        };
        if state.failing.insert(member, reason.clone()).is_none() {
            log::warn!(address:% = remote.addresses(), reason:%; "a member of etcd is failing");
        }
        drop(state);
        if !serves {
            members.leave(member);
        }
        if silences >= SILENCES_MAX {
            members.disconnect(member);
        }
    }
    members.disconnect(member);
}

/// Read the quota, which a restart of a member can change, and discard old revisions: etcd keeps all of them by default.
fn maintain(members: &Members, compacts: bool, shutdown: &Shutdown) {
    let mut known: VecDeque<(Instant, u64)> = VecDeque::new();
    let mut wait = CHECK_INTERVAL;
    while !shutdown.wait_for(wait) {
        let current = members.state().current;
        let client = Client::remote(&members.remotes[current]).timeout(Some(HISTORY_STEP / 6));
        let Ok(status) = maintenance::status(&client) else { continue };
        wait = HISTORY_STEP;
        if let Some(quota_bytes) = quota_bytes(&client) {
            members.state().quota_bytes = quota_bytes;
        }
        let now = os::clock::now();
        known.push_back((now, status.header.revision.0.cast_unsigned()));
        while let Some((_, revision)) = known.pop_front_if(|(at, _)| now.since(*at) >= HISTORY_AGE) {
            // Another host may have compacted already.
            if compacts && let Err(error) = maintenance::compact(&client, revision) {
                let level = if super::check::is_forbidden(&error) { log::Level::Warn } else { log::Level::Debug };
                log::log!(level, revision, error:% = error; "compaction of etcd failed");
            }
        }
    }
}

/// The quota of a member. Before etcd 3.6, only its metrics have it.
pub(super) fn quota_bytes(client: &Client) -> Option<u64> {
    let mut text = String::new();
    let response = client.request(&Method::Get, "/metrics", &[], Body::None).ok()?;
    response.take(METRICS_BYTES_MAX).read_to_string(&mut text).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "))?;
    // Prometheus writes 2.147483648e+09. A negative quota is none.
    format!("{:.0}", value.trim().parse::<f64>().ok()?).parse().ok()
}
