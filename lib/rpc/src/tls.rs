//! Certificates and peer authentication. The only module that builds TLS configurations.
//!
//! Certificates are renewed by replacing their files; connections opened a few seconds later use the new one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

pub use rustls::ServerConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme};
use stdx::Instant;

/// The ALPN name of plain HTTP clients, also assumed for clients that send none.
pub const HTTP: &str = "http/1.1";

/// The paths of the system CA bundle on common distributions.
pub const CA_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Minimum interval between checks for a renewed certificate.
const LOOK: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(10) };

/// TLS settings: the paths of the PEM files, and the expected server name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The local certificate chain.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The CA that verifies peers. Without one, clients need no certificate.
    pub authority: Option<PathBuf>,
    /// The name that server certificates must match. Defaults to the host in the server's address.
    pub name: Option<String>,
}

/// The policy for clients without a certificate.
#[derive(Clone, Copy, Debug)]
enum Anonymous {
    Refused,
    Allowed,
}

/// An unusable certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read, or lacks the expected content.
    #[error("read {what} in {}", path.display())]
    File {
        /// The expected content.
        what: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The cause.
        source: rustls::pki_types::pem::Error,
    },
    /// The key does not match the certificate, or the CA is invalid.
    #[error("use the certificate in {}", path.display())]
    Settings {
        /// The certificate's path.
        path: PathBuf,
        /// The cause.
        source: rustls::Error,
    },
    /// The input is not a PEM certificate or key.
    #[error("read it as PEM")]
    Pem(#[source] rustls::pki_types::pem::Error),
    /// Some certificates of a chain cannot be parsed, and would be dropped.
    #[error(
        "only {read} of {seen} certificates can be read: each must begin with the line -----BEGIN CERTIFICATE-----"
    )]
    Skipped {
        /// The number of certificates parsed.
        read: usize,
        /// The number of certificates that the text appears to contain.
        seen: usize,
    },
    /// The key does not match the certificate, or their type is unsupported.
    #[error("use key and certificate")]
    Unfit(#[source] rustls::Error),
    /// The name is not a valid server name for a certificate.
    #[error("{name:?} is not a valid name for a certificate")]
    Name {
        /// The invalid name.
        name: String,
    },
}

#[expect(deprecated, reason = "the other provider needs a C compiler and cmake on every machine that builds")]
/// The cryptography for all TLS sessions.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The clock that all of this program goes by.
#[derive(Debug)]
struct Clock;

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(os::clock::wall().unix_millis())))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let failed = |source| TlsError::File { what: "a certificate", path: path.to_path_buf(), source };
    let pem = read_pem(path).map_err(failed)?;
    chain(&pem).map_err(|error| match error {
        TlsError::Pem(source) => failed(source),
        other => other,
    })
}

fn read_pem(path: &Path) -> Result<String, rustls::pki_types::pem::Error> {
    std::fs::read(path).map(|bytes| crate::pem::normalize(&bytes)).map_err(rustls::pki_types::pem::Error::Io)
}

/// Every certificate of a normalized text.
fn chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(TlsError::Pem)?;
    let seen = crate::pem::certificate_count(pem);
    if seen > chain.len() { Err(TlsError::Skipped { read: chain.len(), seen }) } else { Ok(chain) }
}

fn roots(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|source| TlsError::Settings { path: path.to_path_buf(), source })?;
    }
    Ok(Arc::new(roots))
}

/// Parse a PEM certificate chain and its key. Also returns the certificate's host names, in lower case.
///
/// # Errors
/// If either cannot be parsed, or the key does not match the certificate.
pub fn certified(certificate: &[u8], key: &[u8]) -> Result<(Arc<CertifiedKey>, Vec<String>), TlsError> {
    let chain = chain(&crate::pem::normalize(certificate))?;
    let key = PrivateKeyDer::from_pem_slice(crate::pem::normalize(key).as_bytes()).map_err(TlsError::Pem)?;
    let certified = CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Unfit)?;
    let names = dns_names(certified.end_entity_cert().map_err(TlsError::Unfit)?)?;
    Ok((Arc::new(certified), names))
}

