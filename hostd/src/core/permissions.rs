//! The permissions of system jobs on this host's sockets and store. Each role gets only the access it needs, so that a job
//! compromised over the network is not root.
//!
//! Processes outside any job (root, the daemon, and other hosts through the gateway) are unrestricted.

use api::controller::OUTSIDE;
use consensus::Permissions;
use containerd_lite::{Peer, SocketView};
use types::AppName;

/// The store keys that each role may read and write.
const STORE: [(&str, Permissions); 3] = [
    (
        "controller",
        Permissions {
            readable: &["discovery/", "health/", "acme/orders/", "upgrade/", "trust/tunnels/"],
            writable: &[
                "objects/",
                "routes/",
                "certificates/",
                "acme/settings/",
                "cell/",
                "discovery/wanted/",
                "discovery/blocked/",
                "discovery/logins/",
                "discovery/shares/",
                "discovery/services/",
                "discovery/timeouts/",
                "discovery/visitors/",
                "discovery/proxies/",
                "datastores/",
            ],
            leases: 1,
        },
    ),
    ("scheduler", Permissions { readable: &[], writable: &["cell/"], leases: 2 }),
    (
        "router",
        Permissions {
            readable: &["routes/", "certificates/", "acme/challenges/", "discovery/"],
            writable: &["discovery/observers/", "discovery/loads/"],
            leases: 3,
        },
    ),
];

/// A socket that the daemon serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Socket {
    /// The APIs of hosts: logs, terminals, and layers for builds.
    HostApi,
    /// Seals and opens the config variables of apps.
    Keyring,
    /// Opens the private keys of routes' certificates.
    RouteKeys,
    /// Hands out the keyring's keys, to other hosts through the gateway.
    Keys,
    /// Registers services.
    Discovery,
    /// Installs builds of Slipway.
    Upgrade,
}

/// Whether a process may use `socket`.
pub(crate) fn may_use(peer: &Peer, socket: Socket) -> bool {
    let roles: &[&str] = match socket {
        Socket::HostApi => &["controller", "gitd"],
        Socket::Keyring => &["controller"],
        Socket::RouteKeys => &["router"],
        Socket::Keys | Socket::Discovery | Socket::Upgrade => &[],
    };
    match peer {
        Peer::Outside => true,
        Peer::Job(app) => app.as_ref().is_some_and(|app| roles.contains(&app.as_str())),
    }
}

/// The restrictions on a process's use of the store; `None` is unrestricted.
pub(crate) fn store_access(peer: &Peer) -> Option<Permissions> {
    let Peer::Job(app) = peer else { return None };
    let role = STORE.iter().find(|(role, _)| app.as_ref().is_some_and(|app| app.as_str() == *role));
    Some(role.map_or_else(Permissions::default, |(_, access)| *access))
}

/// The sockets that are mounted into a role's jobs, besides its own.
pub(crate) fn visible_sockets(role: &AppName) -> SocketView {
    match role.as_str() {
        "controller" => SocketView { services: &["blobs", "gitd", "router"], offers: &[OUTSIDE], hosts: true },
        "gitd" => SocketView { services: &["controller", OUTSIDE, "blobs"], offers: &[], hosts: true },
        "blobs" => SocketView { services: &[], offers: &[], hosts: true },
        api::dashboard::APP => SocketView { services: &[OUTSIDE], offers: &[], hosts: false },
        _ => SocketView::default(),
    }
}

#[cfg(test)]
mod tests;
