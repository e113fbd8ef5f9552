//! `route proxies`: the proxies and load balancers in front of all routers.

use anyhow::{Result, bail};
use api::controller as endpoints;
use clap::Args;
use types::Fault;
use types::ranges::Ranges;
use types::route::TrustedProxies;

use super::policy;
use crate::data::resource::operation::explain_old_controller;
use crate::support::context::Context;
use crate::support::input::Files;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(super) struct Proxies {
    /// All addresses and ranges whose X-Forwarded-For and X-Forwarded-Proto count: a list, @FILE or none
    #[arg(long, value_name = "RANGES")]
    trust: Option<String>,
    /// All further X-Forwarded-* headers that those proxies set: a list or none
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    headers: Option<Vec<String>>,
    /// All load balancers that begin each connection with the PROXY protocol: a list, @FILE or none
    #[arg(long, value_name = "RANGES")]
    proxy_protocol_from: Option<String>,
    /// Return to the settings of `slipway init`
    #[arg(long, conflicts_with_all = ["trust", "headers", "proxy_protocol_from"])]
    reset: bool,
}

fn ranges(typed: Option<&str>) -> Result<Option<Ranges>> {
    Ok(match typed {
        None => None,
        Some("none") => Some(Ranges::NONE),
        Some(text) => Some(policy::ranges(text, &mut Files::default())?),
    })
}

pub(super) fn run(context: &Context, args: &Proxies) -> Result<()> {
    let trusted = ranges(args.trust.as_deref())?;
    let balancers = ranges(args.proxy_protocol_from.as_deref())?;
    let headers = args.headers.clone().map(|names| if names == ["none"] { Vec::new() } else { names });
    let is_change = trusted.is_some() || balancers.is_some() || headers.is_some();
    if (is_change || args.reset) && context.app_if_named().is_some() {
        bail!(
            Fault::Validation
                .error("the trusted proxies apply to all apps")
                .hint("leave out --app, and unset SLIPWAY_APP")
        );
    }
    let controller = context.controller()?;
    let mut status = controller
        .call(&endpoints::PROXIES, &[], &())
        .map_err(|error| explain_old_controller(error, "route proxies"))?;
    if args.reset {
        status = controller.call(&endpoints::PROXIES_DELETE, &[], &())?;
    } else if is_change {
        status = controller.edit(&endpoints::PROXIES, &endpoints::PROXIES_SET, &[], &[], |old| {
            anyhow::Ok(TrustedProxies {
                trusted_proxies: trusted.clone().unwrap_or(old.settings.trusted_proxies),
                trusted_headers: headers.clone().unwrap_or(old.settings.trusted_headers),
                proxy_protocol_from: balancers.clone().unwrap_or(old.settings.proxy_protocol_from),
            })
        })?;
    }
    if context.format == Format::Json {
        return term::json(&status);
    }
    let TrustedProxies { trusted_proxies, trusted_headers, proxy_protocol_from } = status.settings;
    let rows = [
        ("trust", trusted_proxies.texts()),
        ("headers", trusted_headers),
        ("proxy-protocol-from", proxy_protocol_from.texts()),
    ];
    let row = |(name, list): (&str, Vec<String>)| {
        vec![name.to_owned(), if list.is_empty() { "none".to_owned() } else { list.join(",") }]
    };
    term::table(&["SETTING", "VALUE"], &rows.map(row));
    term::note(if status.is_of_hosts {
        "these are the settings of `slipway init`"
    } else {
        "these replace the settings of `slipway init` on all hosts"
    });
    Ok(())
}
