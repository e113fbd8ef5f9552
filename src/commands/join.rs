//! `join`: add this machine to an existing cluster.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::trust::{JOIN, JOIN_TARGET, JoinReply, JoinRequest};
use clap::Args;
use cli::Context;
use cli::support::term::{self, Format};
use hostd::config::{self, PORT, Raw};
use hostd::datadir;
use rpc::Client;
use rpc::remote::Remote;
use rpc::tls::Connector;
use trust::{Secret, Token};
use types::{Fault, HostId};

use crate::commands::{etcd, preflight};
use crate::host_config::HostConfig as _;

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Invitation printed by `slipway invite` on a host of the cluster
    #[arg(value_name = "TOKEN@ADDRESS")]
    token: String,
    /// Host id [default: the machine's host name]
    #[arg(long, value_name = "ID")]
    host: Option<String>,
    /// Address advertised to other hosts [default: the one from which it reaches the invitation's host]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
    /// Address at which visitors reach this host, if no interface has it [default: those of its interfaces]
    #[arg(long = "public-address", value_name = "ADDRESS")]
    public_addresses: Vec<IpAddr>,
    /// Cluster port; the store uses the next one [default: 7400]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// HTTP port of the router; must match the cluster's [default: 80]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// SSH port for git pushes; must match the cluster's [default: 2222]
    #[arg(long, value_name = "PORT")]
    ssh_port: Option<u16>,
    /// Directory for persistent state [default: /var/lib/slipway]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory for sockets [default: /run/slipway]
    #[arg(long, value_name = "DIR")]
    run_dir: Option<PathBuf>,
    /// Name of the bridge, nftables table and cgroup, for several hosts on one machine [default: slipway]
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    /// This host's own URL of the cluster's external etcd [default: that of the inviting host, with copies of its files]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Continue even if the machine fails a preflight check
    #[arg(long)]
    skip_checks: bool,
    /// Also start the host, and wait until it is ready
    #[arg(long)]
    start: bool,
}

