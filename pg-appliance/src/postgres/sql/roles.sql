do $$ begin
  if to_regrole('app_reader') is null then create role app_reader; end if;
end $$;
grant pg_read_all_data to app_reader;
revoke execute on function slipway.checkpoint() from public;
grant execute on function slipway.checkpoint() to replicator;

-- Test runners connect to the database postgres to create their own. Tenants can create nothing in it.
alter role app createdb;
grant connect on database postgres to app;

-- Sessions belong to logins, and act as app. Without these, it could neither see nor cancel them.
grant pg_read_all_stats, pg_signal_backend, pg_stat_scan_tables to app;

-- A database that is moved in repeats changes whose triggers have fired on the source. An app could also drop its own triggers.
grant set on parameter session_replication_role to app;
