//! `sink`: external destinations for logs.

use anyhow::{Result, bail};
use api::controller::{self as endpoints, KnownSink, NewSink};
use api::keyring::Confidential;
use clap::{Args, Subcommand, ValueEnum};
use types::Fault;
use types::sink::{SinkConfig, SinkFormat};
use types::units::format_size;

use crate::support::context::{Context, named};
use crate::support::input;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Sinks {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List log sinks with their status; with --app, those that get that app's logs
    List,
    /// Forward new logs to a sink; with --app, only that app's
    Add {
        /// syslog://HOST:PORT, syslog+tls://HOST:PORT or https://[USER:PASSWORD@]HOST/PATH; - reads it from standard input
        url: String,
        /// Bearer token for an HTTP sink; - reads it from standard input
        #[arg(long, value_name = "TOKEN")]
        bearer: Option<String>,
        /// Text to put before every message, such as a log service's key
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// Message framing: length prefix, newline, or one JSON object for each line
        #[arg(long, default_value = "length")]
        format: Form,
        /// Also send job, process type and stream as structured data
        #[arg(long)]
        structured: bool,
        /// Identify apps by id instead of name
        #[arg(long)]
        ids: bool,
        /// Skip verification of the sink's certificate
        #[arg(long)]
        insecure: bool,
    },
    /// Remove a log sink
    Remove {
        /// Sink id, or a prefix of it
        id: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Form {
    Length,
    Newline,
    Json,
}

pub(crate) fn sink(context: &Context, args: Sinks) -> Result<()> {
    let controller = context.controller()?;
    let verb = match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let mut sinks = controller.call(&endpoints::SINKS, &[], &())?;
            if let Some(name) = context.app_if_named() {
                let id =
                    controller.call(&endpoints::APP, &[&name], &()).map_err(|error| named(error, "app", &name))?.id;
                sinks.retain(|known| known.sink.app.as_ref().is_none_or(|app| *app == id));
            }
            return list(context.format, &controller, &sinks);
        }
        other => other,
    };
    let (done, sink) = match verb {
        Verb::Add { url, bearer, prefix, format, structured, ids, insecure } => {
            let read = |name: &str, text: String| if text == "-" { input::asked(name) } else { Ok(text) };
            let url = read("the URL", url)?;
            let bearer_token = bearer.map(|token| read("the token", token).map(Confidential)).transpose()?;
            let format = match format {
                Form::Length => SinkFormat::Rfc6587,
                Form::Newline => SinkFormat::Newline,
                Form::Json => SinkFormat::Json,
            };
            let config =
                SinkConfig { url, template: prefix, use_ids: ids, insecure, structured_data: structured, format };
            let app = context.app_if_named().unwrap_or_default();
            let new = NewSink { id: os::entropy::uuid(), kind: String::new(), app, config, bearer_token };
            let added = controller.call(&endpoints::SINK_CREATE, &[], &new)?;
            if new.bearer_token.is_some() && added.auth.is_none() {
                controller.call(&endpoints::SINK_DELETE, &[added.sink.id.as_str()], &())?;
                let error = Fault::NotSupported.error("this cluster's version cannot send a bearer token to a sink");
                bail!(error.hint("upgrade the cluster first"));
            }
            ("new logs are forwarded; `slipway sink` shows the status", added)
        }
        Verb::Remove { id } => {
            let all = controller.call(&endpoints::SINKS, &[], &())?;
            let mut meant = all.iter().filter(|known| known.sink.id.as_str().starts_with(&id));
            let whole = match (meant.next(), meant.next()) {
                (Some(one), None) => one.sink.id.to_string(),
                _ => id.clone(),
            };
            let gone = controller.call(&endpoints::SINK_DELETE, &[&whole], &());
            (
                "no logs are sent there any more, not even lines that were still waiting",
                gone.map_err(|error| named(error, "log sink", &id))?,
            )
        }
        Verb::List => return Ok(()),
    };
    if context.format == Format::Json {
        return term::json(&sink);
    }
    term::out(&format!("{}: {done}", sink.sink.config.url));
    Ok(())
}

fn list(format: Format, controller: &rpc::Client, sinks: &[KnownSink]) -> Result<()> {
    if format == Format::Json {
        return term::json(&sinks);
    }
    if sinks.is_empty() {
        term::note("no log sinks; `slipway sink add syslog+tls://HOST:PORT` forwards logs");
        return Ok(());
    }
    let name = |app: &types::AppId| {
        controller
            .call(&endpoints::APP, &[app.as_str()], &())
            .map_or_else(|_| app.to_string(), |app| app.name.to_string())
    };
    let row = |known: &KnownSink| {
        let troubled =
            known.hosts.iter().filter_map(|state| Some(format!("{}: {}", state.host, state.error.as_ref()?)));
        let troubled: Vec<String> = troubled.collect();
        let lost: u64 = known.hosts.iter().map(|state| state.lost_bytes).sum();
        let lost = if lost > 0 { format!("; {} lost", format_size(lost)) } else { String::new() };
        vec![
            known.sink.id.as_str().chars().take(8).collect(),
            known.sink.app.as_ref().map_or("all apps".to_owned(), name),
            known.sink.config.url.clone()
                + &known.auth.as_ref().map(|auth| format!(" ({auth} auth)")).unwrap_or_default(),
            format!("{}{lost}", if troubled.is_empty() { "ok".to_owned() } else { troubled.join("; ") }),
        ]
    };
    term::table(&["ID", "LOGS OF", "TO", "STATE"], &sinks.iter().map(row).collect::<Vec<_>>());
    Ok(())
}
