# shellcheck shell=bash
# Runs inside a member's job, as the database's user.
export LANG=C.UTF-8 PGUSER=postgres
database=/data/current/database
sockets=/dev/shm/current
fail() { echo "$1" >&2; exit 1; }
[ -f $database/PG_VERSION ] || fail "the member on this host has no complete copy of the database"
PATH=/usr/lib/postgresql/$(<$database/PG_VERSION)/bin:$PATH

# A primary stops its server when it loses both the store and its synchronous standby. Its files must stay as they are,
# so a private server runs on a copy.
if ! pg_isready --quiet --host=$sockets; then
    exec 9>/dev/shm/sandbox.lock
    flock --wait 5 9 || fail "another dump or a trial restore is running in this member; try again when it has finished"
    copy=/data/sandbox/dump
    server=
    remove_copy() {
        [ -z "$server" ] || { kill -QUIT "$server" && wait "$server"; } 2>/dev/null || true
        rm -rf /data/sandbox /dev/shm/dump /dev/shm/dump.log
    }
    remove_copy
    trap remove_copy EXIT
    size=$(du --summarize --block-size=1M $database | cut -f1)
    free=$(df --block-size=1M --output=avail /data | tail -1)
    ((free > size + 512)) || fail "the server is stopped, and a copy of its $size MB does not fit on the disk; free space, or dump it after \`slipway host recover\`"
    echo "the server is stopped; dumping a temporary copy of its $size MB" >&2
    started() { cat $database/postmaster.pid 2>/dev/null || true; }
    before=$(started)
    mkdir -p /data/sandbox /dev/shm/dump
    cp --archive --reflink=auto $database $copy
    [ "$(started)" = "$before" ] || fail "the server started during the copy; run the dump again"
    rm -f $copy/postmaster.pid $copy/standby.signal
    settings=()
    [ ! -f $sockets/postgresql.conf ] || settings=("--config-file=$sockets/postgresql.conf")
    sockets=/dev/shm/dump
    (cd $copy && exec postgres -D $copy "${settings[@]}" -c listen_addresses= -c unix_socket_directories=$sockets \
        -c synchronous_standby_names= -c archive_mode=off -c autovacuum=off -c fsync=off) </dev/null >/dev/shm/dump.log 2>&1 9>&- &
    server=$!
    until pg_isready --quiet --host=$sockets; do
        kill -0 "$server" 2>/dev/null || fail "could not start a server on the copy: $(tail -5 /dev/shm/dump.log)"
        sleep 0.2
    done
fi
pg_dump --host=$sockets --dbname=app --role=app --format=custom --no-owner --no-acl "$@" </dev/null
