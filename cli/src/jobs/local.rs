//! The jobs of this host while the store has no quorum. No controller can respond then, so names come from this host's own
//! copy of the store, and everything else from its daemon.

use anyhow::Result;
use api::controller::Job;
use api::host::{self, HostJob};
use api::objects::{APP_NAMES, APPS, RELEASES};
use os::clock::WallTime;
use rpc::{CallError, Client};
use store_client::StoreClient;
use types::app::{App, Release};
use types::job::JobState;
use types::{ApiError, AppId, Fault, HostId, JobId};

use crate::support::context::Context;
use crate::support::term;

/// The selected app on this host.
#[derive(Debug)]
pub(crate) struct LocalApp {
    pub(crate) app: App,
    /// This host's copy of the store.
    pub(crate) store: StoreClient,
    /// This host's API.
    pub(crate) host: Client,
    pub(crate) host_id: HostId,
}

impl LocalApp {
    /// The selected app, if this is a host whose store has no quorum.
    pub(crate) fn without_quorum(context: &Context) -> Result<Option<LocalApp>> {
        if !context.lacks_quorum()? {
            return Ok(None);
        }
        let config = context.config()?;
        let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).stale();
        let name = context.app_name()?;
        let id = APP_NAMES.get(&store, &[&name])?.map_or_else(|| name.clone(), |row| row.value.to_string());
        let unknown = || ApiError::not_found("app", &name).hint("`slipway host ps` lists the jobs of all apps here");
        let app = APPS.get(&store, &[&id])?.ok_or_else(unknown)?.value;
        term::note(&format!("the store has no quorum, so only the jobs on {} are available", config.host));
        let host = Client::socket(&api::paths::host_socket(&config.run_dir));
        Ok(Some(LocalApp { app, store, host, host_id: config.host }))
    }

    /// The jobs of an app on this host, including those that ended recently.
    pub(crate) fn jobs_of(&self, app: &AppId) -> Result<Vec<HostJob>> {
        let mut jobs = self.host.call_query(&host::JOBS, &[], &[("all", "1")], &()).map_err(|error| match error {
            CallError::Connect { .. } => Fault::StoreNoQuorum
                .error(format!("the daemon of {} has started without a quorum, and waits for one", self.host_id))
                .into(),
            other => anyhow::Error::from(other),
        })?;
        jobs.retain(|job| job.spec.app == *app);
        Ok(jobs)
    }

    /// The app's jobs as the controller would list them, with their releases.
    pub(crate) fn listing(&self) -> Result<(Vec<Job>, Vec<Release>)> {
        let jobs = self.jobs_of(&self.app.id)?;
        let mut releases = Vec::new();
        for id in jobs.iter().filter_map(|job| job.spec.release.as_ref()) {
            releases.extend(RELEASES.get(&self.store, &[id.as_str()])?.map(|row| row.value));
        }
        Ok((jobs.into_iter().map(listed).collect(), releases))
    }

    /// Find a job by the id that `ps` prints, or any running job of a process type.
    pub(crate) fn find(&self, typed: &str) -> Result<JobId> {
        let mut jobs = self.jobs_of(&self.app.id)?;
        jobs.retain(|job| !job.status.state.is_down());
        if let Some(job) = jobs.iter().find(|job| job.spec.process_type.as_str() == typed) {
            return Ok(job.id.clone());
        }
        let prefix = typed.rsplit('.').next().unwrap_or(typed);
        jobs.retain(|job| job.id.as_str() == typed || (!prefix.is_empty() && job.id.uuid().starts_with(prefix)));
        match &jobs[..] {
            [job] => Ok(job.id.clone()),
            [] => Err(self.not_here(&format!("job {typed} of {}", self.app.name)).into()),
            _ => Err(Fault::JobAmbiguous.error(format!("{typed} is a prefix of several job ids")).into()),
        }
    }

    /// The error for something that only another host may have.
    pub(crate) fn not_here(&self, subject: &str) -> ApiError {
        let error =
            Fault::StoreNoQuorum.error(format!("the store has no quorum, and {} runs no {subject}", self.host_id));
        error.also("if it runs on another remaining host, use this command there")
    }
}

fn listed(job: HostJob) -> Job {
    let HostJob { id, host, spec, status, .. } = job;
    let time = |millis: u64| (millis > 0).then(|| WallTime::from_unix_millis(millis).to_string());
    Job {
        uuid: id.uuid().to_owned(),
        id,
        host_id: Some(host),
        app: spec.app,
        app_name: spec.app_name,
        release: spec.release,
        process_type: spec.process_type,
        state: status.state.word().to_owned(),
        args: spec.args,
        address: status.address,
        exit_status: None,
        reason: if let JobState::Down(reason) = &status.state { Some(reason.told()) } else { None },
        host_error: None,
        restarts: status.restarts,
        chosen_port: status.chosen_port,
        paused: status.paused,
        limits: status.limits,
        volumes: spec.volumes.into_iter().map(|mount| mount.volume).collect(),
        meta: spec.meta,
        run_at: None,
        created_at: None,
        started_at: time(status.started_ms),
        ended_at: time(status.ended_ms),
        updated_at: time(status.started_ms.max(status.ended_ms)),
    }
}
