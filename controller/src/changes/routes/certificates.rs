//! Route certificates. A private key passes through here once, to be encrypted for the routers.

use std::collections::BTreeSet;

use api::certificates::{CERTIFICATES, CertificateRecord};
use api::controller::NewRoute;
use api::keyring::ROUTERS;
use os::clock::WallTime;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::ApiError;
use types::route::{Certificate, Route};

use crate::records::change::Change;
use crate::records::ids::uuid_of;
use crate::records::secrets::seal_texts;
use crate::records::state::Controller;

/// For more routes than this, the domains with a certificate are listed first.
const FEW_ROUTES: usize = 100;

fn kept(store: &StoreClient, route: &Route) -> Result<Option<CertificateRecord>, ApiError> {
    if !route.owns_domain() {
        return Ok(None);
    }
    Ok(CERTIFICATES.get(store, &[&route.domain])?.map(|row| row.value))
}

fn with(record: Option<CertificateRecord>, route: Route) -> Route {
    let certificate = record.map(|record| Certificate {
        id: uuid_of(&record.chain),
        routes: vec![route.id.clone()],
        cert: record.chain,
        automatic: record.directory.is_some(),
        stapled: record.ocsp.is_some(),
        expires_at: WallTime::from_unix_millis(record.expires_ms).to_string(),
        created_at: WallTime::from_unix_millis(record.created_ms).to_string(),
    });
    Route { certificate, awaits_visitors: false, ..route }
}

/// A route with the public part of its certificate, or of the cluster's wildcard that covers it.
pub(crate) fn show(store: &StoreClient, route: Route) -> Result<Route, ApiError> {
    let record = if route.owns_domain() { api::certificates::covering(store, &route.domain)? } else { None };
    Ok(with(record, route))
}

/// The same for the routes of many apps, with one question to the store.
pub(crate) fn show_all(store: &StoreClient, routes: Vec<Route>) -> Result<Vec<Route>, ApiError> {
    let mut certified = BTreeSet::new();
    if routes.len() > FEW_ROUTES {
        let keys = store.scan(CERTIFICATES.prefix()).keys_only().map(|record| record.map(|record| record.key));
        certified = keys.collect::<Result<_, _>>()?;
    }
    let is_few = routes.len() <= FEW_ROUTES;
    let has = |domain: &str| certified.contains(&CERTIFICATES.key(&[domain]));
    let may_be_covered = |domain: &str| {
        has(domain)
            || has(types::route::ANY_HOST)
            || domain.split_once('.').is_some_and(|(_, above)| has(&format!("*.{above}")))
    };
    let shown = |route: Route| match is_few || may_be_covered(&route.domain) {
        true => show(store, route),
        false => Ok(with(None, route)),
    };
    routes.into_iter().map(shown).collect()
}

/// The chain, key and staple in a request.
pub(super) fn given_bytes(new: &NewRoute) -> usize {
    let texts = new.certificate.iter().flat_map(|given| [&given.cert.0, &given.key.0]);
    texts.chain([&new.tls_cert.0, &new.tls_key.0]).chain(&new.ocsp).map(String::len).sum()
}

/// The uploaded chains, keys and staples of these routes.
pub(super) fn uploaded_bytes<'a>(
    store: &StoreClient,
    routes: impl Iterator<Item = &'a Route>,
) -> Result<usize, ApiError> {
    let domains: BTreeSet<&String> = routes.filter(|route| route.owns_domain()).map(|route| &route.domain).into_set();
    let rows = domains.iter().filter_map(|domain| CERTIFICATES.get(store, &[domain]).transpose());
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    let own = rows.iter().map(|row| &row.value).filter(|record| record.directory.is_none());
    Ok(own.flat_map(|record| [&record.chain, &record.key.0].into_iter().chain(&record.ocsp)).map(String::len).sum())
}

/// Add the requested certificate update to a change; returns the route as it is shown afterwards.
pub(super) fn settle(
    controller: &Controller,
    change: Change,
    route: Route,
    new: &NewRoute,
) -> Result<(Change, Route), ApiError> {
    let (chain, key) = match &new.certificate {
        Some(given) if new.tls_cert.0.is_empty() && new.tls_key.0.is_empty() => (&given.cert.0, &given.key.0),
        _ => (&new.tls_cert.0, &new.tls_key.0),
    };
    let before = kept(&controller.store, &route)?;
    // Clients send back what they have read, which has no key.
    let shown = show(&controller.store, route.clone())?.certificate;
    if key.is_empty() && (chain.is_empty() || shown.is_some_and(|shown| shown.cert == chain.trim())) {
        if new.ocsp.is_some() && !new.remove_certificate {
            let uploaded = before.filter(|before| before.directory.is_none());
            return store(
                change,
                route,
                uploaded.ok_or_else(|| ApiError::invalid("ocsp", "needs an uploaded certificate"))?,
                new,
            );
        }
        let is_removed = new.remove_certificate && before.as_ref().is_some_and(|before| before.directory.is_none());
        return Ok(match is_removed {
            true => (change.with(|txn| txn.delete(&CERTIFICATES.key(&[&route.domain]))), route),
            false => (change, with(before, route)),
        });
    }
    if !route.owns_domain() {
        return Err(ApiError::invalid(
            "certificate",
            "belongs to the route of a whole domain, not to a path or a port",
        ));
    }
    if new.remove_certificate {
        return Err(ApiError::invalid("remove_certificate", "cannot come with a new certificate"));
    }
    let mut record = CertificateRecord::check(&route.domain, chain, key, os::clock::wall())
        .map_err(|error| ApiError::invalid("certificate", &error.to_string()))?;
    seal_texts(controller, ROUTERS, std::iter::once(&mut record.key.0))?;
    store(change, route, record, new)
}

fn store(change: Change, route: Route, record: CertificateRecord, new: &NewRoute) -> Result<(Change, Route), ApiError> {
    let record = CertificateRecord { ocsp: new.ocsp.clone().filter(|text| !text.is_empty()), ..record };
    if record.ocsp.is_some() && record.staple().is_none() {
        let error = ApiError::invalid("ocsp", "must be a successful OCSP response for this certificate, in DER");
        return Err(error.hint("`openssl ocsp -issuer CHAIN -cert CERTIFICATE -url URL -respout FILE` fetches one"));
    }
    Ok((change.with(|txn| CERTIFICATES.put_in(txn, &[&route.domain], &record)), with(Some(record), route)))
}
