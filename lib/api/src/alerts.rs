//! Alert destinations and their deliveries: request bodies, tables and validation.
//!
//! The controller writes [`DESTINATIONS`] and [`TESTS`]. The host that evaluates conditions writes the other tables. The id of every
//! row begins with [`DestinationRecord::key`].

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::Table;
use store_client::{StoreClient, StoreError, Txn};
use types::condition::Severity;
use types::{AppId, AppName, DeploymentId};

use crate::keyring::Confidential;
use crate::objects::APPS;

mod validate;

pub use validate::{AlertTarget, MailSecurity};

/// The prefix of all tables here, except [`CURSOR`].
pub const PREFIX: &str = "objects/alerts/";
/// Destinations. Those of a deleted app stay until its purge.
pub const DESTINATIONS: Table<DestinationRecord> =
    Table::new("objects/alerts/destinations/").indexed(&[crate::indexes::DESTINATIONS_BY_ID]);
/// Requested tests, at most one for each destination. A row is deleted after its one attempt.
pub const TESTS: Table<AlertDelivery> = Table::new("objects/alerts/tests/");
/// The delivery state of each destination. Every change of its queue also writes this row.
pub const STATES: Table<DeliveryState> = Table::new("objects/alerts/states/");
/// Undelivered alerts, by destination and zero-padded position.
pub const QUEUE: Table<Alert> = Table::new("objects/alerts/queue/");
/// The position in the controller's events: one row, [`LATEST`](crate::objects::LATEST).
pub const CURSOR: Table<EventCursor> = Table::new("objects/alert-cursor/");

/// The start of a signing secret, as the Standard Webhooks specification has it. The key follows in Base64.
pub const SIGNING_SECRET_PREFIX: &str = "whsec_";

/// The default interval between heartbeats.
pub const HEARTBEAT_INTERVAL_S: u32 = 60;

/// The protocol and format of a destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AlertKind {
    /// Signed JSON.
    Webhook,
    /// An incoming webhook of Slack or of a compatible service.
    Slack,
    /// A webhook of a Discord channel.
    Discord,
    /// A webhook of a Microsoft Teams workflow.
    Teams,
    /// A topic of an ntfy server.
    Ntfy,
    /// E-mail through an SMTP server.
    Email,
    /// A URL that is requested at intervals while conditions are evaluated. It receives no alerts.
    Heartbeat,
}

impl AlertKind {
    /// The name in JSON and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            AlertKind::Webhook => "webhook",
            AlertKind::Slack => "slack",
            AlertKind::Discord => "discord",
            AlertKind::Teams => "teams",
            AlertKind::Ntfy => "ntfy",
            AlertKind::Email => "email",
            AlertKind::Heartbeat => "heartbeat",
        }
    }
}

/// A deployment event that a destination can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeploymentStage {
    /// The deployment has begun.
    Started,
    /// The new release is serving.
    Succeeded,
    /// The deployment failed or was aborted, or a build failed.
    Failed,
}

impl DeploymentStage {
    /// The name in JSON and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            DeploymentStage::Started => "started",
            DeploymentStage::Succeeded => "succeeded",
            DeploymentStage::Failed => "failed",
        }
    }
}

/// The settings of a destination that are not secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertSettings {
    /// The protocol and format.
    pub kind: AlertKind,
    /// The lowest severity of the conditions that are sent. Default: `warning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_severity: Option<Severity>,
    /// Whether only deployment events are sent, and no conditions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_conditions: bool,
    /// The deployment events that are sent. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deployments: Vec<DeploymentStage>,
    /// The user name of the SMTP login, or of HTTP basic authentication.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub username: String,
    /// The sender's address, for `email`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub from: String,
    /// The recipients' addresses, for `email`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// Extra CA certificates to trust, as PEM.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// Seconds between the requests of a `heartbeat`. Default: 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
}

impl AlertSettings {
    /// The defaults for a kind.
    #[must_use]
    pub fn new(kind: AlertKind) -> AlertSettings {
        AlertSettings {
            kind,
            min_severity: None,
            no_conditions: false,
            deployments: Vec::new(),
            username: String::new(),
            from: String::new(),
            to: Vec::new(),
            ca: String::new(),
            interval_s: None,
        }
    }

