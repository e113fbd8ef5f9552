//! The controller's objects in the store.

use std::collections::BTreeSet;

pub use host_api::objects::{LATEST, NETWORK, SETTINGS, Setting, VOLUME_MOVES};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};
use store_client::{StoreClient, StoreError};
use types::access::Token;
use types::app::{App, Artifact, Deployment, Event, Formation, SshKey};
use types::provider::{Provider, Resource};
use types::route::Route;
use types::sink::Sink;
use types::{AppId, DeploymentId, KeyId, ReleaseId};

use crate::controller::backups::{ClusterBackup, ClusterRestore};
use crate::controller::bodies::{AuditEntry, NewScale, ScaleRequest};
use crate::controller::builds::{Build, Repository};
use crate::controller::resource_operations::OperationRecord;
use crate::controller::sinks::SinkState;
use crate::indexes;
use crate::keyring::Confidential;
pub use crate::releases::RELEASES;

/// Apps, by id.
pub const APPS: Table<App> =
    Table::new("objects/apps/").indexed(&[indexes::PREVIEWS, indexes::PROJECT_APPS, indexes::PROTECTED_APPS]);
/// App ids, by name. The transaction that creates an app requires its row to be absent.
pub const APP_NAMES: Table<AppId> = Table::new("objects/app-names/");
/// Artifacts, by id.
pub const ARTIFACTS: Table<Artifact> = Table::new("objects/artifacts/").indexed(&[
    indexes::ARTIFACTS_BY_LAYER,
    indexes::ARTIFACTS_BY_APP,
    indexes::IMAGES,
]);
/// The time at which a build or a job last used an image, by artifact id, in Unix milliseconds.
pub const IMAGE_USES: Table<u64> = Table::new("objects/image-uses/");
/// The settings of registries, by app id or `cluster`. The row of a deleted app stays until its purge.
pub const REGISTRIES: Table<crate::controller::images::RegistryRecord> = Table::new("objects/registries/");
/// Release ids, by app id and zero-padded version number.
pub const APP_RELEASES: Table<ReleaseId> = Table::new("objects/app-releases/");
/// Formations, by app id and release id.
pub const FORMATIONS: Table<Formation> = Table::new("objects/formations/");
/// Deployments, by id.
pub const DEPLOYMENTS: Table<Deployment> = Table::new("objects/deployments/");
/// An index of deployments, by app id and deployment id.
pub const APP_DEPLOYMENTS: Table<()> = Table::new("objects/app-deployments/");
/// The deployment in progress, by app id. The transaction that starts one requires the row to be absent.
pub const ACTIVE_DEPLOYMENTS: Table<DeploymentId> = Table::new("objects/active-deployments/");
/// The last deployment of each app, by app id, for as long as crashes roll it back.
pub const WATCHED_DEPLOYMENTS: Table<types::rollout::Watch> = Table::new("objects/watched-deployments/");
/// Queued deployments, by app id and sequence number.
pub const QUEUED_DEPLOYMENTS: Table<DeploymentId> = Table::new("objects/queued-deployments/");
/// Scale requests that wait for an app's deployments to finish, by app id.
pub const QUEUED_SCALES: Table<QueuedScale> = Table::new("objects/queued-scales/");
/// Routes, by id. Routers follow this table.
pub const ROUTES: Table<Route> = Table::new("routes/").indexed(&[indexes::ROUTES_BY_APP, indexes::ROUTES_BY_ZONE]);
/// Route ids, by percent-encoded `DOMAIN/PATH` or `tcp:PORT`.
pub const ROUTE_NAMES: Table<types::RouteId> = Table::new("objects/route-names/");
/// The owner of each service name: the first app to claim it, until that app is deleted.
pub const SERVICES: Table<AppId> = Table::new("objects/services/").indexed(&[indexes::SERVICES_BY_APP]);
/// Apps that are being deleted, by id. Deletion takes several transactions, and releases the name last.
pub const DELETING: Table<App> = Table::new("objects/deleting/");
/// Deleted apps, resources and volumes that can be undeleted, by id. A host with a nearly full disk marks rows as evicted.
pub const TRASH: Table<types::trash::TrashRecord> = Table::new("objects/trash/").indexed(&[indexes::TRASH_BY_OBJECT]);
/// The rows that are set aside for a deleted app, by its id and a key whose order is the order of the undelete.
pub const TRASH_PARTS: Table<crate::controller::trash::TrashPart> = Table::new("objects/trash-parts/");
/// SSH keys, by id.
pub const SSH_KEYS: Table<SshKey> = Table::new("objects/ssh-keys/").indexed(&[indexes::KEYS_BY_HOLDER]);
/// The private SSH key of git receivers, sealed for [`receiver::SERVICE`](crate::receiver::SERVICE): one row, [`LATEST`].
pub const HOST_KEYS: Table<Confidential> = Table::new("objects/host-keys/");

