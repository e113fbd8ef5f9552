#!/bin/sh
# Make the layer of a runtime, in private mount and pid namespaces. make.rs sets the variables STACK_*, and writes the
# request and the operator's settings into files/. conda.py does the work, without privileges and inside the stack.
set -eu
exec 3>&1 1>&2
work=$STACK_WORK root=$STACK_WORK/root
user=65534

mkdir -p "$work/changes" "$work/scratch" "$root" "$work/upper/opt/runtimes" "$work/upper/usr/local/bin"
mount -t overlay -o "lowerdir=$STACK_BELOW,upperdir=$work/changes,workdir=$work/scratch,volatile" stack "$root"
mount -t proc -o ro proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
mkdir -m 1777 "$root/dev/shm"
for device in null zero random urandom; do
    : >"$root/dev/$device"
    mount --bind "/dev/$device" "$root/dev/$device"
done
umask 022
cp -rT --no-preserve=mode "$work/files" "$root"
cp --no-preserve=mode "$work/conda.py" "$root/"
for file in /etc/resolv.conf /etc/hosts; do
    [ ! -e $file ] || cp -L $file "$root$file"
done
mkdir -p "$root/opt/runtimes"
mount --bind "$work/upper/opt/runtimes" "$root/opt/runtimes"
mount --bind "$work/upper/usr/local/bin" "$root/usr/local/bin"
mount --bind "$STACK_CACHE" "$root/cache"
chown $user:$user "$root/opt/runtimes" "$root/usr/local/bin" "$root/cache"

# In a PID namespace of its own, so that no process outlives it and keeps the mounts busy, as Python's fork server would.
unshare --pid --fork chroot "$root" setpriv --reuid=$user --regid=$user --clear-groups --no-new-privs --inh-caps=-all --bounding-set=-all \
    env -i PATH=/usr/bin HOME=/tmp LANG=C.UTF-8 python3 /conda.py /request.json >&3
chroot "$root" cat /tmp/packages >"$work/packages"
umount -R "$root"
# Scripts name these interpreters by the distribution's path.
for program in python3 node ruby java; do
    [ ! -L "$work/upper/usr/local/bin/$program" ] || { mkdir -p "$work/upper/usr/bin" && ln -s "../local/bin/$program" "$work/upper/usr/bin/"; }
done
chown -hR 0:0 "$work/upper"
chmod -R a+rX,go-w,ug-s "$work/upper"
