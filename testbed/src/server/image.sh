#!/bin/sh
# Make the root file system of a stock Debian 13 server in $1, with the packages of Debian's cloud images that matter here.
# $2 and $3 are its addresses on the second interface. $4 is `debian`, or names the differences: `ubuntu`, `bare` or `arm64`.
set -eu
root=$1
rm -rf "$root" "$root.new"
more='' architecture=amd64
[ "$4" != arm64 ] || architecture=arm64
[ "$4" != ubuntu ] || more=,git,needrestart,netplan.io,ufw,unattended-upgrades
mmdebstrap --mode=root --variant=important --format=directory --skip=cleanup/apt/lists --architectures=$architecture \
  --include=linux-image-cloud-$architecture,systemd-sysv,systemd-resolved,libpam-systemd,dbus,udev,apparmor,openssh-server,ca-certificates,curl$more \
  trixie "$root.new"

echo server >"$root.new/etc/hostname"
printf '127.0.0.1 localhost server\n::1 localhost\n' >"$root.new/etc/hosts"
echo '/dev/vda / ext4 defaults 0 1' >"$root.new/etc/fstab"
printf '[Match]\nMACAddress=52:54:00:00:00:01\n[Network]\nDHCP=ipv4\n' >"$root.new/etc/systemd/network/public.network"
printf '[Match]\nMACAddress=52:54:00:00:00:02\n[Network]\nAddress=%s/24\nAddress=%s/64\n' "$2" "$3" \
  >"$root.new/etc/systemd/network/cable.network"
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root.new/etc/resolv.conf"
chroot "$root.new" systemctl enable systemd-networkd
# Under emulation their work would take minutes from the journey.
chroot "$root.new" systemctl mask apt-daily.timer apt-daily-upgrade.timer

# A mirror may need the same certificate authorities as on this machine.
cp /etc/ssl/certs/ca-certificates.crt "$root.new/etc/ssl/certs/ca-certificates.crt"
cp -r /usr/local/share/ca-certificates "$root.new/usr/local/share/"

cd "$root.new"
if [ "$4" = ubuntu ] || [ "$4" = bare ]; then
  chroot . dpkg --purge --force-depends debian-archive-keyring
  rm -rf etc/apt/sources.list* var/lib/apt/lists/* etc/os-release
fi
if [ "$4" = bare ]; then
  chroot . dpkg --purge --force-depends --force-remove-protected --force-remove-essential apt
  rm -rf etc/apt usr/bin/dpkg* etc/debian_version
  echo ID=linux >etc/os-release
fi
if [ "$4" = ubuntu ]; then
  # The package's dependencies must count as installed.
  sed -i '/^Depends:/s/, debian-archive-keyring//' var/lib/dpkg/status
  printf 'PRETTY_NAME="Ubuntu 24.04 LTS"\nID=ubuntu\nID_LIKE=debian\nVERSION_ID="24.04"\nVERSION_CODENAME=noble\n' >etc/os-release
  mkdir etc/apt/sources.list.d
  printf 'Types: deb\nURIs: http://127.0.0.1:9/ubuntu\nSuites: noble noble-updates\nComponents: main universe\n' >etc/apt/sources.list.d/ubuntu.sources
  # Only root may create a user namespace. Ubuntu's kernel has AppArmor enforce that.
  echo 'kernel.unprivileged_userns_clone = 0' >etc/sysctl.d/ubuntu.conf
  # Ubuntu has many profiles that attach by path. These allow nothing, so a job that gets one fails.
  printf 'profile host-python /opt/runtimes/*/bin/python* {}\nprofile host-postgres /opt/runtimes/*/bin/postgres {}\n' >etc/apparmor.d/host-programs
  echo "\$nrconf{restart} = 'a';" >etc/needrestart/conf.d/ubuntu.conf
  rm etc/systemd/network/*.network
  (umask 077 && cat >etc/netplan/50-cloud-init.yaml) <<NETPLAN
network:
  version: 2
  ethernets:
    public: {match: {macaddress: "52:54:00:00:00:01"}, dhcp4: true}
    cable: {match: {macaddress: "52:54:00:00:00:02"}, addresses: ["$2/24", "$3/64"]}
NETPLAN
fi
mv "$root.new" "$root"
