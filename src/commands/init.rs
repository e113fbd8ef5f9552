//! `init`: create a single-host cluster on this machine. It writes the configuration; the daemon does the rest.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::acme::{AcmeSettings, LETS_ENCRYPT};
use clap::{Args, ValueEnum};
use cli::Context;
use cli::cluster::backups::RestoreOptions;
use cli::support::failure::invalid;
use cli::support::term::{self, Format};
use hostd::config::{self, Config, HTTPS_PORT, Raw};
use hostd::datadir;
use hostd::tls;
use nix::sys::statfs::statfs;
use types::Fault;
use types::encryption::EncryptionState;

use self::layers::Layers;
use self::restore::Restore;
use crate::commands::preflight::Purpose;
use crate::commands::{etcd, preflight};
use crate::host_config::HostConfig as _;

mod layers;
mod restore;

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Serve apps at NAME.DOMAIN [default: slipway.localhost, which needs no DNS on this machine]
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// Serve apps over HTTPS, with a redirect and certificates from Let's Encrypt; agrees to its terms of service
    #[arg(long, value_name = "EMAIL", num_args = 0..=1, default_missing_value = "")]
    acme: Option<String>,
    /// Directory URL of another ACME server
    #[arg(long, value_name = "URL", requires = "acme")]
    acme_directory: Option<String>,
    /// CA certificate of a private ACME server (PEM)
    #[arg(long, value_name = "FILE", requires = "acme")]
    acme_ca: Option<PathBuf>,
    /// Also start the host, and wait until it is ready
    #[arg(long)]
    start: bool,
    /// Take the first stack layers from the URL or directory of this version's release, instead of building them from a mirror
    #[arg(long, value_name = "RELEASE", conflicts_with = "from")]
    layers: Option<String>,
    /// Continue even if the machine fails a preflight check
    #[arg(long)]
    skip_checks: bool,
    /// Do not install the web dashboard
    #[arg(long)]
    no_dashboard: bool,
    /// Host id [default: the machine's host name]
    #[arg(long, value_name = "ID")]
    host: Option<String>,
    /// HTTP port of the router [default: 80]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// HTTPS port of the router, 0 for none [default for a new cluster: 443, if it is free]
    #[arg(long, value_name = "PORT")]
    https_port: Option<u16>,
    /// SSH port for git pushes [default: 2222]
    #[arg(long, value_name = "PORT")]
    ssh_port: Option<u16>,
    /// Trust the forwarding headers of this proxy address or range, e.g. 10.0.0.0/8
    #[arg(long = "trusted-proxy", value_name = "ADDRESS")]
    trusted_proxies: Vec<String>,
    /// Also trust this header of those proxies, which must set or clear it, e.g. X-Forwarded-Host
    #[arg(long = "trusted-header", value_name = "NAME")]
    trusted_headers: Vec<String>,
    /// Expect the PROXY protocol from this load balancer address or range
    #[arg(long, value_name = "ADDRESS")]
    proxy_protocol_from: Vec<String>,
    /// Directory for persistent state [default: /var/lib/slipway]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory for sockets [default: /run/slipway]
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// Subnet for this host's jobs [default: a /24 that overlaps no route]
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    subnet: Option<String>,
    /// Name of the bridge, nftables table and cgroup, for several hosts on one machine [default: slipway]
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    /// Address advertised to other hosts [default: that of the interface with the default route]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Address at which visitors reach this host, if no interface has it [default: those of its interfaces]
    #[arg(long = "public-address", value_name = "ADDRESS")]
    public_addresses: Vec<IpAddr>,
    /// Cluster port for other hosts and remote clients; the store uses the next one [default: none]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Encrypt job traffic between the hosts of a new cluster [default: on, if the kernel has WireGuard]
    #[arg(long, value_enum, value_name = "on|off", hide_possible_values = true)]
    encryption: Option<Encryption>,
    /// Use an external etcd cluster instead of the built-in store, e.g. etcd+http://10.0.0.1:2379,10.0.0.2:2379?prefix=/prod
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Recreate a cluster from its scheduled backups in this bucket or directory, and start it
    #[arg(id = "from", long = "restore", value_name = "URL", conflicts_with = "acme")]
    restore: Option<String>,
    #[command(flatten)]
    restore_options: RestoreOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Encryption {
    On,
    Off,
}

