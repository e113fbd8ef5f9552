//! Installs and updates the system apps, one planned step at a time.
//!
//! Runs at every start of the daemon until no step is left. Every step is idempotent, so an interruption at any point is harmless.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::host::{self as host_api, StackProgress};
use api::objects::{chosen_domain, stack_generation};
use api::receiver;
use containerd_lite::Agent;
use controller::SystemApp;
use os::signal::Shutdown;
use rpc::Client;
use store_client::StoreClient;
use types::app::{Port, ProcessSpec, ProcessVolume, Strategy};
use types::job::{CheckKind, HealthCheck, Resources};
use types::stack::{Distribution, LayerName};
use types::{AppName, Digest, Fault, ProcessType};

use crate::config::Config;
pub use crate::core::system_apps::{SYSTEM_APPS, all_roles};

mod dashboard;
mod plan;

use plan::{Observed, Step};

/// Whether every host runs this system app, so that routing and scheduling survive the loss of any host.
pub fn is_everywhere(config: &Config, name: &str) -> bool {
    config.port.is_some() && ["scheduler", "router", "blobs"].contains(&name)
}

/// The name of the bootstrap's warning in the host's status.
const CONDITION: &str = "bootstrap";

/// Delay before a failed step is retried.
const RETRY: Duration = Duration::from_secs(2);

/// Interval between checks for a stack update, after which the git receiver needs new layers.
const STACK_POLL: Duration = Duration::from_secs(10);

/// The path of the platform's binary inside a system job.
pub(crate) const JOB_BINARY: &str = "/usr/local/bin/slipway";

/// Whether this daemon may still change system apps because it has just started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    is_done: Arc<AtomicBool>,
}

impl Activity {
    pub(crate) fn is_busy(&self) -> bool {
        !self.is_done.load(Ordering::Acquire)
    }

    pub(crate) fn end(&self) {
        self.is_done.store(true, Ordering::Release);
    }
}

/// Brings every system app to its desired state, and again after each stack update.
pub(crate) fn run(config: &Config, agent: &Agent, activity: &Activity, shutdown: &Shutdown) {
    let store = StoreClient::new(&api::paths::store_socket(&config.run_dir));
    let mut observed = Observed::default();
    while !shutdown.asked() {
        let Some(step) = plan::next(&observed) else {
            let mut is_settled = dashboard::install(config, &store);
            log::info!("bootstrap complete");
            activity.end();
            let is_updated = || stack_generation(&store).is_ok_and(|now| now != observed.generation);
            let limit = |needed| growing_memory_bytes(needed, host_memory_bytes());
            let is_outgrown = || needed_bytes(&store).is_ok_and(|now| limit(now) > limit(observed.needed_bytes));
            while !shutdown.wait_for(os::clock::until_turn(STACK_POLL)) && !is_updated() && !is_outgrown() {
                is_settled = is_settled || dashboard::install(config, &store);
            }
            if is_outgrown() {
                observed.formations.retain(|name, _| !GROWING.contains(name));
            }
            observed.git_layers.clear();
            observed.formations.remove(receiver::SERVICE);
            continue;
        };
        let start = os::clock::now();
        match execute(config, &store, &step, &mut observed) {
            Ok(()) => {
                let millis = u64::try_from(os::clock::now().since(start).as_millis()).unwrap_or(u64::MAX);
                log::info!(step:% = step, millis; "bootstrap step done");
                agent.set_condition(CONDITION, None);
            }
            Err(error) => {
                log::warn!(step:% = step, error:% = format!("{error:#}"); "bootstrap step failed; trying again");
                agent.set_condition(CONDITION, Some(incomplete(&step, &error)));
                let _ = os::clock::wait_for(RETRY, || shutdown.asked().then_some(()));
            }
        }
    }
}

fn incomplete(step: &Step, error: &anyhow::Error) -> String {
    Fault::PlatformIncomplete.stamp(&format!("the platform is not complete: {step}: {error:#}"))
}

