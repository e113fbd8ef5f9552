//! The storage and validation of route certificates.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use os::clock::WallTime;
use rpc::tls::{self, TlsError};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use store_client::table::Table;
use types::route::ANY_HOST;

use crate::keyring::Confidential;

/// Certificates, by the domain of their route. Routers follow this table.
pub const CERTIFICATES: Table<CertificateRecord> = Table::new("certificates/");

/// The maximum size of a chain or key in PEM. Every router keeps all of them in memory, and each handshake sends a
/// chain.
const PEM_BYTES_MAX: usize = 32 * 1024;

/// The tolerance for an issuer's clock that runs ahead.
const SKEW_MS: u64 = 5 * 60 * 1000;

/// A stored certificate. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct CertificateRecord {
    /// The certificate chain, in PEM.
    pub chain: String,
    /// The private key in PEM. In the store, it is encrypted for the routers.
    pub key: Confidential,
    /// The start of the validity period.
    pub begins_ms: u64,
    /// The end of the validity period.
    pub expires_ms: u64,
    /// The time it was stored.
    pub created_ms: u64,
    /// The ACME directory that it was ordered from; none if it was uploaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// The OCSP response that is stapled to it, as DER in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ocsp: Option<String>,
    /// Whether it is the wildcard of a domain that the cluster answers for. It then covers the routes of all apps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// The certificate of a domain: its own, or else the cluster's wildcard or that of the route `*`, if it covers it.
///
/// # Errors
/// If the store cannot be read.
pub fn covering(
    store: &store_client::StoreClient,
    domain: &str,
) -> Result<Option<CertificateRecord>, store_client::StoreError> {
    let get = |domain: &str| CERTIFICATES.get(store, &[domain]).map(|row| row.map(|row| row.value));
    if let Some(own) = get(domain)? {
        return Ok(Some(own));
    }
    let above = domain.split_once('.').map(|(_, above)| get(&format!("*.{above}"))).transpose()?.flatten();
    match above.filter(|record| record.is_shared) {
        None => Ok(get(types::route::ANY_HOST)?.filter(|record| record.covers(domain, os::clock::wall()))),
        shared => Ok(shared),
    }
}

/// The reason a certificate is unusable for a domain. No variant quotes the input, which contains a key.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// It is too large.
    #[error("and its key may each have at most {PEM_BYTES_MAX} bytes")]
    Size,
    /// It cannot be read.
    #[error("must be X.509 in PEM, with an unencrypted key in PEM: RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")]
    Form,
    /// A part of the chain cannot be read.
    #[error("is damaged: {0}")]
    Chain(TlsError),
    /// The key belongs to another certificate.
    #[error("does not match its key: the domain's own certificate must be first in the chain")]
    Key,
    /// It is for other names.
    #[error("does not cover {domain}: its subject alternative names are [{names}]")]
    Names {
        /// The required domain.
        domain: String,
        /// The names that the certificate covers.
        names: String,
    },
    /// It is not valid now.
    #[error("is valid only from {0} to {1}")]
    Period(WallTime, WallTime),
}

fn has_name(names: &[String], domain: &str) -> bool {
    let wildcard = domain.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    names.iter().any(|name| name == domain || Some(name) == wildcard.as_ref())
}

impl CertificateRecord {
    /// Whether it is valid for a host name at that time.
    #[must_use]
    pub fn covers(&self, host: &str, now: WallTime) -> bool {
        let own = CertificateDer::from_pem_slice(self.chain.as_bytes()).ok();
        let names = own.and_then(|own| tls::dns_names(&own).ok()).unwrap_or_default();
        now.unix_millis() < self.expires_ms && has_name(&names, host)
    }

    /// Check a chain and its key for a domain. The caller seals the key of the result.
    ///
    /// # Errors
    /// See [`CertificateError`].
    pub fn check(domain: &str, chain: &str, key: &str, now: WallTime) -> Result<CertificateRecord, CertificateError> {
        if chain.len().max(key.len()) > PEM_BYTES_MAX {
            return Err(CertificateError::Size);
        }
        let (certified, names) = tls::certified(chain.as_bytes(), key.as_bytes()).map_err(|error| match error {
            TlsError::Unfit(rustls::Error::InconsistentKeys(_)) => CertificateError::Key,
            skipped @ TlsError::Skipped { .. } => CertificateError::Chain(skipped),
            _ => CertificateError::Form,
        })?;
        if domain != ANY_HOST && !has_name(&names, domain) {
            let names = os::text::printable(&names.join(", "), 200);
            return Err(CertificateError::Names { domain: domain.to_owned(), names });
        }
        let (begins, expires) = certified.cert.first().and_then(|own| period(own)).ok_or(CertificateError::Form)?;
        let [begins_ms, expires_ms, created_ms] = [begins, expires, now].map(WallTime::unix_millis);
        if !(begins_ms.saturating_sub(SKEW_MS)..expires_ms).contains(&created_ms) {
            return Err(CertificateError::Period(begins, expires));
        }
        // Re-encoded, because one file often holds both chain and key, and the chain is public.
        let chain = certified.cert.iter().map(|der| pem(der)).collect::<Vec<_>>().join("\n");
        let key = Confidential(rpc::pem::normalize(key.as_bytes()));
        Ok(CertificateRecord {
            chain,
            key,
            begins_ms,
            expires_ms,
            created_ms,
            directory: None,
            ocsp: None,
            is_shared: false,
        })
    }

