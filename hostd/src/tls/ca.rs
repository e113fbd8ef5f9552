//! The cluster's CA, and the certificate that identifies this host to other hosts.
//!
//! The first host creates the CA and moves its key into the store, sealed with the keyring. Every host can therefore admit other hosts
//! and renew its own certificate. A joining host gets its first certificate from the host that admits it.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::objects::{AUTHORITY_SETTING, PIN_SETTING, SETTINGS, Setting};
use api::trust::{AUTHORITY, AUTHORITY_ID, CaRecord, HOSTS, HostRecord, OUTSIDE, OutsideRecord, SUBNETS};
use containerd_lite::Agent;
use os::file::Durability;
use os::signal::Shutdown;
use rpc::tls::TlsFiles;
use store_client::{Repeat, StoreClient, Txn};
use trust::{ClusterCa, Secret, Subject, TrustError};

use crate::config::Config;
use crate::core::certificates::{Profile, needs_renewal, renewal_warning};
use crate::{identity, keyring};

/// Interval between checks of the certificates.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between comparisons of this host's files with the store, once they agree.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);

/// The name of the warning about a renewal that keeps failing.
const CONDITION: &str = "certificate";

/// Delay between attempts to put the CA into the store.
const RETRY_DELAY: Duration = Duration::from_secs(1);

fn path(config: &Config, name: &str) -> PathBuf {
    config.data_dir.join("trust").join(name)
}

/// The files of this host's certificate and key, and of the CA that verifies other hosts.
pub fn files(config: &Config) -> TlsFiles {
    TlsFiles {
        certificate: path(config, "host.crt"),
        key: path(config, "host.key"),
        authority: Some(path(config, "authority.crt")),
        name: Some(Subject::Host(String::new()).name(&config.cluster)),
    }
}

/// The files of the pinned certificate that every host presents to API clients.
pub(crate) fn api_files(config: &Config) -> TlsFiles {
    TlsFiles { certificate: path(config, "outside.crt"), key: path(config, "outside.key"), authority: None, name: None }
}

/// Copies the API's pinned certificate from the store to disk, and creates it if the store has none.
fn sync_api_certificate(config: &Config, store: &StoreClient) -> Result<()> {
    let record = match OUTSIDE.get(store, &[AUTHORITY_ID])? {
        Some(row) => row.value,
        None => {
            let authority = load(config, store)?;
            let key = Secret::new()?;
            let own = sign(&authority, &key.public(), &Profile::api(&config.domain))?;
            let record = OutsideRecord {
                certificate: format!("{own}{}", authority.certificate()),
                key: keyring::seal(config, store, &key.pem())?,
            };
            let txn = Txn::new().if_absent(&OUTSIDE.key(&[AUTHORITY_ID]));
            let txn = OUTSIDE.put_in(txn, &[AUTHORITY_ID], &record);
            // Jobs cannot read the CA's row, so the controller serves its certificate from this setting.
            let known = Setting { value: authority.certificate().to_owned() };
            if !store.txn(SETTINGS.put_in(txn, &[AUTHORITY_SETTING], &known), Repeat::Harmless)?.succeeded {
                // The next check finds the row.
                anyhow::bail!("another host was first, or a response was lost");
            }
            record
        }
    };
    // The controller serves the pin to clients.
    let pin = Setting { value: rpc::tls::pin_of(&trust::der_of(&record.certificate)?) };
    if SETTINGS.get(store, &[PIN_SETTING])?.is_none_or(|row| row.value != pin) {
        SETTINGS.put(store, &[PIN_SETTING], &pin, None)?;
    }
    let key = keyring::open(config, &record.key)?;
    for (name, text) in [("outside.key", &key), ("outside.crt", &record.certificate)] {
        if os::file::read_if_exists(&path(config, name))?.as_deref() != Some(text.as_bytes()) {
            os::file::replace(&path(config, name), text.as_bytes(), 0o600, Durability::Synced)?;
        }
    }
    Ok(())
}

/// Writes this host's key, the CA's certificate and this host's certificate. The last marks the set as complete.
pub fn write(config: &Config, key: &str, authority: &str, certificate: &str) -> Result<()> {
    os::file::make_dir(&config.data_dir.join("trust"), 0o700)?;
    // A joining host has only the CA's digest, so the chain must include the CA.
    let chain = format!("{certificate}{authority}");
    for (name, text) in [("host.key", key), ("authority.crt", authority), ("host.crt", &chain)] {
        os::file::replace(&path(config, name), text.as_bytes(), 0o600, Durability::Synced)?;
    }
    Ok(())
}

/// Creates the CA and this host's certificate, unless the host has one.
pub(crate) fn ensure(config: &Config) -> Result<()> {
    if path(config, "host.crt").exists() {
        return Ok(());
    }
    let authority = match identity::initial(config)?.and_then(|identity| identity.ca) {
        Some(restored) => ClusterCa::from_pem(&config.cluster, &restored.certificate, &restored.key)?,
        None => ClusterCa::found(&config.cluster, os::clock::wall())?,
    };
    os::file::make_dir(&config.data_dir.join("trust"), 0o700)?;
    os::file::replace(&path(config, "authority.key"), authority.key().as_bytes(), 0o600, Durability::Synced)?;
    keyring::ensure(config)?;
    issue(config, &authority)
}

/// This host's private key, or a new one. Renewal keeps the key, since other hosts identify this one by it.
fn secret(config: &Config) -> Result<Secret> {
    Ok(match os::file::read_if_exists(&path(config, "host.key"))? {
        Some(pem) => Secret::from_pem(&String::from_utf8(pem)?)?,
        None => Secret::new()?,
    })
}

