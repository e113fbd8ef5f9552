//! `route timeouts`: the timeouts of client connections, which apply to all routes.

use anyhow::{Result, bail};
use api::controller as endpoints;
use clap::Args;
use types::route::ClientTimeouts;
use types::{Fault, units};

use crate::jobs::limit::time;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(super) struct Timeouts {
    /// Timeout for a TLS handshake, and for the request line and headers, from 1s to 24h; default: 15s
    #[arg(long, value_name = "TIME", value_parser = units::millis)]
    header: Option<u64>,
    /// Idle timeout of a connection between requests, from 1s to 24h; default: 60s
    #[arg(long, value_name = "TIME", value_parser = units::millis)]
    keepalive: Option<u64>,
}

pub(super) fn run(context: &Context, args: &Timeouts) -> Result<()> {
    let is_change = args.header.or(args.keepalive).is_some();
    if is_change && context.app_if_named().is_some() {
        let error = Fault::Validation.error("these timeouts apply to all apps");
        bail!(
            error.hint("leave out --app, and unset SLIPWAY_APP; `slipway route update` sets the timeouts of one route")
        );
    }
    let controller = context.controller()?;
    let timeouts = if is_change {
        controller.edit(&endpoints::ROUTE_TIMEOUTS, &endpoints::ROUTE_TIMEOUTS_SET, &[], &[], |old| {
            anyhow::Ok(ClientTimeouts {
                header_timeout_ms: args.header.unwrap_or(old.header_timeout_ms),
                keepalive_timeout_ms: args.keepalive.unwrap_or(old.keepalive_timeout_ms),
            })
        })?
    } else {
        controller.call(&endpoints::ROUTE_TIMEOUTS, &[], &())?
    };
    if context.format == Format::Json {
        return term::json(&timeouts);
    }
    term::table(
        &["HEADER", "KEEPALIVE"],
        &[vec![time(timeouts.header_timeout_ms), time(timeouts.keepalive_timeout_ms)]],
    );
    Ok(())
}
