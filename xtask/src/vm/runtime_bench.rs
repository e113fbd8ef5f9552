//! `vm bench-runtime`: `bench runtime` on a kernel with cgroup v2 only, against the crun of Debian unstable.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::{Machine, boot, disk, do_it, early, put};

const PACKAGES: &str = "busybox-static,crun,gcc,libc6-dev,golang-github-containers-common";

/// `SLIPWAY_BIN` and `BENCH_BIN` name release binaries that are already built.
pub(super) fn run(place: &Path, kernel: &Path) -> Result<()> {
    let slipway =
        std::env::var("SLIPWAY_BIN").or_else(|_| crate::ci::build_binary(&["--release", "--package", "slipway"]))?;
    let bench = std::env::var_os("BENCH_BIN").map_or_else(
        || {
            let built = crate::cargo(&["build", "--quiet", "--release", "--package", "testbed", "--bin", "bench"], &[]);
            built.map(|()| Path::new(&slipway).with_file_name("bench"))
        },
        |path| Ok(path.into()),
    )?;
    let root = super::debian(&place.join("unstable"), kernel, "unstable", PACKAGES)?;
    put(Path::new("testbed/vm/start"), &root.join("sbin/start"))?;
    for (program, name) in [(slipway.into(), "slipway"), (bench, "bench")] {
        do_it(Command::new("strip").arg("-o").arg(root.join("usr/bin").join(name)).arg(program))?;
    }
    // As systemd does on a real host.
    let controllers = "echo +cpu +cpuset +io +memory +pids >/sys/fs/cgroup/cgroup.subtree_control";
    fs::write(root.join("tests"), format!("{controllers}\nSLIPWAY_BIN=/usr/bin/slipway bench runtime 30 --serial\n"))?;
    // The guest's clock advances by a nanosecond per instruction, so the cost of emulation is not measured.
    boot(Machine::Amd64, kernel, &early(place, kernel)?, &disk(place, &root)?, &["-accel", "tcg", "-icount", "shift=0"])
}
