//! `network encryption`: the encryption of job traffic between hosts.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller as endpoints;
use api::encryption::EncryptionChange;
use clap::{Args, ValueEnum};
use rpc::Client;
use types::Fault;
use types::encryption::{EncryptionAction, EncryptionStatus, HostEncryption};

use crate::support::context::Context;
use crate::support::term::{self, Format};

/// Interval between requests for the progress of a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct Encryption {
    /// The change to make; default: show the state and the keys
    #[arg(value_enum)]
    change: Option<Change>,
    /// Seconds to wait for every host; the change continues afterwards
    #[arg(long, value_name = "SECONDS", default_value_t = 120, requires = "change")]
    timeout: u32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Change {
    /// Encrypt job traffic between hosts, and refuse unencrypted traffic
    On,
    /// Stop encrypting it
    Off,
    /// Replace the key of every host
    Rotate,
}

pub(super) fn run(context: &Context, controller: &Client, args: &Encryption) -> Result<()> {
    let status = match args.change {
        Some(requested) => change(controller, requested, Duration::from_secs(args.timeout.into()))?,
        None => controller.call(&endpoints::ENCRYPTION, &[], &())?,
    };
    if context.format == Format::Json {
        return term::json(&status);
    }
    term::out(&status.summary().replacen("job", "Job", 1));
    for reason in &status.waiting {
        term::note(&format!("waiting: {}", term::field(reason)));
    }
    term::table(&["HOST", "WIREGUARD", "UDP PORT", "PUBLIC KEY"], &Vec::from_iter(status.hosts.iter().map(row)));
    Ok(())
}

/// Requests the change and follows it. The hosts carry it out, so interrupting the command does not stop it.
fn change(controller: &Client, change: Change, timeout: Duration) -> Result<EncryptionStatus> {
    let (action, step) = match change {
        Change::On => (EncryptionAction::On, "Switching encryption on"),
        Change::Off => (EncryptionAction::Off, "Switching encryption off"),
        Change::Rotate => (EncryptionAction::Rotate, "Rotating the keys of all hosts"),
    };
    let mut status = controller.call(&endpoints::ENCRYPTION_CHANGE, &[], &EncryptionChange { action })?;
    let requested_ms = status.requested_ms;
    if status.changing.is_some() {
        term::step(step);
    }
    let deadline = os::clock::now().after(timeout);
    while status.changing.is_some() {
        if os::clock::now() >= deadline {
            let text = format!("the change has not finished after {} s", timeout.as_secs());
            bail!(Fault::EncryptionStalled.error([vec![text], status.waiting].concat().join("; ")));
        }
        os::clock::pause(POLL_INTERVAL);
        status = controller.call(&endpoints::ENCRYPTION, &[], &())?;
        if status.requested_ms != requested_ms {
            let error = Fault::Conflict.error("another request has replaced this change");
            bail!(error.hint("`slipway network encryption` shows the current state"));
        }
    }
    Ok(status)
}

fn row(host: &HostEncryption) -> Vec<String> {
    let wireguard = match host.wireguard {
        Some(true) => "available",
        Some(false) => "missing",
        None => "unknown",
    };
    let or_blank = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let port = host.port.map(|port| port.to_string());
    vec![host.host.to_string(), wireguard.to_owned(), or_blank(port), or_blank(host.public_key.clone())]
}
