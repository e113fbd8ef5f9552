//! Write downtime when the leader is killed, frozen or stopped gracefully.

use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use stdx::Instant;

use super::http::Client;
use super::requests::{VALUE_BYTES, put_body};
use super::servers::{Cluster, MEMBERS};

/// What a client waits for one endpoint before it tries the next.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(300);
const WRITES_WITHIN: Duration = Duration::from_secs(60);
/// A refusal that comes at once is not answered with a busy loop.
const PAUSE: Duration = Duration::from_millis(2);
/// Writes go on this long after the leader was told to end.
const STOP_WATCHED: Duration = Duration::from_secs(3);

/// A client that knows all endpoints and stays with the one that answers.
struct Writer {
    clients: Vec<Client>,
    at: usize,
    body: String,
}

impl Writer {
    fn new(cluster: &Cluster, first: usize) -> Writer {
        let client = |at| Client::new(cluster.client_address(at), CLIENT_TIMEOUT);
        Writer { clients: (0..MEMBERS).map(client).collect(), at: first, body: put_body(0, &[b'v'; VALUE_BYTES]) }
    }

    /// Try until a write is acknowledged, and tell when that was.
    fn write(&mut self) -> Result<Instant> {
        let give_up = os::clock::now().after(WRITES_WITHIN);
        loop {
            let answer = self.clients[self.at].post("/v3/kv/put", &self.body);
            let now = os::clock::now();
            let Err(error) = answer else { return Ok(now) };
            if now >= give_up {
                return Err(error).context("no member takes writes");
            }
            self.at = (self.at + 1) % MEMBERS;
            os::clock::pause(PAUSE);
        }
    }
}

/// Kill or freeze the leader: seconds until the next acknowledged write. A frozen one closes no port, as when its host dies.
pub(crate) fn lose_leader(cluster: &mut Cluster, signal: Signal) -> Result<f64> {
    let leader = cluster.leader()?;
    let mut writer = Writer::new(cluster, leader);
    writer.write()?;
    let start = os::clock::now();
    cluster.signal(leader, signal)?;
    let took = writer.write()?.since(start);
    cluster.signal(leader, Signal::SIGKILL)?;
    restart(cluster, leader)?;
    Ok(took.as_secs_f64())
}

/// Tell the leader to end: the longest time between two acknowledged writes, in milliseconds.
pub(crate) fn stop_leader(cluster: &mut Cluster) -> Result<f64> {
    let leader = cluster.leader()?;
    let mut writer = Writer::new(cluster, leader);
    writer.write()?;
    let mut last = os::clock::now();
    cluster.signal(leader, Signal::SIGTERM)?;
    let (end, mut longest) = (last.after(STOP_WATCHED), Duration::ZERO);
    while last < end {
        let next = writer.write()?;
        longest = longest.max(next.since(last));
        last = next;
    }
    restart(cluster, leader)?;
    Ok(longest.as_secs_f64() * 1_000.0)
}

fn restart(cluster: &mut Cluster, at: usize) -> Result<()> {
    cluster.reap(at)?;
    cluster.launch(at)?;
    cluster.wait_until_serving()
}
