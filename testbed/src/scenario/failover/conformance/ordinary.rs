//! Data that apps really have, and that a standby is slow to apply or can lose.

use types::datastore::Kind;

use super::Subject;
use crate::Cluster;

/// The first statements create the tables. The others are those of a bad day, which a failover follows at once.
const MYSQL: [&str; 2] = [
    "drop table if exists notes, seen, legacy, wide; \
     create table notes (a int, b varchar(100)); insert into notes select seq, md5(seq) from seq_1_to_30000; \
     create table seen (id int primary key, v int) engine = memory; insert into seen values (1, 1); \
     create table legacy (id int primary key, v int) engine = myisam; insert into legacy values (1, 1); \
     create table wide (id int primary key, v varchar(200)); insert into wide select seq, md5(seq) from seq_1_to_60000;",
    "update seen set v = v + 1; update legacy set v = v + 1; \
     begin; update wide set v = reverse(v); do sleep(2); update notes set b = reverse(b) order by a desc; commit; \
     alter table notes modify a text; alter table wide add index (v), algorithm = copy;",
];
const MYSQL_CHECK: &str = "select sum(crc32(b)) from notes; select v from seen; select v from legacy; select sum(crc32(v)) from wide; \
                           select count(*) from information_schema.statistics where table_name = 'notes';";

const POSTGRES: [&str; 2] = [
    "drop table if exists notes, seen; create table notes as select a, md5(a::text) b from generate_series(1, 200000) a; \
     create unlogged table seen (id int primary key);",
    "begin; update notes set b = reverse(b); select pg_sleep(2); commit; alter table notes alter a type bigint; create index on notes (b);",
];
const POSTGRES_CHECK: &str = "select sum(hashtext(b)) from notes;";

/// Create the data, and check that `info` names what it should.
pub(super) fn prepare(subject: &Subject, host: &Cluster) {
    let named = match subject.kind {
        Kind::Postgres => {
            subject.send(host, POSTGRES[0]);
            &["unlogged tables, such as public.seen"][..]
        }
        Kind::Mysql => {
            subject.send(host, MYSQL[0]);
            let engine =
                || subject.send(host, "select engine from information_schema.tables where table_name = 'seen';");
            testkit::wait_until("the conversion", crate::scenario::pg::PATIENCE, || {
                (engine() == "InnoDB").then_some(())
            });
            subject.act(host, "overlap");
            &["without a primary key, such as app.notes", "not InnoDB, such as app.legacy"][..]
        }
        Kind::Redis => &[],
    };
    let info = subject.run(host, &["info"]);
    assert!(named.iter().all(|text| info.contains(text)), "{named:?} in\n{info}");
}

/// Make the changes. None of them may cause a failover by itself.
pub(super) fn change(subject: &Subject, host: &Cluster) {
    let generation = || subject.database.view(host).unwrap().state.unwrap().generation;
    let before = generation();
    match subject.kind {
        Kind::Postgres => drop(subject.send(host, POSTGRES[1])),
        Kind::Mysql => drop(subject.send(host, MYSQL[1])),
        Kind::Redis => {
            subject.act(host, "large");
            // Redis may lose its last second.
            subject.await_write(host, super::subject::now_s() + 1.0);
        }
    }
    assert_eq!(generation(), before, "{}", subject.database.story(host));
}

/// Write so much in long statements that the standbys fall behind.
pub(super) fn flood(subject: &Subject, host: &Cluster) {
    let statements = match subject.kind {
        Kind::Postgres => {
            "create table wide as select a, md5(a::text) b from generate_series(1, 1000000) a; create index on wide (b);"
        }
        Kind::Mysql => {
            "create table wide (id int primary key, v varchar(200)); insert into wide select seq, md5(seq) from seq_1_to_500000; \
             alter table wide add index (v), algorithm = copy;"
        }
        Kind::Redis => return change(subject, host),
    };
    subject.send(host, statements);
}

/// A summary of that data, which a failover must not change.
pub(super) fn summary(subject: &Subject, host: &Cluster) -> String {
    subject.send(
        host,
        match subject.kind {
            Kind::Postgres => POSTGRES_CHECK,
            Kind::Mysql => MYSQL_CHECK,
            Kind::Redis => "strlen large",
        },
    )
}

/// Remove what would slow the later steps down.
pub(super) fn remove(subject: &Subject, host: &Cluster) {
    subject.send(
        host,
        match subject.kind {
            Kind::Postgres => "drop table if exists notes, wide;",
            Kind::Mysql => "drop table if exists notes, wide;",
            Kind::Redis => "del large",
        },
    );
}
