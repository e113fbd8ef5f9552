//! `log-retention`: the size and age up to which hosts keep logs.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller as endpoints;
use api::logs::LogRetentionChange;
use clap::Args;
use types::{Fault, units};

use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct LogRetention {
    /// Size of one app's logs on one host, including those of ended jobs; default: 128M
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    size: Option<u64>,
    /// Age at which lines expire; default: 30d
    #[arg(long, value_name = "TIME", value_parser = age)]
    age: Option<u32>,
    /// Share of a host's disk that the logs of all apps may use; default: 10
    #[arg(long, value_name = "PERCENT")]
    disk_percent: Option<u8>,
}

/// Parses an age, which needs a unit: 30 meant as days and read as seconds would delete all logs at once.
fn age(text: &str) -> Result<u32> {
    if text.trim().parse::<f64>().is_ok() {
        bail!(Fault::Validation.error(format!("the age needs a unit, as in {}d", text.trim())));
    }
    Ok(units::seconds(text)?)
}

pub(crate) fn run(context: &Context, args: &LogRetention) -> Result<()> {
    let change = LogRetentionChange { app_bytes: args.size, age_s: args.age, disk_percent: args.disk_percent };
    let is_change = change != LogRetentionChange::default();
    if is_change && context.app_if_named().is_some() {
        bail!(Fault::Validation.error("the retention of logs applies to all apps").hint("leave out --app"));
    }
    let controller = context.controller()?;
    let retention = match is_change {
        true => controller.call(&endpoints::LOG_RETENTION_SET, &[], &change)?,
        false => controller.call(&endpoints::LOG_RETENTION, &[], &())?,
    };
    if context.format == Format::Json {
        return term::json(&retention);
    }
    let row = [
        units::format_limit(retention.app_bytes),
        term::duration(Duration::from_secs(retention.age_s.into())),
        format!("{} %", retention.disk_percent),
    ];
    term::table(&["SIZE PER APP AND HOST", "AGE", "SHARE OF DISK"], &[row.to_vec()]);
    Ok(())
}
