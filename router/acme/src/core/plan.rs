//! Chooses the next domain to order, and records the result of an attempt. Times are milliseconds since 1970.

use std::collections::BTreeMap;

use api::acme::{AcmeSettings, Order, Renewal};
use api::certificates::CertificateRecord;
use api::entry::EntrySettings;

use super::renewal;
use crate::limits::{
    APP_ORDERS_MAX, BACKOFF_MS, BACKOFF_MS_MAX, CHECKS_MAX, HOUR_MS, ISSUED_MAX, MINUTE_MS, RETRY_AFTER_MS_MAX,
};

/// The state in the store.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) settings: AcmeSettings,
    /// The revision of the settings.
    pub(crate) revision: u64,
    /// No request is sent before this time.
    pub(crate) retry_after_ms: u64,
    /// The domains of routes, with their owners, and the cluster's wildcards.
    pub(crate) domains: BTreeMap<String, String>,
    /// The domains that the cluster answers for.
    pub(crate) entry: EntrySettings,
    pub(crate) certificates: BTreeMap<String, CertificateRecord>,
    pub(crate) orders: BTreeMap<String, Order>,
    /// The renewal information of each current certificate that this server issued and can identify. It may be blank.
    pub(crate) renewals: BTreeMap<String, Renewal>,
}

/// The next actions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan<'a> {
    /// Domains whose latest attempt no longer matters.
    pub(crate) forget: Vec<&'a str>,
    /// The domain to order now.
    pub(crate) order: Option<&'a str>,
    /// The domains whose renewal information is to be requested now.
    pub(crate) check: Vec<&'a str>,
    /// When to plan again, if nothing changes before.
    pub(crate) next_ms: u64,
}

/// An attempt that gave no certificate.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) why: String,
    /// The server's `Retry-After`.
    pub(crate) retry_after_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// This order will never succeed.
    Refused,
    /// This order may still succeed.
    Unfinished,
    /// A rate limit, of this domain or of the account: servers do not say which.
    Limited,
    /// No order can succeed now.
    Unavailable,
    /// The server does not know the account, or has deactivated it.
    NoAccount,
}

pub(crate) fn plan(seen: &Snapshot, now_ms: u64) -> Plan<'_> {
    let mut recent: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for order in seen.orders.values().filter(|order| order.settings == seen.revision) {
        for _ in 0..order.issued.clamp(1, ISSUED_MAX) {
            recent.entry(&order.owner).or_default().push(order.ended_ms + HOUR_MS);
        }
    }
    recent.values_mut().for_each(|ends| ends.sort_unstable());
    let due = seen.domains.iter().filter_map(|(domain, owner)| {
        let (order, is_new) = (seen.order(domain), !seen.certificates.contains_key(domain));
        let share =
            recent.get(owner.as_str()).filter(|_| is_new).and_then(|ends| ends.iter().nth_back(APP_ORDERS_MAX - 1));
        let waits =
            [seen.wanted_ms(domain)?, seen.again_ms(domain, &order), order.retry_after_ms, seen.retry_after_ms, now_ms];
        // Of those that are due: renewals, then what has failed least.
        Some((waits.into_iter().chain(share.copied()).max()?, is_new, order.failures, domain.as_str()))
    });
    let first = due.min();
    // A route that is removed and added again does not escape its wait.
    let is_over = |(domain, order): &(&String, &Order)| {
        let is_wanted = seen.domains.contains_key(*domain) && seen.wanted_ms(domain).is_some_and(|at| at <= now_ms);
        !is_wanted && now_ms >= order.next_ms.max(order.retry_after_ms).max(order.ended_ms + HOUR_MS)
    };
    let order = first.filter(|(at, ..)| *at == now_ms).map(|(.., domain)| domain);
    let checks = seen.checks(now_ms);
    let next_ms = first.iter().map(|(at, ..)| *at).chain(checks.first().map(|(at, _)| *at)).min();
    let due_checks = checks.iter().filter(|(at, _)| *at <= now_ms && order.is_none());
    Plan {
        forget: seen.orders.iter().filter(is_over).map(|(domain, _)| domain.as_str()).collect(),
        order,
        check: due_checks.take(CHECKS_MAX).map(|(_, domain)| *domain).collect(),
        next_ms: next_ms.unwrap_or(u64::MAX).clamp(now_ms, now_ms + HOUR_MS),
    }
}

impl Snapshot {
    /// The cluster's name servers can prove a wildcard whatever the challenge type of the settings.
    fn can_certify(&self, domain: &str) -> bool {
        self.settings.can_certify(domain.strip_prefix("*.").filter(|_| self.entry.serves(domain)).unwrap_or(domain))
    }

