//! Preflight checks that `init` and `join` run before they create anything. This file gathers facts; `core` decides.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, Result};
use cli::support::term;
use containerd_lite::stack::{StackOptions, tools};
use hostd::bootstrap;
use hostd::config::Config;
use net::HostRoute;
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use runtime::cgroup::{Controller, Hierarchies};
use types::Fault;

mod core;

use self::core::{Machine, Severity};
pub(crate) use self::core::{Purpose, choose_subnet, refuse_overlap};

/// Fails with all errors at once if the machine cannot be a host, and prints the warnings.
pub(crate) fn check(config: &Config, purpose: Purpose) -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Fault::NotRoot.error("a host is set up by root").into());
    }
    hostd::linkage::check_static()?;
    let findings = core::check(&machine(config)?, purpose);
    let (errors, warnings): (Vec<_>, Vec<_>) = findings.iter().partition(|found| found.severity == Severity::Error);
    for warning in warnings {
        term::note(&format!("warning: {}; {}", warning.problem, warning.fix));
    }
    if errors.is_empty() {
        return Ok(());
    }
    let problems: Vec<&str> = errors.iter().map(|error| error.problem.as_str()).collect();
    let fixes: Vec<&str> = errors.iter().map(|error| error.fix.as_str()).collect();
    let hint = format!("{}\nnothing was created; --skip-checks continues anyway", fixes.join("\n"));
    Err(Fault::MachineUnfit.error(format!("this machine cannot be a host: {}", problems.join("; "))).hint(hint).into())
}

/// Ask for the public address of a host with a public domain, if its interfaces have none.
pub(crate) fn note_public_address(config: &Config) {
    let addresses = hostd::public_addresses(config).unwrap_or_default();
    let is_for_the_internet = api::acme::AcmeSettings::default().can_certify(&format!("app.{}", config.domain));
    let private = addresses
        .iter()
        .find(|address| !api::entry::is_public(**address) && !config.public_addresses.contains(address));
    if let Some(private) = private.filter(|_| is_for_the_internet) {
        term::note(&format!(
            "{private} is a private address; if the provider maps a public one to it, put that into DNS, and name it with \
             `slipway init --public-address ADDRESS`"
        ));
    }
}

/// The routes that a subnet for jobs must not overlap.
pub(crate) fn routes(config: &Config) -> Result<Vec<HostRoute>> {
    Ok(core::in_use(net::routes().context("list this machine's routes")?, &bootstrap::bridge(config)))
}

fn machine(config: &Config) -> Result<Machine> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let groups = Hierarchies::detect()?;
    let has =
        |controller: &Controller| groups.v1.contains_key(controller) || groups.v2_controllers.contains(controller);
    // The directory may not exist yet.
    let disk = config.data_dir.ancestors().find_map(|dir| Some((dir, statfs(dir).ok()?)));
    let kernel = read("/proc/sys/kernel/osrelease").trim().to_owned();
    let modules = ["builtin", "dep"].map(|list| read(&format!("/lib/modules/{kernel}/modules.{list}")));
    Ok(Machine {
        kernel,
        missing_modules: core::missing_modules(&modules),
        has_mirror: StackOptions::of_host(config.data_dir.join("stack")).has_mirror(),
        is_ipv6_only: net::uplink_address()?.is_none() && core::has_ipv6_default_route(&read("/proc/net/ipv6_route")),
        has_ipv6_address: config.address.is_some_and(|address| address.is_ipv6()),
        memory_bytes: os::memory::total_bytes(),
        missing_programs: tools::HOST_PROGRAMS.into_iter().filter(|(name, _)| !tools::has_program(name)).collect(),
        missing_controllers: [Controller::Memory, Controller::Cpu, Controller::Pids]
            .into_iter()
            .filter(|one| !has(one))
            .map(Controller::name)
            .collect(),
        has_user_namespaces: Path::new("/proc/self/ns/user").exists()
            && read("/proc/sys/user/max_user_namespaces").trim() != "0",
        // This address is unused, so only a socket bound to all addresses conflicts.
        is_dns_port_taken: UdpSocket::bind((Ipv4Addr::new(127, 83, 87, 53), 53))
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse),
        data_dir: config.data_dir.display().to_string(),
        is_data_on_overlay: disk.is_some_and(|(_, disk)| disk.filesystem_type() == OVERLAYFS_SUPER_MAGIC),
        disk_free_bytes: disk
            .map(|(_, disk)| disk.blocks_available().saturating_mul(u64::try_from(disk.block_size()).unwrap_or(4096))),
    })
}
