//! Starts limit monitoring for jobs and handles the monitors' effects.

use host_types::JobId;
use host_types::job::{Isolation, JobSpec, Lifecycle};

use super::{Event, Pace, Supervisor, status};
use crate::container_spec;
use crate::core::limit_monitor::Effect;
use crate::monitors::{AppVolumes, Since, Watched};

impl Supervisor {
    /// Start monitoring a job whose program is running.
    pub(super) fn watch_limits(&self, job: &JobId, since: Since) {
        let Some(entry) = self.entries.get(job) else { return };
        let Some(pid) = entry.pid else { return };
        let spec = &entry.claim.spec;
        let cache = spec.volumes.iter().map(|mount| &mount.volume).find(|name| name.is_build_cache());
        let cache = cache.filter(|_| spec.step.as_ref().is_none_or(host_types::step::BuildStep::has_caches));
        self.parts.monitors.watch(Watched {
            job: job.clone(),
            run: entry.job.run(),
            pid,
            group: container_spec::cgroup(&self.tools.cgroup_root, job, spec),
            allowance: container_spec::allowance(spec),
            dir: self.tools.dir(job),
            cache: cache.map(|name| self.tools.volumes.path(name)),
            app_volumes: app_volumes(spec),
            since,
        });
    }

    pub(super) fn handle_monitor_effect(&mut self, job: &JobId, run: u32, said: Effect) {
        let is_suspended = self.suspension.is_some();
        let Some(entry) = self.entries.get_mut(job).filter(|entry| entry.job.run() == run) else { return };
        match said {
            Effect::Note(text) => {
                let (id, tools) = (job.clone(), self.tools.clone());
                self.parts.quick.push(move || tools.note(&id, &text));
            }
            Effect::Report(limits) => {
                entry.limits = limits;
                if !entry.state.is_down() && !is_suspended {
                    self.parts.reporter.report(status(entry));
                }
            }
            Effect::End { reason } => {
                let id = job.clone();
                // In this order: a job that has ended has no log to write to.
                self.have_done(job, Pace::Quick, move |tools| {
                    tools.note(&id, &format!("the job is ended: {reason}"));
                    Event::TooMuch { run, reason }.into()
                });
            }
            // The monitor thread handles this itself.
            Effect::Keep(_) => {}
        }
    }
}

/// The app and volumes of a tenant's job. System jobs are never evicted, because all other jobs need them.
fn app_volumes(spec: &JobSpec) -> Option<AppVolumes> {
    let is_tenant = spec.isolation == Isolation::Tenant && spec.lifecycle != Lifecycle::System;
    let volumes = || spec.volumes.iter().map(|mount| mount.volume.clone()).collect();
    is_tenant.then(|| AppVolumes { app: spec.app.clone(), volumes: volumes() })
}
