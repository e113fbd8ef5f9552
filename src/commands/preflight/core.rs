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

/// The Debian releases that are tested.
const TESTED: [&str; 2] = ["12", "13"];

/// Programs that make and copy stack layers, each with its package.
pub(super) const PROGRAMS: [(&str, &str); 7] = [
    ("apt-get", "apt"),
    ("flock", "util-linux"),
    ("mmdebstrap", "mmdebstrap"),
    ("mount", "mount"),
    ("setpriv", "util-linux"),
    ("tar", "tar"),
    ("unshare", "util-linux"),
];

/// The first two bytes of the /16 networks that a new cluster tries, in order. They avoid 100.64.0.0/10 (Tailscale), Docker's
/// first pools, the defaults of Kubernetes distributions and home routers. The later ones serve where a provider routes all
/// of 10.0.0.0/8.
const NETWORKS: [[u8; 2]; 6] = [[10, 213], [10, 183], [10, 157], [172, 29], [172, 27], [172, 25]];

/// The command that checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The first host makes the stack layers.
    Init,
    /// A further host can also take layers from the others.
    Join,
}

/// Facts about the machine.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub kernel: String,
    /// The text of `/etc/os-release`.
    pub os_release: String,
    pub memory_bytes: Option<u64>,
    /// Entries of [`PROGRAMS`].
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
        error(problem, "install a newer kernel and reboot; Debian 12 and 13 have one");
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
    let distribution = distribution(&machine.os_release, layers);
    let can_make_layers = distribution.as_ref().is_none_or(|(_, can)| *can);
    found.extend(distribution.map(|(found, _)| found));
    if can_make_layers && !machine.missing_programs.is_empty() {
        let (programs, mut packages): (Vec<&str>, Vec<&str>) = machine.missing_programs.iter().copied().unzip();
        packages.sort_unstable();
        packages.dedup();
        let problem = format!("programs that make stack layers are missing: {}", programs.join(", "));
        found.push(finding(layers, problem, format!("apt-get install {}", packages.join(" "))));
    }
    found
}

/// The finding for an untested distribution, and whether stack layers can be made from its packages.
fn distribution(os_release: &str, layers: Severity) -> Option<(Finding, bool)> {
    let field = |name: &str| {
        let value = os_release.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().trim().trim_matches(['"', '\''])
    };
    let name = Some(field("PRETTY_NAME")).filter(|name| !name.is_empty()).unwrap_or("this distribution");
    let release = version(field("VERSION_ID"));
    // The base layer needs the package usr-is-merged, which came with these releases. Debian's testing has no number.
    let can_make_layers = match field("ID") {
        "debian" if TESTED.contains(&field("VERSION_ID")) => return None,
        "debian" => release.is_none_or(|release| release >= (12, 0)),
        "ubuntu" => release.is_none_or(|release| release >= (24, 4)),
        _ => field("ID_LIKE").split(' ').any(|like| like == "debian" || like == "ubuntu"),
    };
    let tested = format!("Debian {}", TESTED.join(" or "));
    Some(if can_make_layers {
        (finding(Severity::Warning, format!("{name} is untested"), format!("{tested} is")), true)
    } else {
        (
            finding(
                layers,
                format!("stack layers cannot be made from the packages of {name}"),
                format!("use {tested}"),
            ),
            false,
        )
    })
}

/// The first two numbers of `6.1.0-18-amd64`, `22.04` or `12`.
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
