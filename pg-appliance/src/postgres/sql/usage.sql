select
  (select count(*) from pg_stat_activity where backend_type = 'client backend' and usename <> 'postgres'),
  current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int,
  greatest(age(datfrozenxid), mxid_age(datminmxid)) as age,
  datname
from pg_database where datconnlimit <> -2 order by age desc, datname <> 'app' limit 1
