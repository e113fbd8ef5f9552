//! The targets behind the TLS gateway, and the clients that may reach each.

use api::controller::OUTSIDE;
use api::keyring::KEYS_TARGET;
use api::trust::JOIN_TARGET;
use rpc_server::peer_proxy;

use super::system_apps::SYSTEM_APPS;

/// A destination that a client selects by ALPN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target<'a> {
    /// The join endpoint, which checks an invitation token.
    Join,
    /// The controller's public API, which checks an API token.
    Api,
    /// The keyring's keys.
    Keys,
    /// The installation of builds.
    Upgrade,
    /// This host's API.
    Host,
    /// A system service on this host.
    Service(&'a str),
}

impl<'a> Target<'a> {
    /// The target with this name. Services of users' apps are not targets.
    pub(crate) fn parse(name: &'a str) -> Option<Target<'a>> {
        match name {
            JOIN_TARGET => Some(Target::Join),
            rpc::tls::HTTP => Some(Target::Api),
            KEYS_TARGET => Some(Target::Keys),
            api::upgrade::TARGET => Some(Target::Upgrade),
            peer_proxy::HOST => Some(Target::Host),
            _ => peer_proxy::service_of(name)
                .filter(|service| SYSTEM_APPS.contains(service) || *service == OUTSIDE)
                .map(Target::Service),
        }
    }
}

/// Whether a client may connect to `target`. Only targets that authenticate clients themselves are open to non-members.
pub(crate) fn is_allowed(target: &str, is_member: impl FnOnce() -> bool) -> bool {
    matches!(Target::parse(target), Some(Target::Join | Target::Api)) || is_member()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_join_and_the_api_are_open_to_non_members() {
        let outside = format!("service/{OUTSIDE}");
        for (name, target, is_public) in [
            (JOIN_TARGET, Some(Target::Join), true),
            ("http/1.1", Some(Target::Api), true),
            (KEYS_TARGET, Some(Target::Keys), false),
            ("upgrade", Some(Target::Upgrade), false),
            ("host", Some(Target::Host), false),
            ("service/controller", Some(Target::Service("controller")), false),
            ("service/blobs", Some(Target::Service("blobs")), false),
            (outside.as_str(), Some(Target::Service(OUTSIDE)), false),
            ("service/blog", None, false),
            ("service/join", None, false),
            ("service/../store", None, false),
            ("service/", None, false),
            ("controller", None, false),
            ("JOIN", None, false),
            ("", None, false),
        ] {
            assert_eq!(Target::parse(name), target, "{name}");
            assert_eq!(is_allowed(name, || false), is_public, "{name}");
            assert!(is_allowed(name, || true), "{name}");
        }
    }
}
