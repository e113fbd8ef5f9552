ask() { psql -d "$URL" -XqAt -v ON_ERROR_STOP=1 -c "$1" </dev/null; }

# Explain why the table of contents cannot be read.
refuse() {
    if [ "$(head -c 5 /tmp/head | tr -d '\0')" != PGDMP ]; then
        echo 'expected a dump in the custom format of pg_dump, or uncompressed SQL; nothing was changed'
    elif grep -q 'unsupported version' /tmp/error; then
        made=$(head -c 300 /tmp/head | grep -aoE '[0-9]{1,2}\.[0-9]+ \(|[0-9]{2}\.[0-9]{1,2}' | head -n 1 | tr -d ' (')
        echo "the dump is from PostgreSQL ${made:-of a newer version}, which $(pg_restore --version) cannot read"
        echo 'dump it as SQL instead: pg_dump SOURCE | slipway pg restore'
    else
        cat /tmp/error
        echo 'the dump is damaged or incomplete; nothing was changed'
    fi >&2
    exit 1
}

# Copy the table of contents without the entries that only a superuser can load, and name those on standard error.
choose() {
    awk -v installed=" $1 " -v allowed=" $2 " '
        function out(why) { print "left out: " entry " (" why ")" >"/dev/stderr"; next_line = 1 }
        function is_missing(name) { return !index(installed, " " name " ") && !index(allowed, " " name " ") }
        /^;/ { next }
        { entry = $0; sub(/^[0-9]+; [0-9]+ [0-9]+ /, "", entry); sub(/ +$/, "", entry); split(entry, word, " "); next_line = 0 }
        FNR == NR {
            if (entry ~ /^(TABLE|SEQUENCE) / && entry !~ /^(TABLE DATA|SEQUENCE SET) /) defined[word[2] " " word[3]]
            if (entry ~ /^FOREIGN TABLE /) foreign[word[3] " " word[4]]
            if (entry ~ /^EXTENSION - / && is_missing(word[3])) lacks_extension = 1
            next
        }
        entry ~ /^(ACL|DEFAULT ACL) / { grants = 1; next }
        entry ~ /^(COMMENT - )?SCHEMA (- )?extensions( |$)/ || entry ~ /^(EXTENDED )?STATISTICS DATA / { next }
        entry ~ /^COMMENT [^ ]+ COLUMN / && ((word[2] " " substr(word[4], 1, index(word[4], ".") - 1)) in foreign) { next }
        entry ~ /^COMMENT - EXTENSION / && (index(installed, " " word[4] " ") || is_missing(word[4])) { next }
        entry ~ /^EXTENSION - / && index(installed, " " word[3] " ") { out("already installed") }
        entry ~ /^EXTENSION - / && is_missing(word[3]) { out("not available to CREATE EXTENSION here") }
        entry ~ /^[A-Z ]+ (- (SCHEMA )?)?_heroku( |$)/ { out("belongs to Heroku") }
        !next_line && entry ~ /^((COMMENT|SECURITY LABEL) - )?(EVENT TRIGGER|SUBSCRIPTION|PUBLICATION|SERVER|USER MAPPING|FOREIGN DATA WRAPPER|ACCESS METHOD|PROCEDURAL LANGUAGE) / { out("tied to the old server, or needs a superuser") }
        !next_line && entry ~ /^(COMMENT [^ ]+ )?FOREIGN TABLE / { out("needs a foreign server") }
        !next_line && lacks_extension && entry ~ /^(TABLE DATA|SEQUENCE SET) / && !((word[3] " " word[4]) in defined) && word[4] != "spatial_ref_sys" { out("belongs to an extension that was left out") }
        !next_line { print }
        END { if (grants) print "left out: all grants (the app owns everything)" >"/dev/stderr" }
    ' /tmp/all /tmp/all
}

