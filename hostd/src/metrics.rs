//! Samples the machine, the jobs and the routers of this host, records their history, and serves both on the host API.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::metrics::{self as endpoints, FINE_STEP_S, HistoryQuery, HostSample, MetricsPoint, STEPS_MAX};
use containerd_lite::Agent;
use os::signal::Shutdown;
use rpc_server::Service;
use stdx::Instant;
use types::{ApiError, Code};

use self::history::History;
use self::sources::Sources;
use crate::config::Config;
use crate::core::totals::Totals;

mod history;
mod sources;

/// The interval of samples while nothing scrapes.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// The age up to which a sample is reused. It bounds the work that scrapes can cause.
const SAMPLE_REUSE: Duration = Duration::from_secs(1);

/// The metrics of this host. Clones share them.
#[derive(Clone)]
pub(crate) struct Metrics(Arc<Shared>);

/// The locks are separate so that a slow router or disk does not delay the readers of the totals. They are taken in this order.
struct Shared {
    sources: Mutex<(Sources, Option<Instant>)>,
    totals: Mutex<Totals>,
    history: Mutex<History>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Metrics {
    /// Start the thread that samples until shutdown.
    pub(crate) fn start(config: &Config, agent: &Agent, shutdown: &Shutdown) -> std::io::Result<Metrics> {
        let metrics = Metrics(Arc::new(Shared {
            sources: Mutex::new((Sources::new(config, agent), None)),
            totals: Mutex::new(Totals::new(os::clock::wall().unix_millis())),
            history: Mutex::new(History::new(config.data_dir.join("metrics"))),
        }));
        let sampler = metrics.clone();
        let shutdown = shutdown.clone();
        os::thread::spawn("metrics", move || {
            sampler.sample();
            while !shutdown.wait_for(os::clock::until_turn(SAMPLE_INTERVAL)) {
                sampler.sample();
            }
        })?;
        Ok(metrics)
    }

    /// Add the endpoints of metrics to the host API.
    pub(crate) fn serve(&self, service: Service<Agent>) -> Service<Agent> {
        let [recent, current, past, pasts] = [(); 4].map(|()| self.clone());
        service
            .on(&endpoints::RECENT_TRAFFIC, move |_, _, ()| Ok(lock(&recent.0.totals).recent(os::clock::now())))
            .on(&endpoints::HOST_SAMPLE, move |_, _, ()| Ok(current.current()))
            .on(&endpoints::HOST_HISTORY, move |_, _, query| past.history(&query))
            .on(&endpoints::HOST_HISTORIES, move |_, _, queries| {
                queries.iter().map(|query| pasts.history(query)).collect()
            })
    }

    /// Write the current minute to disk, before the daemon exits.
    pub(crate) fn finish(&self) {
        lock(&self.0.history).flush();
    }

    fn sample(&self) {
        let mut guard = lock(&self.0.sources);
        let (sources, sampled_at) = &mut *guard;
        if sampled_at.is_some_and(|at| os::clock::now().since(at) < SAMPLE_REUSE) {
            return;
        }
        let reading = sources.read();
        let now = os::clock::now();
        *sampled_at = Some(now);
        let used = lock(&self.0.totals).add(now, reading);
        lock(&self.0.history).add(os::clock::wall().unix_millis() / 1_000, used);
    }

    /// A scrape takes its own sample, because rates would otherwise depend on the phase of the two intervals.
    fn current(&self) -> HostSample {
        self.sample();
        let store = lock(&self.0.sources).0.store_metrics();
        let standby_lag_ms = lock(&self.0.sources).0.agent.standby_lag_ms();
        HostSample { store, standby_lag_ms, ..lock(&self.0.totals).sample() }
    }

    fn history(&self, query: &HistoryQuery) -> Result<Vec<MetricsPoint>, ApiError> {
        if query.step_s == 0 || !query.step_s.is_multiple_of(FINE_STEP_S) || query.steps > STEPS_MAX {
            return Err(ApiError::invalid(
                "step_s",
                &format!("must be whole minutes, and at most {STEPS_MAX} of them"),
            ));
        }
        let points = lock(&self.0.history).points(query);
        points.map_err(|error| ApiError::new(Code::Internal, format!("read the history of metrics: {error}")))
    }
}