pub(crate) fn init(context: &Context, args: &Init) -> Result<()> {
    if let Some(url) = &args.store {
        let _ = etcd::parse(url)?;
    }
    let file = context.config_file();
    let existing = config::read(&file)?;
    let fresh = existing.cluster.is_none();
    let restore = args
        .restore
        .as_deref()
        .map(|url| Restore::inspect(url, &args.restore_options, &existing, args.data_dir.as_deref()))
        .transpose()?;
    // `domain set` changes it in the store, and not in the configuration.
    let current_domain =
        if fresh { None } else { context.front().ok().map(|front| front.domain).or(existing.domain.clone()) };
    let earlier_store = existing.store.clone();
    let mut raw = merge(args, existing, current_domain.as_deref())?;
    if let Some(restore) = restore.as_ref().filter(|_| fresh) {
        restore.fill(&mut raw);
    }
    if fresh {
        raw.subnet = Some(check_machine(args, &raw, &file)?);
    }
    let mut raw = raw.complete();
    if fresh && raw.https_port.is_none() && ![raw.http_port, raw.ssh_port].contains(&Some(HTTPS_PORT)) {
        raw.https_port = containerd_lite::ports::holder(HTTPS_PORT).is_none().then_some(HTTPS_PORT);
    }
    let checked = raw.clone().check(&file)?;
    match &args.store {
        Some(url) if fresh => {
            etcd::check_new(url, if args.skip_checks { etcd::Limits::Reported } else { etcd::Limits::Enforced })?;
        }
        Some(url) if args.store != earlier_store => {
            if !args.skip_checks {
                etcd::check_changed(&checked, earlier_store.as_deref().unwrap_or_default(), url)?;
            }
            term::note("a running host uses the new --store after `slipway host restart`");
        }
        _ => {}
    }
    let acme = acme_settings(args, &checked, fresh)?;
    let encryption = choose_encryption(args, restore.as_ref(), fresh)?;
    crate::commands::host::check_ports(&checked)?;
    check_disk(&checked.data_dir)?;
    let layers = args.layers.as_deref().map(Layers::fetch).transpose()?;
    datadir::claim(&checked)?;
    if let Some(state) = encryption {
        hostd::encryption::begin(&checked, state)?;
    }
    if let Some(settings) = &acme {
        tls::acme::set_initial(&checked, settings)?;
    }
    if let Some(restore) = restore.as_ref().filter(|_| fresh) {
        restore.leave_identity(&checked)?;
    }
    config::write(&file, &raw)?;
    if let Some(layers) = layers {
        layers.install(&checked)?;
    }
    if let Some(restore) = restore {
        return restore.run(context, &checked);
    }
    if acme.is_some() && datadir::is_locked(&checked) {
        tls::acme::apply_initial(&checked)?;
    }
    match context.format {
        Format::Json => term::json(&raw)?,
        Format::Table => report(&checked, current_domain.as_ref().unwrap_or(&checked.domain), acme.as_ref(), fresh),
    }
    if args.start {
        crate::commands::host::start(&checked, true)?;
    }
    if context.format == Format::Table {
        term::note(if args.start {
            "next, in an app's repository: slipway create NAME --push"
        } else {
            "next: slipway host start"
        });
    }
    Ok(())
}

