-- Advisory locks are left out, because job queues and migration tools wait for them on purpose.
with locks as materialized (
  select pid,
    min(waitstart) filter (where not granted) as wait_start,
    bool_or(granted and locktype = 'relation' and mode in ('ShareLock', 'ShareRowExclusiveLock', 'AccessExclusiveLock')) as locks_table
  from pg_locks where locktype <> 'advisory' group by pid
)
select pid,
  case
    when backend_type <> 'client backend' or usename in ('postgres', 'replicator') then 'platform'
    when application_name in ('pg_dump', 'pg_dumpall', 'pg_restore') then 'dump'
    when locks_table or query ~* '^(\s|--[^\n]*\n|/\*[^*]*\*/)*(alter|create|drop|reindex|vacuum|cluster|refresh)\s' then 'schema'
  end,
  greatest(extract(epoch from now() - xact_start), 0)::int,
  case when state like 'idle%' then greatest(extract(epoch from now() - state_change), 0)::int else 0 end,
  case when wait_start is not null then greatest(extract(epoch from now() - wait_start), 0)::int end,
  case when wait_start is not null then array_to_string((pg_blocking_pids(pid))[1:8], ' ') end,
  greatest(age(backend_xid), age(backend_xmin), 0)
from pg_stat_activity left join locks using (pid)
where xact_start is not null and backend_type <> 'parallel worker' and pid <> pg_backend_pid()
