//! `alert`: destinations for conditions and deployment events.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use api::alerts::{
    AlertDelivery, AlertDestination, AlertKind, AlertSettings, AlertTarget, DeliveryStatus, DeploymentStage,
    HEARTBEAT_INTERVAL_S, NewAlertDestination,
};
use api::controller as endpoints;
use api::keyring::Confidential;
use clap::{Args, Subcommand, ValueEnum};
use rpc::Client;
use types::Fault;
use types::condition::Severity;

use crate::support::context::Context;
use crate::support::input;
use crate::support::term::{self, Format};

/// The wait for the result of a test: longer than an attempt that is in progress and the test's own together.
const TEST_TIMEOUT: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct Alerts {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List alert destinations with their status
    List,
    /// Add a destination for the cluster; with --app, for that app only
    Add(Box<Add>),
    /// Send a test alert and report the result
    Test {
        /// Destination id, or a prefix of it
        id: String,
    },
    /// List the queued and recent deliveries of a destination
    Deliveries {
        /// Destination id, or a prefix of it
        id: String,
    },
    /// Remove a destination and discard its queued alerts
    Remove {
        /// Destination id, or a prefix of it
        id: String,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// Type of the destination
    kind: Kind,
    /// https://HOST/PATH; for email, smtp://HOST[:PORT] (STARTTLS), smtps://HOST[:PORT] (TLS) or smtp+plain://HOST[:PORT]
    url: String,
    /// Lowest severity of the conditions to send [default: warning]
    #[arg(long)]
    severity: Option<Level>,
    /// Deployment events to send, separated by commas
    #[arg(long, value_name = "EVENTS", value_delimiter = ',')]
    deployments: Vec<Stage>,
    /// Send only deployment events
    #[arg(long, requires = "deployments", conflicts_with = "severity")]
    no_conditions: bool,
    /// Sender address of e-mails
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// Recipient of e-mails; may be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    to: Vec<String>,
    /// User name for the SMTP login or HTTP basic authentication
    #[arg(long, value_name = "NAME", requires = "password_stdin")]
    username: Option<String>,
    /// Read the password from standard input; without --username, a bearer token
    #[arg(long)]
    password_stdin: bool,
    /// Extra CA certificate to trust (PEM)
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Interval between heartbeats [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = types::units::seconds)]
    every: Option<u32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Webhook,
    Slack,
    Discord,
    Teams,
    Ntfy,
    Email,
    Heartbeat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    Info,
    Warning,
    Critical,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Stage {
    Started,
    Succeeded,
    Failed,
}

pub(crate) fn alert(context: &Context, args: Alerts) -> Result<()> {
    let controller = &context.controller()?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context, controller),
        Verb::Add(args) => add(context, controller, *args),
        Verb::Test { id } => test(context, controller, &id).inspect(|()| super::backups::warn_if_paused(controller)),
        Verb::Deliveries { id } => deliveries(context, controller, &id),
        Verb::Remove { id } => {
            let removed = controller.call(&endpoints::ALERT_DESTINATION_DELETE, &[&id], &())?;
            if context.format == Format::Json {
                return term::json(&removed);
            }
            term::out(&format!("Removed {}", describe(&removed)));
            if removed.queued > 0 {
                term::note(&format!("queued alerts that were discarded: {}", removed.queued));
            }
            Ok(())
        }
    }
}

fn settings(args: Add) -> Result<AlertSettings> {
    let kind = match args.kind {
        Kind::Webhook => AlertKind::Webhook,
        Kind::Slack => AlertKind::Slack,
        Kind::Discord => AlertKind::Discord,
        Kind::Teams => AlertKind::Teams,
        Kind::Ntfy => AlertKind::Ntfy,
        Kind::Email => AlertKind::Email,
        Kind::Heartbeat => AlertKind::Heartbeat,
    };
    let severity = |level| match level {
        Level::Info => Severity::Info,
        Level::Warning => Severity::Warning,
        Level::Critical => Severity::Critical,
    };
    let stage = |stage| match stage {
        Stage::Started => DeploymentStage::Started,
        Stage::Succeeded => DeploymentStage::Succeeded,
        Stage::Failed => DeploymentStage::Failed,
    };
    let ca = args.ca.as_deref().map(input::bytes).transpose()?.map(|pem| rpc::pem::normalize(&pem));
    if ca.as_ref().is_some_and(String::is_empty) {
        bail!(Fault::Validation.error("the file of --ca has no PEM certificate"));
    }
    Ok(AlertSettings {
        kind,
        min_severity: args.severity.map(severity),
        no_conditions: args.no_conditions,
        deployments: args.deployments.into_iter().map(stage).collect(),
        username: args.username.unwrap_or_default(),
        from: args.from.unwrap_or_default(),
        to: args.to,
        ca: ca.unwrap_or_default(),
        interval_s: args.every,
    })
}

fn add(context: &Context, controller: &Client, args: Add) -> Result<()> {
    let password = if args.password_stdin { input::value()? } else { String::new() };
    if args.password_stdin && password.is_empty() {
        bail!(Fault::Validation.error("the password on standard input is empty"));
    }
    let new = NewAlertDestination {
        id: os::entropy::uuid(),
        app: context.app_if_named().unwrap_or_default(),
        url: Confidential(args.url.clone()),
        password: Confidential(password),
        settings: settings(args)?,
    };
    let added = controller.call(&endpoints::ALERT_DESTINATION_CREATE, &[], &new)?;
    if context.format == Format::Json {
        return term::json(&added);
    }
    term::out(&format!("Added {}: {}", describe(&added), subscription(&added.settings)));
    if let Some(secret) = &added.signing_secret {
        term::out(&format!("Signing secret, shown only now: {}", secret.0));
    }
    if !new.password.0.is_empty() && added.address.starts_with("http://") {
        term::note("with HTTP, the password crosses the network unencrypted");
    }
    if new.settings.kind == AlertKind::Webhook && AlertTarget::required_kind(&new.url.0) == Some(AlertKind::Teams) {
        term::note("warning: if this is the URL of a Teams workflow, it discards these requests; use the kind teams");
    }
    term::note(&format!("check it with `slipway alert test {}`", short(&added.id)));
    Ok(())
}

