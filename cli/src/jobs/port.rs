//! `port`: a process type's ports, health checks and published host ports.

use std::cell::Cell;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, Job};
use clap::{Args, Subcommand};
use stdx::IntoTree as _;
use types::app::App;
use types::app::Port;
use types::job::{CheckKind, HealthCheck};
use types::{ApiError, Fault, ProcessType};

use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::failure::invalid;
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
        #[command(flatten)]
        flags: PortFlags,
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

#[derive(Debug, Default, PartialEq, Args)]
pub(super) struct PortFlags {
    /// The port's health check: tcp, http:/PATH, or exec:COMMAND to run inside the job; default removes it
    #[arg(long, value_name = "CHECK")]
    check: Option<String>,
    /// Time that a new job has to pass that check for the first time: 5m. Default: 60s
    #[arg(long, value_name = "TIME", value_parser = types::units::millis)]
    start_timeout: Option<u64>,
    /// Publish the port on this host port (1024 or above) of each host that runs such a job
    #[arg(long, value_name = "PORT")]
    host_port: Option<u16>,
    /// Make it the first port, which receives requests; other ports stay
    #[arg(long, requires = "port")]
    primary: bool,
}

/// A port to add or change.
pub(super) struct PortChange<'a> {
    number: u16,
    flags: &'a PortFlags,
    check: Option<HealthCheck>,
    /// The port on which the running jobs were found to take requests, if none is set.
    detected: Option<u16>,
    /// The port that still receives the requests after this one was added.
    first: Cell<Option<u16>>,
}

impl<'a> PortChange<'a> {
    pub(super) fn new(number: u16, flags: &'a PortFlags) -> Result<PortChange<'a>> {
        let check = match flags.check.as_deref() {
            Some("default") => Some(HealthCheck::unconfigured()),
            text => text.map(|text| read(text).map(HealthCheck::new)).transpose()?,
        };
        Ok(PortChange { number, flags, check, detected: None, first: Cell::new(None) })
    }

    /// Keep the port that the running jobs of `kind` were found to use as the first one.
    pub(super) fn beside_detected(mut self, controller: &rpc::Client, app: &App, kind: &ProcessType) -> Result<Self> {
        if !self.flags.primary {
            let jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &())?;
            let mut serving = jobs.iter().filter(|job| job.process_type == *kind && job.state == "up");
            self.detected = serving.find_map(|job| job.chosen_port).filter(|port| *port != self.number);
        }
        Ok(self)
    }

    /// Settings that are not given stay unchanged.
    pub(super) fn apply(&self, ports: &mut Vec<Port>) {
        if let Some(port) = self.detected
            && ports.is_empty()
        {
            ports.push(Port { port, proto: "tcp".to_owned(), host_port: None, check: None });
        }
        let known = ports.iter().position(|one| one.port == self.number);
        let at = known.unwrap_or_else(|| {
            ports.push(Port { port: self.number, proto: "tcp".to_owned(), host_port: None, check: None });
            ports.len() - 1
        });
        let port = &mut ports[at];
        let timeout = self.flags.start_timeout.or(port.check.as_ref().map(|check| check.start_timeout_ms));
        port.check = self.check.clone().or(port.check.take());
        port.host_port = self.flags.host_port.or(port.host_port);
        if let Some(millis) = timeout {
            port.check.get_or_insert_with(HealthCheck::unconfigured).start_timeout_ms = millis;
        }
        if self.flags.primary {
            ports.sort_by_key(|one| one.port != self.number);
        }
        self.first.set(Some(ports[0].port).filter(|first| known.is_none() && *first != self.number));
    }

    /// Say so if a port was added that gets no requests, or that only an older rule allows.
    pub(super) fn explain(&self, controller: &rpc::Client, app: &App, kind: &ProcessType) {
        if self.flags.host_port.is_some()
            && controller.call(&endpoints::HOST_PORT_RULE, &[], &()).is_ok_and(|rule| !rule.restricted)
        {
            term::note(
                "warning: every deployer can publish host ports here; `slipway network host-ports restricted` ends that",
            );
        }
        if self.flags.check.as_deref().is_some_and(|check| check != "default") && kind.as_str().ends_with("web") {
            term::note(
                "a release that breaks the home page is no longer refused if it passes this check; --check default undoes that",
            );
        }
        if let Some(first) = self.first.get() {
            let command = format!("slipway process set {kind} --port {} --primary --app {}", self.number, app.name);
            term::note(&format!(
                "{kind} still receives requests on its first port, {first}; to change that: `{command}`"
            ));
        }
    }
}

/// The port that flags without `--port` mean: the only one that a process type has, or that its jobs were found to listen on.
pub(super) fn only_port(context: &Context, controller: &rpc::Client, app: &App, kind: &ProcessType) -> Result<u16> {
    let release = context.coming(controller, app)?;
    let process = release.as_ref().and_then(|release| release.processes.get(kind));
    let mut ports = process.iter().flat_map(|process| &process.ports).map(|port| port.port).into_set();
    if ports.is_empty() {
        let jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &())?;
        ports.extend(jobs.iter().filter(|job| job.process_type == *kind).filter_map(|job| job.chosen_port));
    }
    let error = match Vec::from_iter(ports).as_slice() {
        [port] => return Ok(*port),
        [] => invalid(format!("{kind} has no port yet")).hint("name it with --port; a buildpack's web has 8080"),
        several => {
            let list = Vec::from_iter(several.iter().map(u16::to_string)).join(", ");
            invalid(format!("{kind} has the ports {list}")).hint("choose one with --port")
        }
    };
    Err(error.into())
}

pub(super) fn remove(ports: &mut Vec<Port>, number: u16) -> Result<(), ApiError> {
    let missing = || ApiError::not_found("port", &number.to_string()).hint("`slipway process list ports` lists them");
    ports.remove(ports.iter().position(|one| one.port == number).ok_or_else(missing)?);
    Ok(())
}

pub(super) fn show(context: &Context, controller: &rpc::Client, app: &App) -> Result<()> {
    let jobs = controller.call_query(&endpoints::JOBS, &[app.id.as_str()], &[("ended", "no")], &())?;
    list(context, &context.configured(controller, app)?, &jobs)
}

pub(crate) fn port(context: &Context, args: Ports) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => show(context, &controller, &app),
        Verb::Set { kind, port, flags, options } => {
            let change = PortChange::new(port, &flags)?.beside_detected(&controller, &app, &kind)?;
            release::change(context, &controller, &app, &options, &format!("port set {kind} {port}"), |new| {
                release::process(new, &kind).map(|process| change.apply(&mut process.ports))
            })?;
            change.explain(&controller, &app, &kind);
            Ok(())
        }
        Verb::Remove { kind, port, options } => {
            release::change(context, &controller, &app, &options, &format!("port remove {kind} {port}"), |new| {
                remove(&mut release::process(new, &kind)?.ports, port)
            })
        }
    }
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
