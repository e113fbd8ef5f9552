//! Starts the receiver, and serves its sockets.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;

use api::controller as endpoints;
use builder::error::failed;
use os::clock;
use os::signal::Shutdown;
use rpc::endpoint::{Endpoint, Upgrade};
use rpc_server::Service;
use rpc_server::serve::Exchange;
use serde::{Deserialize, Serialize};
use types::app::SshKey;
use types::{ApiError, Code, KeyId};

use crate::core::command;
use crate::core::receive::Version;
use crate::gate::lock;
use crate::options::{Options, SESSION_SOCKET, SHELL_UID};
use crate::protocol::{self, Part};
use crate::receiver::Receiver;
use crate::session::Session;
use crate::{builds, cleanup, connections, history, limits, port, sshd, takeover};

/// Looks up an SSH key by fingerprint, for `authorized-keys`.
pub(crate) const KEY: Endpoint<String, SshKey> = Endpoint::post("/key");
/// Opens a session, for `shell`. The connection then carries git's protocol.
pub(crate) const OPEN: Endpoint<Login, Upgrade> = Endpoint::post("/open");

/// An authenticated SSH client's request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Login {
    pub(crate) key: KeyId,
    pub(crate) connection: String,
    pub(crate) command: String,
    pub(crate) protocol: String,
}

/// Runs the receiver until shutdown, and then finishes its pushes and builds.
///
/// # Errors
/// If it cannot start. Later errors affect only single requests.
pub fn run(options: Options, shutdown: &Shutdown) -> Result<(), ApiError> {
    let receiver = Arc::new(Receiver::new(options));
    let options = &receiver.options;
    let (host_key, public_key) = sshd::prepare(&receiver)?;
    cleanup::start(options, shutdown)?;
    takeover::start(&receiver, host_key)?;
    connections::start(&receiver, shutdown)?;
    // An SSH client that connected before the shutdown opens its session after it.
    let finished = Shutdown::new();
    let listen = |error: rpc_server::serve::ListenError| ApiError::new(Code::Internal, os::text::chain(&error));
    let sessions = Service::new(Arc::clone(&receiver))
        .on(&KEY, |receiver, _, fingerprint| {
            Ok(receiver.builder.controller.call(&endpoints::KEY, &[&fingerprint], &())?)
        })
        .raw(&OPEN, |receiver, _, exchange| receiver.open(exchange))
        .listen(Path::new(SESSION_SOCKET), &finished)
        .map_err(listen)?;
    let private = std::fs::set_permissions(SESSION_SOCKET, std::fs::Permissions::from_mode(0o600));
    private.and_then(|()| chown(SESSION_SOCKET, Some(SHELL_UID), None)).map_err(failed("open the session socket"))?;
    let status: Endpoint<(), serde_json::Value> = Endpoint::get("/.well-known/status");
    let shared = Arc::clone(&receiver);
    let own = Service::new(Arc::clone(&receiver))
        .on(&status, |_, _, ()| Ok(serde_json::json!({ "data": { "status": "healthy" } })))
        .on(&api::receiver::HOST_KEY, move |_, _, ()| Ok(public_key.clone()))
        .raw(&api::receiver::BUILD, builds::rebuild)
        .raw(&api::receiver::UPLOAD, builds::upload)
        .raw(&api::receiver::PULL, builds::pull)
        .on(&api::receiver::COMMITS, |receiver, call, ()| history::compare(receiver, call))
        .on(&api::receiver::SYNC, move |_, call, ()| connections::sync(&shared, call))
        .on(&api::receiver::WEBHOOK_ADD, connections::add_webhook)
        .on(&api::receiver::OUTPUT, |receiver, call, ()| receiver.builder.running.output(call.param(0)))
        .on(&api::receiver::CANCEL, |receiver, call, ()| receiver.builder.running.cancel(call.param(0)))
        .replaceable()
        .listen(&api::paths::service_socket(&options.run_dir, api::receiver::SERVICE, &options.job), shutdown)
        .map_err(listen)?;
    let ended = port::serve(&receiver, shutdown);
    shutdown.ask();
    own.finish_within(limits::FINISH_TIMEOUT);
    let _ = clock::wait_for(limits::FINISH_TIMEOUT, || receiver.mailboxes.is_empty().then_some(()));
    finished.ask();
    sessions.finish();
    ended
}

impl Receiver {
    fn open(&self, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
        let login: Login = exchange.json_body()?;
        let began = lock(&self.connections).remove(&login.connection);
        // The key is checked again: it may have been removed or have expired since sshd accepted it.
        let controller = self.builder.controller.clone().header(endpoints::FOR_KEY, login.key.to_string());
        let session =
            Session::open(self, controller, &command::parse(&login.command)?, began.unwrap_or_else(clock::now))?;
        protocol::serve(&session, Version::parse(&login.protocol), Part::Whole, &exchange.upgrade(api::host::BYTES)?.0);
        Ok(())
    }
}
