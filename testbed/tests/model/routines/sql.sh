# shellcheck shell=bash
# The commands of PostgreSQL and MySQL that keep their data.

# needs: postgres
restart_postgres() {
  slipway pg restart
  slipway pg upgrade
}

# needs: mysql
restart_mysql() {
  slipway mysql restart
  slipway mysql upgrade
}

# needs: postgres
dump_and_load_postgres() {
  slipway pg dump >"$SCRATCH/dump"
  slipway pg psql -- -c 'insert into marks values (999999)'
  slipway pg restore --yes <"$SCRATCH/dump"
}

# needs: mysql
dump_and_load_mysql() {
  slipway mysql dump >"$SCRATCH/dump"
  slipway mysql console -- -e 'insert into marks values (999999)'
  slipway mysql restore --yes <"$SCRATCH/dump"
}

# needs: postgres
restore_postgres_to_now() {
  slipway pg backups create
  slipway pg psql -- -c 'insert into marks values (999999)'
  slipway pg restore --at now --yes
  has "DELETE 1" slipway pg psql -- -c 'delete from marks where mark = 999999'
}

# needs: postgres
back_up_postgres() {
  slipway pg backups create
  slipway pg backups verify
}

# needs: mysql
back_up_mysql() {
  slipway mysql backups create
  slipway mysql backups verify
}

# needs: postgres replicated-sql
switch_postgres() {
  slipway pg switchover
  refused "nothing needs to be forced" slipway pg failover --yes
}

# needs: mysql replicated-sql
switch_mysql() {
  slipway mysql switchover
  refused "nothing needs to be forced" slipway mysql failover --yes
}

# needs: postgres
read_only_login() {
  local url
  url=$(slipway pg login add reports --read-only | grep -o 'postgres[a-z]*://[^ ]*')
  has "(1 row)" slipway pg psql -- -c "\\connect $url" -c 'select count(*) from marks'
  refused "ERROR" slipway pg psql -- -v ON_ERROR_STOP=1 -c "\\connect $url" -c 'insert into marks values (999999)'
  slipway pg login remove reports
  refused "connect" slipway pg psql -- -v ON_ERROR_STOP=1 -c "\\connect $url" -c 'select 1'
}
