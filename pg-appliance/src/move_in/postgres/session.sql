set client_min_messages = error;
set standard_conforming_strings = on;
set datestyle = 'ISO, YMD';
set intervalstyle = postgres;
set timezone = 'UTC';
set extra_float_digits = 3;
set bytea_output = hex;
set lc_monetary = 'C';
set xmloption = content;
set quote_all_identifiers = off;
set row_security = off;
set default_transaction_isolation = 'read committed';
select set_config(name, '0', false) from pg_settings
where name in ('statement_timeout', 'lock_timeout', 'idle_in_transaction_session_timeout', 'idle_session_timeout', 'transaction_timeout');

-- The server ends the session of a job whose host has died, and with it the locks and the snapshot.
set tcp_keepalives_idle = 15;
set tcp_keepalives_interval = 5;
set tcp_keepalives_count = 6;
