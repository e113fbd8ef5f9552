select pid, application_name as application, state, wait_event as waits,
  array_to_string(pg_blocking_pids(pid), ' ') as behind,
  round(extract(epoch from now() - xact_start), 1) as seconds,
  left(regexp_replace(query, '\s+', ' ', 'g'), 200) as query
from pg_stat_activity where usename not in ('postgres', 'replicator') and state <> 'idle'
union all
select null, application_name, 'idle', null, null, null,
  format('%s from %s', case count(*) when 1 then '1 connection' else count(*) || ' connections' end, coalesce(host(client_addr), 'the pool'))
from pg_stat_activity where usename not in ('postgres', 'replicator') and state = 'idle' group by application_name, client_addr
order by seconds desc nulls last