/// Git repositories, by app id.
pub const REPOSITORIES: Table<Repository> = Table::new("objects/repositories/");

/// The GitHub App: one row, [`LATEST`].
pub const GITHUB_APP: Table<crate::controller::github::GithubAppRecord> = Table::new("objects/github-app/");

/// Connections to git repositories, by app id. The row of a deleted app stays until its purge.
pub const CONNECTIONS: Table<crate::controller::connections::ConnectionRecord> = Table::new("objects/connections/");
/// The progress of connections, by app id.
pub const CONNECTION_STATES: Table<crate::controller::connections::ConnectionState> =
    Table::new("objects/connection-states/");
/// Builds, by app id and build id.
pub const BUILDS: Table<Build> = Table::new("objects/builds/");

/// Tokens, by id.
pub const TOKENS: Table<TokenRecord> = Table::new("objects/tokens/").indexed(&[indexes::TOKENS_BY_HOLDER]);
/// Token ids, by name. The name of a token that a user created follows the user's id and a colon.
pub const TOKEN_NAMES: Table<KeyId> = Table::new("objects/token-names/");
/// When keys and tokens were last used, by id, in Unix milliseconds.
pub const USED: Table<u64> = Table::new("objects/used/");
/// The requests that wait for a person's confirmation, or have it, by id.
pub const CONFIRMATIONS: Table<crate::controller::protection::Confirmation> = Table::new("objects/confirmations/");

/// The audit log, by zero-padded sequence number.
pub const AUDIT: Table<AuditEntry> = Table::new("objects/audit/");
/// Events, by the controller's event number with leading zeros.
pub const EVENTS: Table<Event> = Table::new("objects/events/").indexed(&[indexes::LARGE_EVENTS]);
/// Scale requests in progress, by app id and release id.
pub const SCALES: Table<ScaleRequest> = Table::new("objects/scales/");
/// Resource providers, by id.
pub const PROVIDERS: SmallTable<Provider> = SmallTable::new("objects/providers/");
/// Resources, by id.
pub const RESOURCES: Table<Resource> = Table::new("objects/resources/").indexed(&[indexes::RESOURCES_BY_APP]);
/// Imports of apps, by ID.
pub const IMPORTS: Table<crate::controller::imports::ImportRecord> = Table::new("objects/imports/");
/// The latest run of each Compose project, by the project's name.
pub const COMPOSE_RUNS: Table<crate::controller::runs::ComposeRun> = Table::new("objects/compose-runs/");
/// Projects, by name.
pub const PROJECTS: Table<types::project::Project> = Table::new("objects/projects/");
/// The revisions of projects, by the project's name and zero-padded number.
pub const REVISIONS: Table<types::project::Revision> = Table::new("objects/project-revisions/");
/// The resolved file of each revision, by the same keys and the number of the part. It is sealed for [`REVISION_FILES_OWNER`].
pub const REVISION_FILES: Table<crate::controller::runs::InputPart> = Table::new("objects/project-files/");
/// The owner of those parts for the keyring.
pub const REVISION_FILES_OWNER: &str = "project-files";
/// The operation of the restore that began last: one row, [`LATEST`].
pub const RESTORE_RUNS: Table<crate::controller::runs::RestoreRun> = Table::new("objects/restore-runs/");
/// The inputs of open operations, by id, number of the item and number of the part.
pub const INPUTS: Table<crate::controller::runs::InputPart> = Table::new("objects/operation-inputs/");
/// Operations on resources, by app and ID.
pub const RESOURCE_OPERATIONS: Table<OperationRecord> = Table::new("objects/resource-operations/");
/// The restore in place that a datastore has not finished, by the datastore's id.
pub const DATASTORE_RESTORES: Table<crate::controller::datastores::DatastoreRestore> =
    Table::new("objects/datastore-restores/");
