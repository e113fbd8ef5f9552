-- The statements that rebuild indexes whose order may differ with the libraries of a new version.
with changed as (
  select oid from pg_collation c
  where case collprovider
    when 'd' then (select datlocprovider = 'i' or datcollversion <> pg_database_collation_actual_version(oid) from pg_database where datname = current_database())
    else collversion is not null end
)
select format('reindex index %s', indexrelid::regclass) from pg_index join pg_class on oid = indexrelid
where relkind = 'i' and relpersistence <> 't' and indcollation::oid[] && array(select oid from changed)
union all select format('alter collation %s refresh version', oid::regcollation) from pg_collation
where oid >= 16384 and collversion <> pg_collation_actual_version(oid)
union all select format('alter database %I refresh collation version', datname) from pg_database
where datname = current_database() and datcollversion <> pg_database_collation_actual_version(oid)
