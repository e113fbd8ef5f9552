select p.id,
  case
    when p.user not regexp '^u[0-9]+$' then 'platform'
    when p.info like 'SELECT /*!40001 SQL_NO_CACHE */%' then 'dump'
    when p.id = is_used_lock('slipway_restore') then 'load'
    when left(p.info, 1000) regexp '^([[:space:]]|/[*][^*]*[*]/)*(alter|create|drop|optimize|rename|truncate)[[:space:]]' then 'schema'
  end as work,
  greatest(ifnull(timestampdiff(second, t.trx_started, now()), 0), if(p.command in ('Query', 'Execute'), p.time, 0), 0) as open_s,
  if(p.command = 'Sleep', greatest(p.time, 0), 0) as idle_s,
  case
    when t.trx_wait_started is not null then greatest(timestampdiff(second, t.trx_wait_started, now()), 0)
    when p.state = 'Waiting for table metadata lock' then greatest(p.time, 0)
  end as waiting_s,
  (select group_concat(distinct holder.trx_mysql_thread_id separator ' ' limit 8)
    from information_schema.innodb_lock_waits w
    join information_schema.innodb_trx holder on holder.trx_id = w.blocking_trx_id and holder.trx_lock_structs > 0
    where t.trx_wait_started is not null and w.requesting_trx_id = t.trx_id) as blocked_by,
  0 as xid_age
from information_schema.processlist p left join information_schema.innodb_trx t on t.trx_mysql_thread_id = p.id
where p.id <> connection_id()
