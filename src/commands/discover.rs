//! `discover`: query and register services, in this cluster or in an external registry.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use api::discovery::{Instance, InstanceState, ServiceRecord};
use clap::{Args, Subcommand};
use cli::support::failure::invalid;
use cli::support::output_file;
use cli::support::term::{self, Format};
use cli::{Context, Exit};
use discovery::backend::{self, Backend, BackendError};
use discovery::core::registry::{Entry, Event, Registry};
use discovery::render::{self, Kept};
use os::signal::Shutdown;
use stdx::IntoTree as _;
use types::{Fault, JobId, ServiceName};

use crate::host_config::HostConfig as _;

#[derive(Debug, Args)]
pub(crate) struct Discover {
    /// External registry: etcd+http://HOST:PORT,... or zookeeper://HOST:PORT,.../PATH or mdns: [default: this cluster]
    #[arg(long, value_name = "ADDRESS", global = true)]
    r#in: Option<String>,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the instances of a service
    Show {
        /// Service name, e.g. blog-web
        service: ServiceName,
        /// Show only instances with this metadata
        #[arg(long = "where", value_name = "NAME=VALUE")]
        wanted: Vec<String>,
    },
    /// Print all instances, then each change
    Watch {
        /// Service names [default: all]
        services: Vec<ServiceName>,
    },
    /// Register an external instance for as long as this command runs
    Register {
        /// Service name
        service: ServiceName,
        /// Instance id
        id: JobId,
        /// Address of the instance, as IP:PORT
        address: SocketAddr,
        /// Metadata to attach
        #[arg(long, value_name = "NAME=VALUE")]
        meta: Vec<String>,
    },
    /// Show or set a service's leader, which by default is its oldest instance
    Leader {
        /// Service name
        service: ServiceName,
        /// Id of the new leader; `-` restores the default
        id: Option<String>,
    },
    /// Show or set a service's JSON data
    Data {
        /// Service name
        service: ServiceName,
        /// New data
        #[arg(value_name = "JSON")]
        value: Option<String>,
        /// Set the data only if it still has this index
        #[arg(long, value_name = "N", requires = "value")]
        index: Option<u64>,
    },
    /// Render services into a file, such as an HAProxy or nginx configuration, and keep it up to date
    Render {
        /// Template file; docs/discovery.md describes the syntax
        template: PathBuf,
        /// Output file; a symlink is followed
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Shell command that validates a new file; {} is its path
        #[arg(long, value_name = "COMMAND")]
        check: Option<String>,
        /// Shell command to run after the file has changed
        #[arg(long, value_name = "COMMAND")]
        reload: Option<String>,
        /// Service that the template uses; required with mdns:
        #[arg(long, value_name = "NAME")]
        service: Vec<ServiceName>,
        /// Write the file once and exit
        #[arg(long)]
        once: bool,
    },
}

pub(crate) fn discover(context: &Context, args: Discover) -> Result<ExitCode> {
    let socket = match &args.r#in {
        Some(_) => PathBuf::new(),
        None => api::paths::store_socket(&context.host_config()?.run_dir),
    };
    let backend = backend::open(args.r#in.as_deref(), socket)?;
    let backend = backend.as_ref();
    match args.verb {
        None => list(context, backend),
        Some(Verb::Show { service, wanted }) => return show(context, backend, &service, &pairs(&wanted)?),
        Some(Verb::Watch { services }) => watch(context, backend, &services),
        Some(Verb::Register { service, id, address, meta }) => {
            let (address, meta) = (address.to_string(), pairs(&meta)?);
            register(backend, &Instance { meta, ..Instance::up(service, id, address) })
        }
        Some(Verb::Leader { service, id }) => leader(backend, &service, id),
        Some(Verb::Data { service, value, index }) => data(context, backend, &service, value, index),
        Some(Verb::Render { template, out, check, reload, service, once }) => {
            keep(backend, &render::Options { template, out: regular_file(&out)?, check, reload }, &service, once)
        }
    }?;
    Ok(Exit::Success.into())
}

