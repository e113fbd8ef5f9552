select pg_drop_replication_slot(slot_name) from pg_replication_slots
where not active and case slot_type
  when 'physical' then wal_status = 'lost' or slot_name not in (select name from :wanted)
  -- A former primary's logical slots would only retain log.
  else pg_is_in_recovery() end;

select pg_create_physical_replication_slot(name, true) from :wanted
where name not in (select slot_name from pg_replication_slots);

select pg_replication_slot_advance(name, lsn::pg_lsn) from :wanted join pg_replication_slots on slot_name = name
where not active and restart_lsn < least(lsn::pg_lsn, case when pg_is_in_recovery() then pg_last_wal_replay_lsn() end);
