//! Takes part in the election among schedulers. The leader commits, and the others only watch.

use host_api::cell::{LEADERS, Leader};
use host_types::JobId;
use os::signal::Shutdown;
use store_client::{Election, StoreClient, Term};

use crate::limits::{LEASE, YIELD};

/// A term of this scheduler.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(crate) term: Term,
    /// Requested by the scheduler to leave the leadership to one on a fit host.
    pub(crate) yielded: Shutdown,
    /// Whether no other scheduler took over after the last term was yielded.
    pub(crate) is_last_resort: bool,
}

/// Campaign until `shutdown`, and report the start of each term with `Some` and its end with `None`.
pub(crate) fn campaign(
    name: &str,
    job: JobId,
    store: &StoreClient,
    shutdown: &Shutdown,
    report: impl Fn(Option<Leadership>),
) {
    let candidate = LEADERS.encode(&Leader { job });
    // A host runs a job only once at a time.
    let election = Election::new(store, LEADERS.key(&[name]), candidate, LEASE).unique();
    let mut unwanted = None;
    loop {
        let is_last_resort = unwanted.is_some();
        let Some(term) = unwanted.take().or_else(|| election.campaign(shutdown)) else { return };
        log::info!(scheduler:% = name, revision = term.since(); "became the leader");
        let yielded = Shutdown::new();
        report(Some(Leadership { term: term.clone(), yielded: yielded.clone(), is_last_resort }));
        term.end().wait_either(&yielded);
        term.resign();
        report(None);
        if yielded.asked() && !shutdown.wait_for(YIELD) {
            unwanted = election.take(shutdown).ok().flatten();
        }
    }
}
