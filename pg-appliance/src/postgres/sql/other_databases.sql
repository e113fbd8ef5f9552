select quote_ident(datname) from pg_database where datname not in ('app', 'postgres', 'template0', 'template1') order by 1
