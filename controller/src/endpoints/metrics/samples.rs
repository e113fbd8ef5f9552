//! Requests the hosts' samples in parallel, without letting a slow or unreachable host delay the scrape.
//!
//! A request outlives the scrape that started it. A host that responds late, as over a long link, is one scrape behind, and a host
//! whose request has failed has no sample.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::metrics::{HOST_SAMPLE, HostSample};
use rpc::Client;
use stdx::Instant;
use stdx::IntoTree as _;
use types::HostId;

/// The time for which a scrape waits for hosts. It leaves most of 200 ms for writing and sending the metrics of a large cluster.
const SCRAPE_WAIT: Duration = Duration::from_millis(75);

/// Timeout of a request. The host itself may wait for a router and for its store member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The age up to which a sample stands in for a late one: two minutes between scrapes, and some slack.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(150);

/// The age up to which a sample is not requested again.
const SAMPLE_REUSE: Duration = Duration::from_millis(500);

/// The latest sample of each host that has one.
pub(super) type Samples = BTreeMap<HostId, Arc<HostSample>>;

#[derive(Default)]
pub(super) struct Sampler {
    hosts: Mutex<BTreeMap<HostId, Arc<Remote>>>,
}

struct Remote {
    /// It keeps its connection, which saves the TLS handshake.
    client: Client,
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    is_requested: bool,
    sample: Option<(Instant, Arc<HostSample>)>,
}

/// The requests of one scrape.
pub(super) struct Pending {
    deadline: Instant,
    hosts: BTreeMap<HostId, Arc<Remote>>,
}

impl Sampler {
    /// Request the samples of these hosts, and forget all others.
    pub(super) fn request(&self, run_dir: &Path, present: &BTreeSet<HostId>) -> Pending {
        let now = os::clock::now();
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        hosts.retain(|host, _| present.contains(host));
        for host in present {
            let remote = hosts.entry(host.clone()).or_insert_with(|| {
                let client = Client::socket(&api::paths::host_socket_of(run_dir, host)).timeout(Some(REQUEST_TIMEOUT));
                Arc::new(Remote { client, state: Mutex::default(), finished: Condvar::new() })
            });
            let mut state = remote.state();
            if !state.is_requested && state.sample.as_ref().is_none_or(|(at, _)| now.since(*at) >= SAMPLE_REUSE) {
                let remote = Arc::clone(remote);
                let host = host.clone();
                state.is_requested = os::thread::spawn("metrics-sample", move || remote.fetch(&host)).is_ok();
            }
        }
        Pending { deadline: now.after(SCRAPE_WAIT), hosts: hosts.clone() }
    }
}

impl Pending {
    pub(super) fn wait(self) -> Samples {
        let deadline = self.deadline;
        let latest = |(host, remote): (HostId, Arc<Remote>)| {
            let left = deadline.since(os::clock::now());
            let waited = remote.finished.wait_timeout_while(remote.state(), left, |state| state.is_requested);
            let (at, sample) = waited.unwrap_or_else(PoisonError::into_inner).0.sample.clone()?;
            (deadline.since(at) <= SAMPLE_AGE_MAX).then_some((host, sample))
        };
        self.hosts.into_iter().filter_map(latest).into_map()
    }
}

impl Remote {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fetch(&self, host: &HostId) {
        let response = self.client.call(&HOST_SAMPLE, &[], &());
        let mut state = self.state();
        if let (Err(error), Some(_)) = (&response, &state.sample) {
            log::warn!(host:% = host, error:% = os::text::chain(error); "failed to read the metrics of a host");
        }
        *state =
            State { is_requested: false, sample: response.ok().map(|sample| (os::clock::now(), Arc::new(sample))) };
        self.finished.notify_all();
    }
}
