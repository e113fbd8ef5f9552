//! The records of connections to git repositories.

use api::controller::{ConnectionRecord, ConnectionState};
use api::objects::{CONNECTION_STATES, CONNECTIONS};
use api::receiver;
use rpc::Client;
use store_client::StoreClient;
use types::ApiError;
use types::app::App;

use crate::records::change::{Change, json};
use crate::records::secrets;
use crate::records::state::Controller;

/// A record with its secrets in plain text. One whose key is lost stays hidden.
pub(crate) fn opened(controller: &Controller, mut record: ConnectionRecord) -> Result<ConnectionRecord, ApiError> {
    secrets::open_texts(controller, &record.owner(), record.secrets())?;
    forge::separate_login(&mut record);
    Ok(record)
}

/// The change that seals and stores an opened record.
pub(crate) fn put(controller: &Controller, mut record: ConnectionRecord) -> Result<Change, ApiError> {
    forge::separate_login(&mut record);
    secrets::seal_texts(controller, &record.owner(), record.secrets())?;
    let id = record.app.as_str();
    let change = Change::new().with(|txn| CONNECTIONS.put_in(txn, &[id], &record));
    Ok(change.tell(Some(&record.app), "connection", id, json(&record.settings)))
}

/// The progress of a connection.
pub(crate) fn state(store: &StoreClient, record: &ConnectionRecord) -> Result<ConnectionState, ApiError> {
    let stored = CONNECTION_STATES.get(store, &[record.app.as_str()])?.map(|row| row.value);
    let blank = || ConnectionState { connection: record.id.clone(), ..ConnectionState::default() };
    Ok(stored.filter(|state| state.connection == record.id).unwrap_or_else(blank))
}

/// Have the git receiver read the connection again.
pub(crate) fn notify(controller: &Controller, app: &App, query: &[(&str, &str)]) -> Result<(), ApiError> {
    let client = Client::service(&controller.run_dir, receiver::SERVICE);
    Ok(client.call_query(&receiver::SYNC, &[app.id.as_str()], query, &())?)
}

/// The same after a change. The receiver also finds it by itself, within a minute.
pub(crate) fn announce(controller: &Controller, app: &App) {
    if let Err(error) = notify(controller, app, &[]) {
        log::warn!(app:% = app.name, error:% = error; "the git receiver was not told of a changed connection");
    }
}
