#!/bin/sh
# Starts a database server, and copies its database to a managed resource.
# Arguments: the engine, the variable with the resource's URL, the text of redis_page.lua, and the server's command line.
set -eu

# The value of a variable. An image may lack printenv.
variable() {
    eval "printf %s \"\${$1-}\""
}

engine=$1
url=$(variable "$2")
page=$3
shift 3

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

# Start the server, and stop it when this script ends.
serve() {
    "$@" &
    server=$! status=0
    trap 'status=$?; kill "$server" 2>/dev/null && wait "$server" || :; exit $status' EXIT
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
    serve "$@"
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
    serve "$@"
    await env MYSQL_PWD="$password" "$client" -h 127.0.0.1 -u "${user:-root}" -e 'select 1'
    MYSQL_PWD=$password "$client" -h 127.0.0.1 -u "${user:-root}" -N "$name" >&2 -e "
        select concat('warning: the copy keeps six digits of the FLOAT columns in ', group_concat(distinct table_name separator ', '))
        from information_schema.columns where table_schema = database() and data_type = 'float' and numeric_scale is null having count(*) > 0"
    # shellcheck disable=SC2016 # the backticks are SQL's
    {
        MYSQL_PWD=$password "$dump" --single-transaction --no-tablespaces --routines --events --hex-blob -h 127.0.0.1 \
            -u "${user:-root}" "$name" || printf '\nthe dump has failed;\n'
    } | sed -E '/^(\/\*!|CREATE )/s/DEFINER=`[^`]*`@`[^`]*`//' |
        MYSQL_PWD=$to_password "$client" -h "$to_host" -P "$to_port" -u "$to_user" "$to_name"
}

# Whether the server responds, if only to ask for a password.
redis_responds() {
    case $("$client" ping 2>&1) in *PONG* | *NOAUTH*) ;; *) return 1 ;; esac
}

# Log in with a password from the server's command line, its configuration file or its variables.
redis_login() {
    known=$(variable REDISCLI_AUTH)
    unset REDISCLI_AUTH
    await redis_responds
    [ "$("$client" ping)" != PONG ] || return 0
    # shellcheck disable=SC2048 # the command line of a shell is one argument
    given=$({ printf '%s\n' "$*"; for word in $*; do case $word in *.conf) cat "$word" ;; esac; done; } 2>/dev/null |
        sed -nE "/^ *#/d; s/.*requirepass[ =]+(\"([^\"]*)\"|'([^']*)'|([^ ]*)).*/\2\3\4/p" | tail -n 1)
    named=$(printf %s "$given" | sed -nE 's/^\$\{?([A-Za-z_][A-Za-z0-9_]*)\}?$/\1/p')
    for REDISCLI_AUTH in "$given" "$(variable "${named:-REDIS_PASSWORD}")" "$known" "$(setting REDIS_PASSWORD VALKEY_PASSWORD)"; do
        export REDISCLI_AUTH
        case $("$client" ping 2>/dev/null) in
        PONG) return ;;
        LOADING*) await sh -c "[ \"\$('$client' ping)\" = PONG ]"; return ;;
        esac
    done
    echo "the server's password is not in its command line, its configuration file or REDIS_PASSWORD" >&2
    exit 1
}

# The commands that recreate the server's keys. A dump would not do, since an older version refuses it.
redis_commands() {
    printf 'AUTH %s %s\r\n' "${to_user:-default}" "$to_password"
    "$client" info keyspace | sed -n 's/^db\([0-9]*\):keys=\([0-9]*\).*/\1 \2/p' | while read -r number keys; do
        echo "copying $keys keys of database $number" >&2
        printf 'SELECT %s\r\n' "$number"
        cursor=0
        while :; do
            cursor=$("$client" -n "$number" --raw eval "$page" 0 "$cursor" | { read -r next; cat >&3; echo "$next"; })
            case $cursor in
            0) break ;;
            '' | *[!0-9]*) echo "the keys were not read: $cursor" >&2; exit 1 ;;
            esac
        done 3>&1
    done
}

copy_redis() {
    client=$(program redis-cli valkey-cli)
    serve "$@"
    redis_login "$@"
    { redis_commands || printf 'the dump has failed\r\n'; } |
        (unset REDISCLI_AUTH; "$client" -h "$to_host" -p "$to_port" --pipe --pipe-timeout 0)
}

# The resource's own variables would lead the image's tools there.
unset PGHOST PGPORT PGUSER PGPASSWORD PGDATABASE PGSSLMODE MYSQL_HOST MYSQL_PWD
trap 'exit 143' TERM INT QUIT
"copy_$engine" "$@"
echo "the data is copied"
