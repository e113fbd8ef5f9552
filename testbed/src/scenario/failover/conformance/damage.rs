//! Damage to the files of the member that a switchover is about to make the primary.

use stdx::Rng;
use types::datastore::Kind;

use super::{Life, Subject};
use crate::{Cluster, say};

/// Rows that nothing writes to again, so that no later write covers the damage.
const POSTGRES: &str = "create table ledger as select a, md5(a::text) b from generate_series(1, 5000) a;";
const MYSQL: &str =
    "create table ledger (a int primary key, b char(32)); insert into ledger select seq, md5(seq) from seq_1_to_5000;";

/// The first 128 KB of both tables' files are pages in use.
const USED_BYTES: u64 = 128 << 10;

/// The size of PostgreSQL's pages. InnoDB's have twice that size.
const PAGE_BYTES: u64 = 8 << 10;

/// Scripts that write a mark at an offset of a file, and that look for it.
const MARK: &str = r#"cd "$0"; printf '~#~#' | dd of="$1" bs=1 seek="$2" conv=notrunc,fsync status=none"#;
const HAS_MARK: &str = r#"cd "$0"; dd if="$1" bs=1 skip="$2" count=4 status=none | grep -ac '~#~#' || true"#;

/// The table's file in a member's volume.
fn file(subject: &Subject, host: &Cluster) -> String {
    match subject.kind {
        Kind::Postgres => format!("current/database/{}", subject.send(host, "select pg_relation_filepath('ledger');")),
        _ => "current/database/app/ledger.ibd".to_owned(),
    }
}

fn sum(subject: &Subject, host: &Cluster) -> String {
    let function = if subject.kind == Kind::Postgres { "hashtext" } else { "crc32" };
    subject.send(host, &format!("select count(*), sum({function}(b)) from ledger;"))
}

impl Life {
    /// Overwrite four random bytes of each sync's table and switch over, so many times. Redis never reads a standby's files.
    pub fn damage_syncs(&mut self, count: usize, seed: u64) {
        let mut rng = Rng::new(seed);
        let host = &self.hosts.hosts[0];
        for subject in self.subjects.iter().filter(|subject| subject.kind != Kind::Redis) {
            subject.send(host, if subject.kind == Kind::Postgres { POSTGRES } else { MYSQL });
            let (file, before) = (file(subject, host), sum(subject, host));
            // Every member writes its pages, and then has none of them in memory.
            subject.run(host, &["restart"]);
            for number in 1..=count {
                let slot = subject.settled(host).state.unwrap().sync.unwrap().seat;
                let target = &self.hosts.hosts[subject.host_of(&self.hosts, 1)];
                let volume = subject.database.volume(target, slot);
                // The middle of a page, since no checksum covers some fields of InnoDB's headers.
                let offset = rng.below(USED_BYTES / PAGE_BYTES) * PAGE_BYTES + 64 + rng.below(PAGE_BYTES - 128);
                let run = |script| target.inside("sh", &["-ec", script, &volume, &file, &offset.to_string()]).ok();
                run(MARK);
                assert_eq!(run(HAS_MARK), "1\n");
                subject.run(host, &["switchover"]);
                assert_eq!(subject.settled(host).state.unwrap().primary.seat, slot);
                assert_eq!(sum(subject, host), before, "{}", subject.database.story(host));
                assert_eq!(run(HAS_MARK), "0\n", "the damaged copy has won\n{}", subject.database.story(host));
                say(&format!("{number}: {} replaced a sync with damage at byte {offset}", subject.kind.as_str()));
            }
            subject.send(host, "drop table ledger;");
        }
        self.check("damage");
    }
}
