//! `status`: the state of the cluster. On a host it queries only hosts, so it works without a store quorum.

use anyhow::Result;
use api::controller as endpoints;
use api::overview::{ClusterStatus, SeenHost};
use types::units::format_size;

use crate::help::explain::advise;
use crate::support::context::Context;
use crate::support::failure;
use crate::support::term::{self, Format};

pub(crate) fn status(context: &Context) -> Result<()> {
    let cluster = look(context)?;
    match context.format {
        Format::Json => term::json(&cluster)?,
        Format::Table => print(&cluster),
    }
    if cluster.store.leader.is_none() {
        let note = "running apps keep serving; nothing can be deployed, scaled or replaced without a quorum";
        return Err(failure::no_quorum(&cluster.store).also(note).into());
    }
    Ok(())
}

fn look(context: &Context) -> Result<ClusterStatus> {
    if context.is_remote()? {
        return Ok(context.controller()?.call(&endpoints::CLUSTER, &[], &())?);
    }
    let host = context.local_host()?;
    host.check_member(context.config_flag())?;
    ClusterStatus::look(&context.config()?.run_dir, host.known_hosts(context.config_flag())?)
}

fn print(cluster: &ClusterStatus) {
    let there = cluster.hosts.iter().filter(|host| host.status.is_some()).count();
    term::out(&format!("Hosts     {there} of {} answer", cluster.hosts.len()));
    match &cluster.store.leader {
        Some(leader) => term::out(&format!("Store     led by {leader}; {} vote", cluster.store.voters.len())),
        None => term::out("Store     no quorum"),
    }
    for (process, trouble) in &cluster.trouble {
        if trouble.blocked > 0 {
            term::out(&format!("Waiting   {process}: {} for a host; {}", trouble.blocked, trouble.reason));
        }
        if trouble.backoff_ms > 0 {
            term::out(&format!("Crashing  {process}: {} times; `slipway why {process}` has details", trouble.crashes));
        }
    }
    for problem in &cluster.backups {
        term::out(&format!("Backups   {}; next: {}", problem.message, problem.hint));
    }
    term::out("");
    let rows: Vec<Vec<String>> = cluster.hosts.iter().map(|host| row(cluster, host)).collect();
    term::table(&["HOST", "STATUS", "JOBS", "DISK FREE", "NOTES"], &rows);
    let warnings = cluster.hosts.iter().filter_map(|host| host.status.as_ref()).flat_map(|status| &status.warnings);
    advise(cluster.trouble.values().map(|trouble| &trouble.reason).chain(warnings).map(String::as_str));
}

fn row(cluster: &ClusterStatus, SeenHost { id, status, .. }: &SeenHost) -> Vec<String> {
    let blank = || "-".to_owned();
    match status {
        Some(status) => vec![
            id.to_string(),
            if cluster.draining.contains(id) { "draining".to_owned() } else { status.status.clone() },
            format!("{} up, {} not up", status.jobs_up, status.jobs_not_up),
            format_size(status.disk_free_bytes),
            status.warnings.join("; "),
        ],
        None => vec![id.to_string(), "gone".to_owned(), blank(), blank(), "does not answer".to_owned()],
    }
}
