//! A server in QEMU, under software emulation: its own kernel, systemd, cgroup v2 only, and little memory.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use api::host::{STACK, StackProgress};
use rpc::Client;
use types::stack::Distribution;

use super::laptop::{CABLE, SERVER_V4, SERVER_V6};
use super::{Container, Init, Laptop, Server, System};
use crate::gateway::RESOLVER;
use crate::say;
use crate::shell::{self, Output, sh};

/// Time for a shutdown and the next boot.
const BOOT_TIMEOUT: Duration = Duration::from_secs(900);

/// The layers that Python apps and Postgres use. Making one in the guest takes many minutes.
/// A system without Debian's tools makes the last one there all the same, to show that it can.
const LAYERS: [&str; 8] =
    ["git", "python-3.13", "python-3.14", "build", "static", "postgresql-18", "installer", "pgbouncer"];

/// A running virtual machine, reached from a laptop.
#[derive(Debug)]
pub struct Vm<'a> {
    laptop: &'a Laptop,
    dir: PathBuf,
    qemu: Child,
}

impl<'a> Vm<'a> {
    /// Make the image in `dir`, with the package of `binary` in `/srv`, and boot it. The root and the stack layers are kept for
    /// the next run; the console goes to `dir/console.log`.
    ///
    /// # Panics
    /// If it does not boot.
    #[must_use]
    pub fn boot(dir: &Path, system: System, binary: &Path, laptop: &'a Laptop) -> Vm<'a> {
        let root = prepare_root(dir, system, binary);
        std::fs::create_dir_all(root.join("root/.ssh")).unwrap();
        let _ = std::fs::copy(laptop.path(".ssh/id_ed25519.pub"), root.join("root/.ssh/authorized_keys")).unwrap();
        let disk = dir.join("disk");
        std::fs::File::create(&disk).unwrap().set_len(16 << 30).unwrap();
        let _ = sh(
            "mkfs.ext4",
            &["-q", "-F", "-E", "lazy_itable_init=0", "-d", root.to_str().unwrap(), disk.to_str().unwrap()],
        )
        .ok();
        say("booting");
        let _ = laptop.sh(&format!("ip tuntap add {CABLE} mode tap")).ok();
        laptop.take_addresses();
        let vm = Vm { laptop, dir: dir.to_owned(), qemu: start_qemu(dir, system, laptop) };
        vm.wait_for_boot("");
        vm
    }

    fn boot_id(&self) -> Option<String> {
        let read = self.sh("cat /proc/sys/kernel/random/boot_id");
        (read.code == 0).then_some(read.stdout)
    }

    fn wait_for_boot(&self, earlier: &str) {
        let what = format!("a boot; see {}", self.dir.join("console.log").display());
        let _ = testkit::wait_until(&what, BOOT_TIMEOUT, || {
            // Each attempt costs the guest seconds of CPU.
            os::clock::pause(Duration::from_secs(3));
            self.boot_id().filter(|id| id != earlier)
        });
    }
}

/// The root file system in `dir`, with the releases of `binary` and the stack layers in its `/srv`.
pub(super) fn prepare_root(dir: &Path, system: System, binary: &Path) -> PathBuf {
    let root = dir.join("root");
    if !root.exists() {
        let name = format!("{system:?}").to_lowercase();
        say(&format!("making the root file system of {name}"));
        std::fs::create_dir_all(dir).unwrap();
        let _ = sh(
            "sh",
            &["-c", include_str!("image.sh"), "image.sh", root.to_str().unwrap(), SERVER_V4, SERVER_V6, &name],
        )
        .ok();
    }
    super::stage_releases(binary, &root.join("srv"));
    if system == System::Arm64 {
        // A host does not run under the emulation of single programs, so the guest makes all its layers.
        std::fs::create_dir_all(root.join("srv/stack")).unwrap();
    } else {
        say("downloading the package's dependencies and making stack layers, outside the guest");
        fill_caches(&root, system);
    }
    root
}

/// Install the package in a throwaway view of `root`, and keep the downloaded packages and the stack layers that its host makes.
fn fill_caches(root: &Path, system: System) {
    let container = Container::boot(root, &root.join("srv"), Init::Shell);
    let install = match system {
        System::Debian | System::Arm64 => {
            "apt-get update; apt-get install --yes --no-install-recommends /srv/release-1/*.deb
            cp -a /var/cache/apt/archives /srv/archives; cp -a /var/lib/apt/lists /srv/archives/lists"
        }
        System::Ubuntu | System::Bare => "sh /srv/release-1/install.sh --prefix /usr /srv/release-1",
    };
    let start = format!(
        "rm -rf /srv/data /srv/archives; mkdir -p /srv/stack; {install}
        slipway init --data-dir /srv/data; cp -al /srv/stack /srv/data/stack; slipway host start --wait"
    );
    let _ = container.sh(&start).ok();
    let host = Client::socket(&container.path("/run/slipway/host.sock")).timeout(None);
    for layer in &LAYERS[..LAYERS.len() - usize::from(system != System::Debian)] {
        let last =
            host.lines(&STACK, &[layer], &[("distribution", Distribution::CURRENT.as_str())], &()).unwrap().last();
        assert!(matches!(last, Some(Ok(StackProgress::Ready(_)))), "{layer}: {last:?}");
    }
    let keep =
        "slipway host stop; rm -rf /srv/stack /srv/data/stack/apt*; mv /srv/data/stack /srv/stack; rm -rf /srv/data";
    let _ = container.sh(keep).ok();
    drop(container);
    if system != System::Debian {
        return;
    }
    let place = "rm -rf var/lib/apt/lists var/cache/apt/archives; mv srv/archives/lists var/lib/apt/; mv srv/archives var/cache/apt/";
    let _ = shell::run(std::process::Command::new("sh").args(["-ec", place]).current_dir(root)).ok();
}

/// QEMU runs in the laptop's network namespace: the cable is a tap device there, and its own NAT leads to the package mirrors.
fn start_qemu(dir: &Path, system: System, laptop: &Laptop) -> Child {
    std::fs::write(dir.join("resolv.conf"), format!("nameserver {RESOLVER}\n")).unwrap();
    let (machine, console) = match system {
        // The processor of Graviton2 and Ampere Altra.
        System::Arm64 => ("-machine virt -cpu neoverse-n1 -m 2048", "ttyAMA0"),
        // QEMU 7.2 can corrupt the flags register while restic runs, which crashes the guest's kernel. Its ADX is the suspect.
        _ => ("-cpu max,-adx -m 1024", "ttyS0"),
    };
    let options = format!(
        "-accel tcg,thread=multi -smp 2 {machine} -nodefaults -display none -serial file:console.log
        -monitor unix:monitor.sock,server,nowait -kernel root/vmlinuz -initrd root/initrd.img -device virtio-rng-pci
        -drive file=disk,format=raw,if=virtio,cache=unsafe
        -netdev user,id=public,ipv6=off -device virtio-net-pci,netdev=public,mac=52:54:00:00:00:01,romfile=
        -netdev tap,id=cable,ifname={CABLE},script=no,downscript=no -device virtio-net-pci,netdev=cable,mac=52:54:00:00:00:02,romfile="
    );
    let mut command = laptop.command("unshare");
    command.args([
        "--mount",
        "sh",
        "-ec",
        r#"mount --bind resolv.conf /etc/resolv.conf; exec "$0" "$@""#,
        system.programs()[0].0,
    ]);
    command.args(options.split_whitespace()).args(["-append", &format!("root=/dev/vda ro console={console}")]);
    command.current_dir(dir).stdin(Stdio::null()).spawn().unwrap()
}

impl Server for Vm<'_> {
    fn sh(&self, script: &str) -> Output {
        let options =
            "-F none -i .ssh/id_ed25519 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error
            -o BatchMode=yes -o ConnectTimeout=30 -o ServerAliveInterval=30 -o KexAlgorithms=curve25519-sha256";
        let mut ssh = self.laptop.command("ssh");
        ssh.args(options.split_whitespace()).arg(format!("root@{SERVER_V4}"));
        shell::run(ssh.arg(format!("set -e; export NO_COLOR=1\n{script}")))
    }

    fn reboot_by(&mut self, script: &str) {
        let earlier = self.boot_id().unwrap();
        // The connection may be ended by the shutdown that it starts.
        let _ = self.sh(script);
        self.wait_for_boot(&earlier);
    }

    fn reset(&mut self) {
        let earlier = self.boot_id().unwrap();
        // The guest loses its page cache, and with it every write that it has not sent to its disk.
        let mut monitor = UnixStream::connect(self.dir.join("monitor.sock")).unwrap();
        monitor.write_all(b"system_reset\n").unwrap();
        self.wait_for_boot(&earlier);
    }
}

impl Drop for Vm<'_> {
    fn drop(&mut self) {
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
        if !std::thread::panicking() {
            let _ = std::fs::remove_file(self.dir.join("disk"));
        }
    }
}
