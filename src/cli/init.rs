//! `init`: make this machine a cluster of one host. Writes the configuration; the daemon does the rest.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use nix::sys::statfs::statfs;
use types::Fault;

use super::Context;
use crate::config::{self, HTTPS_PORT, Raw};
use crate::term::{self, Format};
use crate::{datadir, role};

#[derive(Debug, Args)]
pub(super) struct Init {
    /// Apps answer at NAME.DOMAIN; the default needs no DNS on this machine
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// This host's id; else its name
    #[arg(long, value_name = "ID")]
    host: Option<String>,
    /// The router's port
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// The router's port for HTTPS, 0 for none; a new cluster has 443 if that is free
    #[arg(long, value_name = "PORT")]
    https_port: Option<u16>,
    /// The git receiver's port
    #[arg(long, value_name = "PORT")]
    ssh_port: Option<u16>,
    /// A proxy in front of the router, or a range of them as 10.0.0.0/8: it is believed in what it says of its clients
    #[arg(long = "trusted-proxy", value_name = "ADDRESS")]
    trusted_proxies: Vec<String>,
    /// A balancer, or a range of them, that begins each connection to the router with the PROXY protocol
    #[arg(long, value_name = "ADDRESS")]
    proxy_protocol_from: Vec<String>,
    /// Where state is kept
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Where sockets are
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// The addresses of this host's jobs
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    subnet: Option<String>,
    /// Names the bridge, the nftables table and the cgroup, where several hosts share a machine
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    /// Where other hosts reach this one; else the address of the interface with the default route
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Where other hosts come in; members of the store use the port after it. A host that is alone needs none
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Use this cluster of etcd instead of a store on this host, e.g. etcd+http://10.0.0.1:2379,10.0.0.2:2379
    #[arg(long, value_name = "URL")]
    store: Option<String>,
}

pub(super) fn init(context: &Context, args: &Init) -> Result<()> {
    if let Some(url) = &args.store {
        let _ = role::host::store::addresses(url)?;
    }
    let file = context.config_file();
    let there = config::read(&file)?;
    let fresh = there.cluster.is_none();
    let mut raw = Raw {
        cluster: there.cluster,
        host: choose("host", args.host.clone(), there.host, fresh)?,
        domain: choose("domain", args.domain.clone(), there.domain, fresh)?,
        data_dir: choose("data-dir", args.data_dir.clone(), there.data_dir, fresh)?,
        run_dir: args.run_dir.clone().or(there.run_dir),
        http_port: args.http_port.or(there.http_port),
        https_port: args.https_port.or(there.https_port),
        ssh_port: args.ssh_port.or(there.ssh_port),
        trusted_proxies: given_or(&args.trusted_proxies, there.trusted_proxies),
        proxy_protocol_from: given_or(&args.proxy_protocol_from, there.proxy_protocol_from),
        subnet: choose("subnet", args.subnet.clone(), there.subnet, fresh)?,
        instance: choose("instance", args.instance.clone(), there.instance, fresh)?,
        address: args.address.or(there.address),
        port: args.port.or(there.port),
        store: choose("store", args.store.clone(), there.store, fresh)?,
    }
    .complete();
    if fresh && raw.https_port.is_none() && ![raw.http_port, raw.ssh_port].contains(&Some(HTTPS_PORT)) {
        raw.https_port = containerd_lite::ports::holder(HTTPS_PORT).is_none().then_some(HTTPS_PORT);
    }
    let checked = raw.clone().check(&file)?;
    super::host::check_ports(&checked)?;
    datadir::claim(&checked)?;
    check_disk(&checked.data_dir)?;
    config::write(&file, &raw)?;
    if context.format == Format::Json {
        return term::json(&raw);
    }
    let what = if fresh { "Made" } else { "Kept" };
    term::out(&format!("{what} cluster {} with host {}", checked.cluster, checked.host));
    term::out(&format!("Apps answer at {}", checked.url(&format!("NAME.{}", checked.domain))));
    if fresh && raw.https_port.is_none() {
        term::note("port 443 is taken, so there is no HTTPS; `slipway init --https-port PORT` chooses another");
    }
    term::note("next: slipway host start");
    Ok(())
}

/// What a cluster was made with stays: its state depends on it.
fn choose<T: PartialEq + std::fmt::Debug>(
    flag: &str,
    asked: Option<T>,
    there: Option<T>,
    fresh: bool,
) -> Result<Option<T>> {
    match (asked, there) {
        (Some(asked), Some(there)) if asked != there && !fresh => {
            let text = format!("--{flag} is {there:?} and cannot become {asked:?}: state depends on it");
            Err(Fault::SettingIsFixed.error(text).into())
        }
        (asked, there) => Ok(asked.or(there)),
    }
}

/// The stack, layers and logs of even one app need this much.
const DISK_BYTES_MIN: u64 = 1 << 30;

fn check_disk(dir: &std::path::Path) -> Result<()> {
    let stat = statfs(dir).with_context(|| format!("look at the disk of {}", dir.display()))?;
    let free = stat.blocks_available().saturating_mul(u64::try_from(stat.block_size()).unwrap_or(4096));
    if free < DISK_BYTES_MIN {
        let text = format!("{} has {} MiB free; at least 1 GiB is needed", dir.display(), free >> 20);
        return Err(Fault::DiskFull
            .error(text)
            .hint("free some space there, or choose another disk with --data-dir")
            .into());
    }
    Ok(())
}

fn given_or(given: &[String], there: Vec<String>) -> Vec<String> {
    if given.is_empty() { there } else { given.to_vec() }
}