/// The existing configuration with the flags applied.
fn merge(args: &Init, existing: Raw, current_domain: Option<&str>) -> Result<Raw> {
    let fresh = existing.cluster.is_none();
    Ok(Raw {
        cluster: existing.cluster,
        host: choose("host", args.host.clone(), existing.host, fresh)?,
        domain: choose_domain(args.domain.as_deref(), existing.domain, current_domain)?,
        data_dir: choose("data-dir", args.data_dir.clone(), existing.data_dir, fresh)?,
        run_dir: args.run_dir.clone().or(existing.run_dir),
        http_port: args.http_port.or(existing.http_port),
        https_port: args.https_port.or(existing.https_port),
        ssh_port: args.ssh_port.or(existing.ssh_port),
        trusted_proxies: given_or(&args.trusted_proxies, existing.trusted_proxies),
        trusted_headers: given_or(&args.trusted_headers, existing.trusted_headers),
        proxy_protocol_from: given_or(&args.proxy_protocol_from, existing.proxy_protocol_from),
        subnet: choose("subnet", args.subnet.clone(), existing.subnet, fresh)?,
        instance: choose("instance", args.instance.clone(), existing.instance, fresh)?,
        address: args.address.or(existing.address),
        public_addresses: given_or(&args.public_addresses, existing.public_addresses),
        port: args.port.or(existing.port),
        store: choose_store(args.store.clone(), existing.store, fresh)?,
        no_dashboard: args.no_dashboard || existing.no_dashboard,
    })
}

/// The URL of an external store can change, but a cluster cannot move to one.
fn choose_store(requested: Option<String>, existing: Option<String>, fresh: bool) -> Result<Option<String>> {
    if !fresh && requested.is_some() && existing.is_none() {
        let error = Fault::SettingIsFixed.error("this cluster has its state in the built-in store");
        return Err(error
            .hint("to move it to etcd, restore a backup into a new cluster: `slipway init --store URL --restore URL`")
            .into());
    }
    Ok(requested.or(existing))
}

/// Checks the machine of a new cluster. Returns the subnet for its jobs.
fn check_machine(args: &Init, raw: &Raw, file: &Path) -> Result<String> {
    let planned = raw.clone().check(file)?;
    if !args.skip_checks {
        let purpose = if args.layers.is_some() { Purpose::InitWithLayers } else { Purpose::Init };
        preflight::check(&planned, purpose)?;
    }
    let routes = preflight::routes(&planned)?;
    let Some(chosen) = &raw.subnet else { return Ok(preflight::choose_subnet(&routes)?.to_string()) };
    let subnet: net::Subnet = chosen.parse().map_err(|error| invalid(format!("--subnet: {error}")))?;
    if !args.skip_checks {
        preflight::refuse_overlap(subnet, &routes)?;
    }
    Ok(chosen.clone())
}

/// The state of a new cluster that is encrypted. A restored cluster loses its encryption only on request.
fn choose_encryption(args: &Init, restore: Option<&Restore>, fresh: bool) -> Result<Option<EncryptionState>> {
    if !fresh && args.encryption.is_some() {
        let error = Fault::SettingIsFixed.error("--encryption applies only to a new cluster");
        return Err(error.hint("`slipway network encryption on` and `off` switch it without downtime").into());
    }
    if !fresh || args.encryption == Some(Encryption::Off) {
        return Ok(None);
    }
    if net::has_wireguard() {
        return Ok(Some(EncryptionState::encrypted(os::clock::wall().unix_millis())));
    }
    let needed_by = match args.encryption {
        Some(_) => "--encryption on",
        None if restore.is_some_and(Restore::was_encrypted) => "the cluster of this backup",
        None => return Ok(None),
    };
    let error = Fault::WireguardMissing.error(format!("{needed_by} needs WireGuard, which this kernel lacks"));
    Err(error.hint("boot a kernel on which `modprobe wireguard` succeeds, or use --encryption off").into())
}

