//! The role: the API, the deployer, the event stream and the garbage collection of one process.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use os::signal::Shutdown;
use rpc_server::serve::ListenError;
use store_client::StoreClient;
use types::{ApiError, JobId};

use crate::endpoints::{access, table};
use crate::limits::LAST_ANSWERS;
use crate::loops::periodic::Loops;
use crate::loops::{deployer, leader, migration, sleep};
use crate::records::change::Writer;
use crate::records::events::EventBus;
use crate::records::flynn::Listener;
use crate::records::state::Controller;
use crate::records::{deployments, secrets};

/// The controller's configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of the platform's sockets: the store's, the host's and the controller's.
    pub run_dir: PathBuf,
    /// The controller's own job ID.
    pub job: JobId,
    /// The domain under which apps get their default routes.
    pub domain: String,
    /// The routers' HTTP port, reported to clients for app URLs.
    pub http_port: u16,
    /// Their port for HTTPS.
    pub https_port: Option<u16>,
    /// The port for pushes by SSH.
    pub ssh_port: u16,
    /// The interval between garbage collections: [`crate::GARBAGE_EVERY`].
    pub garbage_every: std::time::Duration,
}

/// A fatal error of the role.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The domain is invalid.
    #[error("use the domain {domain:?}")]
    Domain {
        /// The configured domain.
        domain: String,
        /// The validation error.
        source: controller_core::validate::Invalid,
    },
    /// Listening on a socket failed.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Reading the deployments from the store failed.
    #[error("list the deployments")]
    Store(#[source] ApiError),
    /// A thread could not be created.
    #[error("start a thread")]
    Thread(#[source] std::io::Error),
}

/// Serve until shutdown is requested.
///
/// # Errors
/// See [`RunError`].
pub fn run(options: Options, shutdown: &Shutdown) -> Result<(), RunError> {
    run_with_loops(options, &Loops::default(), shutdown)
}

/// As [`run`], for a test that makes passes of the periodic loops through `loops`.
///
/// # Errors
/// See [`RunError`].
pub fn run_with_loops(options: Options, loops: &Loops, shutdown: &Shutdown) -> Result<(), RunError> {
    let domain = controller_core::validate::domain(&options.domain)
        .map_err(|source| RunError::Domain { domain: options.domain.clone(), source })?;
    let store = StoreClient::new(&api::paths::store_socket(&options.run_dir));
    let socket = |service| api::paths::service_socket(&options.run_dir, service, &options.job);
    let (inside, outside) = (socket(api::controller::SERVICE), socket(api::controller::OUTSIDE));
    let controller = Arc::new(Controller {
        writer: Arc::new(Writer::new(store.clone())),
        event_bus: Arc::new(EventBus::default()),
        view: Arc::default(),
        ring: secrets::client(&options.run_dir),
        store,
        run_dir: options.run_dir,
        first_domain: domain,
        http_port: options.http_port,
        https_port: options.https_port,
        ssh_port: options.ssh_port,
        garbage_every: options.garbage_every,
        used: Mutex::default(),
        refused_at: Mutex::default(),
        reads: Mutex::default(),
        sign_ins: Mutex::default(),
        oidc_provider: Mutex::default(),
        oidc_requests: 0.into(),
        job: options.job,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        shutdown: shutdown.clone(),
    });
    let follower = Arc::clone(&controller);
    os::thread::spawn("events", move || {
        secrets::announce(&follower);
        follower.event_bus.follow(&follower.store, &follower.shutdown);
    })
    .map_err(RunError::Thread)?;
    let viewer = Arc::clone(&controller);
    // Calls that are answered after the shutdown list jobs too.
    let finished = Shutdown::new();
    let until = finished.clone();
    os::thread::spawn("view", move || viewer.view.follow(&viewer.store, &until)).map_err(RunError::Thread)?;
    let sleeper = sleep::start(&controller).map_err(RunError::Thread)?;
    if let Err(error) = migration::announce(&controller) {
        log::warn!(error:% = error; "failed to announce the store format");
    }
    deployments::mend_lists(&controller.store).map_err(RunError::Store)?;
    let service = |listener| table::service(Arc::clone(&controller), listener).replaceable();
    let listening = service(Listener::Inside)
        .guarded(access::inside)
        .assessed(crate::endpoints::harms::assess)
        .on_error(access::record_refusal)
        .listen(&inside, shutdown)?;
    let to_all = service(Listener::Outside)
        .guarded(access::outside)
        .assessed(crate::endpoints::harms::assess)
        .on_error(access::record_refusal)
        .listen(&outside, shutdown)?;
    log::info!(socket:% = inside.display(), domain:% = controller.first_domain; "controller serves");
    let ended = deployer::start(&controller).map(|deployer| {
        leader::run(&controller, loops, |leading| {
            deployer(leading.clone());
            sleeper(leading.clone());
        });
    });
    // Without a deployer the rest is of no use: the role ends and is started again.
    shutdown.ask();
    // Finish the requests in progress, and give attached terminals time to end.
    listening.finish_within(LAST_ANSWERS);
    to_all.finish_within(LAST_ANSWERS);
    finished.ask();
    ended.map_err(RunError::Thread)
}
