//! Whether a machine can be a host, and which subnet its jobs get. Pure.

use std::net::Ipv4Addr;

use net::{HostRoute, Subnet};
use types::{ApiError, Fault};

/// Older kernels cannot show an image's files under the ids of a job.
const KERNEL_MIN: (u32, u32) = (5, 19);

/// The system apps and the smallest build reserve 512 MiB. A 1 GB machine reports 850 to 980 MiB.
const MEMORY_BYTES_MIN: u64 = 700 << 20;

/// The stack, layers and logs of even one app need this much.
const DISK_BYTES_MIN: u64 = 1 << 30;

/// The kernel modules for the roots and the network of jobs. Kernels for small virtual machines and boards leave some out.
const MODULES: [&str; 6] = ["bridge", "nf_tables", "nft_masq", "overlay", "veth", "vxlan"];

/// The first two bytes of the /16 networks that a new cluster tries, in order. They avoid 100.64.0.0/10 (Tailscale), Docker's
/// first pools, the defaults of Kubernetes distributions and home routers. The later ones serve where a provider routes all
/// of 10.0.0.0/8.
const NETWORKS: [[u8; 2]; 6] = [[10, 213], [10, 183], [10, 157], [172, 29], [172, 27], [172, 25]];

/// The command that checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The first host makes the stack layers.
    Init,
    /// It takes the first of them from a release.
    InitWithLayers,
    /// A further host can also take layers from the others.
    Join,
}

/// Facts about the machine.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Machine {
    pub kernel: String,
    pub missing_modules: Vec<&'static str>,
    /// Whether anything names a mirror of Debian.
    pub has_mirror: bool,
    /// Whether its only default route is for IPv6.
    pub is_ipv6_only: bool,
    /// Whether the address that it advertises is of IPv6.
    pub has_ipv6_address: bool,
    pub memory_bytes: Option<u64>,
    /// Programs that make and copy stack layers, each with its package.
    pub missing_programs: Vec<(&'static str, &'static str)>,
    pub missing_controllers: Vec<&'static str>,
    pub has_user_namespaces: bool,
    /// Whether a program has port 53 on all addresses.
    pub is_dns_port_taken: bool,
    pub data_dir: String,
    pub is_data_on_overlay: bool,
    pub disk_free_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Warning,
    Error,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub severity: Severity,
    pub problem: String,
    pub fix: String,
}

fn finding(severity: Severity, problem: impl Into<String>, fix: impl Into<String>) -> Finding {
    Finding { severity, problem: problem.into(), fix: fix.into() }
}

/// All problems of the machine.
pub(super) fn check(machine: &Machine, purpose: Purpose) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut error = |problem: String, fix: &str| found.push(finding(Severity::Error, problem, fix));
    if version(&machine.kernel).is_some_and(|kernel| kernel < KERNEL_MIN) {
        let problem = format!("Linux {} is older than {}.{}", machine.kernel, KERNEL_MIN.0, KERNEL_MIN.1);
        error(
            problem,
            "install a newer kernel and reboot; on Ubuntu 22.04 that is the package linux-generic-hwe-22.04",
        );
    }
    // A single host has no use for VXLAN.
    let modules = Vec::from_iter(
        machine.missing_modules.iter().copied().filter(|name| *name != "vxlan" || purpose == Purpose::Join),
    );
    if !modules.is_empty() {
        let fix = "install the distribution's full kernel, or on Ubuntu the package linux-modules-extra of this one";
        error(format!("kernel modules are missing: {}", modules.join(", ")), fix);
    }
    if let Some(bytes) = machine.memory_bytes.filter(|bytes| *bytes < MEMORY_BYTES_MIN) {
        error(
            format!("it has {} MiB of memory, too little for a build", bytes >> 20),
            "use a machine with 1 GB or more",
        );
    }
    if !machine.missing_controllers.is_empty() {
        let problem = format!("cgroup controllers are missing: {}", machine.missing_controllers.join(", "));
        error(problem, "remove cgroup_disable= from the kernel command line, or add cgroup_enable=memory, and reboot");
    }
    if !machine.has_user_namespaces {
        error(
            "user namespaces are disabled".to_owned(),
            "sysctl -w user.max_user_namespaces=15000, and keep that in /etc/sysctl.d",
        );
    }
    if machine.is_dns_port_taken {
        let problem = "another DNS server has port 53 on all addresses, and jobs need it on their bridge".to_owned();
        error(
            problem,
            "bind that server to its own addresses (dnsmasq: bind-interfaces); `ss -lunp 'sport = 53'` names it",
        );
    }
    if machine.is_data_on_overlay {
        error(
            format!("{} is on overlayfs, which cannot hold the roots of jobs", machine.data_dir),
            "choose a directory on ext4, XFS or btrfs with --data-dir",
        );
    }
    if let Some(free) = machine.disk_free_bytes.filter(|free| purpose == Purpose::Join && *free < DISK_BYTES_MIN) {
        let problem = format!("{} has only {} MiB free", machine.data_dir, free >> 20);
        found.push(finding(
            Severity::Warning,
            problem,
            "free some space there, or choose another disk with --data-dir",
        ));
    }
    let layers = if purpose == Purpose::Init { Severity::Error } else { Severity::Warning };
    if !machine.has_mirror {
        let fix = "set DEBIAN_MIRROR to the URL of one, or install mmdebstrap, whose default is then used";
        found.push(finding(layers, "this build knows no mirror of Debian, from which stack layers are made", fix));
    }
    if machine.is_ipv6_only {
        let problem = "this machine reaches the internet only by IPv6, and jobs have only IPv4, so builds cannot download anything";
        let fix = "give it an IPv4 default route (an address, a NAT gateway or clatd), or set HTTPS_PROXY to a proxy on a private IPv4 network";
        found.push(finding(Severity::Warning, problem, fix));
    }
    if machine.has_ipv6_address {
        let problem = "jobs on different hosts reach each other only over IPv4, and --address is of IPv6";
        found.push(finding(
            Severity::Warning,
            problem,
            "use the address on a private IPv4 network that all hosts share",
        ));
    }
    if !machine.missing_programs.is_empty() {
        let (programs, mut packages): (Vec<&str>, Vec<&str>) = machine.missing_programs.iter().copied().unzip();
        packages.sort_unstable();
        packages.dedup();
        let problem = format!("programs that make stack layers are missing: {}", programs.join(", "));
        found.push(finding(layers, problem, format!("install the packages {}", packages.join(", "))));
    }
    found
}

