//! The keyring's three sockets: sealing and opening for the controller, opening certificate keys for routers, and handing the keys
//! themselves to other hosts.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use api::keyring::{
    Confidential, KEYS, KeyRecord, KeyringKey, KeyringStatus, NewSeals, OPEN, OPEN_ROUTE_KEYS, ROTATE, ROUTERS, SEAL,
    STATUS,
};
use api::paths;
use containerd_lite::Agent;
use containerd_lite::secrets::SecretError;
use os::clock::WallTime;
use os::signal::Shutdown;
use rpc_server::Service;
use rpc_server::serve::Listening;
use store_client::StoreClient;
use trust::Key;
use types::{ApiError, Code, HostId};

use super::file::{key_ids, key_record, save};
use super::keeper::Keeper;
use super::sweep::{self, Mode};
use crate::config::Config;
use crate::core::keyring::{self as decide, Sealing};
use crate::membership::members::Members;
use crate::permissions::{self, Socket};

/// Timeout for sealing while a new cluster activates its first key.
const FIRST_KEY_WAIT: Duration = Duration::from_secs(10);

/// The socket from which other hosts fetch the keys, through the gateway.
pub(crate) fn keys_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("keys.sock")
}

/// Serves the keyring and keeps it in step with the cluster's, until `shutdown`.
pub(crate) fn start(
    config: &Config,
    members: &Members,
    store: &StoreClient,
    agent: &Agent,
    shutdown: &Shutdown,
) -> Result<Vec<Listening>> {
    let keeper = Arc::new(Keeper::new(config, members, store));
    let peers = |socket| permissions::of(config, socket);
    let service = Service::new(Arc::clone(&keeper))
        .on(&SEAL, |keeper, _, new| keeper.seal(&new))
        .on(&OPEN, |keeper, _, sealed| keeper.open(decide::open_owner(&sealed.owner)?, &sealed.values))
        .on(&STATUS, |keeper, _, ()| keeper.status())
        .on(&ROTATE, |keeper, _, ()| keeper.rotate());
    let sealing = service.listen_to(peers(Socket::Keyring), &paths::keyring_socket(&config.run_dir), shutdown)?;
    let service = Service::new(Arc::clone(&keeper)).on(&KEYS, |keeper, _, ()| Ok(Confidential(keeper.ring()?.text())));
    let giving = service.listen_to(peers(Socket::Keys), &keys_socket(&config.run_dir), shutdown)?;
    let service = Service::new(Arc::clone(&keeper)).on(&OPEN_ROUTE_KEYS, |keeper, _, keys| keeper.open(ROUTERS, &keys));
    let opening = service.listen_to(peers(Socket::RouteKeys), &paths::route_keys_socket(&config.run_dir), shutdown)?;
    let agent = agent.clone();
    let (changed, shutdown) = (keeper.changes(shutdown)?, shutdown.clone());
    os::thread::spawn("ring", move || keeper.run(&agent, &changed, &shutdown))?;
    Ok(vec![sealing, giving, opening])
}

fn internal(error: &anyhow::Error) -> ApiError {
    ApiError::new(Code::Internal, format!("{error:#}"))
}

impl Keeper {
    fn seal(&self, new: &NewSeals) -> Result<Vec<String>, ApiError> {
        let known = os::clock::wait_for(FIRST_KEY_WAIT, || Some(self.sealing()).filter(|now| *now != Sealing::Unknown));
        let key = match known {
            Some(Sealing::With(key)) => key,
            // Plain values are sealed as soon as a key is active: see `sweep`.
            Some(_) => return Ok(new.values.iter().map(|new| new.value.0.clone()).collect()),
            None => {
                let error = ApiError::retryable(Code::Unavailable, "the cluster has no key yet that could seal this");
                return Err(error.hint("try again in a moment; `slipway host log` shows the reason"));
            }
        };
        let ring = self.ring()?;
        let owner = decide::seal_owner(&new.owner)?;
        let seal = |new: &api::keyring::NewSeal| {
            let same = |before: &&String| {
                types::secret::key_of(before) == Some(&key) && ring.open(owner, before).as_ref() == Ok(&new.value.0)
            };
            match new.before.as_ref().filter(same) {
                Some(before) => Ok(before.clone()),
                None => ring.seal(&key, owner, &new.value.0).map_err(|error| no_key(error.into())),
            }
        };
        new.values.iter().map(seal).collect()
    }

    fn open(&self, owner: &str, texts: &[String]) -> Result<Vec<Option<Confidential>>, ApiError> {
        let ring = self.ring()?;
        Ok(texts.iter().map(|text| ring.open(owner, text).ok().map(Confidential)).collect())
    }

    /// Adds a key, unless a rotation is in progress.
    fn rotate(&self) -> Result<KeyringStatus, ApiError> {
        {
            let _lock = self.lock_file();
            let (record, revision) = self.record()?;
            let mut ring = self.ring()?;
            let key = Key::new(os::clock::wall());
            let id = key.id().to_owned();
            if let Some(record) = decide::rotate(&record, &key_ids(&ring), key_record(&key)) {
                ring.add(&[key]);
                // The file comes first: a key that is listed in the store and held by no host is useless.
                save(&self.path, &ring).map_err(|error| internal(&error))?;
                if !self.write(revision, &record)? {
                    return Err(
                        ApiError::retryable(Code::Conflict, "the keyring was changed just now").hint("try again")
                    );
                }
                log::info!(key = id; "new key created");
            }
        }
        self.status()
    }

    fn status(&self) -> Result<KeyringStatus, ApiError> {
        let (record, _) = self.record()?;
        let found =
            sweep::sweep(&self.store, &self.ring()?, &record.seals, Mode::Count).map_err(|error| internal(&error))?;
        let hosts = self.hosts(&self.ring()?).map_err(|error| internal(&error))?;
        let key = |key: &KeyRecord| KeyringKey {
            id: key.id.clone(),
            created_at: WallTime::from_unix_millis(key.created_ms).to_string(),
            seals: key.id == record.seals,
            values: found.values.get(&key.id).copied().unwrap_or(0),
            missing: hosts
                .iter()
                .filter(|host| !host.keys.contains(&key.id))
                .filter_map(|host| HostId::parse(&host.id).ok())
                .collect(),
            is_lost: !hosts.iter().any(|host| host.keys.contains(&key.id)),
        };
        let is_settled = record.settled && record.keys.len() == 1;
        Ok(KeyringStatus { keys: record.keys.iter().map(key).collect(), plain: found.plain, settled: is_settled })
    }
}

/// The error for a lost active key. A new key can be created, but values sealed with the lost one are unreadable.
fn no_key(error: SecretError) -> ApiError {
    ApiError::from(error).hint(
        "no host has the active key: restore the file trust/ring from a copy, or create a new key with `slipway secrets rotate`",
    )
}
