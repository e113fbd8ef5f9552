select name, value from pg_stat_database, lateral (values
  ('primary', (not pg_is_in_recovery())::int::numeric),
  ('size_bytes', pg_database_size(datid)),
  ('connections', numbackends),
  ('commits_total', xact_commit),
  ('rollbacks_total', xact_rollback),
  ('deadlocks_total', deadlocks),
  ('blocks_read_total', blks_read),
  ('blocks_hit_total', blks_hit),
  ('temporary_bytes_total', temp_bytes),
  ('checksum_failures_total', checksum_failures),
  ('oldest_transaction_id_age', (select max(age(datfrozenxid)) from pg_database)),
  ('commits_waiting', (select count(*) from pg_stat_activity where wait_event = 'SyncRep'))
) figure (name, value) where datname = 'app'
union all select format('behind_bytes{who="%s"}', slot_name), pg_current_wal_flush_lsn() - restart_lsn
  from pg_replication_slots where not pg_is_in_recovery() and not temporary and restart_lsn is not null