    /// The lowest severity that is sent; `None` if no conditions are.
    #[must_use]
    pub fn threshold(&self) -> Option<Severity> {
        (!self.no_conditions && self.kind != AlertKind::Heartbeat)
            .then(|| self.min_severity.unwrap_or(Severity::Warning))
    }
}

/// A request to create an alert destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewAlertDestination {
    /// A client-generated UUID that makes the request idempotent. Generated if empty.
    #[serde(default)]
    pub id: String,
    /// The app whose alerts are sent, by name or id. Empty means the cluster and all apps.
    #[serde(default)]
    pub app: String,
    /// An `http` or `https` URL; for `email`, an `smtp`, `smtps` or `smtp+plain` URL. It is never returned.
    pub url: Confidential,
    /// The password of `username`. Without a user name, it is sent as a bearer token. It is never returned.
    #[serde(default)]
    pub password: Confidential,
    /// The other settings.
    pub settings: AlertSettings,
}

/// A stored destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DestinationRecord {
    /// The UUID.
    pub id: String,
    /// The app; absent for a destination of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The scheme, host and port of the URL.
    pub address: String,
    /// The settings that are not secret.
    pub settings: AlertSettings,
    /// The URL.
    pub url: Confidential,
    /// The password or token; empty if there is none.
    #[serde(default)]
    pub password: Confidential,
    /// The signing secret of a webhook; empty for other kinds.
    #[serde(default)]
    pub signing_secret: Confidential,
    /// Creation time (RFC 3339).
    pub created_at: String,
}

impl DestinationRecord {
    /// The id of its rows: the app's id or `cluster`, a slash, and its own id.
    #[must_use]
    pub fn key(&self) -> String {
        format!("{}/{}", self.app.as_ref().map_or("cluster", AppId::as_str), self.id)
    }

    /// The owner for which its secrets are sealed.
    #[must_use]
    pub fn owner(&self) -> String {
        format!("alert-{}", self.id)
    }

    /// The values that are sealed in the store.
    pub fn secrets(&mut self) -> impl Iterator<Item = &mut String> {
        [&mut self.url.0, &mut self.password.0, &mut self.signing_secret.0].into_iter().filter(|text| !text.is_empty())
    }
}

/// An alert destination, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertDestination {
    /// The UUID.
    pub id: String,
    /// The app's id; absent for a destination of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The app's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_name: Option<AppName>,
    /// The scheme, host and port of the URL.
    pub address: String,
    /// The settings that are not secret.
    pub settings: AlertSettings,
    /// The signing secret of a webhook. Only the response to its creation has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<Confidential>,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// The number of alerts that wait for delivery.
    pub queued: usize,
    /// The number of alerts that were given up.
    pub dropped: u64,
    /// The current failure; absent while deliveries work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<AlertFailure>,
    /// The delivery that ended last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<AlertDelivery>,
}

/// A series of failed attempts without a successful one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertFailure {
    /// The time of the first failed attempt, in Unix milliseconds.
    pub since_ms: u64,
    /// The error of the last attempt. It has no secret.
    pub error: String,
}

/// The status of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeliveryStatus {
    /// Waiting for its first or next attempt.
    Queued,
    /// Accepted by the destination.
    Delivered,
    /// Not delivered, or not to every recipient, and not retried.
    Failed,
}

/// The delivery of one alert to one destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertDelivery {
    /// The id that the destination receives with every attempt.
    pub id: String,
    /// The type of the alert, such as `condition.fired`, `deployment.failed` or `test`.
    pub event: String,
    /// The alert's title.
    pub title: String,
    /// The status.
    pub status: DeliveryStatus,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The time of the event while it is queued, and then the time at which the delivery ended, in Unix milliseconds.
    pub at_ms: u64,
    /// The cause, if it is not delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A message for one destination. Its text is final, so that every version can deliver it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    /// The delivery id.
    pub id: String,
    /// The type, as in [`AlertDelivery::event`].
    pub event: String,
    /// The time of the event, in Unix milliseconds.
    pub at_ms: u64,
    /// The urgency, if the alert reports a problem.
    pub severity: Option<Severity>,
    /// A summary of one line.
    pub title: String,
    /// The details, as plain text.
    pub text: String,
    /// The object, for webhooks.
    pub data: serde_json::Value,
    /// The id of the firing that this alert resolves.
    pub resolves: Option<String>,
    /// The id of the firing whose severity has risen.
    pub escalates: Option<String>,
}

