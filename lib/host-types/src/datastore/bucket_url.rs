//! The URL of a folder in an S3 bucket, with its credentials.

use alloc::format;
use alloc::string::String;

/// Maximum length of a URL. A session token takes about 2,000 bytes.
const BYTES_MAX: usize = 8_192;

/// The location of an archive in S3 or an S3-compatible store. The credentials may be percent-encoded.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct BucketUrl<'a> {
    /// Whether it is `https`.
    pub tls: bool,
    /// The id of the access key.
    pub user: &'a str,
    /// The secret access key.
    pub secret: &'a str,
    /// The session token of temporary credentials.
    pub token: Option<&'a str>,
    /// The host, with or without a port.
    pub host: &'a str,
    /// Whether requests name the bucket in the host name instead of the path.
    pub virtual_host: bool,
    /// The bucket.
    pub bucket: &'a str,
    /// A key prefix in the bucket; may be empty.
    pub folder: &'a str,
    /// The region.
    pub region: &'a str,
    /// The history of a datastore's archive that the URL refers to.
    pub history: Option<u64>,
}

fn is_word(word: &str) -> bool {
    !matches!(word, "" | "." | "..") && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl<'a> BucketUrl<'a> {
    /// The error message that describes the URL format.
    pub const FORM: &'static str =
        "must be https://KEY:SECRET@HOST/BUCKET[/FOLDER][?region=REGION][&style=virtual][&token=SESSION_TOKEN]";

    /// Parse a URL; `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<BucketUrl<'a>> {
        let (scheme, rest) = text.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
        let (login, rest) = rest.rsplit_once('@')?;
        let (user, secret) = login.split_once(':')?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (host, path) = rest.trim_end_matches('/').split_once('/')?;
        let (bucket, folder) = path.split_once('/').unwrap_or((path, ""));
        let mut url = BucketUrl {
            tls: scheme == "https",
            user,
            secret,
            token: None,
            host,
            virtual_host: false,
            bucket,
            folder,
            region: "us-east-1",
            history: None,
        };
        for pair in query.split_terminator('&') {
            match pair.split_once('=')? {
                ("region", region) => url.region = region,
                ("style", style @ ("virtual" | "path")) => url.virtual_host = style == "virtual",
                ("token", token) if !token.is_empty() => url.token = Some(token),
                ("history", history) => url.history = Some(history.parse().ok()?),
                _ => return None,
            }
        }
        let is_plain = host.split(':').chain(path.split('/')).chain([url.region]).all(is_word)
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        (is_plain && text.len() <= BYTES_MAX).then_some(url)
    }

    /// `http` or `https`.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    /// The URL without its credentials and options.
    #[must_use]
    pub fn shown(&self) -> String {
        format!("{}://{}/{}/{}", self.scheme(), self.host, self.bucket, self.folder).trim_end_matches('/').into()
    }

    /// The URL of a subfolder, without a history.
    #[must_use]
    pub fn below(&self, folder: &str) -> String {
        let place = self.shown().replacen("://", &format!("://{}:{}@", self.user, self.secret), 1);
        let style = if self.virtual_host { "&style=virtual" } else { "" };
        let token = self.token.map(|token| format!("&token={token}")).unwrap_or_default();
        format!("{place}/{folder}?region={}{style}{token}", self.region)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const FULL: &str = "https://k:s/e@c?@s3.test:9000/b/one/two?token=a%2Fb=&style=virtual&region=north&history=7";

    #[test]
    fn options_come_in_any_order_and_survive_a_subfolder() {
        let url = BucketUrl::parse(FULL).unwrap();
        assert_eq!((url.secret, url.token, url.history), ("s/e@c?", Some("a%2Fb="), Some(7)));
        assert_eq!(url.shown(), "https://s3.test:9000/b/one/two");
        assert_eq!(
            url.below("db"),
            "https://k:s/e@c?@s3.test:9000/b/one/two/db?region=north&style=virtual&token=a%2Fb="
        );
        assert_eq!(BucketUrl::parse("http://k:s@h/b/").unwrap().below("db"), "http://k:s@h/b/db?region=us-east-1");
        for bad in ["https://h/b", "https://k:s@h", "https://k:s@h/b/../c", "https://k:s@h/b?regoin=x", "s3://k:s@h/b"]
        {
            assert!(BucketUrl::parse(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn mutated_urls_are_rejected_or_keep_their_meaning() {
        let mut rng = stdx::Rng::new(1);
        for _ in 0..20_000 {
            let mut bytes: Vec<u8> = FULL.into();
            for _ in 0..=rng.below(3) {
                let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
                bytes[at] = b"/:@?&=. \n%a"[usize::try_from(rng.below(11)).unwrap()];
            }
            let text = String::from_utf8(bytes).unwrap();
            let Some(url) = BucketUrl::parse(&text) else { continue };
            let below = url.below("");
            let again = BucketUrl::parse(&below).unwrap();
            assert_eq!((again.shown(), again.secret, again.token), (url.shown(), url.secret, url.token), "{text}");
        }
    }
}
