//! The manual's three machines in Vagrant, under libvirt with software emulation. The workstation is a [`Container`], so libvirt's
//! daemons, networks and rules exist only there.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::{Container, Init, Server as _, System};
use crate::say;
use crate::shell::{self, sh};

/// The programs that it needs beyond those of a [`super::Vm`], each with its packages.
pub const PROGRAMS: [(&str, &str); 5] = [
    ("vagrant", "vagrant vagrant-libvirt"),
    ("libvirtd", "libvirt-daemon-system"),
    ("dnsmasq", "dnsmasq-base"),
    ("iptables", "iptables"),
    ("qemu-img", "qemu-utils"),
];

const TIMEOUT: Duration = Duration::from_secs(900);

/// libvirt sets up its bridges through `/sys`, and leaves cgroups and confinement to the container.
const START_LIBVIRT: &str = r#"mkdir /dev/net; mknod -m 666 /dev/net/tun c 10 200
    mount --bind /sys/devices/virtual/net /sys/devices/virtual/net; mount -o remount,bind,rw /sys/devices/virtual/net
    mkdir -p /srv/machines /var/lib/libvirt/images; mount --bind /srv/machines /var/lib/libvirt/images
    printf '%s\n' 'user = "root"' 'group = "root"' 'security_driver = "none"' 'namespaces = []' 'cgroup_controllers = []' \
        'remember_owner = 0' >/etc/libvirt/qemu.conf
    echo 'auth_unix_rw = "none"' >/etc/libvirt/libvirtd.conf
    virtlogd --daemon; libvirtd --daemon"#;

const VARIABLES: &str = "export SLIPWAY_HOSTS=3 SLIPWAY_BOX=local SLIPWAY_RELEASE=/srv/box/release PATH=/srv/bin:$PATH
    export VAGRANT_HOME=/srv/machines/home VAGRANT_DEFAULT_PROVIDER=libvirt VAGRANT_CHECKPOINT_DISABLE=1; cd /srv/machines";

type Step = (&'static str, fn(&Workstation));

/// Make a box in `dir` from the root file system in `server`, take the machines through their life, and report the time of each step.
/// Vagrant's output goes to `dir/vagrant.log`.
///
/// # Panics
/// At the first thing that is not as a user expects it.
pub fn run(dir: &Path, server: &Path, binary: &Path) {
    let root = super::vm::prepare_root(server, System::Debian, binary);
    let _ = std::fs::remove_dir_all(dir);
    say("making the box");
    let script = include_str!("box.sh");
    let _ = sh("sh", &["-c", script, "box.sh", root.to_str().unwrap(), dir.join("box").to_str().unwrap()]).ok();
    std::fs::create_dir(dir.join("bin")).unwrap();
    let _ = std::fs::copy(binary, dir.join("bin/slipway")).unwrap();
    let workstation = Workstation(Container::boot(Path::new("/"), dir, Init::Shell));
    let steps: [Step; 5] = [
        ("add the box", Workstation::prepare),
        ("vagrant up", Workstation::up),
        ("push an app", Workstation::push),
        ("destroy the first machine", Workstation::lose_machine),
        ("vagrant up again", Workstation::replace_machine),
    ];
    for (name, step) in steps {
        let began = os::clock::now();
        step(&workstation);
        say(&format!("{:>4} s  {name}", os::clock::now().since(began).as_secs()));
    }
    drop(workstation);
    std::fs::remove_dir_all(dir.join("machines")).unwrap();
}

struct Workstation(Container);

impl Workstation {
    fn sh(&self, script: &str) -> shell::Output {
        self.0.sh(&format!("{VARIABLES}\n{script}"))
    }

    #[track_caller]
    fn vagrant(&self, words: &str) {
        let _ = self
            .sh(&format!("vagrant {words} >>/srv/vagrant.log 2>&1 || {{ tail -n 40 /srv/vagrant.log; false; }}"))
            .ok();
    }

    fn slipway(&self, machine: u8, words: &str) -> shell::Output {
        self.sh(&format!("vagrant ssh slipway{machine} --no-tty -c 'sudo slipway {words}'"))
    }

    fn prepare(&self) {
        let _ = self.0.sh(START_LIBVIRT).ok();
        let source = shell::root().display().to_string();
        let _ = self
            .sh(&format!(
                "cp {source}/vagrant/Vagrantfile {source}/vagrant/provision.sh .; cp -r {source}/examples/static site
                tar -cf local.box -C /srv/box metadata.json Vagrantfile box.img; vagrant box add --name local local.box; rm local.box"
            ))
            .ok();
    }

    fn up(&self) {
        self.vagrant("up");
        self.await_health();
    }

    /// Every machine is up in one cluster, and `doctor` finds no fault.
    fn await_health(&self) {
        let hosts: Vec<Value> = serde_json::from_str(&self.slipway(1, "host list --json").ok()).unwrap();
        assert_eq!(Vec::from_iter(hosts.iter().map(|host| &host["id"])), ["slipway1", "slipway2", "slipway3"]);
        testkit::wait_until("three healthy hosts", TIMEOUT, || {
            let hosts: Vec<Value> = serde_json::from_str(&self.slipway(1, "host list --json").stdout).ok()?;
            (hosts.iter().all(|host| host["state"] == "up") && self.slipway(1, "doctor").code == 0).then_some(())
        });
    }

    fn push(&self) {
        let made: Value =
            serde_json::from_str(&self.slipway(1, "token create laptop --role app-admin --json").ok()).unwrap();
        let (secret, pin) = (made["token"]["secret"].as_str().unwrap(), made["pin"].as_str().unwrap());
        let _ = self
            .sh(&format!(
                "rm -rf ~/.ssh ~/.gitconfig; mkdir -m 700 ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
                echo {secret} | slipway cluster add vagrant 192.168.56.11 --pin {pin}
                cd site; git init -q -b main; git add -A; git -c user.name=testbed -c user.email=testbed@localhost commit -qm first
                slipway key add; slipway create site; git push slipway main"
            ))
            .ok();
        for address in ["127.0.0.1:8080", "192.168.56.12", "192.168.56.13"] {
            assert!(self.serves(address), "{address} does not serve the app");
        }
    }

    fn serves(&self, address: &str) -> bool {
        self.sh(&format!(
            "curl -fsS --max-time 30 -H 'Host: site.slipway.localhost' http://{address}/ | cmp - site/index.html"
        ))
        .code
            == 0
    }

    fn await_app(&self, address: &str) {
        testkit::wait_until(&format!("the app at {address}"), TIMEOUT, || {
            os::clock::pause(Duration::from_secs(1));
            self.serves(address).then_some(())
        });
    }

    /// The app's only job is on that machine, so another one must start it.
    fn lose_machine(&self) {
        let _ = self.slipway(1, "host drain slipway2").ok();
        let _ = self.slipway(1, "host drain slipway3").ok();
        let _ = self.slipway(1, "host undrain slipway2").ok();
        let _ = self.slipway(1, "host undrain slipway3").ok();
        let jobs: Vec<Value> = serde_json::from_str(&self.slipway(1, "ps --app site --json").ok()).unwrap();
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| &job["host_id"])), ["slipway1"]);
        let began = os::clock::now();
        self.vagrant("destroy --force slipway1");
        assert!(!self.serves("127.0.0.1:8080"));
        self.await_app("192.168.56.12");
        say(&format!("the app answered {} s after the command began", os::clock::now().since(began).as_secs()));
    }

    fn replace_machine(&self) {
        self.up();
        self.await_app("127.0.0.1:8080");
    }
}
