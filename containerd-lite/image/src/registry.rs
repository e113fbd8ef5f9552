//! The registry client: pulls manifests and blobs by the OCI distribution specification, with basic or token authentication.

use std::io::{self, Read};
use std::sync::{Mutex, PoisonError};

use data_encoding::BASE64;
use host_types::Digest;
use outbound::{Response, Uri, host_of};
use serde::Deserialize;

use crate::digest_of;
use crate::document::{Descriptor, INDEXES, MANIFESTS};
use crate::find::{Fetched, Root, Source, SourceError};
use crate::limits::{DOCUMENT_BYTES_MAX, RESPONSE_BYTES_MAX, RESUME_DELAY, STALLS_MAX};
use crate::reference::{HUB, Reference};

mod challenge;
mod credentials;
mod http;
mod throttle;

pub use challenge::{Challenge, challenges};
pub use credentials::{Credentials, in_file};
pub use http::PlainHttp;
pub use outbound::Error as RequestError;

use http::Http;

/// The host that serves Docker Hub's registry.
const HUB_HOST: &str = "registry-1.docker.io";

/// The settings for one registry. Proxies come from the environment.
#[derive(Clone, Debug)]
pub struct Options {
    /// The login; none for public images.
    pub credentials: Option<Credentials>,
    /// CA certificates to trust besides the system's, as PEM.
    pub extra_cas: Vec<u8>,
    /// Where HTTP without TLS is allowed.
    pub plain_http: PlainHttp,
}

/// A failed request to a registry. A `detail` is the server's own message after `: `, or empty.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// There was no response.
    #[error(transparent)]
    Request(#[from] outbound::Error),
    /// Access is denied. Many registries also respond so for a repository that does not exist.
    #[error("{registry} denied {who} access to {repository}{detail}")]
    Denied {
        /// The registry.
        registry: String,
        /// The requested repository.
        repository: String,
        /// A description of the credentials.
        who: String,
        /// The server's message.
        detail: String,
    },
    /// The image, or a blob of it, does not exist.
    #[error("{registry} has no {object}{detail}")]
    Missing {
        /// The registry.
        registry: String,
        /// The requested image or blob.
        object: String,
        /// The server's message.
        detail: String,
    },
    /// Any other error status.
    #[error("{host} responded with status {status}{detail}")]
    Status {
        /// The server.
        host: String,
        /// The status code.
        status: u16,
        /// The server's message.
        detail: String,
    },
    /// A redirect or token service was rejected.
    #[error("{host} refers to {to}, which is not followed: {reason}")]
    Redirect {
        /// The server.
        host: String,
        /// The target.
        to: String,
        /// The reason for the rejection.
        reason: &'static str,
    },
    /// A response violates the protocol.
    #[error("invalid response from {host}: {reason}")]
    InvalidResponse {
        /// The server.
        host: String,
        /// The violation.
        reason: &'static str,
    },
}

/// A registry client for one image reference.
#[derive(Debug)]
pub struct Registry {
    http: Http,
    home: Uri,
    reference: Reference,
    credentials: Option<Credentials>,
    /// The latest value for the `Authorization` header.
    authorization: Mutex<Option<String>>,
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: Option<String>,
    #[serde(default)]
    access_token: Option<String>,
}

impl Registry {
    /// A client for the registry of `reference`. Sends no request, except to probe a loopback registry for TLS.
    ///
    /// # Errors
    /// If a CA certificate or the host name is invalid.
    pub fn open(reference: &Reference, options: Options) -> Result<Registry, RegistryError> {
        let host = if reference.registry() == HUB { HUB_HOST } else { reference.registry() };
        let http = Http::new(&options)?;
        let home = format!("{}://{host}/v2/", http.scheme(host)).parse::<Uri>();
        let home = home.map_err(|_| RegistryError::InvalidResponse {
            host: host.to_owned(),
            reason: "the host name is invalid",
        })?;
        let (reference, credentials) = (reference.clone(), options.credentials);
        Ok(Registry { http, home, reference, credentials, authorization: Mutex::new(None) })
    }

    /// Pass a line to `report` before each wait that the registry demands.
    #[must_use]
    pub fn reporting(mut self, report: fn(&str)) -> Registry {
        self.http.report = report;
        self
    }

    fn url(&self, kind: &str, name: &str) -> Result<Uri, RegistryError> {
        let url = format!("{}{}/{kind}/{name}", self.home, self.reference.repository());
        url.parse().map_err(|_| RegistryError::InvalidResponse {
            host: host_of(&self.home),
            reason: "the name is not valid in a URL",
        })
    }

    /// Send a request, logging in if the registry requires it.
    fn send(&self, method: &str, url: &Uri, headers: &[(&str, &str)]) -> Result<Response, RegistryError> {
        let send = || {
            let authorization = self.authorization.lock().unwrap_or_else(PoisonError::into_inner).clone();
            self.http.follow(method, url, headers, authorization.as_deref())
        };
        let response = send()?;
        if response.status != 401 {
            return Ok(response);
        }
        self.log_in(&response)?;
        send()
    }

