//! A sink's URL with its credentials and its network, and the text that holds all three in the sealed `config.url`.
//!
//! An earlier version would ignore a new field, or drop it when it reseals the row, and would then connect to a tenant's URL from the
//! host. It cannot parse this text as a URL, so it keeps the lines until it is upgraded.

use data_encoding::BASE64;
use rpc::endpoint::percent_decode;
use types::ApiError;

use crate::keyring::Confidential;

/// The longest URL or token.
const TEXT_BYTES_MAX: usize = 4_096;

/// The network from which a sink is contacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkNetwork {
    /// The host's own, for a sink that a cluster admin added.
    Host,
    /// That of the app's jobs.
    App,
}

/// The credentials of an HTTP sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkCredentials {
    /// The authentication scheme: `Basic` or `Bearer`.
    pub scheme: String,
    /// The rest of the `Authorization` header.
    pub secret: Confidential,
}

/// The destination of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkDestination {
    /// The URL, without credentials.
    pub url: String,
    /// The credentials.
    pub credentials: Option<SinkCredentials>,
    /// The network.
    pub network: SinkNetwork,
}

impl SinkDestination {
    /// The destination for a URL that may hold a user name and a password. The rest of the URL is not validated.
    ///
    /// # Errors
    /// If the credentials are malformed, of both kinds, or given for syslog.
    pub fn new(url: &str, bearer: Option<&Confidential>, network: SinkNetwork) -> Result<SinkDestination, ApiError> {
        let invalid = |why: &str| ApiError::invalid("config.url", why);
        if url.len() > TEXT_BYTES_MAX {
            return Err(invalid(&format!("must be at most {TEXT_BYTES_MAX} bytes")));
        }
        let (scheme, rest) = url.split_once("://").unwrap_or((url, ""));
        let at = rest.split('/').next().unwrap_or_default().rfind('@');
        let credentials = |scheme: &str, secret| Some(SinkCredentials { scheme: scheme.to_owned(), secret });
        let (url, credentials) = match (at, bearer) {
            (None, None) => (url.to_owned(), None),
            (Some(_), Some(_)) => return Err(invalid("must not contain a user name if a bearer token is given")),
            _ if !matches!(scheme, "http" | "https") => {
                return Err(invalid(
                    "must be http:// or https:// to have credentials: syslog takes a key in the prefix",
                ));
            }
            (Some(at), None) => {
                let (user, password) = rest[..at].split_once(':').unwrap_or((&rest[..at], ""));
                let decoded = percent_decode(user).filter(|user| !user.contains(':')).zip(percent_decode(password));
                let (user, password) =
                    decoded.ok_or_else(|| invalid("has a malformed user name or password: write % as %25"))?;
                let secret = Confidential(BASE64.encode(format!("{user}:{password}").as_bytes()));
                (format!("{scheme}://{}", &rest[at + 1..]), credentials("Basic", secret))
            }
            (None, Some(token)) => {
                if !(1..=TEXT_BYTES_MAX).contains(&token.0.len())
                    || !token.0.bytes().all(|byte| byte.is_ascii_graphic())
                {
                    let why = format!("must be 1 to {TEXT_BYTES_MAX} ASCII characters without spaces");
                    return Err(ApiError::invalid("bearer_token", &why));
                }
                (url.to_owned(), credentials("Bearer", token.clone()))
            }
        };
        Ok(SinkDestination { url, credentials, network })
    }

    /// The stored text: the URL alone if that is all, and otherwise `NETWORK SCHEME SECRET URL`.
    #[must_use]
    pub fn encode(&self) -> String {
        let network = match (self.network, &self.credentials) {
            (SinkNetwork::Host, None) => return self.url.clone(),
            (SinkNetwork::Host, Some(_)) => "host",
            (SinkNetwork::App, _) => "app",
        };
        let (scheme, secret) = self.credentials.as_ref().map_or(("-", "-"), |one| (&one.scheme, &one.secret.0));
        format!("{network} {scheme} {secret} {}", self.url)
    }

