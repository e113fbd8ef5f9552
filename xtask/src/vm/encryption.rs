//! `vm encryption`: the test bed's scenario of that name, with whole clusters on a kernel that has WireGuard.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::{Machine, boot, disk, do_it, early, put};

/// The programs of the test bed, of a host and of the scenario.
const PACKAGES: &str = "busybox-static,iproute2,nftables,slirp4netns,openssh-client,procps,mmdebstrap,tcpdump,iperf3,\
    wireguard-tools,git,ca-certificates,postgresql-client,python3-psycopg2";

/// The stack layers of the system apps, of a Python app and of a database. The guest has no network to make them.
const LAYERS: [&str; 7] = ["run-", "git-", "python-3.13-", "installer-", "postgresql-18-", "pgbouncer-", "redis-"];

/// The guest's clock advances by a nanosecond per instruction. Leases then do not expire because emulation is slow, and throughput
/// does not depend on the load of this machine.
const PROCESSORS: [&str; 4] = ["-accel", "tcg", "-icount", "shift=0"];

/// Run the scenario with the release binary, or with the one that `SLIPWAY_BIN` names. `TESTBED_BIN` names a test bed that is
/// already built.
pub(super) fn run(place: &Path, kernel: &Path, parts: &[String]) -> Result<()> {
    let binary =
        std::env::var("SLIPWAY_BIN").or_else(|_| crate::ci::build_binary(&["--release", "--package", "slipway"]))?;
    let testbed = std::env::var_os("TESTBED_BIN").map_or_else(build_testbed, |path| Ok(path.into()))?;
    let root = super::debian(&place.join("debian"), kernel, "bookworm", PACKAGES)?;
    copy_layers(&root)?;
    put(Path::new("testbed/vm/start"), &root.join("sbin/start"))?;
    for (program, name) in [(binary.into(), "slipway"), (testbed, "testbed")] {
        do_it(Command::new("strip").arg("-o").arg(root.join("usr/bin").join(name)).arg(program))?;
    }
    fs::write(root.join("tests"), format!("SLIPWAY_BIN=/usr/bin/slipway testbed encryption {}\n", parts.join(" ")))?;
    boot(Machine::Amd64, kernel, &early(place, kernel)?, &disk(place, &root)?, &PROCESSORS)
}

fn build_testbed() -> Result<PathBuf> {
    crate::cargo(&["build", "--quiet", "--package", "testbed", "--bin", "testbed"], &[])?;
    Ok(std::env::current_exe()?.with_file_name("testbed"))
}

/// Put the test bed's cached layers at the same path in the guest.
fn copy_layers(root: &Path) -> Result<()> {
    let cache = crate::ci::cache::dir().join("layers/stack");
    ensure!(cache.exists(), "there are no stack layers yet: `cargo xtask test stack_layers` makes them");
    let copy = root.join(cache.strip_prefix("/")?);
    if copy.exists() {
        fs::remove_dir_all(&copy)?;
    }
    fs::create_dir_all(&copy)?;
    for entry in fs::read_dir(&cache)?.flatten() {
        if LAYERS.iter().any(|layer| entry.file_name().to_string_lossy().starts_with(layer)) {
            do_it(Command::new("cp").arg("-a").arg(entry.path()).arg(&copy))?;
        }
    }
    Ok(())
}
