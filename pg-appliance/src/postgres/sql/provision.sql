create role app;
create role replicator login replication;
revoke all on database postgres, template1 from public;
grant connect on database postgres to replicator;

create schema slipway;
create extension pg_stat_statements schema slipway;

-- What pg_rewind needs of its source.
create function slipway.checkpoint() returns void language sql security definer as 'checkpoint';
grant usage on schema slipway to replicator;
grant execute on function
  pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
  pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean)
to replicator;
