-- One change of each kind, while the copy follows.
update owners set email = 'Renamed' where email = 'owner1';
update owners set id = id + 100;
delete from owners where email = 'OWNER2';
insert into "Odd, schema"."it's ""odd""" values
  (E'line\nbreak\t''quote'' \\ \\. ; :name', '{"a": [1, "ü"]}', B'101', '\x00ff', '-1 year 2 days', 0.1 + 0.2::float8, '{"a,b",null}', 12.34),
  ('null', null, null, null, null, 'NaN', '{}', null);
update events set day = '2021-01-01';
update keyless set n = 3 where n = 2;
insert into keyless values (4);
insert into scratch values (1);
truncate emptied;
insert into emptied values (2);
select lo_put(4711, 0, 'changed');
select pg_logical_emit_message(true, 'other', '\x00ff'::bytea);
refresh materialized view totals;