/// The DNS names of a certificate, in lower case.
///
/// # Errors
/// If it cannot be parsed.
pub fn dns_names(certificate: &CertificateDer<'_>) -> Result<Vec<String>, TlsError> {
    let end = webpki::EndEntityCert::try_from(certificate);
    let end = end.map_err(|_| TlsError::Unfit(rustls::CertificateError::BadEncoding.into()))?;
    Ok(end.valid_dns_names().map(str::to_ascii_lowercase).collect())
}

/// Parse an ACME challenge certificate and its key, without checking that they match: verifiers reject such a certificate.
///
/// # Errors
/// If either cannot be parsed.
pub fn unverifiable(certificate: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, TlsError> {
    let certificate = CertificateDer::from_pem_slice(certificate).map_err(TlsError::Pem)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(TlsError::Pem)?;
    let key = provider().key_provider.load_private_key(key).map_err(TlsError::Unfit)?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate], key)))
}

/// A server configuration without client certificates, in which `keys` selects the certificate by server name.
///
/// # Errors
/// If no source of randomness is available.
pub fn for_names(keys: Arc<dyn ResolvesServerCert>) -> Result<ServerConfig, TlsError> {
    // Browsers send a key share for X25519 alone. rustls prefers P-384 wherever that stands, which costs each of them a round trip.
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    let config = ServerConfig::builder_with_details(Arc::new(provider), Arc::new(Clock))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Unfit)?;
    let mut config = config.with_no_client_auth().with_cert_resolver(keys);
    config.ticketer = rustls::crypto::ring::Ticketer::new().map_err(TlsError::Unfit)?;
    Ok(config)
}

/// A server configuration with one certificate and no client certificates. Both arguments are PEM.
///
/// # Errors
/// As [`certified`].
pub fn for_certificate(certificate: &[u8], key: &[u8]) -> Result<ServerConfig, TlsError> {
    for_names(Arc::new(rustls::sign::SingleCertAndKey::from(certified(certificate, key)?.0)))
}

/// A file's inode number and modification time, which change when it is replaced.
pub type Written = (u64, std::time::Duration);

/// The inode number and modification time of a file, if it exists.
#[must_use]
pub fn written(path: &Path) -> Option<Written> {
    let metadata = std::fs::metadata(path).ok()?;
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(&metadata);
    #[cfg(windows)]
    let inode = 0;
    Some((inode, metadata.modified().ok()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default()))
}

/// The current local certificate.
#[derive(Debug)]
struct Own {
    files: TlsFiles,
    held: RwLock<Held>,
}

#[derive(Debug)]
struct Held {
    key: Arc<CertifiedKey>,
    written: [Option<Written>; 2],
    looked_at: Instant,
}

impl Own {
    fn read(files: &TlsFiles) -> Result<Own, TlsError> {
        let held = Held { written: files.written(), key: files.certified()?, looked_at: os::clock::now() };
        Ok(Own { files: files.clone(), held: RwLock::new(held) })
    }

    fn current(&self) -> Arc<CertifiedKey> {
        let now = os::clock::now();
        {
            let held = self.held.read().unwrap_or_else(PoisonError::into_inner);
            if now.since(held.looked_at) < LOOK {
                return Arc::clone(&held.key);
            }
        }
        let mut held = self.held.write().unwrap_or_else(PoisonError::into_inner);
        held.looked_at = now;
        let written = self.files.written();
        if written != held.written {
            match self.files.certified() {
                Ok(key) => (held.key, held.written) = (key, written),
                // Key and certificate are two files: the next look finds both.
                Err(error) => log::warn!(error:% = os::text::chain(&error); "cannot load the renewed certificate yet"),
            }
        }
        Arc::clone(&held.key)
    }
}

impl ResolvesServerCert for Own {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }
}

impl ResolvesClientCert for Own {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl TlsFiles {
    fn certified(&self) -> Result<Arc<CertifiedKey>, TlsError> {
        let failed = |source| TlsError::File { what: "a private key", path: self.key.clone(), source };
        let key = read_pem(&self.key).and_then(|pem| PrivateKeyDer::from_pem_slice(pem.as_bytes())).map_err(failed)?;
        let certified = CertifiedKey::from_der(certificates(&self.certificate)?, key, &provider());
        certified.map(Arc::new).map_err(|source| self.unusable(source))
    }

