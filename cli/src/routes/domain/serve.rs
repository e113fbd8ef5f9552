//! `domain serve`: the hosts as the name servers of the cluster's domain.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use api::controller as endpoints;
use api::entry::{DnsCheck, EntrySettings, EntryStatus, is_public};
use clap::Args;
use rpc::Client;
use types::{ApiError, Fault, HostId};

use crate::routes::acme;
use crate::support::context::Context;
use crate::support::term::{self, Format};

/// Interval between checks of the records, and the timeout of one.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Args)]
pub(super) struct Serve {
    /// A host's public addresses, if its interfaces do not have them: HOST=IPV4,IPV6. HOST= detects them again
    #[arg(long = "address", value_name = "HOST=ADDRESSES", value_parser = addresses)]
    addresses: Vec<(HostId, Vec<IpAddr>)>,
    /// Seconds to wait for the records; 0 only prints them
    #[arg(long, value_name = "SECONDS", default_value_t = 600, conflicts_with = "off")]
    wait: u64,
    /// Stop being name servers; remove the NS records first
    #[arg(long)]
    off: bool,
}

fn addresses(text: &str) -> Result<(HostId, Vec<IpAddr>), String> {
    let (host, list) = text.split_once('=').ok_or("write it as HOST=ADDRESS")?;
    let parsed = list
        .split(',')
        .filter(|one| !one.is_empty())
        .map(|one| one.parse().map_err(|_| format!("{one:?} is not an IP address")));
    Ok((HostId::parse(host).map_err(|error| error.to_string())?, parsed.collect::<Result<_, _>>()?))
}

/// Look the cluster's domains up in DNS.
pub(crate) fn check(controller: &Client) -> Result<DnsCheck, ApiError> {
    Ok(controller.clone().timeout(Some(CHECK_TIMEOUT)).call(&endpoints::DNS_CHECK, &[], &())?)
}

pub(super) fn serve(context: &Context, controller: &Client, args: &Serve) -> Result<()> {
    let domain = controller.call(&endpoints::DOMAIN, &[], &())?.domain;
    let before = controller.call(&endpoints::ENTRY, &[], &())?;
    for (host, _) in &args.addresses {
        if !before.hosts.iter().any(|known| known.id == *host) {
            bail!(ApiError::not_found("host", host.as_str()).hint("`slipway status` lists the hosts"));
        }
    }
    let edited = |mut settings: EntrySettings| {
        settings.addresses.extend(args.addresses.iter().cloned());
        settings.addresses.retain(|_, given| !given.is_empty());
        if args.off {
            settings.domains.clear();
        } else {
            settings.domains.insert(domain.clone());
        }
        settings
    };
    let status = if edited(before.settings.clone()) == before.settings {
        before.clone()
    } else {
        controller.edit(&endpoints::ENTRY, &endpoints::ENTRY_SET, &[], &[], |now| anyhow::Ok(edited(now.settings)))?
    };
    let records = if args.off { Vec::new() } else { status.records(&domain) };
    if context.format == Format::Json {
        term::json(&serde_json::json!({ "entry": status, "records": records }))?;
    } else if args.off {
        term::out("The hosts are not name servers");
    } else {
        term::note(&format!(
            "create these records in the zone above {domain}, in place of any for {domain} and *.{domain}:"
        ));
        term::table(&["NAME", "TYPE", "VALUE"], &Vec::from_iter(records.into_iter().map(Vec::from)));
    }
    if args.off {
        before
            .settings
            .domains
            .iter()
            .for_each(|domain| term::note(&format!("*.{domain} needs address records in place of its NS records")));
        return Ok(());
    }
    warn(&status, &domain);
    if args.wait == 0 {
        term::note("next: slipway doctor     # checks the records");
        return Ok(());
    }
    await_records(controller, &domain, Duration::from_secs(args.wait))?;
    term::note(&format!("{domain} is delegated to the hosts; point other domains at NAME.{domain} with a CNAME"));
    term::note(&match acme::settings(controller) {
        Some(_) => format!(
            "one certificate for *.{domain} covers all apps and previews; `slipway acme retry` repeats a failed order"
        ),
        None => format!("for HTTPS with one certificate for *.{domain}: slipway acme on --agree-terms --redirect"),
    });
    Ok(())
}

fn warn(status: &EntryStatus, domain: &str) {
    term::note(&format!("the hosts need UDP and TCP port 53 open; they have no mail or other records for {domain}"));
    for host in &status.hosts {
        if let Some(private) = host.addresses.iter().find(|address| !is_public(**address)) {
            let id = &host.id;
            term::note(&format!(
                "{private} of {id} is not public; behind NAT, run this command again with --address {id}=ADDRESS"
            ));
        }
    }
    if status.hosts.len() < 3 {
        term::note("with fewer than three hosts, the address of a dead one may stay in the answers");
    }
}

fn await_records(controller: &Client, domain: &str, limit: Duration) -> Result<()> {
    let until = os::clock::now().after(limit);
    let mut told = String::new();
    loop {
        let found = check(controller)?;
        if found.delegated.iter().any(|delegated| delegated == domain) {
            return Ok(());
        }
        let own = found
            .problems
            .into_iter()
            .filter(|problem| problem.code == Fault::DelegationWrong && problem.message.contains(domain));
        let text = Vec::from_iter(own.map(|problem| problem.message)).join("; ");
        if os::clock::now() >= until {
            bail!(
                Fault::DelegationWrong
                    .error(text)
                    .hint("the hosts keep answering; `slipway domain serve` checks again")
            );
        }
        if text != told {
            term::note(&format!("waiting, and Ctrl-C changes nothing: {text}"));
            told = text;
        }
        os::clock::pause(CHECK_INTERVAL);
    }
}
