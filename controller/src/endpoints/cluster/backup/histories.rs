//! A summary of every app's releases and deployments, from one pass over their tables.

use std::collections::BTreeMap;

use api::objects::{APP_DEPLOYMENTS, DEPLOYMENTS};
use api::releases::RELEASE_ROWS;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::app::App;
use types::{ApiError, AppId, ArtifactId};

/// The length of a digest. A client sends that of every app in one request.
const DIGEST_BYTES: usize = 12;

pub(super) struct Histories {
    /// For each app, a digest that changes when one of its releases or deployments is written or deleted.
    pub(super) digests: BTreeMap<AppId, String>,
    /// The artifacts of the releases, each with the name of one.
    pub(super) artifact_users: BTreeMap<ArtifactId, String>,
}

impl Histories {
    pub(super) fn read(store: &StoreClient, apps: &[App]) -> Result<Histories, ApiError> {
        let start = |app: &App| Sha256::new_with_prefix(app.id.as_str());
        let mut hashes = apps.iter().map(|app| (app.id.as_str(), (app, start(app)))).into_map();
        let mut artifact_users = BTreeMap::new();
        // The base of a release is rewritten only to seal the same values with another key.
        for row in RELEASE_ROWS.scan(store) {
            let row = row?;
            let release = row.value.own;
            let Some((app, hash)) = hashes.get_mut(release.app_id.as_str()) else { continue };
            hash.update(format!("release {} {}", row.id, row.revision));
            for artifact in release.artifacts {
                artifact_users.insert(artifact, format!("{} v{}", app.name, release.version));
            }
        }
        let mut revisions = BTreeMap::new();
        for record in store.scan(DEPLOYMENTS.prefix()).keys_only() {
            let record = record?;
            revisions.insert(record.key[DEPLOYMENTS.prefix().len()..].to_owned(), record.revision);
        }
        for record in store.scan(APP_DEPLOYMENTS.prefix()).keys_only() {
            let key = record?.key;
            if let Some((app, id)) = key[APP_DEPLOYMENTS.prefix().len()..].split_once('/')
                && let Some((_, hash)) = hashes.get_mut(app)
            {
                hash.update(format!("deployment {id} {:?}", revisions.get(id)));
            }
        }
        let finish = |(app, hash): (&App, Sha256)| (app.id.clone(), HEXLOWER.encode(&hash.finalize()[..DIGEST_BYTES]));
        Ok(Histories { digests: hashes.into_values().map(finish).into_map(), artifact_users })
    }
}
