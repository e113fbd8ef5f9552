#!/bin/sh
# Make the files of a Vagrant box for libvirt in $2, from the root file system of a server in $1. Like Debian's boxes, it has
# ifupdown and eth0. It has no boot loader, and its Vagrantfile chooses emulation. The workstation sees $2 as /srv/box.
set -eu
server=$1 box=$2 root=$2/root
rm -rf "$box"
mkdir -p "$box"
cp -a "$server" "$root"

rm "$root/etc/resolv.conf"
cp /etc/resolv.conf "$root/etc/resolv.conf"
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
chmod +x "$root/usr/sbin/policy-rc.d"
DEBIAN_FRONTEND=noninteractive chroot "$root" sh -ec '
  systemctl disable systemd-networkd
  apt-get install --yes --no-install-recommends ifupdown dhcpcd-base sudo systemd-resolved-
  useradd --create-home --shell /bin/bash --password "*" vagrant'
rm -f "$root/usr/sbin/policy-rc.d" "$root"/etc/systemd/network/*.network "$root/etc/resolv.conf"
: >"$root/etc/resolv.conf"
: >"$root/etc/machine-id"
printf 'source-directory /etc/network/interfaces.d\nauto lo\niface lo inet loopback\nallow-hotplug eth0\niface eth0 inet dhcp\n' \
  >"$root/etc/network/interfaces"
echo 'vagrant ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/vagrant"
ssh-keygen -q -t ed25519 -N '' -C box -f "$box/key"
install -D -m 644 "$box/key.pub" "$root/home/vagrant/.ssh/authorized_keys"
chroot "$root" chown -R vagrant: /home/vagrant

# Under emulation, the first layers take longer than `host start --wait` waits.
mv "$root/srv/stack" "$root/var/cache/layers"
mkdir "$root/etc/systemd/system/slipway.service.d"
printf '[Service]\nExecStartPre=-mv -T /var/cache/layers /var/lib/slipway/stack\n' >"$root/etc/systemd/system/slipway.service.d/layers.conf"
mv "$root/srv/release-1" "$box/release"
rm -r "${root:?}"/srv/*
cp -L "$root/vmlinuz" "$root/initrd.img" "$box"

truncate --size 20G "$box/disk"
mkfs.ext4 -q -F -E lazy_itable_init=0 -d "$root" "$box/disk"
qemu-img convert -O qcow2 "$box/disk" "$box/box.img"
rm -r "$root" "$box/disk"

echo '{"provider": "libvirt", "format": "qcow2", "virtual_size": 20}' >"$box/metadata.json"
cat >"$box/Vagrantfile" <<'RUBY'
Vagrant.configure("2") do |config|
  config.ssh.private_key_path = "/srv/box/key"
  config.vm.boot_timeout = 900
  config.vm.provider "libvirt" do |machine|
    machine.driver = "qemu"
    machine.cpu_mode = "custom"
    machine.cpu_model = "Haswell-noTSX"
    machine.graphics_type = "none"
    machine.video_type = "none"
    machine.disk_driver cache: "unsafe"
    machine.kernel = "/srv/box/vmlinuz"
    machine.initrd = "/srv/box/initrd.img"
    machine.cmd_line = "root=/dev/vda ro net.ifnames=0"
  end
end
RUBY
