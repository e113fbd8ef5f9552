//! The state that all sessions share.

use std::collections::BTreeMap;
use std::sync::Mutex;

use api::controller as endpoints;
use builder::Builder;
use rpc::Client;
use stdx::Instant;

use crate::core::takeover::BuildAccess;
use crate::gate::Gate;
use crate::limits;
use crate::mailbox::Mailboxes;
use crate::options::Options;

/// The receiver's in-memory state. Durable state is in the controller and the blob store.
pub(crate) struct Receiver {
    pub(crate) options: Options,
    pub(crate) builder: Builder,
    /// The controller's socket for requests with a token.
    pub(crate) outside: Client,
    pub(crate) sessions: Gate,
    /// The jobs that poll connected repositories, or report to them.
    pub(crate) polls: Gate,
    pub(crate) mailboxes: Mailboxes,
    /// The start time of each SSH connection, by ID, until its first session.
    pub(crate) connections: Mutex<BTreeMap<String, Instant>>,
    /// Whether this receiver may build yet.
    pub(crate) turn: Mutex<BuildAccess>,
}

impl Receiver {
    pub(crate) fn new(options: Options) -> Receiver {
        Receiver {
            builder: Builder::new(builder::Options {
                run_dir: options.run_dir.clone(),
                spool_dir: options.spool(),
                http_port: options.http_port,
                limits: options.build,
            }),
            outside: Client::service(&options.run_dir, endpoints::OUTSIDE)
                .patience(builder::CONTROLLER_TIMEOUT)
                .repeating(),
            sessions: Gate::new(limits::SESSIONS),
            polls: Gate::new(limits::POLLS),
            mailboxes: Mailboxes::default(),
            connections: Mutex::default(),
            turn: Mutex::new(BuildAccess::Waiting),
            options,
        }
    }
}
