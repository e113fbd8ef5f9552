//! The files in a snapshot of the cluster: format version 1.
//!
//! ```text
//! manifest.json    the snapshots that hold its volumes, blobs and stack layers, and the histories of its datastores
//! objects.jsonl    one BackupObject per line, in the order in which they are restored
//! identity.json    the cluster's id, domain, ports and private keys
//! ```

use std::collections::BTreeMap;

use api::acme::{Account, AcmeSettings};
use api::backup_tables::SavedVolume;
use api::controller::{BackupHead, BackupObject};
use api::keyring::Confidential;
use api::trust::{CaRecord, OutsideRecord};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use types::{AppId, Digest, Fault, VolumeName};

use crate::context::Result;
use crate::restic::{Alive, Repository};

pub(crate) const VERSION: u32 = 1;

pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const OBJECTS: &str = "objects.jsonl";
pub(crate) const IDENTITY: &str = "identity.json";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    pub(crate) head: BackupHead,
    pub(crate) hosts: usize,
    pub(crate) schedule: api::controller::BackupSchedule,
    /// The ancestors of its history, as in the settings.
    pub(crate) ancestors: Vec<(String, u64)>,
    /// Each volume with its latest backup, if it has one.
    pub(crate) volumes: BTreeMap<VolumeName, Option<SavedVolume>>,
    /// The snapshot that holds each blob, as `blobs/SHA256`.
    pub(crate) blobs: BTreeMap<Digest, String>,
    /// The number that identifies the history of each datastore that has a bucket of its own.
    pub(crate) buckets: BTreeMap<AppId, u64>,
    /// The stack layers of its artifacts and of the git receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stack: Option<crate::layers::SavedLayers>,
}

/// Everything by which clients recognize a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    /// The cluster's id.
    pub cluster: String,
    /// Its domain.
    pub domain: String,
    /// The routers' HTTP port.
    pub http_port: u16,
    /// Their HTTPS port.
    pub https_port: Option<u16>,
    /// The port for pushes by SSH.
    pub ssh_port: u16,
    /// The cluster port, if it is open.
    pub port: Option<u16>,
    /// Whether job traffic between hosts is encrypted.
    pub encrypted: bool,
    /// The generation of the stack.
    pub stack_generation: u64,
    /// The CA.
    pub ca: Option<CaRecord>,
    /// The API's certificate, which clients pin.
    pub api: Option<OutsideRecord>,
    /// The private SSH host key.
    pub ssh_key: Option<Confidential>,
    /// The settings of automatic certificates.
    pub acme: Option<AcmeSettings>,
    /// The ACME accounts, by their ids in the store.
    pub accounts: BTreeMap<String, Account>,
}

fn parse<T: DeserializeOwned>(name: &str, text: &[u8]) -> Result<T> {
    serde_json::from_slice(text)
        .map_err(|error| Fault::BackupDamaged.error(format!("{name} of the backup is invalid: {error}")))
}

pub(crate) fn manifest(repository: &Repository, snapshot: &str, alive: Alive<'_>) -> Result<Manifest> {
    let text = repository.read_file(snapshot, MANIFEST, alive)?;
    let version = parse::<serde_json::Value>(MANIFEST, &text)?["version"].as_u64().unwrap_or(0);
    if version != u64::from(VERSION) {
        let error =
            Fault::BackupDamaged.error(format!("the backup has format {version}, and this version reads {VERSION}"));
        return Err(error.hint("install a newer version of Slipway"));
    }
    parse(MANIFEST, &text)
}

pub(crate) fn objects(repository: &Repository, snapshot: &str, alive: Alive<'_>) -> Result<Vec<BackupObject>> {
    let text = repository.read_file(snapshot, OBJECTS, alive)?;
    text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(|line| parse(OBJECTS, line)).collect()
}

pub(crate) fn identity(repository: &Repository, snapshot: &str, alive: Alive<'_>) -> Result<Identity> {
    parse(IDENTITY, &repository.read_file(snapshot, IDENTITY, alive)?)
}
