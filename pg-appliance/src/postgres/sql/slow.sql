select round(total_exec_time) as total_ms, calls, round(mean_exec_time::numeric, 2) as mean_ms, round(max_exec_time) as max_ms, rows,
  left(regexp_replace(query, '\s+', ' ', 'g'), 200) as query
from slipway.pg_stat_statements join pg_database on oid = dbid where datname = 'app' order by total_exec_time desc limit 20
