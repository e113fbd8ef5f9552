//! This host's part in standby volumes. It follows their records, and runs a `sender` for each of its own volumes that has one.
//!
//! Invariant: a copy is committed only while every job of its volumes is under a lease (`leases`), so a copy that exists may be
//! promoted once that lease has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use host_api::cell::{PRESENCE, VOLUMES};
use host_api::standbys::{SNAPSHOTS_RECEIVE, STANDBYS, Standby, StandbyReport};
use host_types::{ApiError, AppId, VolumeName};
use stdx::IntoTree as _;
use volumes::transfer::Wire;

use crate::agent::Agent;
use crate::serve::volumes::must_be_free;

mod leases;
mod sender;

pub(crate) use sender::{Demand, Sender};

/// Interval between comparisons of this host with the records, and the same while there is no standby and nothing is left of one.
const RECONCILE_EVERY: Duration = Duration::from_secs(1);
const UNUSED_EVERY: Duration = Duration::from_secs(30);

/// Interval between attempts to send snapshots to a volume's new host.
const RETURN_EVERY: Duration = Duration::from_secs(5);

/// The time for which a stopping host waits for the last copies of its volumes.
const LAST_COPY_WAIT: Duration = Duration::from_secs(20);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The standbys of this host's volumes.
#[derive(Debug, Default)]
pub(crate) struct Standbys {
    /// By the standby's id.
    senders: Mutex<BTreeMap<String, Arc<Sender>>>,
    /// The volumes whose lease is to be renewed.
    leased: Mutex<BTreeSet<VolumeName>>,
}

impl Standbys {
    pub(crate) fn sender(&self, id: &str) -> Option<Arc<Sender>> {
        lock(&self.senders).get(id).cloned()
    }

    pub(crate) fn senders(&self) -> Vec<Arc<Sender>> {
        lock(&self.senders).values().cloned().collect()
    }

    pub(crate) fn lag_ms(&self) -> BTreeMap<AppId, BTreeMap<String, u64>> {
        let mut all: BTreeMap<AppId, BTreeMap<String, u64>> = BTreeMap::new();
        for sender in self.senders() {
            all.entry(sender.record.app.clone())
                .or_default()
                .insert(sender.record.name().to_owned(), millis(sender.lag()));
        }
        all
    }

    /// Copy the volumes once more after their jobs have stopped, so that a promotion during a reboot loses nothing.
    pub(crate) fn finish(&self, progress: &mut dyn FnMut(&str)) {
        let until = os::clock::now().after(LAST_COPY_WAIT);
        let tickets = Vec::from_iter(self.senders().into_iter().map(|sender| (sender.demand(Demand::Last), sender)));
        for (ticket, sender) in tickets {
            let outcome = sender.wait(ticket, &mut |_| os::clock::now() < until);
            let state = outcome.map_or_else(
                |error| format!("lacks the last writes: {}", error.message),
                |()| "is complete".to_owned(),
            );
            progress(&format!("the standby of volume {} {state}", sender.record.name()));
        }
    }
}

/// The reports for the host's status.
pub(crate) fn reports(agent: &Agent) -> Vec<StandbyReport> {
    let copies = agent.shared.tools.volumes.standby_copies().into_iter().filter_map(|(id, state)| {
        let (epoch, time) = state?;
        Some(StandbyReport {
            id,
            epoch,
            lag_ms: Some(millis(os::clock::wall().since(time))),
            ..StandbyReport::default()
        })
    });
    agent.shared.standbys.senders().iter().map(|sender| sender.report()).chain(copies).collect()
}

