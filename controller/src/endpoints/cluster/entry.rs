//! Endpoints for the entry point: the hosts' name servers and public addresses.

use std::time::Duration;

use api::controller::{self as endpoints};
use api::entry::EntryStatus;
use rpc::Client;
use rpc_server::serve::Service;

use crate::changes::cluster::entry;
use crate::endpoints::etag;
use crate::records::change::Caller;
use crate::records::state::Controller;

/// Timeout for the daemon's lookups.
const CHECK_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .raw(&endpoints::ENTRY, |c, _, exchange| {
            let status = EntryStatus::read(&c.store)?;
            exchange.add_header("ETag", &etag::of(&status.settings));
            exchange.json(200, &status)
        })
        .on(&endpoints::ENTRY_SET, |c, call, new| {
            entry::set(c, &Caller::of(call), &new, || etag::check(call, || Ok(EntryStatus::read(&c.store)?.settings)))
        })
        .on(&endpoints::DNS_CHECK, |c, _, ()| {
            let daemon = Client::socket(&api::paths::host_socket(&c.run_dir)).timeout(Some(CHECK_TIMEOUT));
            Ok(daemon.call(&api::operator::DNS_CHECK, &[], &())?)
        })
}
