//! Adds the counters of short-lived jobs and routers to totals that only grow while the daemon runs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::metrics::{self, AppTraffic, HostSample, MachineSample, ProcessSample, RouterCounters};
use containerd_lite::usage::JobReading;
use stdx::Instant;
use types::traffic::Tally;
use types::{AppId, JobId, ProcessType, RouteId};

use super::history::{Record, Series};

/// The span of [`Totals::recent`].
const RECENT: Duration = Duration::from_secs(60);

/// The time for which the last counters of a job or router that has disappeared are remembered, in case it is read again.
const SOURCE_RETENTION: Duration = Duration::from_secs(600);

/// The time for which a total is served after its last job or router has disappeared. Prometheus misses the first increase of a
/// new series, so the totals of an app that sleeps or has little traffic must stay.
const TOTAL_RETENTION: Duration = Duration::from_hours(24);

/// The counters of all sources at one instant. A source that could not be read is left out.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) machine: MachineSample,
    pub(crate) jobs: Vec<JobReading>,
    /// One router may occur twice, with its later counters last.
    pub(crate) routers: Vec<RouterCounters>,
}

/// Values that are dropped when they have not been used for a time.
#[derive(Debug)]
struct Expiring<K, V>(BTreeMap<K, (Instant, V)>);

impl<K: Ord, V: Default> Expiring<K, V> {
    fn new() -> Self {
        Expiring(BTreeMap::new())
    }

    fn touch(&mut self, now: Instant, key: K) -> &mut V {
        let (used, value) = self.0.entry(key).or_insert_with(|| (now, V::default()));
        *used = now;
        value
    }

    fn expire(&mut self, now: Instant, retention: Duration) -> impl Iterator<Item = V> {
        self.0.extract_if(.., move |_, (used, _)| now.since(*used) > retention).map(|(_, (_, value))| value)
    }

    fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, (_, value))| (key, value))
    }
}

/// The totals of one host.
#[derive(Debug)]
pub(crate) struct Totals {
    /// A source that started before this time, in Unix milliseconds, may have been counted already: by an earlier daemon, or before
    /// it was forgotten. Its first reading is only a baseline.
    baseline_before_ms: u64,
    read_at: Option<Instant>,
    machine: MachineSample,
    /// The last reading of each job, with the job's start.
    jobs: Expiring<JobId, Option<(u64, ProcessSample)>>,
    routers: Expiring<u64, Option<RouterCounters>>,
    processes: Expiring<(AppId, ProcessType), ProcessSample>,
    apps: Expiring<AppId, Tally>,
    routes: Expiring<RouteId, (u64, u64)>,
    recent: VecDeque<(Instant, AppTraffic)>,
}

impl Totals {
    /// The totals of a daemon that started at this time, in Unix milliseconds.
    pub(crate) fn new(started_ms: u64) -> Totals {
        Totals {
            baseline_before_ms: started_ms,
            read_at: None,
            machine: MachineSample::default(),
            jobs: Expiring::new(),
            routers: Expiring::new(),
            processes: Expiring::new(),
            apps: Expiring::new(),
            routes: Expiring::new(),
            recent: VecDeque::new(),
        }
    }

