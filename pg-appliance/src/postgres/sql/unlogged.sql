select 'warning', format(
    'a failover, a crash and a restore empty unlogged tables, such as %s (%s in all); ALTER TABLE ... SET LOGGED converts one',
    min(oid::regclass::text), count(*))
from pg_class where relpersistence = 'u' and relkind = 'r' having count(*) > 0
