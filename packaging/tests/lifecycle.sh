#!/usr/bin/env bash
# Scenarios of the package's life. xtask's tests run one, named by $1, through throwaway-root.sh.
# systemctl is a recorder here; `cargo xtask vm journey` has the real one.
set -Eeuo pipefail
trap 'echo "failed at line $LINENO: $BASH_COMMAND"' ERR
[ "$(stat --file-system --format=%T /)" = overlayfs ] && [ -d /mnt/.throwaway ] || exit 1
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
unset TMPDIR SLIPWAY_CONFIG
UNITS=/etc/systemd/system

# An empty dpkg database that has only our dependencies: quick, and without the triggers of other packages.
prepare() {
  mount -t tmpfs tmpfs /var/lib/dpkg
  mount -t tmpfs tmpfs /var/lib/apt/lists
  mkdir /var/lib/dpkg/{info,updates}
  cat >/var/lib/dpkg/status <<STATUS
Package: base
Status: install ok installed
Version: 1
Architecture: all
Maintainer: test
Description: the rest of the system
Provides: $(dpkg-deb --field release/slipway_*-1_*.deb Depends)
STATUS
  printf '%s\n' /. /usr /usr/{bin,lib,lib/systemd,lib/systemd/system,share} >/var/lib/dpkg/info/base.list
  # This machine's own installation and its container settings, if any, in the overlay only.
  rm -rf /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/* /etc/apt/apt.conf.d/* /etc/apt/sources.list*
  rm -rf /usr/{,local/}bin/slipway /etc/slipway /var/lib/slipway "$UNITS"/{,*.wants/}slipway*
  rm -f /usr/bin/systemctl
  cat >/usr/bin/systemctl <<'RECORDER'
#!/bin/sh
case $* in
  *is-active*) [ -e /active ] ;;
  *) echo "systemctl $*" | sed -e 's/ --system//' -e 's/ --quiet//' >>/calls ;;
esac
RECORDER
  chmod +x /usr/bin/systemctl
  mkdir -p /run/systemd/system
  : >/calls
}

# run COMMAND...: with its output shown and kept for `said`.
run() { "$@" 2>&1 | tee /said; }
said() { grep --quiet --fixed-strings -- "$1" /said; }
fails() { if "$@"; then return 1; fi; }

# called LINE...: exactly these commands ran since the last call of this function.
called() {
  diff <(printf '%s\n' "$@") /calls
  : >/calls
}

# host DATA_DIR MARKED_CLUSTER [JSON_FIELDS]: the files of a host of cluster "ours".
host() {
  mkdir -p /etc/slipway "$1/store"
  printf '{"data_dir":"%s",\n "cluster" : "ours"%s}' "${1//\"/\\\"}" "${3:-}" >/etc/slipway/host.json
  printf '{"cluster":"%s","host":"h"}' "$2" >"$1/.slipway"
}

install_and_upgrade() {
  run sh release/install.sh release/slipway_*-1_*.deb
  said 'Next: slipway init'
  called 'systemctl daemon-reload'
  fails compgen -G "$UNITS/*.wants/slipway*"

  host /var/lib/slipway ours
  run sh release/install.sh release
  [ "$(dpkg-query --show --showformat '${Version}' slipway)" = 1.2.3-2 ]
  called 'systemctl daemon-reload'

  touch /active
  fails run sh release/install.sh release/slipway_*-1_*.deb
  run sh release/install.sh --allow-downgrade release/slipway_*-1_*.deb
  prepare='slipway --config /etc/slipway/host.json host prepare-restart'
  called 'systemctl daemon-reload' "$prepare" 'systemctl try-restart slipway.service'

  touch /fail
  fails run dpkg --remove slipway
  said 'could not be stopped'
  [ -x /usr/bin/slipway ]
  rm /fail
  : >/calls

  run dpkg --remove slipway
  called 'slipway --config /etc/slipway/host.json host stop' \
    'systemctl stop slipway-jobs.service slipway.service' 'systemctl daemon-reload'
  [ ! -e /usr/bin/slipway ]
  [ -d /var/lib/slipway/store ]

  host /var/lib/slipway ours ', "instance": "blue"'
  run dpkg --install release/slipway_*-2_*.deb
  called 'systemctl daemon-reload' "$prepare" 'systemctl try-restart slipway-blue.service'

  echo >>"$(echo release/slipway_*-2_*.deb)"
  fails run sh release/install.sh release
  said 'checksum mismatch'
}

reinstall_and_purge() {
  dpkg --install release/slipway_*-1_*.deb
  run "$@" dpkg --purge slipway
}

foreign_data() {
  host /srv/theirs other
  reinstall_and_purge
  said 'keeping /srv/theirs'
  [ -d /srv/theirs/store ]
  [ ! -e /etc/slipway ]

  host /srv/unmarked ours
  rm /srv/unmarked/.slipway
  touch /etc/slipway/second.json
  reinstall_and_purge
  rm /etc/slipway/second.json
  [ -d /srv/unmarked/store ]

  host /srv/busy ours
  reinstall_and_purge flock /srv/busy/host.lock
  said 'a daemon is using /srv/busy'
  [ -d /srv/busy/store ]
  [ -f /etc/slipway/host.json ]

  # Behind a symbolic link, with awkward characters, a bind mount of the same file system and a link that leads out.
  local data='/srv/a "b" 0*'
  mkdir -p /srv/real /srv/precious /run/shared/services
  ln -s real "$data"
  host "$data" ours ', "run_dir": "/run/shared"'
  mkdir -p "$data/volumes/my 1disk" "$data/volumes/own"
  touch /srv/precious/file /run/shared/{theirs,host.sock} "$data/.hidden"
  ln -s /srv/precious "$data/link"
  mount --bind /srv/precious "$data/volumes/my 1disk"
  reinstall_and_purge
  said 'keeping /srv/real/volumes/my 1disk'
  diff <(cd /srv/real && find . -mindepth 1) <(printf './volumes%s\n' '' '/my 1disk' '/my 1disk/file')
  [ "$(ls /run/shared)" = theirs ]
}

# A host that script/up installed before there was a package.
other_binary() {
  host /var/lib/slipway ours
  install /bin/true /usr/local/bin/slipway
  printf '[Service]\nExecStart="/usr/local/bin/slipway" --config "/etc/slipway/host.json" host\n' >"$UNITS/slipway.service"
  touch /active
  run dpkg --install release/slipway_*-1_*.deb
  said "/usr/bin/slipway host restart && rm '/usr/local/bin/slipway'"
  run dpkg --install release/slipway_*-2_*.deb
  run dpkg --purge slipway
  fails grep --invert-match daemon-reload /calls
  [ -d /var/lib/slipway/store ]
  [ -f /etc/slipway/host.json ]
  [ -f "$UNITS/slipway.service" ]

  # Stopped by a version that removed its unit then.
  rm "$UNITS/slipway.service"
  reinstall_and_purge
  [ -d /var/lib/slipway/store ]
}

# With the real binary, which writes the configuration and the mark that purge must understand.
real_purge() {
  local instance=pkg$RANDOM
  sh release/install.sh release
  [ -z "$(dpkg --verify slipway)" ]
  dpkg --listfiles slipway | grep 'slipway' >/files
  # The checks would refuse a data directory on this overlay.
  slipway init --instance "$instance" --address 127.0.0.1 --skip-checks
  mkdir -p /run/slipway/services "$UNITS/multi-user.target.wants" "$UNITS/slipway-$instance.service.d"
  echo 'ExecStart="/usr/bin/slipway" host' >"$UNITS/slipway-$instance.service"
  touch "$UNITS/slipway-$instance.jobs.service"
  ln -s "../slipway-$instance.service" "$UNITS/multi-user.target.wants/"
  run apt-get purge --yes slipway
  said 'deleting /var/lib/slipway'
  fails xargs --arg-file=/files ls -d 2>/dev/null >/left
  find "$UNITS" /etc /run /var/lib -maxdepth 2 -name 'slipway*' >>/left
  diff /dev/null /left
}

prepare
"$1"
echo "passed $1"
