//! A PostgreSQL server outside the cluster, an app that uses it, and visitors who note each write that was acknowledged.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use testbed::cluster::{HTTP_PORT, Held, Options};
use testbed::http::Connection;
use testbed::scenario::pg::{self, Database, PATIENCE};
use testbed::shell::Output;
use testbed::{App, Cluster};
use types::move_in::MoveIn;
use types::resource_operation::ResourceOperation;

pub(super) const PASSWORD: &str = "old-s3cret";

pub(super) const LAYERS: &[&str] = &["run", "git", "python-3.13", "installer", "pgbouncer", "postgresql-18"];

/// The number of rows of every table, and a digest of them. It shares no code with the product's comparison.
const CONTENT: &str = r"set timezone = 'UTC'; set statement_timeout = 0;
    select c.oid::regclass, query_to_xml(format('select count(*), sum((''x'' || left(md5(t::text), 15))::bit(60)::bigint) from %s t', c.oid::regclass), false, true, '')
    from pg_class c join pg_namespace n on n.oid = relnamespace
    where relkind in ('r', 'm') and nspname !~ '^pg_' and nspname <> 'information_schema' and relname <> all (:others) order by c.oid::regclass::text collate ucs_basic;
    select md5(lo_get(4711))";

/// Debian's server on a machine of its own. The database `shop` belongs to the user `shop`.
pub(crate) struct Source {
    _server: Held,
    machine: Cluster,
}

impl Source {
    /// Start it, without a table.
    pub(crate) fn empty() -> Source {
        let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
        std::fs::set_permissions(machine.path(""), std::fs::Permissions::from_mode(0o755)).unwrap();
        let script = format!(
            "cd {}; chown postgres data; PATH=$(echo /usr/lib/postgresql/*/bin | cut -d' ' -f1):$PATH
             exec setpriv --reuid=postgres --regid=postgres --clear-groups sh -ec '
                initdb --no-sync --locale=C.UTF-8 -D data/pg
                printf \"host all postgres 127.0.0.1/32 trust\nhost all all all scram-sha-256\n\" >data/pg/pg_hba.conf
                exec postgres -D data/pg -h 0.0.0.0 -k \"\" -c wal_level=logical'",
            machine.path("").display()
        );
        let source = Source { _server: machine.hold(&["sh", "-c", &script]), machine };
        testkit::wait_until("the source", PATIENCE, || (source.admin("select").code == 0).then_some(()));
        let _ = source.admin(&format!("create role shop login replication password '{PASSWORD}'")).ok();
        let _ = source.admin("create database shop owner shop").ok();
        source
    }

    /// Start it, with about `megabytes` in the table `accounts`.
    pub(super) fn start(megabytes: u64) -> Source {
        let source = Source::empty();
        source.sql(include_str!("shop.sql"));
        // A row takes 1,050 bytes with its part of the index.
        let rows = (megabytes * 1_000_000 / 1_050).max(1_000);
        source.sql(&format!(
            "set statement_timeout = 0; insert into accounts select n, 0, repeat(md5(n::text), 30) from generate_series(1, {rows}) n"
        ));
        source
    }

    pub(super) fn admin(&self, sql: &str) -> Output {
        pg::psql(&self.machine, "host=127.0.0.1 user=postgres dbname=postgres", sql)
    }

    /// Run a statement in the database `shop` as the superuser.
    pub(super) fn sql_as_admin(&self, sql: &str) {
        let _ = pg::psql(&self.machine, "host=127.0.0.1 user=postgres dbname=shop", sql).ok();
    }

    pub(crate) fn url(&self) -> String {
        format!("postgres://shop:{PASSWORD}@{}/shop", self.machine.address(5432))
    }

    #[track_caller]
    pub(crate) fn sql(&self, sql: &str) -> String {
        pg::psql(&self.machine, &self.url(), sql).ok()
    }

    /// Assert that a move has left nothing. Its last session ends with its job, a moment after the move.
    #[track_caller]
    pub(super) fn assert_clean(&self) {
        assert_eq!(
            self.sql("select slot_name from pg_replication_slots union all select pubname from pg_publication"),
            ""
        );
        let sessions = "select pid from pg_stat_activity where application_name like 'slipway%'";
        testkit::wait_until("the end of the move's sessions", PATIENCE, || self.sql(sessions).is_empty().then_some(()));
    }

    /// Assert that the new database has the same rows. `others` are the tables that the app has written since the switch.
    #[track_caller]
    pub(super) fn assert_equals(&self, host: &Cluster, others: &str) {
        let sql = CONTENT.replace(":others", &format!("'{{{others}}}'"));
        let theirs = self.sql(&sql);
        assert!(theirs.contains("keyless|") && theirs.contains("<count>4</count>"), "{theirs}");
        assert_eq!(Database::of(host, "blog", "DATABASE_URL").sql(host, &sql).ok(), theirs);
    }
}

/// Deploy the app `blog` on the source.
pub(super) fn deploy_app(host: &Cluster, source: &Source) {
    let files = [
        ("shop.py", include_str!("shop.py")),
        ("Procfile", "web: python shop.py\nworker: sleep 100000\n"),
        ("requirements.txt", "psycopg2-binary==2.*\n"),
        (".python-version", "3.13\n"),
    ];
    let app = App::from_files(host, "blog", &files);
    let urls = ["DATABASE_URL", "ROSE_URL"].map(|name| format!("{name}={}", source.url()));
    let _ = app.slipway_here(&["env", "set", &urls[0], &urls[1]]).ok();
    app.deploy(&[]);
}