# Remove from SQL a setting that servers before 17 lack, and the internal column option of recent minor releases.
for_any_server() {
    LC_ALL=C sed -E '/^COPY .* FROM stdin;$/,/^\\\.$/b
        1,40{/^SET transaction_timeout = 0;$/d}
        /^ALTER .* ALTER COLUMN .* SET \(.*pg_attver=[0-9]+.*\);$/{/\(pg_attver=[0-9]+\);$/d; s/, pg_attver=[0-9]+|pg_attver=[0-9]+, //}'
}

# An operator that is not on the search path is silently replaced by another: citext would compare as text.
show_extensions() {
    hidden=$(ask "select string_agg(distinct quote_ident(nspname), ', ') from pg_extension join pg_namespace n on n.oid = extnamespace where nspname <> all (current_schemas(true))")
    if [ -n "$hidden" ]; then
        ask "alter database $(ask 'select quote_ident(current_database())') set search_path = $(ask 'show search_path'), $hidden"
        ask "select count(pg_terminate_backend(pid)) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid() and usename <> 'postgres'" >/dev/null
        echo "added $hidden to the search_path of the database, and closed its other sessions" >&2
    fi
    ask "select format('the schema %I has %s: a client that sets its own search_path must include it', nspname, string_agg(extname, ', ' order by extname))
        from pg_extension join pg_namespace n on n.oid = extnamespace where nspname not in ('public', 'pg_catalog', 'extensions') group by nspname" >&2
}

load_archive() {
    server=$(ask 'show server_version_num')
    choose "$installed" "$allowed" >/tmp/list
    options=(--use-list=/tmp/list --clean --if-exists --no-owner --no-acl --no-tablespaces --single-transaction)
    if [ "$server" -ge 170000 ] && ! grep -qa 'pg_attver=' /tmp/head; then
        cat /tmp/head - | pg_restore -d "$URL" "${options[@]}" "$@"
    else
        # A dump that breaks off never reaches its COMMIT.
        cat /tmp/head - | (
            set -o pipefail
            pg_restore --file=- "${options[@]}" "$@" | for_any_server | psql -d "$URL" -Xq -v ON_ERROR_STOP=1 --output=/dev/null
        )
    fi
}

is_text() { [ -s /tmp/head ] && [ "$(head -c 5 /tmp/head | tr -d '\0')" != PGDMP ] && [ "$(head -c 4096 /tmp/head | tr -cd '\0' | wc -c)" = 0 ]; }

load_sql() {
    if [ $# -gt 0 ]; then
        echo 'the arguments of pg_restore do not apply to SQL; nothing was changed' >&2
        exit 1
    fi
    cat /tmp/head - | (
        set -o pipefail
        for_any_server | as_one_transaction "$installed" "$allowed" | psql -d "$URL" -Xq -v ON_ERROR_STOP=1 --output=/dev/null
    ) || {
        if ! grep -qa -m 1 '^-- PostgreSQL database dump' /tmp/head; then
            echo 'its transaction was rolled back; any statements before a COMMIT of its own may have been applied' >&2
            exit 1
        fi
        echo 'nothing was changed; SQL replaces existing tables only if it is from `pg_dump --clean --if-exists`' >&2
        exit 1
    }
}

restore() {
    # The newest programs read the dumps of all versions.
    PATH=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1):$PATH
    # The checks of the database know a restore by this name.
    export PGAPPNAME=pg_restore
    # A dump lists its contents at its beginning.
    head -c 64M >/tmp/head
    if is_text; then
        load=load_sql
    else
        pg_restore --list /tmp/head >/tmp/all 2>/tmp/error || refuse
        load=load_archive
    fi
    installed=$(ask "select string_agg(extname, ' ') from pg_extension where extowner = 10")
    allowed=$(ask "select string_agg(name, ' ') from pg_available_extensions e join pg_available_extension_versions v using (name) where version = default_version and (trusted or not superuser)")
    echo 'Loading the dump' >&2
    $load "$@"
    show_extensions
    echo 'Gathering statistics for the planner' >&2
    ask 'set client_min_messages = error; analyze'
    ask "select format('Restored the dump in %s s: the database has %s %s and %s', $SECONDS, count(*), case count(*) when 1 then 'table' else 'tables' end,
        pg_size_pretty(pg_database_size(current_database()))) from pg_stat_user_tables" >&2
}

restore