    /// GET from byte `from` on.
    fn get(&self, url: &Uri, accept: &str, from: u64) -> Result<Response, RegistryError> {
        let range = format!("bytes={from}-");
        let mut headers = vec![("accept", accept)];
        if from > 0 {
            headers.push(("range", &range));
        }
        let response = self.send("GET", url, &headers)?;
        match response.status {
            200 | 206 => Ok(response),
            status => Err(self.refusal(url, status, &error_detail(response))),
        }
    }

    fn refusal(&self, url: &Uri, status: u16, detail: &str) -> RegistryError {
        let (registry, detail) = (self.reference.registry().to_owned(), detail.to_owned());
        match status {
            401 | 403 => self.denied(detail),
            404 => {
                let is_document = url.path().contains("/manifests/");
                let object =
                    if is_document { self.reference.to_string() } else { format!("such blob of {}", self.reference) };
                RegistryError::Missing { registry, object, detail }
            }
            _ => RegistryError::Status { host: registry, status, detail },
        }
    }

    fn denied(&self, detail: String) -> RegistryError {
        let who = self.credentials.as_ref().map_or_else(|| "anonymous".to_owned(), Credentials::who);
        let (registry, repository) = (self.reference.registry().to_owned(), self.reference.repository().to_owned());
        RegistryError::Denied { registry, repository, who, detail }
    }

    /// Log in by the scheme that the registry requests.
    fn log_in(&self, response: &Response) -> Result<(), RegistryError> {
        let offered: Vec<Challenge> = response.headers("www-authenticate").flat_map(challenges).collect();
        let by = |scheme: &str| offered.iter().find(|one| one.scheme == scheme);
        let authorization = match (by("bearer"), by("basic"), &self.credentials) {
            (Some(challenge), _, _) => format!("Bearer {}", self.token(challenge)?),
            (None, Some(_), Some(Credentials::Password { username, password })) => basic(username, password),
            (None, Some(_), _) => return Err(self.denied(String::new())),
            (None, None, _) => {
                let reason = "unsupported authentication scheme";
                return Err(RegistryError::InvalidResponse { host: host_of(&self.home), reason });
            }
        };
        *self.authorization.lock().unwrap_or_else(PoisonError::into_inner) = Some(authorization);
        Ok(())
    }

    /// Request a token for pulling this repository from the registry's token service.
    fn token(&self, challenge: &Challenge) -> Result<String, RegistryError> {
        let invalid = |reason| RegistryError::InvalidResponse { host: host_of(&self.home), reason };
        let realm = challenge.value("realm").and_then(|realm| realm.parse::<Uri>().ok());
        let realm = realm
            .filter(|realm| realm.host().is_some())
            .ok_or_else(|| invalid("the challenge names no token service"))?;
        // A registry that uses TLS must not have passwords sent in the clear.
        self.http.check(&self.home, &realm)?;
        let scope = format!("repository:{}:pull", self.reference.repository());
        let mut query = vec![("scope", scope.as_str())];
        query.extend(challenge.value("service").map(|service| ("service", service)));
        let mut reply = match &self.credentials {
            None => self.http.query(&realm, &query, None)?,
            Some(Credentials::Password { username, password }) => {
                self.http.query(&realm, &query, Some(&basic(username, password)))?
            }
            Some(Credentials::Identity { token }) => {
                query.extend([
                    ("grant_type", "refresh_token"),
                    ("client_id", "slipway"),
                    ("refresh_token", token.as_str()),
                ]);
                self.http.post(&realm, &query)?
            }
        };
        match reply.status {
            200 => {}
            400 | 401 | 403 => return Err(self.denied(error_detail(reply))),
            status => return Err(RegistryError::Status { host: host_of(&realm), status, detail: error_detail(reply) }),
        }
        let token: Option<Token> = serde_json::from_slice(&reply.body(RESPONSE_BYTES_MAX).unwrap_or_default()).ok();
        let token = token.and_then(|token| token.token.or(token.access_token));
        let fits = |token: &String| !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic());
        token.filter(fits).ok_or_else(|| invalid("the token service returned no token"))
    }

    fn manifest(&self, name: &str) -> Result<Fetched, RegistryError> {
        let mut reply = self.get(&self.url("manifests", name)?, &manifest_types(), 0)?;
        let kind = reply.header("content-type");
        let media_type = kind.map(|kind| kind.split(';').next().unwrap_or(kind).trim().to_owned());
        let host = host_of(&self.home);
        let bytes = reply.body(DOCUMENT_BYTES_MAX + 1);
        let bytes = bytes.map_err(|source| outbound::Error::Transfer { host: host.clone(), source })?;
        if bytes.len() as u64 > DOCUMENT_BYTES_MAX {
            return Err(RegistryError::InvalidResponse { host, reason: "the manifest is too large" });
        }
        Ok(Fetched { bytes, media_type })
    }

    /// The index or manifest that the reference names.
    pub(crate) fn root_document(&self) -> Result<Fetched, RegistryError> {
        let Some(digest) = self.reference.digest() else {
            return self.manifest(self.reference.tag().unwrap_or("latest"));
        };
        let fetched = self.manifest(&format!("sha256:{digest}"))?;
        if digest_of(&fetched.bytes) != *digest {
            let reason = "the manifest does not match the requested digest";
            return Err(RegistryError::InvalidResponse { host: host_of(&self.home), reason });
        }
        Ok(fetched)
    }

    fn open_blob(&self, digest: &str, from: u64) -> Result<Box<dyn Read + Send>, RegistryError> {
        let mut content = self.get(&self.url("blobs", digest)?, "*/*", from)?;
        let skip = if content.status == 206 { 0 } else { from };
        // A server without range support sends the blob from its start.
        let skipped = io::copy(&mut content.by_ref().take(skip), &mut io::sink());
        let host = host_of(&self.home);
        match skipped {
            Ok(skipped) if skipped == skip => Ok(Box::new(content)),
            Ok(_) => Err(RegistryError::InvalidResponse { host, reason: "a layer ends early" }),
            Err(source) => Err(outbound::Error::Transfer { host, source }.into()),
        }
    }
}

