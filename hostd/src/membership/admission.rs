//! The join endpoint: exchanges an invitation token for a certificate, a subnet and the keyring. `core::admission` decides.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use api::keyring::Confidential;
use api::trust::{HOSTS, HostRecord, JOIN, JoinReply, JoinRequest, RESTING, SUBNETS, TOKENS};
use consensus::external::Etcd;
use os::signal::Shutdown;
use rpc::Client;
use rpc_server::Service;
use stdx::IntoTree as _;
use store_client::{Repeat, StoreClient, Txn, maintenance};
use types::{ApiError, Code, Fault, HostId};

use crate::config::Config;
use crate::core::admission::{Admission, Allocations, Policy};
use crate::core::certificates::Profile;
use crate::keyring;
use crate::tls::ca;

/// Attempts at a join that loses the race for a subnet.
const TRIES_MAX: u32 = 8;

struct State {
    config: Config,
    store: StoreClient,
}

/// The socket of the join endpoint, which the gateway opens to clients without a certificate.
pub(crate) fn join_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("join.sock")
}

/// Serves the join endpoint until `shutdown`.
pub(crate) fn serve(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let state = State { config: config.clone(), store: store.clone() };
    let service = Service::new(Arc::new(state)).on(&JOIN, |state: &State, _, request| state.join(&request));
    service.listen(&join_socket(&config.run_dir), shutdown)?;
    Ok(())
}

fn internal(error: impl Into<anyhow::Error>) -> ApiError {
    ApiError::new(Code::Internal, format!("{:#}", error.into()))
}

impl State {
    fn join(&self, request: &JoinRequest) -> Result<JoinReply, ApiError> {
        let encryption = crate::encryption::current(&self.config, &self.store)?;
        let policy = Policy {
            needs_wireguard: encryption.needs_wireguard(),
            http_port: self.config.http_port,
            ssh_port: self.config.ssh_port,
            subnet: self.config.subnet,
            architecture: types::artifact::ARCHITECTURE,
            has_external_store: self.config.store.is_some(),
        };
        let token = Policy::token(request)?;
        let stored = TOKENS.get(&self.store, &[&token.name()])?;
        let invitation = policy.authorize(request, &token, stored, os::clock::wall().unix_millis())?;
        let keys = keyring::text(&self.config).map_err(internal)?;
        let issuer = ca::load(&self.config, &self.store).map_err(internal)?;
        let certificate = ca::sign(&issuer, &request.public_key, &Profile::host(request.host.as_str()))
            .map_err(|error| ApiError::invalid("public_key", &error.to_string()))?;
        let store_files = if request.names_etcd { BTreeMap::new() } else { self.store_files().map_err(internal)? };
        for _ in 0..TRIES_MAX {
            let allocations = self.allocations(&request.host)?;
            let admission = policy.admit(request, &invitation, &allocations, os::clock::wall().unix_millis())?;
            if self.commit(&admission)? {
                log::info!(host:% = request.host; "a host joins the cluster");
                return Ok(JoinReply {
                    cluster: self.config.cluster.clone(),
                    domain: self.config.domain.clone(),
                    certificate,
                    authority: issuer.certificate().to_owned(),
                    subnet: admission.subnet.to_string(),
                    members: self.members()?,
                    trusted_proxies: self.config.trusted_proxies.clone(),
                    trusted_headers: self.config.trusted_headers.clone(),
                    proxy_protocol_from: self.config.proxy_protocol_from.clone(),
                    https_port: self.config.https_port,
                    no_dashboard: self.config.no_dashboard,
                    hosts: self.hosts()?,
                    ring: keys,
                    encryption,
                    store: self.config.store.clone(),
                    store_files,
                });
            }
            if TOKENS.get(&self.store, &[invitation.name()])?.is_none() {
                return Err(Fault::InvitationInvalid.error("the token was used just now"));
            }
        }
        Err(ApiError::retryable(Code::Conflict, "too many hosts are joining at once".to_owned()))
    }

    fn allocations(&self, host: &HostId) -> Result<Allocations, ApiError> {
        let is_id_taken = HOSTS.get(&self.store, &[host.as_str()])?.is_some();
        let (taken, _) = SUBNETS.list(&self.store, &[])?;
        let (quarantined, _) = RESTING.list(&self.store, &[])?;
        Ok(Allocations {
            is_id_taken,
            subnets: taken.iter().filter_map(|row| row.id.parse().ok()).into_set(),
            quarantined: quarantined.iter().filter_map(|row| Some((row.id.parse().ok()?, row.value))).into_map(),
        })
    }

    /// Deletes the token and records the host and its subnet in one transaction. Returns false after a conflict.
    fn commit(&self, admission: &Admission) -> Result<bool, ApiError> {
        let record = HostRecord {
            joined_ms: os::clock::wall().unix_millis(),
            key: admission.key.clone(),
            ring: keyring::ids(&self.config).map_err(internal)?,
        };
        let mut txn = Txn::new().delete(&TOKENS.key(&[admission.invitation.name()]));
        for (key, revision) in admission.conditions() {
            txn = txn.if_unchanged(&key, revision);
        }
        // An older version does not delete the keys of a host that it removes.
        txn = txn.delete(&api::encryption::REPORTS.key(&[admission.host.as_str()]));
        txn = HOSTS.put_in(txn, &[admission.host.as_str()], &record);
        txn = SUBNETS.put_in(txn, &[&admission.subnet.number().to_string()], &admission.host);
        Ok(self.store.txn(txn, Repeat::Harmful)?.succeeded)
    }

    /// All members with their keys. They connect to the new host before it can read the store.
    fn hosts(&self) -> Result<BTreeMap<HostId, String>, ApiError> {
        let (rows, _) = HOSTS.list(&self.store, &[])?;
        Ok(rows.into_iter().filter_map(|row| Some((HostId::parse(&row.id).ok()?, row.value.key))).into_map())
    }

    /// See [`JoinReply::store_files`].
    fn store_files(&self) -> Result<BTreeMap<String, Confidential>> {
        let mut files = BTreeMap::new();
        let Some(url) = &self.config.store else { return Ok(files) };
        for (name, path) in Etcd::parse(url)?.files() {
            let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            files.insert(name.to_owned(), Confidential(text));
        }
        Ok(files)
    }

    /// The peer addresses of the built-in store's members.
    fn members(&self) -> Result<Vec<String>, ApiError> {
        if self.config.store.is_some() {
            return Ok(Vec::new());
        }
        let store = Client::socket(&api::paths::store_socket(&self.config.run_dir));
        let members = maintenance::members(&store)?.members;
        let address = |url: &String| url.rsplit_once("://").map_or(url.clone(), |(_, address)| address.to_owned());
        Ok(members.iter().flat_map(|member| member.peer_urls.iter().map(address)).collect())
    }
}
