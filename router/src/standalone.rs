//! Standalone mode: the router reads its routes and services from a file instead of the platform's store.

mod handover;
mod plan;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use os::signal::Shutdown;
use rpc::Endpoint;
use rpc::tls::{Written, written};
use rpc_server::Service;
use types::{ApiError, Code, ServiceName};

use self::plan::Plan;
use crate::{Change, Engine, EngineError, listener, serve};

/// Polling interval of the configuration file.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reloads the file immediately and returns any error.
const RELOAD: Endpoint<(), ()> = Endpoint::post("/reload");
/// Give a service these servers, until the file is read again.
const SERVICE_SET: Endpoint<Vec<SocketAddr>, ()> = Endpoint::put("/services/:service");

/// An error of the standalone router.
#[derive(Debug, thiserror::Error)]
pub enum StandaloneError {
    /// A file cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The OS error.
        source: std::io::Error,
    },
    /// The configuration file is malformed.
    #[error("read {}", path.display())]
    Form {
        /// Path of the file.
        path: PathBuf,
        /// The parse error, with its position.
        source: serde_json::Error,
    },
    /// A field has an invalid value.
    #[error("{field}: {why}")]
    Invalid {
        /// Name of the field.
        field: String,
        /// The reason.
        why: String,
    },
    /// The running router did not hand over its listeners.
    #[error("take over from the router at the admin socket")]
    Handover(#[source] std::io::Error),
    /// A certificate cannot be used.
    #[error("use the certificate {}", path.display())]
    Certificate {
        /// Path of the certificate.
        path: PathBuf,
        /// The TLS error.
        source: rpc::tls::TlsError,
    },
    /// The data plane did not start.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The API did not start.
    #[error(transparent)]
    Api(#[from] rpc_server::serve::ListenError),
}

/// The configuration last applied to the engine.
struct Loaded {
    file: PathBuf,
    plan: Plan,
    revision: u64,
    /// Files referenced by the last readable configuration, even if it was not applied.
    named: Vec<PathBuf>,
    /// Modification stamps of the referenced files and the configuration file, taken before the last read.
    seen: Vec<Option<Written>>,
}

impl Loaded {
    fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    fn stamps(&self) -> Vec<Option<Written>> {
        self.named.iter().map(|name| written(&self.directory().join(name))).chain([written(&self.file)]).collect()
    }

    /// All fallible steps come first, so that an error leaves the configuration unchanged.
    fn reload(&mut self, engine: &Engine) -> Result<(), StandaloneError> {
        self.seen = self.stamps();
        let plan = Plan::read(&self.file)?;
        self.named = plan.files().cloned().collect();
        let own = self.seen.pop();
        self.seen = self.stamps().into_iter().take(self.named.len()).chain(own).collect();
        let (routes, certificates) = (plan.routes()?, plan.certificates(self.directory())?);
        let listen = plan.options()?.listen;
        let timeouts = plan.timeouts()?;
        // At the start a port that is taken is waited for. A change must not give up one that works for it.
        let had: BTreeSet<u16> = engine.routes().iter().map(|route| route.port).chain([0]).collect();
        for route in routes.iter().filter(|route| engine.is_open() && !had.contains(&route.port)) {
            let addr = listener::route_addr(listen.first(), route.port);
            listener::bound(addr).map_err(|source| EngineError::Listen { addr, source })?;
        }
        engine.listen(&listen)?;
        if plan.fixed() != self.plan.fixed() {
            log::warn!(
                "only listen, certificates, routes, services and timeouts are reloaded; start a new router to apply the rest"
            );
        }
        engine.certify(certificates);
        engine.set_timeouts(timeouts);
        log::info!(listen:? = engine.addrs(), routes = routes.len(), services = plan.services.len(); "configuration loaded");
        // New servers, then the routes, and only then the old servers go: no request finds a route without one.
        self.revision += 1;
        engine.apply(plan.instances().map(|instance| Change::Instance(instance, self.revision)).collect());
        engine.list_routes(routes);
        engine.list_instances(plan.instances().map(|instance| (instance, self.revision)).collect(), self.revision);
        engine.want(plan.services.keys().cloned().collect());
        self.plan = plan;
        Ok(())
    }

    fn set(&mut self, engine: &Engine, name: &str, mut addresses: Vec<SocketAddr>) -> Option<()> {
        let service = ServiceName::parse(name).ok()?;
        let servers = self.plan.services.get_mut(&service)?;
        std::mem::swap(servers, &mut addresses);
        self.revision += 1;
        let there = plan::instances((&service, servers)).map(|instance| Change::Instance(instance, self.revision));
        let gone = addresses
            .iter()
            .filter(|old| !servers.contains(old))
            .map(|old| Change::InstanceGone(service.clone(), old.to_string()));
        engine.apply(there.chain(gone).chain([Change::Seen(self.revision)]).collect());
        Some(())
    }
}

fn held(loaded: &Mutex<Loaded>) -> MutexGuard<'_, Loaded> {
    loaded.lock().unwrap_or_else(PoisonError::into_inner)
}

fn admin(engine: &Arc<Engine>, loaded: &Arc<Mutex<Loaded>>) -> Service<Engine> {
    let (reloaded, changed) = (Arc::clone(loaded), Arc::clone(loaded));
    serve::service(engine)
        .on(&RELOAD, move |engine, _, ()| {
            held(&reloaded).reload(engine).map_err(|error| ApiError::new(Code::Validation, os::text::chain(&error)))
        })
        .on(&SERVICE_SET, move |engine, call, addresses| {
            held(&changed)
                .set(engine, call.param(0), addresses)
                .ok_or_else(|| ApiError::not_found("service", call.param(0)))
        })
}

/// Runs the router from `file`, reloading it on every change, until shutdown or until another router takes over.
///
/// # Errors
/// See [`StandaloneError`]. An invalid change is only logged, and the last valid configuration stays in use.
pub fn run_standalone(file: &Path, drain_wait: Duration, shutdown: &Shutdown) -> Result<(), StandaloneError> {
    let mut loaded =
        Loaded { file: file.to_path_buf(), plan: Plan::read(file)?, revision: 0, named: Vec::new(), seen: Vec::new() };
    let (options, socket) =
        (loaded.plan.options()?, loaded.plan.admin.as_ref().map(|name| loaded.directory().join(name)));
    let (predecessor, inherited) =
        socket.as_deref().map_or(Ok(None), handover::ask).map_err(StandaloneError::Handover)?.unzip();
    let engine = Arc::new(Engine::succeed(&options, inherited.unwrap_or_default())?);
    let started = loaded.reload(&engine);
    let loaded = Arc::new(Mutex::new(loaded));
    let listen = |socket: PathBuf| handover::offer(admin(&engine, &loaded), shutdown.clone()).listen(&socket, shutdown);
    let listening =
        started.and_then(|()| Ok(socket.map(listen).transpose()?)).inspect_err(|_| engine.finish(Duration::ZERO))?;
    engine.open();
    log::info!(workers = engine.workers(), took_over = predecessor.is_some(); "router started");
    predecessor.into_iter().for_each(handover::Predecessor::dismiss);
    while !shutdown.wait_for(POLL_INTERVAL) {
        engine.mend();
        let mut loaded = held(&loaded);
        if loaded.stamps() != loaded.seen
            && let Err(error) = loaded.reload(&engine)
        {
            log::error!(error:% = os::text::chain(&error); "configuration invalid; keeping the previous one");
        }
    }
    log::info!("router draining in-flight requests");
    engine.finish(drain_wait);
    listening.into_iter().for_each(rpc_server::serve::Listening::finish);
    Ok(())
}
