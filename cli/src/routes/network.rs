//! `network`: the operator's policy for outbound connections of jobs, and the encryption between hosts.

use anyhow::{Result, bail};
use api::controller as endpoints;
use clap::{Args, Subcommand};
use rpc::Client;
use types::network::{AppNetwork, Destination, HostPort, NetworkPolicy};
use types::{AppName, Fault};

use crate::support::context::{Context, named};
use crate::support::term::{self, Format};

mod encryption;

#[derive(Debug, Args)]
pub(crate) struct Network {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List denied destinations, exceptions and open host ports
    List,
    /// Deny all jobs and builds a destination
    Deny {
        /// `private` for all private ranges, or `ADDRESS[/BITS][:TCP_PORT]`
        destination: String,
    },
    /// Add an exception to the denied destinations; ports of the hosts need `open`
    Allow {
        /// `ADDRESS[/BITS][:TCP_PORT]`
        destination: Destination,
        /// Only for this app, as with --app; default: all apps
        #[arg(long = "for", value_name = "APP")]
        only: Option<AppName>,
    },
    /// Remove a denied destination or an exception
    Remove {
        /// The destination, as listed
        destination: String,
        /// Remove this app's exception
        #[arg(long = "for", value_name = "APP")]
        only: Option<AppName>,
    },
    /// Let the app's jobs connect to a port of the hosts
    Open {
        /// PORT, PORT/tcp or PORT/udp
        port: HostPort,
        /// App name; default: --app
        #[arg(long = "for", value_name = "APP")]
        only: Option<AppName>,
    },
    /// Close a port of the hosts to the app again
    Close {
        /// PORT, PORT/tcp or PORT/udp
        port: HostPort,
        /// App name; default: --app
        #[arg(long = "for", value_name = "APP")]
        only: Option<AppName>,
    },
    /// Set the target of doctor's outbound probe
    Probe {
        /// HOST:PORT, or `gateway` for each host's default gateway
        target: String,
    },
    /// Show or set whether publishing a port on the hosts needs the role of a TCP route
    HostPorts {
        /// `restricted`, as in new clusters, or `open` to every app-deploy
        #[arg(value_parser = ["restricted", "open"])]
        rule: Option<String>,
    },
    /// Show or switch the encryption of job traffic between hosts, or rotate its keys
    Encryption(encryption::Encryption),
}

pub(crate) fn network(context: &Context, args: Network) -> Result<()> {
    let controller = context.controller()?;
    let done = match args.verb.unwrap_or(Verb::List) {
        Verb::List => None,
        Verb::Encryption(args) => return encryption::run(context, &controller, &args),
        Verb::HostPorts { rule } => return host_ports(context, &controller, rule.as_deref()),
        verb => Some(change(context, &controller, verb)?),
    };
    match done {
        Some(done) if context.format == Format::Table => term::out(&done),
        _ => list(context, &controller)?,
    }
    Ok(())
}

fn host_ports(context: &Context, controller: &Client, rule: Option<&str>) -> Result<()> {
    let rule = match rule.map(|rule| endpoints::HostPortRule { restricted: rule == "restricted" }) {
        Some(rule) => controller.call(&endpoints::HOST_PORT_RULE_SET, &[], &rule)?,
        None => controller.call(&endpoints::HOST_PORT_RULE, &[], &())?,
    };
    if context.format == Format::Json {
        return term::json(&rule);
    }
    term::out(match rule.restricted {
        true => "restricted: a new host port needs the role that a TCP route on it needs",
        false => "open: the role app-deploy can publish any port from 1024 on the hosts",
    });
    Ok(())
}

/// Returns the line to print.
fn change(context: &Context, controller: &Client, verb: Verb) -> Result<String> {
    let normal = |text: String| text.parse::<Destination>().map_or(text, |destination| destination.to_string());
    let named_app =
        |only: Option<AppName>| only.map(Ok).or(context.app_if_named().map(|name| name.parse())).transpose();
    let port_app = |only: Option<AppName>| only.map_or_else(|| context.app(controller).map(|app| app.name), Ok);
    Ok(match verb {
        Verb::List | Verb::Encryption(_) | Verb::HostPorts { .. } => String::new(),
        Verb::Deny { .. } if context.app_if_named().is_some() => {
            let error = Fault::Validation.error("a destination is denied to all apps, and cannot be denied to one");
            bail!(error.hint(
                "leave out --app and SLIPWAY_APP; `slipway network allow DESTINATION --for APP` makes exceptions"
            ))
        }
        Verb::Deny { destination } => {
            let destination = normal(destination);
            edit_cluster(controller, |policy| add(policy, List::Deny, &destination))?;
            format!("Denied {destination} to all jobs; open connections stay open")
        }
        Verb::Allow { destination, only } => allow(controller, &destination.to_string(), named_app(only)?.as_ref())?,
        Verb::Remove { destination, only } => {
            let destination = normal(destination);
            match named_app(only)? {
                Some(app) => edit_app(controller, &app, |network| remove(&mut network.allow, &destination))?,
                None => drop(edit_cluster(controller, |policy| {
                    remove(&mut policy.allow, &destination).or_else(|_| remove(&mut policy.deny, &destination))
                })?),
            }
            format!("Removed {destination}")
        }
        Verb::Open { port, only } => {
            let app = port_app(only)?;
            edit_app(controller, &app, |network| {
                network.host_ports.push(port.to_string());
                Ok(())
            })?;
            format!("Opened {port} of the hosts to {app}, at any of their addresses except 127.0.0.1")
        }
        Verb::Close { port, only } => {
            let app = port_app(only)?;
            edit_app(controller, &app, |network| remove(&mut network.host_ports, &port.to_string()))?;
            format!("Closed {port} of the hosts to {app}")
        }
        Verb::Probe { target } => {
            edit_cluster(controller, |policy| {
                policy.probe = Some(target.clone()).filter(|target| target != "gateway");
                Ok(())
            })?;
            format!("Set the outbound probe's target to {target}")
        }
    })
}

