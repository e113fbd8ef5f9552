//! The clients and settings that all builds share, and the app and user of one request.

use std::io::{Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;

use api::blobs::BlobClient;
use api::controller::{self as endpoints, Content, NewLayers};
use rpc::Client;
use types::app::{App, Release};
use types::stack::BuildLimits;
use types::{ApiError, AppId, HostId};

use crate::cache_save::CacheSaves;
use crate::cancel::Cancel;
use crate::error::failed;
use crate::limits::CONTROLLER_TIMEOUT;
use crate::lock::{BuildLock, BuildLocks};
use crate::output::Output;
use crate::running::RunningBuilds;
use crate::spool;

/// The pipeline's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory with the platform's sockets.
    pub run_dir: PathBuf,
    /// An existing directory for temporary files.
    pub spool_dir: PathBuf,
    /// The routers' HTTP port, for the URL that is printed after a deployment.
    pub http_port: u16,
    /// The resource limits of one build.
    pub limits: BuildLimits,
}

/// The state that all builds share. A cluster has one, because the build locks are in memory. Clones share it.
#[derive(Clone)]
pub struct Builder {
    /// The controller, with the platform's permissions.
    pub controller: Client,
    /// The blob store.
    pub blobs: BlobClient,
    /// The builds in progress.
    pub running: Arc<RunningBuilds>,
    pub(crate) host: Client,
    pub(crate) options: Options,
    pub(crate) locks: BuildLocks,
    pub(crate) cache_saves: CacheSaves,
}

impl Builder {
    /// Creates the clients, without connecting.
    #[must_use]
    pub fn new(options: Options) -> Builder {
        Builder {
            // Every request is idempotent: the pipeline chooses the ID of each object that it creates.
            controller: Client::service(&options.run_dir, endpoints::SERVICE).patience(CONTROLLER_TIMEOUT).repeating(),
            blobs: BlobClient::service(&options.run_dir),
            host: Client::socket(&api::paths::host_socket(&options.run_dir)),
            options,
            locks: BuildLocks::default(),
            cache_saves: CacheSaves::default(),
            running: Arc::default(),
        }
    }

    /// See [`Context::store`].
    pub(crate) fn store(&self, app: &AppId, file: &mut (impl Read + Seek)) -> Result<Content, ApiError> {
        let content = spool::measure(file).map_err(failed("read a blob"))?;
        let new = NewLayers { layers: vec![content.digest.clone()], app: app.to_string(), size: content.bytes };
        self.controller.call(&endpoints::IMAGE_LAYERS, &[], &new)?;
        self.blobs.put(&content.digest, file)?;
        Ok(content)
    }

    /// A client for any host of the cluster.
    pub(crate) fn host_client(&self, host: &HostId) -> Client {
        Client::socket(&api::paths::host_socket_of(&self.options.run_dir, host))
    }
}

/// One authenticated client's request for one app. The caller checks that the user may deploy it.
pub struct Context<'a> {
    /// The shared state.
    pub builder: &'a Builder,
    /// The app.
    pub app: App,
    /// The name of the user's key or token.
    pub user: String,
    /// The controller, with the user's permissions.
    pub user_controller: Client,
    /// Detects that the client has disconnected.
    pub cancel: Cancel,
}

impl<'a> Context<'a> {
    /// Takes the app's build lock. Waits for a cancelled build to release it.
    ///
    /// # Errors
    /// If another build holds it, or the client disconnects.
    pub fn lock(&self, output: &Output<'_>) -> Result<BuildLock<'a>, ApiError> {
        self.builder.locks.acquire(&self.app.id, &self.cancel, output)
    }

    /// The app's current release.
    ///
    /// # Errors
    /// If the controller is unreachable.
    pub fn release(&self) -> Result<Option<Release>, ApiError> {
        match self.builder.controller.call(&endpoints::APP_RELEASE, &[self.app.id.as_str()], &()) {
            Ok(release) => Ok(Some(release)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Stores a blob, which counts against the app's quota. It is removed unless a record refers to it within a day.
    ///
    /// # Errors
    /// If the quota is exceeded, or the blob store fails.
    pub fn store(&self, file: &mut (impl Read + Seek)) -> Result<Content, ApiError> {
        self.builder.store(&self.app.id, file)
    }
}