/// Start the threads, which run until the shutdown.
pub(crate) fn start(agent: &Agent) -> io::Result<()> {
    let options = &agent.shared.options;
    let (sender, inbox) = sync_channel(16);
    let mut watch = STANDBYS.watch(&options.store, &[], &options.shutdown).acknowledged("standbys").with_pending();
    os::thread::spawn("watch-standbys", move || watch.try_for_each(|event| sender.send(event).map_err(drop)))?;
    let agent = agent.clone();
    let body = move || {
        let mut rows = None;
        let mut helpers: [Option<std::thread::JoinHandle<()>>; 2] = [None, None];
        let mut logged = None;
        let mut is_unused = false;
        while !agent.shared.options.shutdown.asked() {
            // Held for one pass. A volume that cannot be given back yet must not hold up every later change.
            let mut pending = store_client::Pending::default();
            match inbox.recv_timeout(os::clock::until_turn(if is_unused { UNUSED_EVERY } else { RECONCILE_EVERY })) {
                Ok(first) => {
                    for (event, its_pending) in std::iter::once(first).chain(inbox.try_iter()) {
                        event.apply(rows.get_or_insert_default());
                        pending.merge(its_pending);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            let Some(rows) = &rows else { continue };
            let records = Vec::from_iter(rows.values().map(|row| &row.value));
            let leased = lease_volumes(&agent, &records);
            let needed = [!lock(&agent.shared.standbys.leased).is_empty(), has_leftovers(&agent, &records)];
            for ((helper, is_needed), run) in helpers.iter_mut().zip(needed).zip([leases::run as fn(&Agent), clean_up])
            {
                if is_needed && helper.as_ref().is_none_or(std::thread::JoinHandle::is_finished) {
                    let agent = agent.clone();
                    *helper = os::thread::spawn("standbys", move || run(&agent)).ok();
                }
            }
            let error = leased.and(run_senders(&agent, &records)).err();
            if let Some(error) = error.as_ref().filter(|_| error != logged) {
                log::warn!(error:% = error; "standbys not reconciled; retrying");
            }
            is_unused = records.is_empty() && error.is_none() && needed == [false; 2];
            logged = error;
        }
        agent.shared.standbys.senders().iter().for_each(|sender| sender.end());
    };
    os::thread::spawn("standbys", body).map(drop)
}

/// Put the volumes that have a standby under the lease, and release or give back those that no longer do.
fn lease_volumes(agent: &Agent, records: &[&Standby]) -> Result<(), ApiError> {
    let tools = &agent.shared.tools;
    let host = &agent.shared.options.host;
    let marked = tools.volumes.leased();
    // A restored standby has no copy that could be promoted until it gets its first host.
    let has_begun = |record: &Standby| record.to.is_some() || record.volumes.iter().any(|one| marked.contains(one));
    let own = records.iter().filter(|record| record.from == *host && has_begun(record));
    let own = own.flat_map(|record| &record.volumes).cloned().into_set();
    // A volume keeps its lease until the store has shown where it is.
    *lock(&agent.shared.standbys.leased) = own.iter().chain(&marked).cloned().into_set();
    let mut outcome = own.iter().try_for_each(|volume| tools.volumes.require_lease(volume));
    for volume in marked.iter().filter(|volume| !own.contains(*volume)) {
        let release = || {
            match VOLUMES.get(&tools.store, &[volume.as_str()])?.map(|row| row.value).filter(|home| home.host != *host)
            {
                // It has moved, and the copy that it has left is being removed.
                Some(home) if home.stale_copies.contains(host) => {}
                Some(_) => {
                    must_be_free(agent, volume)?;
                    tools.volumes.give_back(volume, &|| must_be_free(agent, volume))?;
                }
                None => {}
            }
            lock(&agent.shared.standbys.leased).remove(volume);
            tools.volumes.release_lease(&tools.leases, volume)
        };
        outcome = outcome.and(release());
    }
    outcome
}

/// Start and end senders. One is replaced when its target's daemon is, because its connection may never fail.
fn run_senders(agent: &Agent, records: &[&Standby]) -> Result<(), ApiError> {
    let own =
        Vec::from_iter(records.iter().filter(|record| record.from == agent.shared.options.host && record.to.is_some()));
    let present = if own.is_empty() { Vec::new() } else { PRESENCE.list(&agent.shared.tools.store, &[])?.0 };
    let target_of = |record: &Standby| {
        let presence = &present.iter().find(|row| Some(&row.value.host) == record.to.as_ref())?.value;
        Some(sender::Target { run: presence.run, has_comparisons: presence.has_comparisons })
    };
    let mut senders = lock(&agent.shared.standbys.senders);
    senders.retain(|id, sender| {
        let record = own.iter().find(|record| (&record.id, record.epoch) == (id, sender.record.epoch));
        record.map_or_else(|| sender.end(), |record| sender.update(record, target_of(record)));
        record.is_some()
    });
    for record in own {
        if !senders.contains_key(&record.id) {
            senders.insert(record.id.clone(), Sender::start(agent, record, target_of(record))?);
        }
    }
    Ok(())
}

/// The ids of the copies on this host that no record places here.
fn unplaced_copies(agent: &Agent, records: &[&Standby]) -> Vec<String> {
    let is_placed = |id: &String| {
        records.iter().any(|record| record.id == *id && record.to.as_ref() == Some(&agent.shared.options.host))
    };
    agent.shared.tools.volumes.standby_copies().into_iter().map(|(id, _)| id).filter(|id| !is_placed(id)).collect()
}

fn has_leftovers(agent: &Agent, records: &[&Standby]) -> bool {
    !agent.shared.tools.volumes.returned().is_empty() || !unplaced_copies(agent, records).is_empty()
}

/// Remove the copies that are not needed, and send the snapshots that belong to other hosts.
fn clean_up(agent: &Agent) {
    let returned = agent.shared.tools.volumes.returned();
    let outcomes =
        std::iter::once(remove_copies(agent)).chain(returned.iter().map(|volume| send_returned(agent, volume)));
    for error in outcomes.filter_map(Result::err) {
        log::warn!(error:% = error; "the remains of a standby were not cleaned up; retrying");
    }
    agent.shared.options.shutdown.wait_for(RETURN_EVERY);
}

fn remove_copies(agent: &Agent) -> Result<(), ApiError> {
    let tools = &agent.shared.tools;
    let ids = Vec::from_iter(tools.volumes.standby_copies().into_iter().map(|(id, _)| id));
    let is_needed = |id: &String| -> Result<bool, ApiError> {
        let Some(record) =
            STANDBYS.select(&tools.store, |row| Some(row.value).filter(|record| record.id == *id))?.pop()
        else {
            return Ok(false);
        };
        // While the volumes' host is away, this may be the last copy.
        Ok(record.to.as_ref() == Some(&agent.shared.options.host)
            || PRESENCE.get(&tools.store, &[record.from.as_str()])?.is_none())
    };
    for id in &ids {
        if !is_needed(id)? {
            let copy = tools.volumes.standby_copy(id)?;
            if !is_needed(id)? {
                copy.remove()?;
            }
        }
    }
    Ok(())
}

fn send_returned(agent: &Agent, volume: &VolumeName) -> Result<(), ApiError> {
    let tools = &agent.shared.tools;
    match VOLUMES.get(&tools.store, &[volume.as_str()])?.map(|row| row.value).filter(|home| !home.unwanted) {
        None => tools.volumes.drop_returned(volume),
        Some(home) if home.host == agent.shared.options.host => tools.volumes.keep_returned(volume),
        Some(home) => {
            let (stream, early) = sender::connect(agent, &home.host, &SNAPSHOTS_RECEIVE, &[volume.as_str()])?;
            tools
                .volumes
                .send_returned(volume, Wire::new(stream, early)?, &|| !agent.shared.options.shutdown.asked())?;
            log::info!(volume:% = volume, host:% = home.host; "this host's data from before a promotion is a snapshot on the volume's new host");
            Ok(())
        }
    }
}