/// Run a command for the app, and print what it said. No output may have the source's password.
pub(super) fn blog(host: &Cluster, line: &str) -> Output {
    let out = host.slipway(&Vec::from_iter(["--app", "blog"].into_iter().chain(line.split(' '))));
    testbed::say(&format!("slipway {}\n{}{}", line.replace(PASSWORD, "..."), out.stderr, out.stdout));
    assert!(!out.stdout.contains(PASSWORD) && !out.stderr.contains(PASSWORD), "{out}");
    out
}

/// Wait until the app's newest operation is in a state.
pub(super) fn until(
    host: &Cluster,
    what: &str,
    is_so: impl Fn(&ResourceOperation, &MoveIn) -> bool,
) -> ResourceOperation {
    let newest =
        || host.controller().call(&api::controller::RESOURCE_OPERATIONS, &["blog"], &()).ok()?.into_iter().next();
    let fits =
        |operation: &ResourceOperation| operation.move_in.as_ref().is_some_and(|progress| is_so(operation, progress));
    let found = testkit::wait_for(2 * PATIENCE, || newest().filter(fits));
    found.unwrap_or_else(|| {
        panic!("{what}: {:#?}\n{}", newest(), host.slipway(&["--app", "blog", "log", "--lines", "40"]))
    })
}

/// The record of the visitors.
#[derive(Debug, Default)]
pub(super) struct Visits {
    pub(super) acknowledged: Vec<u64>,
    pub(super) failures: Vec<String>,
    /// The longest time that a request has waited for its response.
    pub(super) longest_wait: Duration,
}

pub(super) struct Load {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Visits>>,
}

impl Load {
    /// Make `rate` requests a second through this host. Those that were due during a pause are not made up for.
    pub(super) fn start(host: &Cluster, rate: u32) -> Load {
        const CONNECTIONS: u32 = 8;
        const REQUESTS_MAX: usize = 200_000;
        let stop = Arc::new(AtomicBool::new(false));
        let visitor = |_| {
            let (net, stop) = (Arc::clone(&host.net), Arc::clone(&stop));
            let visit = move || {
                let (mut visits, mut connection) = (Visits::default(), None);
                for _ in (0..REQUESTS_MAX).take_while(|_| !stop.load(Ordering::SeqCst)) {
                    let start = os::clock::now();
                    let open = connection.take().map_or_else(|| Connection::open(&net, HTTP_PORT, PATIENCE), Ok);
                    match open.and_then(|mut open| Ok((open.get("blog.slipway.localhost", "/")?, open))) {
                        Ok((answer, open)) if answer.status == 200 => {
                            visits.acknowledged.push(answer.body.parse().unwrap());
                            connection = answer.keeps.then_some(open);
                        }
                        Ok((answer, _)) => visits.failures.push(format!("{} {}", answer.status, answer.body)),
                        Err(error) => visits.failures.push(error.to_string()),
                    }
                    let took = os::clock::now().since(start);
                    visits.longest_wait = visits.longest_wait.max(took);
                    os::clock::pause((Duration::from_secs(1) * CONNECTIONS / rate).saturating_sub(took));
                }
                visits
            };
            os::thread::spawn("visitor", visit).unwrap()
        };
        Load { threads: (0..CONNECTIONS).map(visitor).collect(), stop: Arc::clone(&stop) }
    }

    pub(super) fn stop(self) -> Visits {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = Visits::default();
        for visits in self.threads.into_iter().map(|thread| thread.join().unwrap()) {
            all.acknowledged.extend(visits.acknowledged);
            all.failures.extend(visits.failures);
            all.longest_wait = all.longest_wait.max(visits.longest_wait);
        }
        all
    }
}

impl Visits {
    /// Assert that the new database has each acknowledged write once, in all three tables that a request changes.
    #[track_caller]
    pub(super) fn assert_kept(&self, host: &Cluster, source: &Source) {
        let database = Database::of(host, "blog", "DATABASE_URL");
        let stored = database.sql(host, "select id from visits").ok();
        let stored = BTreeSet::from_iter(stored.lines().map(|id| id.parse::<u64>().unwrap()));
        let distinct = BTreeSet::from_iter(self.acknowledged.iter().copied());
        assert!(
            distinct.len() == self.acknowledged.len() && distinct.len() > 10,
            "a number was given out twice, or there are too few"
        );
        assert_eq!(Vec::from_iter(distinct.difference(&stored).take(10)), [&0; 0], "acknowledged writes are lost");
        let counts = "select (select count(*) from audit), (select sum(balance) from accounts)";
        assert_eq!(database.sql(host, counts).ok(), format!("{0}|{0}\n", stored.len()));
        // The app has written to the new database since, so these are compared as they were at the switch.
        let last = source.sql("select max(id) from visits");
        let before = format!(
            "set timezone = 'UTC'; set statement_timeout = 0; select count(*), sum(hashtext(v::text)) from visits v where id <= {last}; \
             select count(*), sum(hashtext(id || filler)) from accounts"
        );
        assert_eq!(database.sql(host, &before).ok(), source.sql(&before));
        source.assert_equals(host, "visits,audit,accounts");
    }
}
