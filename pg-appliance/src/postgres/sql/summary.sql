select 'version' as name, split_part(current_setting('server_version'), ' ', 1) as value
union all select 'upgrade', ':newest' where current_setting('server_version_num')::int / 10000 < :newest
union all select 'size', pg_size_pretty(pg_database_size('app'))
union all select 'connections', count(*) || ' of ' || current_setting('max_connections') from pg_stat_activity where datname = 'app'
union all select 'warning', format('%s is set for %s: such commits can be lost', setting, coalesce('role ' || nullif(setrole, 0)::regrole, 'the database'))
  from pg_db_role_setting, unnest(setconfig) setting
  where setting ~* '^synchronous_commit=(?!on|true|yes|1|remote_apply)'
union all select distinct 'warning', 'a session has lowered synchronous_commit: its commits can be lost'
  from slipway.pg_stat_statements
  where query ~* '^\s*set\s+(local\s+|session\s+)?"?synchronous_commit"?\s*(=|to)\W*(of|fal|no|0|local|remote_write)'
union all select 'warning', 'the archive is more than 256 MB behind'
  from pg_replication_slots where slot_name = 'archive' and pg_current_wal_flush_lsn() - restart_lsn > 256e6
