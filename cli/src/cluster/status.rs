//! `status`: the state of the cluster. On a host it queries only hosts, so it works without a store quorum.

use anyhow::Result;
use api::controller as endpoints;
use api::overview::{ClusterStatus, SeenHost};
use types::Fault;
use types::condition::{Condition, Severity};
use types::units::format_size;

use crate::support::context::Context;
use crate::support::failure;
use crate::support::term::{self, Format};

/// The hosts that `status` lists. Of more, it lists only those that need attention.
const HOSTS_LISTED_MAX: usize = 20;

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
    host.status(context.config_flag())
}

fn print(cluster: &ClusterStatus) {
    let there = cluster.hosts.iter().filter(|host| host.status.is_some()).count();
    term::out(&format!("Hosts     {there} of {} answer", cluster.hosts.len()));
    match &cluster.store.leader {
        Some(leader) => term::out(&format!("Store     led by {leader}; {} vote", cluster.store.voters.len())),
        None => term::out("Store     no quorum"),
    }
    if !cluster.store.awaited.is_empty() {
        term::out(&format!("          {} cannot vote yet: keep all other hosts up", cluster.store.awaited.join(", ")));
    }
    if let Some(encryption) = cluster.encryption.as_ref().filter(|_| cluster.hosts.len() > 1) {
        term::out(&format!("Network   {}", encryption.summary()));
    }
    print_conditions(&health::conditions_of(cluster), 10);
    term::out("");
    let is_well = |host: &SeenHost| {
        let has_notes = |status: &api::host::HostStatus| !status.warnings.is_empty() || status.jobs_not_up > 0;
        !cluster.draining.contains(&host.id) && host.status.as_ref().is_some_and(|status| !has_notes(status))
    };
    let is_small = cluster.hosts.len() <= HOSTS_LISTED_MAX;
    let (shown, well): (Vec<_>, Vec<_>) = cluster.hosts.iter().partition(|host| is_small || !is_well(host));
    if is_small || !shown.is_empty() {
        let rows = Vec::from_iter(shown.into_iter().map(|host| row(cluster, host)));
        term::table(&["HOST", "STATUS", "JOBS", "DISK FREE", "NOTES"], &rows);
    }
    if !well.is_empty() {
        let jobs: u64 = well.iter().flat_map(|host| &host.status).map(|status| u64::from(status.jobs_up)).sum();
        term::out(&format!("{} hosts are well, with {jobs} jobs up; `slipway host list` lists all", well.len()));
    }
}

/// Print conditions after labels of `width` characters, each with its consequences beneath it.
pub(crate) fn print_conditions(conditions: &[Condition], width: usize) {
    let follows = |effect: &Condition, cause: &Condition| effect.cause.as_ref() == Some(&cause.id);
    for cause in conditions.iter().filter(|condition| !conditions.iter().any(|other| follows(condition, other))) {
        print_condition(cause, width);
        for effect in conditions.iter().filter(|condition| follows(condition, cause)) {
            term::out_verbatim(&format!("{:width$}- {}", "", term::field(&effect.code.stamp(&effect.evidence))));
            term::out(&format!("{:width$}  next: {}", "", term::field(&effect.next)));
        }
    }
}

fn print_condition(condition: &Condition, width: usize) {
    let label = match condition.severity {
        _ if condition.code == Fault::BackupFailed => "Backups",
        Severity::Critical => "Critical",
        Severity::Warning => "Warning",
        Severity::Info => "Note",
    };
    let age = term::age(condition.since_ms);
    term::out_verbatim(&format!(
        "{label:<width$}{}, for {age}",
        term::field(&condition.code.stamp(&condition.evidence))
    ));
    term::out(&format!("{:width$}next: {}", "", term::field(&condition.next)));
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
