//! Log sink records.

use api::indexes::{SINKS_BY_APP, app_key};
use api::objects::{SINK_STATES, SINKS};
use api::sink_destination::SinkDestination;
use store_client::StoreClient;
use store_client::table::Row;
use types::sink::Sink;
use types::{ApiError, AppId};

use crate::limits::SINKS_PER_APP_MAX;
use crate::records::change::{self, Change};
use crate::records::index;
use crate::records::secrets;
use crate::records::state::Controller;

/// Whether an app can have no further sink. The sinks for all apps count as those of one more app.
pub(crate) fn is_full(controller: &Controller, app: Option<&AppId>) -> Result<bool, ApiError> {
    Ok(of(&controller.store, app)?.len() >= SINKS_PER_APP_MAX)
}

/// The sinks of an app, or those for all apps.
pub(crate) fn of(store: &StoreClient, app: Option<&AppId>) -> Result<Vec<Row<Sink>>, ApiError> {
    index::rows(store, &SINKS, &SINKS_BY_APP, &app_key(app))
}

/// The change that brings a sink back. Hosts send the lines since its last update, and have forgotten which earlier ones they sent.
pub(crate) fn add_again(controller: &Controller, sink: Sink) -> Result<Change, ApiError> {
    add(controller, &Sink { updated_at: Some(crate::records::change::now_text()), ..sink })
}

/// The change that adds a sink, sealed.
pub(crate) fn add(controller: &Controller, sink: &Sink) -> Result<Change, ApiError> {
    let (id, kept) = (sink.id.as_str(), secrets::seal_sink(controller, sink.clone())?);
    Ok(Change::new().with(|txn| SINKS.put_in(txn, &[id], &kept)).tell(sink.app.as_ref(), "sink", id, told(sink)))
}

/// Addresses and prefixes often hold a key, and readers of an app see its events. Of a sealed one nothing is told of where it led.
fn told(sink: &Sink) -> String {
    let mut sink = sink.clone();
    sink.config.url = SinkDestination::decode(&sink.config.url).url;
    let address = sink.config.target().map(|target| target.address).unwrap_or_default();
    (sink.config.url, sink.config.template) = (address, String::new());
    change::json(&sink)
}

/// Send nothing of an app that is being deleted.
pub(crate) fn leave(controller: &Controller, change: Change, app: &AppId) -> Result<Change, ApiError> {
    Ok(of(&controller.store, Some(app))?.iter().fold(change, |change, row| remove(change, &row.value)))
}

pub(crate) fn remove(change: Change, sink: &Sink) -> Change {
    let id = sink.id.as_str();
    let change = change.with(|txn| SINKS.delete_in(txn, &[id], sink).delete_prefix(&SINK_STATES.key(&[id, ""])));
    change.tell(sink.app.as_ref(), "sink_deletion", id, told(sink))
}
