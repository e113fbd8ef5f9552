//! Whether the ports that the platform needs are free.

use anyhow::Result;
use cli::support::term;
use containerd_lite::ports::{self, Holder};
use hostd::config::Config;
use types::Fault;

use super::query_status;

/// Fails if another program listens on a port that the host needs. A running host, or its jobs, may hold them.
pub(crate) fn check_ports(config: &Config) -> Result<()> {
    if query_status(config).is_some() {
        return Ok(());
    }
    refuse_taken(&[(config.http_port, "--http-port"), (config.ssh_port, "--ssh-port")], config)?;
    if let Some(port) = config.https_port
        && let Some(holder) = ports::holder(port).filter(|holder| !is_ours(holder, config))
    {
        term::note(&format!("port {port} is taken by {holder}: this host's router will have no HTTPS"));
    }
    check_cluster_ports(config)
}

/// Fails if another program listens on the cluster port or the store's.
pub(crate) fn check_cluster_ports(config: &Config) -> Result<()> {
    let Some(port) = config.port else { return Ok(()) };
    if config.store.is_some() {
        return refuse_taken(&[(port, "--port")], config);
    }
    refuse_taken(&[(port, "--port"), (port + 1, "--port")], config)
}

fn refuse_taken(needed: &[(u16, &str)], config: &Config) -> Result<()> {
    for (port, flag) in needed {
        let Some(holder) = ports::holder(*port) else { continue };
        if is_ours(&holder, config) {
            continue;
        }
        if !config.cluster.is_empty() && config.port.is_some() && *flag != "--port" {
            let error = Fault::PortInUse.error(format!("port {port} is taken by {holder}"));
            return Err(error.hint("stop it: all hosts of a cluster use the same ports").into());
        }
        let error = Fault::PortInUse.error(format!("port {port} is taken by {holder}"));
        return Err(error.hint(format!("stop it, or choose another with `slipway init {flag} PORT`")).into());
    }
    Ok(())
}

/// Whether the holder of a port is a job of this host.
pub(crate) fn is_ours(holder: &Holder, config: &Config) -> bool {
    let groups = |pid: i32| std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok();
    holder.pid.and_then(groups).is_some_and(|groups| is_below(&groups, &config.instance))
}

fn is_below(groups: &str, instance: &str) -> bool {
    groups.lines().any(|line| line.split([':', '/']).any(|name| name == instance))
}

#[cfg(test)]
mod tests {
    use super::is_below;

    #[test]
    fn jobs_are_known_by_their_group() {
        assert!(is_below("12:pids:/slipway/system/abc\n0::/\n", "slipway"));
        assert!(!is_below("0::/system.slice/nginx.service\n", "slipway"));
    }
}
