-- Each statement commits by itself, because one transaction could not lock all objects. The records go last.
select format('drop extension if exists %I cascade', extname) from pg_extension where extowner <> 10 \gexec
select format('drop schema if exists %I cascade', nspname) from pg_namespace
where nspname !~ '^pg_' and nspname not in ('information_schema', 'extensions', 'slipway_move_in') \gexec
select format('select lo_unlink(%s)', oid) from pg_largeobject_metadata \gexec
create schema public authorization pg_database_owner;
comment on schema public is 'standard public schema';
grant usage on schema public to public;
