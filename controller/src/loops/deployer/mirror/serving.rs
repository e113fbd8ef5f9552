//! Finds the jobs that should be answering requests, and the apps that cannot.

use controller_core::verdict::ServingJob;
use types::app::Deployment;
use types::host::Claim;
use types::job::{JobState, JobStatus};
use types::{AppId, AppName, HostId};

use super::Mirror;

impl Mirror {
    /// Whether nothing but its own program can keep a job from answering.
    fn may_answer(&self, claim: &Claim, status: &JobStatus) -> bool {
        matches!(status.state, JobState::Starting | JobState::Up)
            && !status.paused
            && claim.spec.service.is_some()
            && self.presence.contains_key(claim.host.as_str())
    }

    /// The running jobs of a deployment's new release that have a service. One that fails its health check is starting again.
    pub(crate) fn serving_jobs(&self, record: &Deployment) -> Vec<ServingJob> {
        let jobs = self.new_jobs(record).filter(|(claim, status)| self.may_answer(claim, status));
        let describe = |(claim, status): (&Claim, &JobStatus)| ServingJob {
            id: claim.job.clone(),
            process_type: claim.spec.process_type.clone(),
            is_healthy: status.state == JobState::Up,
        };
        jobs.map(describe).collect()
    }

    /// The name of an app, if it should offer a service that no job answers for.
    pub(crate) fn unavailable(&self, app: &AppId) -> Option<&AppName> {
        let prefix = format!("{app}/");
        let formations = self.formations.range(prefix.clone()..).take_while(|(id, _)| id.starts_with(&prefix));
        for formation in formations.map(|(_, row)| &row.value) {
            let wanted =
                formation.processes.iter().filter(|(_, want)| want.count > 0 && want.template.spec.service.is_some());
            for (kind, _) in wanted {
                let mut jobs = self.jobs_of(app).filter(|(claim, _)| claim.spec.process_type == *kind);
                if !jobs.any(|(claim, status)| self.may_answer(claim, status) && status.state == JobState::Up) {
                    return Some(&formation.app_name);
                }
            }
        }
        None
    }

    /// A host with a full disk on which a deployment's new release has a job.
    pub(crate) fn full_host<'a>(&'a self, record: &'a Deployment) -> Option<&'a HostId> {
        let is_full = |host: &&HostId| self.presence.get(host.as_str()).is_some_and(|row| row.value.has_full_disk());
        self.new_jobs(record).map(|(claim, _)| &claim.host).find(is_full)
    }

    /// Whether a job of an app is paused.
    pub(crate) fn has_paused_job(&self, app: &AppId) -> bool {
        self.jobs_of(app).any(|(_, status)| status.paused)
    }

    fn jobs_of<'a>(&'a self, app: &'a AppId) -> impl Iterator<Item = (&'a Claim, &'a JobStatus)> {
        let claims = self.claims.iter().filter(move |(_, row)| row.value.spec.app == *app);
        claims.filter_map(|(id, row)| Some((&row.value, &self.status.get(id)?.value)))
    }
}