/// Additional network access of apps, by app id. Hosts follow this table.
pub const APP_NETWORKS: Table<types::network::AppNetwork> = Table::new("objects/app-networks/");
/// Log sinks, by id. Hosts watch this table.
pub const SINKS: Table<Sink> = Table::new("objects/sinks/").indexed(&[indexes::SINKS_BY_APP]);
/// The error of each of the controller's loops whose last pass failed, by the loop's work in words.
pub const LOOP_FAILURES: SmallTable<String> = SmallTable::new("objects/loop-failures/");
/// Delivery status, by sink and host. A row exists only after a delivery error.
pub const SINK_STATES: Table<SinkState> = Table::new("objects/sink-states/");
/// Slugs that no artifact needs any more, by digest, with the time in milliseconds since 1970 when that began.
pub const GARBAGE: Table<u64> = Table::new("objects/garbage/");
/// The stack layers that hosts have built for API callers, by digest. Any caller may use them in an artifact.
pub const STACK_LAYERS: Table<()> = Table::new("objects/stack-layers/");
/// The apps whose quota a layer counts against, by digest and an id of the apps or of one upload. The rows are deleted
/// with the blob.
pub const PUSHED: Table<PushedLayer> = Table::new("objects/pushed/").indexed(&[indexes::UPLOADS_BY_APP]);
/// The backup that began last: one row, [`LATEST`].
pub const BACKUPS: Table<ClusterBackup> = Table::new("objects/backups/");
/// The restore that began last: one row, [`LATEST`].
pub const RESTORES: Table<ClusterRestore> = Table::new("objects/restores/");

/// A stored token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRecord {
    /// The token.
    pub token: Token,
    /// The hexadecimal SHA-256 of its secret.
    pub proof: String,
    /// Expiry time, in Unix milliseconds; 0 for never.
    #[serde(default)]
    pub expires_ms: u64,
}

/// The setting with the cluster's public CA certificate, in PEM.
pub const AUTHORITY_SETTING: &str = "authority";
/// The setting with the pin of the API's certificate, by which remote clients identify it.
pub const PIN_SETTING: &str = "api-pin";
/// The setting with the domain that was chosen last, and the one before it.
pub const DOMAIN_SETTING: &str = "domain";

/// The domain that was chosen last; none where hosts still have that of their configuration.
///
/// # Errors
/// When the store does not answer.
pub fn chosen_domain(store: &StoreClient) -> Result<Option<String>, StoreError> {
    let row = SETTINGS.get(store, &[DOMAIN_SETTING])?;
    let newest = row.as_ref().and_then(|row| row.value.value.split(' ').next());
    Ok(newest.filter(|domain| !domain.is_empty()).map(str::to_owned))
}

/// The setting with the generation of the stack.
pub const STACK_SETTING: &str = "stack";

/// The generation of the stack that builds use.
///
/// # Errors
/// When the store does not answer.
pub fn stack_generation(store: &StoreClient) -> Result<u64, StoreError> {
    Ok(SETTINGS.get(store, &[STACK_SETTING])?.and_then(|row| row.value.value.parse().ok()).unwrap_or(0))
}

/// The setting that exists once a controller that can decrypt values has run. Nothing may be encrypted before then.
pub const SEALS_SETTING: &str = "seals";

/// The setting with the times, in Unix milliseconds, at which previews got automatic certificates in the last week.
pub const PREVIEW_CERTIFICATES_SETTING: &str = "preview-certificates";

/// The setting that exists while a rehearsal of a restore keeps from contacting anything outside.
pub const PAUSED_SETTING: &str = "paused";

/// Whether alerts, heartbeats, sinks, repository connections and restored tasks are paused, as in a rehearsal.
///
/// # Errors
/// When the store does not answer.
pub fn is_paused(store: &StoreClient) -> Result<bool, StoreError> {
    Ok(SETTINGS.get(store, &[PAUSED_SETTING])?.is_some())
}

/// The setting that exists while a host port needs the role of a TCP route. New clusters have it.
pub const HOST_PORTS_SETTING: &str = "host-ports-restricted";

/// The setting that exists while the permissions of new clusters apply, which `slipway user strict` lists.
pub const STRICT_SETTING: &str = "strict-permissions";

/// The host name of the dashboard at which people sign in, for as long as it has a route.
pub const SIGN_IN_SETTING: &str = "sign-in-host";

/// The setting that exists once the audit log has been searched for the authors of objects that have no trace.
pub const AUTHORS_SETTING: &str = "authors-traced";

/// The retention setting: a `ClusterRetention` as JSON.
pub const KEEP_SETTING: &str = "keep";

/// A layer that was pushed, or is being pushed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedLayer {
    /// The name of the uploading principal.
    pub by: String,
    /// The uploader's apps; empty for a principal with access to all apps.
    #[serde(default)]
    pub apps: BTreeSet<AppId>,
    /// The layer's actual or announced size, in bytes.
    pub bytes: u64,
    /// Whether the uploader has sent the whole content, and so may use the layer in artifacts.
    #[serde(default)]
    pub proved: bool,
    /// The time at which an unfinished upload counts as abandoned, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// A queued scale request. Later requests for the same app are merged into it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedScale {
    /// The response that the caller received.
    pub request: ScaleRequest,
    /// The requested change.
    pub asked: NewScale,
}
