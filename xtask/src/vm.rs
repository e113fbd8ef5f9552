//! `vm`: tests of the runtime and the host agent on Debian's own kernel with cgroup v2 only, as most hosts have. QEMU runs
//! without hardware acceleration, so it works everywhere, about twenty times slower than the machine.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

mod encryption;
mod machine;
mod runtime_bench;

use machine::Machine;

/// Crates, and the tests of theirs that are run. What is left out needs other programs, or times that this machine cannot keep.
const TESTS: [(&str, &[&str]); 2] = [
    (
        "runtime",
        &["--skip", "root_no_escape_reaches_the_host", "--skip", "engines", "--skip", "without_a_mount_namespace"],
    ),
    ("containerd-lite", &["root_", "--skip", "root_limits_are_told_while_the_job_goes_on", "--skip", "root_flood_"]),
];

/// What the disk is found with, before there is anything else.
const EARLY_MODULES: [&str; 6] =
    ["virtio_ring", "virtio", "virtio_pci_modern_dev", "virtio_pci_legacy_dev", "virtio_pci", "virtio_blk"];

/// With names, only tests that contain one of them are run. `systemd` runs those that need it, on a small Debian.
/// A leading `arm64` selects that architecture.
pub(crate) fn run(names: &[String]) -> Result<()> {
    if let Some(args) = names.strip_prefix(&["journey".to_owned()]) {
        return journey(args);
    }
    let with_systemd = names == ["systemd"];
    let names = if with_systemd { &["root_oci_scope_is_systemds".to_owned()] } else { names };
    let (machine, names) = match names.strip_prefix(&["arm64".to_owned()]) {
        Some(names) => (Machine::Arm64, names),
        None => (Machine::Amd64, names),
    };
    for (program, package) in [machine.qemu(), ("mkfs.ext4", "e2fsprogs"), machine.strip()] {
        let found = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        found.with_context(|| format!("{program} is missing: apt-get install --no-install-recommends {package}"))?;
    }
    let place = machine.place();
    let kernel = machine.kernel()?;
    match (machine, names) {
        (Machine::Amd64, [first, parts @ ..]) if first == "encryption" => {
            return encryption::run(place, &kernel, parts);
        }
        (Machine::Amd64, [only]) if only == "bench-runtime" => return runtime_bench::run(place, &kernel),
        _ => {}
    }
    let root = place.join("root");
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    if with_systemd {
        do_it(
            Command::new("mmdebstrap")
                .args(["--variant=minbase", "--include=systemd,busybox-static", "bookworm"])
                .arg(&root),
        )?;
        put(Path::new("testbed/vm/tests.service"), &root.join("etc/systemd/system/tests.service"))?;
    } else {
        tree(&root, &kernel)?;
        add_dynamic_programs(&root, &machine.programs()?)?;
    }
    put(Path::new("testbed/vm/start"), &root.join("sbin/start"))?;
    do_it(Command::new("cp").arg("-r").arg(kernel.join("lib/modules")).arg(root.join("lib")))?;
    let mut script = String::from("failed=0\ncd /tmp\n");
    for (package, usual) in TESTS {
        let options = if names.is_empty() { usual.join(" ") } else { names.join(" ") };
        for program in build(machine, package)? {
            let target = root.join(program.path.strip_prefix("/")?);
            fs::create_dir_all(target.parent().context("a program lies in a folder")?)?;
            do_it(Command::new(machine.strip().0).arg("-o").arg(&target).arg(&program.path))?;
            if program.is_test {
                script.push_str(&format!("{} --test-threads 2 {options} || failed=1\n", program.path.display()));
            }
        }
    }
    fs::write(root.join("tests"), script + "exit $failed\n")?;
    boot(machine, &kernel, &early(place, &kernel)?, &disk(place, &root)?, &["-accel", "tcg,thread=multi", "-smp", "2"])
}

/// A minimal Debian with the kernel's modules. It is kept for later runs.
fn debian(root: &Path, kernel: &Path, suite: &str, packages: &str) -> Result<PathBuf> {
    // Written last, so a root with it is complete.
    let stamp = root.join("packages");
    if !fs::read_to_string(&stamp).is_ok_and(|installed| installed == packages) {
        if root.exists() {
            fs::remove_dir_all(root)?;
        }
        do_it(Command::new("mmdebstrap").args(["--variant=minbase", "--include", packages, suite]).arg(root))?;
        do_it(Command::new("cp").arg("-r").arg(kernel.join("lib/modules")).arg(root.join("lib")))?;
        fs::write(root.join("etc/resolv.conf"), "")?;
        symlink("/bin/busybox", root.join("sbin/modprobe"))?;
        fs::write(stamp, packages)?;
    }
    Ok(root.to_owned())
}

/// An ext4 image with the contents of `root`.
fn disk(place: &Path, root: &Path) -> Result<PathBuf> {
    let disk = place.join("disk");
    drop(fs::File::create(&disk)?.set_len(8 << 30));
    do_it(Command::new("mkfs.ext4").args(["-q", "-F", "-d"]).arg(root).arg(&disk))?;
    Ok(disk)
}

/// Run `testbed/vm/journey.rs` on the release binary, or on the one that `SLIPWAY_BIN` names. An arm64 server has its own,
/// which `SERVER_BIN` may name.
fn journey(args: &[String]) -> Result<()> {
    let build =
        |machine: Machine| crate::ci::build_binary_with(machine.cargo()?, &["--release", "--package", "slipway"]);
    let binary = std::env::var("SLIPWAY_BIN").or_else(|_| build(Machine::Amd64))?;
    let server = match args.first().map(String::as_str) {
        Some("arm64") => std::env::var("SERVER_BIN").or_else(|_| build(Machine::Arm64))?,
        _ => binary.clone(),
    };
    let mut command = vec!["run", "--quiet", "--package", "testbed", "--bin", "vm-journey", "--"];
    command.extend(args.iter().map(String::as_str));
    crate::cargo(&command, &[("SLIPWAY_BIN", &binary), ("SERVER_BIN", &server)])
}

