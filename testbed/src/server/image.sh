#!/bin/sh
# Make the root file system of a stock Debian 13 server in $1, with the packages of Debian's cloud images that matter here.
# $2 and $3 are its addresses on the second interface.
set -eu
root=$1
rm -rf "$root" "$root.new"
mmdebstrap --mode=root --variant=important --format=directory --skip=cleanup/apt/lists \
  --include=linux-image-cloud-amd64,systemd-sysv,systemd-resolved,libpam-systemd,dbus,udev,apparmor,openssh-server,ca-certificates,curl \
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
mv "$root.new" "$root"