    /// The inverse of [`SinkDestination::encode`]. A valid URL has no space, so a user cannot write the long form.
    #[must_use]
    pub fn decode(text: &str) -> SinkDestination {
        let [network @ ("host" | "app"), scheme, secret, url] = text.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            return SinkDestination { url: text.to_owned(), credentials: None, network: SinkNetwork::Host };
        };
        let credentials = SinkCredentials { scheme: scheme.to_owned(), secret: Confidential(secret.to_owned()) };
        SinkDestination {
            url: url.to_owned(),
            credentials: (scheme != "-").then_some(credentials),
            network: if network == "host" { SinkNetwork::Host } else { SinkNetwork::App },
        }
    }
}

impl SinkCredentials {
    /// The secret, and for basic credentials also the password, or the user name if that is all. For removing them from a text.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        let pair = BASE64.decode(self.secret.0.as_bytes()).ok().filter(|_| self.scheme == "Basic");
        let pair = String::from_utf8_lossy(&pair.unwrap_or_default()).into_owned();
        let password = pair.split_once(':').map(|(user, password)| if password.is_empty() { user } else { password });
        std::iter::once(self.secret.0.as_str()).chain(password).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use types::sink::SinkConfig;

    use super::*;

    fn is_url(text: &str) -> bool {
        SinkConfig { url: text.to_owned(), ..SinkConfig::default() }.target().is_ok()
    }

    #[test]
    fn credentials_leave_the_url_and_an_earlier_version_cannot_use_the_stored_text() {
        let token = Confidential("t://k".to_owned());
        for (url, bearer, network, stored) in [
            ("https://a/x@y", None, SinkNetwork::Host, "https://a/x@y"),
            ("syslog://a", None, SinkNetwork::App, "app - - syslog://a"),
            ("http://me:p@s%2F@a/", None, SinkNetwork::Host, "host Basic bWU6cEBzLw== http://a/"),
            ("https://key@a", None, SinkNetwork::App, "app Basic a2V5Og== https://a"),
            ("https://a", Some(&token), SinkNetwork::Host, "host Bearer t://k https://a"),
        ] {
            let destination = SinkDestination::new(url, bearer, network).unwrap();
            assert_eq!(destination.encode(), stored);
            assert_eq!(SinkDestination::decode(stored), destination);
            assert!(is_url(&destination.url));
            assert_eq!(is_url(stored), stored == url);
        }
    }

    #[test]
    fn bad_credentials_are_refused_without_being_quoted() {
        for (url, bearer) in [
            ("syslog://me:s3cret@a", None),
            ("syslog://a", Some("s3cret")),
            ("https://me:s3cret@a", Some("s3cret")),
            ("https://me:s3cret%zz@a", None),
            ("https://a", Some("s3cret\r\nX: 1")),
            ("https://a", Some("")),
        ] {
            let bearer = bearer.map(|token| Confidential(token.to_owned()));
            let error = SinkDestination::new(url, bearer.as_ref(), SinkNetwork::Host).unwrap_err();
            assert!(!error.message.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn fuzz_accepted_url_of_a_tenant_never_decodes_to_the_hosts_network() {
        let pieces = ["http", "://", "host", " ", "-", "@", ":", "/", "a", "%20", "Basic", "\n"];
        testkit::sweep("sink_destination", |seed| {
            let mut rng = stdx::Rng::new(seed);
            for _ in 0..200 {
                let tail: String = (0..rng.below(8)).map(|_| pieces[rng.index(pieces.len())]).collect();
                let parsed = SinkDestination::new(&format!("http://{tail}"), None, SinkNetwork::App);
                if let Some(destination) = parsed.ok().filter(|destination| is_url(&destination.url)) {
                    assert_eq!(SinkDestination::decode(&destination.encode()), destination);
                }
            }
        });
    }
}
