-- Makes a value the database's default, and returns whether the app may do that.
create function pg_temp.carry(name text, value text) returns boolean language plpgsql as $$
begin
  perform set_config(name, value, true);
  execute format('alter database %I set %I from current', current_database(), name);
  return true;
exception when others then
  return false;
end $$;
