#!/usr/bin/env bash
# Runs as root inside a machine: installs the package from RELEASE, a directory made by `cargo xtask dist`.
# Safe to run again: the package is reinstalled, and a host that is in a cluster stays in it.
#
#   provision.sh RELEASE install                         only install the package
#   provision.sh RELEASE init [FLAG...]                  also start a new cluster; FLAGs go to `slipway init`
#   provision.sh RELEASE join INVITATION [FLAG...]       also join a cluster; FLAGs go to `slipway join`
set -euo pipefail

usage() {
  echo "usage: provision.sh RELEASE install | init [FLAG...] | join INVITATION [FLAG...]" >&2
  exit 2
}

[ $# -ge 2 ] || usage
release=$1
action=$2
shift 2
case $action in
  install) [ $# = 0 ] || usage ;;
  init) ;;
  join) [ $# -ge 1 ] || usage ;;
  *) usage ;;
esac

sh "$release/install.sh" "$release"
if [ "$action" = install ]; then exit 0; fi
if [ ! -f /etc/slipway/host.json ]; then slipway "$action" "$@"; fi
slipway host start --wait
