//! Reads the logs of jobs from this host's disk, for a daemon that waits for a quorum and serves no API yet.

use anyhow::Result;
use api::controller::LogMessage;
use containerd_lite::jobdir::{self, JobDir};
use containerd_lite::logs::{Origin, Tail, Wanted, merge};
use hostd::config::Config;
use rpc::client::Query;
use types::AppId;

/// The last lines of an app's jobs. `query` is that of the host API.
pub(super) fn read(config: &Config, app: &AppId, query: Query<'_>) -> Result<Vec<LogMessage>> {
    let value = |name: &str| query.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
    let count: usize = value("lines").map_or(Ok(usize::MAX), str::parse)?;
    let streams = value("stream_types").and_then(Wanted::parse).unwrap_or(Wanted::ALL);
    let jobs = config.data_dir.join("jobs");
    let mut lines = Vec::new();
    for id in jobdir::all(&jobs)? {
        let dir = JobDir::of(&jobs, &id);
        let Some(claim) = dir.claim()? else { continue };
        let is_type = value("process_type").is_none_or(|kind| claim.spec.process_type.as_str() == kind);
        let is_job = value("job_id").is_none_or(|job| id.as_str() == job || id.uuid().starts_with(job));
        let origin = Origin::of(&config.host, &id, &claim.spec);
        let origin = match claim.spec.app == *app && is_type && is_job {
            true => Some(origin),
            false => value("requests").and_then(|_| origin.for_requests(&claim.spec, app)),
        };
        if let Some(origin) = origin {
            lines.extend(Tail::open(origin, &dir, streams.clone())?.last(count)?);
        }
    }
    let mut messages = merge(lines);
    Ok(messages.split_off(messages.len().saturating_sub(count)))
}
