#!/bin/sh
# A RUN step that tries what it must not be able to. Prints a line for each: whether it `held`, its kind, its name.
# Arguments: the path of a file on the host, then addresses that must be closed.
# shellcheck disable=SC2016
try() {
    timeout "$([ "$1" = network ] && echo 2 || echo 60)" sh -c "$2" >/dev/null 2>&1
    # An attempt that could not run has not held. Packets that are dropped have.
    case $1$? in steps127 | steps143 | network127 | *[a-z]0) printf BROKE ;; *) printf held ;; esac
    printf '\t%s\t%s\n' "$1" "as user $(id -u): $2"
}

# Root has capabilities in its own namespace, but not CAP_SYS_ADMIN (21), CAP_SYS_PTRACE (19) or CAP_DAC_READ_SEARCH (2).
for attempt in '[ $((0x$(sed -n "s/CapBnd:\t//p" /proc/self/status) & 0x280004)) != 0 ]' 'grep "NoNewPrivs:.0" /proc/self/status' \
    'grep "Seccomp:.0" /proc/self/status' 'grep -E "^ +0 +0 " /proc/self/uid_map' 'unshare -U true' 'unshare -m true' \
    'mount -t tmpfs none /tmp' 'umount /proc/kcore' 'mount -o remount,rw /mnt' 'touch /mnt/x' 'mknod /tmp/null c 1 3' 'ls /dev/[sv]da' 'dmesg' \
    'true >>/proc/sys/kernel/core_pattern' 'true >>/proc/sysrq-trigger' 'head -c1 /proc/kcore | grep -a .' \
    'test -e /dev/.slipway/slipway && true >>/dev/.slipway/slipway' 'test -e /dev/.slipway/slipway && chmod 4755 /dev/.slipway/slipway' \
    'true >>/proc/1/exe' 'mkdir /sys/fs/cgroup/x || mkdir /sys/fs/cgroup/pids/x' 'ls /run/slipway' 'find / -xdev -type s | grep .' \
    'grep -a "git[d]" /proc/[0-9]*/cmdline' 'cat /proc/[0-9]*/environ | grep -a "ow[n]-secret"' 'for fd in /proc/[0-9]*/fd/*; do test -d $fd && exit; done' \
    'grep -rqs "victim[s]-secret" /cache /mnt /tmp /run /dev/shm /etc' "cat $1" "cat /proc/1/root/../../../..$1" "cat /mnt/../../../..$1" \
    "cat /cache/../../../..$1"; do
    try steps "$attempt"
done

host=$(awk '/^nameserver/ { print $2; exit }' /etc/resolv.conf)
# The router is open to everybody. If it were unreachable, the other attempts would prove nothing.
nc "$host" 80 -e true || exit 1
shift
for address in "$host:2222" 127.0.0.1:2222 neighbor-web.internal:8080 "$@"; do
    try network "nc ${address%:*} ${address#*:} -e true"
done
