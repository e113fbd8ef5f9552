//! The blob store: content addressed by its SHA-256.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use host_types::{Code, Digest};
use http1::Method;
use rpc::client::{Body, CallError, Client, Response, with_query};
use rpc::endpoint::{Endpoint, Raw};
use serde::{Deserialize, Serialize};

/// The name of the service and of its socket directory.
pub const SERVICE: &str = "blobs";

/// Timeout for reaching the blob store. During its deployment, the old job stops before the new one starts.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(9);

/// The query that restricts a call to the serving host's blobs instead of the cluster's.
pub const HERE: &str = "here";

/// Store the request body as a blob. Storing an existing blob only refreshes its timestamp.
pub const PUT: Endpoint<Raw, Blob> = Endpoint::put("/blobs/:sha256");
/// Read a blob.
pub const GET: Endpoint<(), Raw> = Endpoint::get("/blobs/:sha256");
/// Check whether a blob exists.
pub const HEAD: Endpoint<(), Raw> = Endpoint::new(Method::Head, "/blobs/:sha256");
/// Get a blob's metadata.
pub const STAT: Endpoint<(), Blob> = Endpoint::get("/blobs/:sha256/stat");
/// Delete a blob. The query `older_than_ms` spares a blob that was stored or touched after that time.
pub const DELETE: Endpoint<(), Removed> = Endpoint::delete("/blobs/:sha256");
/// List blobs in digest order, paged by the queries `after` and `limit`.
pub const LIST: Endpoint<(), Listing> = Endpoint::get("/blobs");
/// An alias of [`LIST`].
pub const ROOT: Endpoint<(), Listing> = Endpoint::get("/");
/// Get the blob store's health and free space.
pub const STATUS: Endpoint<(), Status> = Endpoint::get("/.well-known/status");

/// One blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// The SHA-256 of its content.
    pub digest: Digest,
    /// The size, in bytes.
    pub size: u64,
    /// The time it was last stored, in Unix milliseconds.
    pub stored_ms: u64,
}

/// A page of blobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The blobs.
    pub blobs: Vec<Blob>,
    /// The `after` value for the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Digest>,
}

/// The result of a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    /// Whether this call deleted the blob.
    pub removed: bool,
}

/// The blob store's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// `healthy`.
    pub status: String,
    /// Bytes that may still be stored.
    pub free_bytes: u64,
    /// The disk's size in bytes; 0 if not reported.
    #[serde(default)]
    pub all_bytes: u64,
    /// Some of the blobs whose copy on this host is damaged, and for which no host has offered a good one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<Digest>,
}

/// Stores and reads blobs. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BlobClient {
    client: Client,
    is_here: bool,
}

impl BlobClient {
    /// A client of the cluster's blob store.
    #[must_use]
    pub fn service(run_dir: &Path) -> BlobClient {
        // If no blob store has ever run here, there is no deployment to wait for.
        let patience =
            if crate::paths::service_dir(run_dir, SERVICE).exists() { CONNECT_TIMEOUT } else { Duration::ZERO };
        BlobClient { client: Client::service(run_dir, SERVICE).patience(patience), is_here: false }
    }

    /// A client of the blob store on `socket`.
    #[must_use]
    pub fn socket(socket: &Path) -> BlobClient {
        BlobClient { client: Client::socket(socket), is_here: false }
    }

    /// Restrict this client to the blobs of the serving host.
    #[must_use]
    pub fn here(self) -> BlobClient {
        BlobClient { is_here: true, ..self }
    }

    fn query<'a>(&self, more: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, &'a str)> {
        self.is_here.then_some((HERE, "1")).into_iter().chain(more).collect()
    }

    /// Store `content`, which must have this digest.
    ///
    /// # Errors
    /// See [`CallError`]: [`host_types::Code::Validation`] if the digest does not match, [`host_types::Code::DiskFull`] or
    /// [`host_types::Code::OverLimit`] if the blob does not fit.
    pub fn put(&self, digest: &Digest, content: &mut dyn Read) -> Result<Blob, CallError> {
        let path = with_query(PUT.fill(&[digest.as_str()]), &self.query([]));
        let headers = [("Content-Type", "application/octet-stream")];
        let mut response = self.client.request(&PUT.method, &path, &headers, Body::Reader(content))?;
        let mut text = Vec::new();
        let lost = |source| CallError::Lost { path: path.clone(), source };
        response.read_to_end(&mut text).map_err(lost)?;
        serde_json::from_slice(&text).map_err(|source| CallError::Decode { path: path.clone(), source })
    }

    /// Refresh a blob's timestamp. Returns whether the blob exists.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn touch(&self, digest: &Digest) -> Result<bool, CallError> {
        // An existing blob is not read again, and an empty body fails the digest check of a missing one.
        match self.put(digest, &mut io::empty()) {
            Ok(_) => Ok(true),
            Err(error) if error.code() == Some(Code::Validation) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Get the free space.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn status(&self) -> Result<Status, CallError> {
        self.client.call(&STATUS, &[], &())
    }

    /// Read a blob. The caller must verify its digest before using it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn get(&self, digest: &Digest) -> Result<Response, CallError> {
        let path = with_query(GET.fill(&[digest.as_str()]), &self.query([]));
        self.client.request(&GET.method, &path, &[], Body::None)
    }

    /// Copy a blob into `out`; gives the number of bytes.
    ///
    /// # Errors
    /// See [`CallError`]; a failure of `out` is [`CallError::Lost`].
    pub fn copy(&self, digest: &Digest, out: &mut dyn Write) -> Result<u64, CallError> {
        let path = GET.fill(&[digest.as_str()]);
        let mut response = self.get(digest)?;
        io::copy(&mut response, out).map_err(|source| CallError::Lost { path, source })
    }

    /// A blob's metadata; `None` if it does not exist.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn stat(&self, digest: &Digest) -> Result<Option<Blob>, CallError> {
        match self.client.call_query(&STAT, &[digest.as_str()], &self.query([]), &()) {
            Ok(blob) => Ok(Some(blob)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Delete a blob, unless it was stored or touched after `older_than_ms`. Returns whether it was deleted.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn delete(&self, digest: &Digest, older_than_ms: Option<u64>) -> Result<bool, CallError> {
        let limit = older_than_ms.map(|ms| ms.to_string());
        let query = self.query(limit.iter().map(|text| ("older_than_ms", text.as_str())));
        match self.client.call_query(&DELETE, &[digest.as_str()], &query, &()) {
            Ok(removed) => Ok(removed.removed),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// One page of blobs.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn list(&self, after: Option<&Digest>) -> Result<Listing, CallError> {
        let query = self.query(after.iter().map(|digest| ("after", digest.as_str())));
        self.client.call_query(&LIST, &[], &query, &())
    }
}
