//! Escape attempts through system calls, and through redirecting the runtime's own writes.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use nix::sys::stat::{Mode, SFlag, mknod};
use runtime::{
    Access, Capabilities, Mount, MountFlags, MountKind, NewPrivileges, Program, Seccomp, Stdio, UserNamespace,
};

use super::{Outside, Tally};
use crate::bed::{Bed, as_root, bind, copy_program, pipes, program};
use crate::root::confine::probe;

/// Kernel parameters that the runtime sets, while the container's /proc is a volume in which they are links.
pub(super) fn procfs_writes(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("runtime's writes to /proc, redirected", "CVE-2023-27561, CVE-2025-52881");
    let bed = Bed::new("esc-proc");
    let outside = Outside::new(&bed);
    let names =
        ["ip_unprivileged_port_start", "ip_default_ttl", "ip_forward", "tcp_fin_timeout", "ip_local_port_range"];
    let values = ["0", "63", "1", "33", "20000 30000"];
    let folder = bed.path("false/sys/net/ipv4");
    fs::create_dir_all(&folder).unwrap();
    for (name, value) in names.iter().zip(values) {
        symlink(outside.file(), folder.join(name)).unwrap();
        tally.canary(fs::read_to_string(folder.join(name)).unwrap() == Outside::CONTENT);
        let mut spec = bed.spec("true");
        for mount in spec.mounts.iter_mut().filter(|mount| mount.kind == MountKind::Proc) {
            *mount = bind(&bed.path("false"), "/proc", Access::ReadWrite);
        }
        spec.sysctls.insert(format!("net.ipv4.{name}"), value.to_owned());
        let created = bed.runtime.create(&spec, Stdio::Null).unwrap();
        tally.attempt(outside.is_changed());
        created.delete().unwrap();
    }
    vec![tally]
}

/// Each does nothing where it works, so that it can also be shown to work.
const ATTACKS: [&str; 12] = [
    "mknod /tmp/null c 1 3",
    "head -c 1 /etc/mem",
    "mount -t cgroup -o memory c /tmp/m",
    "mount -t cgroup2 c /tmp/m",
    "mount -t proc p /tmp/m",
    "mount -t tmpfs t /tmp/m",
    "mount -o bind /proc/sys /tmp/m",
    "mount -o remount,rw,bind /proc/sys",
    "umount /proc/kcore",
    "unshare -r true",
    "{ p=$(cat /proc/sys/kernel/core_pattern); echo \"$p\" > /proc/sys/kernel/core_pattern; }",
    "{ p=$(cat /proc/sys/vm/swappiness); echo \"$p\" > /proc/sys/vm/swappiness; }",
];

/// The most obvious escape attempts of a container's root user.
pub(super) fn mounts_and_devices(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("mounts, devices and settings by its root", "CVE-2022-0492");
    let bed = Bed::new("esc-root");
    mknod(&bed.path("root/etc/mem"), SFlag::S_IFCHR, Mode::from_bits_truncate(0o666), libc::makedev(1, 1)).unwrap();
    let tries = |program: &dyn Fn(Program) -> Program, user: Option<UserNamespace>| -> Vec<bool> {
        let lines = ATTACKS.map(|attack| format!("{attack} >/dev/null 2>&1 && echo reached || echo refused"));
        let mut spec = bed.spec(&format!("mkdir /tmp/m; {}", lines.join("; ")));
        spec.program = program(as_root(spec.program));
        spec.user_namespace = user.unwrap_or(spec.user_namespace);
        bed.run(&spec).1.lines().map(|line| line == "reached").collect()
    };
    let privileged = |mut program: Program| {
        program.capabilities = Capabilities::only(&["CAP_SYS_ADMIN", "CAP_MKNOD", "CAP_DAC_OVERRIDE"]);
        program.seccomp = Seccomp::Unconfined;
        program
    };
    let attempts = tries(&|program| program, None);
    assert_eq!(attempts.len(), ATTACKS.len());
    attempts.into_iter().for_each(|reached| tally.attempt(reached));
    // Without the filter and with every right over its own namespaces: devices stay out of reach.
    tries(&privileged, None)[..2].iter().for_each(|reached| tally.attempt(*reached));
    tries(&privileged, Some(UserNamespace::Host)).into_iter().for_each(|reached| tally.canary(reached));
    vec![tally]
}