/// The file behind `--out`. It is compared and replaced on every change, which a FIFO or a device does not allow.
fn regular_file(out: &Path) -> Result<PathBuf> {
    let error = || invalid(format!("--out {} is not a regular file", out.display())).into();
    output_file::regular_target(out)?.ok_or_else(error)
}

fn pairs(texts: &[String]) -> Result<BTreeMap<String, String>> {
    let pair = |text: &String| {
        let (name, value) = cli::support::context::pair(text)?;
        Ok((name.to_owned(), value.to_owned()))
    };
    texts.iter().map(pair).collect()
}

/// The current state of the services.
fn now(backend: &dyn Backend, services: &[ServiceName]) -> Result<Registry> {
    let enough = Shutdown::new();
    let mut registry = Registry::new();
    let mut events = backend.watch(services, &enough)?;
    registry.apply(events.next().context("the registry sent no list of services")?);
    enough.ask();
    lead(backend, &mut registry)?;
    Ok(registry)
}

/// Loads the leaders that were set explicitly.
fn lead(backend: &dyn Backend, registry: &mut Registry) -> Result<(), BackendError> {
    for service in registry.services().cloned().collect::<Vec<_>>() {
        match backend.service(&service) {
            Ok((record, _)) => registry.choose(service, record.leader),
            Err(BackendError::Unsupported { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn list(context: &Context, backend: &dyn Backend) -> Result<()> {
    let registry = now(backend, &[])?;
    let leader = |service: &ServiceName| registry.leader(service).map(|entry| entry.instance.job.to_string());
    if context.format == Format::Json {
        let all: Vec<&Instance> =
            registry.services().flat_map(|service| registry.instances(service)).map(|entry| &entry.instance).collect();
        return term::json(&all);
    }
    if registry.services().next().is_none() {
        term::note("there are no services");
    }
    let row = |service: &ServiceName| {
        let (all, up) = (registry.instances(service).count(), registry.up(service).count());
        let leader = leader(service).unwrap_or_else(|| "-".to_owned());
        vec![service.to_string(), up.to_string(), (all - up).to_string(), leader]
    };
    term::table(&["SERVICE", "UP", "DRAINING", "LEADER"], &registry.services().map(row).collect::<Vec<_>>());
    Ok(())
}

fn show(
    context: &Context,
    backend: &dyn Backend,
    service: &ServiceName,
    wanted: &BTreeMap<String, String>,
) -> Result<ExitCode> {
    let registry = now(backend, std::slice::from_ref(service))?;
    let fits = |entry: &&Entry| wanted.iter().all(|(name, value)| entry.instance.meta.get(name) == Some(value));
    let found: Vec<&Instance> = registry.instances(service).filter(fits).map(|entry| &entry.instance).collect();
    if context.format == Format::Json {
        term::json(&found)?;
    } else {
        let leader = registry.leader(service).map(|entry| &entry.instance.job);
        let row = |instance: &&Instance| {
            let state = match (instance.state, Some(&instance.job) == leader) {
                (InstanceState::Draining, _) => "draining",
                (InstanceState::Up, true) => "up, leads",
                (InstanceState::Up, false) => "up",
            };
            let meta: Vec<String> = instance.meta.iter().map(|(name, value)| format!("{name}={value}")).collect();
            vec![instance.job.to_string(), instance.address.clone(), state.to_owned(), meta.join(" ")]
        };
        term::table(&["INSTANCE", "ADDRESS", "STATE", "META"], &found.iter().map(row).collect::<Vec<_>>());
    }
    Ok(if found.is_empty() { Exit::NotFound } else { Exit::Success }.into())
}

fn watch(context: &Context, backend: &dyn Backend, services: &[ServiceName]) -> Result<()> {
    let shutdown = Shutdown::new();
    shutdown.on_signals()?;
    let print = |word: &str, instance: &Instance| {
        if context.format == Format::Json {
            let line = serde_json::json!({ "event": word, "instance": instance });
            term::out_verbatim(&line.to_string());
        } else {
            let state = if instance.state == InstanceState::Draining { "draining" } else { word };
            term::out(&format!("{} {} {} {state}", instance.service, instance.job, instance.address));
        }
    };
    let mut known: BTreeMap<(ServiceName, JobId), Instance> = BTreeMap::new();
    for event in backend.watch(services, &shutdown)? {
        match event {
            Event::Reset(entries) => {
                let all: BTreeMap<_, _> = entries
                    .into_iter()
                    .map(|entry| ((entry.instance.service.clone(), entry.instance.job.clone()), entry.instance))
                    .into_map();
                known
                    .iter()
                    .filter(|(key, _)| !all.contains_key(*key))
                    .for_each(|(_, instance)| print("gone", instance));
                all.iter().filter(|(key, one)| known.get(*key) != Some(*one)).for_each(|(_, one)| print("up", one));
                known = all;
            }
            Event::Put(entry) => {
                print("up", &entry.instance);
                known.insert((entry.instance.service.clone(), entry.instance.job.clone()), entry.instance);
            }
            Event::Gone { service, job } => {
                if let Some(instance) = known.remove(&(service, job)) {
                    print("gone", &instance);
                }
            }
        }
    }
    Ok(())
}

fn register(backend: &dyn Backend, instance: &Instance) -> Result<()> {
    let shutdown = Shutdown::new();
    shutdown.on_signals()?;
    let registered = backend.register(instance)?;
    term::note(&format!("{} of {} is registered until this command exits", instance.job, instance.service));
    shutdown.wait();
    drop(registered);
    Ok(())
}

fn leader(backend: &dyn Backend, service: &ServiceName, id: Option<String>) -> Result<()> {
    if let Some(id) = id {
        let leader = if id == "-" { None } else { Some(id.parse()?) };
        let (record, index) = backend.service(service)?;
        let _ = backend.set_service(service, &ServiceRecord { leader, ..record }, index)?;
    }
    match now(backend, std::slice::from_ref(service))?.leader(service) {
        Some(entry) => term::out(&format!("{} {}", entry.instance.job, entry.instance.address)),
        None => bail!(
            Fault::Unavailable.error(format!("{service} has no leader: no instance is up, or the chosen one is gone"))
        ),
    }
    Ok(())
}

fn data(
    context: &Context,
    backend: &dyn Backend,
    service: &ServiceName,
    json: Option<String>,
    index: Option<u64>,
) -> Result<()> {
    let (mut record, mut at) = backend.service(service)?;
    if let Some(json) = json {
        record.data =
            serde_json::from_str(&json).map_err(|error| invalid(format!("{json} is not valid JSON: {error}")))?;
        at = backend.set_service(service, &record, index.unwrap_or(at))?;
    }
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "data": record.data, "index": at }));
    }
    term::out_verbatim(&record.data.to_string());
    term::note(&format!("index {at}"));
    Ok(())
}

fn keep(backend: &dyn Backend, options: &render::Options, services: &[ServiceName], once: bool) -> Result<()> {
    let out = options.out.display();
    if once {
        match render::write(options, &now(backend, services)?)? {
            Kept::Written => render::reload(options)?,
            Kept::Same => term::note(&format!("{out} is up to date")),
        }
        return Ok(());
    }
    let shutdown = Shutdown::new();
    shutdown.on_signals()?;
    let lead = |registry: &mut Registry| {
        if let Err(error) = lead(backend, registry) {
            log::warn!(error:% = os::text::chain(&error); "cannot read the leaders; keeping the previous ones");
        }
    };
    render::keep(options, backend.watch(services, &shutdown)?, &shutdown, lead, |done| match done {
        Ok(_) => term::note(&format!("{out} written")),
        Err(error) => term::note(&format!("{out} was not changed: {}", os::text::chain(&error))),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendered_file_is_the_target_of_a_symlink_and_never_a_fifo() {
        let dir = testkit::TempDir::new("render");
        let path = |name: &str| dir.path().join(name);
        std::os::unix::fs::symlink("real", path("link")).unwrap();
        assert_eq!(regular_file(&path("link")).unwrap(), path("real"));
        nix::unistd::mkfifo(&path("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(regular_file(&path("fifo")).unwrap_err().to_string().contains("not a regular file"));
    }
}
