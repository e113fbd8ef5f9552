#!/bin/bash
# Load the SQL of the first argument into a temporary server as its superuser, and dump it to the file of the second.
set -eu
versions=(/usr/lib/postgresql/*/bin)
PATH=${versions[0]}:$PATH
dir=$(mktemp -d)
as_nobody() { (cd "$dir" && setpriv --reuid=65534 --regid=65534 --clear-groups "$@"); }
trap 'as_nobody pg_ctl -D data -m immediate stop >/dev/null; rm -rf "$dir"' EXIT
chown 65534 "$dir"
as_nobody initdb -D data -U postgres --auth=trust --no-sync --encoding=UTF8 --locale=C.UTF-8 >/dev/null
as_nobody pg_ctl -D data -l log -o "-k $dir -c listen_addresses= -c fsync=off" start >/dev/null
psql -Xq -h "$dir" -U postgres -v ON_ERROR_STOP=1 -c "$1"
pg_dump -h "$dir" -U postgres --format=custom --file="$2"