    /// The OCSP response in DER, if it is successful and names the certificate's serial number (RFC 6960, 4.2.1).
    /// Clients verify its signature and age.
    #[must_use]
    pub fn staple(&self) -> Option<Vec<u8>> {
        let der = BASE64.decode(self.ocsp.as_ref().filter(|text| text.len() <= PEM_BYTES_MAX)?.as_bytes()).ok()?;
        let own = CertificateDer::from_pem_slice(self.chain.as_bytes()).ok()?;
        let serial = field(&own, 1).filter(|serial| !serial.is_empty())?;
        let mut response = element(&mut der.as_slice())?;
        let is_fit = element(&mut response)? == [0] && response.windows(serial.len()).any(|part| part == serial);
        is_fit.then_some(der)
    }

    /// The identifier by which its issuer knows the certificate (RFC 9773, 4.1); `None` if it does not name the issuer's key.
    #[must_use]
    pub fn renewal_id(&self) -> Option<String> {
        renewal_id(&CertificateDer::from_pem_slice(self.chain.as_bytes()).ok()?)
    }
}

fn pem(der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| BASE64.encode(line)).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", lines.join("\n"))
}

/// A field of a certificate of version 3 (RFC 5280, 4.1): version, serial number, algorithm, issuer, validity.
fn field(mut der: &[u8], nth: usize) -> Option<&[u8]> {
    let mut fields = element(&mut element(&mut der)?)?;
    std::iter::from_fn(|| element(&mut fields)).nth(nth)
}

fn period(der: &[u8]) -> Option<(WallTime, WallTime)> {
    let mut validity = field(der, 4)?;
    Some((time(element(&mut validity)?)?, time(element(&mut validity)?)?))
}

fn renewal_id(der: &[u8]) -> Option<String> {
    /// The object identifier 2.5.29.35, and the tags of `extensions` and `keyIdentifier` (RFC 5280, 4.1 and 4.2.1.1).
    const AUTHORITY_KEY_IDENTIFIER: [u8; 3] = [0x55, 0x1d, 0x23];
    const EXTENSIONS: u8 = 0xa3;
    const KEY_IDENTIFIER: u8 = 0x80;
    let serial = field(der, 1)?;
    let fields = element(&mut element(&mut &*der)?)?;
    let mut extensions = element(&mut tagged(fields, EXTENSIONS)?)?;
    let mut value = std::iter::from_fn(|| element(&mut extensions)).find_map(|mut extension| {
        let is_wanted = element(&mut extension)? == AUTHORITY_KEY_IDENTIFIER;
        // The value follows the optional flag `critical`.
        std::iter::from_fn(|| element(&mut extension)).last().filter(|_| is_wanted)
    })?;
    let key = tagged(element(&mut value)?, KEY_IDENTIFIER)?;
    Some(format!("{}.{}", BASE64URL_NOPAD.encode(key), BASE64URL_NOPAD.encode(serial)))
}

/// The content of the first element with this tag.
fn tagged(mut elements: &[u8], tag: u8) -> Option<&[u8]> {
    while *elements.first()? != tag {
        element(&mut elements)?;
    }
    element(&mut elements)
}

/// Take one element of DER off the input; gives its content.
fn element<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = match *input {
        [_, short @ 0..=0x7f, rest @ ..] | [_, 0x81, short, rest @ ..] => (usize::from(*short), rest),
        [_, 0x82, high, low, rest @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), rest),
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *input = rest;
    Some(content)
}

/// `YYMMDDHHMMSSZ`, or the same with the century.
fn time(text: &[u8]) -> Option<WallTime> {
    let digits = str::from_utf8(text).ok().filter(|text| text.is_ascii())?.strip_suffix('Z')?;
    let century = match digits.len() {
        14 => "",
        12 if digits < "50" => "20",
        12 => "19",
        _ => return None,
    };
    let all = format!("{century}{digits}");
    let two = |at: usize| &all[at..at + 2];
    WallTime::parse(&format!("{}-{}-{}T{}:{}:{}Z", &all[..4], two(4), two(6), two(8), two(10), two(12)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_id_is_the_example_of_the_rfc_and_damage_is_survived() {
        let key_id = data_encoding::HEXUPPER.decode(b"69885B6B87464041E1B37B847BA0AE2CDE01C8D4").unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["example.com".to_owned()]).unwrap();
        params.serial_number = Some(0x8765_4321_u64.into());
        assert_eq!(renewal_id(params.self_signed(&key).unwrap().der()), None);
        params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(key_id);
        params.use_authority_key_identifier_extension = true;
        let der = params.self_signed(&key).unwrap().der().to_vec();
        let record = CertificateRecord { chain: pem(&der), ..CertificateRecord::default() };
        assert_eq!(record.renewal_id().unwrap(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
        for at in 0..der.len() {
            assert_eq!(renewal_id(&der[..at]), None);
            for byte in [0, 0x7f, 0x80, 0x81, 0x82, 0xa3, 0xff] {
                let _ = renewal_id(&[&der[..at], &[byte], &der[at + 1..]].concat());
            }
        }
    }

    #[test]
    fn period_is_read_in_both_forms_and_damage_is_survived() {
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(1999, 2, 3), rcgen::date_time_ymd(2051, 4, 5));
        let der = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec();
        let (begins, expires) = period(&der).unwrap();
        assert_eq!(format!("{begins} {expires}"), "1999-02-03T00:00:00.000Z 2051-04-05T00:00:00.000Z");
        for at in 0..der.len() {
            assert!(period(&der[..at]).is_none());
            for byte in [0, 0x7f, 0x81, 0x82, 0xff] {
                let _ = period(&[&der[..at], &[byte], &der[at + 1..]].concat());
            }
        }
    }
}
