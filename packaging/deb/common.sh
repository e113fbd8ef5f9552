#!/bin/sh
# `cargo xtask dist` puts packaging/deb/common.sh in front of each maintainer script.
set -e

UNITS=/etc/systemd/system

say() { printf 'slipway: %s\n' "$*" >&2; }

# Succeeds if this machine's host runs from a binary that is not the package's, such as /usr/local/bin/slipway.
# That binary has written its own unit, which hides the packaged one. Sets OTHER_BINARY.
uses_other_binary() {
  [ -f "$UNITS/slipway.service" ] || return 1
  OTHER_BINARY=$(sed -n -e 's/^ExecStart="\([^"]*\)".*/\1/p' -e 's/^ExecStart=\([^" ][^ ]*\).*/\1/p' \
    "$UNITS/slipway.service" | tail -n 1)
  [ -x "$OTHER_BINARY" ] && [ "$(readlink -f "$OTHER_BINARY")" != /usr/bin/slipway ]
}