fn acme_settings(args: &Init, config: &Config, fresh: bool) -> Result<Option<AcmeSettings>> {
    let Some(email) = args.acme.clone() else { return Ok(None) };
    let settings = AcmeSettings {
        directory: args.acme_directory.clone().unwrap_or_else(|| LETS_ENCRYPT.to_owned()),
        agree_terms: true,
        email,
        authorities: args.acme_ca.as_deref().map(cli::support::input::setting).transpose()?.unwrap_or_default(),
        redirect: true,
        ..AcmeSettings::default()
    };
    controller::check_acme(&settings).context("--acme")?;
    // The domain of an existing cluster may have been changed since.
    if fresh && !settings.can_certify(&format!("app.{}", config.domain)) {
        let error =
            invalid(format!("--acme needs a public domain, and no certificate can be issued below {}", config.domain));
        return Err(error.hint("add --domain DOMAIN, and point *.DOMAIN at this machine").into());
    }
    if config.https_port.is_none() {
        return Err(match containerd_lite::ports::holder(HTTPS_PORT).filter(|_| args.https_port.is_none()) {
            Some(holder) => {
                Fault::PortInUse.error(format!("--acme needs port {HTTPS_PORT}, which is taken by {holder}"))
            }
            None => invalid("--acme needs a port for HTTPS"),
        }
        .hint(format!("free port {HTTPS_PORT} and add --https-port {HTTPS_PORT}, or choose another"))
        .into());
    }
    Ok(Some(settings))
}

fn report(config: &Config, domain: &str, acme: Option<&AcmeSettings>, fresh: bool) {
    let verb = if fresh { "Created" } else { "Kept" };
    term::out(&format!("{verb} cluster {} with host {}", config.cluster, config.host));
    let name = format!("NAME.{domain}");
    match acme.zip(config.https_port) {
        Some((settings, port)) => {
            term::out(&format!("Apps answer at {}", config::https_url(port, &name)));
            term::note(&format!(
                "certificates come from {}, whose terms of service --acme agrees to",
                settings.directory
            ));
            term::note(&format!("*.{domain} must point to this machine, on ports 80 and 443"));
        }
        None => term::out(&format!("Apps answer at {}", config.url(&name))),
    }
    if fresh {
        preflight::note_public_address(config);
    }
    if fresh && config.https_port.is_none() {
        term::note("this host has no port for HTTPS; `slipway init --https-port PORT` chooses one");
    } else if let Some(way) = cli::routes::acme::way_to_https(&config.domain, acme).filter(|_| fresh) {
        term::note(&way);
    }
}

/// The domain for the configuration; `current` is that of an existing cluster.
fn choose_domain(requested: Option<&str>, first: Option<String>, current: Option<&str>) -> Result<Option<String>> {
    let Some(requested) = requested.filter(|requested| Some(*requested) != first.as_deref()) else { return Ok(first) };
    let requested = cli::routes::domain::typed(requested)?;
    match current {
        None => Ok(Some(requested)),
        Some(current) if current == requested => Ok(first),
        Some(current) => {
            let error = Fault::SettingIsFixed
                .error(format!("this cluster has the domain {current}, which `init` does not change"));
            Err(error.hint(format!("`slipway domain set {requested}` changes it, and keeps all apps")).into())
        }
    }
}

/// Chooses a setting that cannot change after `init`, since stored state depends on it.
fn choose<T: PartialEq + std::fmt::Debug>(
    flag: &str,
    requested: Option<T>,
    existing: Option<T>,
    fresh: bool,
) -> Result<Option<T>> {
    match (requested, existing) {
        (Some(requested), Some(existing)) if requested != existing && !fresh => {
            let text = format!("--{flag} is {existing:?} and cannot become {requested:?}: state depends on it");
            Err(Fault::SettingIsFixed.error(text).into())
        }
        (requested, existing) => Ok(requested.or(existing)),
    }
}

/// The stack, layers and logs of even one app need this much.
const DISK_BYTES_MIN: u64 = 1 << 30;

fn check_disk(dir: &Path) -> Result<()> {
    // The directory is created only after all checks.
    let stat = statfs(dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir))
        .with_context(|| format!("check the disk of {}", dir.display()))?;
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

fn given_or<T: Clone>(given: &[T], existing: Vec<T>) -> Vec<T> {
    if given.is_empty() { existing } else { given.to_vec() }
}
