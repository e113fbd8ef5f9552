//! Accepts git pushes on every host, since app names resolve to all of them. A host without the git receiver relays its SSH port,
//! unchanged, to the host that runs it. Relay and receiver share the port while one replaces the other, so it is never closed.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Result;
use discovery::View;
use discovery::core::registry::Registry;
use nix::sys::socket::{setsockopt, sockopt};
use os::signal::Shutdown;
use rpc_server::accept::{Connections, Limit};
use rpc_server::pump::{OnEnd, pump};
use types::{HostId, ServiceName};

use crate::config::Config;

/// Interval between checks for shutdown, and between attempts to bind a port that is in use.
const POLL: Duration = Duration::from_secs(1);

const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Idle time before TCP keepalive probes begin.
const SILENT_SECONDS: u32 = 30;

/// Maximum number of concurrent pushes through this host; each uses two small threads.
const PUSHES_MAX: usize = 128;

/// A listener that relays to a receiver.
struct Relay {
    to: SocketAddr,
    end: Shutdown,
    thread: JoinHandle<()>,
}

/// Relays the SSH port to the current receiver until `shutdown`.
pub(crate) fn relay(config: &Config, view: &View, shutdown: &Shutdown) -> Result<()> {
    let (own, port, view, shutdown) = (config.host.clone(), config.ssh_port, view.clone(), shutdown.clone());
    let receiver = ServiceName::parse(api::receiver::SERVICE)?;
    os::thread::spawn("pushes", move || {
        let (mut relay, mut revision): (Option<Relay>, _) = (None, 0);
        while !shutdown.asked() {
            if view.wait(revision + 1, os::clock::until_turn(POLL)) {
                revision = view.revision();
            }
            let to = view.with(|registry| elsewhere(registry, &receiver, &own));
            if relay.as_ref().map(|relay| relay.to) == to {
                continue;
            }
            let old = relay.take();
            relay = to.and_then(|to| match open(port, to) {
                Ok(relay) => Some(relay),
                Err(error) => {
                    log::debug!(port, error:% = error; "cannot open the SSH relay port yet");
                    None
                }
            });
            if let Some(old) = old {
                old.end.ask();
                let _ = old.thread.join();
            }
        }
        if let Some(relay) = relay {
            relay.end.ask();
        }
    })?;
    Ok(())
}

/// The address of the newest receiver, unless it runs here. An older one is about to stop.
fn elsewhere(registry: &Registry, receiver: &ServiceName, own: &HostId) -> Option<SocketAddr> {
    let instance = &registry.up(receiver).max_by_key(|entry| entry.since)?.instance;
    (instance.job.host().as_ref() != Some(own)).then(|| instance.address.parse().ok()).flatten()
}

fn open(port: u16, to: SocketAddr) -> io::Result<Relay> {
    let listener = os::socket::share_on_all(port)?;
    listener.set_nonblocking(true)?;
    let end = Shutdown::new();
    let until = end.clone();
    let thread = os::thread::spawn("pushes-in", move || {
        let connections = Connections::new("push-in", Limit::Close(PUSHES_MAX));
        connections.accept(&listener, &until, |(near, _)| Some(move || carry(&near, to)));
    })?;
    Ok(Relay { to, end, thread })
}

fn carry(near: &TcpStream, to: SocketAddr) -> io::Result<()> {
    let far = TcpStream::connect_timeout(&to, CONNECT_WAIT)?;
    for stream in [near, &far] {
        stream.set_nodelay(true)?;
        // A host that lost its power closes nothing.
        setsockopt(stream, sockopt::KeepAlive, &true)?;
        setsockopt(stream, sockopt::TcpKeepIdle, &SILENT_SECONDS)?;
    }
    // The receiver may still respond after the client has finished.
    pump(near, &far, OnEnd::HalfCloseServer)
}
