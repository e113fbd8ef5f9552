-- Statements that refresh the materialized views, each after those that it reads, also through other views.
with recursive reads (reader, depth) as (
    select oid, 0 from pg_class where relkind = 'm'
  union
    select rule.ev_class, depth + 1
    from reads
    join pg_depend on refclassid = 'pg_class'::regclass and refobjid = reader and classid = 'pg_rewrite'::regclass
    join pg_rewrite rule on rule.oid = objid and rule.ev_class <> reader
    where depth < 100
)
select format('refresh materialized view %I.%I', nspname, relname)
from reads
join pg_class on pg_class.oid = reader and relkind = 'm' and relispopulated
join pg_namespace on pg_namespace.oid = relnamespace
group by nspname, relname
order by max(depth)
