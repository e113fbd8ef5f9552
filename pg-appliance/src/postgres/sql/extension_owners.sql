-- pg_upgrade gives every extension to the superuser, so that the app could neither update nor drop its own.
update pg_extension set extowner = 'app'::regrole
from pg_namespace n, pg_database d
where n.oid = extnamespace and extname <> 'plpgsql' and nspname <> 'extensions' and datname = current_database() and datdba <> 10