    /// Add a reading, and return the use of the host and of each app since the previous one.
    pub(crate) fn add(&mut self, now: Instant, reading: Reading) -> BTreeMap<Series, Record> {
        let span = self.read_at.replace(now).map(|before| now.since(before));
        let millis = span.map_or(0, |span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
        let mut used: BTreeMap<Series, Record> = BTreeMap::new();
        let mut host = Record::default();
        let before = std::mem::replace(&mut self.machine, reading.machine);
        if before.cpu_us > 0 {
            host.cpu_us = self.machine.cpu_us.saturating_sub(before.cpu_us);
        }
        host.hold_memory(self.machine.memory_bytes.saturating_sub(self.machine.memory_available_bytes), millis);
        for (_, process) in self.processes.0.values_mut() {
            process.memory_bytes = 0;
            process.memory_limit_bytes = 0;
        }
        for job in reading.jobs {
            let record = used.entry(Series::App(job.app.clone())).or_default();
            record.hold_memory(job.usage.memory_bytes, millis);
            record.cpu_us += self.add_job(now, job);
        }
        for (app, tally) in
            reading.routers.into_iter().flat_map(|router| self.add_router(now, router)).collect::<Vec<_>>()
        {
            host.count(&tally);
            used.entry(Series::App(app.clone())).or_default().count(&tally);
            let abandoned = tally.statuses.get(&499).copied().unwrap_or(0);
            let errors = metrics::errors(&tally).saturating_sub(tally.maintenance);
            let traffic = AppTraffic { app, requests: tally.requests(), errors, abandoned };
            self.recent.push_back((now, traffic));
        }
        used.insert(Series::Host, host);
        used.values_mut().for_each(|record| record.millis = millis);
        self.expire(now);
        used
    }

    /// Returns the job's CPU time since its previous reading.
    fn add_job(&mut self, now: Instant, job: JobReading) -> u64 {
        let usage = job.usage;
        let before = match self.jobs.touch(now, job.job).replace((job.started_ms, usage)) {
            // A job that is restarted in place gets new counters.
            Some((_, before)) if before.cpu_us <= usage.cpu_us => before,
            None if (1..self.baseline_before_ms).contains(&job.started_ms) => usage,
            _ => ProcessSample::default(),
        };
        let cpu_us = usage.cpu_us - before.cpu_us;
        let total = self.processes.touch(now, (job.app, job.process_type));
        total.cpu_us += cpu_us;
        total.throttled_us += usage.throttled_us.saturating_sub(before.throttled_us);
        total.memory_bytes += usage.memory_bytes;
        total.memory_limit_bytes = total.memory_limit_bytes.saturating_add(usage.memory_limit_bytes);
        cpu_us
    }

    /// Returns each app's traffic since the router's previous reading.
    fn add_router(&mut self, now: Instant, router: RouterCounters) -> BTreeMap<AppId, Tally> {
        let known = self.routers.touch(now, router.started_ms);
        let before = known.as_ref().or((router.started_ms < self.baseline_before_ms).then_some(&router));
        let mut added: BTreeMap<AppId, Tally> = BTreeMap::new();
        for (id, (app, tally)) in &router.routes {
            let app_total = self.apps.touch(now, app.clone());
            let (requests, errors) = self.routes.touch(now, id.clone());
            let earlier = before.and_then(|before| before.routes.get(id)).map(|(_, earlier)| earlier);
            if earlier == Some(tally) {
                continue;
            }
            let mut new = tally.clone();
            // A route that is deleted and undeleted gets new counters.
            if let Some(earlier) = earlier.filter(|earlier| earlier.requests() < tally.requests()) {
                new.subtract(earlier);
            }
            app_total.add(&new);
            *requests = requests.saturating_add(new.requests());
            *errors = errors.saturating_add(metrics::errors(&new));
            added.entry(app.clone()).or_default().add(&new);
        }
        *known = Some(router);
        added
    }

    fn expire(&mut self, now: Instant) {
        let jobs = self.jobs.expire(now, SOURCE_RETENTION).flatten().map(|(started_ms, _)| started_ms);
        let routers = self.routers.expire(now, SOURCE_RETENTION).flatten().map(|router| router.started_ms);
        for started_ms in jobs.chain(routers) {
            self.baseline_before_ms = self.baseline_before_ms.max(started_ms.saturating_add(1));
        }
        self.processes.expire(now, TOTAL_RETENTION).for_each(drop);
        self.apps.expire(now, TOTAL_RETENTION).for_each(drop);
        self.routes.expire(now, TOTAL_RETENTION).for_each(drop);
        self.recent.retain(|(at, _)| now.since(*at) < RECENT);
    }

    /// The traffic of each app in the readings of the last minute.
    pub(crate) fn recent(&self, now: Instant) -> Vec<AppTraffic> {
        let mut sums: BTreeMap<&AppId, AppTraffic> = BTreeMap::new();
        for (_, traffic) in self.recent.iter().filter(|(at, _)| now.since(*at) < RECENT) {
            let empty = || AppTraffic { app: traffic.app.clone(), requests: 0, errors: 0, abandoned: 0 };
            let sum = sums.entry(&traffic.app).or_insert_with(empty);
            sum.requests = sum.requests.saturating_add(traffic.requests);
            sum.errors = sum.errors.saturating_add(traffic.errors);
            sum.abandoned = sum.abandoned.saturating_add(traffic.abandoned);
        }
        sums.into_values().collect()
    }

    /// The totals, without the metrics of the store.
    pub(crate) fn sample(&self) -> HostSample {
        let mut sample = HostSample { machine: self.machine, ..HostSample::default() };
        for ((app, process_type), total) in self.processes.iter() {
            sample.processes.entry(app.clone()).or_default().insert(process_type.clone(), *total);
        }
        sample.apps.extend(self.apps.iter().map(|(app, tally)| (app.clone(), tally.clone())));
        sample.routes.extend(self.routes.iter().map(|(route, counts)| (route.clone(), *counts)));
        sample
    }
}

#[cfg(test)]
mod tests;
