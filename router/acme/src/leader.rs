//! Leader election: only the host whose lease holds the leader row orders certificates.

use std::collections::BTreeMap;
use std::time::Duration;

use api::acme::{ACCOUNTS, LEADER, ORDERS, OWN, RENEWALS, SETTINGS};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::objects::ROUTES;
use os::signal::Shutdown;
use os::text::chain;
use rpc::endpoint::percent_encode;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Election, Repeat, StoreError, Term, Txn};
use types::route::Route;

use crate::core::plan::{Cause, Snapshot, plan};
use crate::core::renewal;
use crate::limits::{LEADER_CHECK_INTERVAL, LEASE_TTL, PLAN_GAP};
use crate::{Error, Options, order, renewal_info};

/// This host while it leads.
pub(crate) struct Leader<'a> {
    pub(crate) options: &'a Options,
    pub(crate) shutdown: &'a Shutdown,
    pub(crate) term: &'a Term,
}

/// Order certificates until `shutdown`, while ACME is enabled and this host is the leader.
pub fn run(options: &Options, shutdown: &Shutdown) {
    let election = Election::new(&options.store, LEADER.key(&[OWN]), LEADER.encode(&options.host), LEASE_TTL);
    // The next leader may set the same DNS record that this one is removing.
    let election = election.until_resigned();
    loop {
        let mut pause = LEADER_CHECK_INTERVAL;
        if let Some(term) = await_settings(options, shutdown).and_then(|()| election.campaign(shutdown)) {
            let ended = lead(options, shutdown, &term)
                .inspect_err(|error| log::debug!(error:% = chain(error); "this host stops ordering certificates"));
            term.resign();
            // After a failure, other hosts get the first chance to lead.
            if matches!(ended, Err(Error::Failed(_))) {
                pause = LEASE_TTL + 2 * LEADER_CHECK_INTERVAL;
            }
        }
        if shutdown.wait_for(pause) {
            return;
        }
    }
}

/// Wait until ACME is enabled. Returns `None` at shutdown.
fn await_settings(options: &Options, shutdown: &Shutdown) -> Option<()> {
    let mut rows = BTreeMap::new();
    SETTINGS.watch(&options.store, &[], shutdown).find_map(|event| {
        event.apply(&mut rows);
        rows.contains_key(OWN).then_some(())
    })
}

/// Work until the term ends. The watches end with it.
fn lead(options: &Options, shutdown: &Shutdown, term: &Term) -> Result<(), Error> {
    log::info!("this host orders the cluster's certificates");
    let changed = term.store().changed(
        &[ROUTES.prefix(), CERTIFICATES.prefix(), SETTINGS.prefix(), api::entry::SETTINGS.prefix()],
        term.end(),
    );
    let changed = changed.map_err(|error| Error::new(Cause::Unfinished, format!("start a thread: {error}")))?;
    let (leader, mut next_ms) = (Leader { options, shutdown, term }, 0);
    loop {
        if changed.take() || os::clock::wall().unix_millis() >= next_ms {
            next_ms = leader.run_once()?;
        }
        leader.pause(PLAN_GAP)?;
    }
}

fn by_id<T>(rows: Vec<Row<T>>) -> BTreeMap<String, T> {
    rows.into_iter().map(|row| (row.id, row.value)).into_map()
}

impl Leader<'_> {
    /// Run the due order, if any; returns the time of the next run.
    fn run_once(&self) -> Result<u64, Error> {
        let store = self.term.store();
        store.check_term()?;
        let settings = SETTINGS.get(store, &[OWN])?.ok_or(Error::Interrupted)?;
        let account = ACCOUNTS.get(store, &[&percent_encode(&settings.value.directory)])?;
        let account = account.map(|row| row.value).unwrap_or_default();
        let routes: Vec<Route> = by_id(ROUTES.select(store, Some)?)
            .into_values()
            .filter(|route| route.owns_domain() && !route.skips_acme)
            .collect();
        let certificates = by_id(CERTIFICATES.select(store, Some)?);
        let stored = by_id(RENEWALS.select(store, Some)?);
        let entry = api::entry::EntrySettings::read(store)?;
        let routed = routes.iter().map(|route| (route.domain.clone(), route.parent_ref.clone()));
        let domains = entry.wildcards().map(|wildcard| (wildcard, String::new())).chain(routed).into_map();
        let seen = Snapshot {
            renewals: renewal_info::current(&certificates, &settings.value.directory, &stored),
            settings: settings.value,
            revision: settings.revision,
            retry_after_ms: account.retry_after_ms,
            domains,
            entry,
            certificates,
            orders: by_id(ORDERS.select(store, Some)?),
        };
        let plan = plan(&seen, os::clock::wall().unix_millis());
        for domain in plan.forget {
            self.write(Txn::new().delete(&ORDERS.key(&[domain])))?;
        }
        for domain in stored.keys().filter(|domain| !seen.renewals.contains_key(*domain)) {
            self.write(Txn::new().delete(&RENEWALS.key(&[domain])))?;
        }
        if !plan.check.is_empty() {
            renewal_info::check(self, &seen, &plan.check)?;
        }
        // The wildcard of a domain that is no longer served goes when it expires.
        let is_left = |domain: &str, has: &CertificateRecord| has.is_shared && !seen.domains.contains_key(domain);
        for (domain, has) in seen.certificates.iter().filter(|(domain, has)| is_left(domain, has)) {
            if has.expires_ms < os::clock::wall().unix_millis() {
                self.write(Txn::new().delete(&CERTIFICATES.key(&[domain])))?;
            }
        }
        if let Some(domain) = plan.order {
            let order = seen.order(domain);
            let replaces = renewal::replaces(seen.renewals.get(domain), &order);
            let route = routes.iter().find(|route| route.domain == domain);
            order::Attempt {
                leader: self,
                settings: &seen.settings,
                entry: &seen.entry,
                domain,
                route,
                account,
                order,
                replaces,
            }
            .run()?;
        }
        Ok(plan.next_ms)
    }

    /// Write, if this host still leads and the transaction's own conditions hold.
    pub(crate) fn write(&self, txn: Txn) -> Result<(), Error> {
        match self.term.store().txn(txn, Repeat::Harmless) {
            Ok(outcome) if outcome.succeeded => Ok(()),
            Ok(_) | Err(StoreError::Deposed { .. }) => Err(Error::Interrupted),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn pause(&self, wait: Duration) -> Result<(), Error> {
        if self.term.end().wait_for(wait) { Err(Error::Interrupted) } else { Ok(()) }
    }
}
