(select id, user, db as `database`, time as seconds,
  if(command = 'Sleep', concat('idle in a transaction for ', timestampdiff(second, trx_started, now()), ' s, ', trx_rows_modified, ' rows changed'), state) as state,
  left(info, 200) as query
from information_schema.processlist left join information_schema.innodb_trx on trx_mysql_thread_id = id
where user regexp '^u[0-9]+$' and (command <> 'Sleep' or trx_started is not null)
order by time desc limit 200)
union all
(select null, user, null, max(time), 'idle', concat(count(*), if(count(*) = 1, ' connection', ' connections'), ' from ', substring_index(host, ':', 1))
from information_schema.processlist left join information_schema.innodb_trx on trx_mysql_thread_id = id
where user regexp '^u[0-9]+$' and command = 'Sleep' and trx_started is null
group by user, substring_index(host, ':', 1) limit 200)
