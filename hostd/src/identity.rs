//! The cluster's identity on its way into backups, and back into a restored cluster.
//!
//! `slipway init --restore` leaves it in a file. The first daemon takes its CA from there, and stores the API's certificate and the
//! SSH host key before anything can create new ones.

use std::path::PathBuf;

use anyhow::Result;
use api::acme::{self, ACCOUNTS};
use api::objects::{AUTHORITY_SETTING, HOST_KEYS, LATEST, SETTINGS, Setting, chosen_domain};
use api::trust::{AUTHORITY, AUTHORITY_ID, OUTSIDE};
use backup::Identity;
use os::file::Durability;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use store_client::table::Table;
use store_client::{Repeat, StoreClient, Txn};

use crate::config::Config;
use crate::core::keyring::CLUSTER_OWNER;
use crate::keyring::file::{open_for, seal_for};

fn file(config: &Config) -> PathBuf {
    config.data_dir.join("identity-initial.json")
}

/// Saves the identity that this host's new cluster is to have.
pub fn set_initial(config: &Config, identity: &Identity) -> Result<()> {
    Ok(os::file::replace(&file(config), &serde_json::to_vec(identity)?, 0o600, Durability::Synced)?)
}

/// That identity, until it is in the store.
pub(crate) fn initial(config: &Config) -> Result<Option<Identity>> {
    Ok(os::file::read_if_exists(&file(config))?.map(|text| serde_json::from_slice(&text)).transpose()?)
}

/// Every private key of an identity, with the owner that it is sealed for.
fn keys(identity: &mut Identity) -> Vec<(&'static str, &mut String)> {
    let own = identity.ca.iter_mut().map(|ca| &mut ca.key).chain(identity.api.iter_mut().map(|api| &mut api.key));
    let binding = identity.acme.iter_mut().flat_map(|settings| &mut settings.binding).map(|binding| &mut binding.key.0);
    let of_acme = binding.chain(identity.accounts.values_mut().map(|account| &mut account.key.0));
    let ssh = identity.ssh_key.iter_mut().map(|key| (api::receiver::SERVICE, &mut key.0));
    own.map(|key| (CLUSTER_OWNER, key)).chain(of_acme.map(|key| (acme::OWNER, key))).chain(ssh).collect()
}

fn sealed(config: &Config, store: &StoreClient, mut identity: Identity) -> Result<Identity> {
    for (owner, key) in keys(&mut identity) {
        *key = seal_for(config, store, owner, key)?;
    }
    Ok(identity)
}

fn add<T: Serialize + DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    id: &str,
    value: Option<&T>,
) -> Result<()> {
    if let Some(value) = value {
        store.txn(table.put_in(Txn::new().if_absent(&table.key(&[id])), &[id], value), Repeat::Harmless)?;
    }
    Ok(())
}

/// Puts the initial identity into the store, if there is one.
pub(crate) fn apply_initial(config: &Config, store: &StoreClient) -> Result<()> {
    let Some(identity) = initial(config)? else { return Ok(()) };
    let identity = sealed(config, store, identity)?;
    add(store, &SETTINGS, AUTHORITY_SETTING, identity.ca.map(|ca| Setting { value: ca.certificate }).as_ref())?;
    let generation = (identity.stack_generation > 0).then(|| Setting { value: identity.stack_generation.to_string() });
    add(store, &SETTINGS, api::objects::STACK_SETTING, generation.as_ref())?;
    add(store, &OUTSIDE, AUTHORITY_ID, identity.api.as_ref())?;
    add(store, &HOST_KEYS, LATEST, identity.ssh_key.as_ref())?;
    Ok(os::file::remove_if_exists(&file(config))?)
}

/// Stores the ACME accounts and settings of an identity, unless the cluster has its own.
pub(crate) fn adopt_acme(config: &Config, store: &StoreClient, identity: &Identity) -> Result<()> {
    let identity = sealed(config, store, identity.clone())?;
    identity.accounts.iter().try_for_each(|(id, account)| add(store, &ACCOUNTS, id, Some(account)))?;
    add(store, &acme::SETTINGS, acme::OWN, identity.acme.as_ref())
}

/// The cluster's identity, with its keys decrypted.
pub(crate) fn current(config: &Config, store: &StoreClient) -> Result<Identity> {
    let mut identity = Identity {
        cluster: config.cluster.clone(),
        domain: chosen_domain(store)?.unwrap_or_else(|| config.domain.clone()),
        http_port: config.http_port,
        https_port: config.https_port,
        ssh_port: config.ssh_port,
        stack_generation: api::objects::stack_generation(store)?,
        port: config.port,
        encrypted: crate::encryption::current(config, store)?.target.generation().is_some(),
        ca: AUTHORITY.get(store, &[AUTHORITY_ID])?.map(|row| row.value),
        api: OUTSIDE.get(store, &[AUTHORITY_ID])?.map(|row| row.value),
        ssh_key: HOST_KEYS.get(store, &[LATEST])?.map(|row| row.value),
        acme: acme::SETTINGS.get(store, &[acme::OWN])?.map(|row| row.value),
        accounts: ACCOUNTS.list(store, &[])?.0.into_iter().map(|row| (row.id, row.value)).into_map(),
    };
    for (owner, key) in keys(&mut identity) {
        *key = open_for(config, owner, key)?;
    }
    Ok(identity)
}
