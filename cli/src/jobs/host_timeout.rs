//! `host-timeout`: the time for which a host may be silent before its jobs are replaced.

use anyhow::Result;
use api::controller::{self as endpoints, EffectiveHostTimeouts, NewHostTimeout};
use clap::{Args, Subcommand};
use types::{ProcessType, units};

use crate::data::resource;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct HostTimeout {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the timeouts of the app, the cluster or a datastore
    Show(Scope),
    /// Set a timeout; no job is restarted
    Set {
        /// From 4s to 10m; the cluster's default is 4s
        #[arg(value_name = "DURATION", value_parser = units::seconds)]
        timeout_s: u32,
        #[command(flatten)]
        setting: Setting,
    },
    /// Remove a timeout, so that the next broader one applies
    Unset(Setting),
}

#[derive(Debug, Default, Args)]
struct Scope {
    /// Use the timeout of the whole cluster, not that of the app
    #[arg(long, conflicts_with = "resource")]
    all_apps: bool,
    /// Use the timeout of this datastore: the NAME of its `NAME_URL`, or a prefix of its id
    #[arg(long, value_name = "NAME")]
    resource: Option<String>,
}

#[derive(Debug, Args)]
struct Setting {
    #[command(flatten)]
    scope: Scope,
    /// Use the timeout of this process type
    #[arg(short = 't', long = "type", value_name = "TYPE", conflicts_with_all = ["all_apps", "resource"])]
    process_type: Option<ProcessType>,
}

pub(crate) fn host_timeout(context: &Context, args: HostTimeout) -> Result<()> {
    let change = |Setting { scope, process_type }, timeout_s| (scope, Some(NewHostTimeout { timeout_s, process_type }));
    let (scope, new) = match args.verb.unwrap_or_else(|| Verb::Show(Scope::default())) {
        Verb::Show(scope) => (scope, None),
        Verb::Set { timeout_s, setting } => change(setting, Some(timeout_s)),
        Verb::Unset(setting) => change(setting, None),
    };
    let controller = context.controller()?;
    let call = |get, put, path: &[&str]| match &new {
        Some(new) => controller.call(put, path, new),
        None => controller.call(get, path, &()),
    };
    let (owner, timeouts) = if scope.all_apps {
        (String::new(), call(&endpoints::HOST_TIMEOUT, &endpoints::HOST_TIMEOUT_SET, &[])?)
    } else {
        let app = context.app(&controller)?;
        if let Some(name) = &scope.resource {
            let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
            let found =
                resource::one_of(controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?, &providers, name)?;
            let path = resource::path(&found);
            (
                format!("datastore {name}"),
                call(&endpoints::DATASTORE_HOST_TIMEOUT, &endpoints::DATASTORE_HOST_TIMEOUT_SET, &path)?,
            )
        } else {
            let path = [app.id.as_str()];
            (format!("app {}", app.name), call(&endpoints::APP_HOST_TIMEOUT, &endpoints::APP_HOST_TIMEOUT_SET, &path)?)
        }
    };
    if context.format == Format::Json {
        return term::json(&timeouts);
    }
    term::table(&["SCOPE", "HOST TIMEOUT"], &rows(&owner, &timeouts));
    Ok(())
}

/// The settings, from the broadest to the narrowest.
fn rows(owner: &str, timeouts: &EffectiveHostTimeouts) -> Vec<Vec<String>> {
    let cluster = ("cluster".to_owned(), timeouts.cluster_s);
    let own = timeouts.timeout_s.map(|timeout_s| (owner.to_owned(), timeout_s));
    let types = timeouts.processes.iter().map(|(kind, timeout_s)| (format!("process type {kind}"), *timeout_s));
    [cluster]
        .into_iter()
        .chain(own)
        .chain(types)
        .map(|(scope, timeout_s)| vec![scope, format!("{timeout_s}s")])
        .collect()
}
