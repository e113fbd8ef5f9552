//! The state shared by all endpoints, and object lookups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use api::controller::CURRENT;
use api::objects::{DEPLOYMENTS, FORMATIONS, RELEASES};
use os::signal::Shutdown;
use rpc::Client;
use stdx::Instant;
use store_client::table::Row;
use store_client::{StoreClient, Term};
use types::app::{App, Artifact, Deployment, Formation, Release};
use types::{ApiError, JobId, KeyId};

use crate::records::change::Writer;
use crate::records::events::EventBus;
use crate::records::jobs::view::View;
use crate::records::lookup;

/// The controller of one process, or of one of its terms as the leader.
#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) store: StoreClient,
    /// The keyring of this host.
    pub(crate) ring: Client,
    pub(crate) writer: Arc<Writer>,
    pub(crate) event_bus: Arc<EventBus>,
    pub(crate) view: Arc<View>,
    pub(crate) run_dir: PathBuf,
    /// The domain that the host was made with.
    pub(crate) first_domain: String,
    pub(crate) http_port: u16,
    pub(crate) https_port: Option<u16>,
    pub(crate) ssh_port: u16,
    pub(crate) garbage_every: std::time::Duration,
    pub(crate) job: JobId,
    pub(crate) version: String,
    pub(crate) shutdown: Shutdown,
    /// When it was last noted that a key or token is in use.
    pub(crate) used: Mutex<BTreeMap<KeyId, Instant>>,
    /// The recent reads of secrets that are in the audit log, with their times.
    pub(crate) reads: Mutex<BTreeMap<String, Instant>>,
    /// When a refusal was last kept.
    pub(crate) refused_at: Mutex<Option<Instant>>,
    /// The sign-ins and links by minute and user.
    pub(crate) sign_ins: Mutex<std::collections::BTreeMap<(u64, String), u32>>,
    /// The id of the OpenID settings, and the provider's discovery document with the time at which it was fetched.
    pub(crate) oidc_provider: Mutex<Option<(String, Instant, serde_json::Value)>>,
    /// The requests to the OpenID provider that are in progress.
    pub(crate) oidc_requests: std::sync::atomic::AtomicUsize,
}

impl Controller {
    /// The controller for the leader's work: the term fences all of its writes, and the term's end is its shutdown.
    pub(crate) fn for_term(&self, term: &Term) -> Controller {
        Controller {
            store: term.store().clone(),
            ring: self.ring.clone(),
            writer: Arc::new(self.writer.through(term.store().clone())),
            event_bus: Arc::clone(&self.event_bus),
            view: Arc::clone(&self.view),
            run_dir: self.run_dir.clone(),
            first_domain: self.first_domain.clone(),
            job: self.job.clone(),
            version: self.version.clone(),
            shutdown: term.end().clone(),
            used: Mutex::default(),
            refused_at: Mutex::default(),
            reads: Mutex::default(),
            sign_ins: Mutex::default(),
            oidc_provider: Mutex::default(),
            oidc_requests: 0.into(),
            ..*self
        }
    }

    /// The app of that name or id. A name wins over an id that looks like it.
    pub(crate) fn app(&self, name_or_id: &str) -> Result<Row<App>, ApiError> {
        lookup::find_app(&self.store, name_or_id)
    }

    pub(crate) fn release(&self, id: &str) -> Result<Row<Release>, ApiError> {
        lookup::find_release(&self.store, id)
    }

    /// A release of an app, by id or as `v3`.
    pub(crate) fn release_of(&self, app: &App, text: &str) -> Result<Row<Release>, ApiError> {
        let row = match (lookup::version(text), &app.release) {
            // Whichever it is when a change is made, so that nobody changes what was replaced a moment ago.
            (None, Some(current)) if text == CURRENT => RELEASES.get(&self.store, &[current.as_str()])?,
            (Some(version), _) => lookup::by_version(&self.store, app, version)?,
            (None, _) => RELEASES.get(&self.store, &[text])?,
        };
        row.filter(|row| row.value.app_id == app.id).ok_or_else(|| ApiError::not_found("release", text))
    }

    /// The artifacts of a release, in its order.
    pub(crate) fn artifacts(&self, release: &Release) -> Result<Vec<Artifact>, ApiError> {
        lookup::artifacts_of(&self.store, release)
    }

    pub(crate) fn formation(&self, app: &App, release: &Release) -> Result<Option<Row<Formation>>, ApiError> {
        Ok(FORMATIONS.get(&self.store, &[app.id.as_str(), release.id.as_str()])?)
    }

    pub(crate) fn deployment(&self, id: &str) -> Result<Row<Deployment>, ApiError> {
        DEPLOYMENTS.get(&self.store, &[id])?.ok_or_else(|| ApiError::not_found("deployment", id))
    }
}
