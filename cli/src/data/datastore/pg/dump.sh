# shellcheck shell=bash
# With the login in variables, `-d NAME` among the arguments chooses another database of the server.
[[ $URL =~ ://([^:]*):([^@]*)@([^:/]*):([0-9]*) ]]
export PGUSER=${BASH_REMATCH[1]} PGPASSWORD=${BASH_REMATCH[2]} PGHOST=${BASH_REMATCH[3]} PGPORT=${BASH_REMATCH[4]}
if [[ ! " $*" =~ \ (-d|--dbname) ]]; then
  psql -d "$URL" -XAtc "
    select 'warning: this dump has only the database ' || current_database() || ', and not ' || string_agg(datname, ', ' order by datname)
      || '; add -- -d NAME to dump one of those'
    from pg_database where not datistemplate and datname not in (current_database(), 'postgres') having count(*) > 0" >&2
fi
