//! Decides whether a host may join the cluster, and which subnet it gets.
//!
//! A join has three steps: [`Policy::token`], [`Policy::authorize`] and [`Policy::admit`]. Each works on data read from the store
//! beforehand, so the result is committed only if its [`Admission::conditions`] still hold.

use std::collections::{BTreeMap, BTreeSet};

use api::trust::{HOSTS, JoinRequest, SUBNETS, TOKENS, TokenRecord};
use store_client::table::Row;
use trust::Token;
use types::{ApiError, Code, Fault, HostId};

use super::subnet::{SUBNETS_MAX, Subnet};

/// The settings of the admitting host that constrain a join.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) http_port: u16,
    pub(crate) ssh_port: u16,
    /// The admitting host's own subnet, which determines the job network.
    pub(crate) subnet: Subnet,
    pub(crate) has_external_store: bool,
    pub(crate) architecture: &'static str,
    /// Whether traffic between hosts is encrypted, or is about to be.
    pub(crate) needs_wireguard: bool,
}

/// Names and subnets in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Allocations {
    /// Whether a member has the requested host id.
    pub(crate) is_id_taken: bool,
    /// Subnet numbers of members.
    pub(crate) subnets: BTreeSet<u32>,
    /// Subnet numbers of removed hosts, each with the end of its quarantine in Unix milliseconds.
    pub(crate) quarantined: BTreeMap<u32, u64>,
}

/// A valid, unused invitation. Only [`Policy::authorize`] creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Invitation {
    name: String,
    revision: u64,
}

/// An accepted join. One transaction deletes the invitation and records the host and its subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Admission {
    pub(crate) invitation: Invitation,
    pub(crate) host: HostId,
    /// The host's public key in lower-case hexadecimal.
    pub(crate) key: String,
    pub(crate) subnet: Subnet,
}

impl Invitation {
    /// Its id in [`TOKENS`].
    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

impl Admission {
    /// The store keys that the transaction compares, each with its required revision; 0 means absent.
    pub(crate) fn conditions(&self) -> [(String, u64); 3] {
        [
            (TOKENS.key(&[&self.invitation.name]), self.invitation.revision),
            (HOSTS.key(&[self.host.as_str()]), 0),
            (SUBNETS.key(&[&self.subnet.number().to_string()]), 0),
        ]
    }
}

impl Policy {
    /// Parses the request's token.
    pub(crate) fn token(request: &JoinRequest) -> Result<Token, ApiError> {
        request.token.parse().map_err(|error| ApiError::invalid("token", &format!("{error}")))
    }

    /// Checks the token against `stored`, the row of its name, and then the host's settings. The order matters: a client without a
    /// valid token learns nothing about the cluster.
    pub(crate) fn authorize(
        &self,
        request: &JoinRequest,
        token: &Token,
        stored: Option<Row<TokenRecord>>,
        now_ms: u64,
    ) -> Result<Invitation, ApiError> {
        let row = stored
            .filter(|row| row.value.proof == token.proof())
            .ok_or_else(|| Fault::InvitationInvalid.error("the token was used already, or does not exist"))?;
        if row.value.expires_ms < now_ms {
            return Err(Fault::InvitationExpired.error("the token has expired"));
        }
        let architecture = request.architecture.as_deref().unwrap_or("amd64");
        if architecture != self.architecture {
            let text =
                format!("the hosts of this cluster are {}, and this machine is {architecture:.16}", self.architecture);
            return Err(Fault::MachineUnfit
                .error(text)
                .hint("join a machine of the same architecture: every host runs every build"));
        }
        // System jobs listen on the same ports on every host.
        let ports = [("http-port", request.http_port, self.http_port), ("ssh-port", request.ssh_port, self.ssh_port)];
        if let Some((flag, requested, ours)) = ports.into_iter().find(|(_, requested, ours)| requested != ours) {
            let text = format!("hosts of this cluster have --{flag} {ours}, not {requested}");
            return Err(ApiError::new(Code::Validation, text).hint(format!("join with --{flag} {ours}")));
        }
        if !request.opens_seals {
            let text = "this host has an older version, which cannot read the config variables of apps";
            return Err(ApiError::new(Code::Validation, text).hint("install the version that the cluster runs"));
        }
        if self.has_external_store && !request.takes_etcd {
            let text = "this cluster uses an external etcd, which this machine's older version cannot join";
            return Err(Fault::VersionsDiffer.error(text).hint("install the version that the cluster runs"));
        }
        if !self.has_external_store && request.names_etcd {
            return Err(Fault::Validation.error("this cluster uses the built-in store").hint("join without --store"));
        }
        if self.needs_wireguard && request.wireguard != Some(true) {
            let text = "this cluster encrypts job traffic between hosts";
            return Err(match request.wireguard {
                Some(_) => Fault::WireguardMissing.error(format!("{text}, and this machine's kernel has no WireGuard")),
                None => Fault::VersionsDiffer
                    .error(format!("{text}, which this machine's older version cannot do"))
                    .hint("install the version that the cluster runs"),
            });
        }
        Ok(Invitation { name: row.id, revision: row.revision })
    }

    /// Checks the host id and allocates the lowest subnet that is free and overlaps no route of the joining machine.
    pub(crate) fn admit(
        &self,
        request: &JoinRequest,
        invitation: &Invitation,
        allocations: &Allocations,
        now_ms: u64,
    ) -> Result<Admission, ApiError> {
        if allocations.is_id_taken {
            return Err(Fault::HostIdTaken.error(format!("the cluster has a host {} already", request.host)));
        }
        let overlap = |number: &u32| overlap(self.subnet.sibling(*number), &request.routes);
        if let Some(error) = allocations.subnets.iter().find_map(overlap) {
            return Err(error);
        }
        let is_quarantined = |number: &u32| allocations.quarantined.get(number).is_some_and(|until| *until > now_ms);
        let mut free =
            (0..SUBNETS_MAX).filter(|number| !allocations.subnets.contains(number) && overlap(number).is_none());
        // Clients may have cached addresses in a quarantined subnet, but that is better than refusing the host.
        let number = free.clone().find(|number| !is_quarantined(number)).or_else(|| free.next());
        let number = number.ok_or_else(|| ApiError::new(Code::Conflict, "the cluster's network is full".to_owned()))?;
        Ok(Admission {
            invitation: invitation.clone(),
            host: request.host.clone(),
            key: request.public_key.to_ascii_lowercase(),
            subnet: self.subnet.sibling(number),
        })
    }
}

/// The error for a machine that has a route into `subnet`.
fn overlap(subnet: Subnet, routes: &[String]) -> Option<ApiError> {
    let subnet: net::Subnet = subnet.to_string().parse().ok()?;
    let route = routes.iter().find(|route| route.parse().is_ok_and(|route| subnet.overlaps(route)))?;
    let text = format!("jobs of the cluster use {subnet}, which overlaps this machine's route to {route}");
    Some(Fault::SubnetOverlaps.error(text).hint(format!(
        "remove that route or move its network; if nothing in {subnet} must be reached from here, join with --skip-checks"
    )))
}

#[cfg(test)]
mod tests;