fn find(dir: &Path, is_it: impl Fn(&str) -> bool) -> Option<PathBuf> {
    let mut entries = fs::read_dir(dir).ok()?.flatten();
    entries.find(|entry| entry.file_name().to_str().is_some_and(&is_it)).map(|entry| entry.path())
}

/// Folders, and busybox under all its names.
fn tree(root: &Path, kernel: &Path) -> Result<()> {
    for folder in ["bin", "sbin", "etc", "lib", "proc", "sys", "dev", "tmp", "run", "root", "disk"] {
        fs::create_dir_all(root.join(folder))?;
    }
    put(&kernel.join("bin/busybox"), &root.join("bin/busybox"))?;
    let names = Command::new("/bin/busybox").arg("--list").output().context("package busybox-static")?.stdout;
    for name in String::from_utf8(names)?.lines().filter(|name| *name != "busybox") {
        symlink("busybox", root.join("bin").join(name))?;
    }
    // The kernel looks there for who loads its modules.
    symlink("/bin/busybox", root.join("sbin/modprobe"))?;
    fs::write(root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")?;
    fs::write(root.join("etc/group"), "root:x:0:\n")?;
    Ok(())
}

/// Replace busybox's `cat` and `nsenter`: the escape suite needs programs with a binary of their own, and with libraries.
fn add_dynamic_programs(root: &Path, unpacked: &Path) -> Result<()> {
    for prefix in [unpacked.to_owned(), unpacked.join("usr")] {
        for libraries in ["lib", "lib64"].map(|name| prefix.join(name)).iter().filter(|path| path.exists()) {
            do_it(Command::new("cp").arg("-a").arg(libraries).arg(root))?;
        }
        for name in ["bin/cat", "bin/nsenter"].iter().filter(|name| prefix.join(name).exists()) {
            do_it(Command::new("cp").arg("--remove-destination").arg(prefix.join(name)).arg(root.join(name)))?;
        }
    }
    Ok(())
}

fn put(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).with_context(|| format!("copy {}", from.display()))?;
    Ok(fs::set_permissions(to, fs::Permissions::from_mode(0o755))?)
}

struct Program {
    path: PathBuf,
    is_test: bool,
}

/// The integration tests of a crate, and the programs that they start.
fn build(machine: Machine, package: &str) -> Result<Vec<Program>> {
    let options = ["test", "--no-run", "--package", package, "--message-format=json-render-diagnostics"];
    let output = machine.cargo()?.args(options).stderr(Stdio::inherit()).output().context("start cargo test")?;
    ensure!(output.status.success(), "cargo test failed");
    let text = String::from_utf8(output.stdout)?;
    let program = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let path = PathBuf::from(message["executable"].as_str()?);
        // Unit tests need no kernel, but the runtime's check its tables of system calls, which differ by architecture.
        let kind = &message["target"]["kind"][0];
        let is_test = kind == "test" || (kind == "lib" && package == "runtime" && machine == Machine::Arm64);
        (is_test || message["profile"]["test"] == false).then_some(Program { path, is_test })
    };
    Ok(text.lines().filter_map(program).collect())
}

/// What the kernel begins with.
fn early(place: &Path, kernel: &Path) -> Result<PathBuf> {
    let root = place.join("early");
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    tree(&root, kernel)?;
    put(Path::new("testbed/vm/early"), &root.join("init"))?;
    let modules = find(&kernel.join("lib/modules"), |_| true).context("the kernel has no modules")?;
    let drivers = modules.join("kernel/drivers");
    for name in EARLY_MODULES {
        let places = ["virtio", "block"].map(|folder| drivers.join(folder).join(format!("{name}.ko")));
        let module = places.iter().find(|path| path.exists()).with_context(|| format!("no module {name}"))?;
        fs::copy(module, root.join("lib").join(format!("{name}.ko")))?;
    }
    let archive = std::path::absolute(place.join("early.cpio"))?;
    let pack = format!("find . | busybox cpio -o -H newc > {}", archive.display());
    do_it(Command::new("sh").args(["-c", &pack]).current_dir(&root).stderr(Stdio::null()))?;
    Ok(archive)
}

/// Run the machine to its end and print what it says.
fn boot(machine: Machine, kernel: &Path, early: &Path, disk: &Path, processors: &[&str]) -> Result<()> {
    let image = find(&kernel.join("boot"), |name| name.starts_with("vmlinuz")).context("no kernel in its package")?;
    let drive = format!("file={},format=raw,if=virtio,cache=unsafe", disk.display());
    let mut qemu = Command::new(machine.qemu().0)
        .args(processors)
        .args(machine.options())
        .args(["-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio", "-net", "none"])
        .args(["-m", "4096", "-drive", &drive])
        .arg("-kernel")
        .arg(image)
        .arg("-initrd")
        .arg(early)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("start QEMU")?;
    let mut last = String::new();
    for line in BufReader::new(qemu.stdout.take().context("QEMU has no output")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).trim_end().to_owned();
        eprintln!("{line}");
        if line.starts_with("vm: ") {
            last = line;
        }
    }
    qemu.wait()?;
    if last == "vm: passed" { Ok(()) } else { bail!("the tests in the machine did not pass") }
}

fn do_it(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("start {:?}", command.get_program()))?;
    ensure!(status.success(), "{command:?} failed");
    Ok(())
}
