-- A schema with the things that a copy gets wrong.
create extension citext;
create schema "Odd, schema";

create table accounts (id int primary key, balance int not null default 0, filler text);
create table visits (id bigint generated always as identity primary key, at timestamptz default now(), twice bigint generated always as (id * 2) stored);

create table audit (what text);
create function note_visit() returns trigger language plpgsql as $$ begin insert into public.audit values (new.id); return new; end $$;
create trigger noted after insert on visits for each row execute function note_visit();

create table owners (email citext primary key, story text, id serial);
create table pets (id serial primary key, owner citext references owners on delete cascade on update cascade);
comment on constraint pets_owner_fkey on pets is 'a comment that needs its key';
insert into owners select 'Owner' || n, (select string_agg(md5(n || '.' || m), '') from generate_series(1, 500) m) from generate_series(1, 5) n;
insert into pets (owner) select email from owners;

create table "Odd, schema"."it's ""odd""" ("a: b" text primary key, system_user jsonb, bits varbit, bytes bytea, span interval, share float8, tags text[], price money);
create table events (id int, day date, primary key (id, day)) partition by range (day);
create table events_old partition of events for values from (minvalue) to ('2020-01-01');
create table events_new partition of events default;
insert into events values (1, '2019-01-01');

create table keyless (n int);
insert into keyless values (1), (1), (2);
create unlogged table scratch (n int primary key);
create table emptied (n int primary key);
insert into emptied values (1);
create table secrets (n int primary key);
insert into secrets values (1), (2);
alter table secrets enable row level security;
create policy only_one on secrets using (n = 1);
create materialized view totals as select count(*) from keyless;
select lo_from_bytea(4711, repeat('x', 1500000)::bytea);

alter database shop set timezone = 'Europe/Berlin';
alter database shop set statement_timeout = '5min';
