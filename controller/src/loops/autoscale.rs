//! Autoscaling of process types: the rules and the load measurements.
//!
//! `controller_core::autoscale` decides. Requests are counted by the routers, CPU time by the hosts; the leader reads both.

use std::collections::BTreeMap;
use std::time::Duration;

use api::host::{self, HostJob};
use controller_core::autoscale::{Load, Scaler};
use stdx::Instant;
use types::app::{App, Autoscale, Release, ScaleTarget};
use types::{ApiError, AppId, JobId, ProcessType, ServiceName};

use crate::changes;
use crate::records::cluster::hosts;
use crate::records::formations;
use crate::records::state::Controller;

/// Timeout for a host's usage report. Without one, its jobs are assumed to be like the others.
const HOST_WAIT: Duration = Duration::from_secs(1);

/// Usage is relative to the job's CPU limit, or to one core without a limit.
const CORE_MILLI: u64 = 1_000;

/// Follows the load of all process types that have a rule.
#[derive(Default)]
pub(crate) struct Scalers {
    scalers: BTreeMap<(AppId, ProcessType), Scaler>,
    /// CPU time of jobs in microseconds, and when it was read.
    spent: BTreeMap<JobId, (Instant, u64)>,
}

/// One job's CPU usage and allowance, in thousandths of a core.
struct Usage {
    app: AppId,
    kind: ProcessType,
    release: Option<types::ReleaseId>,
    used_milli: u64,
    allowed_milli: u64,
}

impl Scalers {
    /// Look at all apps with rules. `in_flight` gives the requests of a service, in thousandths.
    pub(crate) fn look(
        &mut self,
        now: Instant,
        controller: &Controller,
        apps: &[App],
        in_flight: impl Fn(&ServiceName) -> u64,
    ) -> Result<(), ApiError> {
        if apps.is_empty() {
            *self = Scalers::default();
            return Ok(());
        }
        let has_rule = |(id, kind): &(AppId, ProcessType)| {
            apps.iter().any(|app| app.id == *id && app.autoscale.contains_key(kind))
        };
        self.scalers.retain(|which, _| has_rule(which));
        let by_cpu = |rule: &Autoscale| matches!(rule.target, ScaleTarget::CpuPercent(_));
        let usages = match apps.iter().any(|app| app.autoscale.values().any(by_cpu)) {
            true => self.usages(now, controller)?,
            false => Vec::new(),
        };
        for app in apps {
            if let Err(error) = self.look_at(now, controller, app, &usages, &in_flight) {
                log::debug!(app:% = app.name, error:% = error; "autoscaling failed; retrying");
            }
        }
        Ok(())
    }

    fn look_at(
        &mut self,
        now: Instant,
        controller: &Controller,
        app: &App,
        usages: &[Usage],
        in_flight: impl Fn(&ServiceName) -> u64,
    ) -> Result<(), ApiError> {
        let Some(release) = &app.release else { return Ok(()) };
        let release = controller.release(release.as_str())?.value;
        let counts = controller.formation(app, &release)?.map(|row| row.value.processes).unwrap_or_default();
        for (kind, rule) in &app.autoscale {
            // One that is off, or asleep, is not woken by this.
            let Some(jobs) = counts.get(kind).copied().filter(|count| *count > 0) else { continue };
            let load = match rule.target {
                ScaleTarget::Requests(_) => formations::service_of(app, &release, kind)
                    .map(|service| Load { in_flight_milli: in_flight(&service), ..Load::default() }),
                ScaleTarget::CpuPercent(_) => cpu_load(app, &release, kind, jobs, usages),
            };
            let Some(load) = load else { continue };
            let scaler = self.scalers.entry((app.id.clone(), kind.clone())).or_default();
            let Some(count) = scaler.decide(now, rule, jobs, &load) else { continue };
            changes::formations::adjust(controller, app, kind, count)?;
            log::info!(app:% = app.name, process_type:% = kind, from = jobs, to = count; "autoscaled");
        }
        Ok(())
    }

    /// The jobs' CPU usage since the previous sample, where there is one.
    fn usages(&mut self, now: Instant, controller: &Controller) -> Result<Vec<Usage>, ApiError> {
        let hosts = hosts::hosts(controller, HOST_WAIT)?;
        let told: Vec<HostJob> = std::thread::scope(|scope| {
            let asked = hosts.iter().map(|(_, client)| scope.spawn(|| client.call(&host::JOBS, &[], &())));
            let asked: Vec<_> = asked.collect();
            asked.into_iter().filter_map(|asked| asked.join().ok()?.ok()).flatten().collect()
        });
        let before = std::mem::take(&mut self.spent);
        let mut usages = Vec::new();
        for job in told {
            let Some(cpu_us) = job.cpu_us else { continue };
            if let Some((then, spent)) = before.get(&job.id) {
                let span_us = u64::try_from(now.since(*then).as_micros()).unwrap_or(u64::MAX).max(1);
                usages.push(Usage {
                    app: job.spec.app,
                    kind: job.spec.process_type,
                    release: job.spec.release,
                    // One that was restarted in place begins anew.
                    used_milli: cpu_us.saturating_sub(*spent).saturating_mul(1_000) / span_us,
                    allowed_milli: job.spec.resources.cpu_milli.map_or(CORE_MILLI, u64::from),
                });
            }
            self.spent.insert(job.id, (now, cpu_us));
        }
        Ok(usages)
    }
}

/// The usage of `count` jobs, extrapolated from the measured ones; `None` without measurements.
fn cpu_load(app: &App, release: &Release, kind: &ProcessType, count: u32, usages: &[Usage]) -> Option<Load> {
    let is_its = |one: &&Usage| one.app == app.id && one.kind == *kind && one.release.as_ref() == Some(&release.id);
    let its: Vec<&Usage> = usages.iter().filter(is_its).collect();
    let known = u64::try_from(its.len()).ok().filter(|known| *known > 0)?;
    let used: u64 = its.iter().map(|one| one.used_milli).sum();
    let allowed: u64 = its.iter().map(|one| one.allowed_milli).sum();
    Some(Load { cpu_milli: used * u64::from(count) / known, cpu_of_job_milli: allowed / known, ..Load::default() })
}
