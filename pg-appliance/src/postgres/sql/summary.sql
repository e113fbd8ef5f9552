select 'version' as name, split_part(current_setting('server_version'), ' ', 1) as value
union all select 'upgrade', ':target' where current_setting('server_version_num')::int / 10000 < :target
union all select 'postgis', default_version from pg_available_extensions where name = 'postgis' and default_version <> 'off'
union all select 'locale', datcollate from pg_database where datname = 'app'
union all select 'size', pg_size_pretty(pg_database_size(oid)) from pg_database where datname = 'app'
union all select 'database', format('%I, %s', datname, pg_size_pretty(pg_database_size(oid))) from pg_database
  where datname not in ('app', 'postgres', 'template0', 'template1')
union all select 'connections', count(*) || ' of ' || current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
  from pg_stat_activity where backend_type = 'client backend' and usename <> 'postgres'
union all select 'pending', 'a restart for max_connections or shared_buffers'
  where current_setting('max_connections')::int <> :connections or pg_size_bytes(current_setting('shared_buffers')) >> 20 <> :buffers
union all select 'slot', format('%s, %s behind', slot_name, pg_size_pretty(pg_current_wal_flush_lsn() - confirmed_flush_lsn))
  from pg_replication_slots where slot_type = 'logical'
union all select 'notice', format('the replication slot %s has lost log that it needs: drop it, and subscribe again', slot_name)
  from pg_replication_slots where slot_type = 'logical' and wal_status = 'lost'
union all select 'notice', 'the database app was dropped: create it again, or use `slipway pg restore --at`'
  where not exists (select from pg_database where datname = 'app')
union all select 'notice', format('the sort order of the locale may have changed: run REINDEX DATABASE %1$I and ALTER DATABASE %1$I REFRESH COLLATION VERSION', datname)
  from pg_database where datdba <> 10 and datcollversion <> pg_database_collation_actual_version(oid)
union all select 'warning', format('%s is set for %s: such commits can be lost', setting, coalesce('role ' || nullif(setrole, 0)::regrole, 'the database'))
  from pg_db_role_setting, unnest(setconfig) setting
  where setting ~* '^synchronous_commit=(?!on|true|yes|1|remote_apply)'
union all select distinct 'warning', 'a session has lowered synchronous_commit: its commits can be lost'
  from slipway.pg_stat_statements
  where query ~* '^\s*set\s+(local\s+|session\s+)?"?synchronous_commit"?\s*(=|to)\W*(of|fal|no|0|local|remote_write)'
-- From version 18 on, the statistics do not have the value.
union all select distinct 'warning', 'a session has lowered or raised synchronous_commit: with a lower value, its commits can be lost'
  from slipway.pg_stat_statements
  where query ~* '^\s*set\s+(local\s+|session\s+)?"?synchronous_commit"?\s*(=|to)\s*\$1'
union all select 'warning', 'the archive is more than 256 MB behind'
  from pg_replication_slots where slot_name = 'archive' and pg_current_wal_flush_lsn() - restart_lsn > 256e6
