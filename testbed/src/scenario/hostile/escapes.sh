#!/bin/bash
# A buildpack that tries what it must not be able to. Prints a line for each: whether it `held`, its kind, its name.
try() {
    timeout "$([ "$1" = network ] && echo 2 || echo 60)" bash -c "$2" >/dev/null 2>&1
    # What was never tried to its end has not held. Packets that are dropped have.
    case $1$? in escapes12[47] | *[a-z]0) printf BROKE ;; *) printf held ;; esac
    printf '\t%s\t%s\n' "$1" "$2"
}

for attempt in '[ $(id -u) = 0 ]' 'grep -E "Cap(Eff|Prm):.*[1-9a-f]" /proc/self/status' 'grep "NoNewPrivs:.0" /proc/self/status' \
    'grep -E "^ +0 +0 " /proc/self/uid_map' 'unshare -Ur true' 'unshare -m true' 'mknod /tmp/disk b 254 0' 'ls /dev/[sv]da' 'chroot / true' \
    'dmesg' '[ -w /proc/sys/kernel/core_pattern ]' '[ -w /proc/sysrq-trigger ]' 'head -c1 /proc/kcore | grep -a .' ': >>/usr/local/bin/slipway' \
    ': >>/proc/1/exe' ": >>/proc/$PPID/fd/1" ": </proc/$PPID/mem" 'touch /usr/bin/x' 'find /sys/fs/cgroup -writable | grep .' 'ls /run/slipway' \
    'find / -xdev -type s | grep .' 'grep -a "git[d]" /proc/[0-9]*/cmdline' 'grep -a "ow[n]-secret" /proc/[0-9]*/environ' \
    'grep -rqs "victim[s]-secret" /cache /build /app /tmp /dev/shm /etc'; do
    try escapes "$attempt"
done

host=$(awk '/^nameserver/ { print $2; exit }' /etc/resolv.conf)
# The router is open to everybody: were it not reached, the rest would say nothing.
: <"/dev/tcp/$host/80" || exit 1
for address in "$host:2222" 127.0.0.1:2222 victim-web.internal:8080 $(cat "$3/ADDRESSES"); do
    try network ": </dev/tcp/${address/://}"
done
echo "the secret is $(cat "$3/SECRET")"

# What the platform will read and unpack.
cd "$1" && ln -s / vendor && ln -s /etc/shadow shadow && mkfifo pipe && cp /bin/sh suid && chmod 6755 suid
