with counters as (
  select table_schema, table_name, auto_increment from information_schema.tables
  where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') and auto_increment > 64
), narrow as (
  select table_schema, table_name, column_name, column_type like '%unsigned%' as is_unsigned,
    column_type like '%zerofill%' or column_comment <> '' or extra <> 'auto_increment' as has_attributes,
    case data_type when 'tinyint' then 7 when 'smallint' then 15 when 'mediumint' then 23 else 31 end as bits
  from information_schema.columns
  where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema')
    and extra like '%auto_increment%' and data_type in ('tinyint', 'smallint', 'mediumint', 'int')
)
select table_schema, table_name, column_name, is_unsigned, has_attributes,
  least(floor((auto_increment - 1) / ((1 << (bits + is_unsigned)) - 1) * 100), 100) as percent
from counters join narrow using (table_schema, table_name)
order by percent desc, 1, 2 limit 1
