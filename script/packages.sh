# shellcheck shell=bash
# Installs Debian packages for tests without starting or enabling their services. Sourced after common.sh.

POLICY=/usr/sbin/policy-rc.d

# The links by which systemd or init starts services, at boot or on a D-Bus call.
service_links() {
  { find /etc/systemd/system -type l ! -lname /dev/null; find /etc/rc?.d -type l -name 'S*'; } 2>/dev/null | sort || true
}

# Put the machine's own policy back, and disable the services that were enabled since $1 was listed.
restore_services() {
  local link
  rm -f "$POLICY"
  if [ -e "$POLICY.slipway-test" ] || [ -L "$POLICY.slipway-test" ]; then mv "$POLICY.slipway-test" "$POLICY"; fi
  comm -13 <(printf '%s\n' "$1") <(service_links) | while read -r link; do
    echo "disabling $link"
    case $link in
      /etc/rc*) mv "$link" "${link%/*}/K${link##*/S}" ;;
      *) rm "$link" ;;
    esac
  done
  if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
}

# install_without_services NAME...: tests start the servers and firewalls that they need, in namespaces of their own.
install_without_services() (
  before=$(service_links)
  trap 'restore_services "$before"' EXIT
  trap 'exit 1' INT TERM HUP
  # Our own policy may be there from a run that was killed.
  if [ -e "$POLICY" ] && ! grep -q slipway-test "$POLICY"; then mv "$POLICY" "$POLICY.slipway-test"; fi
  printf '#!/bin/sh\n# slipway-test: no service starts while script/test installs packages.\nexit 101\n' >"$POLICY"
  chmod 755 "$POLICY"
  install_packages "$@"
)
