# shellcheck shell=bash disable=SC2016,SC2119,SC2120 # Backquotes are text, and the CLI appends the arguments.
# Load a dump from standard input. DDL is not transactional, so the whole file is received and checked first.
fail() { echo "$*" >&2 && exit 1; }

# A dump has each row on one line, and a BLOB takes twice its size there.
check_longest_row() {
    local mb packet_mb session_mb
    mb=$(($(tr -c '\n' x </tmp/dump.sql | wc -L) >> 20))
    ((mb > 0)) || return 0
    read -r packet_mb session_mb < <(mariadb --defaults-file=/tmp/login.cnf --skip-column-names \
        --execute 'select @@max_allowed_packet >> 20, @@max_session_mem_used >> 20') || return 0
    local settings=()
    ((mb < packet_mb)) || settings+=("max_allowed_packet=$((mb + 4))MB")
    ((mb * 4 < session_mb)) || settings+=("memory=$(((mb + 1) * 24))MB")
    ((${#settings[@]} == 0)) ||
        fail "the dump has a statement of $mb MB; nothing was changed. To load it, first run \`slipway mysql set ${settings[*]}\`"
}

load() {
    export LC_ALL=C
    gzip -dcf >/tmp/dump.sql || fail 'the file could not be read; nothing was changed'
    [ -s /tmp/dump.sql ] || fail 'the dump is empty; nothing was changed'
    # The checks of the database know a restore by this lock.
    local start="set @slipway_restore = get_lock('slipway_restore', 0)"
    if head -n 5 /tmp/dump.sql | grep -aqE '^-- (MySQL|MariaDB) dump'; then
        tail -n 5 /tmp/dump.sql | grep -aq '^-- Dump completed' ||
            fail 'the dump is incomplete: it does not end with "-- Dump completed"; nothing was changed'
        check_longest_row
        # A dump that names no collation means general_ci, which is not the default here.
        start+=", character_set_collations = ''"
    fi

    # Dump programs escape newlines in values, so these patterns never match a row's data.
    local definer='^((/\*![0-9]+ )?(CREATE(\*/ /\*![0-9]+)? (OR REPLACE )?(ALGORITHM=[A-Z]+ )?)?)DEFINER=`[^`]*`@`[^`]*`'
    local replication='^SET @@(SESSION\.SQL_LOG_BIN|GLOBAL\.GTID_PURGED)'
    local database='^(CREATE DATABASE |USE `[^`]*`;|/\*!40000 DROP DATABASE )'
    # The body of a routine, a trigger or an event can have any line.
    local bodies='/^DELIMITER\s+(;;|[^;[:space:]])/I,/^DELIMITER\s+;\s*$/I'
    local names
    names=$(sed -nE -e "${bodies}d" -e 's/^USE `([^`]*)`;.*/\1/p' /tmp/dump.sql | sort -u)
    [[ $names != *$'\n'* ]] || fail "the dump has several databases (${names//$'\n'/, }); dump one at a time. Nothing was changed"
    [ -z "$names" ] || echo "the database $names is loaded as app" >&2
    ! grep -aqE "$definer" /tmp/dump.sql || echo "left out: DEFINER clauses; views, triggers, routines and events get the app's user" >&2
    ! grep -aqE "$replication" /tmp/dump.sql || echo 'left out: the replication state of the source' >&2
    local spatial='^  `[^`]*` (geometry|(multi)?(point|linestring|polygon)|geomcollection)[ ,]'
    if head -n 8 /tmp/dump.sql | grep -aqE '^-- Server version\s+[89]\.' && grep -aqE "$spatial" /tmp/dump.sql; then
        echo 'warning: unlike MySQL 8, MariaDB reads geographic coordinates with the longitude first, and measures in degrees' >&2
    fi

    set -o pipefail
    mariadb --defaults-file=/tmp/login.cnf --execute 'create database if not exists app'
    sed -E -e "${bodies}{" -e "\\#^(/\\*![0-9]+ )?CREATE#s#$definer#\\1#" -e b -e '}' \
        -e "s#$definer#\\1#" -e "\\#$database#s/.*//" \
        -e "/$replication/{" -e ':more' -e '/;\r?$/!{s/.*//;n;bmore' -e '}' -e 's/.*//' -e '}' /tmp/dump.sql |
        mariadb --defaults-file=/tmp/login.cnf --binary-mode --database=app --init-command="$start" "$@" ||
        fail 'the statements before that line were applied; load a corrected dump, or run the undo command above'
    echo 'Restored the dump'
}

load
