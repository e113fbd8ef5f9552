//! Visitors: several clients that request pages at a fixed rate, however long the earlier requests take, and follow redirects.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use os::signal::Shutdown;
use stdx::{Instant, Rng};

use crate::http::Connection;
use crate::net::Net;

/// The requests after which traffic ends by itself.
const REQUESTS_MAX: u32 = 100_000;

/// The time after which a client gives up, and the redirects.
const TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;

/// The requests that are sent.
#[derive(Clone, Debug)]
pub struct Requests {
    /// The app, whose name is in the generated domain.
    pub app: String,
    /// The paths, of which each request picks one. `*` stands for a random number, and `?` for a random word.
    pub paths: &'static [&'static str],
    /// The clients, by the last part of their addresses.
    pub clients: Range<u8>,
    /// The requests per second, of all clients together.
    pub rate: u32,
}

/// The requests that have ended.
#[derive(Clone, Debug, Default)]
pub struct Visited {
    /// Their number.
    pub requests: usize,
    /// The time at which each one that got no 200 was sent.
    pub failures: Vec<Instant>,
}

/// Traffic that runs until it is dropped.
#[derive(Debug)]
pub struct Traffic {
    stop: Shutdown,
    visited: Arc<Mutex<Visited>>,
    thread: Option<JoinHandle<()>>,
}

impl Traffic {
    /// Start it.
    ///
    /// # Panics
    /// If no thread can be had.
    #[must_use]
    pub fn start(net: &Arc<Net>, requests: Requests) -> Traffic {
        let (stop, visited) = (Shutdown::new(), Arc::default());
        let run = {
            let (net, stop, visited) = (Arc::clone(net), stop.clone(), Arc::clone(&visited));
            move || send(&net, &requests, &visited, &stop)
        };
        Traffic { stop, visited, thread: Some(os::thread::spawn("traffic", run).unwrap()) }
    }

    /// The requests that have ended so far.
    ///
    /// # Panics
    /// If a request's thread did.
    #[must_use]
    pub fn visited(&self) -> Visited {
        self.visited.lock().unwrap().clone()
    }

    /// Stop it, and wait for the requests that are under way.
    ///
    /// # Panics
    /// If a request's thread did.
    #[must_use]
    pub fn stop(self) -> Visited {
        let visited = Arc::clone(&self.visited);
        drop(self);
        visited.lock().unwrap().clone()
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.stop.ask();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn send(net: &Net, requests: &Requests, visited: &Mutex<Visited>, stop: &Shutdown) {
    let (mut rng, start) = (Rng::new(1), os::clock::now());
    let host = &format!("{}.slipway.localhost", requests.app);
    std::thread::scope(|scope| {
        for (number, client) in (0..REQUESTS_MAX).zip(requests.clients.clone().cycle()) {
            if stop.wait_for(start.after(Duration::from_secs(1) * number / requests.rate).since(os::clock::now())) {
                return;
            }
            let word = String::from_iter((0..4).map(|_| char::from(b"klmnpqrstv"[rng.index(10)])));
            let path = requests.paths[rng.index(requests.paths.len())];
            let path = path.replace('*', &rng.below(9_999).to_string()).replace('?', &word);
            let request = move || {
                let sent = os::clock::now();
                let is_served = visit(net, client, host, path).is_ok_and(|status| status == 200);
                let mut visited = visited.lock().unwrap();
                visited.requests += 1;
                if !is_served {
                    visited.failures.push(sent);
                }
            };
            os::thread::scoped(scope, "visitor", request).unwrap();
        }
    });
}

/// The status of the last response.
fn visit(net: &Net, client: u8, host: &str, mut path: String) -> io::Result<u16> {
    for _ in 0..REDIRECTS_MAX {
        let answer = Connection::over(net.connect_as(client, 80)?, TIMEOUT)?.get(host, &path)?;
        let mut fields = answer.headers.lines().filter_map(|line| line.split_once(": "));
        match fields.find(|(name, _)| name.eq_ignore_ascii_case("location")) {
            Some((_, location)) => location.clone_into(&mut path),
            None => return Ok(answer.status),
        }
    }
    Err(io::Error::other("too many redirects"))
}
