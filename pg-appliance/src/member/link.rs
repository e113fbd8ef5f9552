//! A member's client of the member API.

use std::sync::Arc;

use api::datastore::{BEAT, Beat, CERTIFY, LEASE_TTL, LeaseRenewal, PROPOSE, Proposal, WATCH};
use pg_appliance_core::Event;
use trust::Secret;

use super::{FailureLog, SharedState};
use crate::error::{Error, Result};
use crate::limits::{AGAIN, BEAT_EVERY, CERTIFICATE_LASTS, MEMBER_API_TIMEOUT};
use crate::site::{self, Site};

/// Renew the lease, and send reports and proposals. They are sequential, because a proposal is guarded by the row that
/// a report changes.
pub(super) fn beat(shared: &Arc<SharedState>, site: &Site, worker: &Site) -> Result<()> {
    let (member_api, run, mut failures) =
        (site.member_api().timeout(Some(MEMBER_API_TIMEOUT)), shared.run, FailureLog::default());
    let (mut told, mut proposed, mut first) = (None, 0, None::<LeaseRenewal>);
    loop {
        let latest =
            shared.take(site, BEAT_EVERY, |latest| latest.full_report() != told || latest.proposal.0 != proposed);
        let current = latest.full_report();
        if let (number, Some((revision, state))) = latest.proposal
            && std::mem::replace(&mut proposed, number) != number
        {
            // The machine sends it again until the record has changed.
            let _ = member_api.call(&PROPOSE, &[], &Proposal { run, revision, state });
        }
        let (sent, Some(mut report)) = (os::clock::now(), current.clone()) else { continue };
        report.waits_for = worker.awaited().map(str::to_owned);
        match failures.note("the lease", member_api.call(&BEAT, &[], &Beat { run, report }).map_err(Error::from)) {
            Some(kept) => {
                first.take_if(|first| first.lease != kept.lease);
                shared.tell(Event::Lease { since: first.get_or_insert(kept).revision, until: sent.after(LEASE_TTL) });
                told = current;
            }
            None => {
                told = None;
                os::clock::pause(AGAIN);
            }
        }
    }
}

/// Deliver every view to the state machine.
pub(super) fn watch(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let (member_api, mut known) = (site.member_api().timeout(None), None);
    loop {
        for view in member_api
            .lines(&WATCH, &[&shared.run.to_string()], &[], &())
            .into_iter()
            .flatten()
            .map_while(std::result::Result::ok)
        {
            if let Some(state) = view.state.as_ref().filter(|_| view.state != known) {
                let sync = state.sync.map(|sync| sync.to_string()).unwrap_or_default();
                log::info!(generation = state.generation, cause:? = state.cause, primary:% = state.primary, sync:%, phase:? = state.phase; "record changed");
                known.clone_from(&view.state);
            }
            shared.tell(Event::View(Box::new(view), os::clock::wall().unix_millis()));
        }
        os::clock::pause(AGAIN);
    }
}

/// Create a new key and obtain a certificate for it.
pub(super) fn certify(site: &Site, name: &str) -> Result<()> {
    let key = Secret::new()?;
    let certificate = match site.member_api().timeout(Some(MEMBER_API_TIMEOUT)).call(&CERTIFY, &[], &key.public())? {
        Some(signed) => signed,
        None => key.self_signed(&[&format!("*.{name}.internal")], os::clock::wall(), CERTIFICATE_LASTS)?,
    };
    site::write(&site.certificate(), &(certificate + &key.pem())).map(drop)
}