fn test(context: &Context, controller: &Client, id: &str) -> Result<()> {
    let mut test = controller.call(&endpoints::ALERT_TEST, &[id], &())?;
    let start = os::clock::now();
    while test.status == DeliveryStatus::Queued {
        if os::clock::now().since(start) > TEST_TIMEOUT {
            let error = Fault::AlertFailing.error("no host has sent the test alert; it stays queued");
            bail!(error.hint("`slipway doctor` shows whether a host evaluates conditions"));
        }
        os::clock::pause(POLL_INTERVAL);
        let deliveries = controller.call(&endpoints::ALERT_DELIVERIES, &[id], &())?;
        test = deliveries.into_iter().find(|delivery| delivery.id == test.id).unwrap_or(test);
    }
    if test.status == DeliveryStatus::Failed {
        let error =
            Fault::AlertFailing.error(format!("the test alert was not delivered: {}", test.error.unwrap_or_default()));
        bail!(error.hint(
            "repair the receiver and test again. An app's destination reaches only what the app's jobs can: \
             `slipway network open PORT` opens a port of a host to them"
        ));
    }
    if context.format == Format::Json {
        return term::json(&test);
    }
    term::out("The destination accepted the test");
    Ok(())
}

fn list(context: &Context, controller: &Client) -> Result<()> {
    let app = context.app_if_named();
    let query: Vec<(&str, &str)> = app.iter().map(|app| ("app", app.as_str())).collect();
    let destinations = controller.call_query(&endpoints::ALERT_DESTINATIONS, &[], &query, &())?;
    if context.format == Format::Json {
        return term::json(&destinations);
    }
    if destinations.is_empty() {
        term::note("no alert destinations; `slipway alert add --help` shows how to add one");
    }
    let row = |one: &AlertDestination| {
        let address = match one.settings.to.as_slice() {
            [] => one.address.clone(),
            to => format!("{} via {}", to.join(","), one.address),
        };
        vec![
            short(&one.id),
            one.app_name.as_ref().map_or_else(|| "(cluster)".to_owned(), ToString::to_string),
            one.settings.kind.as_str().to_owned(),
            address,
            subscription(&one.settings),
            status(one),
        ]
    };
    term::table(&["ID", "FOR", "KIND", "TO", "SENDS", "STATUS"], &Vec::from_iter(destinations.iter().map(row)));
    Ok(())
}

fn deliveries(context: &Context, controller: &Client, id: &str) -> Result<()> {
    let deliveries = controller.call(&endpoints::ALERT_DELIVERIES, &[id], &())?;
    if context.format == Format::Json {
        return term::json(&deliveries);
    }
    if deliveries.is_empty() {
        term::note("nothing has been sent to this destination");
    }
    let row = |one: &AlertDelivery| {
        let status = match one.status {
            DeliveryStatus::Queued => "queued",
            DeliveryStatus::Delivered => "delivered",
            DeliveryStatus::Failed => "failed",
        };
        let error = one.error.clone().unwrap_or_default();
        vec![
            short(&one.id),
            term::age(one.at_ms),
            status.to_owned(),
            one.attempts.to_string(),
            one.title.clone(),
            error,
        ]
    };
    term::table(&["ID", "AGE", "STATUS", "ATTEMPTS", "ALERT", "ERROR"], &Vec::from_iter(deliveries.iter().map(row)));
    Ok(())
}

fn short(id: &str) -> String {
    id.chars().take(8).collect()
}

fn describe(one: &AlertDestination) -> String {
    let owner = one.app_name.as_ref().map_or_else(|| "the cluster".to_owned(), |name| format!("app {name}"));
    format!("{} destination {} ({}) for {owner}", one.settings.kind.as_str(), short(&one.id), one.address)
}

fn subscription(settings: &AlertSettings) -> String {
    if settings.kind == AlertKind::Heartbeat {
        return format!("every {}s", settings.interval_s.unwrap_or(HEARTBEAT_INTERVAL_S));
    }
    let conditions = settings.threshold().map(|severity| match severity {
        Severity::Critical => severity.to_string(),
        _ => format!("{severity} and above"),
    });
    let stages: Vec<&str> = settings.deployments.iter().map(|stage| stage.as_str()).collect();
    let deployments = (!stages.is_empty()).then(|| format!("deployments {}", stages.join(",")));
    Vec::from_iter(conditions.into_iter().chain(deployments)).join("; ")
}

fn status(one: &AlertDestination) -> String {
    let mut parts = vec![match (&one.failure, &one.last) {
        (Some(failure), _) => format!("failing for {}: {}", term::age(failure.since_ms), failure.error),
        (None, Some(AlertDelivery { error: Some(error), .. })) => format!("last delivery failed: {error}"),
        (None, Some(_)) => "ok".to_owned(),
        (None, None) => "nothing sent yet".to_owned(),
    }];
    parts.extend((one.queued > 0).then(|| format!("{} queued", one.queued)));
    parts.extend((one.dropped > 0).then(|| format!("{} dropped", one.dropped)));
    parts.join("; ")
}
