//! `domain`: the cluster's domain, below which apps get their URLs.

use anyhow::Result;
use api::controller::{self as endpoints, DomainMigration};
use clap::{Args, Subcommand};
use types::ApiError;

use crate::routes::acme;
use crate::support::context::Context;
use crate::support::term::{self, Format};

pub(crate) mod serve;

#[derive(Debug, Args)]
pub(crate) struct Domain {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Serve all apps at NAME.DOMAIN; their existing names keep working
    Set {
        /// The domain; it and all names below it must resolve to the hosts
        domain: String,
    },
    /// Make the hosts the domain's name servers, so that visitors get only live hosts; prints the records to create, and checks them
    Serve(serve::Serve),
}

/// A typed domain for apps, in the form that clients send.
pub fn typed(text: &str) -> Result<String, ApiError> {
    if text.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok() {
        let error = ApiError::invalid("domain", "is an IP address, and names below it do not resolve");
        return Err(
            error.hint("without DNS, keep the domain and name the app: curl -H 'Host: APP.DOMAIN' http://ADDRESS")
        );
    }
    if text.contains(['/', '*']) {
        return Err(ApiError::invalid(
            "domain",
            "must be a bare name such as apps.example.com, without a scheme, a path or *",
        ));
    }
    crate::routes::route::host_name(text)
}

pub(crate) fn domain(context: &Context, args: Domain) -> Result<()> {
    let controller = context.controller()?;
    let now = match args.verb {
        None => controller.call(&endpoints::DOMAIN, &[], &())?,
        Some(Verb::Serve(args)) => return serve::serve(context, &controller, &args),
        Some(Verb::Set { domain }) => {
            let asked = DomainMigration { domain: typed(&domain)?, ..DomainMigration::default() };
            let now = controller.clone().repeating().call(&endpoints::DOMAIN_SET, &[], &asked)?;
            term::note(&format!("apps answer at NAME.{} now, and where they did before", now.domain));
            now.notes.iter().for_each(|note| term::note(note));
            if let Some(way) = acme::way_to_https(&now.domain, acme::settings(&controller).as_ref()) {
                term::note(&way);
            }
            let served = controller.call(&endpoints::ENTRY, &[], &()).map(|entry| entry.settings).unwrap_or_default();
            term::note(match served.domains.is_empty() || served.serves(&now.domain) {
                true => "next: slipway doctor     # checks the DNS records",
                false => "next: slipway domain serve     # makes the hosts the name servers of this domain too",
            });
            now
        }
    };
    match context.format {
        Format::Json => term::json(&now),
        _ => {
            term::out(&now.domain);
            Ok(())
        }
    }
}