fn allow(controller: &Client, destination: &str, app: Option<&AppName>) -> Result<String> {
    let policy = match app {
        None => edit_cluster(controller, |policy| add(policy, List::Allow, destination))?,
        Some(app) => {
            edit_app(controller, app, |network| {
                network.allow.push(destination.to_owned());
                Ok(())
            })?;
            controller.call(&endpoints::NETWORK, &[], &())?
        }
    };
    let unused = if policy.deny.is_empty() { "; nothing is denied yet" } else { "" };
    Ok(format!("Allowed {destination} for {}{unused}", app.map_or("all apps", AppName::as_str)))
}

#[derive(Clone, Copy)]
enum List {
    Deny,
    Allow,
}

/// An entry in both lists would be allowed, whichever was added last.
fn add(policy: &mut NetworkPolicy, list: List, entry: &str) -> Result<()> {
    let (list, other, state) = match list {
        List::Deny => (&mut policy.deny, &policy.allow, "allowed"),
        List::Allow => (&mut policy.allow, &policy.deny, "denied"),
    };
    if other.iter().any(|other| other == entry) {
        let hint = format!("`slipway network remove {entry}` removes that entry");
        bail!(Fault::Conflict.error(format!("{entry} is listed as {state}")).hint(hint));
    }
    list.push(entry.to_owned());
    Ok(())
}

fn remove(list: &mut Vec<String>, entry: &str) -> Result<()> {
    let Some(index) = list.iter().position(|listed| listed == entry) else {
        bail!(Fault::NotFound.error(format!("{entry} is not listed")).hint("`slipway network` lists the entries"));
    };
    list.remove(index);
    Ok(())
}

fn edit_cluster(controller: &Client, edit: impl Fn(&mut NetworkPolicy) -> Result<()>) -> Result<NetworkPolicy> {
    controller.edit(&endpoints::NETWORK, &endpoints::NETWORK_SET, &[], &[], |mut policy| {
        edit(&mut policy)?;
        Ok(policy)
    })
}

fn edit_app(controller: &Client, app: &AppName, edit: impl Fn(&mut AppNetwork) -> Result<()>) -> Result<()> {
    let id = [app.as_str()];
    controller.call(&endpoints::APP, &id, &()).map_err(|error| named(error, "app", app.as_str()))?;
    controller.edit(&endpoints::APP_NETWORK, &endpoints::APP_NETWORK_SET, &id, &[], |mut network| {
        edit(&mut network)?;
        anyhow::Ok(network)
    })?;
    Ok(())
}

fn list(context: &Context, controller: &Client) -> Result<()> {
    let policy = controller.call(&endpoints::NETWORK, &[], &())?;
    let apps = controller.call(&endpoints::APP_NETWORKS, &[], &())?;
    if context.format == Format::Json {
        let NetworkPolicy { deny, allow, probe } = policy;
        return term::json(&serde_json::json!({ "deny": deny, "allow": allow, "probe": probe, "apps": apps }));
    }
    let mut rows = Vec::new();
    let mut add = |rule: &str, entries: &[String], app: &str| {
        rows.extend(entries.iter().map(|entry| vec![rule.to_owned(), entry.clone(), app.to_owned()]));
    };
    add("deny", &policy.deny, "(all)");
    add("allow", &policy.allow, "(all)");
    for (app, network) in &apps {
        add("allow", &network.allow, app);
        add("host port", &network.host_ports, app);
    }
    add("probe", policy.probe.as_slice(), "-");
    if rows.is_empty() {
        term::note("no policy: jobs reach every network behind the hosts, and only the router's ports on them");
    } else {
        term::table(&["RULE", "DESTINATION", "APP"], &rows);
    }
    Ok(())
}