    fn written(&self) -> [Option<Written>; 2] {
        [&self.certificate, &self.key].map(|path| written(path))
    }

    fn unusable(&self, source: rustls::Error) -> TlsError {
        TlsError::Settings { path: self.certificate.clone(), source }
    }

    /// The server configuration.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.accept(Anonymous::Refused)
    }

    /// A server configuration that also accepts clients without a certificate.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn server_for_all(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.accept(Anonymous::Allowed)
    }

    fn accept(&self, anonymous: Anonymous) -> Result<Arc<ServerConfig>, TlsError> {
        let provider = provider();
        let builder = ServerConfig::builder_with_details(Arc::clone(&provider), Arc::new(Clock))
            .with_safe_default_protocol_versions()
            .map_err(|source| self.unusable(source))?;
        let builder = match &self.authority {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots(path)?, provider);
                let verifier = match anonymous {
                    Anonymous::Refused => verifier,
                    Anonymous::Allowed => verifier.allow_unauthenticated(),
                };
                let failed = |error| self.unusable(rustls::Error::General(format!("{error}")));
                builder.with_client_cert_verifier(verifier.build().map_err(failed)?)
            }
        };
        Ok(Arc::new(builder.with_cert_resolver(Arc::new(Own::read(self)?))))
    }

    /// The client configuration, with a client certificate.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn client(&self) -> Result<Connector, TlsError> {
        let roots = match &self.authority {
            Some(path) => roots(path)?,
            None => Arc::new(RootCertStore::empty()),
        };
        let builder = trusting(roots).map_err(|source| self.unusable(source))?;
        let config = builder.with_client_cert_resolver(Arc::new(Own::read(self)?));
        let wrong = |name: &String| TlsError::Name { name: name.clone() };
        let named = |name: &String| ServerName::try_from(name.clone()).map_err(|_| wrong(name));
        Ok(Connector { config: Arc::new(config), name: self.name.as_ref().map(named).transpose()? })
    }
}

/// TLS 1.3 alone, since both ends are new.
fn trusting(roots: Arc<RootCertStore>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let builder = ClientConfig::builder_with_details(provider(), Arc::new(Clock));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
    Ok(builder.with_root_certificates(roots))
}

/// Identifies a CA by a pin obtained out of band, then verifies the chain against it.
#[derive(Debug)]
struct Pinned {
    is_right: fn(&[u8], &[u8]) -> bool,
    told: Vec<u8>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if (self.is_right)(own, &self.told) {
            // Known by itself. That the other side has its key is checked with what it signs.
            return Ok(ServerCertVerified::assertion());
        }
        let authority = others.iter().find(|certificate| (self.is_right)(certificate, &self.told));
        let authority = authority.ok_or(rustls::CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let known = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&ParsedCertificate::try_from(own)?, &roots, &[], now, known)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::ServerDoesNotSupportTls12Or13.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Opens client TLS connections.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    name: Option<ServerName<'static>>,
}