/// The [`MODULES`] that are in neither `modules.builtin` nor `modules.dep`. Without those files, as in a container, nothing is known.
pub(super) fn missing_modules(lists: &[String; 2]) -> Vec<&'static str> {
    let is_missing = |name: &&str| lists.iter().all(|list| !list.is_empty() && !list.contains(&format!("/{name}.ko")));
    MODULES.into_iter().filter(is_missing).collect()
}

/// Whether `/proc/net/ipv6_route` has a default route. The kernel's own, which rejects everything, is on the loopback interface.
pub(super) fn has_ipv6_default_route(routes: &str) -> bool {
    routes.lines().any(|line| line.split_whitespace().nth(1) == Some("00") && !line.trim_end().ends_with(" lo"))
}

/// The first two numbers of `6.1.0-18-amd64`.
fn version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next().and_then(Result::ok).unwrap_or(0)))
}

/// The routes that claim addresses: all but default routes, the two halves with which VPNs replace them, and routes that an earlier
/// cluster left on our own interfaces.
pub(super) fn in_use(mut routes: Vec<HostRoute>, bridge: &str) -> Vec<HostRoute> {
    let is_ours = |name: &str| name.strip_prefix(bridge).is_some_and(|rest| ["", "x", "a", "b"].contains(&rest));
    routes.retain(|route| route.destination.prefix() >= 8 && !route.interface.as_deref().is_some_and(is_ours));
    routes
}

/// The first host's subnet: the first /24 of a /16 that is free, since hosts that join get the others.
pub(crate) fn choose_subnet(routes: &[HostRoute]) -> Result<Subnet, ApiError> {
    let networks = NETWORKS.iter().filter_map(|[first, second]| Subnet::of(Ipv4Addr::new(*first, *second, 0, 0), 16));
    let mut free = networks.filter(|network| !routes.iter().any(|route| route.destination.overlaps(*network)));
    free.find_map(|network| Subnet::of(network.base(), 24))
        .ok_or_else(|| Fault::SubnetOverlaps.error("every default subnet for jobs overlaps a route of this machine"))
}

/// Refuse a subnet that the operator chose if it overlaps a route.
pub(crate) fn refuse_overlap(subnet: Subnet, routes: &[HostRoute]) -> Result<(), ApiError> {
    let Some(route) = routes.iter().find(|route| route.destination.overlaps(subnet)) else { return Ok(()) };
    let through = route.interface.as_ref().map(|name| format!(" through {name}")).unwrap_or_default();
    let error =
        Fault::SubnetOverlaps.error(format!("subnet {subnet} overlaps the route to {}{through}", route.destination));
    Err(match choose_subnet(routes) {
        Ok(free) => error.hint(format!("--subnet {free} is free, and is the default")),
        Err(_) => error,
    })
}

#[cfg(test)]
mod tests;
