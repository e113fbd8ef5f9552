#!/bin/sh
# The first process of a container: assembles its root and executes its init.
# In new mount, pid, UTS and IPC namespaces. Arguments: the container's directory, its name, the lower layer of its root,
# the directory that it sees as /srv, and the init with its arguments.
set -eu
dir=$1 name=$2 lower=$3 srv=$4
root=$dir/root

if [ -z "${IN_OWN_CGROUPS:-}" ]; then
  awk '$3 ~ /^cgroup2?$/ { print $2 }' /proc/mounts | while read -r tree; do
    mkdir -p "$tree/$name"
    for file in cpuset.cpus cpuset.mems; do
      if [ -f "$tree/$file" ]; then cat "$tree/$file" >"$tree/$name/$file"; fi
    done
    echo 1 >"$tree/$name/cgroup.procs"
  done
  IN_OWN_CGROUPS=yes exec unshare --cgroup sh "$0" "$@"
fi
shift 4

mount -t overlay -o "lowerdir=$lower,upperdir=$dir/upper,workdir=$dir/work" root "$root"
mount --bind "$srv" "$root/srv"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/tmp"

# It has all of root's capabilities, so the settings of the shared kernel are read-only.
mount -t proc proc "$root/proc"
mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
mount --rbind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys"
mount -t sysfs sysfs "$root/sys"
mount -o remount,bind,ro "$root/sys"
mount -t tmpfs -o mode=755 tmpfs "$root/sys/fs/cgroup"
awk '$3 ~ /^cgroup2?$/ { print $2, $3, $4 }' /proc/mounts | while read -r tree kind options; do
  mkdir -p "$root$tree"
  mount -t "$kind" -o "$options" "$kind" "$root$tree"
done

mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null zero full random urandom tty; do
  : >"$root/dev/$device"
  mount --bind "/dev/$device" "$root/dev/$device"
done
mkdir "$root/dev/pts" "$root/dev/shm"
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"

if [ ! -e "$dir/prepared" ]; then
  # None of the outer machine's services, timers or Slipway: only the journal starts by itself.
  rm -rf "$root"/etc/systemd/system/* "$root"/usr/lib/systemd/system/*.wants "$root"/usr/lib/systemd/system-generators \
    "$root/etc/fstab" "$root/etc/resolv.conf" "$root/usr/sbin/policy-rc.d" "$root/etc/slipway" "$root/usr/local/bin/slipway"
  mkdir -p "$root/usr/lib/systemd/system/sysinit.target.wants"
  ln -s ../systemd-journald.service "$root/usr/lib/systemd/system/sysinit.target.wants/"
  cp "$dir/resolv.conf" "$root/etc/resolv.conf"
  tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
  # Keeps apt from indexing the outer machine's manual pages.
  rm -f "$root/var/lib/man-db/auto-update"
  : >"$dir/prepared"
fi

hostname server
cd "$root"
pivot_root . .
umount -l .
# systemd does this itself on a real machine, but not in a container.
mount --make-rshared /
printf .
exec env -i container=testbed PATH=/usr/sbin:/usr/bin "$@" </dev/null >/dev/null
