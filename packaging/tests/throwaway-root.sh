#!/usr/bin/env bash
# throwaway-root.sh DIR COMMAND...: run COMMAND as root in an overlay over /, with DIR at /mnt.
# It has its own processes, /run and /tmp, and no network. Everything it writes outside /mnt ends with it.
set -euo pipefail

if [ $$ != 1 ]; then
  exec unshare --mount --net --uts --ipc --pid --fork --kill-child --propagation private "$0" "$@"
fi
dir=$(realpath "$1")
shift
scratch=$dir/.throwaway
root=$scratch/root
mkdir -p "$scratch"
mount -t tmpfs tmpfs "$scratch"
mkdir "$scratch/upper" "$scratch/work" "$root"
mount -t overlay -o "lowerdir=/,upperdir=$scratch/upper,workdir=$scratch/work" overlay "$root"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
mount --rbind /dev "$root/dev"
mount -t tmpfs -o mode=755 tmpfs "$root/run"
mount -t tmpfs tmpfs "$root/tmp"
mount --bind "$dir" "$root/mnt"
ip link set lo up
cd "$root"
pivot_root . tmp
umount --lazy /tmp
cd /mnt
"$@"
