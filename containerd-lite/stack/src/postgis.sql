-- A guard around the installation script of PostGIS, which runs as the superuser and calls functions by unqualified
-- names. A tenant could define those in the target schema. So the script runs in a new schema of the same name, which
-- no other session can see, and its objects move to the real one at the end.
alter schema @extschema@ rename to slipway_postgis_target;
create schema @extschema@;
alter extension postgis drop schema @extschema@;
update pg_catalog.pg_extension set extrelocatable = true where extname = 'postgis';
alter extension postgis set schema @extschema@;

-- The extension's own script.

grant insert, update, delete on @extschema@.spatial_ref_sys to pg_database_owner;
set local search_path = pg_catalog, pg_temp;
alter extension postgis set schema slipway_postgis_target;
update pg_catalog.pg_extension set extrelocatable = false where extname = 'postgis';
drop schema @extschema@;
alter schema slipway_postgis_target rename to @extschema@;
