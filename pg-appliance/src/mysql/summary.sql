with own as (
  select * from information_schema.tables
  where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') and engine is not null
)
select 'version' as name, concat('MariaDB ', substring_index(version(), '-', 1)) as value
union all select 'size', concat(ceil(ifnull(sum(data_length + index_length), 0) / 1048576), ' MB') from own
union all select 'connections', concat(count(*), ' of ', @@global.max_user_connections)
  from information_schema.processlist where user regexp '^u[0-9]+$'
union all select 'time zone', @@global.time_zone from dual where @@global.time_zone <> 'SYSTEM'
union all select 'warning', concat(
    'a crash can lose writes to tables that are not InnoDB, such as ', min(concat(table_schema, '.', table_name)),
    ' (', count(*), ' in all); ALTER TABLE ... ENGINE=InnoDB converts one')
  from own where engine <> 'InnoDB' having count(*) > 0
union all select 'notice', concat(
    'standbys are slow to apply the first large change of a table without a primary key, such as ',
    min(concat(table_schema, '.', table_name)), ' (', count(*), ' in all)',
    if(max(engine <> 'InnoDB'), '; one that is not InnoDB is slow at each, which can delay a failover for minutes', ''))
  from own where @@log_bin and table_type = 'BASE TABLE' and (table_schema, table_name) not in (
    select table_schema, table_name from information_schema.statistics
    group by table_schema, table_name, index_name having max(non_unique) = 0 and max(nullable) = '')
  having count(*) > 0
