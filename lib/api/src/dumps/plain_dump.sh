# shellcheck shell=bash
# Copy SQL as one transaction, without owners, grants and the statements that only a superuser can run. The arguments are the
# installed extensions and those that the app can create. A dump that breaks off gets no COMMIT.
as_one_transaction() {
    LC_ALL=C awk -v installed=" $1 " -v allowed=" $2 " '
        function note(text) { if (!(text in noted)) print "left out: " text >"/dev/stderr"; noted[text] }
        function fail(text) { print text >"/dev/stderr"; has_failed = 1; exit 1 }
        function bare(name) { gsub(/[";]/, "", name); return name }
        function is_missing(name) { return !index(installed, " " name " ") && !index(allowed, " " name " ") }

        # Track the quotes and comments of a line, so that text in them is never taken for a statement.
        function scan(rest,    at, token) {
            while (rest != "") {
                if (closer == "E") {
                    if (!match(rest, /\\.|\047\047?/)) return
                    if (RLENGTH == 1) closer = ""
                    rest = substr(rest, RSTART + RLENGTH)
                } else if (closer != "") {
                    if (!(at = index(rest, closer))) return
                    rest = substr(rest, at + length(closer))
                    closer = ""
                } else {
                    if (!match(rest, /[Ee]?\047|"|--|\/\*|\$([A-Za-z_][A-Za-z_0-9]*)?\$|;/)) {
                        if (rest ~ /[^ \t\r]/) is_inside = 1
                        return
                    }
                    token = substr(rest, RSTART, RLENGTH)
                    if (substr(rest, 1, RSTART - 1) ~ /[^ \t\r]/) is_inside = 1
                    follows_word = RSTART > 1 && substr(rest, RSTART - 1, 1) ~ /[A-Za-z_0-9$]/
                    rest = substr(rest, RSTART + RLENGTH)
                    if (token == "--") return
                    if (token == "/*") { closer = "*/"; continue }
                    is_inside = token != ";"
                    if (token ~ /^[Ee]/) closer = follows_word ? "\047" : "E"
                    else if (is_inside && !(token ~ /^\$/ && follows_word)) closer = token
                }
            }
        }

        function is_left_out(line,    word, name, unquoted) {
            split(line, word, " ")
            # A quoted name may have an apostrophe.
            unquoted = line
            gsub(/"[^"]*"/, "name", unquoted)
            if (toupper(line) ~ /^(BEGIN|BEGIN TRANSACTION|START TRANSACTION|COMMIT);\r?$/) return 1
            if (line ~ /^SET default_tablespace = / || line ~ /^(CREATE|DROP|ALTER|COMMENT ON) SCHEMA (IF EXISTS )?"?extensions"?[ ;]/) return 1
            if (line ~ /^(SELECT \* FROM pg_catalog\.pg_restore_[a-z]+_stats\(|COMMENT ON EXTENSION )/) return 1
            if (unquoted ~ /^ALTER [^\047]* OWNER TO [^;]*;\r?$/ || line ~ /^(GRANT|REVOKE|ALTER DEFAULT PRIVILEGES|(RE)?SET SESSION AUTHORIZATION)[ ;]/) {
                note("all owners and grants (the app owns everything)")
                return 1
            }
            if (line ~ /^(CREATE|DROP|ALTER|COMMENT ON) DATABASE /) {
                note("the name and the settings of the database")
                return 1
            }
            if (line ~ /^(CREATE|DROP) EXTENSION /) {
                name = bare(word[3] != "IF" ? word[3] : word[4] == "NOT" ? word[6] : word[5])
                if (is_missing(name)) note("EXTENSION " name " (not available to CREATE EXTENSION here)")
                return !index(allowed, " " name " ") || index(installed, " " name " ")
            }
            if (line ~ /^(CREATE|DROP|ALTER|COMMENT ON) (EVENT TRIGGER|SUBSCRIPTION|PUBLICATION|SERVER|USER MAPPING|FOREIGN DATA WRAPPER|FOREIGN TABLE) /) {
                note("event triggers, publications, subscriptions and foreign tables (tied to the old server, or need a superuser)")
                return 1
            }
            if (line ~ /^(CREATE|DROP|COMMENT ON) [A-Z ]+ "?_heroku"?[.; ]/) {
                note("the schema _heroku (belongs to Heroku)")
                return 1
            }
            return 0
        }

        BEGIN { print "BEGIN;" }
        is_copying { print; is_copying = $0 !~ /^\\\.\r?$/; next }
        closer == "" && !is_inside {
            if (/^-- PostgreSQL database cluster dump/) fail("the dump is from pg_dumpall; dump one database with pg_dump")
            if (/^-- PostgreSQL database dump\r?$/) is_unfinished = 1
            if (/^-- PostgreSQL database dump complete/) is_unfinished = 0
            if (/^\\c(onnect)? /) next
            if (/^\\/) { print; next }
            is_skipped = is_left_out($0)
            is_copying = toupper($0) ~ /^COPY .* FROM STDIN[^;]*;\r?$/
        }
        { scan($0); if (!is_skipped) print }
        END {
            if (has_failed) exit 1
            if (is_unfinished || is_copying || closer != "") fail("the dump is incomplete")
            print ";"
            print "COMMIT;"
        }
    '
}