impl Connector {
    /// A connector without a client certificate that trusts the CA in `authority`.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn anonymous(authority: &Path) -> Result<Connector, TlsError> {
        let unusable = |source| TlsError::Settings { path: authority.to_path_buf(), source };
        let config = trusting(roots(authority)?).map_err(unusable)?.with_no_client_auth();
        Ok(Connector { config: Arc::new(config), name: None })
    }

    /// A connector without a client certificate that trusts the CAs in the PEM file `authorities`. Unparsable certificates are skipped,
    /// since some bundles contain a few that predate current rules.
    ///
    /// # Errors
    /// If the file does not exist.
    pub fn public(authorities: &Path) -> Result<Connector, TlsError> {
        let mut roots = RootCertStore::empty();
        let failed = |source| TlsError::File { what: "a certificate", path: authorities.to_path_buf(), source };
        // A system's bundle may hold blocks of other kinds.
        let pem = read_pem(authorities).map_err(failed)?;
        let all = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
        roots.add_parsable_certificates(all.map_err(failed)?);
        Ok(Connector::believing(roots))
    }

    /// The same for the CAs in a PEM text; `None` if it has none.
    #[must_use]
    pub fn public_from_pem(authorities: &str) -> Option<Connector> {
        let mut roots = RootCertStore::empty();
        let pem = crate::pem::normalize(authorities.as_bytes());
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok));
        (!roots.is_empty()).then(|| Connector::believing(roots))
    }

    fn believing(roots: RootCertStore) -> Connector {
        let builder = ClientConfig::builder_with_details(provider(), Arc::new(Clock));
        let builder = builder.with_safe_default_protocol_versions().expect("the provider knows them");
        let config = builder.with_root_certificates(Arc::new(roots)).with_no_client_auth();
        Connector { config: Arc::new(config), name: None }
    }

    /// A connector without a client certificate for a pinned server. `is_right` receives `told` and the DER of the server's certificate
    /// or of its CA, which the server also presents. Any certificate signed by such a CA is trusted, regardless of its name.
    ///
    /// # Panics
    /// Never: the crypto provider supports TLS 1.3.
    #[must_use]
    pub fn pinned(is_right: fn(&[u8], &[u8]) -> bool, told: Vec<u8>) -> Connector {
        let builder = ClientConfig::builder_with_details(provider(), Arc::new(Clock))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider knows TLS 1.3");
        let verifier = Arc::new(Pinned { is_right, told });
        let config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        let anyone = ServerName::try_from("host").expect("a literal that is a name");
        Connector { config: Arc::new(config), name: Some(anyone) }
    }

    /// Set the server name, for a service behind a TLS gateway.
    #[must_use]
    pub fn to(&self, target: &str) -> Connector {
        let mut config = (*self.config).clone();
        config.alpn_protocols = vec![target.as_bytes().to_vec()];
        Connector { config: Arc::new(config), name: self.name.clone() }
    }

    /// Start a TLS session with the host of `address`. Its certificate must match the expected server name.
    ///
    /// # Errors
    /// If the host in the address is not a valid server name.
    pub fn connect(&self, address: &str) -> io::Result<ClientConnection> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
                ServerName::try_from(host.to_owned()).map_err(io::Error::other)?
            }
        };
        ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)
    }
}

/// The pin of a certificate: the SHA-256 of its DER form, in base64.
#[must_use]
pub fn pin_of(certificate: &[u8]) -> String {
    data_encoding::BASE64.encode(&<sha2::Sha256 as sha2::Digest>::digest(certificate))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    /// A certificate that is its own authority.
    fn write(files: &TlsFiles, name: &str) {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new([name.to_owned()]).unwrap().self_signed(&key).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        std::fs::write(&files.certificate, certificate.pem()).unwrap();
    }

    #[test]
    fn certificate_that_was_renewed_is_used_without_a_restart() {
        let dir = testkit::TempDir::new("tls");
        let path = |name: &str| dir.path().join(name);
        let files = TlsFiles { certificate: path("own"), key: path("key"), authority: None, name: None };
        write(&files, "first");
        let (server, first) = (files.server().unwrap(), files.certified().unwrap());
        let shown = || {
            let Ok(trusted) = Connector::anonymous(&files.certificate) else { panic!("no authority") };
            let mut client = trusted.connect("second:1").unwrap();
            let mut server = rustls::ServerConnection::new(Arc::clone(&server)).unwrap();
            let mut wire = Vec::new();
            client.write_tls(&mut wire).unwrap();
            server.read_tls(&mut &wire[..]).unwrap();
            server.process_new_packets().unwrap();
            wire.clear();
            while server.wants_write() {
                server.write_tls(&mut wire).unwrap();
            }
            client.read_tls(&mut &wire[..]).unwrap();
            client.process_new_packets().map(|_| client.peer_certificates().unwrap().to_vec())
        };
        assert!(shown().is_err(), "the first has another name");
        write(&files, "second");
        assert_ne!(shown().unwrap(), first.cert);
        // Half of a renewal: the old one stays until both files are there.
        std::fs::write(&files.key, "").unwrap();
        assert!(shown().is_ok());
    }
}
