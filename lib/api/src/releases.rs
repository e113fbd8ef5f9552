//! Releases in the store, where they share the values that did not change.
//!
//! A *base* is a full copy of one release's variables, files, metadata and process types. A row of format 2 names a base of its app,
//! and holds only what differs from it, so any release takes two reads. A row of format 1 is a whole release.
//!
//! Earlier versions refuse rows of format 2. They are written only while [`Format::Shared`] is set, and [`unshare`] converts them
//! back.

pub mod sharing;

use host_api::objects::LATEST;
use serde::{Deserialize, Serialize};
use store_client::index::Index;
use store_client::table::{Row, Table};
use store_client::{Repeat, StoreClient, StoreError, Txn};
use types::AppId;
use types::app::Release;

pub use self::sharing::{BaseRef, StoredRelease};

/// The rows of releases, by id.
pub const RELEASE_ROWS: Table<StoredRelease> = Table::new("objects/releases/")
    .indexed(&[RELEASES_BY_ARTIFACT, RELEASES_BY_MOUNT])
    .versioned(2, |stored| if stored.base.is_some() { 2 } else { 1 });

/// Releases by artifact, app and number.
pub const RELEASES_BY_ARTIFACT: Index<StoredRelease> =
    Index::new("objects/index/artifact-releases/", |StoredRelease { own, .. }| {
        own.artifacts.iter().map(|artifact| format!("{artifact}/{}/{:012}", own.app_id, own.version)).collect()
    });

/// Releases by the other apps whose volumes they mount.
pub const RELEASES_BY_MOUNT: Index<StoredRelease> =
    Index::new("objects/index/mounting-releases/", |StoredRelease { own, .. }| {
        let containers = own.processes.values().filter_map(|spec| spec.container.as_ref());
        containers.flat_map(|container| container.volume_owners.values()).map(AppId::to_string).collect()
    });

/// Bases, by app id and their own id. Only a rotation of keys rewrites one.
pub const RELEASE_BASES: Table<Release> = Table::new("objects/release-bases/");

/// The format in which releases are written: one row, [`LATEST`]. Without it they are written whole.
pub const RELEASE_FORMAT: Table<Format> = Table::new("objects/release-format/");

/// The store format that each running controller reads, by its job. A controller of an earlier version has no row.
pub const CONTROLLER_FORMATS: store_client::table::SmallTable<u32> =
    store_client::table::SmallTable::new("objects/controller-formats/");

/// The format in which releases are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "format")]
pub enum Format {
    /// Format 2.
    Shared,
    /// Format 1, for an earlier version.
    Whole {
        /// The time before which the controller does not return to format 2, in Unix milliseconds.
        until_ms: u64,
    },
}

/// Whole releases, by id.
pub const RELEASES: Releases = Releases;

/// See [`RELEASES`].
#[derive(Clone, Copy, Debug)]
pub struct Releases;

impl Releases {
    /// The key of a release's row.
    #[must_use]
    pub fn key(self, id: &[&str]) -> String {
        RELEASE_ROWS.key(id)
    }

    /// The release with that id.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn get(self, store: &StoreClient, id: &[&str]) -> Result<Option<Row<Release>>, StoreError> {
        Reader::new(store).get(&id.join("/"))
    }

    /// Write a release whole, as part of a transaction.
    #[must_use]
    pub fn put_in(self, txn: Txn, id: &[&str], release: &Release) -> Txn {
        RELEASE_ROWS.put_in(txn, id, &StoredRelease::whole(release.clone()))
    }

    /// Write a release whole.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn put(self, store: &StoreClient, id: &[&str], release: &Release) -> Result<u64, StoreError> {
        RELEASE_ROWS.put(store, id, &StoredRelease::whole(release.clone()), None)
    }
}

/// Reads releases, and keeps the last base for the next one.
#[derive(Debug)]
pub struct Reader<'a> {
    store: &'a StoreClient,
    base: Option<Row<Release>>,
}