pub(crate) fn join(context: &Context, args: Join) -> Result<()> {
    let file = context.config_file();
    if let Some(cluster) = config::read(&file)?.cluster {
        return Err(Fault::InCluster.error(format!("this host is in cluster {cluster} already")).into());
    }
    let Some((text, address)) = args.token.rsplit_once('@') else {
        let text = format!("{:?} is not TOKEN@ADDRESS, as `slipway invite` prints it", args.token);
        return Err(Fault::InvitationInvalid.error(text).into());
    };
    let token: Token = text.parse().map_err(|error| Fault::InvitationInvalid.error(format!("{error}")))?;
    let address = if address.contains(':') { address.to_owned() } else { format!("{address}:{PORT}") };
    let raw = Raw {
        host: args.host,
        address: args.address.or_else(|| private_address(&address)),
        public_addresses: args.public_addresses,
        port: args.port.or(Some(PORT)),
        http_port: args.http_port,
        ssh_port: args.ssh_port,
        data_dir: args.data_dir,
        run_dir: args.run_dir,
        instance: args.instance,
        ..Raw::default()
    }
    .complete();
    let planned = raw.clone().check(&file)?;
    let routes = if args.skip_checks { Vec::new() } else { preflight::routes(&planned)? };
    if !args.skip_checks {
        preflight::check(&planned, preflight::Purpose::Join)?;
    }
    crate::commands::host::check_ports(&planned)?;
    // Fail on an unusable directory before the token is spent.
    let _ = datadir::is_ours(&planned)?;
    if let Some(url) = &args.store {
        etcd::check_used(url)?;
    }
    let key = Secret::new()?;
    let request = JoinRequest {
        token: token.to_string(),
        host: HostId::parse(planned.host.as_str())?,
        public_key: key.public(),
        http_port: planned.http_port,
        ssh_port: planned.ssh_port,
        opens_seals: true,
        routes: routes.iter().map(|route| route.destination.to_string()).collect(),
        wireguard: Some(net::has_wireguard()),
        architecture: Some(types::artifact::ARCHITECTURE.to_owned()),
        takes_etcd: true,
        names_etcd: args.store.is_some(),
    };
    let reply = request_join(&address, &token, &request)?;
    let hosts = reply.hosts.len();
    let raw = Raw { cluster: Some(reply.cluster), domain: Some(reply.domain), subnet: Some(reply.subnet), ..raw };
    let raw = Raw {
        trusted_proxies: reply.trusted_proxies,
        trusted_headers: reply.trusted_headers,
        https_port: reply.https_port,
        ..raw
    };
    let raw = Raw { proxy_protocol_from: reply.proxy_protocol_from, no_dashboard: reply.no_dashboard, ..raw };
    let joined = raw.clone().check(&file)?;
    datadir::claim(&joined)?;
    hostd::tls::ca::write(&joined, &key.pem(), &reply.authority, &reply.certificate)?;
    hostd::keyring::begin(&joined, &reply.ring)?;
    hostd::members::begin(&joined, reply.hosts)?;
    hostd::encryption::begin(&joined, reply.encryption)?;
    let store = match (args.store, &reply.store) {
        (Some(own), _) => Some(own),
        (None, Some(url)) => Some(etcd::copy_files(url, &reply.store_files, &joined.data_dir)?),
        (None, None) => None,
    };
    if store.is_none() {
        consensus::invite(&joined.data_dir.join("store"), &reply.members)?;
    }
    let raw = Raw { store, ..raw };
    let joined = raw.clone().check(&file)?;
    config::write(&file, &raw)?;
    if let Some(url) = &joined.store {
        etcd::check_joined(&joined, url)?;
    }
    if context.format == Format::Json {
        term::json(&raw)?;
    } else {
        term::out(&format!("Joined cluster {} as host {}", joined.cluster, joined.host));
        preflight::note_public_address(&joined);
    }
    if args.start {
        crate::commands::host::start(&joined, true)?;
        crate::commands::host::members::note_name_servers(&crate::commands::host::members::store(&joined));
        cli::cluster::doctor::protect::note_unprotected(&Client::service(&joined.run_dir, api::controller::SERVICE));
        return Ok(());
    }
    if context.format != Format::Json {
        term::note("next: slipway host start");
        if hosts >= 3 {
            term::note(
                "then: `slipway doctor --protect` lists the data that is still on one host only, and protects it",
            );
        }
    }
    Ok(())
}

/// This machine's address on the way to a host, if that way is not the default route, as on a cloud's private network.
fn private_address(host: &str) -> Option<IpAddr> {
    // Connecting a UDP socket chooses a route, and sends nothing.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(host).ok()?;
    let own = socket.local_addr().ok()?.ip();
    let is_default = net::uplink_address().ok()?.is_some_and(|uplink| own == uplink);
    let found = Some(own).filter(|own| !is_default && !own.is_loopback())?;
    term::note(&format!("the other hosts will reach this one at {found}; --address chooses another"));
    Some(found)
}

fn request_join(address: &str, token: &Token, request: &JoinRequest) -> Result<JoinReply> {
    let is_right = |certificate: &[u8], digest: &[u8]| trust::digest_of(certificate)[..16] == *digest;
    // The cluster's id is not known yet, so the server is verified by the CA digest in the token.
    let connector = Connector::pinned(is_right, token.authority.to_vec()).to(JOIN_TARGET);
    let client =
        Client::remote(&Remote::new(vec![address.to_owned()], connector)).timeout(Some(Duration::from_secs(30)));
    let reply = client.call(&JOIN, &[], request);
    if let Err(error) = &reply
        && os::text::chain(error).contains("UnknownIssuer")
    {
        let text = format!("{address} is not the cluster that this token is for, or the token is mistyped");
        return Err(Fault::InvitationInvalid.error(text).into());
    }
    reply.with_context(|| format!("join the cluster at {address}"))
}
