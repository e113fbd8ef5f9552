-- The script runs as the superuser, so every schema on its search path must be one that tenants cannot write to.
create schema if not exists extensions;
do $$ begin
  if (select nspowner from pg_namespace where nspname = 'extensions') <> 10 then
    raise 'the schema extensions was created by the app; rename it, so that the setting extensions can be applied';
  end if;
  if ':name' = '"earthdistance"' and exists (select from pg_extension where extname = 'cube' and extnamespace <> 'extensions'::regnamespace) then
    raise 'earthdistance needs cube in the schema extensions; drop the extension cube, and both will be installed';
  end if;
end $$;
grant usage on schema extensions to public;
create extension if not exists :name schema extensions cascade;