impl<'a> Reader<'a> {
    /// A reader without a base.
    #[must_use]
    pub fn new(store: &'a StoreClient) -> Reader<'a> {
        Reader { store, base: None }
    }

    /// The release with that id.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn get(&mut self, id: &str) -> Result<Option<Row<Release>>, StoreError> {
        RELEASE_ROWS.get(self.store, &[id])?.map_or(Ok(None), |row| self.complete(row))
    }

    /// The release of a row; none if it has been deleted since the row was read.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub fn complete(&mut self, row: Row<StoredRelease>) -> Result<Option<Row<Release>>, StoreError> {
        let Some(id) = row.value.base_id() else { return Ok(Some(row.map(|stored| stored.own))) };
        if self.base.as_ref().is_none_or(|base| base.id != id) {
            self.base = RELEASE_BASES.get(self.store, &[&id])?;
        }
        if let Some(base) = &self.base {
            return Ok(Some(row.map(|stored| stored.unpack(&base.value))));
        }
        // A base is deleted after the last row that names it.
        match RELEASE_ROWS.get(self.store, &[&row.id])? {
            Some(now) if now.revision == row.revision => {
                let source = serde::de::Error::custom(format!("its base {id} is missing"));
                Err(StoreError::Decode { key: RELEASE_ROWS.key(&[&row.id]), source })
            }
            now => now.map_or(Ok(None), |now| self.complete(now)),
        }
    }

    /// The base that was read last.
    #[must_use]
    pub fn base(&self) -> Option<&Row<Release>> {
        self.base.as_ref()
    }
}

/// Whether some host runs a version that cannot read all releases.
///
/// # Errors
/// See [`StoreError`].
pub fn must_unshare(store: &StoreClient) -> Result<bool, StoreError> {
    let is_on = || Ok(RELEASE_FORMAT.get(store, &[LATEST])?.is_some_and(|row| row.value == Format::Shared));
    Ok(!all_hosts_read_shared(store)? && (is_on()? || RELEASE_BASES.count(store, &[])? > 0))
}

/// Whether every host's daemon reads format 2.
///
/// # Errors
/// See [`StoreError`].
pub fn all_hosts_read_shared(store: &StoreClient) -> Result<bool, StoreError> {
    Ok(crate::cell::HOSTS.list(store, &[])?.0.iter().all(|row| row.value.store_format >= 2))
}

/// Make every release readable for earlier versions, and keep it so until `until_ms`; returns the number of rows that were
/// rewritten. It can be interrupted and repeated.
///
/// # Errors
/// See [`StoreError`].
pub fn unshare(store: &StoreClient, until_ms: u64) -> Result<usize, StoreError> {
    // Every write of format 2 is guarded by this row, so none follows.
    let held = RELEASE_FORMAT.put(store, &[LATEST], &Format::Whole { until_ms }, None)?;
    let mut rewritten = 0;
    for id in RELEASE_ROWS.scan(store).filter_map(|row| row.map(|row| row.value.base.map(|_| row.id)).transpose()) {
        let id = id?;
        loop {
            let mut reader = Reader::new(store);
            let Some(row) = reader.get(&id)? else { break };
            let mut txn = Txn::new().if_unchanged(&RELEASE_ROWS.key(&[&id]), row.revision);
            if let Some(base) = reader.base() {
                txn = txn.if_unchanged(&RELEASE_BASES.key(&[&base.id]), base.revision);
            }
            if store.txn(RELEASES.put_in(txn, &[&id], &row.value), Repeat::Harmless)?.succeeded {
                rewritten += 1;
                break;
            }
        }
    }
    let unchanged = Txn::new().if_unchanged(&RELEASE_FORMAT.key(&[LATEST]), held);
    match store.txn(unchanged.delete_prefix(RELEASE_BASES.prefix()), Repeat::Harmless)?.succeeded {
        true => Ok(rewritten),
        false if RELEASE_BASES.count(store, &[])? == 0 => Ok(rewritten),
        false => Ok(rewritten + unshare(store, until_ms)?),
    }
}