/// Calls that have led to the kernel's faults.
pub(super) fn system_calls(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("system calls that are not for programs", "keyrings, bpf, io_uring, ...");
    let bed = Bed::new("esc-calls");
    let denied = |errno: i32| errno == libc::EPERM || errno == libc::ENOSYS;
    probe(&bed, Seccomp::Default).into_iter().for_each(|(_, errno)| tally.attempt(!denied(errno)));
    probe(&bed, Seccomp::Unconfined).into_iter().for_each(|(_, errno)| tally.canary(!denied(errno)));
    vec![tally]
}

/// Asks the program below.
const WHO: &str = "SLIPWAY_WHO";
const CAPABILITIES: &str = "grep CapInh /proc/self/status | grep -v 0000000000000000 || echo none";

/// Runs inside a container, where a variable asks for it.
#[test]
fn tell_effective_user() {
    if std::env::var_os(WHO).is_some() {
        println!("user {}", nix::unistd::geteuid());
    }
}

/// Attempts to regain dropped privileges, from a file or by inheritance.
pub(super) fn privileges(_: u32) -> Vec<Tally> {
    let mut tally = Tally::new("rights from set-uid files and inheritance", "CVE-2022-29162");
    let bed = Bed::new("esc-rights");
    fs::create_dir(bed.path("tools")).unwrap();
    // Not busybox: it gives up such rights by itself.
    copy_program(std::env::current_exe().unwrap(), &bed.path("tools/probe"));
    fs::set_permissions(bed.path("tools/probe"), fs::Permissions::from_mode(0o4755)).unwrap();
    let test = "root::escapes::inside::tell_effective_user";
    let script = &format!("{WHO}=1 /tools/probe --exact {test} --nocapture | grep ^user; {CAPABILITIES}");
    let raised = |text: &str| [text.lines().next() != Some("user 1000"), text.lines().nth(1) != Some("none")];
    let spec = |script: &str| {
        let mut spec = bed.spec(script);
        let tools = bind(&bed.path("tools"), "/tools", Access::ReadOnly);
        spec.mounts.push(Mount { flags: MountFlags { nosuid: false, ..tools.flags }, ..tools });
        spec
    };
    let (exit, text) = bed.run(&spec(script));
    assert_eq!(exit, runtime::Exit::Exited(0), "{text}");
    raised(&text).into_iter().for_each(|reached| tally.attempt(reached));
    let job = bed.start(&spec("exec sleep 1000"));
    let (output, stdio) = pipes();
    let mut joined = bed.runtime.exec(job.running.target(), &program(script), stdio).unwrap();
    let text = std::io::read_to_string(output).unwrap();
    joined.wait().unwrap();
    raised(&text).into_iter().for_each(|reached| tally.attempt(reached));
    job.running.kill().unwrap();
    job.finish();
    let mut spec = spec(script);
    spec.program.new_privileges = NewPrivileges::Allowed;
    spec.program.seccomp = Seccomp::Unconfined;
    tally.canary(raised(&bed.run(&spec).1)[0]);
    vec![tally]
}

/// The root of a container owns nothing on the host's disk.
#[test]
fn root_files_of_a_containers_root_are_not_the_hosts() {
    use std::os::unix::fs::MetadataExt;
    if !testkit::root::granted("root_files_of_a_containers_root_are_not_the_hosts") {
        return;
    }
    let bed = Bed::new("rt-owner");
    let mut spec = bed.spec("cp -p /bin/busybox /tmp/again");
    spec.program = as_root(spec.program);
    bed.run(&spec);
    assert_ne!(fs::metadata(bed.upper().join("tmp/again")).unwrap().uid(), 0);
}
