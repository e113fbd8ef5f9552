#!/bin/sh
# Run a command in the layer of tools, in private mount and pid namespaces. It sees the stack and apt's settings at their usual paths.
# The arguments are the layer, the stack's directory, apt's directory, the CA bundle, and the command.
set -eu
tools=$1 stack=$2 apt=$3 bundle=$4 place=$2/locks/root
shift 4
root=$place/root

mkdir -p "$place"
mount -t tmpfs -o mode=755 tools "$place"
mkdir "$place/upper" "$place/scratch" "$root"
mount -t overlay -o "lowerdir=$tools,upperdir=$place/upper,workdir=$place/scratch" tools "$root"
mkdir -p "$root$stack" "$root$apt" "$root/etc/ssl/certs"
mount --bind "$stack" "$root$stack"
mount --rbind /dev "$root/dev"
mount -t proc proc "$root/proc"

# Passwords, keys and lists of mirrors. The hooks in the other settings call programs of the host.
for entry in "$apt"/*; do
    case $entry in */apt.conf* | */preferences* | */sources.list* | */'*') ;; *) cp -RL "$entry" "$root$apt/" || true ;; esac
done
for file in /etc/resolv.conf /etc/hosts; do [ ! -e $file ] || cp -L $file "$root$file"; done
[ ! -e "$bundle" ] || cp -L "$bundle" "$root/etc/ssl/certs/ca-certificates.crt"

# The work of the packages' scripts.
ln -s certs/ca-certificates.crt "$root/etc/ssl/cert.pem"
ln -s /etc/ssl "$root/usr/lib/ssl"
ln -s mawk "$root/usr/bin/awk"
cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
: >"$root/var/lib/dpkg/status"

exec chroot "$root" /usr/bin/env -u TMPDIR -u LD_PRELOAD -u PERL5LIB PATH=/usr/sbin:/usr/bin LC_ALL=C.UTF-8 "$@"
