-- The settings that the app's sessions get. Of two rows with one name, the later holds.
select name, value from (
  select name, reset_val as value, 0 as rank from pg_settings
  where name in ('TimeZone', 'DateStyle', 'IntervalStyle', 'default_text_search_config', 'default_transaction_isolation', 'search_path', 'bytea_output')
  union all
  select split_part(entry, '=', 1), substr(entry, strpos(entry, '=') + 1), 1 + (setdatabase <> 0)::int + 2 * (setrole <> 0)::int
  from pg_db_role_setting, unnest(setconfig) as entry
  where setdatabase in (0, (select oid from pg_database where datname = current_database()))
    and setrole in (0, coalesce(
      (select oid from pg_roles where rolname = current_setting('slipway.app_user', true)),
      (select oid from pg_roles where rolname = session_user)))
) as given
order by rank