impl Source for Registry {
    /// Docker Hub does not count a HEAD as a pull. After any status but 200, the GET reports the cause.
    fn head(&self) -> Result<Option<Digest>, SourceError> {
        let (None, Some(tag)) = (self.reference.digest(), self.reference.tag()) else {
            return Ok(self.reference.digest().cloned());
        };
        let response = self.send("HEAD", &self.url("manifests", tag)?, &[("accept", &manifest_types())])?;
        let digest = response.header("docker-content-digest").filter(|_| response.status == 200);
        Ok(digest.and_then(|text| Digest::parse(text.strip_prefix("sha256:")?).ok()))
    }

    fn root(&self) -> Result<Root, SourceError> {
        Ok(Root::Document(self.root_document()?))
    }

    fn document(&self, descriptor: &Descriptor) -> Result<Fetched, SourceError> {
        Ok(self.manifest(&name(self, descriptor)?)?)
    }

    fn blob(&self, descriptor: &Descriptor) -> Result<Box<dyn Read + Send + '_>, SourceError> {
        let digest = name(self, descriptor)?;
        let content = self.open_blob(&digest, 0)?;
        Ok(Box::new(Download {
            registry: self,
            digest,
            size: descriptor.size,
            at: 0,
            stalls: 0,
            content: Some(content),
        }))
    }
}

fn manifest_types() -> String {
    [INDEXES, MANIFESTS].concat().join(", ")
}

/// A validated digest, for use in a URL.
fn name(registry: &Registry, descriptor: &Descriptor) -> Result<String, RegistryError> {
    let digest = descriptor.digest();
    let wrong = |_| RegistryError::InvalidResponse { host: host_of(&registry.home), reason: "a digest is not SHA-256" };
    digest.map(|digest| format!("sha256:{digest}")).map_err(wrong)
}

/// A blob download that resumes after a broken connection.
struct Download<'a> {
    registry: &'a Registry,
    digest: String,
    size: u64,
    at: u64,
    /// Consecutive connections that delivered no bytes.
    stalls: u32,
    content: Option<Box<dyn Read + Send>>,
}

impl Read for Download<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.size - self.at).unwrap_or(usize::MAX).min(out.len());
        if left == 0 {
            return Ok(0);
        }
        loop {
            let got = match self.content.as_mut() {
                Some(content) => content.read(&mut out[..left]),
                None => {
                    let again = self.registry.open_blob(&self.digest, self.at).map_err(io::Error::other)?;
                    self.content.insert(again).read(&mut out[..left])
                }
            };
            let broken = match got {
                Ok(0) => io::Error::new(io::ErrorKind::UnexpectedEof, "the download ended early"),
                Ok(got) => {
                    (self.at, self.stalls) = (self.at + got as u64, 0);
                    return Ok(got);
                }
                Err(error) => error,
            };
            self.content = None;
            self.stalls += 1;
            if self.stalls >= STALLS_MAX {
                return Err(broken);
            }
            log::debug!(at = self.at, error:% = broken; "resuming a download");
            os::clock::pause(RESUME_DELAY * self.stalls);
        }
    }
}

fn basic(username: &str, password: &str) -> String {
    format!("Basic {}", BASE64.encode(format!("{username}:{password}").as_bytes()))
}

/// The message in an error response, after `: `. It is shown on a terminal, so control characters are removed.
fn error_detail(mut reply: Response) -> String {
    #[derive(Deserialize)]
    struct ErrorBody {
        #[serde(default)]
        errors: Vec<One>,
        #[serde(default)]
        details: Option<String>,
    }
    #[derive(Deserialize)]
    struct One {
        #[serde(default)]
        message: String,
    }
    let detail: Option<ErrorBody> = serde_json::from_slice(&reply.body(RESPONSE_BYTES_MAX).unwrap_or_default()).ok();
    let words = detail.and_then(|detail| detail.errors.into_iter().next().map(|one| one.message).or(detail.details));
    let words = os::text::printable(&words.unwrap_or_default(), 200);
    if words.is_empty() { words } else { format!(": {words}") }
}