    /// The time from which a domain needs a new certificate; `None` if ACME does not manage it.
    fn wanted_ms(&self, domain: &str) -> Option<u64> {
        if !self.can_certify(domain) {
            return None;
        }
        let Some(has) = self.certificates.get(domain) else { return Some(self.covered_ms(domain).unwrap_or(0)) };
        let due_ms = renewal::due_ms(has, self.renewals.get(domain));
        // A certificate from another server is replaced at once: operators try a staging server first.
        Some(if *has.directory.as_ref()? == self.settings.directory { due_ms } else { 0 })
    }

    /// The next requests for renewal information, earliest first. None is made for an expired certificate.
    fn checks(&self, now_ms: u64) -> Vec<(u64, &str)> {
        let managed = self.renewals.iter().filter(|(domain, _)| self.domains.contains_key(*domain));
        let mut checks: Vec<(u64, &str)> = managed
            .filter_map(|(domain, renewal)| {
                let at = renewal.check_ms.max(self.retry_after_ms);
                let is_valid = at.max(now_ms) < self.certificates.get(domain)?.expires_ms;
                (is_valid && self.can_certify(domain)).then_some((at, domain.as_str()))
            })
            .collect();
        checks.sort_unstable();
        checks
    }

    /// The time until which the app's or the cluster's wildcard covers the domain; CAs limit the certificates per domain and week.
    fn covered_ms(&self, domain: &str) -> Option<u64> {
        let above = format!("*.{}", domain.split_once('.')?.1);
        let has = self.certificates.get(&above).filter(|has| {
            let owner = self.domains.get(&above);
            owner == self.domains.get(domain) || (has.is_shared && owner.is_some())
        })?;
        // A managed wildcard is renewed before that.
        let last_sixth = has.expires_ms - has.expires_ms.saturating_sub(has.begins_ms) / 6;
        has.directory.as_ref().is_none_or(|from| *from == self.settings.directory).then_some(last_sixth)
    }

    /// The earliest next attempt under the backoff.
    fn again_ms(&self, domain: &str, last: &Order) -> u64 {
        match self.certificates.get(domain).map(|has| has.expires_ms.saturating_sub(last.ended_ms)) {
            // Several more are made before a certificate expires.
            Some(left @ 1..) => last.next_ms.min(last.ended_ms + (left / 4).max(BACKOFF_MS)),
            // It got one and has lost it with its route: again and again, that would use up what all apps share.
            None if last.failures == 0 && last.next_ms > 0 && last.issued >= ISSUED_MAX => last.ended_ms + HOUR_MS,
            None if last.failures == 0 => 0,
            _ => last.next_ms,
        }
    }

    /// The initial record of the next attempt for a domain.
    pub(crate) fn order(&self, domain: &str) -> Order {
        let directory = self.settings.directory.clone();
        let last = self.orders.get(domain).filter(|last| last.directory == directory).cloned().unwrap_or_default();
        let (failures, next_ms) = if last.settings == self.revision { (last.failures, last.next_ms) } else { (0, 0) };
        let owner = self.domains.get(domain).cloned().unwrap_or_default();
        Order { owner, directory, settings: self.revision, failures, next_ms, ..last }
    }
}

/// The record of an attempt that gave a certificate. It has a wait, too: that certificate may be due at once.
pub(crate) fn succeeded(order: Order, now_ms: u64) -> Order {
    let (issued, next_ms) = (order.issued.saturating_add(1), now_ms + BACKOFF_MS);
    Order { open: None, issued, failures: 0, error: String::new(), ended_ms: now_ms, next_ms, ..order }
}

/// The record of one that failed, and until when all other domains wait.
pub(crate) fn failed(order: Order, failure: Failure, now_ms: u64) -> (Order, u64) {
    let asked = failure.retry_after_ms.min(RETRY_AFTER_MS_MAX);
    let (open, pause) = match failure.cause {
        Cause::Refused | Cause::NoAccount => (None, 0),
        Cause::Unfinished => (order.open, 0),
        // One tenant's domain at its weekly limit must not hold up the renewals of all others.
        Cause::Limited => (order.open, MINUTE_MS),
        Cause::Unavailable => (order.open, asked),
    };
    let backoff = BACKOFF_MS.saturating_mul(2_u64.saturating_pow(order.failures)).min(BACKOFF_MS_MAX);
    let order = Order {
        open,
        failures: order.failures.saturating_add(1),
        error: failure.why,
        ended_ms: now_ms,
        next_ms: now_ms + backoff,
        retry_after_ms: now_ms + asked,
        ..order
    };
    (order, now_ms + pause)
}

#[cfg(test)]
mod tests;