impl Alert {
    /// Its entry in a list of deliveries.
    #[must_use]
    pub fn delivery(&self, status: DeliveryStatus) -> AlertDelivery {
        AlertDelivery {
            id: self.id.clone(),
            event: self.event.clone(),
            title: self.title.clone(),
            status,
            attempts: 0,
            at_ms: self.at_ms,
            error: None,
        }
    }
}

/// A row of [`STATES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryState {
    /// The ids of the queued or delivered firings whose resolution is not queued yet.
    pub fired: BTreeSet<String>,
    /// The length of the queue.
    pub queued: usize,
    /// The number of alerts that were given up.
    pub dropped: u64,
    /// The failed attempts of the first alert in the queue.
    pub attempts: u32,
    /// The attempts among those that the destination rejected for the alert's content.
    pub rejections: u32,
    /// The earliest time of the next attempt, in Unix milliseconds.
    pub retry_at_ms: u64,
    /// The current failure.
    pub failure: Option<AlertFailure>,
    /// The latest deliveries that have ended, newest first.
    pub recent: Vec<AlertDelivery>,
}

/// The row of [`CURSOR`]. Later events that caused no alert may have been processed too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventCursor {
    /// The number of the last processed event.
    pub event: u64,
    /// The deployments that had started and not ended at that event.
    pub started: BTreeMap<AppId, DeploymentId>,
}

/// A destination whose deliveries are failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failing {
    /// The destination's id.
    pub id: String,
    /// Its app; `None` for a destination of the cluster.
    pub app: Option<AppId>,
    /// The name of that app.
    pub app_name: Option<AppName>,
    /// Its scheme, host and port.
    pub address: String,
    /// The time of the first failed attempt, in Unix milliseconds.
    pub since_ms: u64,
    /// The error of the last attempt. It has no secret.
    pub error: String,
}

/// The destinations whose last attempt failed, however recently, except those of deleted apps.
///
/// # Errors
/// If the store cannot be read.
pub fn failing(store: &StoreClient) -> Result<Vec<Failing>, StoreError> {
    let mut found = Vec::new();
    for row in STATES.scan(store) {
        let row = row?;
        let Some(AlertFailure { since_ms, error }) = row.value.failure else { continue };
        let Some(record) = DESTINATIONS.get(store, &[&row.id])? else { continue };
        let DestinationRecord { id, app, address, .. } = record.value;
        let app_row = app.as_ref().map(|app| APPS.get(store, &[app.as_str()])).transpose()?.flatten();
        let app_name = app_row.map(|row| row.value.name);
        if app.is_none() || app_name.is_some() {
            found.push(Failing { id, app, app_name, address, since_ms, error });
        }
    }
    Ok(found)
}

/// Add the deletion of one destination, with all its rows, to a transaction.
#[must_use]
pub fn delete(txn: Txn, record: &DestinationRecord) -> Txn {
    delete_rows(txn, &record.key())
}

/// Add the deletion of all destinations of an app to a transaction.
#[must_use]
pub fn delete_of_app(txn: Txn, app: &AppId) -> Txn {
    delete_rows(txn, &format!("{app}/"))
}

/// All ids of destinations have the same length, so the key of one is no prefix of another's.
fn delete_rows(txn: Txn, start: &str) -> Txn {
    let tables = [DESTINATIONS.prefix(), TESTS.prefix(), STATES.prefix(), QUEUE.prefix()];
    tables.into_iter().fold(txn, |txn, table| txn.delete_prefix(&format!("{table}{start}")))
}
