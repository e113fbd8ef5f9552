#!/bin/sh
# Starts a database server, and copies its database to a managed resource.
# Arguments: the engine, the variable with the resource's URL, and the server's command line.
set -eu

# The value of a variable. An image may lack printenv.
variable() {
    eval "printf %s \"\${$1-}\""
}

engine=$1
url=$(variable "$2")
shift 2

rest=${url#*://}
login=${rest%%@*}
rest=${rest#*@}
to_user=${login%%:*}
to_password=${login#*:}
address=${rest%%/*}
to_host=${address%%:*}
to_port=${address#*:}
to_name=${rest#*/}
to_name=${to_name%%\?*}

# The first of these variables that is set, or whose file is.
setting() {
    for name; do
        value=$(variable "$name")
        [ -n "$value" ] || value=$(cat "$(variable "${name}_FILE")" 2>/dev/null) || continue
        [ -z "$value" ] || { printf %s "$value"; return; }
    done
}

# The first of these programs that the image has.
program() {
    for name; do
        command -v "$name" && return
    done
    echo "the image has no program $1" >&2
    return 1
}

# Wait until a command reaches the server.
await() {
    until "$@" >/dev/null 2>&1; do
        kill -0 "$server" 2>/dev/null || { echo "the server has exited" >&2; exit 1; }
        tries=$((${tries:-0} + 1))
        [ "$tries" -lt 600 ] || { "$@"; exit 1; }
        sleep 1
    done
}

# A line that the resource refuses ends a dump that has failed.
copy_postgres() {
    user=$(setting POSTGRES_USER POSTGRESQL_USERNAME)
    name=$(setting POSTGRES_DB POSTGRESQL_DATABASE)
    dump=$(program pg_dump)
    client=$(program psql)
    await pg_isready -h 127.0.0.1
    {
        PGPASSWORD=$(setting POSTGRES_PASSWORD POSTGRESQL_PASSWORD) "$dump" --no-owner --no-acl -h 127.0.0.1 \
            -U "${user:-postgres}" "${name:-${user:-postgres}}" || printf '\n\\.\nthe dump has failed;\n'
    } | sed '1,/^COPY /{/^COMMENT ON EXTENSION /d;}' | "$client" -qX -o /dev/null -v ON_ERROR_STOP=1 -1 -f - "$url"
}

copy_mysql() {
    user=$(setting MARIADB_USER MYSQL_USER)
    password=$(setting MARIADB_PASSWORD MYSQL_PASSWORD)
    [ -n "$user" ] || password=$(setting MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)
    name=$(setting MARIADB_DATABASE MYSQL_DATABASE)
    [ -n "$name" ] || { echo "the service has no MYSQL_DATABASE, so its database is not known" >&2; exit 1; }
    dump=$(program mariadb-dump mysqldump)
    client=$(program mariadb mysql)
    await env MYSQL_PWD="$password" "$client" -h 127.0.0.1 -u "${user:-root}" -e 'select 1'
    # shellcheck disable=SC2016 # the backticks are SQL's
    {
        MYSQL_PWD=$password "$dump" --single-transaction --no-tablespaces --routines --events --hex-blob -h 127.0.0.1 \
            -u "${user:-root}" "$name" || printf '\nthe dump has failed;\n'
    } | sed -E '/^(\/\*!|CREATE )/s/DEFINER=`[^`]*`@`[^`]*`//' |
        MYSQL_PWD=$to_password "$client" -h "$to_host" -P "$to_port" -u "$to_user" "$to_name"
}

copy_redis() {
    client=$(program redis-cli valkey-cli)
    REDISCLI_AUTH=$(printf '%s\n' "$*" | sed -n "s/.*--requirepass[ =]*[\"']\{0,1\}\([^ \"']*\).*/\1/p")
    [ -z "$REDISCLI_AUTH" ] || export REDISCLI_AUTH
    await sh -c "[ \"\$('$client' ping)\" = PONG ]"
    for number in $("$client" info keyspace | sed -n 's/^db\([0-9]*\):.*/\1/p'); do
        refused=$({ "$client" -n "$number" --no-raw --scan || echo; } |
            sed "s/.*/MIGRATE $to_host $to_port & $number 60000 COPY REPLACE AUTH2 ${to_user:-default} $to_password/" |
            "$client" -n "$number" 2>&1 | sed '/^OK$/d;/^NOKEY$/d' | head -n 3)
        [ -z "$refused" ] || { echo "$refused" >&2; exit 1; }
    done
}

# The resource's own variables would lead the image's tools there.
unset PGHOST PGPORT PGUSER PGPASSWORD PGDATABASE PGSSLMODE MYSQL_HOST MYSQL_PWD
"$@" &
server=$!
trap 'status=$?; kill "$server" 2>/dev/null && wait "$server" || :; exit $status' EXIT
trap 'exit 143' TERM INT QUIT
"copy_$engine"
echo "the data is copied"
