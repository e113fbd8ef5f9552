-- The first row has the time from which this server has counted scans. The others are the indexes without one,
-- except those that enforce a constraint.
select '0', extract(epoch from greatest(
  (select stats_reset from pg_stat_bgwriter),
  (select stats_reset from pg_stat_database where datname = current_database())))::bigint::text
union all (
  select indexrelid::text, format('%s, %s', indexrelid::regclass, pg_size_pretty(relpages * 8192::bigint))
  from pg_index join pg_class on oid = indexrelid
  where indexrelid >= 16384 and relkind = 'i' and relpersistence = 'p' and not relispartition and relpages >= 128
    and indisvalid and not indisunique and not indisexclusion and pg_stat_get_numscans(indexrelid) = 0
  order by relpages desc limit 1000
)
