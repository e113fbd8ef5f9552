//! `host stop --drain`: move this host's jobs to the others before it goes down.

use std::time::Duration;

use anyhow::Result;
use api::controller as endpoints;
use cli::support::term;
use hostd::config::Config;
use rpc::Client;
use types::Code;
use types::host::{Claim, HostState};
use types::job::Lifecycle;

use super::members;

/// Timeout of the handover. Together with stopping the remaining jobs it fits `TimeoutStopSec` of `slipway-jobs.service`.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(180);

/// The handover is abandoned when no job has moved for this long: the other hosts lack capacity, or the app does not start there.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The time for which a draining host's address may still be in caches: twice the TTL, for resolvers that ask other resolvers.
const VISITORS_WAIT: Duration = api::entry::TTL.saturating_mul(2).saturating_add(Duration::from_secs(2));
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);

const POLL: Duration = Duration::from_millis(200);

/// Hand over as much as the cluster can take. The stop goes on in any case, so failures are only reported.
pub(super) fn hand_over(config: &Config) {
    if config.port.is_some()
        && let Err(error) = drain(config)
    {
        term::note(&format!("jobs were not handed over: {error:#}"));
    }
}

fn drain(config: &Config) -> Result<()> {
    let store = members::store(config);
    let host = config.host.as_str();
    if !members::has_other_open(&store, host)? {
        return Ok(());
    }
    // A controller from before this endpoint takes every drain for a final one, and would copy databases to other hosts.
    let controller = Client::service(&config.run_dir, endpoints::SERVICE).timeout(Some(CONTROLLER_TIMEOUT));
    if controller
        .call(&endpoints::NETWORK, &[], &())
        .is_err_and(|error| matches!(error.code(), Some(Code::NoSuchEndpoint | Code::NotFound)))
    {
        term::note(
            "jobs are not handed over: the controller is of an older version (`slipway restart --app controller`)",
        );
        return Ok(());
    }
    term::note("handing jobs over to other hosts");
    let _ = members::change(&store, host, |record| {
        // A host that the operator has drained stays drained.
        record.restarting |= record.state != HostState::Draining;
        record.state = HostState::Draining;
    })?;
    // Caches of DNS expire from the moment that the name servers leave this host out.
    let follows_hosts = api::entry::EntryStatus::read(&store).is_ok_and(|entry| entry.follows_hosts());
    if follows_hosts {
        cli::support::barrier::await_hosts(&store, &config.run_dir);
    }
    let began = os::clock::now();
    let handed_over = await_jobs(&store, host, began);
    if let Ok(pinned @ [_, ..]) = members::claims(&store, host, members::is_pinned).as_deref() {
        term::note(&format!(
            "these jobs have their data here, and stop until the host is back or a standby takes over: {}; \
             `slipway volume move NAME` before a stop keeps an app up",
            pinned.join(", ")
        ));
    }
    if follows_hosts {
        term::note("waiting for visitors to turn to the other hosts");
        os::clock::pause(began.after(VISITORS_WAIT).since(os::clock::now()));
    }
    handed_over
}

fn await_jobs(store: &store_client::StoreClient, host: &str, began: stdx::Instant) -> Result<()> {
    // One-off jobs do not move, and a shutdown does not wait for them.
    let moves = |claim: &Claim| members::is_movable(claim) && claim.spec.lifecycle != Lifecycle::Batch;
    let mut moved_at = began;
    let mut fewest = usize::MAX;
    loop {
        let left = members::claims(store, host, moves)?;
        let now = os::clock::now();
        if left.is_empty() {
            term::note(&format!("jobs handed over in {}", term::duration(now.since(began))));
            return Ok(());
        }
        if left.len() < fewest {
            fewest = left.len();
            moved_at = now;
        }
        let is_late = now.since(began) >= HANDOVER_TIMEOUT || now.since(moved_at) >= STALL_TIMEOUT;
        // All hosts may be shutting down together.
        if is_late || !members::has_other_open(store, host)? {
            term::note(&format!("no other host took these jobs: {}", left.join(", ")));
            return Ok(());
        }
        os::clock::pause(POLL);
    }
}