fn execute(config: &Config, store: &StoreClient, step: &Step, observed: &mut Observed) -> Result<()> {
    match step {
        Step::Install(name) => {
            let mut app = desired(config, name, &observed.git_layers)?;
            if GROWING.contains(name) {
                observed.needed_bytes = observed.needed_bytes.max(needed_bytes(store)?);
                let bytes = growing_memory_bytes(observed.needed_bytes, host_memory_bytes());
                app.processes.values_mut().for_each(|process| process.resources.memory_bytes = Some(bytes));
            }
            if *name == api::controller::SERVICE {
                controller::install_providers(store)?;
            }
            let formation = controller::install_system_app(store, &app)?;
            if *name == receiver::SERVICE {
                let domain = chosen_domain(store)?.unwrap_or_else(|| config.domain.clone());
                controller::install_receiver_route(store, &domain)?;
            }
            observed.formations.insert(name, formation);
        }
        Step::Place(name) => {
            let formation = observed.formations.get(name).context("the formation of an installed app")?;
            let specs =
                formation.processes.values().filter(|want| want.count > 0).map(|want| want.template.spec.clone());
            scheduler::place(store, &config.host, specs.collect())?;
            observed.placed = true;
        }
        Step::ApplySettings => {
            crate::tls::acme::apply_initial(config)?;
            observed.has_settings = true;
        }
        Step::MakeLayers => {
            // The identity of a restored cluster reaches the store before its file is removed.
            let restored = crate::identity::initial(config)?.map_or(0, |identity| identity.stack_generation);
            observed.generation = stack_generation(store)?.max(restored);
            observed.git_layers = git_layers(config, observed.generation)?;
        }
    }
    Ok(())
}

/// The layers of the git receiver. A host that has to build the base also builds the layer of static sites, beside that of git.
fn git_layers(config: &Config, generation: u64) -> Result<Vec<Digest>> {
    let (base, is_new) = make_layer(config, generation, LayerName::Run)?;
    if is_new {
        let config = config.clone();
        // After a failure, the first build that needs the layer tries again.
        os::thread::spawn("static-layer", move || make_layer(&config, generation, LayerName::Static))?;
    }
    Ok(vec![base, make_layer(config, generation, LayerName::Git)?.0])
}

/// The digest of a stack layer, and whether the host has built it just now.
fn make_layer(config: &Config, generation: u64, layer: LayerName) -> Result<(Digest, bool)> {
    let host = Client::socket(&api::paths::host_socket(&config.run_dir)).timeout(Some(Duration::from_secs(1_200)));
    let query = [("generation", &*generation.to_string()), ("distribution", Distribution::CURRENT.as_str())];
    let mut is_new = false;
    for progress in host.lines(&host_api::STACK, &[layer.as_str()], &query, &())? {
        match progress? {
            StackProgress::Step(step) => {
                log::info!(layer:% = layer, step:% = step; "building a stack layer");
                is_new = true;
            }
            StackProgress::Ready(layer) => return Ok((layer.digest, is_new)),
        }
    }
    anyhow::bail!("the host did not build the stack layer {layer}")
}

