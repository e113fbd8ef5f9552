#!/bin/bash
# Writes a module proxy to public/. Arguments: a module whose source Debian has installed, and its version.
set -euo pipefail
versions=$PWD/public/$1/@v
mkdir -p "$versions" "/tmp/module/${1%/*}"
cp -rL "/usr/share/gocode/src/$1" "/tmp/module/$1@$2"
cp "/tmp/module/$1@$2/go.mod" "$versions/$2.mod"
echo "{\"Version\": \"$2\"}" >"$versions/$2.info"
echo "$2" >"$versions/list"
cd /tmp/module
zip -qrD "$versions/$2.zip" .
