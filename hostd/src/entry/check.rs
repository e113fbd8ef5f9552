//! Looks the cluster's domains up at this host's resolver, for `doctor` and `domain serve`.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Result;
use api::acme::AcmeSettings;
use api::entry::{DnsCheck, DnsProblem, EntryStatus};
use api::objects::{ROUTES, chosen_domain};
use discovery::core::upstream::parse_resolv_conf;
use discovery::resolver::delegation;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::Fault;

use crate::config::Config;
use crate::core::entry::{judge_addresses, judge_delegation};

/// Domains of routes that are looked up, and the threads that share them.
const NAMES_MAX: usize = 256;
const THREADS: usize = 32;

/// This host's resolver.
pub(super) fn resolver() -> SocketAddr {
    let resolv_conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    // The C library's default.
    parse_resolv_conf(&resolv_conf, Ipv4Addr::UNSPECIFIED.into())
        .first()
        .copied()
        .unwrap_or((Ipv4Addr::LOCALHOST, 53).into())
}

pub(crate) fn run(config: &Config, store: &StoreClient) -> Result<DnsCheck> {
    let status = EntryStatus::read(store)?;
    let resolver = resolver();
    let mut check = DnsCheck::default();
    for domain in &status.settings.domains {
        let problems = of_delegation(&status, resolver, domain);
        check.delegated.extend(problems.is_empty().then(|| domain.clone()));
        check.problems.extend(problems.into_iter().map(|message| DnsProblem { code: Fault::DelegationWrong, message }));
    }
    if status.hosts.len() == 1 {
        return Ok(check);
    }
    let below = format!(".{}", chosen_domain(store)?.unwrap_or_else(|| config.domain.clone()));
    let routed = ROUTES.select(store, |row| Some(row.value.domain).filter(|domain| !domain.ends_with(&below)))?;
    let is_public = |name: &String| {
        !status.settings.serves(name) && AcmeSettings::default().can_certify(name.trim_start_matches("*."))
    };
    let names = Vec::from_iter(
        std::iter::once(format!("*{below}")).chain(routed.into_iter().into_set()).filter(is_public).take(NAMES_MAX),
    );
    let judge = |names: &[String]| {
        // A resolver that fails for one name would cost the timeout for each.
        let found = names.iter().map_while(|name| {
            Some((name, delegation::addresses(resolver, &name.replacen('*', "slipway-doctor", 1)).ok()?))
        });
        Vec::from_iter(found.filter_map(|(name, addresses)| judge_addresses(&status, name, &addresses)))
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            names.chunks(names.len().div_ceil(THREADS).max(1)).map(|names| scope.spawn(|| judge(names))),
        );
        check.problems.extend(threads.into_iter().filter_map(|thread| thread.join().ok()).flatten());
    });
    Ok(check)
}

fn of_delegation(status: &EntryStatus, resolver: SocketAddr, domain: &str) -> Vec<String> {
    let listed = match delegation::name_servers(resolver, domain) {
        Ok(listed) => listed,
        Err(error) => return vec![format!("the delegation of {domain} cannot be looked up: {error}")],
    };
    // Only the cluster's own addresses are asked.
    let asked = &listed.values().flatten().copied().into_set() & &status.live_addresses();
    let answering: BTreeSet<_> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            asked
                .into_iter()
                .map(|address| scope.spawn(move || delegation::answers_for(address, domain).then_some(address))),
        );
        threads.into_iter().filter_map(|thread| thread.join().ok().flatten()).collect()
    });
    judge_delegation(status, domain, &listed, &answering)
}
