-- The start of two queries. `narrow` has the smallint and integer columns that hold the values of each sequence.
with filled (sequence_id, table_id, number) as (
  select objid, refobjid, refobjsubid from pg_depend
  where classid = 'pg_class'::regclass and refclassid = 'pg_class'::regclass and deptype = 'i' and refobjsubid > 0
  union
  select refobjid, adrelid, adnum from pg_depend join pg_attrdef on pg_attrdef.oid = objid
  where classid = 'pg_attrdef'::regclass and refclassid = 'pg_class'::regclass and refobjsubid = 0
), holding as (
  select *, false as is_foreign from filled
  union
  select sequence_id, conrelid, conkey[array_position(confkey, number::smallint)], true
  from filled join pg_constraint on contype = 'f' and confrelid = table_id and number = any (confkey)
), narrow as (
  select sequence_id, table_id, attname, is_foreign,
    case atttypid when 'smallint'::regtype then 32767 else 2147483647 end as greatest_value
  from holding join pg_attribute on attrelid = table_id and attnum = number
  where atttypid in ('smallint'::regtype, 'integer'::regtype) and attinhcount = 0
)
