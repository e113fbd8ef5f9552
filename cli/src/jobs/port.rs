//! `port`: a process type's ports, health checks and published host ports.

use anyhow::{Result, bail};
use api::controller::{self as endpoints, Job};
use clap::{Args, Subcommand};
use stdx::IntoTree as _;
use types::app::Port;
use types::job::{CheckKind, HealthCheck};
use types::{ApiError, Fault, ProcessType};

use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Ports {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the ports of all process types
    List,
    /// Add or change a port of a process type. The first port is its service's, and jobs get it in PORT
    Set {
        /// The process type
        #[arg(value_name = "TYPE")]
        kind: ProcessType,
        /// The port
        port: u16,
        /// Health check: tcp, http:/PATH, or exec:COMMAND to run inside the job; default removes it
        #[arg(long, value_name = "CHECK")]
        check: Option<String>,
        /// Time that a new job has to pass its check for the first time: 5m. Default: 60s
        #[arg(long, value_name = "TIME", value_parser = types::units::millis)]
        start_timeout: Option<u64>,
        /// Publish the port on this host port (1024 or above) of each host that runs such a job
        #[arg(long, value_name = "PORT")]
        host_port: Option<u16>,
        /// Make it the first port, which receives requests; other ports stay
        #[arg(long)]
        primary: bool,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Remove a port from a process type
    Remove {
        /// The process type
        #[arg(value_name = "TYPE")]
        kind: ProcessType,
        /// The port
        port: u16,
        #[command(flatten)]
        options: DeployOptions,
    },
}

pub(crate) fn port(context: &Context, args: Ports) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let mut timeout = None;
    let mut is_primary = false;
    let first = std::cell::Cell::new(None);
    let (kind, number, options, wanted) = match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &())?;
            return list(context, &context.configured(&controller, &app)?, &jobs);
        }
        Verb::Set { kind, port, check, start_timeout, host_port, primary, options } => {
            timeout = start_timeout;
            is_primary = primary;
            let check = match check.as_deref() {
                Some("default") => Some(HealthCheck::unconfigured()),
                text => text.map(|text| read(text).map(HealthCheck::new)).transpose()?,
            };
            (kind, port, options, Some((check, host_port)))
        }
        Verb::Remove { kind, port, options } => (kind, port, options, None),
    };
    let what = if wanted.is_some() { "set" } else { "remove" };
    release::change(context, &controller, &app, &options, &format!("port {what} {kind} {number}"), |new| {
        let ports = &mut release::process(new, &kind)?.ports;
        let at = ports.iter().position(|one| one.port == number);
        let timeout = timeout.or_else(|| Some(ports[at?].check.as_ref()?.start_timeout_ms));
        match (at, &wanted) {
            // Settings that are not given stay unchanged.
            (Some(at), Some((check, host_port))) => {
                ports[at].check = check.clone().or(ports[at].check.take());
                ports[at].host_port = host_port.or(ports[at].host_port);
            }
            (None, Some((check, host_port))) => {
                let (check, host_port) = (check.clone(), *host_port);
                ports.push(Port { port: number, proto: "tcp".to_owned(), host_port, check });
            }
            (Some(at), None) => drop(ports.remove(at)),
            (None, None) => {
                return Err(ApiError::not_found("port", &number.to_string()).hint("`slipway port` lists them"));
            }
        }
        if let Some((port, millis)) = ports.iter_mut().find(|one| one.port == number).zip(timeout) {
            port.check.get_or_insert_with(HealthCheck::unconfigured).start_timeout_ms = millis;
        }
        if is_primary {
            ports.sort_by_key(|one| one.port != number);
        }
        first.set(ports.first().map(|one| one.port).filter(|_| at.is_none()));
        Ok(())
    })?;
    if let Some(first) = first.get().filter(|first| *first != number) {
        let command = format!("slipway port set {kind} {number} --primary --app {}", app.name);
        term::note(&format!("{kind} still receives requests on its first port, {first}; to change that: `{command}`"));
    }
    Ok(())
}

/// Read a check as people type it.
pub(crate) fn read(text: &str) -> Result<CheckKind> {
    Ok(match text.split_once(':') {
        None if text == "tcp" => CheckKind::Tcp,
        Some(("http", path)) => CheckKind::Http { path: path.to_owned() },
        // As a shell reads it, so that it can be quoted.
        Some(("exec", command)) if !command.trim().is_empty() => {
            CheckKind::Exec { args: ["/bin/sh", "-c", command].map(str::to_owned).into() }
        }
        _ => bail!(
            Fault::Validation.error(format!("{text:?} is not a health check; use tcp, http:/PATH or exec:COMMAND"))
        ),
    })
}

fn written(check: &HealthCheck) -> String {
    match &check.kind {
        _ if !check.is_configured() => "default".to_owned(),
        CheckKind::Tcp => "tcp".to_owned(),
        CheckKind::Http { path } => format!("http:{path}"),
        CheckKind::Exec { args } => match args.as_slice() {
            [shell, flag, command] if shell == "/bin/sh" && flag == "-c" => format!("exec:{command}"),
            args => format!("exec:{}", args.join(" ")),
        },
    }
}

/// The port of a process type that sets none.
fn unset_port(kind: &ProcessType, jobs: &[Job]) -> String {
    let serving = jobs.iter().filter(|job| job.process_type == *kind && job.state == "up");
    let ports = serving.filter_map(|job| job.chosen_port).into_set();
    if !ports.is_empty() {
        format!("{} (detected)", Vec::from_iter(ports.iter().map(u16::to_string)).join(", "))
    } else if kind.as_str() == "web" || kind.as_str().ends_with("-web") {
        "default".to_owned()
    } else {
        "-".to_owned()
    }
}

fn list(context: &Context, release: &types::app::Release, jobs: &[Job]) -> Result<()> {
    if context.format == Format::Json {
        let all: std::collections::BTreeMap<_, _> =
            release.processes.iter().map(|(kind, process)| (kind, &process.ports)).into_map();
        return term::json(&all);
    }
    let none = || "-".to_owned();
    let rows: Vec<Vec<String>> = release
        .processes
        .iter()
        .flat_map(|(kind, process)| {
            let unset =
                process.ports.is_empty().then(|| vec![kind.to_string(), unset_port(kind, jobs), none(), none()]);
            let own = process.ports.iter().map(|port| {
                let check = port.check.as_ref().map_or_else(none, written);
                vec![
                    kind.to_string(),
                    port.port.to_string(),
                    check,
                    port.host_port.map_or_else(none, |p| p.to_string()),
                ]
            });
            unset.into_iter().chain(own).collect::<Vec<_>>()
        })
        .collect();
    term::table(&["TYPE", "PORT", "CHECK", "HOST PORT"], &rows);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_read_and_written_alike() {
        for text in ["tcp", "http:/up?deep=1", "exec:pg_isready -q"] {
            assert_eq!(written(&HealthCheck::new(read(text).unwrap())), text);
        }
        for bad in ["udp", "exec:", "http", "/up"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