/// The desired state of a system app in this version.
fn desired(config: &Config, name: &'static str, git_layers: &[Digest]) -> Result<SystemApp> {
    let kind = ProcessType::parse(if ["controller", api::dashboard::APP].contains(&name) { "web" } else { "app" })?;
    let mut process = ProcessSpec {
        args: vec![JOB_BINARY.to_owned(), name.to_owned()],
        resources: Resources {
            memory_bytes: Some(memory_bytes(name, host_memory_bytes())),
            cpu_weight: Some(1_000),
            pids: Some(4_096),
            ..Resources::default()
        },
        omni: is_everywhere(config, name),
        ..ProcessSpec::default()
    };
    let mut env = BTreeMap::new();
    let mut layers = Vec::new();
    match name {
        "controller" => {
            env.insert("SLIPWAY_DOMAIN".to_owned(), config.domain.clone());
            env.extend(ports(config).into_iter().chain(https_port(config)));
            process.stopping.grace_ms = Some(controller::GRACE_MS);
        }
        "blobs" => {
            process.volumes.push(ProcessVolume { path: "/data".to_owned(), name: None, each_host: true });
            process.stopping.grace_ms = Some(BLOBS_GRACE_MS);
        }
        "router" => {
            env.insert("SLIPWAY_HTTP_PORT".to_owned(), config.http_port.to_string());
            env.extend(https_port(config));
            env.extend(in_front(config));
            process.host_network = true;
            process.linux_capabilities.push("CAP_NET_BIND_SERVICE".to_owned());
            process.ports.push(port(config.http_port));
            process.stopping.grace_ms = Some(ROUTER_GRACE_MS);
        }
        "gitd" => {
            env.extend(ports(config));
            env.insert("PATH".to_owned(), "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned());
            process.host_network = true;
            process.volumes.push(ProcessVolume { path: "/data".to_owned(), name: None, each_host: true });
            process.ports.push(port(config.ssh_port));
            // sshd needs these to switch users and to sandbox its own processes.
            for capability in
                ["SETUID", "SETGID", "SYS_CHROOT", "CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "NET_BIND_SERVICE"]
            {
                process.linux_capabilities.push(format!("CAP_{capability}"));
            }
            layers = git_layers.to_vec();
            process.stopping.drain_ms = Some(RECEIVER_GRACE_MS);
            process.stopping.grace_ms = Some(RECEIVER_GRACE_MS);
        }
        api::dashboard::APP => {
            process.ports.push(port(api::dashboard::PORT));
            process.resources.memory_bytes = process.resources.memory_bytes.min(Some(DASHBOARD_MEMORY_BYTES));
            process.stopping.drain_ms = Some(DASHBOARD_DRAIN_MS);
        }
        _ => {}
    }
    Ok(SystemApp {
        name: AppName::parse(name)?,
        critical: matches!(name, "controller" | "scheduler"),
        strategy: Strategy::OneByOne,
        layers,
        env,
        processes: BTreeMap::from([(kind.clone(), process)]),
        counts: BTreeMap::from([(kind, 1)]),
        description: format!("slipway {}", env!("CARGO_PKG_VERSION")),
    })
}

fn port(number: u16) -> Port {
    Port { port: number, proto: "tcp".to_owned(), host_port: None, check: Some(HealthCheck::new(CheckKind::Tcp)) }
}

/// The ports of the router and the git receiver, for roles that print URLs.
fn ports(config: &Config) -> [(String, String); 2] {
    let ports = [("SLIPWAY_HTTP_PORT", config.http_port), ("SLIPWAY_SSH_PORT", config.ssh_port)];
    ports.map(|(name, port)| (name.to_owned(), port.to_string()))
}

/// The HTTPS port is not declared by the router's process type, so a router that cannot bind it is still placed and healthy.
fn https_port(config: &Config) -> Option<(String, String)> {
    config.https_port.map(|port| ("SLIPWAY_HTTPS_PORT".to_owned(), port.to_string()))
}

/// The proxies and load balancers in front of the routers.
fn in_front(config: &Config) -> impl Iterator<Item = (String, String)> {
    let lists = [
        ("SLIPWAY_TRUSTED_PROXIES", &config.trusted_proxies),
        ("SLIPWAY_TRUSTED_HEADERS", &config.trusted_headers),
        ("SLIPWAY_PROXY_PROTOCOL_FROM", &config.proxy_protocol_from),
    ];
    lists.into_iter().filter(|(_, ranges)| !ranges.is_empty()).map(|(name, ranges)| (name.to_owned(), ranges.join(",")))
}

/// A role's memory limit, so that a leak ends the role and not the host. Placement reserves it; the required roles get at most a
/// quarter of the host's memory. It is rounded, so that a kernel upgrade causes no new release.
fn memory_bytes(name: &str, host_bytes: u64) -> u64 {
    const STEP: u64 = 16 << 20;
    let least = if host_bytes < types::host::SMALL_HOST_BYTES { 32 << 20 } else { 64 << 20 };
    let share = (host_bytes / 32 / STEP * STEP).clamp(least, 256 << 20);
    // Pushes run git inside the receiver.
    if name == "gitd" { share * 4 } else { share }
}

/// The system apps that keep something of every app in memory.
const GROWING: [&str; 2] = ["controller", "scheduler"];

/// The memory that each of those needs, with room to spare. It grows in steps, because each change restarts them.
fn needed_bytes(store: &StoreClient) -> Result<u64> {
    let apps = api::objects::APP_NAMES.count(store, &[])? as u64;
    Ok(((32 << 20) + apps * (128 << 10)).next_power_of_two())
}

/// Their limit: the usual one, or what they need, up to an eighth of the host.
fn growing_memory_bytes(needed_bytes: u64, host_bytes: u64) -> u64 {
    let most = memory_bytes("controller", host_bytes).max((host_bytes / 8) >> 25 << 25);
    memory_bytes("controller", host_bytes).max(if needed_bytes > 64 << 20 { needed_bytes.min(most) } else { 0 })
}

/// The host's total memory, or 4 GiB if the kernel does not report it.
fn host_memory_bytes() -> u64 {
    os::memory::total_bytes().unwrap_or(4 << 30)
}

/// The name of the job network's bridge.
pub fn bridge(config: &Config) -> String {
    format!("{}0", config.instance)
}

/// Time that a router has to stop. It exits by itself after its last request, and is killed only if it does not.
const ROUTER_GRACE_MS: u64 = 125_000;

/// The same for a blob store and its transfers.
const BLOBS_GRACE_MS: u64 = 605_000;

/// The same for a git receiver and its pushes, over SSH and through the routers.
const RECEIVER_GRACE_MS: u64 = 3_600_000;

/// The dashboard holds one page per request, and no state.
const DASHBOARD_MEMORY_BYTES: u64 = 128 << 20;

/// Its event streams never end, and browsers open them again by themselves.
const DASHBOARD_DRAIN_MS: u64 = 2_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_part_is_told_with_its_code() {
        let text = incomplete(&Step::Place("router"), &anyhow::anyhow!("no").context("ask the store"));
        assert!(text.contains("ask the store: no"), "{text}");
        assert_eq!(Fault::stamped(&text), Some(Fault::PlatformIncomplete));
    }

    #[test]
    fn controller_grows_with_its_need_within_a_share_of_the_host() {
        let megabytes = |needed: u64, host: u64| growing_memory_bytes(needed << 20, host << 20) >> 20;
        assert_eq!([megabytes(64, 1_000), megabytes(64, 1_950), megabytes(64, 16_000)], [32, 64, 256]);
        assert_eq!([megabytes(128, 1_950), megabytes(512, 1_950), megabytes(512, 16_000)], [128, 224, 512]);
    }

    #[test]
    fn system_apps_hold_a_quarter_of_the_host_at_most() {
        let sum = |host| SYSTEM_APPS.iter().map(|name| memory_bytes(name, host)).sum::<u64>();
        for gigabytes in [1_u64, 2, 4, 8, 64] {
            assert!(sum(gigabytes << 30) <= gigabytes << 28, "{gigabytes} GiB");
        }
        assert_eq!(memory_bytes("router", 8 << 30), 256 << 20);
        assert_eq!(memory_bytes("gitd", 64 << 30), 1 << 30);
        // Some megabytes more or less for the kernel make no difference.
        assert_eq!(memory_bytes("gitd", (4 << 30) - (100 << 20)), memory_bytes("gitd", (4 << 30) - (120 << 20)));
    }
}
