//! Follows work that the cluster carries out without this command.

use anyhow::Result;
use api::controller as endpoints;
use rpc::Client;
use types::Code;
use types::app::App;
use types::operation::Operation;

/// The operations of an app that have not ended. A controller of an older version lists none.
pub(crate) fn operations(controller: &Client, app: &App) -> Result<Vec<Operation>> {
    match controller.call(&endpoints::OPERATIONS, &[app.id.as_str()], &()) {
        Err(error) if error.code() == Some(Code::NoSuchEndpoint) => Ok(Vec::new()),
        listed => Ok(listed?),
    }
}
