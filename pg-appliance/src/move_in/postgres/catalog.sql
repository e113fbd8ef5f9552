-- The relations of the app. An extension creates its own.
with own as (
  select c.*, c.oid::regclass::text as name from pg_class c join pg_namespace n on n.oid = relnamespace
  where nspname !~ '^pg_' and nspname not in ('information_schema', '_heroku')
    and not exists (select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')
)
select json_build_object(
  'tables', array(
    select json_build_object(
      'name', name,
      'bytes', coalesce(pg_table_size(c.oid), 0),
      'file', relfilenode::bigint,
      'is_logged', relpersistence = 'p',
      'is_readable', has_table_privilege(c.oid, 'select') and not row_security_active(c.oid),
      'is_referenced', exists (select from pg_constraint where confrelid in (c.oid, pg_partition_root(c.oid))),
      'has_replica_trigger', exists (select from pg_trigger where tgrelid = c.oid and tgenabled in ('A', 'R')),
      'columns', array(
        select json_build_array(
          quote_ident(attname),
          exists (
            select from pg_index where indrelid = c.oid and indimmediate and indisvalid
              and case relreplident when 'i' then indisreplident when 'n' then false else indisprimary end
              and attnum = any (indkey[0:indnkeyatts - 1])
          ),
          exists (
            select from pg_attribute root
            where root.attrelid in (c.oid, pg_partition_root(c.oid)) and root.attname = a.attname and root.attidentity = 'a'
          ),
          attgenerated <> ''
        )
        from pg_attribute a where attrelid = c.oid and attnum > 0 and not attisdropped order by attnum
      )
    )
    from own c where relkind = 'r'
  ),
  'sequences', array(select name from own where relkind = 'S'),
  'views', array(select name from own where relkind = 'm' and relispopulated order by oid),
  'secured', array(select name from own where relrowsecurity),
  'restricting', array(
    select name from own, pg_roles app
    where relrowsecurity and not relforcerowsecurity and rolname = current_setting('slipway.app_user')
      and not (rolsuper or rolbypassrls or pg_has_role(app.oid, relowner, 'usage'))
  ),
  'unforced', array(select name from own where relrowsecurity and not relforcerowsecurity),
  'has_large_objects', exists (select from pg_largeobject_metadata),
  'is_utf8', getdatabaseencoding() = 'UTF8'
)
