//! Keeping our traffic exempt in the host's other firewalls.
//!
//! Each kind of firewall has a thread: their programs are slow, and must delay neither each other nor the start of a job.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stdx::IntoTree as _;

use crate::core::firewalld::Wanted;
use crate::core::{overlay, tunnel};
use crate::error::NetError;
use crate::limits::{
    FULL_CHECK_INTERVAL, LEGACY_INTERVAL, RETRY_INTERVAL, TICK, TOOL_RETRY_INTERVAL, TOOL_TRIES_QUICK,
};
use crate::nft::Reader;
use crate::options::Options;

mod firewalld;
pub(crate) mod legacy;
mod nftables;

pub(crate) use self::firewalld::TABLE as FIREWALLD_TABLE;

/// The running threads. They end when this is dropped, and leave the exemptions in place.
pub(crate) struct Exemptions {
    shared: Arc<Mutex<Shared>>,
    /// Each thread runs until its sender is dropped, and takes a step for each message.
    threads: Vec<(SyncSender<()>, JoinHandle<()>)>,
}

struct Shared {
    wanted: Wanted,
    /// The last error of each kind of firewall.
    errors: [Option<String>; 3],
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn interfaces(bridge: &str) -> Vec<String> {
    [[bridge.to_owned(), overlay::link(bridge)], tunnel::links(bridge)].concat()
}

fn wanted(options: &Options) -> Wanted {
    let Some(overlay) = &options.overlay else {
        return Wanted { interfaces: vec![options.bridge.clone()], ..Wanted::default() };
    };
    let peers = overlay.neighbours.iter().flat_map(|neighbour| neighbour.addresses.iter().copied()).into_set();
    let interfaces = vec![options.bridge.clone(), overlay::link(&options.bridge)];
    let mut wanted = Wanted { interfaces, peers, port: overlay.port, tunnel_ports: Vec::new() };
    // Both at once, so that a rotation does not wait for firewalld.
    if overlay.transports.has_tunnel() {
        wanted.interfaces.extend(tunnel::links(&options.bridge));
        wanted.tunnel_ports.extend(tunnel::ports(overlay.port));
    }
    wanted
}

impl Exemptions {
    pub(crate) fn start(options: &Options) -> Result<Exemptions, NetError> {
        let shared = Arc::new(Mutex::new(Shared { wanted: wanted(options), errors: Default::default() }));
        let steps: [(&str, Step, Duration); 3] = [
            ("net-nftables", Worker::nftables, FULL_CHECK_INTERVAL),
            ("net-iptables", |worker| legacy::ensure(&worker.owner), LEGACY_INTERVAL),
            ("net-firewalld", Worker::firewalld, FULL_CHECK_INTERVAL),
        ];
        let mut threads = Vec::new();
        for (index, (name, step, interval)) in steps.into_iter().enumerate() {
            let (running, ended) = sync_channel(1);
            let worker = Worker {
                reader: Reader::open()?,
                owner: options.table.clone(),
                bridge: options.bridge.clone(),
                shared: Arc::clone(&shared),
                generation: None,
                fingerprint: None,
                checked: None,
            };
            let thread = os::thread::spawn(name, move || worker.run(index, step, interval, &ended));
            threads.push((running, thread.map_err(|source| NetError::Thread { source })?));
        }
        Ok(Exemptions { shared, threads })
    }

    /// Follow a change of the other hosts.
    pub(crate) fn update(&self, options: &Options) {
        lock(&self.shared).wanted = wanted(options);
        self.wake();
    }

    /// Check again, because the ruleset has changed.
    pub(crate) fn wake(&self) {
        self.threads.iter().for_each(|(running, _)| _ = running.try_send(()));
    }

    /// The errors that persist.
    pub(crate) fn errors(&self) -> Vec<String> {
        lock(&self.shared).errors.iter().flatten().cloned().collect()
    }

    /// Wait for the threads to end, so that they add nothing after a removal.
    pub(crate) fn stop(self) {
        for (running, thread) in self.threads {
            drop(running);
            let _ = thread.join();
        }
    }
}

/// Remove everything that the network of this table and bridge has added to other firewalls. Tries each before
/// reporting a failure.
pub(crate) fn remove(owner: &str, bridge: &str) -> Result<(), NetError> {
    let mut reader = Reader::open()?;
    let has_firewalld = reader.fingerprint(FIREWALLD_TABLE)?.is_some();
    let firewalld = if has_firewalld { firewalld::remove(owner, &interfaces(bridge)) } else { Ok(()) };
    nftables::remove(&mut reader, owner).and(legacy::remove(owner)).and(firewalld)
}

type Step = fn(&mut Worker) -> Result<(), NetError>;

struct Worker {
    reader: Reader,
    owner: String,
    bridge: String,
    shared: Arc<Mutex<Shared>>,
    /// The generation at which the nftables ruleset was last checked.
    generation: Option<u32>,
    /// The fingerprint of firewalld's table at that generation.
    fingerprint: Option<u64>,
    /// The state for which firewalld was last found to be right.
    checked: Option<(u64, Wanted)>,
}

impl Worker {
    fn run(mut self, index: usize, step: Step, interval: Duration, ended: &Receiver<()>) {
        let mut failures = 0u32;
        loop {
            let error = step(&mut self).err().map(|error| os::text::chain(&error));
            failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
            // A single failure is usual while the other firewall reloads.
            let error = error.filter(|_| failures > 1);
            let previous = std::mem::replace(&mut lock(&self.shared).errors[index], error.clone());
            if let Some(error) = error.filter(|error| previous.as_ref() != Some(error)) {
                log::warn!(error = error.as_str(); "cannot exempt jobs in the host's firewall");
            }
            let wait = match failures {
                0 => os::clock::until_turn(interval),
                1 => TICK,
                2..=TOOL_TRIES_QUICK => RETRY_INTERVAL,
                _ => TOOL_RETRY_INTERVAL,
            };
            // A change of the ruleset does not hasten the retry of a program that keeps failing.
            let until = os::clock::now().after(wait);
            loop {
                match ended.recv_timeout(until.since(os::clock::now())) {
                    Err(RecvTimeoutError::Disconnected) => return,
                    Ok(()) if failures > 0 => {}
                    Ok(()) | Err(RecvTimeoutError::Timeout) => break,
                }
            }
        }
    }

    fn nftables(&mut self) -> Result<(), NetError> {
        let generation = self.reader.generation()?;
        if self.generation != Some(generation) {
            nftables::ensure(&mut self.reader, &self.owner)?;
            self.generation = Some(generation);
        }
        Ok(())
    }

    /// `firewall-cmd` takes a third of a second, so it runs only after firewalld's table or the other hosts have changed.
    fn firewalld(&mut self) -> Result<(), NetError> {
        let generation = self.reader.generation()?;
        if self.generation != Some(generation) {
            self.fingerprint = self.reader.fingerprint(FIREWALLD_TABLE)?;
            self.generation = Some(generation);
        }
        let Some(fingerprint) = self.fingerprint else { return Ok(()) };
        let state = (fingerprint, lock(&self.shared).wanted.clone());
        if self.checked.as_ref() != Some(&state) {
            firewalld::ensure(&self.owner, &interfaces(&self.bridge), &state.1)?;
            self.checked = Some(state);
        }
        Ok(())
    }
}
