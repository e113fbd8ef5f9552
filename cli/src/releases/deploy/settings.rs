//! The flags of `deploy` that configure the app. They are spelled as in `docker run`.

use std::path::PathBuf;

use anyhow::Result;
use appspec::next_release::{ProcessSettings, Settings, leave_out_managed};
use clap::Args;
use compose::shell_split::{self, Split};
use stdx::IntoTree as _;
use types::app::{Map, Port};
use types::job::CheckKind;
use types::process::{Overrides, normal_path};
use types::{ApiError, ProcessType, VolumeName, units};

use crate::apps::env;
use crate::jobs::process::CommandFlags;
use crate::jobs::{limit, port, scale};
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

/// The lowest port of a host that an app can have.
const HOST_PORT_MIN: u16 = 1024;

#[derive(Debug, Args)]
#[command(next_help_heading = "Settings, which later deployments keep")]
pub(super) struct SettingsFlags {
    /// Port that the app listens on; the first one receives requests. HOST:PORT also publishes it on the hosts
    #[arg(short, long = "port", alias = "publish", value_name = "[HOST:]PORT", value_parser = parse_port)]
    ports: Vec<Port>,
    /// Set a config variable; without a value, take it from this shell
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Set the config variables of a .env or JSON file
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Mount a volume, which is created if needed
    #[arg(short, long = "volume", value_name = "[NAME:]PATH", value_parser = parse_volume)]
    volumes: Vec<(String, Option<String>)>,
    /// Create and mount a volume for every directory that the image declares as one
    #[arg(long)]
    persist: bool,
    /// Memory limit: 512M
    #[arg(short, long, value_name = "SIZE", value_parser = units::bytes)]
    memory: Option<u64>,
    /// CPU limit in cores: 1.5
    #[arg(long, value_name = "CORES", value_parser = units::millicores)]
    cpus: Option<u32>,
    /// Set a limit or a shutdown setting, as `slipway process set` does: disk=4G, grace=30s
    #[arg(long = "limit", value_name = "NAME=VALUE")]
    limits: Vec<String>,
    /// Health check: tcp, http:/PATH, or exec:COMMAND to run inside the job
    #[arg(long, value_name = "CHECK", value_parser = port::read)]
    check: Option<CheckKind>,
    /// Time that a new job has to pass its check for the first time: 5m
    #[arg(long, value_name = "TIME", value_parser = units::millis)]
    start_timeout: Option<u64>,
    #[command(flatten)]
    command: CommandFlags,
    /// Process type that the other settings apply to; it is added if needed. Default: web, or the only one
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<ProcessType>,
    /// Run as the process type `worker` instead of `web`, without a port
    #[arg(long, conflicts_with = "kind")]
    worker: bool,
    /// Add a process type with one job, or change its arguments: 'worker=bin/jobs --verbose'
    #[arg(long = "process", value_name = "TYPE=ARGS", value_parser = parse_process)]
    processes: Vec<(ProcessType, Vec<String>)>,
    /// Number of jobs of a process type: web=3
    #[arg(long = "scale", value_name = "TYPE=COUNT", value_parser = scale::parse_count)]
    counts: Vec<(ProcessType, u32)>,
}

impl SettingsFlags {
    /// The settings of the process types, and the config variables.
    pub(super) fn read(&self, context: &Context) -> Result<(Settings, Map)> {
        self.read_with(|variables| leave_out_resources(context, variables))
    }

    /// The same, with a filter for the variables of files.
    fn read_with(&self, filter: impl FnOnce(&mut Map) -> Result<()>) -> Result<(Settings, Map)> {
        let mut main = ProcessSettings {
            ports: self.ports.clone(),
            check: self.check.clone(),
            start_timeout_ms: self.start_timeout,
            volumes: distinct("--volume", &self.volumes)?,
            ..self.command.settings()
        };
        distinct("--port", &Vec::from_iter(self.ports.iter().map(|port| (port.port, ()))))?;
        for pair in &self.limits {
            if pair.ends_with("=default") {
                let error = invalid(format!("--limit cannot reset a limit: {pair}"));
                return Err(error.hint(format!("run `slipway process set TYPE {pair}`")).into());
            }
            limit::apply_any(&mut main.resources, &mut main.stopping, pair)?;
        }
        main.resources.memory_bytes = self.memory.or(main.resources.memory_bytes);
        main.resources.cpu_milli = self.cpus.or(main.resources.cpu_milli);
        let mut variables = Map::new();
        for file in &self.env_file {
            variables.extend(env::read_file(file)?);
        }
        if !variables.is_empty() {
            filter(&mut variables)?;
        }
        variables.extend(self::variables("--env", &self.env)?);
        if let Some(port) = variables.remove("PORT") {
            use_as_port(&mut main.ports, &port)?;
        }
        let other = |(kind, command)| {
            (
                kind,
                ProcessSettings {
                    overrides: Overrides { entrypoint: None, command: Some(command) },
                    ..ProcessSettings::default()
                },
            )
        };
        let settings = Settings {
            main_type: if self.worker { Some(ProcessType::parse("worker")?) } else { self.kind.clone() },
            main,
            replaces_web: self.worker,
            others: distinct("--process", &self.processes)?.into_iter().map(other).into_map(),
            counts: distinct("--scale", &self.counts)?,
            persists_volumes: self.persist,
        };
        Ok((settings, variables))
    }
}

