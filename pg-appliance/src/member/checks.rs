//! Measures the running database every few seconds, and reports the problems that `pg_appliance_core::checks` finds.

use std::sync::Arc;

use pg_appliance_core::checks;
use stdx::Instant;
use types::datastore::{Activity, Findings, Status};

use super::{FailureLog, Latest, SharedState};
use crate::appliance::Appliance;
use crate::error::Result;
use crate::limits::{KEY_CHECK_INTERVAL, SAMPLE_INTERVAL};
use crate::site::Site;

/// The share of the time that the search for keys may take is one in this many. It grows with the number of tables.
const KEY_CHECK_PAUSE_FACTOR: u32 = 100;

/// The checks of a database in one role.
struct Checker<A> {
    appliance: A,
    memory_bytes: u64,
    findings: Findings,
    /// The result of the last sample that could be taken.
    last: Activity,
    keys_due: Instant,
    checksum_failures: FailureLog,
    sample_failures: FailureLog,
    key_failures: FailureLog,
    statement_failures: FailureLog,
}

/// The generation and the status of a database that can be queried.
fn role(latest: &Latest) -> Option<(u64, Status)> {
    let report = latest.report.as_ref()?;
    match report.status {
        Status::Serving | Status::Following => Some((report.generation, report.status)),
        _ => None,
    }
}

pub(super) fn run<A: Appliance>(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let mut checker = Checker::<A>::new(site);
    let mut known = None;
    loop {
        let latest = shared.take(site, SAMPLE_INTERVAL, |latest| role(latest) != known);
        if role(&latest) != known {
            known = role(&latest);
            checker = Checker::new(site);
        }
        if let Some((_, status)) = known {
            checker.check(status);
        }
        if latest.findings != checker.findings {
            shared.post(|latest| latest.findings = checker.findings.clone());
        }
    }
}

impl<A: Appliance> Checker<A> {
    fn new(site: &Site) -> Checker<A> {
        Checker {
            appliance: A::new(site.clone()),
            memory_bytes: site.options.memory_bytes,
            findings: Findings::default(),
            last: Activity::default(),
            keys_due: Instant::START,
            checksum_failures: FailureLog::default(),
            sample_failures: FailureLog::default(),
            key_failures: FailureLog::default(),
            statement_failures: FailureLog::default(),
        }
    }

    /// A check that fails leaves its finding unknown.
    fn check(&mut self, status: Status) {
        let checksum_failed = self.appliance.has_checksum_failure();
        self.findings.checksum_failed =
            self.checksum_failures.note("the check of checksums", checksum_failed).flatten();
        // The pool starts a moment after the server, so its absence is not logged.
        self.findings.pool = self.appliance.pool_state().ok().flatten();
        if status != Status::Serving {
            return;
        }
        self.findings.activity = None;
        if let Some(sample) = self.sample_failures.note("the check of sessions", self.appliance.sample()) {
            self.last = checks::activity(&self.last, &sample, self.memory_bytes);
            self.findings.activity = Some(self.last.clone());
        }
        let began = os::clock::now();
        if began >= self.keys_due {
            let keys = self.key_failures.note("the check of integer keys", self.appliance.integer_keys());
            let mut pause = KEY_CHECK_INTERVAL;
            if keys.is_some() {
                pause = pause.max(os::clock::now().since(began) * KEY_CHECK_PAUSE_FACTOR);
            }
            self.keys_due = began.after(pause);
            self.findings.keys = keys.map(checks::low_keys);
        }
        self.statement_failures.note("the snapshot of statements", self.appliance.record_statements());
    }
}
