-- An estimate from the planner's statistics, which outlast a failover. A row has 28 bytes besides its values.
with widths as (
  select starelid, sum(stawidth * (1 - stanullfrac)) + 28 as row_bytes, count(*) as columns
  from pg_statistic where not stainherit group by 1
), tables as (
  select oid, relpages * 8192::numeric as bytes,
    (reltuples * row_bytes * 100 / coalesce((select option_value::int from pg_options_to_table(reloptions) where option_name = 'fillfactor'), 100))::numeric as needed
  from pg_class join widths on starelid = oid
  where relkind in ('r', 'm') and oid >= 16384 and relpersistence <> 't' and reltuples >= 0
    and columns >= (select count(*) from pg_attribute where attrelid = pg_class.oid and attnum > 0 and not attisdropped)
)
select 'bloat', format('%s: about %s of %s is unused; VACUUM FULL frees it, and locks the table meanwhile',
  oid::regclass, pg_size_pretty(round(bytes - needed)), pg_size_pretty(bytes))
from tables where bytes - needed >= greatest(10 * 1048576, bytes * 0.6)
order by bytes - needed desc limit 5