/// Remove the variables of an `--env-file` that one of the app's resources sets.
fn leave_out_resources(context: &Context, variables: &mut Map) -> Result<()> {
    let Some(app) = context.app_if_named() else { return Ok(()) };
    let resources = match context.controller()?.call(&api::controller::RESOURCES, &[&app], &()) {
        // `deploy` creates the app.
        Err(error) if error.is_not_found() => return Ok(()),
        resources => resources?,
    };
    let port = variables.remove_entry("PORT");
    for note in leave_out_managed(variables, &resources) {
        term::note(&format!("not imported: {note}; --env NAME=VALUE replaces such a variable"));
    }
    variables.extend(port);
    Ok(())
}

/// The values of a repeated flag by their keys, of which none may occur twice.
fn distinct<K: Clone + Ord + std::fmt::Display, V: Clone>(
    flag: &str,
    pairs: &[(K, V)],
) -> Result<std::collections::BTreeMap<K, V>, ApiError> {
    let mut all = std::collections::BTreeMap::new();
    for (key, value) in pairs {
        if all.insert(key.clone(), value.clone()).is_some() {
            return Err(invalid(format!("{flag} names {key} twice")).hint("give it once"));
        }
    }
    Ok(all)
}

/// The variables of `NAME=VALUE` pairs. A bare name gets the value that it has in this process.
pub(super) fn variables(flag: &str, typed: &[String]) -> Result<Map> {
    let pairs = Vec::from_iter(typed.iter().filter_map(|pair| pair.split_once('=')));
    let mut variables = env::values(&pairs)?;
    for name in typed.iter().filter(|pair| !pair.contains('=')) {
        let missing = |_| invalid(format!("{flag} {name} has no value, and this shell does not export {name}"));
        variables.insert(name.clone(), std::env::var(name).map_err(missing)?);
    }
    Ok(variables)
}

/// The platform sets `PORT` to the first port, so the variable is another way to name that port.
fn use_as_port(ports: &mut Vec<Port>, value: &str) -> Result<(), ApiError> {
    let port = number(value).map_err(|why| invalid(format!("PORT: {why}")))?;
    match ports.first() {
        None => ports.push(Port { port, proto: "tcp".to_owned(), host_port: None, check: None }),
        Some(first) if first.port == port => {}
        Some(first) => {
            let error = invalid(format!("PORT is {port}, and the first --port is {}", first.port));
            return Err(error.hint("leave PORT out: jobs get the first port in it"));
        }
    }
    Ok(())
}

fn number(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("{text:?} is not a port from 1 to 65535"))
}

fn parse_port(text: &str) -> Result<Port, String> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    if protocol != "tcp" {
        return Err("only TCP ports are supported".to_owned());
    }
    let (host_port, port) = match Vec::from_iter(ports.split(':')).as_slice() {
        [port] => (None, number(port)?),
        [host, port] => (Some(number(host)?), number(port)?),
        _ => return Err("a host port is open on all addresses of a host, so leave the address out".to_owned()),
    };
    if host_port.is_some_and(|host| host < HOST_PORT_MIN) {
        return Err(format!(
            "host ports start at {HOST_PORT_MIN}; with --port {port} alone, the app gets the requests for its URL"
        ));
    }
    Ok(Port { port, proto: protocol.to_owned(), host_port, check: None })
}

/// A mount path with its volume's name.
fn parse_volume(text: &str) -> Result<(String, Option<String>), String> {
    let (name, path) = match Vec::from_iter(text.split(':')).as_slice() {
        [path] => (None, *path),
        [name, path] | [name, path, "rw"] => (Some(*name), *path),
        [_, _, "ro"] => return Err("volumes cannot be mounted read-only".to_owned()),
        _ => return Err("use NAME:PATH, such as data:/var/lib/data".to_owned()),
    };
    if name.is_some_and(|name| name.starts_with(['.', '~']) || name.contains(['/', '\\'])) {
        return Err(format!(
            "a directory of this machine cannot be mounted; use a volume, as in data:{path}, and fill it with `slipway cp`"
        ));
    }
    name.map(VolumeName::parse).transpose().map_err(|error| error.to_string())?;
    if !path.starts_with('/') || normal_path(path) == "/" {
        return Err(format!("{path:?} is not an absolute path below /"));
    }
    Ok((normal_path(path), name.map(str::to_owned)))
}

fn parse_process(text: &str) -> Result<(ProcessType, Vec<String>), String> {
    let (kind, line) = text.split_once('=').ok_or("use TYPE=ARGS, such as 'worker=bin/jobs --verbose'")?;
    let Split { words, operator } = shell_split::split(line)?;
    if words.is_empty() {
        return Err(format!("the arguments are missing; --type {kind} runs the image's own command"));
    }
    if let Some(operator) = operator {
        return Err(format!("no shell reads the arguments, so {operator} has no effect; write {kind}=sh -c '...'"));
    }
    Ok((ProcessType::parse(kind).map_err(|error| error.to_string())?, words))
}

#[cfg(test)]
mod tests;