/// This host's public key, once the store should have it. The first host keeps the CA's key until it has registered itself.
pub(crate) fn registered_key(config: &Config) -> Result<Option<String>> {
    if path(config, "authority.key").exists() || !path(config, "host.key").exists() {
        return Ok(None);
    }
    Ok(Some(secret(config)?.public()))
}

/// A new certificate for this host.
fn issue(config: &Config, authority: &ClusterCa) -> Result<()> {
    let key = secret(config)?;
    let certificate = sign(authority, &key.public(), &Profile::host(config.host.as_str()))?;
    write(config, &key.pem(), authority.certificate(), &certificate)
}

/// Loads the CA from the store.
pub(crate) fn load(config: &Config, store: &StoreClient) -> Result<ClusterCa> {
    let row = AUTHORITY.get(store, &[AUTHORITY_ID])?.context("the store has no CA yet")?;
    let key = keyring::open(config, &row.value.key).context("read the key of the cluster's CA")?;
    Ok(ClusterCa::from_pem(&config.cluster, &row.value.certificate, &key)?)
}

/// Issues a certificate for `public_key`, in PEM.
pub(crate) fn sign(issuer: &ClusterCa, public_key: &str, profile: &Profile) -> Result<String, TrustError> {
    issuer.sign(public_key, &profile.subject, os::clock::wall(), profile.lifetime)
}

/// Starts the thread that puts the CA into the store and renews this host's certificate until `shutdown`.
pub(crate) fn start(config: &Config, agent: &Agent, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let config = config.clone();
    let store = store.clone();
    let shutdown = shutdown.clone();
    let agent = agent.clone();
    os::thread::spawn("trust", move || maintain(&config, &agent, &store, &shutdown))?;
    Ok(())
}

fn maintain(config: &Config, agent: &Agent, store: &StoreClient, shutdown: &Shutdown) {
    while let Err(error) = identity::apply_initial(config, store).and_then(|()| register_first_host(config, store)) {
        log::debug!(error:% = format!("{error:#}"); "the CA is not in the store yet");
        if shutdown.wait_for(RETRY_DELAY) {
            return;
        }
    }
    let (mut first, mut sync_at) = (true, os::clock::now());
    while !shutdown.wait_for(if std::mem::take(&mut first) { Duration::ZERO } else { CHECK_INTERVAL }) {
        if os::clock::now() >= sync_at && sync(config, store) {
            sync_at = os::clock::now().after(SYNC_INTERVAL);
        }
        let written = std::fs::metadata(path(config, "host.crt")).map_or(0, |metadata| metadata.mtime());
        let written = u64::try_from(written).unwrap_or(0);
        let now = os::clock::wall().unix_millis() / 1000;
        if !needs_renewal(written, now) {
            agent.set_condition(CONDITION, None);
            continue;
        }
        let renewed = load(config, store).and_then(|authority| issue(config, &authority));
        agent.set_condition(CONDITION, renewal_warning(written, now).filter(|_| renewed.is_err()));
        match renewed {
            Ok(()) => log::info!("this host's certificate was renewed"),
            Err(error) => log::warn!(error:% = format!("{error:#}"); "cannot renew this host's certificate; retrying"),
        }
    }
}

/// Exchanges the API's certificate and this host's key with the store. Returns whether both are done.
fn sync(config: &Config, store: &StoreClient) -> bool {
    let synced = sync_api_certificate(config, store)
        .inspect_err(|error| log::debug!(error:% = format!("{error:#}"); "the API certificate is not available yet"));
    let published = publish_key(config, store)
        .inspect_err(|error| log::debug!(error:% = format!("{error:#}"); "this host's key is not in the list yet"));
    synced.is_ok() && published.is_ok()
}

/// Adds this host's key to the member list, if it joined under a version that recorded none.
fn publish_key(config: &Config, store: &StoreClient) -> Result<()> {
    let id = [config.host.as_str()];
    let Some(row) = HOSTS.get(store, &id)?.filter(|row| row.value.key.is_empty()) else { return Ok(()) };
    let record = HostRecord { key: secret(config)?.public(), ..row.value };
    let txn = Txn::new().if_unchanged(&HOSTS.key(&id), row.revision);
    let _ = store.txn(HOSTS.put_in(txn, &id, &record), Repeat::Harmless)?;
    Ok(())
}

/// On the first host, moves the CA into the store and records the host as a member.
fn register_first_host(config: &Config, store: &StoreClient) -> Result<()> {
    let file = path(config, "authority.key");
    let Some(key) = os::file::read_if_exists(&file)? else { return Ok(()) };
    let certificate = std::fs::read_to_string(path(config, "authority.crt"))?;
    let record = CaRecord { certificate, key: keyring::seal(config, store, &String::from_utf8(key)?)? };
    let (host, joined_ms) = (config.host.as_str(), os::clock::wall().unix_millis());
    let mut txn = Txn::new().if_absent(&AUTHORITY.key(&[AUTHORITY_ID]));
    txn = AUTHORITY.put_in(txn, &[AUTHORITY_ID], &record);
    txn = HOSTS.put_in(txn, &[host], &HostRecord { joined_ms, key: secret(config)?.public(), ring: Vec::new() });
    txn = SUBNETS.put_in(txn, &[&config.subnet.number().to_string()], &config.host);
    // If the CA is in the store already, an earlier attempt succeeded and only the file is left.
    store.txn(txn, Repeat::Harmless)?;
    Ok(os::file::remove_if_exists(&file)?)
}
