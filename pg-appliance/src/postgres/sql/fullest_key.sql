-- Reading a sequence locks it until the query ends, so their number is bounded, and those of bigint keys are left out.
, bounded as materialized (
  select seqrelid, nspname, relname, greatest(seqmin - 1, 0) as base, least(seqmax, narrowest) as ceiling
  from pg_sequence
  join pg_class on pg_class.oid = seqrelid
  join pg_namespace on pg_namespace.oid = relnamespace
  left join (select sequence_id, min(greatest_value) as narrowest from narrow group by 1) columns on sequence_id = seqrelid
  where seqincrement > 0 and seqmin > -1e18 and not seqcycle and relpersistence <> 't' and least(seqmax, narrowest) between 1 and 1e12
  order by seqrelid limit 5000
)
select seqrelid, nspname, relname,
  least(greatest(floor((coalesce(pg_sequence_last_value(seqrelid), 0)::numeric - base) * 100 / greatest(ceiling - base, 1)), 0), 100) as percent
from bounded order by percent desc, seqrelid limit 1
