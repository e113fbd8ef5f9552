//! Far more changes than a member may keep as log.

use types::datastore::Kind;

use super::{Life, Subject};
use crate::scenario::pg::PATIENCE;
use crate::{Hosts, say};

/// A member's volume may grow by less than the 900 MB of log that the changes make: MySQL keeps 512 MB and the file that it writes.
const GROWTH_MB_MAX: u64 = 700;

/// The statement that creates the data, one that makes about 10 MB of log, and the one that removes the data.
fn statements(kind: Kind) -> [&'static str; 3] {
    match kind {
        Kind::Postgres => [
            "create table churn (v text); alter table churn alter v set storage plain;",
            "truncate churn; insert into churn select repeat('x', 1000) from generate_series(1, 10000);",
            "drop table churn;",
        ],
        Kind::Mysql => [
            "create table churn (id int primary key, n int, v text); insert into churn select seq, 0, repeat('x', 5000) from seq_1_to_1000;",
            "update churn set n = n + 1;",
            "drop table churn;",
        ],
        Kind::Redis => {
            ["del churn", r#"eval "return redis.call('set', 'churn', string.rep('x', 1e7))" 0"#, "del churn"]
        }
    }
}

/// The size of each member's volume in MB.
fn sizes(subject: &Subject, hosts: &Hosts) -> Vec<u64> {
    let mut sizes = Vec::new();
    for (number, slot) in subject.settled(&hosts.hosts[0]).wanted.seats {
        let host = &hosts.hosts[hosts.place(slot.host.as_str())];
        // It reports the files that vanish while it reads, and still prints their sum.
        let usage = host.inside("du", &["-sm", &subject.database.volume(host, number)]).stdout;
        sizes.push(usage.split_whitespace().next().unwrap().parse().unwrap());
    }
    sizes
}

impl Life {
    /// Rewrite the same data again and again. No member keeps all of that log.
    pub(super) fn fill_logs(&mut self) {
        let host = &self.hosts.hosts[0];
        for subject in &self.subjects {
            let [create, change, remove] = statements(subject.kind);
            subject.send(host, create);
            let before = sizes(subject, &self.hosts);
            for _ in 0..9 {
                subject.send(host, &[change; 10].join("\n"));
            }
            let growth = testkit::wait_until("the removal of old log", PATIENCE, || {
                let after = sizes(subject, &self.hosts);
                let growth =
                    Vec::from_iter(after.iter().zip(&before).map(|(after, before)| after.saturating_sub(*before)));
                growth.iter().all(|megabytes| *megabytes <= GROWTH_MB_MAX).then_some(growth)
            });
            say(&format!("logs: the members of {} have grown by {growth:?} MB", subject.kind.as_str()));
            subject.send(host, remove);
        }
        self.check("logs");
    }
}
