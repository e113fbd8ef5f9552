//! An archive in the blob store: a row for each name.
//!
//! Each blob begins with the id of its datastore, so that no member can write, and then remove, a blob of another datastore.

use std::io::{self, Read as _};
use std::path::Path;

use api::blobs::BlobClient;
use api::datastore::{ARCHIVE, WANTED, WANTED_ID};
use api::objects::GARBAGE;
use bucket::Bucket;
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use store_client::{Repeat, StoreClient, Txn};
use types::{ApiError, Code, Digest};

use super::destination::{failed, folder_of};

/// The objects of one datastore.
pub(super) struct BlobArchive<'a> {
    pub(super) store: &'a StoreClient,
    pub(super) run_dir: &'a Path,
    pub(super) app: &'a str,
}

pub(super) fn broken(error: io::Error) -> ApiError {
    ApiError::retryable(Code::Unavailable, format!("transfer an object: {error}"))
}

impl BlobArchive<'_> {
    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>, ApiError> {
        let key = ARCHIVE.key(&[self.app, prefix]);
        let records = self.store.scan(&key).keys_only().collect::<Result<Vec<_>, _>>()?;
        Ok(records.iter().map(|record| record.key[key.len() - prefix.len()..].to_owned()).collect())
    }

    /// Read an object into an empty buffer. Returns whether it exists.
    pub(super) fn read(&self, name: &str, content: &mut Vec<u8>) -> Result<bool, ApiError> {
        let Some(row) = ARCHIVE.get(self.store, &[self.app, name])? else { return Ok(false) };
        let mut blob = match BlobClient::service(self.run_dir).get(&row.value) {
            Err(error) if error.is_not_found() => return Ok(false),
            blob => blob?,
        };
        io::copy(&mut blob.by_ref().take(self.app.len() as u64), &mut io::sink()).map_err(broken)?;
        blob.read_to_end(content).map(|_| true).map_err(broken)
    }

    pub(super) fn put(&self, name: &str, content: &[u8]) -> Result<(), ApiError> {
        let mut hash = Context::new(&SHA256);
        hash.update(self.app.as_bytes());
        hash.update(content);
        let digest = Digest::parse(&HEXLOWER.encode(hash.finish().as_ref())).expect("it is one");
        // The blob is marked as garbage until it has a name, in case this request is interrupted. A name always has the
        // same content, so the first write wins.
        GARBAGE.put(self.store, &[digest.as_str()], &os::clock::wall().unix_millis(), None)?;
        BlobClient::service(self.run_dir).put(&digest, &mut self.app.as_bytes().chain(content))?;
        let id = [self.app, name];
        let txn = Txn::new().if_present(&WANTED.key(&[self.app, WANTED_ID])).if_absent(&ARCHIVE.key(&id));
        self.store.txn(ARCHIVE.put_in(txn.delete(&GARBAGE.key(&[digest.as_str()])), &id, &digest), Repeat::Harmless)?;
        Ok(())
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), ApiError> {
        let Some(row) = ARCHIVE.get(self.store, &[self.app, name])? else { return Ok(()) };
        let txn = Txn::new().delete(&ARCHIVE.key(&[&row.id]));
        self.store
            .txn(GARBAGE.put_in(txn, &[row.value.as_str()], &os::clock::wall().unix_millis()), Repeat::Harmless)?;
        // Not left to the controller if that can be helped: pieces of the log are replaced every few seconds.
        if BlobClient::service(self.run_dir).delete(&row.value, None).is_ok() {
            GARBAGE.delete(self.store, &[row.value.as_str()])?;
        }
        Ok(())
    }
}

/// Move a datastore's objects from the blob store to the destination of scheduled backups. Its members see both meanwhile.
///
/// # Errors
/// If either is unreachable. The objects that were not moved stay.
pub fn move_to(destination: &Bucket, store: &StoreClient, run_dir: &Path, app: &str) -> Result<(), ApiError> {
    let archive = BlobArchive { store, run_dir, app };
    let mut content = crate::archive::buffer();
    // In reverse order, a backup's name arrives after its parts and its log.
    for name in archive.list("")?.iter().rev().filter(|name| bucket::is_valid_name(name)) {
        content.clear();
        if archive.read(name, &mut content)? {
            destination.put(&(folder_of(app) + name), &content).map_err(failed)?;
            archive.remove(name)?;
        }
    }
    Ok(())
}
