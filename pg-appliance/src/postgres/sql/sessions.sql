select pid, application_name as application, state, wait_event as waits,
  array_to_string(pg_blocking_pids(pid), ' ') as behind,
  round(extract(epoch from now() - xact_start), 1) as seconds,
  left(regexp_replace(query, '\s+', ' ', 'g'), 200) as query
from pg_stat_activity where usename not in ('postgres', 'replicator') and state <> 'idle' order by xact_start
